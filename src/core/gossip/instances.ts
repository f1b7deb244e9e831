/** What dskit keeps in gossip: the keys of its KV store, and the instances in its rings. The tables are bounded and keep the latest. */
import type { Identity, Outside } from '../policy/admission.ts';
import { PARTITION_RING_CODEC } from '../protocol/dskit-partitions.ts';
import {
  decodeRingDesc,
  type KeyedInstance,
  type KvPair,
  RING_CODEC,
  type RingInstance,
} from '../protocol/dskit-ring.ts';
import { BoundedTable } from './bounded.ts';
import { DuplicateIds } from './duplicate-ids.ts';
import { hostOf, NAME_MAX_CHARS } from './gossip.ts';
import { isLiving, type Member } from './members.ts';
import { PartitionRings, type ValueKind } from './partition-rings.ts';

/** A key or an instance that gossip has not named for this long is forgotten, in ms. dskit itself drops an instance minutes after it left. */
export const KV_SILENT_MS = 60 * 60_000;

/**
 * An instance whose heartbeat is older than this, in ms, is a leftover and not a newcomer. dskit's ring HeartbeatTimeout is 1 minute by
 * default, and apps set up to 10.
 */
export const HEARTBEAT_MS = 10 * 60_000;

export interface KvKey {
  readonly key: string;
  readonly codec: string;
  /** The size of the last value as it was sent, which may be only a part of the whole. */
  readonly bytes: number;
  readonly deleted: boolean;
  readonly firstSeenMs: number;
  readonly lastSeenMs: number;
  /** How many of its values could not be read. */
  readonly unreadable: number;
}

export interface KvInstance extends RingInstance {
  /** The KV key of the ring. */
  readonly key: string;
  /** The IP address in `address`; undefined if that has a host name. */
  readonly ip: string | undefined;
  readonly firstSeenMs: number;
  readonly lastSeenMs: number;
  /** Whether the instance was first seen during the warm-up, so that it is not a newcomer. */
  readonly atStart: boolean;
  /** Whether the instance was registered long before it first appeared here, which means that it comes from another ring. */
  readonly fromOtherRing: boolean;
  /** When a member was last at its address; 0 = never. */
  readonly memberMs: number;
  /** Whether a source ever listed its address for a living member, with no other member known there. */
  readonly wasListed: boolean;
  /** The latest `timestamp` that was seen, in seconds by the instance's wall clock. Gossip also repeats older ones. */
  readonly latestTimestamp: number;
  /** When a new heartbeat last came; 0 = never. */
  readonly heartbeatMs: number;
  /** When a new heartbeat last came while it broke the identity rules; 0 = never. */
  readonly outsideBeatMs: number;
  readonly outside: Outside | undefined;
}

/** How much of a KV pair our app has. */
interface PairView {
  /** Whether quarantine strips the instance before it reaches the app. */
  strips(instance: RingInstance): boolean;
  readonly kind: ValueKind;
}

/** An instance that was named within this time, in ms, may have reached the app only after the app wrote its pair. */
const JUST_NAMED_MS = 10_000;

/**
 * A newcomer's instance appears as soon as it is registered. One that was registered this much earlier, in ms, comes from another ring. The
 * margin exceeds clock skew and the delay of gossip.
 */
const REGISTERED_BEFORE_MS = 10 * 60_000;

type Writable<T> = { -readonly [K in keyof T]: T[K] };

export class Instances {
  #identity: Identity;
  readonly #keys: BoundedTable<Writable<KvKey>>;
  readonly #instances: BoundedTable<Writable<KvInstance>>;
  readonly #wallTime: (ms: number) => number;
  readonly partitionRings = new PartitionRings();
  readonly duplicateIds: DuplicateIds;
  #tooLong = 0;
  /** Grows whenever an instance comes, moves or changes its state. */
  changes = 0;

  constructor(
    limits: { readonly kvKeys: number; readonly instances: number },
    identity: Identity,
    wallTime: (ms: number) => number,
  ) {
    this.#identity = identity;
    this.#wallTime = wallTime;
    this.#keys = new BoundedTable(limits.kvKeys);
    this.#instances = new BoundedTable(limits.instances);
    this.duplicateIds = new DuplicateIds(limits.instances);
  }

  get keyEvictions(): number {
    return this.#keys.evictions + this.#tooLong;
  }

  get instanceEvictions(): number {
    return this.#instances.evictions;
  }

  /** Notes a pair of our own gossip. */
  note(pair: KvPair, atMs: number, warmingUp: boolean, view: PairView): void {
    if (pair.key.length > NAME_MAX_CHARS || pair.codec.length > NAME_MAX_CHARS) {
      this.#tooLong++;
      return;
    }
    const { key, codec, deleted, value } = pair;
    const known = this.#keys.get(key);
    const firstSeenMs = known?.firstSeenMs ?? atMs;
    const read = codec === RING_CODEC && value.length > 0 ? decodeRingDesc(codec, value) : undefined;
    const isRead =
      codec === PARTITION_RING_CODEC ? this.partitionRings.note(pair, atMs, view.kind) : read?.ok !== false;
    const unreadable = (known?.unreadable ?? 0) + (isRead ? 0 : 1);
    const row = { key, codec, bytes: value.length, deleted, firstSeenMs, lastSeenMs: atMs, unreadable };
    this.#keys.put(key, row, false);
    if (read?.ok !== true) return;
    const isNewKey = atMs - firstSeenMs <= JUST_NAMED_MS;
    for (const instance of read.value) {
      if (!view.strips(instance)) this.#instance(key, instance, atMs, { atStart: warmingUp, isNewKey });
    }
    if (view.kind !== 'whole_of_app') return;
    for (const instance of this.#instances.values()) {
      // An instance that is missing from the app's complete value is no longer in its ring.
      if (instance.key === key && atMs - instance.lastSeenMs > JUST_NAMED_MS) instance.state = 'LEFT';
    }
  }

  /** Notes an instance that the app has named when the fence asked it. */
  noteAnswered(instance: KeyedInstance, atMs: number, warmingUp: boolean): void {
    if (instance.key.length > NAME_MAX_CHARS) this.#tooLong++;
    else this.#instance(instance.key, instance, atMs, { atStart: warmingUp, isNewKey: false });
  }

  /** Returns the live records, which the caller must not change. */
  keys(): KvKey[] {
    return this.#keys.values();
  }

  /** Returns the live records, which the caller must not change. */
  all(): KvInstance[] {
    return this.#instances.values();
  }

  /** Notes which instances are at the addresses of living members. `listed` is as IdentityRules.dns. */
  match(members: readonly Member[], listed: readonly string[] | undefined, nowMs: number): void {
    if (this.#instances.size === 0) return;
    const living = new Set(members.filter(isLiving).map(({ address }) => address));
    const [certain, seen] = [new Set(listed), new Set<string>()];
    for (const { address } of members) {
      // An address that has changed hands may still be listed for its former owner.
      if (seen.has(address)) certain.delete(address);
      seen.add(address);
    }
    for (const instance of this.#instances.values()) {
      if (instance.ip === undefined || !living.has(instance.ip)) continue;
      instance.memberMs = nowMs;
      instance.wasListed ||= certain.has(instance.ip);
    }
  }

  setIdentity(identity: Identity): void {
    this.#identity = identity;
    for (const instance of this.#instances.values()) {
      instance.outside = this.#outside(instance.id, instance.ip);
      // A newcomer's first heartbeats come before DNS lists it.
      if (instance.outside === undefined) instance.outsideBeatMs = 0;
    }
  }

  prune(nowMs: number): void {
    this.partitionRings.prune(nowMs - KV_SILENT_MS);
    this.#keys.prune(({ lastSeenMs }) => nowMs - lastSeenMs > KV_SILENT_MS);
    this.#instances.prune(({ lastSeenMs }) => nowMs - lastSeenMs > KV_SILENT_MS);
  }

  #instance(
    key: string,
    instance: RingInstance,
    atMs: number,
    { atStart, isNewKey }: { readonly atStart: boolean; readonly isNewKey: boolean },
  ): void {
    if (instance.id.length > NAME_MAX_CHARS || instance.address.length > NAME_MAX_CHARS) {
      this.#tooLong++;
      return;
    }
    const tableKey = JSON.stringify([key, instance.id]);
    const known = this.#instances.get(tableKey);
    const same = known?.address === instance.address ? known : undefined;
    const ip = same === undefined ? hostOf(instance.address) : same.ip;
    if (same?.state !== instance.state) this.changes++;
    if (known !== undefined) this.duplicateIds.record(tableKey, instance, known, atMs);
    const isNewHeartbeat = same !== undefined && instance.timestamp > same.latestTimestamp;
    // At first, a later heartbeat may only come from a better informed peer.
    const beatsOutside =
      same?.outside !== undefined &&
      isNewHeartbeat &&
      (atMs - same.firstSeenMs > JUST_NAMED_MS || instance.timestamp * 1_000 > this.#wallTime(same.firstSeenMs));
    this.#instances.put(
      tableKey,
      {
        ...instance,
        zone: instance.zone.slice(0, NAME_MAX_CHARS),
        key,
        ip,
        firstSeenMs: same?.firstSeenMs ?? atMs,
        lastSeenMs: atMs,
        atStart: same?.atStart ?? atStart,
        fromOtherRing: known?.fromOtherRing ?? (!atStart && !isNewKey && wasElsewhere(instance, this.#wallTime(atMs))),
        memberMs: same?.memberMs ?? 0,
        wasListed: same?.wasListed ?? false,
        latestTimestamp: Math.max(instance.timestamp, same?.latestTimestamp ?? 0),
        heartbeatMs: isNewHeartbeat ? atMs : (same?.heartbeatMs ?? 0),
        outsideBeatMs: beatsOutside ? atMs : (same?.outsideBeatMs ?? 0),
        outside: same === undefined ? this.#outside(instance.id, ip) : same.outside,
      },
      false,
    );
  }

  #outside(id: string, ip: string | undefined): Outside | undefined {
    if (ip !== undefined && this.#identity.outsideAddress(ip)) return 'address';
    return this.#identity.outsideName(id) ? 'name' : undefined;
  }
}

function wasElsewhere({ registered }: RingInstance, wallMs: number): boolean {
  return registered > 0 && wallMs - registered * 1_000 > REGISTERED_BEFORE_MS;
}

/** Recognises foreigners' instances in dskit's rings: those with a foreigner's name and address, unless an own member has both too. */
export interface ForeignInstances {
  readonly isEmpty: boolean;
  /** Whether such an instance may have the id. */
  hasId(id: string): boolean;
  /** `address`: `host:port`. */
  has(id: string, address: string): boolean;
}

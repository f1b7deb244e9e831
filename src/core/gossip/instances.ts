/**
 * Tracks dskit's state in gossip: the keys of its KV store, and the instances in its hash rings. The tables have size
 * limits and keep the newest entries.
 */

import type { Identity, Outside } from '../policy/admission.ts';
import { PARTITION_RING_CODEC } from '../protocol/dskit-partitions.ts';
import {
  decodeRingDesc,
  type KeyedInstance,
  type KvPair,
  RING_CODEC,
  type RingInstance,
} from '../protocol/dskit-ring.ts';
import { MESSAGE_COST } from '../protocol/packet.ts';
import type { Work } from '../protocol/work.ts';
import { BoundedTable } from './bounded.ts';
import { DuplicateIds } from './duplicate-ids.ts';
import { hostOf, NAME_MAX_CHARS } from './gossip.ts';
import { isAliveOrSuspect, type Member } from './members.ts';
import { PartitionRings, type ValueKind } from './partition-rings.ts';

/**
 * The fence forgets a KV key or a hash ring instance if gossip has not mentioned it for this long. dskit itself forgets
 * an instance a few minutes after the instance leaves.
 */
export const KV_SILENT_MS = 60 * 60_000;

/**
 * If an instance's heartbeat is older than this, the instance counts as stale rather than new. dskit's HeartbeatTimeout
 * is 1 minute by default, and apps raise it to as much as 10 minutes.
 */
export const HEARTBEAT_MS = 10 * 60_000;

export interface KvKey {
  readonly key: string;
  readonly codec: string;
  /** The size of the last value sent, which may be a partial update. */
  readonly bytes: number;
  readonly deleted: boolean;
  readonly firstSeenMs: number;
  readonly lastSeenMs: number;
  /** How many values of this key could not be decoded. */
  readonly unreadable: number;
}

export interface KvInstance extends RingInstance {
  /** The KV key of the hash ring. */
  readonly key: string;
  /** The IP address in `address`, or undefined if `address` contains a host name. */
  readonly ip: string | undefined;
  readonly firstSeenMs: number;
  readonly lastSeenMs: number;
  /** Whether the fence first saw the instance during its warm-up. Such an instance does not count as new. */
  readonly atStart: boolean;
  /** Assumed if the instance registered long before the fence first saw it (REGISTERED_BEFORE_MS). */
  readonly fromOtherRing: boolean;
  /** When a member was last seen at the instance's address, or 0 if never. */
  readonly memberMs: number;
  /**
   * Whether DNS or the API server ever listed the instance's address while an alive member had that address. This is
   * not set while several known members have the address.
   */
  readonly wasListed: boolean;
  /** The highest `timestamp` seen, in seconds on the instance's wall clock. Gossip also repeats older timestamps. */
  readonly latestTimestamp: number;
  /** When a new heartbeat last arrived, or 0 if never. */
  readonly heartbeatMs: number;
  /** When a new heartbeat last arrived while `outside` was set, or 0 if never. */
  readonly outsideBeatMs: number;
  readonly outside: Outside | undefined;
}

interface PairView {
  /** Whether quarantine strips the instance before it reaches the app. */
  strips(instance: RingInstance): boolean;
  readonly kind: ValueKind;
}

/**
 * When our app sends its full copy of a hash ring, the fence assumes that any missing instance has left. But the app
 * may not have heard of a new instance yet. So the fence makes an exception for instances that gossip has mentioned
 * within this time.
 */
const JUST_NAMED_MS = 10_000;

/**
 * A new hash ring instance appears in gossip as soon as it registers. So if an instance first appears more than this
 * long after it registered, it comes from another ring. The limit is larger than clock skew and gossip delay.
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
  /** Incremented whenever an instance appears, moves or changes state. */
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

  /** Records a KV pair from the gossip of our own ring. */
  *note(pair: KvPair, atMs: number, warmingUp: boolean, view: PairView): Work {
    if (pair.key.length > NAME_MAX_CHARS || pair.codec.length > NAME_MAX_CHARS) {
      this.#tooLong++;
      return;
    }
    const { key, codec, deleted, value } = pair;
    const known = this.#keys.get(key);
    const firstSeenMs = known?.firstSeenMs ?? atMs;
    const read = codec === RING_CODEC && value.length > 0 ? yield* decodeRingDesc(codec, value) : undefined;
    const isRead =
      codec === PARTITION_RING_CODEC ? yield* this.partitionRings.note(pair, atMs, view.kind) : read?.ok !== false;
    const unreadable = (known?.unreadable ?? 0) + (isRead ? 0 : 1);
    const row = { key, codec, bytes: value.length, deleted, firstSeenMs, lastSeenMs: atMs, unreadable };
    this.#keys.put(key, row, false);
    if (read?.ok !== true) return;
    const isNewKey = atMs - firstSeenMs <= JUST_NAMED_MS;
    for (const instance of read.value) {
      if (!view.strips(instance)) this.#instance(key, instance, atMs, { atStart: warmingUp, isNewKey });
      yield MESSAGE_COST;
    }
    if (view.kind !== 'whole_of_app') return;
    for (const instance of this.#instances.values()) {
      // The app sent its full copy of the hash ring. Any instance that this copy omits has left the hash ring.
      if (instance.key === key && atMs - instance.lastSeenMs > JUST_NAMED_MS) instance.state = 'LEFT';
    }
  }

  /** Records an instance that the app returned when the fence queried it. */
  noteAnswered(instance: KeyedInstance, atMs: number, warmingUp: boolean): void {
    if (instance.key.length > NAME_MAX_CHARS) this.#tooLong++;
    else this.#instance(instance.key, instance, atMs, { atStart: warmingUp, isNewKey: false });
  }

  /** Returns the stored records, not copies. The caller must not change them. */
  keys(): KvKey[] {
    return this.#keys.values();
  }

  /** Returns the stored records, not copies. The caller must not change them. */
  all(): KvInstance[] {
    return this.#instances.values();
  }

  /**
   * Records which instances are at the addresses of alive members. `listed` holds the addresses that DNS or the API
   * server lists for the ring (IdentityRules.dns).
   */
  match(members: readonly Member[], listed: readonly string[] | undefined, nowMs: number): void {
    if (this.#instances.size === 0) return;
    const aliveAddresses = new Set(members.filter(isAliveOrSuspect).map(({ address }) => address));
    const certain = new Set(listed);
    const seen = new Set<string>();
    for (const { address } of members) {
      // If several members have had this address, the entry in DNS or in the API server may be left over from an
      // earlier member. So the entry proves nothing about the instance that has the address now.
      if (seen.has(address)) certain.delete(address);
      seen.add(address);
    }
    for (const instance of this.#instances.values()) {
      if (instance.ip === undefined || !aliveAddresses.has(instance.ip)) continue;
      instance.memberMs = nowMs;
      instance.wasListed ||= certain.has(instance.ip);
    }
  }

  setIdentity(identity: Identity): void {
    this.#identity = identity;
    for (const instance of this.#instances.values()) {
      instance.outside = this.#outside(instance.id, instance.ip);
      // A new instance normally sends its first heartbeats before DNS lists it, so those heartbeats come from outside
      // the allowlist. Forget them once the instance matches the allowlist.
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
    // A higher timestamp normally means a new heartbeat. But peers may still relay old heartbeats for a newly seen
    // instance. So for the first JUST_NAMED_MS, a heartbeat counts only if it was sent after the fence first saw the
    // instance.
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

/**
 * Recognises the hash ring instances of foreign members. An instance is foreign if it has a foreign member's name and
 * address, unless one of our members also has both.
 */
export interface ForeignInstances {
  readonly isEmpty: boolean;
  /** Whether the ID matches a foreign member's name. To be sure that an instance is foreign, use `has`. */
  hasId(id: string): boolean;
  /** Whether the instance is foreign. `address` is `host:port`. */
  has(id: string, address: string): boolean;
}

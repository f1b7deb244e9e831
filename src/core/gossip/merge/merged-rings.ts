/**
 * Finds merged rings. MergeWatch raises an alarm when a member that is alive in our own gossip belongs to another cluster; mergeWarnings lists
 * what merely looks foreign. The texts for both are at the end.
 */
import type { IdentityRules, Outside } from '../../policy/admission.ts';
import { formatEndpoint } from '../../protocol/address.ts';
import { escapeBytes, escapeText } from '../../protocol/codec/text.ts';
import { BoundedTable, LruMap } from '../bounded.ts';
import { type FrameSource, isFromPeer, NAME_MAX_CHARS, type Tuple, tupleKey } from '../gossip.ts';
import type { ForeignInstances, KvInstance } from '../instances.ts';
import type { Member } from '../members.ts';

/** How long a member counts as ours after our own gossip last named it alive, in ms. */
export const OWN_TUPLE_MS = 60 * 60_000;

/** The warm-up lasts two push/pull intervals, so that our app's whole table is seen: memberlist config.go PushPullInterval is 30 s. */
export const WARM_UP_MS = 60_000;

/**
 * Large rings exchange tables less often (util.go `pushPullScale`). The warm-up continues until a table was seen, up to this many times its
 * length.
 */
const WARM_UP_STRETCH = 5;

/** The warm-up lasts at least this long after the first table of our own gossip began, in ms, because its rows arrive after its header. */
const FIRST_TABLE_MS = 10_000;

/** A proven merge: this member is in our gossip and belongs to another cluster. */
export interface MergeAlarm extends Tuple {
  readonly atMs: number;
  /** How it first got into our own gossip. */
  readonly broughtBy: Mention;
  /** Where it was named under its own cluster's label. */
  readonly foreign: ForeignSighting;
  /** When our own gossip last named it alive. */
  readonly lastOwnMs: number;
}

interface MergeOptions {
  readonly startedMs: number;
  readonly warmUpMs: number;
  readonly ownTuples: number;
  readonly alarms: number;
  /** Whether the address showed the own label after `sinceMs`, and lately. */
  provenSince(address: string, sinceMs: number, nowMs: number): boolean;
  /** As in MembersOptions. */
  isConfirmed(address: string, nowMs: number): boolean;
}

/** A member that our own gossip named alive. */
interface OwnTuple extends Tuple {
  /** False when it belongs to another cluster. */
  own: boolean;
  /** The first frame that named it. */
  broughtBy: Mention;
  lastMs: number;
}

type Alarm = { -readonly [K in keyof MergeAlarm]: MergeAlarm[K] };

/**
 * Detects that a member in our gossip belongs to another cluster, by either of two signs:
 *
 * Order. Frames under a foreign label named the member before our own gossip did. Their times count, not the order in which they are read.
 * This proves nothing if the member's address has shown the own label since, or if that cluster had heard of our members by then, because
 * the member may be a newcomer of ours (InformedClusters). After a start the order is unknown. So whatever our own gossip lists during the
 * warm-up counts as ours, and a restarted fence accuses nobody.
 *
 * Proof. The member answers a ping by name at an address that shows a foreign label, or its fence says that it guards it for another
 * cluster (Foreigners). This holds until the address shows the own label, or the fence says that it guards the member for ours.
 */
export class MergeWatch {
  readonly #options: MergeOptions;
  readonly #foreign: ForeignTable;
  readonly #own: BoundedTable<OwnTuple>;
  readonly #alarms: BoundedTable<Alarm>;
  readonly #informed = new InformedClusters();
  #firstTableMs: number | undefined;
  #raised = 0;
  #changes = 0;

  constructor(options: MergeOptions, foreign: ForeignTable) {
    this.#options = options;
    this.#foreign = foreign;
    this.#own = new BoundedTable(options.ownTuples);
    this.#alarms = new BoundedTable(options.alarms);
  }

  get ownEvictions(): number {
    return this.#own.evictions;
  }

  /** How many alarms were ever raised. */
  get raised(): number {
    return this.#raised;
  }

  /** Grows whenever a member may have changed between ours and foreign. */
  get changes(): number {
    return this.#changes;
  }

  /** A push/pull of our own gossip begins, which lists the whole ring. */
  ownTable(atMs: number): void {
    this.#firstTableMs ??= atMs;
  }

  warmingUp(nowMs: number): boolean {
    const { startedMs, warmUpMs } = this.#options;
    if (nowMs < startedMs + warmUpMs) return true;
    if (nowMs >= startedMs + warmUpMs * WARM_UP_STRETCH) return false;
    return (
      this.#firstTableMs === undefined ||
      nowMs < Math.min(this.#firstTableMs + FIRST_TABLE_MS, startedMs + warmUpMs * WARM_UP_STRETCH)
    );
  }

  /** Our own gossip names `tuple` alive. */
  ownAlive(tuple: Tuple, broughtBy: Mention): void {
    if (tuple.name.length > NAME_MAX_CHARS) return;
    const { atMs } = broughtBy;
    const key = tupleKey(tuple);
    this.#foreign.touch(key, atMs);
    const known = this.#own.get(key);
    const kept = this.#options.isConfirmed(tuple.address, atMs);
    if (known !== undefined) {
      known.lastMs = Math.max(known.lastMs, atMs);
      if (atMs < known.broughtBy.atMs) known.broughtBy = broughtBy;
      this.#own.put(key, known, kept);
      const alarm = this.#alarms.get(key);
      if (alarm === undefined) return;
      alarm.lastOwnMs = known.lastMs;
      // Frames are not read in the order in which they came: the app's packet that repeats the alive message may be
      // read before the table that brought it.
      if (atMs < alarm.broughtBy.atMs) Object.assign(alarm, { atMs, broughtBy });
      return;
    }
    const { name, address, port } = tuple;
    const row = { name, address, port, own: true, broughtBy, lastMs: atMs };
    const sighting = this.#foreign.get(key);
    if (sighting !== undefined && sighting.firstMs <= atMs && this.#isForeign(row, sighting)) {
      this.#accuse(key, row, sighting);
      return;
    }
    this.#own.put(key, row, kept);
    if (sighting !== undefined) this.#changes++;
  }

  /** A peer's foreign-labelled frame names `tuple` alive. */
  foreignAlive(tuple: Tuple, label: Uint8Array, broughtBy: Mention): void {
    if (this.#foreign.note(tuple, label, broughtBy)) this.#changes++;
    const key = tupleKey(tuple);
    const own = this.#own.get(key);
    if (own?.own !== true) return;
    const sighting = this.#foreign.get(key);
    if (broughtBy.atMs >= own.broughtBy.atMs) this.#informed.note(label, broughtBy.atMs);
    else if (sighting !== undefined && this.#isForeign(own, sighting)) this.#accuse(key, own, sighting);
  }

  /** `tuple` is proven to belong to the cluster with `label`. */
  prove(tuple: Tuple, label: Uint8Array, by: Mention): void {
    const key = tupleKey(tuple);
    const sighting = this.#foreign.prove(tuple, label, by);
    if (sighting === undefined) return;
    this.#accuse(key, this.#own.get(key) ?? { ...tuple, own: false, broughtBy: by, lastMs: by.atMs }, sighting);
  }

  /** The member's fence says that it is ours. That revokes what a fence said before, and no other proof. */
  clearFenceProof(tuple: Tuple): void {
    const key = tupleKey(tuple);
    if (this.#foreign.get(key)?.proof?.message !== 'fence') return;
    this.#foreign.forget(key);
    this.#alarms.delete(key);
    const own = this.#own.get(key);
    if (own !== undefined) own.own = true;
    this.#changes++;
  }

  /** Whether a member (`key`: tupleKey) that was named under a foreign label belongs to that cluster. */
  isForeigner(key: string, sighting: KeptSighting, nowMs: number): boolean {
    return (sighting.proof !== undefined || this.#own.get(key)?.own !== true) && !this.#provenOwn(sighting, nowMs);
  }

  /** The label of a member's cluster; undefined for a member that is ours or was never named under a foreign label. */
  foreignLabel(key: string, nowMs: number): Uint8Array | undefined {
    const sighting = this.#foreign.get(key);
    return sighting !== undefined && this.isForeigner(key, sighting, nowMs) ? sighting.label : undefined;
  }

  /** Members that count as ours. */
  *ownTuples(): Generator<Tuple> {
    for (const tuple of this.#own.values()) if (tuple.own) yield tuple;
  }

  /** The active alarms, the newest first. An alarm ends when neither side names its member any more. */
  alarms(): MergeAlarm[] {
    return [...this.#alarms.values()].sort((a, b) => b.atMs - a.atMs);
  }

  prune(nowMs: number): void {
    this.#own.prune(({ lastMs }) => nowMs - lastMs > OWN_TUPLE_MS);
    const before = this.#foreign.size;
    this.#foreign.prune(nowMs);
    if (this.#foreign.size !== before) this.#changes++;
    this.#informed.prune(nowMs - FOREIGN_TUPLE_MS);
    this.#alarms.prune((alarm) => {
      const key = tupleKey(alarm);
      return !this.#own.has(key) && !this.#foreign.has(key);
    });
  }

  #provenOwn({ address, firstMs, proof }: KeptSighting, nowMs: number): boolean {
    return this.#options.provenSince(address, proof?.atMs ?? firstMs, nowMs);
  }

  /** Whether a member that was named under a foreign label first belongs to that cluster. */
  #isForeign({ broughtBy: { atMs } }: OwnTuple, sighting: KeptSighting): boolean {
    const { label, firstMs, proof } = sighting;
    if (this.#provenOwn(sighting, atMs)) return false;
    if (proof !== undefined) return true;
    return !this.warmingUp(atMs) && !this.#informed.mayBeNewcomer(label, firstMs, atMs);
  }

  #accuse(key: string, own: OwnTuple, sighting: KeptSighting): void {
    // The alarm may still be active although our gossip has forgotten the member, because its foreign sighting is remembered longer.
    const standing = this.#alarms.get(key);
    if (own.own || standing === undefined) this.#changes++;
    own.own = false;
    this.#own.put(key, own, true);
    if (standing !== undefined) {
      standing.lastOwnMs = own.lastMs;
      return;
    }
    const { name, address, port, broughtBy, lastMs: lastOwnMs } = own;
    const { label, firstMs, lastMs } = sighting;
    const foreign = { name, address, port, label, firstMs, lastMs, broughtBy: sighting.broughtBy };
    this.#alarms.put(key, { name, address, port, atMs: broughtBy.atMs, broughtBy, foreign, lastOwnMs }, true);
    this.#raised++;
  }
}

/** How long a foreign member is remembered after it was last named, in ms: long enough for tables that are sent once an hour. */
export const FOREIGN_TUPLE_MS = 2 * 60 * 60_000;

/** The part of the table for members that were only named in packets. */
const PACKET_SHARE = 1 / 4;

/** What told us of a member: an alive message or push/pull row that names it, a frame of its own, or its fence. */
export type MentionedBy = 'alive' | 'pushPull' | 'frame' | 'fence';

/** Who told us of a member, and in which frame. */
export interface Mention
  extends Pick<FrameSource, 'atMs' | 'direction' | 'transport' | 'kind' | 'peer' | 'answer' | 'rejected'> {
  readonly message: MentionedBy;
  /** Whether the remote member wrote it, or our own app. */
  readonly by: 'peer' | 'app';
}

export function mentionIn(source: FrameSource, message: MentionedBy): Mention {
  const { atMs, direction, transport, kind, peer, answer, rejected } = source;
  const by = isFromPeer(source) ? 'peer' : 'app';
  return { atMs, direction, transport, kind, peer, answer, rejected, message, by };
}

/** A member that was named under a foreign label. */
export interface ForeignSighting extends Tuple {
  /** The first such label; a copy, chosen by its sender. */
  readonly label: Uint8Array;
  readonly firstMs: number;
  /** When it was last named, under a foreign label or in our own gossip. */
  readonly lastMs: number;
  /** The first frame that named it so. */
  readonly broughtBy: Mention;
}

interface KeptSighting extends ForeignSighting {
  /** When a connection from the member's own address last named it, which cannot be spoofed; 0: never. */
  readonly spokeMs: number;
  /** The last proof that it belongs to the other cluster. */
  readonly proof: Mention | undefined;
}

interface ForeignLimits {
  readonly foreignTuples: number;
  readonly foreignTuplesPerSender: number;
}

type Row = { -readonly [K in keyof KeptSighting]: KeptSighting[K] } & { readonly key: string; sender: Sender };

/** The members that one address named. */
interface Sender {
  readonly address: string;
  readonly share: Share;
  /** The one named longest ago comes first. */
  readonly rows: LruMap<Row>;
}

interface Share {
  readonly limit: number;
  readonly senders: Map<string, Sender>;
  size: number;
}

/**
 * Members that were named alive under a foreign label, also in rejected frames.
 *
 * Anybody can invent any number of them, so a flood must displace only its own entries. Entries that came over TCP have a larger share of
 * the table, because a connection cannot be spoofed. In each share a sender has a limit, and in a full share entries of the sender with the
 * most members are evicted.
 */
export class ForeignTable {
  readonly #limits: ForeignLimits;
  readonly #rows = new Map<string, Row>();
  readonly #packets: Share;
  readonly #streams: Share;
  #evictions = 0;

  constructor(limits: ForeignLimits) {
    this.#limits = limits;
    const packets = Math.max(1, Math.floor(limits.foreignTuples * PACKET_SHARE));
    this.#packets = { limit: packets, senders: new Map(), size: 0 };
    this.#streams = { limit: Math.max(1, limits.foreignTuples - packets), senders: new Map(), size: 0 };
  }

  get size(): number {
    return this.#rows.size;
  }

  get evictions(): number {
    return this.#evictions;
  }

  get(key: string): KeptSighting | undefined {
    return this.#rows.get(key);
  }

  has(key: string): boolean {
    return this.#rows.has(key);
  }

  /** Returns the live rows, which the caller must not change. */
  entries(): IterableIterator<[key: string, sighting: KeptSighting]> {
    return this.#rows.entries();
  }

  /** Notes a member that was named under a foreign label. Returns whether it is new. */
  note(tuple: Tuple, label: Uint8Array, broughtBy: Mention): boolean {
    if (tuple.name.length > NAME_MAX_CHARS) {
      this.#evictions++;
      return false;
    }
    const key = tupleKey(tuple);
    const { atMs, kind, peer, by } = broughtBy;
    const share = kind === 'stream' ? this.#streams : this.#packets;
    const spokeMs = kind === 'stream' && by === 'peer' && peer.address === tuple.address ? atMs : 0;
    const known = this.#rows.get(key);
    if (known === undefined) {
      const first = {
        label: Uint8Array.from(label),
        firstMs: atMs,
        lastMs: atMs,
        broughtBy,
        spokeMs,
        proof: undefined,
      };
      this.#place({ ...tuple, ...first, key, sender: this.#sender(share, peer.address) });
      return true;
    }
    known.lastMs = Math.max(known.lastMs, atMs);
    // Frames are not read in the order in which they came.
    if (atMs < known.firstMs) Object.assign(known, { firstMs: atMs, broughtBy, label: Uint8Array.from(label) });
    known.spokeMs = Math.max(known.spokeMs, spokeMs);
    if (share === this.#streams) this.#keep(known);
    else known.sender.rows.set(key, known);
    return false;
  }

  /** Notes a member that is proven to belong to the cluster with `label`; undefined when there is no room. */
  prove(tuple: Tuple, label: Uint8Array, broughtBy: Mention): KeptSighting | undefined {
    this.note(tuple, label, broughtBy);
    const row = this.#rows.get(tupleKey(tuple));
    if (row === undefined) return undefined;
    row.label = Uint8Array.from(label);
    row.proof = broughtBy;
    this.#keep(row);
    return row;
  }

  /** The member turned out to be ours. */
  forget(key: string): void {
    const row = this.#rows.get(key);
    if (row !== undefined) this.#remove(row);
  }

  /** Our own gossip names the member too, so it is worth keeping even if a packet brought it. */
  touch(key: string, atMs: number): void {
    const known = this.#rows.get(key);
    if (known === undefined) return;
    known.lastMs = Math.max(known.lastMs, atMs);
    this.#keep(known);
  }

  prune(nowMs: number): void {
    for (const row of this.#rows.values()) if (nowMs - row.lastMs > FOREIGN_TUPLE_MS) this.#remove(row);
  }

  /** Marks a row as recently used, and moves it to the share for entries that came over TCP. */
  #keep(row: Row): void {
    if (row.sender.share === this.#streams) {
      row.sender.rows.set(row.key, row);
      return;
    }
    const { address } = row.sender;
    this.#remove(row);
    row.sender = this.#sender(this.#streams, address);
    this.#place(row);
  }

  #sender(share: Share, address: string): Sender {
    return share.senders.get(address) ?? { address, share, rows: new LruMap() };
  }

  #place(row: Row): void {
    const { sender } = row;
    const { share } = sender;
    if (sender.rows.size >= this.#limits.foreignTuplesPerSender) this.#evictOldest(sender);
    else if (share.size >= share.limit) this.#evictOldest(largest(share, sender));
    share.senders.set(sender.address, sender);
    sender.rows.set(row.key, row);
    share.size++;
    this.#rows.set(row.key, row);
  }

  #evictOldest({ rows }: Sender): void {
    const row = rows.oldest();
    if (row !== undefined) this.#remove(row);
    this.#evictions++;
  }

  #remove(row: Row): void {
    const { sender } = row;
    this.#rows.delete(row.key);
    sender.rows.delete(row.key);
    sender.share.size--;
    if (sender.rows.size === 0) sender.share.senders.delete(sender.address);
  }
}

/** The sender with most rows in the share; `other` if none has more. */
function largest({ senders }: Share, other: Sender): Sender {
  let most = other;
  for (const sender of senders.values()) if (sender.rows.size > most.rows.size) most = sender;
  return most;
}

/** The time in which every member of ours hears of a newcomer, in ms. Rings of a thousand exchange their tables every three minutes. */
export const PROPAGATION_MS = 5 * 60_000;

/** With more clusters than this, each counts as one that has heard of our members. */
const LABELS_MAX = 64;

interface Informed {
  sinceMs: number;
  lastMs: number;
}

/**
 * Which clusters have heard of our members. Their frames may name a newcomer of ours before our own gossip does, so what they name proves nothing
 * until it is older than PROPAGATION_MS.
 */
class InformedClusters {
  readonly #labels = new BoundedTable<Informed>(LABELS_MAX);
  /** Since when every cluster counts as informed. */
  #allSinceMs = Number.POSITIVE_INFINITY;

  /** A frame under `label` names a member of ours. */
  note(label: Uint8Array, atMs: number): void {
    const key = keyOf(label);
    const known = this.#labels.get(key) ?? { sinceMs: atMs, lastMs: atMs };
    known.sinceMs = Math.min(known.sinceMs, atMs);
    known.lastMs = Math.max(known.lastMs, atMs);
    if (this.#labels.size === LABELS_MAX && !this.#labels.has(key)) this.#allSinceMs = Math.min(this.#allSinceMs, atMs);
    else this.#labels.put(key, known, true);
  }

  /** Whether a member that was first named under `label` at `firstMs` may be a newcomer of ours at `nowMs`. */
  mayBeNewcomer(label: Uint8Array, firstMs: number, nowMs: number): boolean {
    if (nowMs - firstMs > PROPAGATION_MS) return false;
    const sinceMs = this.#labels.get(keyOf(label))?.sinceMs ?? Number.POSITIVE_INFINITY;
    return firstMs >= Math.min(sinceMs, this.#allSinceMs);
  }

  prune(beforeMs: number): void {
    this.#labels.prune(({ lastMs }) => lastMs < beforeMs);
    if (this.#labels.size < LABELS_MAX && this.#allSinceMs < beforeMs) this.#allSinceMs = Number.POSITIVE_INFINITY;
  }
}

function keyOf(label: Uint8Array): string {
  return Buffer.from(label.buffer, label.byteOffset, label.length).toString('latin1');
}

/** A member or instance that has looked foreign for longer than the grace period. That is a suspicion of a merge, not proof. */
export interface MergeWarning {
  readonly kind: 'member' | 'instance' | 'instance_without_member';
  /** The identity rule that it breaks; undefined for an instance without a member. */
  readonly outside: Outside | undefined;
  /** The settings that say which addresses are ours, such as "admit.dns". */
  readonly addressRules: string;
  /** The member's name or the instance's id, chosen by whoever sent it. */
  readonly name: string;
  /** Any text, in the case of an instance. */
  readonly address: string;
  /** The KV key of an instance's ring. */
  readonly key: string | undefined;
  /** Whether quarantine is about to remove it. */
  readonly leaving: boolean;
  readonly sinceMs: number;
  /** The peer whose member table brought the member, if that table was another ring's. */
  readonly broughtBy?: FrameSource['peer'] | undefined;
  /** Whether it is an instance that comes from another ring (KvInstance). */
  readonly fromOtherRing?: boolean;
}

/**
 * An instance whose heartbeat is older than this, in ms, is a leftover and not a newcomer. dskit's ring HeartbeatTimeout is 1 minute by
 * default, and apps set up to 10.
 */
const HEARTBEAT_MS = 10 * 60_000;

interface WarningOptions {
  /** The rules by which `outside` was found. */
  readonly identity: IdentityRules;
  readonly graceMs: number;
  readonly limit: number;
  /** Instances that quarantine removes. */
  readonly removed: ForeignInstances | undefined;
}

/**
 * Living members and dskit instances that break the identity rules, and fresh instances at whose address no member is; the oldest first, at
 * most `limit`.
 */
export function mergeWarnings(
  members: Iterable<Member>,
  instances: Iterable<KvInstance>,
  nowMs: number,
  { identity, graceMs, limit, removed }: WarningOptions,
): MergeWarning[] {
  const out: MergeWarning[] = [];
  const { cidrs, dns, listedBy = 'admit.dns' } = identity;
  const set = [...(cidrs.length > 0 ? ['admit.cidrs'] : []), ...(dns === undefined ? [] : [listedBy])];
  const addressRules = set.join(' and ');
  for (const { state, name, address, outside, firstSeenMs, broughtBy } of members) {
    if (outside === undefined || (state !== 'alive' && state !== 'suspect')) continue;
    if (broughtBy === undefined && nowMs - firstSeenMs <= graceMs) continue;
    const row = { addressRules, name, address, key: undefined, leaving: false, sinceMs: firstSeenMs, broughtBy };
    out.push({ kind: 'member', outside, ...row });
  }
  for (const instance of instances) {
    const { id, address, key, outside, firstSeenMs } = instance;
    const fromOtherRing = instance.fromOtherRing && outside !== undefined;
    if (instance.state === 'LEFT' || (!fromOtherRing && nowMs - firstSeenMs <= graceMs)) continue;
    const row = {
      addressRules,
      name: id,
      address,
      key,
      leaving: removed?.has(id, address) === true,
      sinceMs: firstSeenMs,
      fromOtherRing,
    };
    if (outside !== undefined) out.push({ kind: 'instance', outside, ...row });
    else if (lacksMember(instance, nowMs)) out.push({ kind: 'instance_without_member', outside, ...row });
  }
  return out.sort((a, b) => a.sinceMs - b.sinceMs).slice(0, limit);
}

/** Whether a live instance that came after the warm-up was never seen at a member's address. */
function lacksMember({ atStart, ip, memberMs, timestamp }: KvInstance, nowMs: number): boolean {
  return !atStart && ip !== undefined && memberMs === 0 && nowMs - timestamp * 1_000 <= HEARTBEAT_MS;
}

// Texts for the log, the API and the status. Everything that came from the network is escaped.

/** What to do after an alarm. */
export const SPLIT_RINGS_TEXT =
  'To split the rings: define who belongs (admit), set quarantine: true at every fence of this ring, and advance to accept, or to label if both rings share a network (docs/merged-rings.md).';

const MESSAGES = { alive: 'an alive message', frame: 'a frame' } as const;

/** As in `a push/pull answer of 10.0.0.9:7946 (stream that our app dialled, native)`. */
export function mentionText({ message, by, peer, direction, transport, kind, answer, rejected }: Mention): string {
  if (message === 'fence') return `the fence at ${peer.address}`;
  const what = message === 'pushPull' ? (answer ? 'a push/pull answer' : 'a push/pull') : MESSAGES[message];
  const who = by === 'peer' ? `of ${formatEndpoint(peer)}` : `of our own app to ${formatEndpoint(peer)}`;
  const dialled = direction === 'inbound' ? 'from outside' : 'from our app';
  const frame = kind === 'stream' ? `stream dialled ${dialled}` : `packet ${dialled}`;
  return `${what} ${who} (${frame}, ${transport}${rejected ? ', rejected' : ''})`;
}

export function alarmText({ name, address, port, broughtBy, foreign }: MergeAlarm): string {
  const who = `${escapeText(name)} at ${formatEndpoint({ address, port })}`;
  const label = escapeBytes(foreign.label);
  // The labelled frame may have been rejected at a later stage than the frame that brought the member, so make clear
  // that they are two frames.
  const passed = foreign.broughtBy.rejected && !broughtBy.rejected ? ', which passed' : '';
  const when = foreign.broughtBy.atMs < broughtBy.atMs ? 'earlier ' : '';
  return `RINGS MERGE: ${who} is alive in this ring and belongs to cluster "${label}": brought by ${mentionText(broughtBy)}${passed}; ${when}shown under that label by ${mentionText(foreign.broughtBy)}`;
}

function whyText({ outside, addressRules }: MergeWarning): string {
  if (outside === 'name') return 'its name matches none of admit.names';
  return outside === 'address'
    ? `its address is outside of ${addressRules}`
    : 'no member of the gossip is at its address';
}

export function warningText(warning: MergeWarning): string {
  const { kind, name, address, key = '', leaving } = warning;
  const who = `${escapeText(name)} at ${escapeText(address)}`;
  const why = whyText(warning);
  if (kind === 'member') {
    const { broughtBy } = warning;
    const how = `; ${broughtBy && formatEndpoint(broughtBy)} brought it, in the member table of a ring that knew none of your members`;
    return `${who} is a member of this ring, and ${why}${broughtBy === undefined ? '' : how}`;
  }
  const end = leaving
    ? 'quarantine removes it within minutes of its last heartbeat'
    : `if it is not yours, split the rings, then forget ${escapeText(name)} on the ring page of a member of yours: ${ringPage(key)}`;
  const whence = warning.fromOtherRing === true ? '; it was in another ring before' : '';
  return `${who} is an instance of the ring "${escapeText(key)}", and ${why}${whence}; ${end}`;
}

/** The page on which Tempo, Mimir and Loki show the ring of a KV key. `collectors/ring` is the ingesters'; others have their component's name. */
function ringPage(key: string): string {
  const component = key.slice(key.lastIndexOf('/') + 1);
  return component === 'ring' ? '/ingester/ring (in Loki /ring)' : `/${escapeText(component)}/ring`;
}

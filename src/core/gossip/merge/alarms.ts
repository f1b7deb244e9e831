/** Raises the merge alarm (a confirmed merge) when an alive member in our gossip belongs to another cluster. */
import { BoundedTable } from '../bounded.ts';
import { NAME_MAX_CHARS, type Tuple, tupleKey } from '../gossip.ts';
import {
  FOREIGN_TUPLE_MS,
  type ForeignSighting,
  type ForeignTable,
  type KeptSighting,
  type Mention,
} from './foreign-table.ts';

/** How long a member counts as ours after our own gossip last reported it alive. */
export const OWN_TUPLE_MS = 60 * 60_000;

/**
 * The length of the warm-up after the fence starts, during which it is still learning which members are ours. It is two
 * push/pull intervals, so that the fence sees our app's full member table. PushPullInterval is 30 s (memberlist
 * config.go).
 */
export const WARM_UP_MS = 60_000;

/**
 * Large rings exchange member tables less often (util.go `pushPullScale`), so the warm-up is extended until the fence
 * has seen a table. It lasts at most this many times `warmUpMs`.
 */
const WARM_UP_STRETCH = 5;

/**
 * The rows of a member table arrive after its header. So the warm-up continues for at least this long after the header
 * of the first table in our own gossip.
 */
const FIRST_TABLE_MS = 10_000;

/** A confirmed merge: this member is in our gossip and belongs to another cluster. */
export interface MergeAlarm extends Tuple {
  readonly atMs: number;
  /** The frame that first introduced the member to our own gossip. */
  readonly broughtBy: Mention;
  /** The record of the member's appearance in the other cluster's gossip. */
  readonly foreign: ForeignSighting;
  /** When our own gossip last reported the member alive. */
  readonly lastOwnMs: number;
}

interface MergeOptions {
  readonly startedMs: number;
  readonly warmUpMs: number;
  readonly ownTuples: number;
  readonly alarms: number;
  /**
   * Whether a frame with our cluster label has arrived from the address since `sinceMs`. Frames older than
   * `memory.window` do not count.
   */
  provenSince(address: string, sinceMs: number, nowMs: number): boolean;
  /**
   * Whether the address has sent our ring's gossip over TCP, which cannot be spoofed, or has sent our cluster label
   * within `memory.window`.
   */
  isConfirmed(address: string, nowMs: number): boolean;
}

/** A member that was reported as alive in our own ring's gossip. */
interface OwnTuple extends Tuple {
  /** Whether the member counts as ours. False if it belongs to another cluster. */
  own: boolean;
  /** The first frame that mentioned the member. */
  broughtBy: Mention;
  lastMs: number;
}

type Alarm = { -readonly [K in keyof MergeAlarm]: MergeAlarm[K] };

/**
 * Detects that a member in our gossip belongs to another cluster. Either of two kinds of evidence is enough.
 *
 * The first kind is timing: frames with a foreign cluster label mentioned the member before our own gossip did. The
 * fence compares the frames' timestamps, not the order in which it read them. Timing proves nothing if the member's
 * address has since sent a frame with our label. If the other cluster already knew our members, it may simply have
 * been the first to hear of a new member of ours. Its mention must then be more than PROPAGATION_MS earlier than ours
 * (InformedClusters). A fence that has just started cannot know which cluster mentioned a member first. To avoid false
 * alarms, it ignores timing while it is still learning which members are ours (WARM_UP_MS).
 *
 * The second kind is direct proof, which comes in two forms (foreign-members.ts). The member may respond to a ping for
 * its name, at an address that sends frames with a foreign label. Or the member's fence may report that the member
 * belongs to another cluster. A proof is valid until the address sends our label, or until the member's fence reports
 * that the member belongs to our ring.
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

  get raised(): number {
    return this.#raised;
  }

  /** Increases whenever a member of ours may have been reclassified as foreign, or the other way round. */
  get changes(): number {
    return this.#changes;
  }

  /** Records the start of a push/pull in our own gossip, which lists the whole ring. */
  ownTable(atMs: number): void {
    this.#firstTableMs ??= atMs;
  }

  warmingUp(nowMs: number): boolean {
    const { startedMs, warmUpMs } = this.#options;
    if (nowMs < startedMs + warmUpMs) return true;
    if (nowMs >= startedMs + warmUpMs * WARM_UP_STRETCH) return false;
    return this.#firstTableMs === undefined || nowMs < this.#firstTableMs + FIRST_TABLE_MS;
  }

  /** Records that our own gossip reports `tuple` as alive. */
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
      // The alarm should refer to the earliest frame that mentioned the member, but the fence does not read frames in
      // order of arrival. For example, the app may learn of the member from a member table, and then gossip about it in
      // a packet. The fence may read that packet before the table.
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

  /** Records that a peer's frame with a foreign label reports `tuple` as alive. */
  foreignAlive(tuple: Tuple, label: Uint8Array, broughtBy: Mention): void {
    if (this.#foreign.note(tuple, label, broughtBy)) this.#changes++;
    const key = tupleKey(tuple);
    const own = this.#own.get(key);
    if (own?.own !== true) return;
    const sighting = this.#foreign.get(key);
    if (broughtBy.atMs >= own.broughtBy.atMs) this.#informed.note(label, broughtBy.atMs);
    else if (sighting !== undefined && this.#isForeign(own, sighting)) this.#accuse(key, own, sighting);
  }

  /** Records proof that `tuple` belongs to the cluster with `label`. */
  prove(tuple: Tuple, label: Uint8Array, by: Mention): void {
    const key = tupleKey(tuple);
    const sighting = this.#foreign.prove(tuple, label, by);
    if (sighting === undefined) return;
    this.#accuse(key, this.#own.get(key) ?? { ...tuple, own: false, broughtBy: by, lastMs: by.atMs }, sighting);
  }

  /**
   * Call this when the member's own fence reports that the member belongs to our ring. If the member counts as foreign
   * because of an earlier report from a fence, this method discards that report and clears the alarm. Other kinds of
   * proof stay valid.
   */
  clearFenceProof(tuple: Tuple): void {
    const key = tupleKey(tuple);
    if (this.#foreign.get(key)?.proof?.message !== 'fence') return;
    this.#foreign.forget(key);
    this.#alarms.delete(key);
    const own = this.#own.get(key);
    if (own !== undefined) own.own = true;
    this.#changes++;
  }

  /** Whether a member belongs to the other cluster that has gossiped about it. `key` is the member's tupleKey. */
  belongsToOtherCluster(key: string, sighting: KeptSighting, nowMs: number): boolean {
    return (sighting.proof !== undefined || this.#own.get(key)?.own !== true) && !this.#provenOwn(sighting, nowMs);
  }

  /** Undefined if the member is ours, or if no frame with a foreign cluster label has mentioned it. */
  foreignLabel(key: string, nowMs: number): Uint8Array | undefined {
    const sighting = this.#foreign.get(key);
    return sighting !== undefined && this.belongsToOtherCluster(key, sighting, nowMs) ? sighting.label : undefined;
  }

  *ownTuples(): Generator<Tuple> {
    for (const tuple of this.#own.values()) if (tuple.own) yield tuple;
  }

  /** Returns the alarms, newest first. An alarm clears when neither cluster's gossip mentions its member any more. */
  alarms(): MergeAlarm[] {
    return this.#alarms.values().sort((a, b) => b.atMs - a.atMs);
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

  /** Decides whether a member is foreign, given that a frame with a foreign cluster label mentioned it first. */
  #isForeign({ broughtBy: { atMs } }: OwnTuple, sighting: KeptSighting): boolean {
    const { label, firstMs, proof } = sighting;
    if (this.#provenOwn(sighting, atMs)) return false;
    if (proof !== undefined) return true;
    return !this.warmingUp(atMs) && !this.#informed.mayBeNewcomer(label, firstMs, atMs);
  }

  #accuse(key: string, own: OwnTuple, sighting: KeptSighting): void {
    // The member may already have an alarm, even if our own gossip stopped mentioning it long ago. An alarm lasts until
    // the member has expired from both the table of our gossip (`#own`) and the table of foreign gossip (`#foreign`).
    // `#foreign` keeps its entries for longer.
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

/**
 * All of our members learn of a new member within this time. It is longer than the push/pull interval of a ring with a
 * thousand members, which is three minutes.
 */
export const PROPAGATION_MS = 5 * 60_000;

/** The maximum number of clusters tracked. Above this limit, every cluster is assumed to know our members. */
const LABELS_MAX = 64;

interface Informed {
  sinceMs: number;
  lastMs: number;
}

/** Tracks which other clusters know our members. MergeWatch explains why that matters. */
class InformedClusters {
  readonly #labels = new BoundedTable<Informed>(LABELS_MAX);
  /** The time at which LABELS_MAX was exceeded. From then on, every cluster is assumed to know our members. */
  #allSinceMs = Number.POSITIVE_INFINITY;

  /** Records that the cluster with the cluster label `label` has gossiped about one of our members. */
  note(label: Uint8Array, atMs: number): void {
    const key = keyOf(label);
    const known = this.#labels.get(key) ?? { sinceMs: atMs, lastMs: atMs };
    known.sinceMs = Math.min(known.sinceMs, atMs);
    known.lastMs = Math.max(known.lastMs, atMs);
    if (this.#labels.size === LABELS_MAX && !this.#labels.has(key)) this.#allSinceMs = Math.min(this.#allSinceMs, atMs);
    else this.#labels.put(key, known, true);
  }

  /**
   * Whether a member may still be a new member of ours at `nowMs`, although another cluster mentioned it first. `label`
   * is that cluster's label, and `firstMs` is the time of its first mention.
   */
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

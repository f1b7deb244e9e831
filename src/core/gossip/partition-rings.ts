/**
 * Tracks our app's view of dskit's partition rings. Values are merged as in dskit's `PartitionRingDesc.Merge`. The
 * tables have size limits.
 */

import {
  decodePartitionRing,
  type Partition,
  type PartitionOwner,
  type PartitionRingDesc,
} from '../protocol/dskit-partitions.ts';
import type { KvPair } from '../protocol/dskit-ring.ts';
import type { CodecReason } from '../protocol/reason.ts';
import type { Work } from '../protocol/work.ts';
import { BoundedTable } from './bounded.ts';
import { NAME_MAX_CHARS } from './gossip.ts';

/** The maximum number of partition rings. It is generous, because an app has only a few. */
export const PARTITION_RINGS_MAX = 64;

/**
 * The limit on partitions and owners across all partition rings. It allows 2,500 partitions with an owner in each of
 * three zones.
 */
export const PARTITION_ENTRIES_MAX = 10_000;

/**
 * For this long after an entry changes, `replace` keeps the entry even if the app's full copy of the partition ring
 * disagrees. The app may have sent its copy just before it learnt of the change.
 */
const JUST_CHANGED_MS = 10_000;

/**
 * Says whether a KV value holds a whole partition ring. In a broadcast, the value holds only what changed. In a
 * push/pull, the value holds the sender's full copy of the ring. The sender is either a peer or our app.
 */
export type ValueKind = 'change' | 'whole_of_peer' | 'whole_of_app';

export interface GossipedPartitionRing extends PartitionRingDesc {
  readonly key: string;
  /**
   * When the fence last read a full copy of this partition ring, or 0 if never. Until the fence has read one, some
   * partition owners may be missing.
   */
  readonly wholeMs: number;
  /**
   * When and why the fence last failed to read this partition ring. A KV value may be malformed, or may exceed a size
   * limit such as PARTITION_ENTRIES_MAX.
   */
  readonly unread: { readonly atMs: number; readonly reason: CodecReason } | undefined;
}

/** The fields of a partition or an owner that decide which entry is newer. */
interface Version {
  readonly atS: number;
  readonly isDeleted: boolean;
}

/** The partitions or the owners of one ring. */
class Entries<Entry extends Partition | PartitionOwner> {
  readonly #rows = new Map<Entry['id'], { readonly entry: Entry; readonly changedMs: number }>();
  readonly #versionOf: (entry: Entry) => Version;

  constructor(versionOf: (entry: Entry) => Version) {
    this.#versionOf = versionOf;
  }

  get size(): number {
    return this.#rows.size;
  }

  all(): Entry[] {
    return Array.from(this.#rows.values(), ({ entry }) => entry);
  }

  /** The entry with the later timestamp wins. If both timestamps are in the same second, a deletion wins. */
  merge(entries: readonly Entry[], atMs: number): void {
    for (const entry of entries) {
      const known = this.#rows.get(entry.id);
      if (known === undefined || isNewer(this.#versionOf(entry), this.#versionOf(known.entry)))
        this.#rows.set(entry.id, { entry, changedMs: atMs });
    }
  }

  /**
   * Replaces the entries with those in the app's full copy of the partition ring. Keeps tombstones even after the app
   * drops them, because they record when a partition's owner left.
   */
  replace(entries: readonly Entry[], atMs: number): void {
    const ofApp = new Map<Entry['id'], Entry>(entries.map((entry) => [entry.id, entry]));
    for (const [id, { entry, changedMs }] of this.#rows) {
      if (atMs - changedMs <= JUST_CHANGED_MS) continue;
      const current = ofApp.get(id);
      if (current !== undefined) this.#rows.set(id, { entry: current, changedMs });
      else if (!this.#versionOf(entry).isDeleted) this.#rows.delete(id);
    }
    this.merge(entries, atMs);
  }

  pruneTombstones(beforeMs: number): void {
    for (const [id, { entry, changedMs }] of this.#rows) {
      if (changedMs < beforeMs && this.#versionOf(entry).isDeleted) this.#rows.delete(id);
    }
  }
}

function isNewer(version: Version, known: Version): boolean {
  return version.atS > known.atS || (version.atS === known.atS && version.isDeleted && !known.isDeleted);
}

interface RingState {
  readonly key: string;
  readonly partitions: Entries<Partition>;
  readonly owners: Entries<PartitionOwner>;
  lastSeenMs: number;
  wholeMs: number;
  unread: GossipedPartitionRing['unread'];
}

function emptyRing(key: string, atMs: number): RingState {
  return {
    key,
    partitions: new Entries(({ stateChangedS, state }) => ({ atS: stateChangedS, isDeleted: state === 'deleted' })),
    owners: new Entries(({ updatedS, isDeleted }) => ({ atS: updatedS, isDeleted })),
    lastSeenMs: atMs,
    wholeMs: 0,
    unread: undefined,
  };
}

export class PartitionRings {
  readonly #rings = new BoundedTable<RingState>(PARTITION_RINGS_MAX);

  /**
   * Records a key-value pair from our own ring's gossip. The pair's codec must be PARTITION_RING_CODEC. Returns false
   * if the value could not be read.
   */
  *note({ key, value, deleted }: KvPair, atMs: number, kind: ValueKind): Work<boolean> {
    if (deleted) this.#rings.delete(key);
    if (deleted || value.length === 0) return true;
    const read = yield* decodePartitionRing(value);
    const ring = this.#rings.get(key) ?? emptyRing(key, atMs);
    ring.lastSeenMs = atMs;
    this.#rings.put(key, ring, false);
    if (!read.ok) {
      ring.unread = { atMs, reason: read.reason };
      return false;
    }
    const { partitions, owners } = read.value;
    const apply = kind === 'whole_of_app' ? 'replace' : 'merge';
    ring.partitions[apply](partitions, atMs);
    ring.owners[apply](owners, atMs);
    if (kind !== 'change') ring.wholeMs = atMs;
    if (this.#size() <= PARTITION_ENTRIES_MAX && owners.every(({ id }) => id.length <= NAME_MAX_CHARS)) return true;
    // The ring exceeds a size limit. Keeping only part of it would show partitions without their owners, so all its
    // entries are discarded.
    this.#rings.put(key, { ...emptyRing(key, atMs), unread: { atMs, reason: 'entries_limit' } }, false);
    return false;
  }

  all(): GossipedPartitionRing[] {
    return this.#rings.values().map(({ key, partitions, owners, wholeMs, unread }) => ({
      key,
      partitions: partitions.all(),
      owners: owners.all(),
      wholeMs,
      unread,
    }));
  }

  /** Removes the rings that gossip has not mentioned since `beforeMs`, and the tombstones from before it. */
  prune(beforeMs: number): void {
    this.#rings.prune(({ lastSeenMs }) => lastSeenMs < beforeMs);
    for (const { partitions, owners } of this.#rings.values()) {
      partitions.pruneTombstones(beforeMs);
      owners.pruneTombstones(beforeMs);
    }
  }

  #size(): number {
    return this.#rings.values().reduce((total, { partitions, owners }) => total + partitions.size + owners.size, 0);
  }
}

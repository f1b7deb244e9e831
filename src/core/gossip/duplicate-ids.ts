/**
 * Finds instance IDs that several running processes use in one hash ring. At every heartbeat, each process overwrites
 * the ID's entry with its own address, so new heartbeats alternate between the addresses. When a single process
 * restarts, gossip also alternates between its old and new address for a while. The difference is that the old address
 * has no new heartbeats.
 */
import type { KeyedInstance } from '../protocol/dskit-ring.ts';
import { BoundedTable } from './bounded.ts';

/**
 * An overwrite happens when an instance's hash ring entry switches back to an address that it had before. After `count`
 * overwrites, the instance ID is reported as a duplicate. The ID's record expires `keptMs` after the last overwrite.
 */
export const OVERWRITES = { count: 5, keptMs: 90_000 } as const;

const ADDRESSES_MAX = 8;

/** An instance ID that several running processes use. The strings are not escaped. */
export interface DuplicateId {
  readonly key: string;
  readonly id: string;
  readonly addresses: readonly string[];
}

type Heartbeat = Pick<KeyedInstance, 'key' | 'id' | 'address' | 'timestamp'>;

interface Contest {
  readonly key: string;
  readonly id: string;
  /** The latest heartbeat of each address, in seconds. */
  readonly heartbeats: Map<string, number>;
  /** The address of the last process that advanced its heartbeat. */
  writer: string;
  overwrites: number;
  lastMs: number;
}

export class DuplicateIds {
  /** Holds a record only for the hash ring instances whose address changed recently. */
  readonly #contests: BoundedTable<Contest>;

  constructor(limit: number) {
    this.#contests = new BoundedTable(limit);
  }

  /** `tableKey` identifies the hash ring and the ID. `previous` is the instance's entry before the update. */
  record(tableKey: string, next: Pick<Heartbeat, 'address' | 'timestamp'>, previous: Heartbeat, atMs: number): void {
    let contest = this.#contests.get(tableKey);
    if (contest === undefined || atMs - contest.lastMs > OVERWRITES.keptMs) {
      if (previous.address === next.address) return;
      const { key, id, address, timestamp } = previous;
      contest = { key, id, heartbeats: new Map([[address, timestamp]]), writer: address, overwrites: 0, lastMs: atMs };
      this.#contests.put(tableKey, contest, false);
    }
    const known = contest.heartbeats.get(next.address);
    if (known === undefined ? contest.heartbeats.size >= ADDRESSES_MAX : next.timestamp <= known) return;
    contest.heartbeats.set(next.address, next.timestamp);
    // Count an overwrite only if the entry returns to an address that it had before. A single pod that keeps restarting
    // also changes the address, but to a new one each time.
    if (known !== undefined && contest.writer !== next.address) {
      contest.overwrites++;
      contest.lastMs = atMs;
    }
    contest.writer = next.address;
  }

  all(nowMs: number): readonly DuplicateId[] {
    this.#contests.prune(({ lastMs }) => nowMs - lastMs > OVERWRITES.keptMs);
    return this.#contests
      .values()
      .filter(({ overwrites }) => overwrites >= OVERWRITES.count)
      .map(({ key, id, heartbeats }) => ({ key, id, addresses: [...heartbeats.keys()].sort() }));
  }
}

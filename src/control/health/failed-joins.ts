/**
 * Records the app's failed connections while it knows no other member. Many apps try to join only once, so a failure is
 * kept until the app has joined. No I/O.
 */
import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { ExchangeResult } from '../../proxy/contract.ts';
import { type AffectedPeer, TRACKED_PEERS_MAX } from './affected-peer.ts';

/** Members that start together need a few attempts, and a fence retries a join that it has blocked. */
export const JOIN_WITHIN_MS = 45_000;

export interface FailedJoin extends AffectedPeer {
  /** How the last attempt ended. `completed` means that the peer responded, but not with its member table. */
  readonly result: ExchangeResult | 'unreachable';
  /** Set if the peer's fence has rejected the join. Escaped. */
  readonly peerError?: string | undefined;
}

export class FailedJoins {
  readonly #byAddress = new BoundedTable<FailedJoin>(TRACKED_PEERS_MAX);

  record(address: string, result: FailedJoin['result'], nowMs: number): void {
    const sinceMs = this.#byAddress.get(address)?.sinceMs ?? nowMs;
    this.#byAddress.put(address, { name: undefined, address, sinceMs, result }, false);
  }

  clear(): void {
    this.#byAddress.prune(() => true);
  }

  lasting(nowMs: number): readonly FailedJoin[] {
    return this.#byAddress.values().filter(({ sinceMs }) => nowMs - sinceMs >= JOIN_WITHIN_MS);
  }
}

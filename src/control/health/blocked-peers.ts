/** Finds the peers whose gossip the fence keeps rejecting, and decides which of them may be members. No I/O. */
import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import type { Rejection } from '../../proxy/contract.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { isAtForeignAddress, ownershipOf } from '../adoption/readiness/ownership.ts';
import { UNRELATED_REASONS } from '../identity/cut-off.ts';
import { type AffectedPeer, TRACKED_PEERS_MAX } from './affected-peer.ts';

export const BLOCKED_MS = {
  /** Rejections must span this long. By then a new pod has its fence, and DNS has dropped a reassigned address. */
  span: 45_000,
  /** Rejections that are closer together count as one attempt. */
  attempt: 5_000,
  /** The longest pause between two attempts. dskit retries a join at least once a minute. */
  pause: 75_000,
} as const;

/** With exponential backoff and jitter, as in dskit, a pause can be this many times as long as the previous one. */
const BACKOFF_FACTOR_MAX = 4;

/** The rejections of one address, without a longer pause than BLOCKED_MS.pause. */
export interface RejectionSeries {
  readonly address: string;
  readonly firstMs: number;
  lastMs: number;
  attemptMs: number;
  attempts: number;
  longestPauseMs: number;
  /** The reason for the last rejection. */
  reason: RejectReason;
  /** Whether the peer has opened a connection, as it does to join. */
  hasConnected: boolean;
  /** Whether our app has sent gossip to the peer. */
  isDestination: boolean;
}

export interface BlockedPeer extends AffectedPeer {
  readonly reason: RejectReason;
  /** False if the peer may be a member, but could also belong to another ring. */
  readonly isMember: boolean;
}

export class BlockedPeers {
  readonly #byAddress = new BoundedTable<RejectionSeries>(TRACKED_PEERS_MAX);

  /** A flood from addresses that are not `isAllowed` cannot displace the others. */
  record(rejection: Rejection, isAllowed: boolean): void {
    if (!blocksGossip(rejection)) return;
    const { peer, atMs, reason, direction, kind } = rejection;
    const known = this.#byAddress.get(peer.address);
    const series =
      known !== undefined && atMs - known.lastMs <= BLOCKED_MS.pause ? known : newSeries(peer.address, atMs, reason);
    if (atMs - series.attemptMs >= BLOCKED_MS.attempt) {
      series.attempts++;
      series.attemptMs = atMs;
    }
    series.longestPauseMs = Math.max(series.longestPauseMs, atMs - series.lastMs);
    series.lastMs = atMs;
    series.reason = reason;
    series.hasConnected ||= direction === 'inbound' && kind === 'stream';
    series.isDestination ||= direction === 'outbound';
    this.#byAddress.put(peer.address, series, isAllowed);
  }

  /** Returns the series that have lasted long enough and have not ended. One ends once the next attempt is overdue. */
  ongoing(nowMs: number): readonly RejectionSeries[] {
    this.#byAddress.prune(({ lastMs }) => nowMs - lastMs > BLOCKED_MS.pause);
    return this.#byAddress.values().filter(({ firstMs, lastMs, longestPauseMs }) => {
      const overdueMs = BACKOFF_FACTOR_MAX * Math.max(longestPauseMs, BLOCKED_MS.attempt);
      return lastMs - firstMs >= BLOCKED_MS.span && nowMs - lastMs <= overdueMs;
    });
  }
}

function newSeries(address: string, atMs: number, reason: RejectReason): RejectionSeries {
  const times = { firstMs: atMs, lastMs: atMs, attemptMs: atMs, longestPauseMs: 0 };
  return { address, ...times, attempts: 1, reason, hasConnected: false, isDestination: false };
}

function blocksGossip({ wouldRejectAt, reason, direction, transport, kind }: Rejection): boolean {
  if (wouldRejectAt !== undefined || UNRELATED_REASONS.has(reason)) return false;
  // A scraper or a port scanner also sends this.
  if (reason === 'stream_unknown_type') return direction === 'outbound';
  // The source address of a datagram can be forged.
  return direction === 'outbound' || kind === 'stream' || transport !== 'native';
}

export interface AddressKnowledge {
  /** The facts about the member or listed address, if there are any. */
  readonly row: Evidence | undefined;
  readonly isAllowed: boolean;
  /** Whether a source of the allowlist keeps failing, so that the allowlist may lack new members. */
  readonly isListStale: boolean;
  /** Whether the address has sent another cluster's label, or belongs to another ring's pod. */
  readonly seemsForeign: boolean;
  /** Whether our app knows no other alive member. */
  readonly isAppAlone: boolean;
}

/** Returns undefined if the rejections are right, or if the peer has joined since. */
export function blockedPeerOf(
  { address, firstMs, lastMs, attempts, reason, hasConnected, isDestination }: RejectionSeries,
  { row, isAllowed, isListStale, seemsForeign, isAppAlone }: AddressKnowledge,
): BlockedPeer | undefined {
  const isAlive = row?.state === 'alive';
  // Two unrelated incidents can hit a member that is otherwise well.
  if (isAlive && (attempts < 3 || (row.changedMs ?? 0) > lastMs)) return undefined;
  const peer = { name: row?.name, address, sinceMs: firstMs, reason };
  const isForeign = seemsForeign || (row !== undefined && isAtForeignAddress(row));
  // Either the member has the wrong cluster label, or the list of members is wrong.
  if (row?.listed) return { ...peer, isMember: !isForeign };
  // Our app may have been assigned to the wrong ring. But an app also keeps dialling its ring's former members.
  if (isAppAlone && isDestination && !row?.isFormer) return { ...peer, isMember: false };
  if (isForeign) return undefined;
  const hasOurFence = row?.fence?.outcome === 'fence' && row.fence.atMs > firstMs;
  if (hasOurFence || (isAlive && isAllowed && ownershipOf(row, row).is === 'own')) return { ...peer, isMember: true };
  return (isAllowed || isListStale) && hasConnected ? { ...peer, isMember: false } : undefined;
}

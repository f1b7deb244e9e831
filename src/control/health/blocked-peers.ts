/** Finds the peers whose gossip the fence keeps rejecting, and decides which of them may be members. No I/O. */
import { SERIES_RULES } from '../../core/gossip/history/kinds.ts';
import type { FailureSeries, PeerHistory } from '../../core/gossip/history/peer-history.ts';
import type { Rejection } from '../../proxy/contract.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { isAtForeignAddress, ownershipOf } from '../adoption/readiness/ownership.ts';
import { UNRELATED_REASONS } from '../identity/cut-off/cut-off.ts';
import type { BlockedPeer } from './symptoms.ts';

/** With exponential backoff and jitter, as in dskit, a pause can be this many times as long as the previous one. */
const BACKOFF_FACTOR_MAX = 4;

/** A flood from addresses that are not `isAllowed` cannot displace the others. */
export function recordRejection(history: PeerHistory, rejection: Rejection, isAllowed: boolean): void {
  if (!blocksGossip(rejection)) return;
  const { atMs, reason, direction, kind } = rejection;
  const peer = { address: rejection.peer.address };
  const last = history.get('rejection', peer);
  const detail = {
    reason,
    longestPauseMs: last === undefined ? 0 : Math.max(last.detail.longestPauseMs, atMs - last.lastMs),
    hasConnected: last?.detail.hasConnected === true || (direction === 'inbound' && kind === 'stream'),
    isDestination: last?.detail.isDestination === true || direction === 'outbound',
  };
  history.fail('rejection', peer, atMs, detail, isAllowed);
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
  readonly isAppAlone: boolean;
  /** Whether an app should gossip at the address, but no member is alive there. */
  readonly isMissing: boolean;
}

/** Returns undefined if the rejections are right, if they have ended, or if the peer has joined since. */
export function blockedPeerOf(
  { address, firstMs, lastMs, count, detail }: FailureSeries<'rejection'>,
  { row, isAllowed, isListStale, seemsForeign, isAppAlone, isMissing }: AddressKnowledge,
  nowMs: number,
): BlockedPeer | undefined {
  const { reason, longestPauseMs, hasConnected, isDestination } = detail;
  const isOverdue =
    nowMs - lastMs > BACKOFF_FACTOR_MAX * Math.max(longestPauseMs, SERIES_RULES.rejection.attemptMs ?? 0);
  // A member that has stopped trying to join is still kept out, unless the fence would now allow it.
  const isNowAllowed = reason === 'peer_not_admitted' && isAllowed;
  if (isOverdue && (!isMissing || isNowAllowed)) return undefined;
  const isAlive = row?.state === 'alive';
  // Two unrelated incidents can hit a member that is otherwise well.
  if (isAlive && (count < 3 || (row.changedMs ?? 0) > lastMs)) return undefined;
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

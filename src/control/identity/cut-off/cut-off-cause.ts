/**
 * Decides whether a fence is blocking the app from a member of its own ring. Three things must be true: an app runs at
 * the address, it belongs to our ring, and the two apps could gossip without fences. cut-off.ts decides when to run
 * this check. No I/O.
 *
 * The diagnosis has these limits:
 * - A single foreign member at an address that DNS or the API server lists can be mistaken for a cut-off member of
 *   ours, unless members are named after their pods.
 * - With only `admit.cidrs`, a new member without a fence is reported as `joiner_blocked` instead.
 * - If a NetworkPolicy blocks the admin port, a fence that is down looks like a network partition.
 */

import { instanceIds } from '../../../core/gossip/gossip.ts';
import type { Direction } from '../../../core/policy/decide.ts';
import { LIMITED_REASONS, type RejectReason } from '../../../core/policy/reason.ts';
import type { Stage } from '../../../core/policy/stage.ts';

export type Cause =
  /**
   * The member has no fence and does not support the cluster label, so it drops our gossip. Our fences add that label
   * at the stages above `endsAt`, so lowering the ring to `endsAt` ends the cut-off.
   */
  | { readonly code: 'unfenced'; readonly endsAt: Stage }
  | { readonly code: 'stages_apart'; readonly lower: Stage; readonly higher: Stage }
  /**
   * A fence rejects frames from or to `address`. `isReportedByPeer` is set if the rejecting fence is the other
   * member's, and has told our fence about the rejections.
   */
  | {
      readonly code: 'refused';
      readonly reason: RejectReason;
      readonly address: string;
      readonly isReportedByPeer?: true;
    }
  /**
   * A member's fence is down, and the nftables rules that it left behind drop the gossip. `address` is that member's
   * address, and is set only if our own app is the one that is cut off.
   */
  | { readonly code: 'fence_away'; readonly address?: string }
  /** Nothing blocks the two members any more, but a fence blocked their join, and the join has not been retried. */
  | { readonly code: 'join_lost'; readonly hasFence: boolean; readonly isVetoed: boolean };

export interface Diagnosis {
  readonly cause: Cause;
  /** True if our own app is cut off from the ring. False if the member at the address is. */
  readonly isApp: boolean;
  /** The name of the member at the address, not escaped. */
  readonly name: string | undefined;
  /**
   * How certain it is that the member belongs to our ring. `proven` means that the member's fence, cluster label or
   * name confirms it. `likely` means that nothing contradicts it, and that at least one of these is true:
   * - DNS or the API server lists the address for the ring.
   * - Our app dials the address.
   * - One of the ring's fences ran at the address earlier.
   */
  readonly ours: 'proven' | 'likely';
}

/** This fence's rejections of traffic between its app and one address. */
export interface RejectedSpan {
  readonly reason: RejectReason;
  readonly direction: Direction;
  readonly firstMs: number;
  readonly lastMs: number;
}

export interface AddressFacts {
  readonly address: string;
  readonly stage: Stage;
  readonly isListed: boolean;
  readonly isAdmitted: boolean;
  /** Whether the address belongs to a pod that the gateways select for this ring. */
  readonly isSelectedPod: boolean;
  /** Whether the node of the pod at the address has stopped reporting. The address may then have a new owner. */
  readonly isNodeSilent?: boolean;
  /** Whether our app's member table lists an alive member at the address. */
  readonly hasAliveMember: boolean;
  readonly isAppIsolated: boolean;
  readonly refusal: RejectedSpan | undefined;
  /** Whether a fence is known to have blocked a join between our app and the member at this address. */
  readonly hasLostJoin: boolean;
  /** Whether the fence refuses to retry a blocked join with this address, because the join might merge two rings. */
  readonly isVetoed: boolean;
  /** The name of the last member that our fence saw at the address behind one of this ring's fences. */
  readonly guarded: string | undefined;
  /**
   * The member name that we expect at the address. It is built from the name of the ring's pod at that address. If our
   * own app's member name adds a prefix or suffix to its pod name, this name has them too.
   */
  readonly podName: string | undefined;
  /** Whether the ring's members are named after their pods, judging by our own app. */
  readonly areNamedAsPods: boolean;
}

/**
 * The result of a ping. `hangs` means that the connection was neither refused nor closed. `rebuffs` means that the peer
 * accepted the connection, and then closed it without a response.
 */
export type Reply = 'answers' | 'rebuffs' | 'hangs' | 'absent';

export interface ExaminationResult {
  /** `none` means that the host is up, and refuses connections to the admin port. */
  readonly fence: 'ours' | 'foreign' | 'none' | 'unknown';
  /** The member name of the app at the address. Set only if that app has a fence of our ring. */
  readonly member?: string | undefined;
  /**
   * Set if the fence at the address sent a response that already explains the cut-off, so that no ping is needed to
   * find the cause.
   */
  readonly reportedCause?: Pick<Diagnosis, 'cause' | 'isApp'> | undefined;
  /**
   * The result of a ping that imitates our app's gossip, including any changes that our fence makes to it. Undefined if
   * no such ping was sent.
   */
  readonly reply?: Reply;
  /** Whether the member responds to a ping with a label that only this ring uses. */
  readonly takesLabel?: boolean;
  /**
   * A summary of the member list that the app at the address returned. Set only if that app responds when we send
   * gossip exactly as our app would without a fence. `hasUnknownMembers` means that the list includes an alive member
   * that is not known to belong to our ring.
   */
  readonly unfencedTable?: {
    readonly writer: string | undefined;
    readonly hasUnknownMembers: boolean;
    readonly endsAt: Stage;
  };
}

/**
 * Some apps exit when their join fails, so they are rarely running when the fence probes them. If the fence has kept
 * rejecting an address's traffic for this long, it concludes that such an app keeps restarting there. Kubernetes starts
 * a crashing container three times in 30 s.
 */
const REPEATED_MS = 25_000;
/** Slightly more than the longest backoff between two container restarts in Kubernetes. */
const RESTART_PAUSE_MAX_MS = 330_000;

/** Returns the diagnosis, or undefined if no fence is the cause. */
export function diagnose(suspicion: AddressFacts, answers: ExaminationResult, nowMs: number): Diagnosis | undefined {
  const ours = ownershipConfidence(suspicion, answers);
  const found = ours && causeOf(suspicion, answers, nowMs);
  return (
    ours && found && { ...found, ours, name: answers.member ?? answers.unfencedTable?.writer ?? suspicion.guarded }
  );
}

function ownershipConfidence(
  facts: AddressFacts,
  { fence, unfencedTable, takesLabel, reply }: ExaminationResult,
): Diagnosis['ours'] | undefined {
  const { guarded, podName, areNamedAsPods, isAppIsolated, hasAliveMember, hasLostJoin, refusal } = facts;
  const isListed = facts.isListed && facts.isNodeSilent !== true;
  if (fence === 'ours') return 'proven';
  // Our app may know no other member, and dial an address that neither DNS nor the API server lists for the ring. If a
  // member of our ring responds, the address belongs to a load balancer or something similar.
  const isLoadBalancer = isAppIsolated && refusal?.direction === 'outbound';
  if (fence === 'foreign' || !(isListed || isLoadBalancer || guarded !== undefined)) return undefined;
  if (unfencedTable === undefined) {
    if (takesLabel) return 'proven';
    if (guarded !== undefined && reply === 'hangs') return 'likely';
    return isListed && refusal?.reason !== 'label_foreign' && refusal?.reason !== 'peer_foreign' ? 'likely' : undefined;
  }
  const { writer, hasUnknownMembers } = unfencedTable;
  if (writer !== undefined && (writer === guarded || instanceIds(writer).some((id) => id === podName)))
    return hasUnknownMembers ? 'likely' : 'proven';
  // One of our members used to have this address, and a member with a different name has it now. Assume that the
  // address was reassigned to an unrelated app, but only if that member has not tried to join our ring.
  const isNewOwner = guarded !== undefined && refusal?.direction !== 'inbound' && !hasAliveMember && !hasLostJoin;
  const fits = isListed ? writer !== undefined && !areNamedAsPods && !isNewOwner : isLoadBalancer;
  return fits && !hasUnknownMembers ? 'likely' : undefined;
}

function causeOf(
  suspicion: AddressFacts,
  answers: ExaminationResult,
  nowMs: number,
): ExaminationResult['reportedCause'] {
  const { address, refusal, hasAliveMember, isAppIsolated, hasLostJoin, guarded } = suspicion;
  const { fence, reportedCause, reply, unfencedTable } = answers;
  if (reportedCause !== undefined && reply !== 'absent') return reportedCause;
  if (unfencedTable !== undefined && reply === 'rebuffs' && suspicion.isAdmitted)
    return { cause: { code: 'unfenced', endsAt: unfencedTable.endsAt }, isApp: false };
  if (hasAliveMember) return undefined;
  if (fence === 'none' && reply === 'hangs' && shouldHaveFence(suspicion)) {
    // The peer's fence is down. Its kernel fallback forwards gossip only for the members that the peer's fence already
    // knew, or whose proof it accepts. So if our app is new to the ring, report it as cut off, and not the peer.
    const isNewcomer = isAppIsolated && guarded === undefined;
    return { cause: { code: 'fence_away', ...(isNewcomer && { address }) }, isApp: isNewcomer };
  }
  const isApp = isAppIsolated && refusal?.direction !== 'inbound';
  if (refusal === undefined || isFixed(refusal, suspicion, answers)) {
    const isLost = (hasLostJoin || refusal !== undefined) && reply === 'answers';
    return isLost
      ? { cause: { code: 'join_lost', hasFence: fence === 'ours', isVetoed: suspicion.isVetoed }, isApp }
      : undefined;
  }
  const spanMs = refusal.lastMs - refusal.firstMs;
  const keepsStarting = spanMs >= REPEATED_MS && nowMs - refusal.lastMs <= Math.min(spanMs, RESTART_PAUSE_MAX_MS);
  const runs = (reply !== 'absent' && reply !== 'hangs') || (refusal.direction === 'inbound' && keepsStarting);
  return runs ? { cause: { code: 'refused', reason: refusal.reason, address }, isApp } : undefined;
}

/**
 * Whether one of the ring's fences has probably installed nftables rules at the address. Returns true if our fence has
 * seen such a fence there. But a fence that has only just started has not seen any others yet. So at `accept` or
 * higher, the function also returns true for every address that DNS or the API server lists for the ring. At `observe`,
 * members often have no fence yet, so only pods that the gateways select count. Such a pod's rules may be from a higher
 * stage, because a gateway that is down misses a change to `observe`.
 */
export function shouldHaveFence({ guarded, isListed, isSelectedPod, stage }: AddressFacts): boolean {
  return guarded !== undefined || (isListed && (stage !== 'observe' || isSelectedPod));
}

/** Whether the fence would now allow the frames that it rejected earlier. */
function isFixed(
  { reason, direction }: RejectedSpan,
  { isAdmitted, stage }: AddressFacts,
  { fence, reply }: ExaminationResult,
): boolean {
  // At `observe`, a fence rejects only the frames that exceed one of its own limits.
  if (stage === 'observe') return !LIMITED_REASONS.some((one) => one === reason);
  if (reason === 'label_missing' && stage !== 'enforce') return true;
  if (reason === 'peer_not_admitted') return isAdmitted;
  const isAboutPeersLabel = direction === 'inbound' && (reason === 'label_missing' || reason === 'label_foreign');
  // If the peer uses a foreign label and still drops our ping, it remains cut off from our app. That is so even if the
  // peer has one of our fences: a fence at `observe` does not replace its app's label, so the peer's app still discards
  // our gossip.
  const keepsOwnLabel = reason === 'label_foreign' && reply === 'rebuffs';
  return isAboutPeersLabel && !keepsOwnLabel && (fence === 'ours' || reply === 'answers');
}

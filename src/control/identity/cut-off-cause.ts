/**
 * Does a fence stand between the app and a member of its own ring? That takes three things: somebody runs at the address, that somebody is ours, and the two
 * would talk without fences. Pure. cut-off.ts says when the question is asked.
 */

import { instanceIds } from '../../core/gossip/gossip.ts';
import type { Direction } from '../../core/policy/decide.ts';
import { LIMITED_REASONS, type RejectReason } from '../../core/policy/reason.ts';
import type { Stage } from '../../core/policy/stage.ts';

export type Cause =
  /** The member has no fence, and cannot speak the label that fences put on the wire above the stage `endsAt`. */
  | { readonly code: 'unfenced'; readonly endsAt: Stage }
  | { readonly code: 'stages_apart'; readonly lower: Stage; readonly higher: Stage }
  /** A fence rejects frames from or to `address`. `isTold`: it is the other member's fence, which has said so. */
  | { readonly code: 'refused'; readonly reason: RejectReason; readonly address: string; readonly isTold?: true }
  /** A member's fence has gone, and its kernel rules drop the gossip. `address` is that member's, if our own app is the one that is cut off. */
  | { readonly code: 'fence_away'; readonly address?: string }
  /** Nothing stands between them any more, but the join that a fence has cost was not repeated. */
  | { readonly code: 'join_lost'; readonly hasFence: boolean; readonly isVetoed: boolean };

export interface Diagnosis {
  readonly cause: Cause;
  /** Whether it is our own app that is kept from the ring. Otherwise it is the member at the address. */
  readonly isApp: boolean;
  /** The member at the address, not escaped. */
  readonly name: string | undefined;
  /** `proven`: by a fence, the label or its name. `likely`: the list or the app leads there, and nothing speaks against it. */
  readonly ours: 'proven' | 'likely';
}

/** What this fence has rejected between its app and one address. */
export interface Refusal {
  readonly reason: RejectReason;
  readonly direction: Direction;
  readonly firstMs: number;
  readonly lastMs: number;
}

/** What the fence knows of an address without asking. */
export interface Suspicion {
  readonly address: string;
  /** The stage of our own fence. */
  readonly stage: Stage;
  readonly isListed: boolean;
  readonly isAdmitted: boolean;
  /** Whether the app has a living member there. */
  readonly isLiving: boolean;
  readonly isAppAlone: boolean;
  readonly refusal: Refusal | undefined;
  /** Whether a fence is known to have cost a join with it. */
  readonly hasLostJoin: boolean;
  /** Whether the fence does not repeat that join, because it might merge two rings. */
  readonly isVetoed: boolean;
  /** The member that a fence of this ring was last seen to guard there. */
  readonly guarded: string | undefined;
  /** The name of the pod that is listed there, with what our own app puts around the name of its pod. */
  readonly podName: string | undefined;
  /** Whether the ring's members have the names of their pods, as our own app has. */
  readonly areNamedAsPods: boolean;
}

/** `hangs`: the connection was neither refused nor ended. `rebuffs`: it was taken, and ended without an answer. */
export type Reply = 'answers' | 'rebuffs' | 'hangs' | 'absent';

/** What the address has answered. */
export interface Answers {
  /** `none`: the host is there, and refuses connections to the admin port. */
  readonly fence: 'ours' | 'foreign' | 'none' | 'unknown';
  /** The member that our fence there guards. */
  readonly member?: string | undefined;
  /** What that fence's answer shows by itself. */
  readonly told?: Pick<Diagnosis, 'cause' | 'isApp'> | undefined;
  /** To a ping that looks like the app's gossip after it has left the fence. Undefined where none was sent. */
  readonly reply?: Reply;
  /** Whether it answers under a label that only this ring has. */
  readonly takesLabel?: boolean;
  /** Its member table, if it answers what the app would send without a fence. `hasStrangers`: a living member in it is not known as ours. */
  readonly bare?: { readonly writer: string | undefined; readonly hasStrangers: boolean; readonly endsAt: Stage };
}

/** An app that exits when its join fails is seldom found running. Refusals over this span stand for it, ms: Kubernetes starts it three times in 30 s. */
const REPEATED_MS = 25_000;
/** A little more than the longest pause between two such starts, ms. */
const RESTART_PAUSE_MAX_MS = 330_000;

/** Undefined unless a fence is to blame. */
export function diagnose(suspicion: Suspicion, answers: Answers, nowMs: number): Diagnosis | undefined {
  const ours = whose(suspicion, answers);
  const found = ours && causeOf(suspicion, answers, nowMs);
  return ours && found && { ...found, ours, name: answers.member ?? answers.bare?.writer ?? suspicion.guarded };
}

function whose(
  { isListed, guarded, podName, areNamedAsPods, isAppAlone, isLiving, hasLostJoin, refusal }: Suspicion,
  { fence, bare, takesLabel, reply }: Answers,
): Diagnosis['ours'] | undefined {
  if (fence === 'ours') return 'proven';
  // An unlisted address that a lone app dials, and at which our ring answers, is a load balancer or the like.
  const isWayIn = isAppAlone && refusal?.direction === 'outbound';
  if (fence === 'foreign' || !(isListed || isWayIn || guarded !== undefined)) return undefined;
  if (bare === undefined) {
    if (takesLabel) return 'proven';
    if (guarded !== undefined && reply === 'hangs') return 'likely';
    return isListed && refusal?.reason !== 'label_foreign' && refusal?.reason !== 'peer_foreign' ? 'likely' : undefined;
  }
  const { writer, hasStrangers } = bare;
  if (writer !== undefined && (writer === guarded || instanceIds(writer).some((id) => id === podName)))
    return hasStrangers ? 'likely' : 'proven';
  // Another name at a former member's address is a new owner, unless it has tried to take part.
  const isNewOwner = guarded !== undefined && refusal?.direction !== 'inbound' && !isLiving && !hasLostJoin;
  const fits = isListed ? writer !== undefined && !areNamedAsPods && !isNewOwner : isWayIn;
  return fits && !hasStrangers ? 'likely' : undefined;
}

function causeOf(suspicion: Suspicion, answers: Answers, nowMs: number): Answers['told'] {
  const { address, refusal, isLiving, isAppAlone, hasLostJoin, guarded } = suspicion;
  const { fence, told, reply, bare } = answers;
  if (told !== undefined && reply !== 'absent') return told;
  if (bare !== undefined && reply === 'rebuffs' && suspicion.isAdmitted)
    return { cause: { code: 'unfenced', endsAt: bare.endsAt }, isApp: false };
  if (isLiving) return undefined;
  if (fence === 'none' && reply === 'hangs' && shouldHaveFence(suspicion)) {
    // The hold knows only the members from before its fence went away, so it drops a new one.
    const isNewcomer = isAppAlone && guarded === undefined;
    return { cause: { code: 'fence_away', ...(isNewcomer && { address }) }, isApp: isNewcomer };
  }
  const isApp = isAppAlone && refusal?.direction !== 'inbound';
  if (refusal === undefined || isMended(refusal, suspicion, answers)) {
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

/** Whether a fence of the ring is known or likely to have left its rules at the address. A fence that has just started has seen no other fence yet. */
export function shouldHaveFence({ guarded, isListed, stage }: Suspicion): boolean {
  return guarded !== undefined || (isListed && stage !== 'observe');
}

/** Whether the same frames would pass now. */
function isMended(
  { reason, direction }: Refusal,
  { isAdmitted, stage }: Suspicion,
  { fence, reply }: Answers,
): boolean {
  // A frame that exceeds a limit of the fence itself is rejected at every stage.
  if (stage === 'observe') return !LIMITED_REASONS.some((one) => one === reason);
  if (reason === 'label_missing' && stage !== 'enforce') return true;
  if (reason === 'peer_not_admitted') return isAdmitted;
  const isAboutPeersLabel = direction === 'inbound' && (reason === 'label_missing' || reason === 'label_foreign');
  // A fence at `observe` does not replace its app's label, so that app still discards our gossip.
  const keepsOwnLabel = reason === 'label_foreign' && reply === 'rebuffs';
  return isAboutPeersLabel && !keepsOwnLabel && (fence === 'ours' || reply === 'answers');
}

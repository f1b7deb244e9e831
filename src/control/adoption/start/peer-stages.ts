/**
 * Decides what the stages of other fences mean for a fence whose own stage is provisional. A stage is provisional until
 * a user, the configuration or the leader has chosen it, or a fence that knows the ring's stage has confirmed it. No
 * I/O.
 */

import { isBelow, type Stage } from '../../../core/policy/stage.ts';
import { areFarApart } from '../stage-guard.ts';

export interface PeerStage {
  readonly stage: Stage;
  /** Only a `known` stage is evidence of the ring's stage. */
  readonly status: 'starting' | 'provisional' | 'known';
  /** Undefined if the leader reported the stage. */
  readonly address?: string;
  /** When that fence entered the stage by a step of its own, on its wall clock. Undefined if it copied the stage. */
  readonly steppedAtMs?: number | undefined;
  /** Set if the stage comes from that fence's state file. The ring may have advanced since it was stored. */
  readonly isRestored?: true;
}

export function stagesWith(status: PeerStage['status'], answers: readonly PeerStage[]): readonly Stage[] {
  return answers.filter((answer) => answer.status === status).map(({ stage }) => stage);
}

export interface RunningFence {
  readonly stage: Stage;
  /** When the fence started, on the wall clock. */
  readonly startedAtMs: number;
  /** Whether the app's gossip lists another member that is alive. */
  readonly hasJoined: boolean;
  /** Whether `auto` has checked the stage against the app's members. */
  readonly isChecked: boolean;
  /** Whether the app gossips with a member that has no fence, and that does not send the cluster label. */
  readonly hasUnfencedMember: boolean;
}

/**
 * Returns the answers whose stage a running fence may take without safety checks. If there are none, returns
 * `confirmed` once the fence's own stage has proved to be the ring's.
 */
export function usableAnswers(fence: RunningFence, answers: readonly PeerStage[]): readonly PeerStage[] | 'confirmed' {
  const { stage, startedAtMs, hasJoined, isChecked, hasUnfencedMember } = fence;
  // The ring was at this fence's stage, and one fence has moved on since. This fence needs its own command or safety
  // check to follow. Clock skew is harmless here, because neighbouring stages are compatible.
  const isLaterStep = ({ stage: other, steppedAtMs = 0 }: PeerStage) =>
    other !== stage && !areFarApart([stage, other]) && steppedAtMs > startedAtMs;
  const isHarmful = ({ stage: other, status }: PeerStage) =>
    isBelow(other, stage)
      ? isChecked || status !== 'known'
      : other !== stage && hasUnfencedMember && isBelow('accept', other);
  const started = answers.filter(({ status }) => status !== 'starting');
  const usable = started.filter((answer) => !isLaterStep(answer) && !isHarmful(answer));
  if (usable.some(({ status }) => status === 'known')) return usable;
  if (!hasJoined) return usable;
  const hasSeenStep = started.some((answer) => answer.status === 'known' && isLaterStep(answer));
  // At `label` or higher, no ring at a higher stage can cut the fence off, so there is nothing left to learn.
  const isLabelling = isBelow('accept', stage) && usable.some((answer) => answer.stage === stage);
  return hasSeenStep || isLabelling ? 'confirmed' : usable;
}

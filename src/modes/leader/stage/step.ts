/**
 * Decides the next step of a whole ring from the reports of all its nodes. A step is one change of stage. The other
 * gateways apply the decision without checking it again. Pure.
 */

import { recordSafeCheck, type Settling } from '../../../control/adoption/settling.ts';
import { stageAbove, stageBelow } from '../../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, lowestOf, STAGES, type Stage } from '../../../core/policy/stage.ts';
import type { ReportedFence } from '../messages.ts';
import type { RingStatus } from '../status/status.ts';
import { reachedStageOf } from './fleet-steps.ts';
import { type TargetStage, type TargetStageFacts, targetStageOf } from './target-stage.ts';

export type RingStageChange = NonNullable<RingStatus['step']>;
type StepFence = Pick<
  ReportedFence,
  | 'stage'
  | 'starting'
  | 'ownStage'
  | 'isRaised'
  | 'isRaisedByAnnotation'
  | 'isHeld'
  | 'floor'
  | 'isUnused'
  | 'isSafe'
  | 'needsFreshAnswers'
  | 'settleMs'
>;

export interface StepFacts extends Pick<TargetStageFacts, 'specStage' | 'podStages' | 'newCommand'> {
  readonly nowMs: number;
  readonly fences: readonly StepFence[];
  /** The stages of the fences that the leader does not control, such as sidecars. */
  readonly otherStages: readonly Stage[];
  /**
   * The highest stage in the annotations of the pods on unresponsive nodes. When such a node recovers, its fences may
   * run at their annotated stage. So the ring must not be lowered more than one stage below this one.
   */
  readonly unresponsiveStage?: Stage | undefined;
  /**
   * Whether all of the ring's nodes responded to the leader's latest poll, and all reports reflect the ring's current
   * settings.
   */
  readonly isComplete: boolean;
  readonly before: (Pick<RingStatus, 'step' | 'heldAt'> & TargetStageFacts['before']) | undefined;
  readonly settling: Settling | undefined;
}

export interface StepDecision {
  /** The stages of the ring's fences, lowest first. */
  readonly stages: readonly Stage[];
  /**
   * The highest stage among the fences that stay where they are when the leader lowers the ring. A fence stays if it
   * does not follow the leader (`otherStages`), or if it has an individually configured stage (`ownStage`).
   */
  readonly highestOther: Stage | undefined;
  readonly target: TargetStage | undefined;
  /** The lowest stage of the fences that a step up would move. */
  readonly lowestMovableStage: Stage | undefined;
  /**
   * Whether it is safe to advance the fences at `lowestMovableStage`. If `lowestMovableStage` is undefined, this refers
   * to the fences at the ring's lowest stage.
   */
  readonly isSafe: boolean;
  readonly heldAt: Stage | undefined;
  readonly step: RingStageChange | undefined;
  readonly settling: Settling | undefined;
  /** How long the safety checks must keep passing before the ring advances. Set together with `settling`. */
  readonly settleMs?: number;
}

export function decideStep(facts: StepFacts): StepDecision {
  const { nowMs, isComplete, before } = facts;
  // A fence does not know its stage until its app has gossiped. Such a fence must not delay the other fences.
  const started = facts.fences.filter(({ starting }) => !starting);
  const fences = started.length > 0 ? started : facts.fences;
  const stages = STAGES.filter((stage) => fences.some((fence) => fence.stage === stage));
  const [lowest] = stages;
  const heldAt = heldStageOf(fences, previousHeldStage(facts), isComplete);
  const target = targetStageOf({ ...facts, fences, heldAt });
  const movable = movableAmong(fences);
  const lowestMovableStage = lowestOf(movable.map(({ stage }) => stage));
  const behind = (lowestMovableStage === undefined ? fences : movable).filter(
    ({ stage }) => stage === (lowestMovableStage ?? lowest),
  );
  // Choose the fences whose safety checks decide whether the ring advances. Only fences whose apps have opened the
  // gossip port count. Normally, use those that would advance. But all of the fences that count may still be
  // `starting`, for example if only one pod gossips. In that case, use the starting fences.
  const evidenceFences = fences.some(isInUse) ? behind.filter(isInUse) : facts.fences.filter(isInUse);
  const isSafe =
    isComplete &&
    behind.length > 0 &&
    facts.fences.some(isInUse) &&
    evidenceFences.every((fence) => fence.isSafe || fence.needsFreshAnswers);
  const highestOther = highestOf([
    ...facts.otherStages,
    facts.unresponsiveStage,
    ...fences.map(({ stage, ownStage }) => ownStage && stage),
  ]);
  const decided = (step?: RingStageChange, settling?: Settling): StepDecision => {
    return { stages, highestOther, target, lowestMovableStage, isSafe, heldAt, step, settling };
  };
  const isDue = (step: RingStageChange | undefined) =>
    step !== undefined && fences.some((fence) => needsStep(step, fence));

  const closing = closeGap({ ...facts, fences }, stages, lowestOf([target?.atMost, heldAt]));
  if (isDue(closing)) return decided(closing);
  // Fences that are two stages apart cut each other off, so the ring is lowered one stage at a time, starting from its
  // highest fence.
  const highest = highestOf([...stages, highestOther]) ?? 'observe';
  const down =
    target && isBelow(target.atMost, highest) ? { from: highest, to: stageBelow(highest) as Stage } : undefined;
  if (isDue(down)) return decided(down);
  const step = pendingStep(before?.step, target);
  // Keep the step in the status until all nodes report that they have taken it. A gateway that was down can then take
  // the step when it comes back.
  if (step !== undefined && (!isComplete || isDue(step))) return decided(step);

  if (
    target === undefined ||
    lowestMovableStage === undefined ||
    !isBelow(lowestMovableStage, target.atLeast) ||
    !isSafe
  )
    return decided();
  const to = stageAbove(lowestMovableStage) as Stage;
  const settling = recordSafeCheck(facts.settling, to, nowMs);
  // Normally the safety checks must keep passing for `settleMs` before the ring advances. An explicitly configured
  // stage is the user's decision, like a manual stage change. So the ring advances to that stage as soon as the checks
  // pass.
  const waitMs = to === target.configured?.stage ? 0 : Math.max(0, ...evidenceFences.map(({ settleMs }) => settleMs));
  const isFresh = !evidenceFences.some(({ needsFreshAnswers }) => needsFreshAnswers);
  if (isFresh && settling.safeMs >= waitMs) return decided({ from: lowestMovableStage, to });
  return { ...decided(undefined, settling), settleMs: waitMs };
}

/**
 * Whether the fence's app has ever opened the gossip port. If not, the fence cannot tell whether a stage change is
 * safe, so it follows the other fences.
 */
function isInUse({ isUnused }: StepFence): boolean {
  return isUnused !== true;
}

/**
 * Returns the fences that would move if the ring advanced. A fence does not move beyond its individually configured
 * stage (`ownStage`). Fences whose apps do not gossip must not make the ring advance on their own. So if only such
 * fences could move, the result is empty, unless no app in the ring gossips.
 */
function movableAmong(fences: readonly StepFence[]): readonly StepFence[] {
  const free = fences.filter(({ stage, ownStage }) => ownStage === undefined || isBelow(stage, ownStage));
  return free.some(isInUse) || !fences.some(isInUse) ? free : [];
}

/**
 * Whether the fence has yet to apply this stage change. A fence cannot go below the stage `floor`. That stage is
 * `accept` for a fence that must add or strip the cluster label between its app and the network.
 */
export function needsStep(
  { from, to, closesGap }: RingStageChange,
  { stage, floor, ownStage = to }: Pick<StepFence, 'stage' | 'floor' | 'ownStage'>,
): boolean {
  if (isBelow(from, to)) return isBelow(stage, to) && !isBelow(ownStage, to);
  return isBelow(to, stage) && isBelow(floor, stage) && (closesGap === true || !isBelow(to, ownStage));
}

/**
 * Members are cut off when fences are two or more stages apart. Returns a step that closes such a gap.
 *
 * The step raises the lower fences if two conditions hold. First, the new stage must not be above `limit`. Second, the
 * ring must have reached that stage before, or a user must have forced it. Otherwise the step lowers the higher fences,
 * which needs no safety check.
 */
function closeGap(
  { fences, otherStages, before }: StepFacts,
  stages: readonly Stage[],
  limit: Stage | undefined,
): RingStageChange | undefined {
  const lowest = stages[0];
  const highest = stages.at(-1);
  const nearHighest = highest && stageBelow(highest);
  if (lowest === undefined || highest === undefined || nearHighest === undefined || !isBelow(lowest, nearHighest))
    return undefined;

  const { step, stages: [previousLowest] = [] } = before ?? {};
  const reached = step !== undefined && isBelow(step.from, step.to) ? step.to : lowestOf([previousLowest, step?.to]);
  const isForced = fences.some(({ stage, isRaised }) => isRaised && stage === highest);
  const allowed = highestOf([reached, isForced ? nearHighest : lowest]);
  const upTo = lowestOf([allowed, highest, limit, ...fences.map(({ ownStage }) => ownStage)]) as Stage;
  if (!isBelow(upTo, nearHighest)) return { from: lowest, to: upTo, closesGap: true };
  const downTo = highestOf([stageAbove(lowest), ...otherStages.map(stageBelow)]) as Stage;
  return { from: highest, to: downTo, closesGap: true };
}

/**
 * Returns the stage change that was decided earlier, unless it conflicts with the current target stage. The `closesGap`
 * flag is removed, because the leader checks for a gap of two stages afresh each time it decides.
 */
function pendingStep(step: RingStageChange | undefined, target: TargetStage | undefined): RingStageChange | undefined {
  if (step === undefined) return undefined;
  const { from, to, closesGap } = step;
  const isWanted = isBelow(from, to)
    ? !isBelow(target?.atLeast ?? to, to)
    : target !== undefined && !isBelow(to, target.atMost);
  if (!isWanted) return undefined;
  return closesGap ? { from, to } : step;
}

/**
 * Returns the stage to which a user has lowered the ring. A new stage command with `--fleet`, which applies to the
 * whole ring, replaces all earlier manual changes.
 */
function previousHeldStage({ newCommand, before }: StepFacts): Stage | undefined {
  if (newCommand === undefined) return before?.heldAt;
  return newCommand.kind === 'down' ? newCommand.stage : undefined;
}

/**
 * Returns the value of `status.heldAt`: the stage to which a user has manually lowered the ring. This limit outlasts
 * the pods that were lowered. It ends when the user cancels it, or when all fences are at a higher stage.
 */
function heldStageOf(fences: readonly StepFence[], before: Stage | undefined, isComplete: boolean): Stage | undefined {
  const lowest = reachedStageOf(fences);
  const lowered = lowestOf(fences.filter(({ isHeld }) => isHeld).map(({ stage }) => stage));
  const isWithdrawn = isComplete && before !== undefined && lowest !== undefined && isBelow(before, lowest);
  return lowered ?? (isWithdrawn ? undefined : before);
}

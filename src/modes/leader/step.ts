/** Decides the steps of a whole ring, on the evidence of all its nodes. Pure. */

import { type Settling, settle } from '../../control/adoption/settling.ts';
import { stageAbove, stageBelow } from '../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, lowestOf, STAGES, type Stage } from '../../core/policy/stage.ts';
import { type Goal, type GoalFacts, goalOf } from './goal.ts';
import type { ReportedFence } from './messages.ts';
import type { RingStatus } from './status.ts';

export type Step = NonNullable<RingStatus['step']>;
type Fence = Pick<
  ReportedFence,
  | 'stage'
  | 'starting'
  | 'ownStage'
  | 'isRaised'
  | 'isHeld'
  | 'floor'
  | 'isUnused'
  | 'isSafe'
  | 'needsFreshAnswers'
  | 'settleMs'
>;

export interface StepFacts extends Pick<GoalFacts, 'specified' | 'ofPods' | 'newCommand'> {
  readonly nowMs: number;
  readonly fences: readonly Fence[];
  /** The stages of the members' other fences, which follow no leader: sidecars, and gateways of an earlier release. */
  readonly otherStages: readonly Stage[];
  /** The highest annotation that a fence on a silent node may have. That fence comes back at its own stage. */
  readonly silentStage?: Stage | undefined;
  /** Whether every node of the ring has answered just now, and judged by the ring's present settings. */
  readonly isComplete: boolean;
  readonly before: (Pick<RingStatus, 'step' | 'heldAt'> & GoalFacts['before']) | undefined;
  readonly settling: Settling | undefined;
  /** The stage that `auto` is taking the ring back to (way-back.ts). */
  readonly backTo?: Stage | undefined;
}

export interface StepDecision {
  /** The stages at which the ring has fences, the lowest first. */
  readonly stages: readonly Stage[];
  /** The highest stage of the fences that a step down does not move: `otherStages`, and fences with a stage of their own. */
  readonly highestOther: Stage | undefined;
  readonly goal: Goal | undefined;
  /** The lowest stage of the fences that a step up would move. */
  readonly behindAt: Stage | undefined;
  /** Whether the fences at that stage, or else at the lowest one, could advance now. */
  readonly isSafe: boolean;
  readonly heldAt: Stage | undefined;
  readonly step: Step | undefined;
  readonly settling: Settling | undefined;
  /** With `settling`: how long the step must stay safe, ms. */
  readonly settleMs?: number;
}

export function decideStep(facts: StepFacts): StepDecision {
  const { nowMs, isComplete, before } = facts;
  // A fence whose app has not gossiped yet has no stage of its own, and must not hold the others back.
  const started = facts.fences.filter(({ starting }) => !starting);
  const fences = started.length > 0 ? started : facts.fences;
  const stages = STAGES.filter((stage) => fences.some((fence) => fence.stage === stage));
  const [lowest] = stages;
  const heldAt = holdOf(fences, lowest, lastHold(facts), isComplete);
  const goal = limited(goalOf({ ...facts, fences, heldAt }), facts.backTo);
  const movable = movableAmong(fences);
  const behindAt = lowestOf(movable.map(({ stage }) => stage));
  const behind = (behindAt === undefined ? fences : movable).filter(({ stage }) => stage === (behindAt ?? lowest));
  // If only fences with an unused port know their stage, the evidence comes from those that are starting, such as a ring of one.
  const witnesses = fences.some(isInUse) ? behind.filter(isInUse) : facts.fences.filter(isInUse);
  const isSafe =
    isComplete &&
    behind.length > 0 &&
    facts.fences.some(isInUse) &&
    witnesses.every((fence) => fence.isSafe || fence.needsFreshAnswers);
  // The way back ends the loss of a member, so it does not wait for a fence that may never return.
  const silentStage = facts.backTo === undefined ? facts.silentStage : undefined;
  const highestOther = highestOf([
    ...facts.otherStages,
    silentStage,
    ...fences.map(({ stage, ownStage }) => ownStage && stage),
  ]);
  const decided = (step?: Step, settling?: Settling): StepDecision => {
    return { stages, highestOther, goal, behindAt, isSafe, heldAt, step, settling };
  };
  const isDue = (step: Step | undefined) => step !== undefined && fences.some((fence) => mustTake(step, fence));

  const closing = closeGap({ ...facts, fences }, stages, lowestOf([goal?.atMost, heldAt]));
  if (isDue(closing)) return decided(closing);
  // Fences that are two stages apart cut each other off, so the ring goes down only as fast as its last fence.
  const highest = highestOf([...stages, highestOther]) ?? 'observe';
  const down = goal && isBelow(goal.atMost, highest) ? { from: highest, to: stageBelow(highest) as Stage } : undefined;
  if (isDue(down)) return decided(down);
  const step = standing(before?.step, goal);
  // A gateway that was away takes the step when it is back.
  if (step !== undefined && (!isComplete || isDue(step))) return decided(step);

  if (goal === undefined || behindAt === undefined || !isBelow(behindAt, goal.atLeast) || !isSafe) return decided();
  const to = stageAbove(behindAt) as Stage;
  const settling = settle(facts.settling, to, nowMs);
  // A stage that people named is their decision, like a command.
  const waitMs = to === goal.configured?.stage ? 0 : Math.max(0, ...witnesses.map(({ settleMs }) => settleMs));
  const isFresh = !witnesses.some(({ needsFreshAnswers }) => needsFreshAnswers);
  if (isFresh && settling.safeMs >= waitMs) return decided({ from: behindAt, to });
  return { ...decided(undefined, settling), settleMs: waitMs };
}

/** A fence whose app has never opened the gossip port has no evidence about a step, and takes it with the others. */
function isInUse({ isUnused }: Fence): boolean {
  return isUnused !== true;
}

/** The fences that a step up would move. Those of idle pods follow the others, so they take no step of their own. */
function movableAmong(fences: readonly Fence[]): readonly Fence[] {
  const free = fences.filter(({ stage, ownStage }) => ownStage === undefined || isBelow(stage, ownStage));
  return free.some(isInUse) || !fences.some(isInUse) ? free : [];
}

function limited(goal: Goal | undefined, limit: Stage | undefined): Goal | undefined {
  const within = (stage: Stage) => lowestOf([stage, limit]) as Stage;
  return goal && { ...goal, atLeast: within(goal.atLeast), atMost: within(goal.atMost) };
}

/** Whether the fence has yet to take a step. A fence that translates labels cannot go below its floor. */
export function mustTake(
  { from, to, closesGap }: Step,
  { stage, floor, ownStage = to }: Pick<Fence, 'stage' | 'floor' | 'ownStage'>,
): boolean {
  if (isBelow(from, to)) return isBelow(stage, to) && !isBelow(ownStage, to);
  return isBelow(to, stage) && isBelow(floor, stage) && (closesGap === true || !isBelow(to, ownStage));
}

/**
 * The step that ends a gap of two stages or more, which is cutting members off. The lower fences catch up if the ring had passed that stage before, or an
 * operator has forced it, and nobody wants them lower (`limit`). Otherwise the higher fences come down, which needs no evidence.
 */
function closeGap(
  { fences, otherStages, before }: StepFacts,
  stages: readonly Stage[],
  limit: Stage | undefined,
): Step | undefined {
  const [lowest, highest] = [stages[0], stages.at(-1)];
  const nearHighest = highest && stageBelow(highest);
  if (lowest === undefined || highest === undefined || nearHighest === undefined || !isBelow(lowest, nearHighest))
    return undefined;

  const { step, stages: [former] = [] } = before ?? {};
  const passed = step !== undefined && isBelow(step.from, step.to) ? step.to : lowestOf([former, step?.to]);
  const isForced = fences.some(({ stage, isRaised }) => isRaised && stage === highest);
  const allowed = highestOf([passed, isForced ? nearHighest : lowest]);
  const upTo = lowestOf([allowed, highest, limit, ...fences.map(({ ownStage }) => ownStage)]) as Stage;
  if (!isBelow(upTo, nearHighest)) return { from: lowest, to: upTo, closesGap: true };
  const downTo = highestOf([stageAbove(lowest), ...otherStages.map(stageBelow)]) as Stage;
  return { from: highest, to: downTo, closesGap: true };
}

/** The step that was decided before, unless the goal has overruled it since. A gap is judged anew each time. */
function standing(step: Step | undefined, goal: Goal | undefined): Step | undefined {
  if (step === undefined) return undefined;
  const { from, to, closesGap } = step;
  const isWanted = isBelow(from, to)
    ? !isBelow(goal?.atLeast ?? to, to)
    : goal !== undefined && !isBelow(to, goal.atMost);
  if (!isWanted) return undefined;
  return closesGap ? { from, to } : step;
}

/** A new `--fleet` command replaces all earlier steps down. */
function lastHold({ newCommand, before }: StepFacts): Stage | undefined {
  if (newCommand === undefined) return before?.heldAt;
  return newCommand.kind === 'down' ? newCommand.stage : undefined;
}

/** A manual step down outlives the pods that took it, until it is withdrawn or all fences are above it. */
function holdOf(
  fences: readonly Fence[],
  lowest: Stage | undefined,
  before: Stage | undefined,
  isComplete: boolean,
): Stage | undefined {
  const held = lowestOf(fences.filter(({ isHeld }) => isHeld).map(({ stage }) => stage));
  const isTakenBack = isComplete && before !== undefined && lowest !== undefined && isBelow(before, lowest);
  return held ?? (isTakenBack ? undefined : before);
}

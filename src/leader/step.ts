/** Decides the steps of a whole ring, on the evidence of all its nodes. Pure. */
import { stageAbove } from '../adoption/stage-guard.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../policy/stage.ts';
import type { ReportedFence } from './messages.ts';
import type { RingStatus } from './status.ts';

export type Step = NonNullable<RingStatus['step']>;
type Fence = Pick<ReportedFence, 'stage' | 'starting' | 'auto' | 'isHeld' | 'floor' | 'isSafe' | 'settleMs'>;

/** Since when the step to a stage has been safe on every node. A new leader starts anew. */
export interface Settling {
  readonly to: Stage;
  readonly sinceMs: number;
}

export interface StepFacts {
  readonly nowMs: number;
  /** The stage in the accepted spec. */
  readonly specified: Stage | 'auto' | undefined;
  readonly fences: readonly Fence[];
  /** The stages of the members' other fences, which follow no leader: sidecars, and gateways of an earlier release. */
  readonly otherStages: readonly Stage[];
  /** Whether every node of the ring has answered just now, and judged by the ring's present settings. */
  readonly isComplete: boolean;
  readonly before: Pick<RingStatus, 'step' | 'heldAt'> | undefined;
  readonly settling: Settling | undefined;
}

export interface StepDecision {
  /** The stages at which the ring has fences, the lowest first. */
  readonly stages: readonly Stage[];
  /** The highest of `otherStages`. */
  readonly highestOther: Stage | undefined;
  /** Where the ring should go. Undefined where nobody has said so. */
  readonly goal: Stage | undefined;
  /** Whether the fences at the lowest stage could advance now. */
  readonly isSafe: boolean;
  readonly heldAt: Stage | undefined;
  readonly step: Step | undefined;
  readonly settling: Settling | undefined;
}

export function decideStep(facts: StepFacts): StepDecision {
  const { nowMs, specified, isComplete, before } = facts;
  // A fence whose app has not gossiped yet has no stage of its own, and must not hold the others back.
  const started = facts.fences.filter(({ starting }) => !starting);
  const fences = started.length > 0 ? started : facts.fences;
  const stages = STAGES.filter((stage) => fences.some((fence) => fence.stage === stage));
  const [lowest] = stages;
  const isAuto = specified === undefined ? fences.length > 0 && fences.every(({ auto }) => auto) : specified === 'auto';
  const goal = isAuto ? 'enforce' : (specified as Stage | undefined);
  const behind = fences.filter(({ stage }) => stage === lowest);
  const isSafe = isComplete && behind.length > 0 && behind.every((fence) => fence.isSafe);
  const heldAt = holdOf(fences, lowest, before?.heldAt, isComplete);
  const highestOther = STAGES.findLast((stage) => facts.otherStages.includes(stage));
  const decided = (step?: Step, settling?: Settling): StepDecision => ({
    stages,
    highestOther,
    goal,
    isSafe,
    heldAt,
    step,
    settling,
  });
  if (goal === undefined || lowest === undefined)
    return decided(isComplete ? undefined : standing(facts, goal, heldAt));

  const highest = STAGES.findLast((stage) => stages.includes(stage) || stage === highestOther) as Stage;
  // Fences that are two stages apart cut each other off, so the ring goes down only as fast as its last fence.
  const down = { from: highest, to: isBelow(goal, highest) ? (STAGES[STAGE_INDEX[highest] - 1] as Stage) : goal };
  if (isBelow(goal, highest) && fences.some((fence) => mustTake(down, fence))) return decided(down);
  const step = standing(facts, goal, heldAt);
  // A gateway that was away takes the step when it is back.
  if (step !== undefined && (!isComplete || fences.some((fence) => mustTake(step, fence)))) return decided(step);

  const to = stageAbove(lowest);
  if (to === undefined || isBelow(goal, to) || isBelow(heldAt ?? to, to) || !isSafe) return decided();
  const sinceMs = facts.settling?.to === to ? facts.settling.sinceMs : nowMs;
  // A stage that people named is their decision, like a command.
  const waitMs = to === specified ? 0 : Math.max(...behind.map(({ settleMs }) => settleMs));
  return nowMs - sinceMs >= waitMs ? decided({ from: lowest, to }) : decided(undefined, { to, sinceMs });
}

/** Whether the fence has yet to take a step. A fence that translates labels cannot go below its floor. */
export function mustTake({ from, to }: Step, { stage, floor }: Pick<Fence, 'stage' | 'floor'>): boolean {
  return isBelow(from, to) ? isBelow(stage, to) : isBelow(to, stage) && isBelow(floor, stage);
}

/** The step that was decided before, unless an operator or the spec has overruled it since. */
function standing({ before }: StepFacts, goal: Stage | undefined, heldAt: Stage | undefined): Step | undefined {
  const step = before?.step;
  if (step === undefined) return undefined;
  if (!isBelow(step.from, step.to)) return goal !== undefined && !isBelow(step.to, goal) ? step : undefined;
  return isBelow(heldAt ?? step.to, step.to) || isBelow(goal ?? step.to, step.to) ? undefined : step;
}

/** A hold outlives the pods that had it. It ends when an operator has advanced the whole ring. */
function holdOf(
  fences: readonly Fence[],
  lowest: Stage | undefined,
  before: Stage | undefined,
  isComplete: boolean,
): Stage | undefined {
  const held = STAGES.find((stage) => fences.some((fence) => fence.isHeld && fence.stage === stage));
  const isTakenBack = isComplete && before !== undefined && lowest !== undefined && isBelow(before, lowest);
  return held ?? (isTakenBack ? undefined : before);
}

function isBelow(a: Stage, b: Stage): boolean {
  return STAGE_INDEX[a] < STAGE_INDEX[b];
}

/** Which stage a ring should have, and which source says so. Pure. docs/reference/stage-sources.md has the table of the sources. */
import type { FleetStep } from '../../control/adoption/manual-step.ts';
import { stageAbove } from '../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, lowestOf, type Stage } from '../../core/policy/stage.ts';
import { STAGE_SOURCES, type WrittenStage } from '../gateway/written-stage.ts';
import type { ReportedFence } from './messages.ts';
import type { RingStatus } from './status.ts';

export interface GoalFacts {
  /** The stage in the accepted spec. */
  readonly specified: Stage | 'auto' | undefined;
  /** What the values or annotations name for each pod that should have a fence. */
  readonly ofPods: readonly (WrittenStage | undefined)[];
  readonly fences: readonly Pick<ReportedFence, 'stage' | 'ownStage' | 'isRaised'>[];
  readonly heldAt: Stage | undefined;
  /** The `--fleet` command that was given since the last status. */
  readonly newCommand?: Pick<FleetStep, 'kind' | 'stage'> | undefined;
  readonly before: Pick<RingStatus, 'stages' | 'raisedTo' | 'configured'> | undefined;
}

export interface Goal {
  readonly stage: Stage;
  readonly source: string;
  /** Fences are raised to `atLeast` and lowered to `atMost`. The two differ after a step by hand, which may be meant for one gateway alone. */
  readonly atLeast: Stage;
  readonly atMost: Stage;
  /** What people have written for the ring, also where something else outranks it. */
  readonly configured: RingStatus['configured'];
  readonly raisedTo?: RingStatus['raisedTo'];
}

/** Undefined where nobody has named a stage, so that the ring stays where it is. */
export function goalOf(facts: GoalFacts): Goal | undefined {
  const { fences, heldAt } = facts;
  const configured = configuredStage(facts);
  const written = configured && endOf(configured.stage);
  // A pod keeps the stage of its own annotation, and fences that are two stages above it would cut it off. A fence that
  // has started above its annotation comes down with the ring, unless a command has raised it.
  const ofPod = lowestOf(
    fences.map(({ stage, ownStage, isRaised }) => (isRaised ? ownStage && highestOf([stage, ownStage]) : ownStage)),
  );
  const besidePod = ofPod && stageAbove(ofPod);

  const raisedTo = raisedStage(facts, configured);
  if (raisedTo !== undefined) {
    const atLeast = lowestOf([highestOf([raisedTo, written]), heldAt, besidePod]) as Stage;
    const stage = heldAt ?? (highestOf([atLeast, ...fences.map((fence) => fence.stage)]) as Stage);
    const source = isBelow(stage, raisedTo) ? 'pod annotation' : 'operator';
    return { stage, source, atLeast, atMost: 'enforce', configured, raisedTo };
  }
  if (configured === undefined)
    return heldAt && { stage: heldAt, source: 'operator', atLeast: 'observe', atMost: 'enforce', configured };

  const stage = lowestOf([written, besidePod]) as Stage;
  if (heldAt !== undefined && isBelow(heldAt, stage))
    return { stage: heldAt, source: 'operator', atLeast: heldAt, atMost: stage, configured };
  const source = stage === written ? configured.source : 'pod annotation';
  return { stage, source, atLeast: stage, atMost: stage, configured };
}

/** The stage that a written one leads to. */
export function endOf(stage: Stage | 'auto'): Stage {
  return stage === 'auto' ? 'enforce' : stage;
}

/** Where the pods differ, the lowest stage of the best source counts. The annotations of single pods speak for the ring only if every pod has one. */
function configuredStage({ specified, ofPods, before }: GoalFacts): Goal['configured'] {
  if (specified !== undefined) return { stage: specified, source: 'spec' };
  // Pods get their settings with their addresses.
  if (ofPods.length === 0) return before?.configured;
  const general = ofPods.filter((written) => written?.source !== 'pod annotation');
  const all = (general.length > 0 ? general : ofPods).filter((written) => written !== undefined);
  const best = STAGE_SOURCES.find((source) => all.some((written) => written.source === source));
  const counted = all.filter(({ source }) => source === best);
  const lowest = lowestOf(counted.map(({ stage }) => endOf(stage)));
  return counted.find(({ stage }) => endOf(stage) === lowest);
}

/** `raisedTo` of the status. A step up by hand stands until another stage is written, and never against a spec. */
function raisedStage(
  { fences, heldAt, newCommand, before }: GoalFacts,
  configured: Goal['configured'],
): Stage | undefined {
  const isRewritten = before !== undefined && before.configured?.stage !== configured?.stage;
  if (configured?.source === 'spec' || isRewritten) return undefined;
  const written = endOf(configured?.stage ?? 'observe');
  const stages = fences.map(({ stage }) => stage);
  const raised = fences.flatMap(({ stage, isRaised }) => (isRaised ? stage : []));
  // A node that has yet to get new values still reports a step from before them, so only a new step counts.
  const former = highestOf(before?.stages ?? []) ?? written;
  if (before?.raisedTo === undefined && !raised.some((stage) => isBelow(former, stage))) return undefined;
  // A fence that missed a --fleet step up catches up by checked steps.
  const ofFleet = newCommand?.kind === 'up' ? newCommand.stage : undefined;
  const ofAll = raised.find((stage) => stage === lowestOf(stages) || stage === ofFleet);
  const raisedTo = lowestOf([highestOf([written, before?.raisedTo, ofAll]), heldAt]) as Stage;
  return [raisedTo, ...stages].some((stage) => isBelow(written, stage)) ? raisedTo : undefined;
}

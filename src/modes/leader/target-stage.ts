/**
 * Determines a ring's target stage and where it comes from. Pure. docs/reference/stage-sources.md lists the sources.
 */
import type { FleetStep } from '../../control/adoption/manual-step.ts';
import { stageAbove } from '../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, lowestOf, type Stage } from '../../core/policy/stage.ts';
import { type ConfiguredStage, STAGE_SOURCES } from '../gateway/configured-stage.ts';
import type { ReportedFence } from './messages.ts';
import type { RingStatus } from './status.ts';

export interface TargetStageFacts {
  /** The stage in the GossipRing's spec, if that spec was accepted. */
  readonly specStage: Stage | 'auto' | undefined;
  /** The stage that the chart's values or the annotations configure for each pod that should have a fence. */
  readonly podStages: readonly (ConfiguredStage | undefined)[];
  readonly fences: readonly Pick<ReportedFence, 'stage' | 'ownStage' | 'isRaised'>[];
  readonly heldAt: Stage | undefined;
  /** The `--fleet` command that was issued since the last status, if any. */
  readonly newCommand?: Pick<FleetStep, 'kind' | 'stage'> | undefined;
  readonly before: Pick<RingStatus, 'stages' | 'raisedTo' | 'configured'> | undefined;
}

export interface TargetStage {
  readonly stage: Stage;
  readonly source: string;
  /**
   * The leader raises any fence that is below `atLeast`, and lowers any fence that is above `atMost`. Normally the two
   * are equal. They differ after a user has changed the stage manually, because the user may have meant to change only
   * one gateway.
   */
  readonly atLeast: Stage;
  readonly atMost: Stage;
  /** The stage that is configured for the ring, even if something else overrides it. */
  readonly configured: RingStatus['configured'];
  readonly raisedTo?: RingStatus['raisedTo'];
}

/**
 * Returns the ring's target stage. Undefined if no stage was configured or set manually, in which case the ring stays
 * where it is.
 */
export function targetStageOf(facts: TargetStageFacts): TargetStage | undefined {
  const { fences, heldAt } = facts;
  const configured = configuredStage(facts);
  const configuredEnd = configured && finalStageOf(configured.stage);
  // A pod with a stage annotation stays at that stage, and fences that are two stages higher would cut it off. So the
  // ring may be at most one stage above the lowest annotated stage. A pod's fence can be above its annotated stage for
  // two reasons. If a user raised the fence manually, use the fence's current stage instead of the annotation. If the
  // fence merely started at the higher stage, it is lowered together with the ring.
  const lowestOwnStage = lowestOf(
    fences.map(({ stage, ownStage, isRaised }) => (isRaised ? ownStage && highestOf([stage, ownStage]) : ownStage)),
  );
  const podCeiling = lowestOwnStage && stageAbove(lowestOwnStage);

  const raisedTo = raisedStage(facts, configured);
  if (raisedTo !== undefined) {
    const atLeast = lowestOf([highestOf([raisedTo, configuredEnd]), heldAt, podCeiling]) as Stage;
    const stage = heldAt ?? (highestOf([atLeast, ...fences.map((fence) => fence.stage)]) as Stage);
    const source = isBelow(stage, raisedTo) ? 'pod annotation' : 'operator';
    return { stage, source, atLeast, atMost: 'enforce', configured, raisedTo };
  }
  if (configured === undefined)
    return heldAt && { stage: heldAt, source: 'operator', atLeast: 'observe', atMost: 'enforce', configured };

  const stage = lowestOf([configuredEnd, podCeiling]) as Stage;
  if (heldAt !== undefined && isBelow(heldAt, stage))
    return { stage: heldAt, source: 'operator', atLeast: heldAt, atMost: stage, configured };
  const source = stage === configuredEnd ? configured.source : 'pod annotation';
  return { stage, source, atLeast: stage, atMost: stage, configured };
}

/** Returns the stage at which a ring stops advancing. For `auto`, that is `enforce`. */
export function finalStageOf(stage: Stage | 'auto'): Stage {
  return stage === 'auto' ? 'enforce' : stage;
}

/**
 * Returns the stage that is configured for the ring. Different pods may get different stages, from the chart's values
 * or from annotations. In that case, take the configuration source with the highest precedence, and use the lowest
 * stage that it sets. Pod annotations set the ring's stage only if every pod has one.
 */
function configuredStage({ specStage, podStages, before }: TargetStageFacts): TargetStage['configured'] {
  if (specStage !== undefined) return { stage: specStage, source: 'spec' };
  // `podStages` omits pods that have no IP address yet. While no pod has an address, keep the stage that was configured
  // before.
  if (podStages.length === 0) return before?.configured;
  const general = podStages.filter((podStage) => podStage?.source !== 'pod annotation');
  const all = (general.length > 0 ? general : podStages).filter((podStage) => podStage !== undefined);
  const best = STAGE_SOURCES.find((source) => all.some((podStage) => podStage.source === source));
  const counted = all.filter(({ source }) => source === best);
  const lowest = lowestOf(counted.map(({ stage }) => finalStageOf(stage)));
  return counted.find(({ stage }) => finalStageOf(stage) === lowest);
}

/**
 * Returns the value of `status.raisedTo`: the stage to which a user has manually raised the ring. That stage applies
 * until the configured stage changes. A stage in the GossipRing's spec always takes precedence.
 */
function raisedStage(
  { fences, heldAt, newCommand, before }: TargetStageFacts,
  configured: TargetStage['configured'],
): Stage | undefined {
  const isReconfigured = before !== undefined && before.configured?.stage !== configured?.stage;
  if (configured?.source === 'spec' || isReconfigured) return undefined;
  const configuredEnd = finalStageOf(configured?.stage ?? 'observe');
  const stages = fences.map(({ stage }) => stage);
  const raised = fences.flatMap(({ stage, isRaised }) => (isRaised ? stage : []));
  // When the configured stage changes, a stage that a user raised manually no longer applies. But a node that has not
  // received the new configuration yet still reports its fences as manually raised. So treat such a fence as newly
  // raised only if it is above every stage in the previous status.
  const previousHighest = highestOf(before?.stages ?? []) ?? configuredEnd;
  if (before?.raisedTo === undefined && !raised.some((stage) => isBelow(previousHighest, stage))) return undefined;
  // A user may have raised some fences manually. Their stage becomes the target of the whole ring if all fences have
  // reached it, or if a new `--fleet` command asked for it. A fence that missed the command then catches up one stage
  // at a time, with safety checks.
  const fleetStage = newCommand?.kind === 'up' ? newCommand.stage : undefined;
  const commonStage = raised.find((stage) => stage === lowestOf(stages) || stage === fleetStage);
  const raisedTo = lowestOf([highestOf([configuredEnd, before?.raisedTo, commonStage]), heldAt]) as Stage;
  return [raisedTo, ...stages].some((stage) => isBelow(configuredEnd, stage)) ? raisedTo : undefined;
}

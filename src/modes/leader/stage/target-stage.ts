/** Determines a ring's target stage and where it comes from. Pure. docs/operate/stages.md lists the sources. */
import type { FleetStep } from '../../../control/adoption/manual-step.ts';
import { stageAbove } from '../../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, lowestOf, type Stage } from '../../../core/policy/stage.ts';
import { type ConfiguredStage, STAGE_SOURCES } from '../../gateway/stage/configured-stage.ts';
import type { ReportedFence } from '../messages.ts';
import type { RingStatus } from '../status/status.ts';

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
   * are equal. After a manual stage change they differ, because the user may have meant the change for the fences of
   * one gateway, not for the whole ring.
   */
  readonly atLeast: Stage;
  readonly atMost: Stage;
  /** The stage that is configured for the ring, even if something else overrides it. */
  readonly configured: RingStatus['configured'];
  readonly raisedTo?: RingStatus['raisedTo'];
}

/** Undefined if no stage was configured or set manually, in which case the ring stays where it is. */
export function targetStageOf(facts: TargetStageFacts): TargetStage | undefined {
  const { fences, heldAt } = facts;
  const configured = configuredStage(facts);
  const configuredEnd = configured && finalStageOf(configured.stage);
  // A pod with a stage annotation stays at that stage, and fences that are two stages higher would cut it off. So the
  // ring may be at most one stage above the lowest annotated stage. If a user has manually raised a pod's fence above
  // its annotation, the fence's current stage counts instead. If the fence merely started above its annotation, the
  // annotation still counts, and the leader lowers the fence together with the ring.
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
 * Returns the stage that is configured for the ring. The chart's values and the annotations may give different pods
 * different stages. In that case, only the source with the highest precedence counts, and the result is the lowest
 * stage from that source. Pod annotations set the ring's stage only if every pod has one.
 */
function configuredStage({ specStage, podStages, before }: TargetStageFacts): TargetStage['configured'] {
  if (specStage !== undefined) return { stage: specStage, source: 'spec' };
  // `podStages` omits pods that have no IP address yet. If that leaves it empty, keep the previously configured stage.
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
  // A first `gateway.stage` may be the default of a newer chart, which must not undo a user's command.
  const isFirstDefault = before?.configured === undefined && configured?.source === 'gateway.stage';
  const isReconfigured = before !== undefined && before.configured?.stage !== configured?.stage && !isFirstDefault;
  if (configured?.source === 'spec' || isReconfigured) return undefined;
  const configuredEnd = finalStageOf(configured?.stage ?? 'observe');
  const stages = fences.map(({ stage }) => stage);
  const ofFences = fences.flatMap(({ stage, isRaised }) => (isRaised ? stage : []));
  // A change to the configured stage cancels any manual raise. But until a node receives the new configuration, it
  // still reports its fences as manually raised. To ignore such outdated reports, count a raise as new only if the
  // fence is above every stage in the previous status.
  const previousHighest = highestOf(before?.stages ?? []) ?? configuredEnd;
  const fleetStage = newCommand?.kind === 'up' ? newCommand.stage : undefined;
  // The pods that took a `--fleet` command may be gone before the leader learns of it. Their gateways still report it.
  const raised = ofFences.length === 0 && before !== undefined && fleetStage ? [fleetStage] : ofFences;
  if (before?.raisedTo === undefined && !raised.some((stage) => isBelow(previousHighest, stage))) return undefined;
  // A user may have manually raised some fences to a higher stage. That stage becomes the whole ring's target in two
  // cases: all fences have reached the stage, or a new `--fleet` command asked for it. A fence that missed the command
  // then catches up one stage at a time, with safety checks.
  const commonStage = raised.find((stage) => stage === lowestOf(stages) || stage === fleetStage);
  const raisedTo = lowestOf([highestOf([configuredEnd, before?.raisedTo, commonStage]), heldAt]) as Stage;
  return [raisedTo, ...stages].some((stage) => isBelow(configuredEnd, stage)) ? raisedTo : undefined;
}

/** Decides the stage at which a fence starts. Pure. docs/reference/stage-sources.md has the ranks of the sources. */

import type { Contact } from '../../core/gossip/open-joins.ts';
import { highestOf, lowestOf, STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { afterOtherMove, type ManualStep } from './manual-step.ts';
import { nearestPossible, type StageMachine, type StageOrigin, stageBelow } from './stage-guard.ts';
import type { StateFile } from './state-file.ts';

/** The fence that a new one replaces in the same process. */
export interface Predecessor {
  readonly stage: Stage;
  readonly origin: StageOrigin;
  readonly manualStep: ManualStep | undefined;
  /** `stage` in its configuration. */
  readonly configured: Stage | undefined;
  /** Its stage may not be that of the ring, so only a manual step down is resumed. */
  readonly isProvisional: boolean;
}

/** What a gateway knows about the pod of a new fence. */
export interface PodStart {
  readonly uid: string;
  /** Its app runs already. */
  readonly foundRunning: boolean;
  /** This gateway has guarded the pod before, perhaps with other fences. */
  readonly wasGuarded: boolean;
  /** Its last rules were removed because they blocked its gossip, or another program took its gossip port. */
  readonly ranWithoutRules: boolean;
  /** Another program took its gossip port, and has released it. */
  readonly wasPortTaken: boolean;
  /** Its ring has its name from the table of known apps, and is not known to be above `observe`. */
  readonly wasNotAdvanced: boolean;
  /** The fence guards an extra gossip port. */
  readonly isExtraPort: boolean;
  /** The gateway has seen the ring before any of its pods ran. */
  readonly isRingNew: boolean;
  /** The stage of the pod's annotation. The ring's running fences may have refused it, so the gateway requests it later. */
  readonly annotatedStage: Stage | undefined;
}

/** What the process that creates a fence knows about its start. */
export interface FenceStart {
  readonly predecessor?: Predecessor | undefined;
  readonly pod?: PodStart;
  /** The failed joins that the predecessor had yet to retry. Its own label may have caused them. */
  readonly openJoins?: readonly Contact[] | undefined;
}

export interface StartFacts extends FenceStart {
  readonly stateFile: Pick<StateFile, 'stageOf' | 'manualStepOf' | 'ringOf'> | undefined;
  /** The stage that the ring's GossipRing has reached. */
  readonly reached?: Stage | undefined;
  /** The stages that the fences of the first peers have reported. Undefined until they have been asked. */
  readonly peerStages?: readonly Stage[] | undefined;
}

export interface FirstStage {
  readonly stage: Stage;
  /** The stage that the source names. It differs where the fence cannot be at that stage. */
  readonly wanted: Stage;
  readonly origin: StageOrigin;
  /** Whether `stage` only stands in until the fences of the first peers have answered. */
  readonly starting: boolean;
  readonly manualStep?: ManualStep | undefined;
  /** Whether the stage is that of the fence that this one replaces. `origin` is then that fence's too. */
  readonly isInherited?: true;
  /** Whether the fence's entry in the state file still applies. */
  readonly isStoredStateCurrent: boolean;
}

type Resumed = Pick<Predecessor, 'stage' | 'origin' | 'manualStep'>;

export function predecessorOf(machine: StageMachine, { stage: configured }: FenceConfig): Predecessor | undefined {
  if (machine.starting()) return undefined;
  const manualStep = machine.manualStep();
  return { stage: machine.stage(), origin: machine.origin(), manualStep, configured, isProvisional: false };
}

/**
 * A fence takes its configured stage, else that of the fence that it replaces or of the state file, else that of its
 * first peers' fences, else that of the GossipRing, else the lowest. If the result is `starting`, call this again
 * with the peers' answers.
 */
export function firstStage(config: FenceConfig, facts: StartFacts): FirstStage {
  const { predecessor, pod, peerStages } = facts;
  const stored = storedState(config, facts);
  const replaced = replacedState(facts);
  const resumed = peerStages === undefined ? (replaced ?? stored) : undefined;
  const startAt = (wanted: Stage, origin: StageOrigin, starting = false): FirstStage => {
    const stage = nearestPossible(wanted, config);
    const manualStep = resumed && afterOtherMove(resumed.manualStep, { from: resumed.stage, to: stage });
    return { stage, wanted, origin, starting, manualStep, isStoredStateCurrent: stored !== undefined };
  };

  // To replace a fence is not to restart it, so a stage that was configured before does not undo a manual step.
  const isNewlyConfigured = replaced === undefined || predecessor?.configured !== config.stage;
  if (config.stage !== undefined && isNewlyConfigured && peerStages === undefined)
    return startAt(config.stage, 'config');
  if (resumed !== undefined) {
    if (resumed === stored) return startAt(resumed.stage, resumed.origin);
    return { ...startAt(lowestOf([resumed.stage, pod?.annotatedStage]) as Stage, resumed.origin), isInherited: true };
  }
  const ofPeers = stageAmong(peerStages ?? []);
  if (ofPeers !== undefined) return startAt(ofPeers, 'peers');
  // If frames do not wait, there is no time to ask.
  const asksPeers = peerStages === undefined && config.adoption.strangerWaitMs > 0;
  return startAt(defaultStage(config, facts), 'default', asksPeers);
}

function replacedState({ predecessor, pod }: StartFacts): Resumed | undefined {
  // The ring of a pod that has run without rules may have advanced meanwhile.
  const isDoubtful = predecessor?.isProvisional || pod?.ranWithoutRules;
  return isDoubtful && predecessor?.manualStep?.kind !== 'down' ? undefined : predecessor;
}

/** The fence's entry in the state file, unless its ring may have moved on since it was stored. */
function storedState({ name, label }: FenceConfig, { stateFile, pod }: StartFacts): Resumed | undefined {
  const stage = stateFile?.stageOf(name, label);
  if (stateFile === undefined || stage === undefined) return undefined;
  const stored = { stage, origin: 'state_file', manualStep: stateFile.manualStepOf(name, label) } as const;
  if (pod === undefined) return stored;
  if (!pod.foundRunning || pod.ranWithoutRules) return undefined;
  // An extra ring runs without fences while a gateway of an earlier release exists. Either this gateway has then
  // guarded the pod without that fence, or the earlier release has rewritten the state file, which drops the pod's UID.
  const mayHaveBeenSuspended = pod.isExtraPort && (pod.wasGuarded || stateFile.ringOf(name, label).podUid !== pod.uid);
  // In both cases a stage above `observe` may be from before a rollback.
  return stage !== 'observe' && (pod.wasNotAdvanced || mayHaveBeenSuspended) ? undefined : stored;
}

/** Fences may be one stage apart. So this is the lowest stage, or the one below the highest if they are further apart. */
function stageAmong(stages: readonly Stage[]): Stage | undefined {
  const highest = highestOf(stages);
  return highestOf([lowestOf(stages), highest && stageBelow(highest)]);
}

export function areFarApart(stages: readonly Stage[]): boolean {
  const indices = stages.map((stage) => STAGE_INDEX[stage]);
  return Math.max(...indices) - Math.min(...indices) > 1;
}

function defaultStage({ birthStage, floor }: FenceConfig, { pod, reached, peerStages }: StartFacts): Stage {
  const annotated = pod?.annotatedStage;
  // After another program has had the port, the rules must pass a trial, which runs only at the lowest stage.
  if (pod?.wasPortTaken) return (peerStages && reached) ?? annotated ?? floor;
  return reached ?? annotated ?? (pod?.isRingNew ? birthStage : undefined) ?? floor;
}

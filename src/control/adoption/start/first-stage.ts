/** Decides the stage at which a fence starts. No safety check applies to that stage. No I/O. */

import type { Contact } from '../../../core/gossip/open-joins.ts';
import { highestOf, isBelow, lowestOf, type Stage } from '../../../core/policy/stage.ts';
import type { FenceConfig } from '../../../inputs/config/resolve.ts';
import { afterOtherChange, endedLocally, type ManualStep } from '../manual-step.ts';
import { endsCommand, stageSettingOf } from '../missed-command.ts';
import { areFarApart, nearestPossible, type StageMachine, type StageOrigin, stageBelow } from '../stage-guard.ts';
import type { StateFile } from '../state-file.ts';
import { type PeerStage, stagesWith } from './peer-stages.ts';

/** The fence that a new one replaces in the same process. */
export interface Predecessor {
  readonly stage: Stage;
  readonly origin: StageOrigin;
  readonly manualStep: ManualStep | undefined;
  readonly isProvisional: boolean;
  /** The `stage` setting in the replaced fence's configuration. */
  readonly configured: Stage | undefined;
  /**
   * Whether the replaced fence may be at a different stage from its ring. In that case, the new fence inherits the
   * stage only if a user had lowered the replaced fence to that stage.
   */
  readonly isDoubtful: boolean;
}

/**
 * - `new`: the gateway saw the ring before any of its members ran.
 * - `presumably_new`: the gateway came later, but every running member is young, and has waited for its fence.
 * - `old`: the ring has run without fences, or may have members that are not its pods.
 */
export type RingAge = 'new' | 'presumably_new' | 'old';

export interface PodStart {
  readonly uid: string;
  /** Whether the pod's app was already running when the fence was created. */
  readonly foundRunning: boolean;
  /** Whether this gateway has run a fence for the pod before, on any of the pod's gossip ports. */
  readonly wasGuarded: boolean;
  /**
   * Whether the gateway removed the nftables rules that it last installed in the pod. The gateway does that if the
   * rules block the pod's gossip, or if another program takes the pod's gossip port.
   */
  readonly ranWithoutRules: boolean;
  /** Whether another program took the pod's gossip port and has since released it. */
  readonly wasPortTaken: boolean;
  /**
   * Whether the ring appears never to have left `observe`. True only if nothing indicates a higher stage, and the
   * ring's name comes from Ringfence's table of known apps.
   */
  readonly wasNotAdvanced: boolean;
  /** Whether the fence is for an additional gossip port of the pod (the `extra-ports` annotation). */
  readonly isExtraPort: boolean;
  readonly ringAge: RingAge;
  /**
   * The stage in the pod's annotation. A new fence uses it as a default, and as an upper limit on the stage that it
   * inherits from the fence it replaces.
   */
  readonly annotatedStage: Stage | undefined;
}

export interface FenceStart {
  readonly predecessor?: Predecessor | undefined;
  readonly pod?: PodStart;
  /**
   * The app's failed attempts to join other members, if the replaced fence had not retried them yet. They may have
   * failed because of the replaced fence's cluster label, so the new fence retries them.
   */
  readonly openJoins?: readonly Contact[] | undefined;
}

export interface StartFacts extends FenceStart {
  readonly stateFile: Pick<StateFile, 'stageOf' | 'manualStepOf' | 'basisOf' | 'ringOf'> | undefined;
  /** Whether the app was running without nftables rules when the fence was created. */
  readonly ranUnfenced?: boolean | undefined;
  /** The stage that the ring's GossipRing has reached. */
  readonly reached?: Stage | undefined;
  /** The stage to which a `--fleet` command has lowered the ring, if that command is still in effect. */
  readonly loweredTo?: Stage | undefined;
  /** The stages of the fences of the app's first peers. Undefined until they have been queried. */
  readonly peers?: readonly PeerStage[] | undefined;
}

export interface FirstStage {
  readonly stage: Stage;
  /** The stage that `origin` asks for. If the fence cannot run at it, `stage` is the nearest possible one. */
  readonly wanted: Stage;
  readonly origin: StageOrigin;
  /** Whether `stage` is only a placeholder, until the fences of the app's first peers have been queried. */
  readonly starting: boolean;
  readonly isProvisional: boolean;
  readonly manualStep?: ManualStep | undefined;
  /** Whether nothing shows that the fence has run with its `stage` setting before. */
  readonly isNewlyConfigured: boolean;
  /** Whether the stage was inherited from the replaced fence. If so, `origin` is inherited too. */
  readonly isInherited?: true;
  /** Whether the fence's entry in the state file still applies. */
  readonly isStoredStateCurrent: boolean;
}

type Resumed = Pick<Predecessor, 'stage' | 'origin' | 'manualStep' | 'isProvisional'>;

export function predecessorOf(machine: StageMachine, { stage: configured }: FenceConfig): Predecessor | undefined {
  if (machine.starting()) return undefined;
  return {
    stage: machine.stage(),
    origin: machine.origin(),
    manualStep: machine.manualStep(),
    isProvisional: machine.isProvisional(),
    configured,
    isDoubtful: false,
  };
}

/**
 * Returns the stage at which a fence starts. The sources are tried in this order: the configuration unless a command
 * overrides it, the fence being replaced, the state file, the fences of the app's first peers, and the GossipRing. If
 * none of them has a stage, `defaultStage` decides. If the result has `starting` set, the caller must ask the peers'
 * fences for their stages, and call this function again with `peers`.
 */
export function firstStage(config: FenceConfig, facts: StartFacts): FirstStage {
  const { predecessor, pod, peers, stateFile } = facts;
  const stored = storedState(config, facts);
  const replaced = replacedState(facts);
  const resumed = peers === undefined ? (replaced ?? stored) : undefined;
  const setting = stageSettingOf(config);
  const storedSetting = stored && stateFile?.basisOf(config.name, config.label)?.setting;
  const isNewlyConfigured =
    replaced === undefined ? storedSetting !== setting : predecessor?.configured !== config.stage;
  // With gateways, only a command ends a command.
  const isEnded = pod === undefined && storedSetting !== undefined && endsCommand(storedSetting, setting);
  const startAt = (wanted: Stage, origin: StageOrigin, isProvisional = false): FirstStage => {
    const stage = nearestPossible(wanted, config);
    const before = resumed?.manualStep;
    const kept = resumed && afterOtherChange(before, { from: resumed.stage, to: stage });
    const manualStep = before !== undefined && isEnded ? endedLocally(stage, before) : kept;
    const isStoredStateCurrent = stored !== undefined;
    return {
      stage,
      wanted,
      origin,
      starting: false,
      isProvisional,
      manualStep,
      isNewlyConfigured,
      isStoredStateCurrent,
    };
  };

  if (config.stage !== undefined && peers === undefined) {
    // A state file without the setting does not show whether the setting has changed. If in doubt, stay lower,
    // unless a ring that a command has raised would cut the member off.
    const isLowered = stored?.manualStep?.kind === 'down' && isBelow(stored.stage, config.stage);
    const isRaisedFar = stored?.manualStep?.kind === 'up' && areFarApart([stored.stage, config.stage]);
    const isCommandNewer = storedSetting === undefined ? isLowered || isRaisedFar : !isNewlyConfigured;
    const isOverridden = pod === undefined && stored?.manualStep !== undefined && stored.stage !== config.stage;
    const resumes = replaced === undefined ? isOverridden && isCommandNewer : !isNewlyConfigured;
    if (!resumes) return startAt(config.stage, 'config');
  }
  if (resumed !== undefined) {
    const { stage, origin, isProvisional } = resumed;
    if (resumed === stored) return startAt(stage, origin, isProvisional);
    return { ...startAt(lowestOf([stage, pod?.annotatedStage]) as Stage, origin, isProvisional), isInherited: true };
  }
  const peerStage = stageCompatibleWith(stagesWith('known', peers ?? []), facts.loweredTo);
  if (peerStage !== undefined) return startAt(peerStage, 'peers');
  // Provisional stages do not tell the ring's stage, but the app must be able to gossip with those peers meanwhile. One
  // of them may have advanced while it was the only member.
  const guess = highestOf([defaultStage(config, facts), ...stagesWith('provisional', peers ?? [])]) as Stage;
  // The fence buffers the app's gossip while it queries the peers. If that buffering is turned off, the fence queries
  // them only after it has started.
  return { ...startAt(guess, 'default', true), starting: peers === undefined && config.adoption.strangerWaitMs > 0 };
}

function replacedState({ predecessor, pod }: StartFacts): Resumed | undefined {
  // The replaced fence may be at a different stage from its ring. For example, the ring may have advanced while the pod
  // ran without nftables rules. When in doubt, inherit the stage only if a user lowered the replaced fence to it.
  const isDoubtful = predecessor?.isDoubtful || pod?.ranWithoutRules;
  return isDoubtful && predecessor?.manualStep?.kind !== 'down' ? undefined : predecessor;
}

/** Returns the fence's entry in the state file, unless the ring may have changed stage since the entry was stored. */
function storedState({ name, label }: FenceConfig, { stateFile, pod, reached }: StartFacts): Resumed | undefined {
  const stage = stateFile?.stageOf(name, label);
  if (stateFile === undefined || stage === undefined) return undefined;
  const isProvisional = stateFile.basisOf(name, label)?.isProvisional ?? false;
  const stored = {
    stage,
    origin: 'state_file',
    manualStep: stateFile.manualStepOf(name, label),
    isProvisional,
  } as const;
  if (pod === undefined) return stored;
  if (!pod.foundRunning || pod.ranWithoutRules) return undefined;
  // Ringfence may have been turned off and on while this gateway was down. The stored stage would cut the member off.
  if (reached === 'observe' && areFarApart([reached, stage])) return undefined;
  // The ring on an additional port may have run without fences since the stage was stored, for example while its
  // annotation was missing. Either of these signs suggests that it did:
  // - This gateway has already run fences for the pod, but none for this port.
  // - The stored entry does not have the pod's UID.
  const mayHaveBeenSuspended = pod.isExtraPort && (pod.wasGuarded || stateFile.ringOf(name, label).podUid !== pod.uid);
  // A stored stage above `observe` may date from before a rollback. Ignore it if nothing shows that the ring has
  // advanced, or if the ring may have run without fences.
  return stage !== 'observe' && (pod.wasNotAdvanced || mayHaveBeenSuspended) ? undefined : stored;
}

/**
 * Chooses a stage that is compatible with the peers' stages. The fences of a ring must not be more than one stage
 * apart. The result is therefore the peers' lowest stage, raised if necessary to one stage below their highest.
 *
 * `loweredTo` counts as one more peer, because all the real ones may be pods that an annotation has raised. If the new
 * fence adopted their stage, the leader would conclude that the whole ring had been raised, and end the manual step.
 */
function stageCompatibleWith(stages: readonly Stage[], loweredTo: Stage | undefined): Stage | undefined {
  const highest = highestOf(stages);
  if (highest === undefined) return undefined;
  return highestOf([lowestOf([...stages, loweredTo]), stageBelow(highest)]);
}

function defaultStage({ birthStage, floor }: FenceConfig, facts: StartFacts): Stage {
  const { pod, reached, peers, ranUnfenced } = facts;
  const annotated = pod?.annotatedStage;
  // If another program has used the gossip port, the gateway must test the pod's nftables rules again. The gateway runs
  // that test only at `observe`. The GossipRing's stage (`reached`) may be higher, so ignore it until the peers' fences
  // have been queried.
  if (pod?.wasPortTaken) return (peers && reached) ?? annotated ?? floor;
  // An init container proves nothing if the app has run without a fence anyway, as between two installations, or with a
  // fence for another ring or port.
  const isRingNew = pod?.ringAge === 'new' || (pod?.ringAge === 'presumably_new' && !ranUnfenced && !pod.wasGuarded);
  return reached ?? annotated ?? (isRingNew ? birthStage : undefined) ?? floor;
}

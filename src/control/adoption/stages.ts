/**
 * The state machine for a fence's stage. Changes run one at a time, and all pass the same checks (stage-guard.ts). A
 * request resolves once every thread uses the new stage.
 */

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/process/clock.ts';
import { isBelow, lowestOf, STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import { type Auto, createAuto } from './auto.ts';
import {
  afterCommand,
  afterFleetStep,
  afterOtherChange,
  endedLocally,
  type FleetStep,
  highestOrder,
  isAfter,
  type ManualStep,
  type StepOrder,
} from './manual-step.ts';
import type { CatchUp } from './missed-command.ts';
import type { Step } from './readiness/readiness.ts';
import {
  describeStep,
  nearestPossible,
  refusalOf,
  STARTING_WHY,
  type StageAnswer,
  type StageBounds,
  type StageMachine,
  type StageOrigin,
  type StageRequest,
  whyImpossible,
} from './stage-guard.ts';

export interface StageChange {
  readonly from: Stage;
  readonly to: Stage;
  readonly origin: StageOrigin;
  readonly force: boolean;
  /** The requester, for the log. */
  readonly by: string;
  /** The result of the safety check. Undefined when the fence sets its first stage. */
  readonly step: Step | undefined;
}

export interface StageMachineOptions {
  readonly clock: Clock;
  readonly start: {
    readonly stage: Stage;
    readonly origin: StageOrigin;
    readonly manualStep?: ManualStep | undefined;
    readonly isProvisional?: boolean;
  };
  /** If true, the fence is still determining its stage (starter.ts), and `start.stage` is a placeholder. */
  readonly starting: boolean;
  readonly auto: boolean;
  /** Returns the configured target stage. This is a function because a configuration reload can change the target. */
  goal?(): Stage | undefined;
  /** Returns the stage in the configuration of a sidecar or host fence. The fence returns to it when a command ends. */
  configuredStage?(): Stage | undefined;
  /** How long the next stage must look safe before `auto` advances to it. */
  settleMs(): number;
  /** From 0 to 1. The jitter keeps fences that become ready together from stepping at the same moment. */
  random(): number;
  /** Returns the settings that limit the possible stages. It is a function because a reload can change them. */
  bounds(): StageBounds;
  step(stage: Stage): Step;
  /** Whether the stage change looks safe only because of outdated responses to probes. Defaults to false. */
  needsFreshAnswers?(step: Step): boolean;
  /** A single-member ring has no peers to take a stage from. Defaults to false. */
  isSingleMember?(): boolean;
  /**
   * Whether the app has never opened its gossip port. If so, the fence copies its ring's stage, and `auto` does not
   * advance the fence. Defaults to false.
   */
  isUnused?(): boolean;
  /** Whether the leader decides when this fence advances automatically. Defaults to false. */
  hasLeader?(): boolean;
  /** Returns why a user must make this stage change, although it is safe and `auto` is on. */
  whyManualStepNeeded?(to: Stage): string | undefined;
  /**
   * Queries the other members and their fences again, with a timeout. The cached responses may be stale. For example,
   * another fence may just have lowered its stage while this fence is about to advance.
   */
  refresh(): Promise<void>;
  /** Resolves once every thread uses `stage`. */
  apply(stage: Stage): Promise<void>;
  /** Called after a change has taken effect. */
  onChange(change: StageChange): void;
  /** The position of the last `ringfence stage` command that this process knows of. */
  lastOrder?(): StepOrder;
  /**
   * Stores the stage and the user's last stage change, for the fence's next start. Resolves once the write has
   * succeeded or failed.
   */
  persist(stage: Stage, manualStep: ManualStep | undefined, isProvisional: boolean): Promise<void>;
  /** Receives each new one-line reason for which `auto` is waiting, and undefined when it stops waiting. */
  onWaitReason(text: string | undefined): void;
}

export interface OwnedStageMachine extends StageMachine {
  /**
   * Sets the first stage and ends the startup phase. While the stage is provisional, a later call changes it. With the
   * origin `default`, such a call can only raise it.
   */
  begin(stage: Stage, origin: 'peers' | 'default', by: string): Promise<void>;
  /** Records that the provisional stage is the ring's stage. */
  confirm(): Promise<void>;
  /** Follows a `--fleet` command that another fence has reported. Does nothing during another stage change. */
  catchUp(next: CatchUp): Promise<void>;
  /** Stores the fence's state after its `stage` setting has changed. With `endsCommand`, the last command ends. */
  noteNewSetting(endsCommand: boolean): Promise<void>;
  /**
   * Moves the fence to its ring's stage without any safety check. Call this method only while the app has not opened
   * its gossip port, or cannot rejoin its ring. If the ring has advanced since a user lowered this fence's stage, the
   * ring's stage overrides the user's change.
   */
  follow(stage: Stage, by: string): Promise<void>;
  /**
   * Whether `auto` has advanced the fence on the assumption that the app is the ring's only member. The result becomes
   * false when a peer's fence reports a stage.
   */
  advancedAsSingleMember(): boolean;
  /**
   * Turns `auto` on or off. If a user has lowered the stage, turning `auto` on lets the fence advance again, unless
   * `keepsManualStepDown` is set.
   */
  setAuto(on: boolean, keepsManualStepDown?: boolean): void;
  start(): void;
  stop(): void;
}

const BUSY_WHY = 'another stage change is in progress: try again';
const AWAITING_RESPONSES_WHY =
  'the stage change looks safe, but some members have not responded to the final check yet: try again in 30 s';
const LOWERED_WHY = "this fence's stage was lowered manually, so it must be advanced manually";
/** The command may still be running, and about to reach this fence too. */
const MISSED_BY = 'a ringfence stage --fleet command that another fence reported';

export function createStageMachine(options: StageMachineOptions): OwnedStageMachine {
  const { clock } = options;
  let { stage, origin, manualStep } = options.start;
  let { starting } = options;
  let sinceMs = clock.now();
  let busy = false;
  let advancedAsSingleMember = false;
  let isProvisional = starting || options.start.isProvisional === true;
  const lastOrder = () => highestOrder([manualStep, options.lastOrder?.()]);
  const recordCommand = ({ stage: to, fleet }: StageRequest) => {
    manualStep = afterCommand(manualStep, {
      from: stage,
      to,
      isLowest: to === nearestPossible('observe', options.bounds()),
      isFleet: fleet !== undefined,
      order: fleet ?? lastOrder(),
      goal: options.goal?.(),
    });
  };
  /** If a user has lowered the stage, returns the highest stage that is still allowed. */
  const limit = () => (manualStep?.kind === 'down' ? nearestPossible(manualStep.stage, options.bounds()) : undefined);
  const exceedsLimit = (to: Stage) => isBelow(limit() ?? to, to);
  const isManuallyLowered = () => manualStep?.kind === 'down' && !isBelow(stage, limit() ?? stage);
  const overridesGoal = () =>
    manualStep?.kind !== 'ended' && manualStep?.stage === stage && manualStep.goal === options.goal?.();
  const waitsForPeers = () => starting && options.isSingleMember?.() !== true;
  const isUnused = () => options.isUnused?.() === true;
  const persist = () => options.persist(stage, manualStep, isProvisional);
  const confirm = async () => {
    if (!isProvisional || starting) return;
    isProvisional = false;
    advancedAsSingleMember = false;
    await persist();
  };
  const changes = new Map<string, { readonly to: Stage; readonly origin: StageOrigin; count: number }>();

  const enter = async (change: StageChange, staysProvisional = false): Promise<void> => {
    busy = true;
    isProvisional &&= staysProvisional;
    if (change.origin !== 'api') manualStep = afterOtherChange(manualStep, change);
    // An app that has only dialled dead addresses is at the default stage, and may still find its ring.
    const wasAlone =
      starting || advancedAsSingleMember || (origin === 'default' && options.isSingleMember?.() === true);
    ({ to: stage, origin } = change);
    advancedAsSingleMember = origin === 'auto' && wasAlone;
    starting = false;
    sinceMs = clock.now();
    const key = `${change.to} ${change.origin}`;
    changes.getOrInsert(key, { to: change.to, origin: change.origin, count: 0 }).count++;
    try {
      await options.apply(change.to);
    } finally {
      busy = false;
    }
    options.onChange(change);
  };

  const evaluate = (wanted: StageRequest) => {
    const no = (why: string, final: boolean, step?: Step) => ({ ok: false, from: stage, why, step, final }) as const;
    if (busy) return { step: undefined, refused: no(BUSY_WHY, false) };
    if (wanted.origin === 'ring' && isBelow(stage, wanted.stage) && exceedsLimit(wanted.stage))
      return { step: undefined, refused: no(LOWERED_WHY, false) };
    // An explicit stage from the configuration or the leader takes precedence over the peers' stages.
    const isExplicit = wanted.origin === 'config' || wanted.origin === 'ring' || wanted.force;
    if (waitsForPeers() || (starting && isExplicit)) {
      if (!isExplicit) return { step: undefined, refused: { ...no(STARTING_WHY, false), code: 'starting' as const } };
      const never = whyImpossible(wanted.stage, options.bounds());
      // For a forced change, the response still lists the members that the step cuts off.
      const step = wanted.force ? options.step(wanted.stage) : undefined;
      return { step, refused: never === undefined ? undefined : no(never, true) };
    }
    const step = options.step(wanted.stage);
    const refusal = refusalOf(stage, wanted, step, options.bounds());
    if (refusal === undefined && wanted.isRefreshed && !wanted.force && options.needsFreshAnswers?.(step))
      return { step, refused: no(AWAITING_RESPONSES_WHY, false) };
    return { step, refused: refusal === undefined ? undefined : no(refusal.why, refusal.final, step) };
  };

  const needsRefresh = (wanted: StageRequest) =>
    !wanted.force && !wanted.isRefreshed && wanted.origin !== 'ring' && !starting && wanted.stage !== stage;

  const request = async (wanted: StageRequest): Promise<StageAnswer> => {
    const from = stage;
    const to = wanted.stage;
    if (!busy && !starting && to === from) {
      if (wanted.origin === 'api' && wanted.force) {
        recordCommand(wanted);
        isProvisional = false;
        await persist();
      }
      await confirm();
      return { ok: true, from, to, step: undefined };
    }
    let { step, refused } = evaluate(wanted);
    if (refused === undefined && needsRefresh(wanted)) {
      busy = true;
      try {
        await options.refresh();
      } finally {
        busy = false;
      }
      // There is no await between this check and the change, so no other request can run in between.
      ({ step, refused } = evaluate({ ...wanted, isRefreshed: true }));
    }
    if (refused !== undefined) return refused;
    if (wanted.origin === 'api') recordCommand(wanted);
    // A higher stage in the configuration overrides any earlier command that lowered the stage. No such command is in
    // effect at this fence, but an earlier `--fleet` command may still arrive late. Record the configuration change
    // now, so that the late command does not lower this fence's stage.
    else if (wanted.origin === 'config' && isBelow(from, to) && limit() === undefined)
      manualStep = endedLocally(to, lastOrder());
    // The safety checks of `auto` cover only the members that the app has met, which may all be just as new.
    const { origin: source, force, by } = wanted;
    await enter({ from, to, origin: source, force, by, step }, source === 'auto');
    // The caller may stop the process as soon as this request returns, so store the stage first.
    await persist();
    return { ok: true, from, to, step };
  };

  const applyFleetStep = async (step: FleetStep): Promise<void> => {
    if (busy || (manualStep !== undefined && isAfter(manualStep, step))) return;
    const to = nearestPossible(step.stage, options.bounds());
    if (step.kind === 'down' && isBelow(to, stage)) {
      await request({ stage: to, force: true, origin: 'api', by: MISSED_BY, fleet: step });
      return;
    }
    // The stage of a starting fence is only a placeholder, and must not be stored.
    if (starting) return;
    const before = manualStep;
    manualStep = afterFleetStep(before, step, stage);
    if (!isDeepStrictEqual(before, manualStep)) await persist();
  };

  const auto: Auto = createAuto({
    clock,
    on: options.auto,
    loweredFrom: () => (isManuallyLowered() ? manualStep?.from : undefined),
    settleMs: options.settleMs,
    random: options.random,
    stage: () => stage,
    goal() {
      const configured = manualStep?.kind === 'ended' ? options.configuredStage?.() : undefined;
      if (configured !== undefined && isBelow(stage, configured)) return configured;
      const goal = options.goal?.();
      return goal !== undefined && isBelow(goal, stage) && overridesGoal() ? undefined : goal;
    },
    canEvaluate: () => !busy && !waitsForPeers() && !isUnused(),
    hasLeader: () => options.hasLeader?.() ?? false,
    whyManualStepNeeded: (to) => options.whyManualStepNeeded?.(to),
    bounds: options.bounds,
    step: options.step,
    advance: (to) => request({ stage: to, force: false, origin: 'auto', by: 'auto' }),
    onWaitReason: options.onWaitReason,
  });

  return {
    stage: () => stage,
    origin: () => origin,
    sinceMs: () => sinceMs,
    starting: () => starting,
    auto: auto.on,
    manualStep: () => manualStep,
    isManuallyLowered,
    isManuallyRaised: () => manualStep?.kind === 'up' && overridesGoal(),
    applyFleetStep,
    waitsFor: () => (isUnused() ? undefined : auto.waitsFor()),
    request,
    refresh: async (wanted) => (needsRefresh(wanted) ? options.refresh() : undefined),
    refusal: (wanted) => (!busy && !starting && wanted.stage === stage ? undefined : evaluate(wanted).refused),
    advancedAsSingleMember: () => advancedAsSingleMember,
    isProvisional: () => isProvisional,
    confirm,
    changes: () => [...changes.values()],
    async begin(reported, from, by) {
      const to = lowestOf([reported, limit()]) as Stage;
      if (busy || !isProvisional) return;
      if (!starting && (isManuallyLowered() || (from === 'peers' && to === stage))) return confirm();
      if (!starting && from === 'default' && !isBelow(stage, to)) return;
      await enter({ from: stage, to, origin: from, force: false, by, step: undefined }, from === 'default');
      // The fence is buffering frames until the stage is known, so do not wait for the write to disk.
      void persist();
    },
    async catchUp(next) {
      if (busy) return;
      const to = nearestPossible(next.stage, options.bounds());
      ({ manualStep } = next);
      isProvisional = false;
      if (starting || to !== stage)
        await enter({ from: stage, to, origin: 'api', force: true, by: MISSED_BY, step: undefined });
      void persist();
    },
    async noteNewSetting(endsCommand) {
      if (endsCommand && manualStep !== undefined) manualStep = endedLocally(stage, lastOrder());
      if (!starting) await persist();
    },
    async follow(to, by) {
      if (busy || (!starting && to === stage)) return;
      // The other fences may not know the ring's stage either.
      await enter({ from: stage, to, origin: 'peers', force: false, by, step: undefined }, true);
      await persist();
    },
    setAuto(on, keepsManualStepDown = false) {
      const endsManualStepDown = on && !auto.on() && !keepsManualStepDown && limit() !== undefined;
      auto.set(on);
      if (!endsManualStepDown) return;
      manualStep = endedLocally(stage, lastOrder());
      void persist();
    },
    start: auto.start,
    stop: auto.stop,
  };
}

/** Formats a stage change as one escaped log line. */
export function changeText({ from, to, origin, force, step, by }: StageChange): string {
  if (origin === 'peers' || origin === 'default') return `stage ${to}: ${by}`;
  const way = STAGE_INDEX[to] > STAGE_INDEX[from] ? 'advanced' : 'lowered';
  const forced = force ? ', forced' : '';
  const readinessText = step === undefined ? '' : `; readiness: ${step.readiness}`;
  const against = step === undefined || step.againstTotal === 0 ? '' : ` (${describeStep(step)})`;
  return `stage ${way} from ${from} to ${to} by ${by}${forced}${readinessText}${against}`;
}

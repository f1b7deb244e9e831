/**
 * The stage of a fence and whatever changes it. Every change goes through the same checks (stage-guard.ts), one at a time, and is answered once
 * every thread decides by it.
 */

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/process/clock.ts';
import { isBelow, lowestOf, STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import { type Auto, createAuto } from './auto.ts';
import {
  afterCommand,
  afterHearing,
  afterOtherMove,
  endedLocally,
  type FleetStep,
  highestOrder,
  isAfter,
  type ManualStep,
  type StepOrder,
} from './manual-step.ts';
import type { Step } from './readiness/readiness.ts';
import {
  describeStep,
  impossible,
  nearestPossible,
  refusalOf,
  STARTING_WHY,
  type StageAnswer,
  type StageBounds,
  type StageMachine,
  type StageOrigin,
  type StageRequest,
} from './stage-guard.ts';

/** A change that is in force. */
export interface StageChange {
  readonly from: Stage;
  readonly to: Stage;
  readonly origin: StageOrigin;
  readonly force: boolean;
  /** Who asked, for the log. */
  readonly by: string;
  /** The verdict on the step before it was taken. Undefined for the change that ends a start. */
  readonly step: Step | undefined;
}

export interface StageMachineOptions {
  readonly clock: Clock;
  readonly start: { readonly stage: Stage; readonly origin: StageOrigin; readonly manualStep?: ManualStep | undefined };
  /** Whether the stage is not known yet (starter.ts), and `start.stage` stands in for it. */
  readonly starting: boolean;
  readonly auto: boolean;
  /** As in FenceConfig. Asked each time, because a reload changes it. */
  goal?(): Stage | undefined;
  /** How long a step must stay safe before auto takes it, ms. It depends on what is known of the ring. */
  settleMs(): number;
  /** From 0 to 1. It delays steps, so that fences that become ready together do not step together. */
  random(): number;
  /** Asked each time, because a reload changes it. */
  bounds(): StageBounds;
  step(stage: Stage): Step;
  /** Whether the step looks safe only by old answers. Default: never. */
  needsFreshAnswers?(step: Step): boolean;
  /** Whether the app is known to be a ring of one, which has no peers to take a stage from. Default: never. */
  isAlone?(): boolean;
  /** Whether the app has never opened its gossip port. The fence then follows its ring, and auto takes no steps. Default: never. */
  isUnused?(): boolean;
  /** Whether the elected gateway takes the steps of auto. Default: never. */
  isLed?(): boolean;
  /** Why auto must leave a safe step to a person. Default: it may. */
  whyNotAlone?(to: Stage): string | undefined;
  /** Asks the other members and their fences again, because their answers may be old, and one of them may just have stepped the other way. Ends within a bounded time. */
  refresh(): Promise<void>;
  /** Resolves when every thread decides by `stage`. */
  apply(stage: Stage): Promise<void>;
  /** Called after a change is in force. */
  onChange(change: StageChange): void;
  /** The order of the last command that this process knows for the fence's ring. */
  lastOrder?(): StepOrder;
  /** Resolves once both are stored for the next start, or cannot be. */
  keep(stage: Stage, manualStep: ManualStep | undefined): Promise<void>;
  /** Called with what auto waits for, in one line, whenever that changes. Undefined means that it no longer waits. */
  onWaits(text: string | undefined): void;
}

export interface OwnedStageMachine extends StageMachine {
  /** Ends the start with `stage`. A later call has an effect only if peers answered late, and the stage is still the default one or `advancedAlone`. */
  begin(stage: Stage, origin: 'peers' | 'default', by: string): Promise<void>;
  /** Moves a fence whose gossip port is unused to the stage of its ring. If the ring has advanced, an earlier manual step down no longer applies. */
  follow(stage: Stage, by: string): Promise<void>;
  /** Whether auto has advanced as a ring of one since the start, and no peer's fence has told its stage since. */
  advancedAlone(): boolean;
  /** Turning auto on anew ends an operator's hold, unless `keepsHold` is set. */
  setAuto(on: boolean, keepsHold?: boolean): void;
  /** Lets auto work from now on. */
  start(): void;
  stop(): void;
}

const BUSY_WHY = 'another stage change is in progress: try again';
const ASKING_WHY =
  'the stage change looks safe, but some members have not responded to the final check yet: try again in 30 s';
const HELD_WHY = "this fence's stage was lowered manually, so it must be advanced manually";
const MISSED_BY = 'a --fleet command that this fence had missed';

export function createStageMachine(options: StageMachineOptions): OwnedStageMachine {
  const { clock } = options;
  let { stage, origin, manualStep } = options.start;
  let { starting } = options;
  let sinceMs = clock.now();
  let busy = false;
  let advancedAlone = false;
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
  /** The highest stage that a manual step down allows. */
  const limit = () => (manualStep?.kind === 'down' ? nearestPossible(manualStep.stage, options.bounds()) : undefined);
  const exceedsLimit = (to: Stage) => isBelow(limit() ?? to, to);
  const isHeld = () => manualStep?.kind === 'down' && !isBelow(stage, limit() ?? stage);
  const overridesGoal = () =>
    manualStep?.kind !== 'ended' && manualStep?.stage === stage && manualStep.goal === options.goal?.();
  const waitsForPeers = () => starting && options.isAlone?.() !== true;
  const isUnused = () => options.isUnused?.() === true;
  const keep = () => options.keep(stage, manualStep);
  const changes = new Map<string, { readonly to: Stage; readonly origin: StageOrigin; count: number }>();

  const enter = async (change: StageChange): Promise<void> => {
    busy = true;
    if (change.origin !== 'api') manualStep = afterOtherMove(manualStep, change);
    ({ to: stage, origin } = change);
    advancedAlone = origin === 'auto' && (starting || advancedAlone);
    starting = false;
    sinceMs = clock.now();
    const key = `${change.to} ${change.origin}`;
    const known = changes.get(key) ?? { to: change.to, origin: change.origin, count: 0 };
    changes.set(key, known);
    known.count++;
    try {
      await options.apply(change.to);
    } finally {
      busy = false;
    }
    options.onChange(change);
  };

  /** Judges a request: the verdict on its step, and why it is refused if it is. */
  const weigh = (wanted: StageRequest) => {
    const no = (why: string, final: boolean, step?: Step) => ({ ok: false, from: stage, why, step, final }) as const;
    if (busy) return { step: undefined, refused: no(BUSY_WHY, false) };
    if (wanted.origin === 'ring' && isBelow(stage, wanted.stage) && exceedsLimit(wanted.stage))
      return { step: undefined, refused: no(HELD_WHY, false) };
    // A stage that the configuration or the leader names is better than what peers would say.
    const isNamed = wanted.origin === 'config' || wanted.origin === 'ring' || wanted.force;
    if (waitsForPeers() || (starting && isNamed)) {
      if (!isNamed) return { step: undefined, refused: { ...no(STARTING_WHY, false), code: 'starting' as const } };
      const never = impossible(wanted.stage, options.bounds());
      // With force, the answer still says which members the step cuts off.
      const step = wanted.force ? options.step(wanted.stage) : undefined;
      return { step, refused: never === undefined ? undefined : no(never, true) };
    }
    const step = options.step(wanted.stage);
    const refusal = refusalOf(stage, wanted, step, options.bounds());
    if (refusal === undefined && wanted.isRefreshed && !wanted.force && options.needsFreshAnswers?.(step))
      return { step, refused: no(ASKING_WHY, false) };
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
        await keep();
      }
      return { ok: true, from, to, step: undefined };
    }
    let { step, refused } = weigh(wanted);
    if (refused === undefined && needsRefresh(wanted)) {
      busy = true;
      try {
        await options.refresh();
      } finally {
        busy = false;
      }
      // There is no await from here to the change, so that no other request comes in between.
      ({ step, refused } = weigh({ ...wanted, isRefreshed: true }));
    }
    if (refused !== undefined) return refused;
    if (wanted.origin === 'api') recordCommand(wanted);
    // A higher configured stage also withdraws a `--fleet` step down that this fence has yet to hear of.
    else if (wanted.origin === 'config' && isBelow(from, to) && limit() === undefined)
      manualStep = endedLocally(to, lastOrder());
    await enter({ from, to, origin: wanted.origin, force: wanted.force, by: wanted.by, step });
    // The caller may end the process as soon as it has the answer, so the stage is stored first.
    await keep();
    return { ok: true, from, to, step };
  };

  const hear = async (step: FleetStep): Promise<void> => {
    if (busy || (manualStep !== undefined && isAfter(manualStep, step))) return;
    const to = nearestPossible(step.stage, options.bounds());
    if (step.kind === 'down' && isBelow(to, stage)) {
      await request({ stage: to, force: true, origin: 'api', by: MISSED_BY, fleet: step });
      return;
    }
    // The stage of a fence that is starting only stands in, and must not be stored.
    if (starting) return;
    const before = manualStep;
    manualStep = afterHearing(before, step, stage);
    if (!isDeepStrictEqual(before, manualStep)) await keep();
  };

  const auto: Auto = createAuto({
    clock,
    on: options.auto,
    heldFrom: () => (isHeld() ? manualStep?.from : undefined),
    settleMs: options.settleMs,
    random: options.random,
    stage: () => stage,
    goal() {
      const goal = options.goal?.();
      return goal !== undefined && isBelow(goal, stage) && overridesGoal() ? undefined : goal;
    },
    mayLook: () => !busy && !waitsForPeers() && !isUnused(),
    isLed: () => options.isLed?.() ?? false,
    whyNotAlone: (to) => options.whyNotAlone?.(to),
    bounds: options.bounds,
    step: options.step,
    advance: (to) => request({ stage: to, force: false, origin: 'auto', by: 'auto' }),
    onWaits: options.onWaits,
  });

  return {
    stage: () => stage,
    origin: () => origin,
    sinceMs: () => sinceMs,
    starting: () => starting,
    auto: auto.on,
    manualStep: () => manualStep,
    isHeld,
    isRaised: () => manualStep?.kind === 'up' && overridesGoal(),
    hear,
    waitsFor: () => (isUnused() ? undefined : auto.waitsFor()),
    request,
    refresh: async (wanted) => (needsRefresh(wanted) ? options.refresh() : undefined),
    refusal: (wanted) => (!busy && !starting && wanted.stage === stage ? undefined : weigh(wanted).refused),
    advancedAlone: () => advancedAlone,
    changes: () => [...changes.values()],
    async begin(reported, from, by) {
      const to = lowestOf([reported, limit()]) as Stage;
      const late = (origin === 'default' || advancedAlone) && from === 'peers' && to !== stage && !isHeld();
      if (from === 'peers') advancedAlone = false;
      if (busy || !(starting || late)) return;
      await enter({ from: stage, to, origin: from, force: false, by, step: undefined });
      // Frames are waiting for the stage, so the write to disk is not awaited.
      void keep();
    },
    async follow(to, by) {
      if (busy || (!starting && to === stage)) return;
      await enter({ from: stage, to, origin: 'peers', force: false, by, step: undefined });
      await keep();
    },
    setAuto(on, keepsHold = false) {
      const endsHold = on && !auto.on() && !keepsHold && limit() !== undefined;
      auto.set(on);
      if (!endsHold) return;
      manualStep = endedLocally(stage, lastOrder());
      void keep();
    },
    start: auto.start,
    stop: auto.stop,
  };
}

/** One escaped line for the log. */
export function changeText({ from, to, origin, force, step, by }: StageChange): string {
  if (origin === 'peers' || origin === 'default') return `stage ${to}: ${by}`;
  const way = STAGE_INDEX[to] > STAGE_INDEX[from] ? 'advanced' : 'lowered';
  const forced = force ? ', forced' : '';
  const said = step === undefined ? '' : `; readiness: ${step.readiness}`;
  const against = step === undefined || step.againstTotal === 0 ? '' : ` (${describeStep(step)})`;
  return `stage ${way} from ${from} to ${to} by ${by}${forced}${said}${against}`;
}

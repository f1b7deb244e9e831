/**
 * The stage of a fence and whatever changes it. Every change goes through the same checks (stage-guard.ts), one at a time, and is answered once
 * every thread decides by it.
 */

import type { Clock } from '../../base/process/clock.ts';
import { isBelow, STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import { type Auto, createAuto } from './auto.ts';
import type { Step } from './readiness/readiness.ts';
import {
  describeStep,
  impossible,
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
  readonly start: { readonly stage: Stage; readonly origin: StageOrigin; readonly heldFrom?: Stage };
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
  /** Resolves once the stage and `heldFrom` are stored for the next start, or cannot be. */
  keep(stage: Stage, heldFrom: Stage | undefined): Promise<void>;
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

const BUSY_WHY = 'another change of the stage is under way: ask again';
const ASKING_WHY =
  'the step looks safe, but not all members have answered again yet: repeat the request in half a minute';
const HELD_WHY = 'an operator took this fence down, and only an operator advances it';

export function createStageMachine(options: StageMachineOptions): OwnedStageMachine {
  const { clock } = options;
  let { stage, origin } = options.start;
  let { starting } = options;
  let sinceMs = clock.now();
  let busy = false;
  let advancedAlone = false;
  /** An operator's last step, and the goal at that time. */
  let hand: { to: Stage; atMs: number; isUp: boolean; isFleet: boolean; goal: Stage | undefined } | undefined;
  const noteHand = (from: Stage, { stage: to, fleetMs }: StageRequest) => {
    // Clocks differ, and a later step must never look older than the one that it replaces.
    const atMs = Math.max(fleetMs ?? Math.round(clock.now()), (hand?.atMs ?? 0) + 1);
    hand = { to, atMs, isUp: isBelow(from, to), isFleet: fleetMs !== undefined, goal: options.goal?.() };
    auto.noteHand(from, to);
  };
  const isSetByHand = () => origin === 'api' && hand !== undefined && hand.goal === options.goal?.();
  const waitsForPeers = () => starting && options.isAlone?.() !== true;
  const isUnused = () => options.isUnused?.() === true;
  const keep = () => options.keep(stage, auto.heldFrom());
  const changes = new Map<string, { readonly to: Stage; readonly origin: StageOrigin; count: number }>();

  const enter = async (change: StageChange): Promise<void> => {
    busy = true;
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
    if (wanted.origin === 'ring' && auto.heldFrom() !== undefined && STAGE_INDEX[wanted.stage] > STAGE_INDEX[stage])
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
        noteHand(from, wanted);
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
    // A stage that the configuration names ends a hold too, or it would come back with the next step down.
    if (wanted.origin === 'api' || (wanted.origin === 'config' && STAGE_INDEX[to] > STAGE_INDEX[from]))
      noteHand(from, wanted);
    await enter({ from, to, origin: wanted.origin, force: wanted.force, by: wanted.by, step });
    // The caller may end the process as soon as it has the answer, so the stage is stored first.
    await keep();
    return { ok: true, from, to, step };
  };

  const auto: Auto = createAuto({
    clock,
    on: options.auto,
    heldFrom: options.start.heldFrom,
    settleMs: options.settleMs,
    random: options.random,
    stage: () => stage,
    goal() {
      const goal = options.goal?.();
      return goal !== undefined && isBelow(goal, stage) && isSetByHand() ? undefined : goal;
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
    heldFrom: auto.heldFrom,
    movedByHandMs: () => hand?.atMs ?? 0,
    isRaised: () => isSetByHand() && hand?.isUp === true,
    fleetStep: () => (hand?.isFleet && auto.heldFrom() !== undefined ? { stage: hand.to, atMs: hand.atMs } : undefined),
    waitsFor: () => (isUnused() ? undefined : auto.waitsFor()),
    request,
    refresh: async (wanted) => (needsRefresh(wanted) ? options.refresh() : undefined),
    refusal: (wanted) => (!busy && !starting && wanted.stage === stage ? undefined : weigh(wanted).refused),
    advancedAlone: () => advancedAlone,
    changes: () => [...changes.values()],
    async begin(to, from, by) {
      const late =
        (origin === 'default' || advancedAlone) && from === 'peers' && to !== stage && auto.heldFrom() === undefined;
      if (from === 'peers') advancedAlone = false;
      if (busy || !(starting || late)) return;
      await enter({ from: stage, to, origin: from, force: false, by, step: undefined });
      // Frames are waiting for the stage, so the write to disk is not awaited.
      void keep();
    },
    async follow(to, by) {
      if (busy || (!starting && to === stage)) return;
      if (isBelow(stage, to)) auto.noteHand(stage, to);
      await enter({ from: stage, to, origin: 'peers', force: false, by, step: undefined });
      await keep();
    },
    setAuto(on, keepsHold = false) {
      const before = auto.heldFrom();
      auto.set(on, keepsHold);
      if (auto.heldFrom() !== before) void keep();
    },
    start: auto.start,
    stop: auto.stop,
  };
}

/** One escaped line for the log. */
export function changeText({ from, to, origin, force, step, by }: StageChange): string {
  if (origin === 'peers' || origin === 'default') return `stage ${to}: ${by}`;
  const way = STAGE_INDEX[to] > STAGE_INDEX[from] ? 'up' : 'down';
  const forced = force ? ', forced' : '';
  const said = step === undefined ? '' : `; readiness: ${step.readiness}`;
  const against = step === undefined || step.againstTotal === 0 ? '' : ` (${describeStep(step)})`;
  return `stage changed from ${from} ${way} to ${to} by ${by}${forced}${said}${against}`;
}

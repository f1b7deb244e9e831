/**
 * The stage of a fence and whatever changes it. Every change goes through the same checks (stage-guard.ts), one at a time, and is answered once
 * every thread decides by it.
 */
import { STAGE_INDEX, type Stage } from '../policy/stage.ts';
import { type Clock, every } from '../process/clock.ts';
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
  stageAbove,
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
  /** How long a step must stay safe before auto takes it, ms. It depends on what is known of the ring. */
  settleMs(): number;
  /** From 0 to 1. It delays steps, so that fences that become ready together do not step together. */
  random(): number;
  /** Asked each time, because a reload changes it. */
  bounds(): StageBounds;
  step(stage: Stage): Step;
  /** Whether the app is known to be a ring of one, which has no peers to take a stage from. Default: never. */
  isAlone?(): boolean;
  /** Whether the elected gateway takes the steps of auto. Default: never. */
  isLed?(): boolean;
  /** The command that takes the step with the whole ring, if auto must not take it alone. Default: it may. */
  commandInstead?(to: Stage): string | undefined;
  /** Asks the other members' fences again, because one of them may just have stepped the other way. Ends within a bounded time. */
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
  /** Whether auto has advanced as a ring of one since the start, and no peer's fence has told its stage since. */
  advancedAlone(): boolean;
  setAuto(on: boolean): void;
  /** Lets auto work from now on. */
  start(): void;
  stop(): void;
}

const BUSY_WHY = 'another change of the stage is under way: ask again';
const HELD_WHY = 'an operator took this fence down, and only an operator advances it';

export function createStageMachine(options: StageMachineOptions): OwnedStageMachine {
  const { clock } = options;
  let { stage, origin } = options.start;
  let { starting } = options;
  let sinceMs = clock.now();
  let busy = false;
  let advancedAlone = false;
  const waitsForPeers = () => starting && options.isAlone?.() !== true;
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
      if (!isNamed) return { step: undefined, refused: no(STARTING_WHY, false) };
      const never = impossible(wanted.stage, options.bounds());
      // With force, the answer still says which members the step cuts off.
      const step = wanted.force ? options.step(wanted.stage) : undefined;
      return { step, refused: never === undefined ? undefined : no(never, true) };
    }
    const step = options.step(wanted.stage);
    const refusal = refusalOf(stage, wanted, step, options.bounds());
    return { step, refused: refusal === undefined ? undefined : no(refusal.why, refusal.final, step) };
  };

  const needsRefresh = (wanted: StageRequest) =>
    !wanted.force && !wanted.isRefreshed && wanted.origin !== 'ring' && !starting && wanted.stage !== stage;

  const request = async (wanted: StageRequest): Promise<StageAnswer> => {
    const from = stage;
    const to = wanted.stage;
    if (!busy && !starting && to === from) {
      if (wanted.origin === 'api' && wanted.force) {
        auto.noteHand(from, to);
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
      ({ step, refused } = weigh(wanted));
    }
    if (refused !== undefined) return refused;
    // A stage that the configuration names ends a hold too, or it would come back with the next step down.
    if (wanted.origin === 'api' || (wanted.origin === 'config' && STAGE_INDEX[to] > STAGE_INDEX[from]))
      auto.noteHand(from, to);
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
    mayLook: () => !busy && !waitsForPeers(),
    isLed: () => options.isLed?.() ?? false,
    commandInstead: (to) => options.commandInstead?.(to),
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
    waitsFor: auto.waitsFor,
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
    setAuto(on) {
      const before = auto.heldFrom();
      auto.set(on);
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

/** How often auto judges the next step, ms. */
export const LOOK_INTERVAL_MS = 1_000;

/** After a longer pause between two judgements, ms, nobody knows whether the step was safe all the time. */
export const LOOK_GAP_MAX_MS = 10_000;

/** What auto waits for is logged at most this often, ms, because members come and go. */
export const SAY_INTERVAL_MS = 10_000;

interface AutoOptions {
  readonly clock: Clock;
  readonly on: boolean;
  /** From before the restart. */
  readonly heldFrom: Stage | undefined;
  settleMs(): number;
  random(): number;
  stage(): Stage;
  /** False while the stage is changing or not known. */
  mayLook(): boolean;
  isLed(): boolean;
  commandInstead(to: Stage): string | undefined;
  bounds(): StageBounds;
  step(stage: Stage): Step;
  advance(to: Stage): Promise<StageAnswer>;
  onWaits(text: string | undefined): void;
}

interface Auto {
  on(): boolean;
  heldFrom(): Stage | undefined;
  set(on: boolean): void;
  waitsFor(): string | undefined;
  /**
   * Notes that an operator set the stage. Auto does not undo a step down, nor leave the lowest stage if the fence was forced there, until an operator
   * advances the fence.
   */
  noteHand(from: Stage, to: Stage): void;
  start(): void;
  stop(): void;
}

/** What auto waits for. It is logged when `key` changes. */
interface Finding {
  readonly key: string;
  readonly text: string | undefined;
}

const NOTHING: Finding = { key: '', text: undefined };

/** Auto advances one step at a time, once the next step has been safe for long enough. Otherwise it waits, and says for what. */
function createAuto(options: AutoOptions): Auto {
  const { clock } = options;
  let { on } = options;
  /** Set while auto must not advance: the stage from which an operator stepped down, or the lowest stage if the fence was forced to it. */
  let { heldFrom } = options;
  /** Since when the next step has been safe without a break, and the random factor on how long that must last. */
  let safe: { readonly to: Stage; readonly sinceMs: number; readonly factor: number } | undefined;
  let waitMs = 0;
  let lookedMs = Number.NEGATIVE_INFINITY;
  let found = NOTHING;
  let said = NOTHING;
  let saidMs = Number.NEGATIVE_INFINITY;
  let cancel: (() => void) | undefined;

  const lowest = (): Stage => nearestPossible('observe', options.bounds());

  const look = (nowMs: number): Finding => {
    const gap = nowMs - lookedMs > LOOK_GAP_MAX_MS;
    lookedMs = nowMs;
    const to = stageAbove(options.stage());
    const before = gap ? undefined : safe;
    safe = undefined;
    if (!on || to === undefined) return NOTHING;
    const never = impossible(to, options.bounds());
    if (never !== undefined) return { key: `${to} never`, text: never };
    if (heldFrom !== undefined) {
      const what = heldFrom === lowest() ? `forced to ${heldFrom}` : `taken down from ${heldFrom}`;
      const text = `${to}: this fence was ${what} by hand, and auto does not undo that; advance it by hand to resume`;
      return { key: `${to} held`, text };
    }
    const step = options.step(to);
    if (step.readiness !== 'safe') return { key: keyOf(step), text: waitText(step) };
    if (options.isLed())
      return { key: `${to} led`, text: `${to}: safe here; the whole ring advances once it is safe on every node` };
    const command = options.commandInstead(to);
    if (command !== undefined) {
      const text = `${to}: safe, but the ring has merged, so its fences must advance together: run ${command}`;
      return { key: `${to} merged`, text };
    }
    safe = before?.to === to ? before : { to, sinceMs: nowMs, factor: 1 + options.random() / 2 };
    waitMs = Math.round(options.settleMs() * safe.factor);
    const text = `${to}: safe; auto advances once it has stayed safe for ${Math.ceil(waitMs / 1000)} s`;
    return { key: `${to} safe`, text };
  };

  const say = (nowMs: number) => {
    if (found.key === said.key || nowMs - saidMs < SAY_INTERVAL_MS) return;
    said = found;
    saidMs = nowMs;
    options.onWaits(found.text);
  };

  const tick = () => {
    if (!options.mayLook()) {
      safe = undefined;
      return;
    }
    const nowMs = clock.now();
    found = look(nowMs);
    say(nowMs);
    if (safe === undefined || nowMs - safe.sinceMs < waitMs) return;
    const { to } = safe;
    safe = undefined;
    void options.advance(to);
  };

  return {
    on: () => on,
    // A configuration may have put the fence at the last stage, from which no operator could advance it.
    heldFrom: () => (options.stage() === 'enforce' ? undefined : heldFrom),
    set(wanted) {
      if (wanted && !on) heldFrom = undefined;
      on = wanted;
      safe = undefined;
    },
    waitsFor: () => (on ? found.text : undefined),
    noteHand(from, to) {
      if (to !== from) heldFrom = STAGE_INDEX[to] < STAGE_INDEX[from] ? from : undefined;
      else if (to === lowest()) heldFrom ??= from;
    },
    start() {
      cancel ??= every(clock, LOOK_INTERVAL_MS, tick);
    },
    stop() {
      cancel?.();
      cancel = undefined;
    },
  };
}

/** The objections without their figures, which change by themselves. */
function keyOf({ to, readiness, against }: Step): string {
  const who = against.map(({ code, name, address }) => JSON.stringify([code, name, address])).sort();
  return `${to} ${readiness} ${who.join()}`;
}

function waitText(step: Step): string {
  const what = step.readiness === 'unsafe' ? 'not safe' : 'not known to be safe';
  const line = describeStep(step);
  return `${step.to}: ${what}${line === '' ? '' : `: ${line}`}`;
}

/**
 * Automatic stage changes of one fence. With `stage: auto` it advances towards `enforce`. While there is no leader, it
 * also moves towards its ring's target stage.
 */

import { type Clock, every } from '../../base/process/clock.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import type { Step } from './readiness/readiness.ts';
import { type Settling, settle } from './settling.ts';
import {
  describeStep,
  impossible,
  nearestPossible,
  type StageAnswer,
  type StageBounds,
  stageAbove,
  stageBelow,
  verdictText,
} from './stage-guard.ts';

/** How often auto evaluates the next step. */
export const LOOK_INTERVAL_MS = 1_000;

/**
 * The minimum time between two log lines about what auto is waiting for. The reason changes often as members come and
 * go.
 */
export const SAY_INTERVAL_MS = 10_000;

interface AutoOptions {
  readonly clock: Clock;
  readonly on: boolean;
  /**
   * While a manual step down is in effect, returns the stage that the fence had before that command. Auto does not
   * advance the fence during that time.
   */
  heldFrom(): Stage | undefined;
  settleMs(): number;
  random(): number;
  stage(): Stage;
  /** The target stage, which the fence moves towards while auto is off. */
  goal(): Stage | undefined;
  /** Whether the next step can be evaluated. False while the stage is changing or unknown. */
  mayLook(): boolean;
  isLed(): boolean;
  whyNotAlone(to: Stage): string | undefined;
  bounds(): StageBounds;
  step(stage: Stage): Step;
  advance(to: Stage): Promise<StageAnswer>;
  onWaits(text: string | undefined): void;
}

export interface Auto {
  on(): boolean;
  set(on: boolean): void;
  waitsFor(): string | undefined;
  start(): void;
  stop(): void;
}

/** The reason why auto is waiting. It is logged when `key` changes. */
interface Finding {
  readonly key: string;
  readonly text: string | undefined;
}

const NOTHING: Finding = { key: '', text: undefined };

/**
 * Creates the loop that changes the stage one step at a time, towards `enforce` or the target stage. It takes a step
 * once that step has stayed safe for long enough, and otherwise reports what it is waiting for.
 */
export function createAuto(options: AutoOptions): Auto {
  const { clock } = options;
  let { on } = options;
  let safe: Settling | undefined;
  /** Jitter: a random factor applied to the time for which the step must stay safe. */
  let factor = 1;
  let waitMs = 0;
  let found = NOTHING;
  /** The stage at which `found` was evaluated. */
  let foundAt: Stage | undefined;
  let said = NOTHING;
  let saidMs = Number.NEGATIVE_INFINITY;
  let cancel: (() => void) | undefined;

  const lowest = (): Stage => nearestPossible('observe', options.bounds());

  const nextStage = (): Stage | undefined => {
    const [stage, goal] = [options.stage(), on ? 'enforce' : options.goal()];
    if (goal === undefined || goal === stage) return undefined;
    if (isBelow(stage, goal)) return stageAbove(stage);
    return options.isLed() || stage === lowest() ? undefined : stageBelow(stage);
  };

  const look = (nowMs: number): Finding => {
    const to = nextStage();
    const before = safe;
    safe = undefined;
    if (to === undefined) return NOTHING;
    const isUp = isBelow(options.stage(), to);
    const never = impossible(to, options.bounds());
    if (never !== undefined) return { key: `${to} never`, text: never };
    const heldFrom = options.heldFrom();
    if (isUp && heldFrom !== undefined) {
      const what =
        heldFrom === lowest()
          ? `forced to ${heldFrom}`
          : `lowered ${heldFrom === options.stage() ? 'to' : 'from'} ${heldFrom}`;
      const text = `${to}: this fence was manually ${what}, so auto is paused; advance it manually to resume`;
      return { key: `${to} held`, text };
    }
    const step = options.step(to);
    if (step.readiness !== 'safe') return { key: keyOf(step), text: objectionsText(step) };
    if (options.isLed())
      return { key: `${to} led`, text: `${to}: safe here; the whole ring advances once it is safe on every node` };
    const why = isUp ? options.whyNotAlone(to) : undefined;
    if (why !== undefined) return { key: why, text: `${to}: safe, but ${why}` };
    if (before?.to !== to) factor = 1 + options.random() / 2;
    safe = settle(before, to, nowMs);
    waitMs = Math.round(options.settleMs() * factor);
    const text = `${to}: safe; ${isUp ? 'auto advances' : 'the fence lowers its stage'} once it has stayed safe for ${Math.ceil(waitMs / 1000)} s`;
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
    foundAt = options.stage();
    say(nowMs);
    if (safe === undefined || safe.safeMs < waitMs) return;
    const { to } = safe;
    safe = undefined;
    void options.advance(to);
  };

  return {
    on: () => on,
    set(wanted) {
      on = wanted;
      safe = undefined;
    },
    waitsFor() {
      if (!on && options.goal() === undefined) return undefined;
      if (foundAt === undefined || foundAt === options.stage()) return found.text;
      const to = nextStage();
      return to && `${to}: the stage has just changed, so the next one has not been checked yet`;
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

/** Returns a key for the step's objections. It omits their texts, whose counts and ages change constantly. */
function keyOf({ to, readiness, against }: Step): string {
  const who = against.map(({ code, name, address }) => JSON.stringify([code, name, address])).sort();
  return `${to} ${readiness} ${who.join()}`;
}

function objectionsText(step: Step): string {
  const line = describeStep(step);
  return `${step.to}: ${verdictText(step)}${line === '' ? '' : `: ${line}`}`;
}

/**
 * Changes the stage of one fence automatically ("auto"). With `stage: auto`, the fence advances towards `enforce`.
 * Otherwise it moves towards the stage that is configured for its ring, if there is one. While the gateways have a
 * leader, the leader changes the stage for the whole ring, and this code only reports what the fence is waiting for.
 */

import { type Clock, every } from '../../base/process/clock.ts';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import type { Step } from './readiness/readiness.ts';
import { recordSafeCheck, type Settling } from './settling.ts';
import {
  describeStep,
  nearestPossible,
  type StageAnswer,
  type StageBounds,
  stageAbove,
  stageBelow,
  verdictText,
  whyImpossible,
} from './stage-guard.ts';

export const AUTO_CHECK_INTERVAL_MS = 1_000;

/**
 * The minimum time between two log lines that say why the automatic stage change is waiting. The reason changes often
 * as members come and go.
 */
export const LOG_INTERVAL_MS = 10_000;

interface AutoOptions {
  readonly clock: Clock;
  readonly on: boolean;
  /**
   * Returns the stage that the fence had before a user lowered it with `ringfence stage`, or undefined if no such
   * command is in effect. A fence does not advance automatically after a user has lowered its stage.
   */
  loweredFrom(): Stage | undefined;
  settleMs(): number;
  random(): number;
  stage(): Stage;
  /** The target stage. The fence moves towards it unless `stage: auto` is in effect. */
  goal(): Stage | undefined;
  /** Whether the fence can evaluate the next stage change. False while the stage is changing or unknown. */
  canEvaluate(): boolean;
  hasLeader(): boolean;
  whyManualStepNeeded(to: Stage): string | undefined;
  bounds(): StageBounds;
  step(stage: Stage): Step;
  advance(to: Stage): Promise<StageAnswer>;
  onWaitReason(text: string | undefined): void;
}

export interface Auto {
  on(): boolean;
  set(on: boolean): void;
  waitsFor(): string | undefined;
  start(): void;
  stop(): void;
}

/** The reason why the automatic stage change is waiting. The reason is logged when `key` changes. */
interface WaitReason {
  readonly key: string;
  readonly text: string | undefined;
}

const NOT_WAITING: WaitReason = { key: '', text: undefined };

/** Takes one step at a time, once it has stayed safe for long enough, and otherwise reports what it waits for. */
export function createAuto(options: AutoOptions): Auto {
  const { clock } = options;
  let { on } = options;
  let settling: Settling | undefined;
  /** Adds jitter to the time for which a stage change must stay safe. */
  let factor = 1;
  let waitMs = 0;
  let waitReason = NOT_WAITING;
  let evaluatedAtStage: Stage | undefined;
  let loggedReason = NOT_WAITING;
  let loggedMs = Number.NEGATIVE_INFINITY;
  let cancel: (() => void) | undefined;

  const lowest = (): Stage => nearestPossible('observe', options.bounds());

  const nextStage = (): Stage | undefined => {
    const stage = options.stage();
    const goal = on ? 'enforce' : options.goal();
    if (goal === undefined || goal === stage) return undefined;
    if (isBelow(stage, goal)) return stageAbove(stage);
    return options.hasLeader() || stage === lowest() ? undefined : stageBelow(stage);
  };

  const evaluateNextStep = (nowMs: number): WaitReason => {
    const to = nextStage();
    const before = settling;
    settling = undefined;
    if (to === undefined) return NOT_WAITING;
    const isUp = isBelow(options.stage(), to);
    const never = whyImpossible(to, options.bounds());
    if (never !== undefined) return { key: `${to} never`, text: never };
    const loweredFrom = options.loweredFrom();
    if (isUp && loweredFrom !== undefined) {
      const what =
        loweredFrom === lowest()
          ? `forced to ${loweredFrom}`
          : `lowered ${loweredFrom === options.stage() ? 'to' : 'from'} ${loweredFrom}`;
      const text = `${to}: this fence was manually ${what}, so it no longer advances automatically; advance it manually to resume`;
      return { key: `${to} held`, text };
    }
    const step = options.step(to);
    if (step.readiness !== 'safe') return { key: keyOf(step), text: objectionsText(step) };
    if (options.hasLeader())
      return { key: `${to} led`, text: `${to}: safe here; the whole ring advances once it is safe on every node` };
    const why = isUp ? options.whyManualStepNeeded(to) : undefined;
    if (why !== undefined) return { key: why, text: `${to}: safe, but ${why}` };
    if (before?.to !== to) factor = 1 + options.random() / 2;
    settling = recordSafeCheck(before, to, nowMs);
    waitMs = Math.round(options.settleMs() * factor);
    const text = `${to}: safe; the fence ${isUp ? 'advances' : 'lowers its stage'} once the change has stayed safe for ${Math.ceil(waitMs / 1000)} s`;
    return { key: `${to} safe`, text };
  };

  const logWaitReason = (nowMs: number) => {
    if (waitReason.key === loggedReason.key || nowMs - loggedMs < LOG_INTERVAL_MS) return;
    loggedReason = waitReason;
    loggedMs = nowMs;
    options.onWaitReason(waitReason.text);
  };

  const tick = () => {
    if (!options.canEvaluate()) {
      settling = undefined;
      return;
    }
    const nowMs = clock.now();
    waitReason = evaluateNextStep(nowMs);
    evaluatedAtStage = options.stage();
    logWaitReason(nowMs);
    if (settling === undefined || settling.safeMs < waitMs) return;
    const { to } = settling;
    settling = undefined;
    void options.advance(to);
  };

  return {
    on: () => on,
    set(wanted) {
      on = wanted;
      settling = undefined;
    },
    waitsFor() {
      if (!on && options.goal() === undefined) return undefined;
      if (evaluatedAtStage === undefined || evaluatedAtStage === options.stage()) return waitReason.text;
      const to = nextStage();
      return to && `${to}: the stage has just changed, so the next one has not been checked yet`;
    },
    start() {
      cancel ??= every(clock, AUTO_CHECK_INTERVAL_MS, tick);
    },
    stop() {
      cancel?.();
      cancel = undefined;
    },
  };
}

/**
 * Returns a key that identifies the problems that block a stage change. The key omits the descriptions of the problems,
 * because they contain counts and ages that change constantly.
 */
function keyOf({ to, readiness, against }: Step): string {
  const who = against.map(({ code, name, address }) => JSON.stringify([code, name, address])).sort();
  return `${to} ${readiness} ${who.join()}`;
}

function objectionsText(step: Step): string {
  const line = describeStep(step);
  return `${step.to}: ${verdictText(step)}${line === '' ? '' : `: ${line}`}`;
}

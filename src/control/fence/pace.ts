/** How many members a fence asks, and how often: a few at rest, and all of them while a step waits for fresh answers. */

import type { Stage } from '../../core/policy/stage.ts';
import { answerLifeMs } from '../adoption/readiness/situation.ts';
import { impossible, type StageBounds, stageAbove } from '../adoption/stage-guard.ts';

/** While no higher stage is possible, no step waits for the members' answers, and a round takes this many times as long. */
const NO_STEP_FACTOR = 6;

/** The members that are asked within one `probeInterval`: at rest, and at most. A larger ring takes longer instead of more CPU. */
export const MEMBERS_PER_INTERVAL = { atRest: 2, max: 1_000 } as const;

/** For how many rounds all members are asked after a request for a step, so that a second request finds their answers fresh. */
export const REQUEST_ROUNDS = 12;

/** A step that the elected gateway wants may be blocked on another node for days. After the first `period`, all are asked only for the part `asking` of each, ms. */
export const WAITING_MS = { period: 20 * 60_000, asking: 2 * 60_000 } as const;

/** How long a round of a fence at `stage` among `members` takes, ms. `bounds` are the stages that it can be at. */
export function askIntervalMs(probeIntervalMs: number, stage: Stage, bounds: StageBounds, members = 0): number {
  const next = stageAbove(stage);
  const hasStep = next !== undefined && impossible(next, bounds) === undefined;
  return probeIntervalMs * Math.max(hasStep ? 1 : NO_STEP_FACTOR, members / MEMBERS_PER_INTERVAL.max);
}

export interface PaceSources {
  /** As in the fence's settings. */
  readonly probeIntervalMs: number;
  readonly settleMs: number;
  /** Ms since the epoch. */
  now(): number;
  stage(): Stage;
  bounds(): StageBounds;
  members(): number;
  /** Whether the elected gateway wants the next step, and the last answers have nothing against it. */
  isStepAwaited(): boolean;
}

export class Pace {
  readonly #sources: PaceSources;
  #request: { readonly from: Stage; readonly untilMs: number } | undefined;
  /** For how long in all the step from this stage has been awaited, so that a ring with many restarts does not begin anew each time. */
  #awaited: { readonly from: Stage; readonly totalMs: number; readonly lookedMs: number } | undefined;

  constructor(sources: PaceSources) {
    this.#sources = sources;
  }

  readonly intervalMs = (): number => {
    const { probeIntervalMs, stage, bounds, members } = this.#sources;
    return askIntervalMs(probeIntervalMs, stage(), bounds(), members());
  };

  /** How long an answer counts, ms. At rest each member has had its next turn by then. A step needs younger ones. */
  readonly keptMs = (): number =>
    answerLifeMs(this.intervalMs()) + 2 * this.#sources.members() * this.#sources.probeIntervalMs;

  /** How many members without news the round asks that begins now. */
  readonly quota = (): number =>
    this.#needsAll()
      ? Number.POSITIVE_INFINITY
      : Math.round((MEMBERS_PER_INTERVAL.atRest * this.intervalMs()) / this.#sources.probeIntervalMs);

  /** Notes that somebody has asked this fence for a step. */
  noteRequest(): void {
    const { now, stage, settleMs } = this.#sources;
    // After a refusal, auto waits up to one and a half times `settleMs` before it asks again.
    this.#request = { from: stage(), untilMs: now() + Math.max(REQUEST_ROUNDS * this.intervalMs(), 2 * settleMs) };
  }

  #needsAll(): boolean {
    const [nowMs, from] = [this.#sources.now(), this.#sources.stage()];
    const [isAwaited, last] = [this.#sources.isStepAwaited(), this.#awaited];
    const totalMs = last?.from === from ? last.totalMs + (isAwaited ? nowMs - last.lookedMs : 0) : 0;
    this.#awaited = { from, totalMs, lookedMs: nowMs };
    if (this.#request?.from === from && nowMs < this.#request.untilMs) return true;
    // The step needs fresh answers on all nodes at once, so they all go by the time of day.
    const isTime = nowMs % WAITING_MS.period < Math.max(WAITING_MS.asking, 3 * this.intervalMs());
    return isAwaited && (isTime || totalMs < WAITING_MS.period);
  }
}

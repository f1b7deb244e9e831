/** How many members a fence asks, and how often: usually a few, and all of them while a step waits for fresh answers. */

import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { answerLifeMs } from '../adoption/readiness/situation.ts';
import { impossible, type StageMachine, stageAbove } from '../adoption/stage-guard.ts';
import type { FenceParts } from './parts.ts';

/** The members that are asked within one `probeInterval`: usually, and at most. A larger ring takes longer instead of more CPU. */
export const MEMBERS_PER_INTERVAL = { usual: 2, max: 1_000 } as const;

/** While the fence rests (rest.ts), a round begins only once in this many `probeInterval`s at most. */
export const REST_FACTOR = 3;

/** For how many rounds all members are asked after a request for a step, so that a second request finds their answers fresh. */
export const REQUEST_ROUNDS = 12;

/** A step that the elected gateway wants may be blocked on another node for days. After the first `period`, all are asked only for the part `asking` of each, ms. */
export const WAITING_MS = { period: 20 * 60_000, asking: 2 * 60_000 } as const;

/** Whether `auto` or the ring's spec wants a higher stage, which the fence can have. */
export function isAdvancing(
  { config, ring }: Pick<FenceParts, 'config' | 'ring'>,
  machine: Pick<StageMachine, 'stage' | 'auto' | 'isHeld'>,
): boolean {
  const [stage, goal] = [machine.stage(), ring.leader.goal() ?? config.goal];
  const next = stageAbove(stage);
  const wantsMore = goal === undefined ? machine.auto() : isBelow(stage, goal);
  return (
    wantsMore &&
    next !== undefined &&
    !isBelow(config.ownStage ?? next, next) &&
    !impossible(next, config) &&
    !machine.isHeld()
  );
}

export interface PaceSources {
  /** As in the fence's settings. */
  readonly probeIntervalMs: number;
  readonly settleMs: number;
  /** Ms since the epoch. */
  now(): number;
  stage(): Stage;
  members(): number;
  isResting(): boolean;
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

  /** How long a round takes, ms. */
  readonly intervalMs = (): number =>
    this.#sources.probeIntervalMs * Math.max(1, this.#sources.members() / MEMBERS_PER_INTERVAL.max);

  /** How long an answer counts, ms. At rest each member has had its next turn by then. A step needs younger ones. */
  readonly keptMs = (): number =>
    answerLifeMs(this.intervalMs()) + (REST_FACTOR + 2) * this.#sources.members() * this.#sources.probeIntervalMs;

  /** How many members without news the round asks that begins now. */
  readonly quota = (): number =>
    this.#needsAll()
      ? Number.POSITIVE_INFINITY
      : Math.round((MEMBERS_PER_INTERVAL.usual * this.intervalMs()) / this.#sources.probeIntervalMs);

  /** Whether the next round can wait, if the last one began `sinceMs` ago. */
  readonly canWait = (sinceMs: number): boolean =>
    sinceMs < REST_FACTOR * this.#sources.probeIntervalMs && this.#sources.isResting() && !this.#needsAll();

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

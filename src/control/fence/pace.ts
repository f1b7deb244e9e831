/**
 * Decides how many members a fence probes, and how often. Normally it probes a few per round, but it probes all of them
 * while a step needs fresh responses.
 */

import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { answerLifeMs } from '../adoption/readiness/situation.ts';
import { type StageMachine, stageAbove, whyImpossible } from '../adoption/stage-guard.ts';
import type { FenceParts } from './parts.ts';

/**
 * How many members are probed within one `probeInterval`: normally, and at most. In a larger ring a round takes longer,
 * instead of using more CPU.
 */
export const MEMBERS_PER_INTERVAL = { usual: 2, max: 1_000 } as const;

/** While the fence is resting (scan-throttle.ts), a round starts at most once per this many `probeInterval`s. */
export const REST_FACTOR = 3;

/**
 * For how many rounds all members are probed after a stage request, so that a retry of the request finds fresh
 * responses.
 */
export const REQUEST_ROUNDS = 12;

/**
 * Limits the probing while the leader waits to advance the ring, which another node may block for days. The fence
 * probes all members in every round only during the first `period` of that wait. After that, it does so only for the
 * first `asking` milliseconds of each period.
 */
export const WAITING_MS = { period: 20 * 60_000, asking: 2 * 60_000 } as const;

/** Whether `auto` or the ring's spec asks for a higher stage that the fence is able to enter. */
export function isAdvancing(
  { config, ring }: Pick<FenceParts, 'config' | 'ring'>,
  machine: Pick<StageMachine, 'stage' | 'auto' | 'isManuallyLowered'>,
): boolean {
  const stage = machine.stage();
  const goal = ring.leader.targetStage() ?? config.goal;
  const next = stageAbove(stage);
  const wantsMore = goal === undefined ? machine.auto() : isBelow(stage, goal);
  return (
    wantsMore &&
    next !== undefined &&
    !isBelow(config.ownStage ?? next, next) &&
    !whyImpossible(next, config) &&
    !machine.isManuallyLowered()
  );
}

export interface PaceSources {
  /** The settings limits.probeInterval and limits.settle. */
  readonly probeIntervalMs: number;
  readonly settleMs: number;
  /** The time in milliseconds since the epoch. */
  now(): number;
  stage(): Stage;
  members(): number;
  isResting(): boolean;
  /** Whether the leader wants the next step, and the cached responses show no objection to it. */
  isStepAwaited(): boolean;
}

export class Pace {
  readonly #sources: PaceSources;
  #request: { readonly from: Stage; readonly untilMs: number } | undefined;
  /**
   * The total time spent waiting for the step from this stage. Pod restarts can interrupt the wait. The total survives
   * such interruptions, so that the first `WAITING_MS.period` does not start again each time.
   */
  #awaited: { readonly from: Stage; readonly totalMs: number; readonly checkedMs: number } | undefined;

  constructor(sources: PaceSources) {
    this.#sources = sources;
  }

  /** How long one round of probes takes. */
  readonly intervalMs = (): number =>
    this.#sources.probeIntervalMs * Math.max(1, this.#sources.members() / MEMBERS_PER_INTERVAL.max);

  /**
   * How long a response stays valid. This is long enough for every member to be probed again, even while the fence is
   * resting. Taking a step requires more recent responses.
   */
  readonly responseTtlMs = (): number =>
    answerLifeMs(this.intervalMs()) + (REST_FACTOR + 2) * this.#sources.members() * this.#sources.probeIntervalMs;

  /**
   * How many members to probe in the round that starts now. A member is probed in addition to this quota if the known
   * facts about it have changed.
   */
  readonly quota = (): number =>
    this.#needsAll()
      ? Number.POSITIVE_INFINITY
      : Math.round((MEMBERS_PER_INTERVAL.usual * this.intervalMs()) / this.#sources.probeIntervalMs);

  /** Whether the next round can be postponed, given that the last one started `sinceMs` ago. */
  readonly canPostponeRound = (sinceMs: number): boolean =>
    sinceMs < REST_FACTOR * this.#sources.probeIntervalMs && this.#sources.isResting() && !this.#needsAll();

  /** Records that a stage change was requested at this fence. */
  noteRequest(): void {
    const { now, stage, settleMs } = this.#sources;
    // Keep probing all members until the request's retry. After a refusal, auto waits up to 1.5 times `settleMs` before
    // it retries.
    this.#request = { from: stage(), untilMs: now() + Math.max(REQUEST_ROUNDS * this.intervalMs(), 2 * settleMs) };
  }

  #needsAll(): boolean {
    const nowMs = this.#sources.now();
    const from = this.#sources.stage();
    const isAwaited = this.#sources.isStepAwaited();
    const last = this.#awaited;
    const totalMs = last?.from === from ? last.totalMs + (isAwaited ? nowMs - last.checkedMs : 0) : 0;
    this.#awaited = { from, totalMs, checkedMs: nowMs };
    if (this.#request?.from === from && nowMs < this.#request.untilMs) return true;
    // The step needs fresh responses on all nodes at once, so all nodes align their periods to the time of day.
    const isTime = nowMs % WAITING_MS.period < Math.max(WAITING_MS.asking, 3 * this.intervalMs());
    return isAwaited && (isTime || totalMs < WAITING_MS.period);
  }
}

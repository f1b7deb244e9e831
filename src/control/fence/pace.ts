/**
 * Decides how many members a fence probes, and how often. Normally the fence probes a few members per round. It probes
 * all of them while a stage change needs fresh responses.
 */

import { isBelow, type Stage } from '../../core/policy/stage.ts';
import { answerLifeMs } from '../adoption/readiness/situation.ts';
import { type StageMachine, stageAbove, whyImpossible } from '../adoption/stage-guard.ts';
import type { FenceParts } from './parts.ts';

/**
 * The usual and the maximum number of members that are probed within one `probeInterval`. If a ring has more than `max`
 * members, a round takes longer instead of using more CPU.
 */
export const MEMBERS_PER_INTERVAL = { usual: 2, max: 1_000 } as const;

/**
 * A fence does less work while its ring is healthy and unchanged (scan-throttle.ts). In that state, at least
 * REST_FACTOR times `probeInterval` passes between the starts of two rounds of member probes.
 */
export const REST_FACTOR = 3;

/**
 * After a stage change is requested, the fence probes all members for at least this many rounds. If the request is
 * repeated, fresh responses are then available.
 */
export const REQUEST_ROUNDS = 12;

/**
 * The leader may wait for days to advance the ring, because another node can block the change. These times limit the
 * probing during that wait. For the first 20 minutes (`period`), the fence probes all members in every round. After
 * that, it does so for only 2 minutes (`asking`) in every 20.
 */
export const WAITING_MS = { period: 20 * 60_000, asking: 2 * 60_000 } as const;

/**
 * Whether the fence should move to a higher stage, and is able to. A fence with a target stage should move if that
 * target is higher. A fence without a target should move if it is in `auto` mode.
 */
export function isAdvancing(
  { settings, ring }: Pick<FenceParts, 'settings' | 'ring'>,
  machine: Pick<StageMachine, 'stage' | 'auto' | 'isManuallyLowered'>,
): boolean {
  const config = settings.current;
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
  /**
   * Whether the leader wants to advance the ring to the next stage, and the members' cached responses to probes show no
   * obstacle.
   */
  isStepAwaited(): boolean;
}

export class Pace {
  readonly #sources: PaceSources;
  #request: { readonly from: Stage; readonly untilMs: number } | undefined;
  /**
   * The total time that the fence has waited to advance from the stage `from`. Pod restarts can interrupt the wait, but
   * do not reset the total. Otherwise the fence would probe all members for a whole `WAITING_MS.period` again after
   * each restart.
   */
  #awaited: { readonly from: Stage; readonly totalMs: number; readonly checkedMs: number } | undefined;

  constructor(sources: PaceSources) {
    this.#sources = sources;
  }

  /** How long one round of probes takes. */
  readonly intervalMs = (): number =>
    this.#sources.probeIntervalMs * Math.max(1, this.#sources.members() / MEMBERS_PER_INTERVAL.max);

  /**
   * How long a member's response to a probe stays valid. This is long enough to probe every member again, even at the
   * slower pace of a healthy ring. A stage change requires more recent responses.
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

  noteRequest(): void {
    const { now, stage, settleMs } = this.#sources;
    // The stage change may be refused, and then requested again. Keep probing all members until then. A fence in `auto`
    // mode repeats its request within 1.5 times `settleMs`.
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
    // A stage change needs fresh probe responses on all nodes at once. So derive the schedule from the wall clock,
    // which makes all nodes probe during the same minutes.
    const isTime = nowMs % WAITING_MS.period < Math.max(WAITING_MS.asking, 3 * this.intervalMs());
    return isAwaited && (isTime || totalMs < WAITING_MS.period);
  }
}

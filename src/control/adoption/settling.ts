/** How long a step has stayed safe. A fence's `auto` and the elected gateway both count by this rule. Pure. */
import type { Stage } from '../../core/policy/stage.ts';

/** After a longer pause between two looks, ms, nobody knows whether the step was safe all the time. */
export const LOOK_GAP_MAX_MS = 10_000;

export interface Settling {
  readonly to: Stage;
  /** For how long the step has been seen to be safe. */
  readonly safeMs: number;
  readonly lookedMs: number;
  /** A longer pause starts the count anew. */
  readonly pauseMaxMs: number;
}

/**
 * Counts a look that found the step safe. `before` is the result of the last look, if that found a step safe too. On a busy machine every pause may be
 * long. So after a long pause only one of twice its length starts the count anew, and no pause counts for more than LOOK_GAP_MAX_MS.
 */
export function settle(before: Settling | undefined, to: Stage, nowMs: number): Settling {
  if (before?.to !== to) return { to, safeMs: 0, lookedMs: nowMs, pauseMaxMs: LOOK_GAP_MAX_MS };
  const pauseMs = nowMs - before.lookedMs;
  if (pauseMs > before.pauseMaxMs) return { to, safeMs: 0, lookedMs: nowMs, pauseMaxMs: 2 * pauseMs };
  return { ...before, safeMs: before.safeMs + Math.min(pauseMs, LOOK_GAP_MAX_MS), lookedMs: nowMs };
}

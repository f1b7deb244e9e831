/** Measures how long a step has stayed safe. Both a fence's `auto` and the leader use it. No I/O. */
import type { Stage } from '../../core/policy/stage.ts';

/** If two checks are further apart than this, it is unknown whether the step stayed safe in between. */
export const CHECK_GAP_MAX_MS = 10_000;

export interface Settling {
  readonly to: Stage;
  /** How long the step has been observed to be safe. */
  readonly safeMs: number;
  readonly checkedMs: number;
  /** A longer gap between two checks resets `safeMs`. */
  readonly gapMaxMs: number;
}

/**
 * Records a check that found the step safe. `before` is the result of the previous check, if that also found a step
 * safe. A long gap between checks resets the safe time. On a busy machine every gap may be long, so the safe time would
 * never grow. After a long gap, therefore, only a gap of twice that length resets it. No gap adds more than
 * CHECK_GAP_MAX_MS.
 */
export function recordSafeCheck(before: Settling | undefined, to: Stage, nowMs: number): Settling {
  if (before?.to !== to) return { to, safeMs: 0, checkedMs: nowMs, gapMaxMs: CHECK_GAP_MAX_MS };
  const pauseMs = nowMs - before.checkedMs;
  if (pauseMs > before.gapMaxMs) return { to, safeMs: 0, checkedMs: nowMs, gapMaxMs: 2 * pauseMs };
  return { ...before, safeMs: before.safeMs + Math.min(pauseMs, CHECK_GAP_MAX_MS), checkedMs: nowMs };
}

/**
 * Measures how long a stage change has stayed safe. A fence in `auto` mode uses this, and so does the leader among the
 * gateways. No I/O.
 */
import type { Stage } from '../../core/policy/stage.ts';

/** If two checks are further apart than this, it is unknown whether the step stayed safe in between. */
export const CHECK_GAP_MAX_MS = 10_000;

export interface Settling {
  readonly to: Stage;
  /** How long the step has been observed to be safe. */
  readonly safeMs: number;
  readonly checkedMs: number;
  /** If the next check comes more than this long after the last one, `safeMs` restarts at 0. */
  readonly gapMaxMs: number;
}

/**
 * Records a check that found the step safe. `before` is the result of the previous check, if that check also found a
 * step safe. A long gap between checks resets the safe time, because the step may have been unsafe in between. But on a
 * busy machine every gap may be long, and the safe time would never grow. So each reset raises the tolerated gap to
 * twice the gap that caused it. A single gap adds at most CHECK_GAP_MAX_MS to the safe time.
 */
export function recordSafeCheck(before: Settling | undefined, to: Stage, nowMs: number): Settling {
  if (before?.to !== to) return { to, safeMs: 0, checkedMs: nowMs, gapMaxMs: CHECK_GAP_MAX_MS };
  const pauseMs = nowMs - before.checkedMs;
  if (pauseMs > before.gapMaxMs) return { to, safeMs: 0, checkedMs: nowMs, gapMaxMs: 2 * pauseMs };
  return { ...before, safeMs: before.safeMs + Math.min(pauseMs, CHECK_GAP_MAX_MS), checkedMs: nowMs };
}

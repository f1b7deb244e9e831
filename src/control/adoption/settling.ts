/**
 * Measures how long a planned stage change has stayed safe. The leader uses this, and so does a fence that advances its
 * stage automatically (`auto`). No I/O.
 */
import type { Stage } from '../../core/policy/stage.ts';

/** If two checks are further apart than this, it is unknown whether the stage change stayed safe in between. */
export const CHECK_GAP_MAX_MS = 10_000;

export interface Settling {
  readonly to: Stage;
  /** How long the checks have found it safe to change to the stage `to`. */
  readonly safeMs: number;
  readonly checkedMs: number;
  /** If the next check comes more than this long after the last one, `safeMs` restarts at 0. */
  readonly gapMaxMs: number;
}

/**
 * Records that a check found it safe to change to the stage `to`. `before` is what this function returned for the
 * previous check, or undefined if that check found no safe change.
 *
 * A long gap between checks resets `safeMs`, because the change may have been unsafe in between. But on a busy machine
 * every gap may be long, and `safeMs` would never grow. So each reset raises `gapMaxMs` to twice the gap that caused
 * the reset. A single gap adds at most CHECK_GAP_MAX_MS to `safeMs`.
 */
export function recordSafeCheck(before: Settling | undefined, to: Stage, nowMs: number): Settling {
  if (before?.to !== to) return { to, safeMs: 0, checkedMs: nowMs, gapMaxMs: CHECK_GAP_MAX_MS };
  const pauseMs = nowMs - before.checkedMs;
  if (pauseMs > before.gapMaxMs) return { to, safeMs: 0, checkedMs: nowMs, gapMaxMs: 2 * pauseMs };
  return { ...before, safeMs: before.safeMs + Math.min(pauseMs, CHECK_GAP_MAX_MS), checkedMs: nowMs };
}

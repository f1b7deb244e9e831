/** The status sections about the kernel fallback: when the fences were down, and from whom DSCP marks arrive. */
import type { DscpArrivals } from '../../control/adoption/readiness/marks.ts';
import { whoText } from '../../control/adoption/readiness/texts.ts';
import type { DowntimeStatus, MarksStatus } from '../../control/api/status.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { downtimeOf } from '../../control/telemetry/downtime.ts';
import { downtimeFinding, marksFinding } from '../findings/of-kernel-fallback.ts';
import { time } from './http.ts';

/**
 * The status lists the members from which no DSCP marks arrive. This is the maximum length of that list.
 * /api/v1/adoption lists all of them.
 */
const MISSING_MAX = 20;

/**
 * Returns the downtime in the last hour, or null if there was none. `note` is null once the downtime is no longer
 * reported as a finding.
 */
export function downtimeStatus(fences: readonly FenceState[]): DowntimeStatus | null {
  const away = downtimeOf(fences);
  const clock = fences[0]?.env.clock;
  if (away === undefined || clock === undefined) return null;
  const { count, ms, endMs, passed, dropped } = away;
  const note = downtimeFinding(fences)?.text ?? null;
  return {
    fences: away.fences,
    count,
    seconds: Math.round(ms) / 1_000,
    until: time(clock, endMs),
    passed,
    dropped,
    note,
  };
}

/**
 * Returns the status section about the members' DSCP marks. Returns null if marks are not used, or if nothing is known
 * about them yet. `note` describes the effect of any missing marks, and is null if there is no effect.
 */
export function marksStatus(marks: DscpArrivals | undefined, fences: number): MarksStatus | null {
  if (marks === undefined) return null;
  const { arriving, missing, losses } = marks;
  const note = marksFinding(marks, fences)?.text ?? null;
  return {
    arriving: arriving.length,
    missing: { total: missing.length, shown: missing.slice(0, MISSING_MAX).map(whoText) },
    losses,
    note,
  };
}

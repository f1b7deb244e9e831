/** What the status says about the hold, for one fence or several: when they were away, and which members' marks arrive. Keys are part of the API. */
import type { Marks } from '../../control/adoption/readiness/marks.ts';
import { whoText } from '../../control/adoption/readiness/texts.ts';
import type { FenceState } from '../../control/fence/state.ts';
import { awayOf } from '../../control/telemetry/away.ts';
import { awayFinding, marksFinding } from '../findings/of-hold.ts';
import { time } from './http.ts';

/** Members without marks that are listed; /api/v1/adoption has all. */
const MISSING_MAX = 20;

/** The absences of the last hour; null where there was none. `note` is null once they are no longer worth a sentence. */
export function awayStatus(fences: readonly FenceState[]) {
  const away = awayOf(fences);
  const clock = fences[0]?.env.clock;
  if (away === undefined || clock === undefined) return null;
  const { count, ms, endMs, passed, dropped } = away;
  const note = awayFinding(fences)?.text ?? null;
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

/** Null where marks play no part, and while nothing is known of them. `note` is null where nothing would be lost. */
export function marksStatus(marks: Marks | undefined, fences: number) {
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

/** Compares the reported signals with the members' own tables and logs, whatever has caused a problem. Pure. */

import { APP_RETRIES_WITHIN_MS } from '../../src/control/health/failure-probes.ts';
import { isInDoubt } from '../../src/report/findings/signals/signal.ts';
import { type Moment, REPORTED_WITHIN_MS, type Report } from './report-judge.ts';

/** The apps are well once they have had no problem for this long. The slowest signal takes as long to clear. */
const WELL_AFTER_MS = APP_RETRIES_WITHIN_MS + 20_000;
/** A problem must have lasted about this long before any signal may be bad, unless a foreign member has joined. */
const MOMENT_MS = 20_000;

const RING_SIGNALS = ['members', 'exchanges', 'stability', 'harm'];

export interface SignalMoment extends Pick<Moment, 'nowMs' | 'reports' | 'gatewaysUpSinceMs'> {
  /** Since when a running member has been missing from a table at every sample. Undefined while none is. */
  readonly incompleteSinceMs: number | undefined;
  /** When the apps last had a problem that had lasted for MOMENT_MS, a foreign member, or a blocked port. */
  readonly troubledMs: number;
  /** When a fault was last put into Ringfence or its sources. */
  readonly tamperedMs: number;
}

/** Whether a problem that began at `sinceMs` is more than a slow moment. */
export function hasLasted(sinceMs: number, nowMs: number): boolean {
  return nowMs - sinceMs >= MOMENT_MS;
}

/** Each fault begins with VERDICT. */
export function judgeSignals(moment: SignalMoment): readonly string[] {
  return moment.reports.flatMap((report) =>
    [...contradictionsIn(report), ...falseHealth(report, moment), ...falseProblems(report, moment)].map(
      (fault) => `VERDICT: ${report.source} ${fault}`,
    ),
  );
}

function contradictionsIn({ kind, signals = [] }: Report): readonly string[] {
  return signals.filter(isInDoubt).flatMap(({ name, state, text, since }) => {
    if (kind === 'own') return `calls the ring healthy, but ${name} is ${state}`;
    if (state === 'bad' && kind === 'no_merge_seen') return `reports no problem, but ${name} is bad`;
    return text && since ? [] : `does not say what it has seen of ${name}, and since when`;
  });
}

function falseHealth({ isHealthy }: Report, moment: SignalMoment): readonly string[] {
  const { nowMs, incompleteSinceMs, gatewaysUpSinceMs } = moment;
  if (!isHealthy || incompleteSinceMs === undefined) return [];
  const spanMs = nowMs - Math.max(incompleteSinceMs, gatewaysUpSinceMs);
  return spanMs >= REPORTED_WITHIN_MS
    ? [`reports no problem, but a member has been missing for ${spanMs / 1_000} s`]
    : [];
}

function falseProblems({ signals = [] }: Report, { nowMs, troubledMs, tamperedMs }: SignalMoment): readonly string[] {
  if (nowMs - tamperedMs < WELL_AFTER_MS) return [];
  const areAppsWell = nowMs - troubledMs >= WELL_AFTER_MS;
  return signals
    .filter(({ name, state }) => state === 'bad' && (areAppsWell || !RING_SIGNALS.includes(name)))
    .map(({ name, text }) => `reports that ${name} is bad, although nothing is wrong: ${text}`);
}

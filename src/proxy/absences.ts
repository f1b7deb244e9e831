/** Sums up a fence's recent downtime. */
import type { Absence, Absences } from './contract.ts';

/**
 * How long the record of an absence is kept. A fence reports at most one absence every three seconds (lease.ts), so
 * this duration also limits the number of records.
 */
const RECENT_MS = 60 * 60_000;

export interface RecentAbsences {
  add(absence: Absence): void;
  recent(nowMs: number): Absences;
}

export function createRecentAbsences(): RecentAbsences {
  let all: readonly Absence[] = [];
  const since = (nowMs: number) => all.filter(({ endMs }) => nowMs - endMs <= RECENT_MS);
  return {
    add(absence) {
      all = [...since(absence.endMs), absence];
    },
    recent: (nowMs) => sumAbsences(since(nowMs)),
  };
}

/**
 * Sums up the absences of one fence, given oldest first. A fence that keeps lagging reports one absence in several
 * parts, each starting where the previous one ended. Those parts count as one absence.
 */
export function sumAbsences(reports: readonly Absence[]): Absences {
  const sum = (key: 'ms' | 'passed' | 'dropped') => reports.reduce((total, one) => total + one[key], 0);
  const beginnings = reports.filter(({ endMs, ms }, i) => endMs - ms - (reports[i - 1]?.endMs ?? 0) >= 1);
  const endMs = reports.at(-1)?.endMs ?? 0;
  return { count: beginnings.length, endMs, ms: sum('ms'), passed: sum('passed'), dropped: sum('dropped') };
}

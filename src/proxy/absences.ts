/** Adds up the periods in which a fence was away and the hold, its fallback in the kernel, filtered the ring's gossip. */
import type { Absence, Absences } from './contract.ts';

/** How long an absence counts, in ms. At most one is reported every three seconds (lease.ts), which bounds how many are kept. */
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
 * Adds up the reports of one fence, given oldest first. A fence that keeps lagging reports one absence in parts, each beginning where the
 * last ended.
 */
export function sumAbsences(reports: readonly Absence[]): Absences {
  const sum = (key: 'ms' | 'passed' | 'dropped') => reports.reduce((total, one) => total + one[key], 0);
  const beginnings = reports.filter(({ endMs, ms }, i) => endMs - ms - (reports[i - 1]?.endMs ?? 0) >= 1);
  const endMs = reports.at(-1)?.endMs ?? 0;
  return { count: beginnings.length, endMs, ms: sum('ms'), passed: sum('passed'), dropped: sum('dropped') };
}

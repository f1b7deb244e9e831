/** Adds up and words the times in which a fence was away and the kernel held its ring. */
import type { Absence, Absences } from './engine.ts';

/** How long an absence counts, ms. At most one is reported every three seconds (lease.ts), which bounds how many are kept. */
const RECENT_MS = 60 * 60_000;

export interface AbsenceLog {
  add(absence: Absence): void;
  recent(nowMs: number): Absences;
}

export function createAbsenceLog(): AbsenceLog {
  let all: readonly Absence[] = [];
  const since = (nowMs: number) => all.filter(({ endMs }) => nowMs - endMs <= RECENT_MS);
  return {
    add(absence) {
      all = [...since(absence.endMs), absence];
    },
    recent(nowMs) {
      const recent = since(nowMs);
      const sum = (key: 'ms' | 'passed' | 'dropped') => recent.reduce((total, one) => total + one[key], 0);
      const endMs = recent.at(-1)?.endMs ?? 0;
      return { count: recent.length, endMs, ms: sum('ms'), passed: sum('passed'), dropped: sum('dropped') };
    },
  };
}

export function absenceText({ ms, passed, dropped }: Absence): string {
  const away = `the fence was down, frozen or short of CPU for ${Math.round(ms / 1_000)} s`;
  return `${away}; meanwhile the kernel passed ${passed} datagrams and connections without reading them, and dropped ${dropped}`;
}

/**
 * Delays a burst of reports to the main thread for a moment. At the start of a flood the main thread would spend as much CPU on them as the engine's
 * thread needs to get through its backlog, and a fence often has one core for both.
 */
import type { Timer, Timers } from '../../timers.ts';

/** This many reports are sent without delay in each PERIOD_MS. Further ones are sent at its end. */
export const AT_ONCE = 5;
export const PERIOD_MS = 100;

export interface PacedReports<T> {
  /** The caller bounds how many it adds in a period. */
  add(report: T): void;
  /** Sends the delayed reports, and clears the timer. */
  flush(): void;
}

export function paceReports<T>(timers: Timers, send: (report: T) => void): PacedReports<T> {
  const waiting: T[] = [];
  let period: Timer | undefined;
  let sent = 0;
  const flush = () => {
    period?.clear();
    period = undefined;
    sent = 0;
    for (const report of waiting.splice(0)) send(report);
  };
  return {
    add(report) {
      period ??= timers.set(PERIOD_MS, flush);
      if (sent++ < AT_ONCE) send(report);
      else waiting.push(report);
    },
    flush,
  };
}

/**
 * Briefly delays a burst of rejection reports to the main thread. At the start of a flood, the engine thread needs CPU
 * to clear its backlog. The main thread would need a similar amount of CPU to handle the reports, and the two threads
 * often share one core.
 */
import type { Timer, Timers } from '../../timers.ts';

/** In each PERIOD_MS, this many reports are sent immediately, and the rest at its end. */
export const AT_ONCE = 5;
export const PERIOD_MS = 100;

export interface PacedReports<T> {
  /** Sends or queues a report. The caller must limit how many it adds per period. */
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

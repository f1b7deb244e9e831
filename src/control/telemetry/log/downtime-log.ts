/** Logs fence downtime, with one line for all fences that report it at about the same time. */
import type { Clock } from '../../../base/process/clock.ts';
import { sumAbsences } from '../../../proxy/absences.ts';
import type { Absence } from '../../../proxy/contract.ts';
import { downtimeText, mergeDowntime } from '../downtime.ts';
import type { Log } from './log.ts';

/**
 * A restarted gateway starts its fences one after another. So the log line is delayed until no fence has reported for
 * `quiet` milliseconds, but by no more than `max` milliseconds.
 */
export const GATHER_MS = { quiet: 2_000, max: 30_000 } as const;
/**
 * Downtime of at least this length is logged as a warning. A fence that keeps failing to renew its lease in the kernel
 * reports its downtime every REPORT_EVERY_MS (lease.ts). This value equals REPORT_EVERY_MS, so those reports are logged
 * as warnings.
 */
export const WARN_FROM_MS = 10_000;

/** Returns the function that a fence calls to report its downtime. */
export function createDowntimeLog(
  log: Pick<Log, 'info' | 'warn'>,
  clock: Clock,
): (fence: string, absence: Absence) => void {
  const reports = new Map<string, Absence[]>();
  let firstMs = 0;
  let cancel = () => {};
  const write = () => {
    const [fence] = reports.keys();
    const downtime = mergeDowntime([...reports.values()].map(sumAbsences));
    reports.clear();
    if (downtime === undefined) return;
    const { fences, ms, passed, dropped } = downtime;
    const who = fences === 1 ? { fence } : { fences };
    const fields = { ...who, code: 'fence_was_away', seconds: Math.round(ms) / 1_000, passed, dropped };
    log[ms >= WARN_FROM_MS ? 'warn' : 'info'](fields, downtimeText(downtime));
  };
  return (fence, absence) => {
    if (reports.size === 0) firstMs = clock.now();
    reports.getOrInsert(fence, []).push(absence);
    cancel();
    cancel = clock.after(Math.min(GATHER_MS.quiet, firstMs + GATHER_MS.max - clock.now()), write);
  };
}

/**
 * The kernel path (kernel-path-rules.ts) lets TCP connections between members bypass a running fence. This file keeps
 * the path open while `FenceRules.isKernelPathOpen` is set, and counts the connections that take the path.
 */
import type { HoldChannel } from './channel.ts';
import { KERNEL_PATH_MS, ORDER } from './messages.ts';

const RENEW_EVERY_MS = KERNEL_PATH_MS / 2;
/**
 * How often the kernel's count of connections that bypassed the fence is read. Each read takes 33 system calls, so it
 * is done infrequently.
 */
export const COUNT_EVERY_MS = 5_000;

/** Returns a function that the caller must call several times a second, passing whether the path should be open. */
export function driveKernelPath(
  channel: HoldChannel,
  onPassed: (connections: number) => void,
): (isWanted: boolean, nowMs: number) => void {
  /** Undefined while the path is closed. */
  let open: { renewedMs: number; countedMs: number; count: number } | undefined;

  /**
   * Reports the connections that have bypassed the fence since the kernel's counter was at `before`, and returns the
   * value to pass next time. That value is one higher than the reading, because the command that reads the counter also
   * increments it. A reading below `before` means that the rules were reinstalled, and nothing is reported.
   */
  const takeCount = (before: number): number => {
    channel.give(ORDER.countInKernel);
    const count = channel.read('count');
    if (count > before) onPassed(count - before);
    return count + 1;
  };
  return (isWanted, nowMs) => {
    if (!isWanted) {
      if (open === undefined) return;
      channel.give(ORDER.closeKernelPath);
      takeCount(open.count);
      open = undefined;
      return;
    }
    open ??= { renewedMs: Number.NEGATIVE_INFINITY, countedMs: nowMs, count: takeCount(Number.POSITIVE_INFINITY) };
    if (nowMs - open.renewedMs < RENEW_EVERY_MS) return;
    channel.give(ORDER.openKernelPath);
    open.renewedMs = nowMs;
    if (nowMs - open.countedMs < COUNT_EVERY_MS) return;
    open.count = takeCount(open.count);
    open.countedMs = nowMs;
  };
}

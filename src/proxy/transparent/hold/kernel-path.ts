/** Keeps the kernel path (kernel-path-rules.ts) open while FenceRules ask for it, and counts its connections. */
import type { HoldChannel } from './channel.ts';
import { KERNEL_PATH_MS, ORDER } from './messages.ts';

const RENEW_EVERY_MS = KERNEL_PATH_MS / 2;
/** How often the kernel's count of connections is read. Each read takes 33 system calls. */
export const COUNT_EVERY_MS = 5_000;

/** Returns a function that opens or closes the kernel path. Call it several times a second. */
export function driveKernelPath(
  channel: HoldChannel,
  onPassed: (connections: number) => void,
): (isWanted: boolean, nowMs: number) => void {
  /** Undefined while the kernel path is closed. */
  let open: { renewedMs: number; countedMs: number; count: number } | undefined;

  /**
   * Reports how many connections have bypassed the fence since the kernel's counter was at `before`. If the counter is
   * now lower, the rules were reinstalled, and nothing is reported. Returns the value to pass as `before` next time.
   * The command that reads the counter also increments it, so this value is the reading plus one.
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

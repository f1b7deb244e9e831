/** The clock of the process. It is monotonic, so a wall clock that jumps changes no wait. */

/** Passed to whatever waits, so that tests need not wait. */
export interface Clock {
  /** Milliseconds since the epoch. Never runs backwards. */
  now(): number;
  /** Calls `act` once, after `delayMs`. The returned function cancels it. The timer does not keep the process alive. */
  after(delayMs: number, act: () => void): () => void;
}

/** Milliseconds since the epoch, by the wall clock at the process's start. The same in every thread. */
export function monotonicNow(): number {
  return performance.timeOrigin + performance.now();
}

/** The longest delay of a timer of Node, ms; a longer one would fire at once. */
const TIMER_MAX_MS = 2 ** 31 - 1;

export const SYSTEM_CLOCK: Clock = {
  now: monotonicNow,
  after(delayMs, act) {
    const timer = setTimeout(act, Math.min(Math.max(delayMs, 0), TIMER_MAX_MS));
    timer.unref();
    return () => clearTimeout(timer);
  },
};

/** How early a timer of Node may fire, ms. */
const EARLY_MS = 2;

/** The time until the clock next reaches a multiple of `intervalMs`, ms. Timers that are due at such times share one wake-up. */
export function untilMultiple(clock: Pick<Clock, 'now'>, intervalMs: number): number {
  const leftMs = Math.ceil(intervalMs - (clock.now() % intervalMs));
  // A timer of Node may fire a little early, and must not be set for the same multiple again.
  return leftMs > EARLY_MS ? leftMs : leftMs + intervalMs;
}

/**
 * Calls `act` whenever the clock reaches a multiple of `intervalMs`, until the returned function is called. So a hundred fences wake the
 * process once, and not a hundred times: waking costs more than most of what they do. Calls that were missed are skipped.
 */
export function every(clock: Clock, intervalMs: number, act: () => void): () => void {
  let dueMs = 0;
  let cancel = () => {};
  const wait = () => {
    const nowMs = clock.now();
    // A timer of Node may fire a little early.
    dueMs = (Math.floor(Math.max(nowMs, dueMs) / intervalMs) + 1) * intervalMs;
    cancel = clock.after(Math.ceil(dueMs - nowMs), () => {
      wait();
      act();
    });
  };
  wait();
  return () => cancel();
}

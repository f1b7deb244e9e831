/**
 * The two clocks of the process. Durations and timers use the monotonic clock, so that adjusting the system time does
 * not affect them. Timestamps that are displayed, stored or compared with another machine's use the wall clock.
 */

/** Injected into all code that waits, so that tests can use a fake clock. */
export interface Clock {
  /** Monotonic time in milliseconds. It starts at the wall clock's time, but does not follow later adjustments. */
  now(): number;
  /** Wall clock time in milliseconds since the epoch. It can jump in either direction when NTP adjusts it. */
  wallNow(): number;
  /** Calls `act` once, after `delayMs`. The returned function cancels it. The timer does not keep the process alive. */
  after(delayMs: number, act: () => void): () => void;
}

/** Returns monotonic milliseconds since the epoch, based on the wall clock at startup. All threads share this base. */
export function monotonicNow(): number {
  return performance.timeOrigin + performance.now();
}

/** The longest delay that a Node.js timer supports. A timer with a longer delay fires immediately. */
const TIMER_MAX_MS = 2 ** 31 - 1;

export const SYSTEM_CLOCK: Clock = {
  now: monotonicNow,
  wallNow: () => Date.now(),
  after(delayMs, act) {
    const timer = setTimeout(act, Math.min(Math.max(delayMs, 0), TIMER_MAX_MS));
    timer.unref();
    return () => clearTimeout(timer);
  },
};

/**
 * Returns how far the wall clock is ahead of the monotonic clock, rounded to whole seconds. The two clocks cannot be
 * read at the same instant. Without rounding, converting the same timestamp twice would give different results.
 */
export function wallAheadMs(clock: Pick<Clock, 'now' | 'wallNow'>): number {
  return Math.round((clock.wallNow() - clock.now()) / 1_000) * 1_000;
}

/** Converts a `clock.now()` timestamp to wall clock time, using the current offset. 0 means "never" and stays 0. */
export function wallTime(clock: Clock, ms: number): number {
  return ms === 0 ? 0 : ms + wallAheadMs(clock);
}

/** Like `AbortSignal.timeout`, but on `clock`. */
export function timeoutSignal(clock: Clock, delayMs: number): AbortSignal {
  const controller = new AbortController();
  clock.after(delayMs, () =>
    controller.abort(new DOMException('The operation was aborted due to timeout', 'TimeoutError')),
  );
  return controller.signal;
}

export function sleep(clock: Clock, delayMs: number): Promise<void> {
  return new Promise((resolve) => clock.after(delayMs, resolve));
}

/** Resolves to the result of `work`, or to undefined if it takes longer than `delayMs`. */
export async function within<T>(clock: Clock, delayMs: number, work: Promise<T>): Promise<T | undefined> {
  const late = Promise.withResolvers<undefined>();
  const cancel = clock.after(delayMs, () => late.resolve(undefined));
  try {
    return await Promise.race([work, late.promise]);
  } finally {
    cancel();
  }
}

/** How early a Node.js timer may fire. */
const EARLY_MS = 2;

/**
 * Returns the milliseconds until the clock reaches the next multiple of `intervalMs`. Timers that are aligned in this
 * way share one wake-up.
 */
export function untilMultiple(clock: Pick<Clock, 'now'>, intervalMs: number): number {
  const leftMs = Math.ceil(intervalMs - (clock.now() % intervalMs));
  // A Node.js timer may fire slightly before the multiple that it was set for. If the next multiple is that close, skip
  // to the one after it, so that the timer does not fire twice.
  return leftMs > EARLY_MS ? leftMs : leftMs + intervalMs;
}

interface Ticker {
  readonly acts: Set<() => void>;
  cancel(): void;
}

/** The running timers of each clock, keyed by interval. */
const tickers = new WeakMap<Clock, Map<number, Ticker>>();

/**
 * Calls `act` whenever the clock reaches a multiple of `intervalMs`, until the returned function is called. Missed
 * calls are skipped.
 *
 * Waking the process costs more than most periodic work, so callers with the same interval share one timer. A hundred
 * fences then wake the process once instead of a hundred times.
 */
export function every(clock: Clock, intervalMs: number, act: () => void): () => void {
  const running = tickers.get(clock) ?? new Map<number, Ticker>();
  const ticker = running.get(intervalMs) ?? startTicker(clock, intervalMs);
  tickers.set(clock, running.set(intervalMs, ticker));
  const own = (): void => act();
  ticker.acts.add(own);
  return () => {
    if (!ticker.acts.delete(own) || ticker.acts.size > 0) return;
    ticker.cancel();
    running.delete(intervalMs);
  };
}

function startTicker(clock: Clock, intervalMs: number): Ticker {
  const ticker: Ticker = { acts: new Set(), cancel() {} };
  let dueMs = 0;
  const wait = () => {
    const nowMs = clock.now();
    // A Node.js timer may fire slightly early. Count from `dueMs` in that case, so that the same tick does not run
    // twice.
    dueMs = (Math.floor(Math.max(nowMs, dueMs) / intervalMs) + 1) * intervalMs;
    ticker.cancel = clock.after(Math.ceil(dueMs - nowMs), () => {
      wait();
      for (const act of [...ticker.acts]) if (ticker.acts.has(act)) act();
    });
  };
  wait();
  return ticker;
}

/**
 * The two clocks of the process. Durations and timers use the monotonic clock, so a correction of the machine's time
 * changes no wait. A time that is compared with another machine's, shown or stored uses the wall clock.
 */

/** Passed to whatever waits, so that tests need not wait. */
export interface Clock {
  /** The monotonic clock, ms. It starts at the wall clock's time, but does not follow later corrections. */
  now(): number;
  /** The machine's wall clock, ms since the epoch. It jumps in either direction when NTP corrects it. */
  wallNow(): number;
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
  wallNow: () => Date.now(),
  after(delayMs, act) {
    const timer = setTimeout(act, Math.min(Math.max(delayMs, 0), TIMER_MAX_MS));
    timer.unref();
    return () => clearTimeout(timer);
  },
};

/**
 * How far the wall clock is ahead of the monotonic one, ms. The two are not read at the same instant, so this is rounded
 * to seconds. Otherwise a converted time would differ from one call to the next.
 */
export function wallAheadMs(clock: Pick<Clock, 'now' | 'wallNow'>): number {
  return Math.round((clock.wallNow() - clock.now()) / 1_000) * 1_000;
}

/** Converts a time of `clock.now()` to the wall clock as it is set now. 0 means never, and stays 0. */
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

/** The result of `work`, or undefined if it takes longer than `delayMs`. */
export async function within<T>(clock: Clock, delayMs: number, work: Promise<T>): Promise<T | undefined> {
  let cancel = (): void => {};
  const late = new Promise<undefined>((resolve) => {
    cancel = clock.after(delayMs, () => resolve(undefined));
  });
  try {
    return await Promise.race([work, late]);
  } finally {
    cancel();
  }
}

/** How early a timer of Node may fire, ms. */
const EARLY_MS = 2;

/** The time until the clock next reaches a multiple of `intervalMs`, ms. Timers that are due at such times share one wake-up. */
export function untilMultiple(clock: Pick<Clock, 'now'>, intervalMs: number): number {
  const leftMs = Math.ceil(intervalMs - (clock.now() % intervalMs));
  // A timer of Node may fire a little early, and must not be set for the same multiple again.
  return leftMs > EARLY_MS ? leftMs : leftMs + intervalMs;
}

interface Ticker {
  readonly acts: Set<() => void>;
  cancel(): void;
}

/** The running timers of each clock, by their interval. */
const tickers = new WeakMap<Clock, Map<number, Ticker>>();

/**
 * Calls `act` whenever the clock reaches a multiple of `intervalMs`, until the returned function is called. So a hundred fences share one timer and wake the
 * process once, and not a hundred times: waking costs more than most of what they do. Calls that were missed are skipped.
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
    // A timer of Node may fire a little early.
    dueMs = (Math.floor(Math.max(nowMs, dueMs) / intervalMs) + 1) * intervalMs;
    ticker.cancel = clock.after(Math.ceil(dueMs - nowMs), () => {
      wait();
      for (const act of [...ticker.acts]) if (ticker.acts.has(act)) act();
    });
  };
  wait();
  return ticker;
}

/** Waits for SIGTERM and SIGINT. SIGHUP does not end the process. */

export interface Signals {
  /** Resolves with the next signal that was not returned yet. */
  next(): Promise<string>;
}

/** How many signals are kept while nobody waits. The first ends the process gracefully, the second at once. */
const KEPT_MAX = 2;

/**
 * Handles both signals for the rest of the process. There must be no gap, because a signal without a listener ends the process on the spot, and
 * supervisors and terminals often send two at once.
 */
export function takeSignals(): Signals {
  const kept: string[] = [];
  let waiter: ((signal: string) => void) | undefined;
  const take = (signal: string) => {
    if (waiter !== undefined) {
      waiter(signal);
      waiter = undefined;
    } else if (kept.length < KEPT_MAX) kept.push(signal);
  };
  process.on('SIGTERM', take).on('SIGINT', take);
  // SIGHUP asks for a reload (run/reload.ts). It must not end the process before that handler is installed. A changed
  // file is noticed later anyway.
  process.on('SIGHUP', () => {});
  return {
    next() {
      const signal = kept.shift();
      if (signal !== undefined) return Promise.resolve(signal);
      return new Promise((resolve) => {
        waiter = resolve;
      });
    },
  };
}

/**
 * Collects the SIGTERM and SIGINT signals that the process receives. Once `takeSignals` has installed its listeners,
 * SIGTERM, SIGINT and SIGHUP no longer terminate the process.
 */

export interface ProcessSignals {
  /** Resolves to the next signal that has not been returned yet. */
  next(): Promise<string>;
}

/**
 * How many signals are queued while no caller waits. The first starts a graceful shutdown, the second forces an exit.
 */
const KEPT_MAX = 2;

/**
 * Handles SIGTERM and SIGINT for the rest of the process's life. The listeners are never removed, because a signal
 * without a listener kills the process immediately, and supervisors and terminals often send two signals at once.
 */
export function takeSignals(): ProcessSignals {
  const kept: string[] = [];
  let waiter: ((signal: string) => void) | undefined;
  const take = (signal: string) => {
    if (waiter !== undefined) {
      waiter(signal);
      waiter = undefined;
    } else if (kept.length < KEPT_MAX) kept.push(signal);
  };
  process.on('SIGTERM', take).on('SIGINT', take);
  // SIGHUP requests a configuration reload (run/reload.ts). It must not kill the process before the reload handler is
  // installed. Ignoring an early SIGHUP is safe, because the process later detects a changed configuration file anyway.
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

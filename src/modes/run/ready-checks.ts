/**
 * Periodically checks whether each data path is ready, caches the results for /readyz and /startupz, and logs each
 * change once.
 */

import { type Clock, every, within } from '../../base/process/clock.ts';
import type { Fence } from '../../control/fence/fence.ts';
import type { Log } from '../../control/telemetry/log/log.ts';

/**
 * The period of the timer that drives the checks. Timeouts are counted in these ticks instead of by a clock, so that a
 * data path does not count as hung merely because the whole process was starved of CPU.
 */
const TICK_MS = 1_000;

/**
 * A ready fence stays ready until this many consecutive checks have failed. A failed readiness probe takes the member
 * out of service, so a single failure must not count.
 */
export const FAILURES_MAX = 3;

/**
 * A data path counts as hung if it does not respond to a check within this many timer ticks. A data path that is merely
 * short of CPU responds sooner.
 */
export const HUNG_AFTER_TICKS = 30;

/** How long `check` waits for results. Results that arrive later are still recorded. */
const CHECK_WAIT_MS = 3_000;

const POD_INITIALIZING = 'the pod is still initializing, so its app has not started';

export interface ReadyChecks {
  /**
   * Returns why the named fence was not ready at its last check. Empty if the fence was ready. Also empty for a new
   * fence that a gateway has opened since the last check.
   */
  notReady(fence: string): readonly string[];
  /**
   * Like `notReady`, but without the reasons that concern the app. Calling `stop` does not change the result, because a
   * draining fence still forwards traffic.
   */
  notForwarding(fence: string): readonly string[];
  /** Checks all data paths now. Resolves when all have responded, or after CHECK_WAIT_MS. */
  check(clock: Clock): Promise<void>;
  start(clock: Clock): void;
  /** Stops the checks. From then on, every fence is reported as not ready, with `why` as the reason. */
  stop(why: string): void;
}

type CheckedFence = Pick<Fence, 'config' | 'path'>;
type Levels = Pick<Log, 'info' | 'warn'>;

/**
 * `fences` may change over time, because a gateway's fences come and go with their pods. A ready fence is checked every
 * `readyIntervalMs`. A fence that is not ready is checked every `intervalMs`.
 */
export function createReadyChecks(
  fences: readonly CheckedFence[],
  log: Levels,
  intervalMs = TICK_MS,
  readyIntervalMs = intervalMs,
  isPodInitializing: (fence: string) => boolean = () => false,
): ReadyChecks {
  const checks = new Map<string, PathCheck>();
  const atStart = new Set(fences.map(({ config }) => config.name));
  let cancel: (() => void) | undefined;
  let ticks = 0;
  let stopReason: string | undefined;

  const unchecked = (fence: string) => (atStart.has(fence) ? ['not started yet'] : []);
  const logChange = (fence: string, reasons: readonly string[]) => {
    if (stopReason !== undefined) return;
    if (reasons.length === 0) log.info({ fence }, 'ready');
    else log.warn({ fence, reasons }, `not ready: ${reasons.join('; ')}`);
  };
  const current = (): PathCheck[] => {
    const paths = new Map(fences.map(({ config, path }) => [config.name, path]));
    for (const [name, { path }] of checks) if (paths.get(name) !== path) checks.delete(name);
    for (const [name, path] of paths) {
      if (checks.has(name)) continue;
      const onChange = (reasons: readonly string[]) => logChange(name, reasons);
      checks.set(name, new PathCheck(path, onChange, () => isPodInitializing(name)));
    }
    return [...checks.values()];
  };
  const tick = () => {
    ticks++;
    for (const check of current()) {
      const everyMs = check.ready.reasons?.length === 0 ? readyIntervalMs : intervalMs;
      check.tick(ticks % Math.ceil(everyMs / TICK_MS) === 0);
    }
  };

  return {
    notReady(fence) {
      if (stopReason !== undefined) return [stopReason];
      return checks.get(fence)?.ready.reasons ?? unchecked(fence);
    },
    notForwarding: (fence) => checks.get(fence)?.forwarding.reasons ?? unchecked(fence),
    async check(clock) {
      await within(clock, CHECK_WAIT_MS, Promise.all(current().map((check) => check.run())));
    },
    start(clock) {
      cancel ??= every(clock, TICK_MS, tick);
    },
    stop(why) {
      stopReason = why;
      cancel?.();
    },
  };
}

/** The checks of one data path. Only one runs at a time, so that they do not pile up if the path hangs. */
class PathCheck {
  readonly path: CheckedFence['path'];
  readonly ready: DebouncedCondition;
  readonly forwarding = new DebouncedCondition(() => {});
  readonly #isPodInitializing: () => boolean;
  #pending: Promise<void> | undefined;
  #pendingTicks = 0;

  constructor(
    path: CheckedFence['path'],
    onChange: (reasons: readonly string[]) => void,
    isPodInitializing: () => boolean,
  ) {
    this.path = path;
    this.#isPodInitializing = isPodInitializing;
    this.ready = new DebouncedCondition(onChange);
  }

  /**
   * Starts a check if `isDue` is true or the previous check failed. If a check is still running, counts this tick
   * towards HUNG_AFTER_TICKS instead.
   */
  tick(isDue: boolean): void {
    if (this.#pending === undefined) {
      if (isDue || this.ready.failures > 0) void this.run();
    } else if (++this.#pendingTicks === HUNG_AFTER_TICKS) {
      for (const condition of [this.ready, this.forwarding]) condition.set(['the data path is not responding']);
    }
  }

  run(): Promise<void> {
    this.#pending ??= this.path
      .notReady()
      .catch((error) => ({
        path: [`cannot determine readiness: ${error instanceof Error ? error.message : String(error)}`],
        app: [],
      }))
      .then(({ path, app }) => {
        this.#pending = undefined;
        this.#pendingTicks = 0;
        // The data path sees only a closed port, and its reason would suggest that the app is misconfigured.
        const appReasons = app.length > 0 && this.#isPodInitializing() ? [POD_INITIALIZING] : app;
        this.ready.record([...path, ...appReasons]);
        this.forwarding.record(path);
      });
    return this.#pending;
  }
}

/** Once this condition is true, it becomes false only after FAILURES_MAX consecutive failures. */
class DebouncedCondition {
  /** The reasons why the check fails. Empty while the check counts as passing, and undefined before the first check. */
  reasons: readonly string[] | undefined;
  failures = 0;
  readonly #onChange: (reasons: readonly string[]) => void;

  constructor(onChange: (reasons: readonly string[]) => void) {
    this.#onChange = onChange;
  }

  record(found: readonly string[]): void {
    const isFailure = found.length > 0 && this.reasons?.length === 0;
    if (!isFailure || ++this.failures >= FAILURES_MAX) this.set(found);
  }

  set(reasons: readonly string[]): void {
    const isChanged = this.reasons?.join() !== reasons.join();
    this.reasons = reasons;
    this.failures = 0;
    if (isChanged) this.#onChange(reasons);
  }
}

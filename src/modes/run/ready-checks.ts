/** Asks every data path now and then whether it is ready, keeps the answers for /readyz and /startupz, and logs each change once. */

import { type Clock, every, within } from '../../base/process/clock.ts';
import type { Fence } from '../../control/fence/fence.ts';
import type { Log } from '../../control/telemetry/log/log.ts';

/** Time is counted in ticks, and not by a clock: while the process gets no CPU, none passes. */
const TICK_MS = 1_000;

/** A fence that was ready stays so until this many checks in a row have failed. A probe takes its member out of service, so one miss must not count. */
export const MISSES_MAX = 3;

/** A data path that leaves a check unanswered for this many ticks hangs. One that waits for the CPU gets it sooner. */
export const SILENT_TICKS_MAX = 30;

/** How long `check` waits for answers, ms. Later ones count as well. */
const CHECK_WAIT_MS = 3_000;

export interface ReadyChecks {
  /** Why the fence of that name is not ready, as last checked; empty when it is, and for one that a gateway opened since. */
  of(fence: string): readonly string[];
  /** The same without what concerns the app. It outlasts `end`, because a fence that drains still forwards. */
  notForwarding(fence: string): readonly string[];
  /** Resolves when every path has answered, or after CHECK_WAIT_MS. */
  check(clock: Clock): Promise<void>;
  /** Checks at the interval from now on. */
  start(clock: Clock): void;
  /** Ends the checks; from then on no fence is ready, because of `why`. */
  end(why: string): void;
}

type CheckedFence = Pick<Fence, 'config' | 'path'>;
type Levels = Pick<Log, 'info' | 'warn'>;

/** `fences` may change: those of a gateway come and go with their pods. `readyIntervalMs` replaces the interval for a fence that is ready. */
export function createReadyChecks(
  fences: readonly CheckedFence[],
  log: Levels,
  intervalMs = TICK_MS,
  readyIntervalMs = intervalMs,
): ReadyChecks {
  const checks = new Map<string, PathCheck>();
  const atStart = new Set(fences.map(({ config }) => config.name));
  let cancel: (() => void) | undefined;
  let ticks = 0;
  let ended: string | undefined;

  const unchecked = (fence: string) => (atStart.has(fence) ? ['not started yet'] : []);
  const tell = (fence: string, reasons: readonly string[]) => {
    if (ended !== undefined) return;
    if (reasons.length === 0) log.info({ fence }, 'ready');
    else log.warn({ fence, reasons }, `not ready: ${reasons.join('; ')}`);
  };
  const current = (): PathCheck[] => {
    const paths = new Map(fences.map(({ config, path }) => [config.name, path]));
    for (const [name, { path }] of checks) if (paths.get(name) !== path) checks.delete(name);
    for (const [name, path] of paths) {
      if (!checks.has(name)) checks.set(name, new PathCheck(path, (reasons) => tell(name, reasons)));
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
    of(fence) {
      if (ended !== undefined) return [ended];
      return checks.get(fence)?.ready.reasons ?? unchecked(fence);
    },
    notForwarding: (fence) => checks.get(fence)?.forwarding.reasons ?? unchecked(fence),
    async check(clock) {
      await within(clock, CHECK_WAIT_MS, Promise.all(current().map((check) => check.ask())));
    },
    start(clock) {
      cancel ??= every(clock, TICK_MS, tick);
    },
    end(why) {
      ended = why;
      cancel?.();
    },
  };
}

/** The checks of one data path. One runs at a time, so that they do not pile up behind a path that hangs. */
class PathCheck {
  readonly path: CheckedFence['path'];
  readonly ready: Condition;
  readonly forwarding = new Condition(() => {});
  #asking: Promise<void> | undefined;
  #silentTicks = 0;

  constructor(path: CheckedFence['path'], onChange: (reasons: readonly string[]) => void) {
    this.path = path;
    this.ready = new Condition(onChange);
  }

  /** After a miss the path is asked again, whether that `isDue` or not. */
  tick(isDue: boolean): void {
    if (this.#asking === undefined) {
      if (isDue || this.ready.misses > 0) void this.ask();
    } else if (++this.#silentTicks === SILENT_TICKS_MAX) {
      for (const condition of [this.ready, this.forwarding]) condition.set(['the data path does not answer']);
    }
  }

  ask(): Promise<void> {
    this.#asking ??= this.path
      .notReady()
      .catch((error) => ({
        path: [`readiness cannot be told: ${error instanceof Error ? error.message : String(error)}`],
        app: [],
      }))
      .then(({ path, app }) => {
        this.#asking = undefined;
        this.#silentTicks = 0;
        this.ready.take([...path, ...app]);
        this.forwarding.take(path);
      });
    return this.#asking;
  }
}

/** Something that is checked again and again. Once it holds, it takes MISSES_MAX checks in a row to end that. */
class Condition {
  /** Why it does not hold; undefined before the first check. */
  reasons: readonly string[] | undefined;
  misses = 0;
  readonly #onChange: (reasons: readonly string[]) => void;

  constructor(onChange: (reasons: readonly string[]) => void) {
    this.#onChange = onChange;
  }

  take(found: readonly string[]): void {
    const isMiss = found.length > 0 && this.reasons?.length === 0;
    if (!isMiss || ++this.misses >= MISSES_MAX) this.set(found);
  }

  set(reasons: readonly string[]): void {
    const isChanged = this.reasons?.join() !== reasons.join();
    this.reasons = reasons;
    this.misses = 0;
    if (isChanged) this.#onChange(reasons);
  }
}

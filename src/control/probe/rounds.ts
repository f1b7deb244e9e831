/**
 * Runs a task, such as a ping, once per interval for each of many targets. One run for one target is called a visit.
 * The visits are spread over the interval, and their concurrency is limited.
 */
import type { Clock } from '../../base/process/clock.ts';
import { inLanes } from '../../base/process/lanes.ts';

/** The maximum number of targets in one round. Further targets are skipped. */
export const ROUND_TARGETS_MAX = 10_000;

/**
 * Calls of `visit` that are due within GROUP_MS of each other start together, in groups of at most GROUP_MAX. Waking an
 * idle process costs more than one call. Ten calls a second used 0.5 % of a core when they started separately, and 0.2
 * % when they started in two groups.
 */
const GROUP_MS = 500;
const GROUP_MAX = 10;

/**
 * The minimum time between calls of `visit`. If there are too many targets to handle one by one at this pace, several
 * calls start at once.
 */
const STEP_MIN_MS = 20;

/** The longest delay before `begin` is called again while there are no targets. */
const IDLE_MS = 1_000;

interface RoundsOptions<T> {
  readonly clock: Clock;
  /** Returns the time over which one round is spread. */
  intervalMs(): number;
  /** Whether the next round can wait another half interval, given that the last one started `sinceMs` ago. */
  readonly canPostponeRound?: ((sinceMs: number) => boolean) | undefined;
  readonly inFlightMax: number;
  /**
   * Returns the targets of the round that starts now. An empty array skips the round, and `begin` is called again
   * within IDLE_MS. Undefined also skips the round, and `begin` is called again after half an interval.
   */
  begin(): readonly T[] | undefined;
  /** Runs the task, such as a ping, for one target. The caller applies no timeout, so the task must have its own. */
  visit(target: T): Promise<void>;
}

interface Rounds {
  /** Starts the first round at once. */
  start(): void;
  /** Stops calling `visit`. Calls that are in progress run to completion. */
  stop(): void;
}

/**
 * Creates the loop that calls `visit` for each target once per interval. A late timer or a clock jump delays visits,
 * but never causes more than `inFlightMax` to run at once.
 */
export function createRounds<T>({
  clock,
  intervalMs,
  canPostponeRound,
  inFlightMax,
  begin,
  visit,
}: RoundsOptions<T>): Rounds {
  /** Incremented on every start and stop, so that a visit from before a stop cannot resume its round. */
  let run = 0;
  let running = false;
  let beganMs = Number.NEGATIVE_INFINITY;
  let cancel = () => {};

  const later = (delayMs: number, act: () => void) => {
    cancel();
    cancel = clock.after(delayMs, act);
  };

  const round = (): void => {
    const isWaiting = canPostponeRound?.(clock.now() - beganMs) === true;
    if (!isWaiting) beganMs = clock.now();
    const targets = isWaiting ? undefined : begin()?.slice(0, ROUND_TARGETS_MAX);
    if (targets === undefined || targets.length === 0) {
      later(targets === undefined ? intervalMs() / 2 : Math.min(intervalMs(), IDLE_MS), round);
      return;
    }
    const ours = run;
    const startedMs = clock.now();
    const roundMs = intervalMs();
    const slotMs = roundMs / targets.length;
    const group = Math.max(1, Math.min(GROUP_MAX, Math.floor(GROUP_MS / slotMs)));
    let next = 0;
    let open = 0;
    /**
     * Returns when the next call of `visit` is due. If the calls are more than GROUP_MS apart, the time is rounded up
     * to a multiple of GROUP_MS, so that all fences of the process wake up together.
     */
    const dueMs = (): number => {
      const exactMs = startedMs + next * slotMs;
      return slotMs > GROUP_MS ? Math.ceil(exactMs / GROUP_MS) * GROUP_MS : exactMs;
    };
    const step = (): void => {
      const due = Math.min(targets.length, group * (Math.floor((clock.now() - startedMs) / (group * slotMs)) + 1));
      for (; next < due && open < inFlightMax; next++) {
        open++;
        void visit(targets[next] as T)
          .catch(() => undefined)
          .then(() => {
            open--;
            if (ours === run) proceed();
          });
      }
    };
    const proceed = (): void => {
      step();
      if (next < targets.length) {
        if (open < inFlightMax) later(Math.max(STEP_MIN_MS, dueMs() - clock.now()), proceed);
      } else if (open === 0) {
        later(Math.max(0, startedMs + roundMs - clock.now()), round);
      }
    };
    proceed();
  };

  return {
    start() {
      if (running) return;
      running = true;
      run++;
      round();
    },
    stop() {
      running = false;
      run++;
      cancel();
    },
  };
}

/** Before a stage change, the fence probes the members again. This is how long it waits for the results. */
export const REFRESH_WAIT_MS = 2_000;

interface VisitOptions<T> extends Pick<RoundsOptions<T>, 'clock' | 'inFlightMax' | 'visit'> {
  readonly waitMs?: number;
}

/**
 * Calls `visit` for each target now, outside of the periodic rounds. Resolves when all calls have finished, or after
 * `waitMs`, and starts no further calls after that. Never rejects.
 */
export async function visitNow<T>(
  targets: readonly T[],
  { clock, inFlightMax, visit, waitMs = REFRESH_WAIT_MS }: VisitOptions<T>,
): Promise<void> {
  let isLate = false;
  let cancel = () => {};
  const late = new Promise<void>((resolve) => {
    cancel = clock.after(waitMs, () => {
      isLate = true;
      resolve();
    });
  });
  await Promise.race([late, inLanes(targets, inFlightMax, async (one) => isLate || visit(one).catch(() => {}))]);
  cancel();
}

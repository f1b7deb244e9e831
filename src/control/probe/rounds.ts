/** Visits many targets once an interval: spread over it, and a limited number at a time. */
import type { Clock } from '../../base/process/clock.ts';
import { inLanes } from '../../base/process/lanes.ts';

/** Targets of one round; what is beyond is left out. */
export const ROUND_TARGETS_MAX = 10_000;

/**
 * Visits that are due within this time start together, ms, but no more than GROUP_MAX. To wake an idle process costs more than a visit: ten a second took
 * 0.5 % of a core one by one, and 0.2 % in two groups.
 */
const GROUP_MS = 500;
const GROUP_MAX = 10;

/** The shortest time between visits, ms. With more targets than that allows, several start at once. */
const STEP_MIN_MS = 20;

/** The longest wait before asking for targets again while there are none, ms. */
const IDLE_MS = 1_000;

interface RoundsOptions<T> {
  readonly clock: Clock;
  /** How long a round takes at least; asked at its start. */
  intervalMs(): number;
  /** Whether the next round can wait another half interval, if the last one began `sinceMs` ago. */
  readonly canWait?: ((sinceMs: number) => boolean) | undefined;
  readonly inFlightMax: number;
  /** The targets of the round that starts now. None: there is no round, and they are asked for again soon. Undefined: again after half an interval. */
  begin(): readonly T[] | undefined;
  /** Must settle within a bound of its own. */
  visit(target: T): Promise<void>;
  /** Every visit of the round has ended. */
  end(): void;
}

interface Rounds {
  /** Starts the first round at once. */
  start(): void;
  /** Starts no further visit. Visits under way end by themselves; `end` is not called for their round. */
  stop(): void;
}

/** A late timer or a clock that jumped makes visits late, but never more than `inFlightMax` at a time. */
export function createRounds<T>({
  clock,
  intervalMs,
  canWait,
  inFlightMax,
  begin,
  visit,
  end,
}: RoundsOptions<T>): Rounds {
  /** Tells visits of a stopped run from those of the next one. */
  let run = 0;
  let running = false;
  let beganMs = Number.NEGATIVE_INFINITY;
  let cancel = () => {};

  const later = (delayMs: number, act: () => void) => {
    cancel();
    cancel = clock.after(delayMs, act);
  };

  const round = (): void => {
    const isWaiting = canWait?.(clock.now() - beganMs) === true;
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
    /** Visits that are far apart wait for a multiple of GROUP_MS, so that those of all fences of the process start together. */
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
        end();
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

/** How long a change of stage waits for the members to be asked anew, ms. */
export const REFRESH_WAIT_MS = 2_000;

interface VisitOptions<T> extends Pick<RoundsOptions<T>, 'clock' | 'inFlightMax' | 'visit'> {
  readonly waitMs?: number;
}

/** Visits the targets now, outside of the rounds. Resolves when that is done, or after `waitMs`, and then starts no further visit. Never rejects. */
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

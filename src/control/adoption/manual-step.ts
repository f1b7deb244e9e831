/**
 * The record of the last `ringfence stage` command, and the order of such records. Pure.
 *
 * Each fence has one record. A `--fleet` command gets a higher counter than every command that is known to have come
 * before it, and gateways pass its record on (modes/leader/fleet-steps.ts). Any other command keeps the counter of the
 * last `--fleet` command that its process knows, and counts as later than that one.
 */

import { isBelow, STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';

/**
 * `down` keeps the fence from advancing past its stage. `up` overrides the configured stage. `ended` has no effect of its own any
 * more. Both `up` and `ended` withdraw an earlier `down`.
 */
export const STEP_KINDS = ['down', 'up', 'ended'] as const;

export interface StepOrder {
  /** Counts the ring's `--fleet` commands. */
  readonly sequence: number;
  /**
   * When the command was given, ms since the epoch, but never before the commands that it knew. Earlier releases order
   * commands by it. Here it can only show that a command with a higher counter did not know this one.
   */
  readonly atMs: number;
}

/** A `--fleet` command, as gateways pass it on. */
export interface FleetStep extends StepOrder {
  readonly kind: (typeof STEP_KINDS)[number];
  readonly stage: Stage;
}

/** The last command, as one fence has taken it. */
export interface ManualStep extends FleetStep {
  readonly isFleet: boolean;
  /** The fence's stage before the command. */
  readonly from: Stage;
  /** The fence's configured goal at that time. The command overrides only that goal. */
  readonly goal?: Stage | undefined;
}

/** The lowest order that is not before any of `orders`. */
export function highestOrder(orders: readonly (StepOrder | undefined)[]): StepOrder {
  const known = orders.filter((order) => order !== undefined);
  return {
    sequence: Math.max(0, ...known.map(({ sequence }) => sequence)),
    atMs: Math.max(0, ...known.map(({ atMs }) => atMs)),
  };
}

/** The order of a new `--fleet` command: `proposed`, unless that is not after `last`. */
export function orderAfter(last: StepOrder, proposed: Partial<StepOrder> = {}): StepOrder {
  const above = (known: number, wanted = 0) => Math.min(Math.max(known + 1, wanted), Number.MAX_SAFE_INTEGER);
  return { sequence: above(last.sequence, proposed.sequence), atMs: above(last.atMs, proposed.atMs) };
}

/** Whether `later` was given with knowledge of `earlier`. If neither of two commands was, their order is unknown. */
export function isAfter(later: StepOrder | ManualStep, earlier: StepOrder): boolean {
  const isLocal = 'isFleet' in later && !later.isFleet;
  const isCountedLater = isLocal ? later.sequence >= earlier.sequence : later.sequence > earlier.sequence;
  return isCountedLater && later.atMs >= earlier.atMs;
}

/**
 * Whether a `--fleet` command for `stage` must be refused, because it does not know that `last` has taken the ring
 * lower. A command without a counter is from an earlier release, which cannot know.
 */
export function isOvertaken(stage: Stage, order: StepOrder, last: FleetStep | undefined): boolean {
  return order.sequence > 0 && last?.kind === 'down' && isBelow(last.stage, stage) && !isAfter(order, last);
}

/**
 * The `--fleet` command that counts. Among commands whose order is unknown a step down wins, and then the lower stage.
 * The winner takes their highest order, so that it wins wherever it is passed on.
 */
export function lastFleetStep(steps: readonly (FleetStep | undefined)[]): FleetStep | undefined {
  const known = steps.filter((step) => step !== undefined);
  const candidates = known.filter((step) => !known.some((other) => isAfter(other, step)));
  const [winner] = candidates.sort(
    (a, b) => STEP_KINDS.indexOf(a.kind) - STEP_KINDS.indexOf(b.kind) || STAGE_INDEX[a.stage] - STAGE_INDEX[b.stage],
  );
  return winner && { kind: winner.kind, stage: winner.stage, ...highestOrder(known) };
}

interface Move {
  readonly from: Stage;
  readonly to: Stage;
}

export interface Command extends Move {
  /** Whether `to` is the lowest stage that the fence can have. */
  readonly isLowest: boolean;
  readonly isFleet: boolean;
  readonly order: StepOrder;
  readonly goal: Stage | undefined;
}

/**
 * A fence's record after it has taken a command. A command for the present stage counts only if it is forced. It then
 * renews a step down, or keeps the fence at its lowest stage.
 */
export function afterCommand(own: ManualStep | undefined, command: Command): ManualStep | undefined {
  const { from, to, isLowest, isFleet, order, goal } = command;
  const taken = { stage: to, sequence: order.sequence, atMs: order.atMs, isFleet, from, goal };
  if (from !== to) return { ...taken, kind: isBelow(to, from) ? 'down' : 'up' };
  if (own?.kind === 'down') return { ...taken, kind: 'down', from: own.from };
  return isLowest ? { ...taken, kind: 'down' } : own;
}

/** A fence's record after its configuration or its peers have withdrawn a step down. That concerns this fence alone. */
export function endedLocally(stage: Stage, { sequence, atMs }: StepOrder): ManualStep {
  return { kind: 'ended', stage, sequence, atMs, isFleet: false, from: stage };
}

/** A fence's record after anything but a command has moved it. A step down remains unless the fence has passed it. */
export function afterOtherMove(own: ManualStep | undefined, { from, to }: Move): ManualStep | undefined {
  if (own === undefined || from === to) return own;
  if (own.kind !== 'down') return { ...own, kind: 'ended' };
  return isBelow(from, to) && isBelow(own.stage, to) ? endedLocally(to, own) : own;
}

/**
 * The record of a fence at `stage` that has heard of `step`, and need not move for it. A step up is never replayed: it
 * only withdraws a `--fleet` step down. A command that was given at this fence alone may be the later one, so it gives
 * way only to a step down that is at least as low.
 */
export function afterHearing(own: ManualStep | undefined, step: FleetStep, stage: Stage): ManualStep {
  const isLocalCommand = own !== undefined && !own.isFleet && own.kind !== 'ended';
  const isLowerOwn = own?.kind === 'down' && isBelow(own.stage, step.stage);
  if (isLocalCommand && (step.kind !== 'down' || isLowerOwn)) return own;
  if (own?.kind === step.kind && own.stage === step.stage) return { ...own, ...step, isFleet: true };
  return { ...step, kind: step.kind === 'down' ? 'down' : 'ended', isFleet: true, from: stage };
}

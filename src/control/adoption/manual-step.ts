/**
 * Records the last manual stage change (a `ringfence stage` command), and defines the order of these records. No I/O.
 *
 * Each fence has one record. A `--fleet` command gets a higher sequence number than every command that is known to
 * precede it. Gateways forward the records of `--fleet` commands to each other (modes/leader/fleet-steps.ts). A command
 * without `--fleet` reuses the sequence number of the last `--fleet` command that the receiving process knows of, and
 * counts as later than that `--fleet` command.
 *
 * If the order of two commands is unclear, the command that lowers the stage wins. If both lower it, the command with
 * the lower stage wins.
 */

import { isBelow, STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';

/**
 * The kinds of record. A `down` record prevents the fence from advancing past the recorded stage. An `up` record
 * overrides the configured stage. An `ended` record no longer affects the stage. Both `up` and `ended` cancel an
 * earlier `down`.
 */
export const STEP_KINDS = ['down', 'up', 'ended'] as const;

export interface StepOrder {
  /** The command's position in the sequence of the ring's `--fleet` commands. */
  readonly sequence: number;
  /**
   * When the command was issued, in milliseconds since the epoch. It is never earlier than the time of any command that
   * the issuer knew of. So if a command has a higher `sequence` than another but an earlier time, its issuer did not
   * know of the other command. Earlier Ringfence releases have no `sequence`, and order commands by this field alone.
   */
  readonly atMs: number;
}

/** A `--fleet` command, in the form in which gateways forward it. */
export interface FleetStep extends StepOrder {
  readonly kind: (typeof STEP_KINDS)[number];
  readonly stage: Stage;
}

/** The last command, as one fence applied it. */
export interface ManualStep extends FleetStep {
  readonly isFleet: boolean;
  /** The fence's stage before the command. */
  readonly from: Stage;
  /**
   * The fence's configured target stage at the time when the fence applied the command. The command overrides that
   * target stage only until the configuration specifies a different one.
   */
  readonly goal?: Stage | undefined;
}

/** Returns the highest sequence number and the latest time among `orders`. */
export function highestOrder(orders: readonly (StepOrder | undefined)[]): StepOrder {
  const known = orders.filter((order) => order !== undefined);
  return {
    sequence: Math.max(0, ...known.map(({ sequence }) => sequence)),
    atMs: Math.max(0, ...known.map(({ atMs }) => atMs)),
  };
}

/**
 * Returns the sequence number and timestamp for a new `--fleet` command. Both are at least those of `proposed`, and
 * higher than those of `last`.
 */
export function orderAfter(last: StepOrder, proposed: Partial<StepOrder> = {}): StepOrder {
  const above = (known: number, wanted = 0) => Math.min(Math.max(known + 1, wanted), Number.MAX_SAFE_INTEGER);
  return { sequence: above(last.sequence, proposed.sequence), atMs: above(last.atMs, proposed.atMs) };
}

/**
 * Whether `later` was issued with knowledge of `earlier`. If this is false in both directions, the order of the two
 * commands is unknown.
 */
export function isAfter(later: StepOrder | ManualStep, earlier: StepOrder): boolean {
  const isLocal = 'isFleet' in later && !later.isFleet;
  const isCountedLater = isLocal ? later.sequence >= earlier.sequence : later.sequence > earlier.sequence;
  return isCountedLater && later.atMs >= earlier.atMs;
}

/**
 * Whether a `--fleet` command for `stage` must be refused. That is the case if `last` lowered the ring below `stage`,
 * and the new command was issued without knowledge of `last`. Commands from earlier Ringfence releases have no sequence
 * number and cannot show such knowledge, so they are never refused.
 */
export function isSuperseded(stage: Stage, order: StepOrder, last: FleetStep | undefined): boolean {
  return order.sequence > 0 && last?.kind === 'down' && isBelow(last.stage, stage) && !isAfter(order, last);
}

/**
 * Returns the `--fleet` command that is in effect. If several commands are concurrent, a step down wins over other
 * kinds, and a lower stage breaks any tie. The result carries the highest sequence number and time of all the commands,
 * so that it also wins on every gateway that receives it.
 */
export function lastFleetStep(steps: readonly (FleetStep | undefined)[]): FleetStep | undefined {
  const known = steps.filter((step) => step !== undefined);
  const candidates = known.filter((step) => !known.some((other) => isAfter(other, step)));
  const [winner] = candidates.sort(
    (a, b) => STEP_KINDS.indexOf(a.kind) - STEP_KINDS.indexOf(b.kind) || STAGE_INDEX[a.stage] - STAGE_INDEX[b.stage],
  );
  return winner && { kind: winner.kind, stage: winner.stage, ...highestOrder(known) };
}

interface StageTransition {
  readonly from: Stage;
  readonly to: Stage;
}

export interface Command extends StageTransition {
  /** Whether `to` is the lowest stage that the fence can have. */
  readonly isLowest: boolean;
  readonly isFleet: boolean;
  readonly order: StepOrder;
  readonly goal: Stage | undefined;
}

/**
 * Returns a fence's new record of its last manual stage change, after the fence has applied a `ringfence stage`
 * command. `own` is the previous record. A command for the stage that the fence already has is recorded only if it is
 * forced. It then renews an existing step down. At the lowest stage it is recorded as a new step down, which keeps the
 * fence from advancing.
 */
export function afterCommand(own: ManualStep | undefined, command: Command): ManualStep | undefined {
  const { from, to, isLowest, isFleet, order, goal } = command;
  const taken = { stage: to, sequence: order.sequence, atMs: order.atMs, isFleet, from, goal };
  if (from !== to) return { ...taken, kind: isBelow(to, from) ? 'down' : 'up' };
  if (own?.kind === 'down') return { ...taken, kind: 'down', from: own.from };
  return isLowest ? { ...taken, kind: 'down' } : own;
}

/**
 * A fence's configuration or its peers can cancel a manual step down. This returns the fence's record after such a
 * cancellation, which affects no other fence.
 */
export function endedLocally(stage: Stage, { sequence, atMs }: StepOrder): ManualStep {
  return { kind: 'ended', stage, sequence, atMs, isFleet: false, from: stage };
}

/**
 * Returns a fence's record after a stage change that no `ringfence stage` command caused. A manual step down stays in
 * effect unless the fence has advanced past the recorded stage.
 */
export function afterOtherChange(own: ManualStep | undefined, { from, to }: StageTransition): ManualStep | undefined {
  if (own === undefined || from === to) return own;
  if (own.kind !== 'down') return { ...own, kind: 'ended' };
  return isBelow(from, to) && isBelow(own.stage, to) ? endedLocally(to, own) : own;
}

/**
 * Returns a fence's new record of its last manual stage change, after the fence learns of the `--fleet` command `step`.
 * `own` is the previous record. The fence is at `stage`, and does not need to change stage for that command. A step up
 * is never replayed: it only cancels an earlier `--fleet` step down. If `own` comes from a command without `--fleet`,
 * it may be more recent than `step`. It is therefore kept, unless `step` is a step down. If both are steps down, the
 * one with the lower stage wins.
 */
export function afterFleetStep(own: ManualStep | undefined, step: FleetStep, stage: Stage): ManualStep {
  const isLocalCommand = own !== undefined && !own.isFleet && own.kind !== 'ended';
  const isLowerOwn = own?.kind === 'down' && isBelow(own.stage, step.stage);
  if (isLocalCommand && (step.kind !== 'down' || isLowerOwn)) return own;
  if (own?.kind === step.kind && own.stage === step.stage) return { ...own, ...step, isFleet: true };
  return { ...step, kind: step.kind === 'down' ? 'down' : 'ended', isFleet: true, from: stage };
}

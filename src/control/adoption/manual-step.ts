/**
 * Records the last manual stage change (a `ringfence stage` command), and defines the order of these records. No I/O.
 *
 * Each fence has one record. A `--fleet` command gets a higher sequence number than every earlier command that its
 * issuer knows about. Gateways forward the records of `--fleet` commands to each other
 * (modes/leader/stage/fleet-steps.ts). A command without `--fleet` gets no new number. The process that receives it
 * reuses the number of the last `--fleet` command that it knows about. If two commands share a number, the one without
 * `--fleet` counts as later.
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
   * When the command was issued, in milliseconds since the epoch. The issuer never picks a time before that of a
   * command that it knows about. So if command B has a higher `sequence` than command A but an earlier time, B's issuer
   * did not know about A. Earlier Ringfence releases have no `sequence`, and order commands by this field alone.
   */
  readonly atMs: number;
}

/** A `--fleet` command, in the form in which gateways forward it. */
export interface FleetStep extends StepOrder {
  readonly kind: (typeof STEP_KINDS)[number];
  readonly stage: Stage;
}

/** The last `ringfence stage` command that one fence applied. */
export interface ManualStep extends FleetStep {
  readonly isFleet: boolean;
  /** The stage that the fence had before it applied the command. */
  readonly from: Stage;
  /**
   * The stage that the fence was configured to reach when it applied the command. The command overrides the
   * configuration only until the configured stage changes.
   */
  readonly goal?: Stage | undefined;
}

export function highestOrder(orders: readonly (StepOrder | undefined)[]): StepOrder {
  const known = orders.filter((order) => order !== undefined);
  return {
    sequence: Math.max(0, ...known.map(({ sequence }) => sequence)),
    atMs: Math.max(0, ...known.map(({ atMs }) => atMs)),
  };
}

/**
 * Returns the sequence number and timestamp for a new `--fleet` command. Each value is higher than the one in `last`,
 * and no lower than the one in `proposed`.
 */
export function orderAfter(last: StepOrder, proposed: Partial<StepOrder> = {}): StepOrder {
  const above = (known: number, wanted = 0) => Math.min(Math.max(known + 1, wanted), Number.MAX_SAFE_INTEGER);
  return { sequence: above(last.sequence, proposed.sequence), atMs: above(last.atMs, proposed.atMs) };
}

/**
 * Whether the issuer of the command `later` already knew about the command `earlier`. If neither issuer knew about the
 * other command, the order of the two commands is unknown.
 */
export function isAfter(later: StepOrder | ManualStep, earlier: StepOrder): boolean {
  const isLocal = 'isFleet' in later && !later.isFleet;
  const isCountedLater = isLocal ? later.sequence >= earlier.sequence : later.sequence > earlier.sequence;
  return isCountedLater && later.atMs >= earlier.atMs;
}

/** Whether records that reach up to the position `known` lack the command `step`. False if either is undefined. */
export function isBehind(known: StepOrder | undefined, step: StepOrder | undefined): boolean {
  return known !== undefined && step !== undefined && (known.sequence < step.sequence || known.atMs < step.atMs);
}

/**
 * Whether a new `--fleet` command for `stage` must be refused. It must be refused if `last` lowered the ring below
 * `stage`, and the issuer of the new command did not know about `last`. Commands from earlier Ringfence releases have
 * no sequence number to show what their issuer knew, so they are never refused.
 */
export function isSuperseded(stage: Stage, order: StepOrder, last: FleetStep | undefined): boolean {
  return order.sequence > 0 && last?.kind === 'down' && isBelow(last.stage, stage) && !isAfter(order, last);
}

/**
 * Returns the `--fleet` command that is in effect. If several commands are concurrent, a command that lowers the stage
 * wins. If there is still a tie, the command with the lower stage wins. The result carries the highest sequence number
 * and time of all the commands, so that it also wins on every gateway that receives it.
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

export interface ManualCommand extends StageTransition {
  /** Whether `to` is the lowest stage that this fence supports. */
  readonly isLowest: boolean;
  readonly isFleet: boolean;
  readonly order: StepOrder;
  readonly goal: Stage | undefined;
}

/**
 * Returns a fence's new record of its last manual stage change, after the fence has applied a `ringfence stage`
 * command. `own` is the previous record. A record of the kind `down` keeps the fence from advancing. If the fence was
 * already at the requested stage, only a forced command is recorded. Such a command renews an existing `down` record.
 * If there is none, the command creates one only if the fence is at its lowest stage.
 */
export function afterCommand(own: ManualStep | undefined, command: ManualCommand): ManualStep | undefined {
  const { from, to, isLowest, isFleet, order, goal } = command;
  const taken = { stage: to, sequence: order.sequence, atMs: order.atMs, isFleet, from, goal };
  if (from !== to) return { ...taken, kind: isBelow(to, from) ? 'down' : 'up' };
  if (own?.kind === 'down') return { ...taken, kind: 'down', from: own.from };
  return isLowest ? { ...taken, kind: 'down' } : own;
}

/**
 * After a user has lowered a fence's stage, the fence's configuration or its peers can cancel that command. This
 * function returns the fence's record after such a cancellation. Other fences are not affected.
 */
export function endedLocally(stage: Stage, { sequence, atMs }: StepOrder): ManualStep {
  return { kind: 'ended', stage, sequence, atMs, isFleet: false, from: stage };
}

/**
 * Whether the fence's configuration or its peers raised it to `stage`, overriding any command. `own` is the fence's
 * record. It shows this also after a restart, and after that configuration has been removed.
 */
export function wasRaisedWithoutCommand(own: ManualStep | undefined, stage: Stage): boolean {
  return own?.kind === 'ended' && !own.isFleet && own.stage === stage && own.from === stage;
}

/**
 * Returns a fence's record after a stage change that no `ringfence stage` command caused. If a user had lowered the
 * stage, that command stays in effect unless the fence has advanced past the recorded stage.
 */
export function afterOtherChange(own: ManualStep | undefined, { from, to }: StageTransition): ManualStep | undefined {
  if (own === undefined || from === to) return own;
  if (own.kind !== 'down') return { ...own, kind: 'ended' };
  return isBelow(from, to) && isBelow(own.stage, to) ? endedLocally(to, own) : own;
}

/**
 * Returns a fence's new record of its last manual stage change, after the fence learns of the `--fleet` command `step`.
 * The fence is at `stage`, and does not need to change stage. `own` is the previous record. If `step` raised the ring's
 * stage, the fence does not apply it late. Such a command only cancels an earlier `--fleet` command that lowered the
 * stage. If `own` comes from a command without `--fleet`, it may be more recent than `step`. So the fence keeps `own`,
 * unless `step` lowered the stage. If both commands lowered the stage, the one with the lower stage wins.
 */
export function afterFleetStep(own: ManualStep | undefined, step: FleetStep, stage: Stage): ManualStep {
  const isLocalCommand = own !== undefined && !own.isFleet && own.kind !== 'ended';
  const isLowerOwn = own?.kind === 'down' && isBelow(own.stage, step.stage);
  if (isLocalCommand && (step.kind !== 'down' || isLowerOwn)) return own;
  if (own?.kind === step.kind && own.stage === step.stage) return { ...own, ...step, isFleet: true };
  return { ...step, kind: step.kind === 'down' ? 'down' : 'ended', isFleet: true, from: stage };
}

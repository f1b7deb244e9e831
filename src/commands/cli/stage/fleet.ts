/** `ringfence stage --fleet`: checks a stage change at all fences of a ring, applies it, and prints the result. */

import { EXIT } from '../../../base/process/exit.ts';
import { type Block, paragraph } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { type Text, toned } from '../../../base/terminal/text.ts';
import { highestOrder, orderAfter, type StepOrder } from '../../../control/adoption/manual-step.ts';
import type { FleetChange } from '../../../control/api/fleet-change.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../../../core/policy/stage.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import { hasToken } from '../../../report/admin/auth.ts';
import { adminAt } from '../client/admin.ts';
import { type CheckedStep, isStarting } from './checked-step.ts';
import { changeFleet } from './fleet-change.ts';
import { type FleetFlags, type FleetMember, type FleetRing, fleetOf, LIST_MS } from './fleet-members.ts';
import { askFleet, askStage, stageCalls } from './fleet-requests.ts';
import {
  type Criteria,
  type FleetReplies,
  type ResultLine,
  resultLines,
  rowsOf,
  sayRound,
  stagesMeeting,
} from './fleet-results.ts';
import { effectsOfChange, listReasons } from './objections.ts';
import { remark } from './remark.ts';
import { withoutResolvedObjections } from './resolved-objections.ts';

/**
 * The time limit for turning off filtering on all fences, counted from when the command has found them. It includes the
 * members that join meanwhile. With process startup added, the command stays under five seconds.
 */
const OPEN_MS = 4_000;

/**
 * How long `openFleet` waits for the gateways to respond. After that, it directly contacts each member that is missing
 * from the gateways' responses.
 */
const GATEWAYS_FIRST_MS = LIST_MS + 500;

/**
 * The timeout for checking a stage change. Applying the change gets the same timeout again. Each fence needs time to
 * query the other members' fences first.
 */
const STEP_MS = 10_000;

const THERE = toned('command', 'ringfence stage observe --force   # or accept, if the fence cannot run at observe');

/**
 * Runs `ringfence stage observe --fleet --force`, the emergency command to use when fences have split a ring. It asks
 * one fence for the list of members, and then immediately turns off filtering on every member's fence. Rejects with a
 * CliError that lists every fence that may still be filtering.
 */
export async function openFleet(flags: FleetFlags, timeMs: number = OPEN_MS): Promise<number> {
  const fleet = await fleetOf(flags);
  // In a ring that fences have split, gossip is wrong about who is dead or foreign. So a listed pod must always
  // confirm, and quarantined members are contacted too.
  const goal: Criteria = {
    wanted: 'observe',
    stages: stagesMeeting('observe'),
    needsGateways: false,
    mayBeSilent: ({ isGone, isListed }) => isGone && !isListed,
    isForeign: ({ isForeign, isListed }) => isForeign && !isListed,
  };
  needToken(flags, fleet, goal, THERE);
  const request = { order: newOrder(fleet), goal, timeMs, gatewaysFirstMs: GATEWAYS_FIRST_MS };
  const { change, fences } = await changeFleet(flags, fleet, { stage: 'observe', force: true, ...request });
  const isPassedOn = fences.length > 0 && !change.isConfirmed;
  const follows = remark(
    'note',
    fleet.gateways === undefined
      ? 'a fence that has the same write token applies a missed stage change automatically once it can reach another fence'
      : 'gateways installed by the Helm chart apply a missed stage change automatically once they are reachable again',
  );
  return printChange(flags, change, THERE, [...warningsOf(change), ...(isPassedOn ? [follows] : [])]);
}

/**
 * Asks all fences of the ring whether they can change to `stage`, and then changes them all. Rejects with a CliError
 * that lists the fences that refused or did not respond.
 */
export async function stepFleet(stage: Stage, flags: FleetFlags, timeMs: number = STEP_MS): Promise<number> {
  const { refusal, take } = await checkFleet(stage, flags, timeMs);
  if (refusal !== undefined) throw refusal;
  return take();
}

/** Checks whether all fences of the ring would agree to change to `stage`. */
export async function checkFleet(stage: Stage, flags: FleetFlags, timeMs: number = STEP_MS): Promise<CheckedStep> {
  const fleet = await fleetOf(flags);
  const { force = false } = flags;
  const ring =
    fleet.gateways === undefined
      ? ''
      : ` --ring ${shellWord(fleet.ring)}   # in the gateway's pod on each member's node`;
  const there = toned('command', `ringfence stage ${stage}${force ? ' --force' : ''}${ring}`);
  const goal: Criteria = {
    wanted: stage,
    stages: stagesMeeting(stage),
    needsGateways: true,
    mayBeSilent: ({ isExpected }) => !isExpected,
    isForeign: ({ isForeign, isQuarantined }) => isForeign || isQuarantined,
  };
  needToken(flags, fleet, goal, there);
  const proposed = newOrder(fleet);
  const checkAt = stageCalls(flags, fleet, { stage, force, check: true }, proposed);
  const check = (admin: string) => askStage({ ...checkAt(admin), timeoutMs: timeMs });
  const gatewaysFirstMs = timeMs + LIST_MS;
  const { round: checked, done } = askFleet(fleet, goal, check, gatewaysFirstMs);
  await done;
  // Users force a ring to a lower stage to reconnect a member that has no fence. Such a member cannot respond to this
  // command. So a forced change to a lower stage must not require a response from every member.
  const excused = force && goesDown(stage, checked) && { needsGateways: false, mayBeSilent: () => true };
  const results = sayRound(flags, fleet, { ...goal, ...excused, stages: STAGES }, checked);
  const fences = [...checked.answers.values()].flatMap(rowsOf);
  const take = async (): Promise<number> => {
    // The sequence number came from the first process that was contacted, but other processes may have seen more stage
    // commands. So raise the number above the highest that any process reported. Keep this command's original
    // timestamp, because a late response may report a command that was issued after this one.
    const known = highestOrder(fences.map(({ lastOrder }) => lastOrder));
    const order = { sequence: orderAfter(known, proposed).sequence, atMs: proposed.atMs };
    // A member that responded to the check has a fence, so it must also respond now.
    const mayBeSilent = (member: FleetMember) =>
      goal.mayBeSilent(member) && rowsOf(checked.answers.get(adminAt(member.address, fleet.admin))).length === 0;
    const outcome = await changeFleet(flags, fleet, {
      stage,
      force,
      order,
      goal: { ...goal, mayBeSilent },
      newcomerGoal: { ...goal, ...excused },
      timeMs,
      gatewaysFirstMs,
      checked: checked.answers,
    });
    const moved = outcome.fences.filter(({ error }) => error === undefined);
    // A fence may warn that another fence is still at a higher stage (`fence_ahead`). Omit those warnings. By now, the
    // other fence has either changed to `stage` too, or is listed as a failure.
    const effects = effectsOfChange(withoutResolvedObjections(moved), 'fence_ahead');
    return printChange(flags, outcome.change, there, [...effects, ...warningsOf(outcome.change)]);
  };
  return { fences, reasons: resultLines(results, false), refusal: refusalOf(stage, results, there), take };
}

/** Prints the successes, and throws a Refusal that lists any failures. */
function printChange(flags: FleetFlags, change: FleetChange, there: Text, remarks: readonly Block[]): number {
  if (flags.json === true) {
    process.stdout.write(`${JSON.stringify(change, null, 2)}\n`);
    return change.isConfirmed ? EXIT.ok : EXIT.failure;
  }
  print([...resultLines(change.confirmations, true).map((line) => paragraph('', line, 4)), ...remarks]);
  if (change.isConfirmed) return EXIT.ok;
  throw new Refusal([
    ...resultLines(change.confirmations, false).map((line) => paragraph(toned('bad', 'FAILED  '), line)),
    ['run this command on each member that failed: ', there],
  ]);
}

function warningsOf({ warnings }: FleetChange): readonly Block[] {
  return warnings.map((text) => remark('warning', text));
}

function refusalOf(stage: string, results: readonly ResultLine[], there: Text): Refusal | undefined {
  const refusals = resultLines(results, false);
  if (refusals.length === 0) return undefined;
  const haveAllAnswered = results.every(({ isOk, isRefusedStep }) => isOk || isRefusedStep);
  return new Refusal([
    toned('bad', `ringfence: no fence changed to ${stage}, because all fences of the ring must change together`),
    ...listReasons(refusals),
    ...(haveAllAnswered
      ? []
      : [['If a member has no reachable fence, run this command on each fence instead: ', there]]),
  ]);
}

/** Whether every fence that answered the check is already at `stage` or above it. */
function goesDown(stage: Stage, { answers }: FleetReplies): boolean {
  const atOrAbove = STAGES.slice(STAGE_INDEX[stage]);
  return [...answers.values()].flatMap(rowsOf).every((row) => isStarting(row) || atOrAbove.includes(row.from));
}

/**
 * Throws if the ring has other fences and the command has no write token. Without a token the command could change only
 * the local fence, which would cut that fence's member off from the others.
 */
function needToken({ token }: FleetFlags, { members }: FleetRing, goal: Criteria, there: Text): void {
  const others = members.filter((member) => !goal.isForeign(member));
  if (hasToken(token) || others.length === 0) return;
  const why =
    'ringfence: nothing was changed: other fences accept this request only with the write token (admin.writeToken, --token or RINGFENCE_TOKEN)';
  throw new Refusal([
    toned('bad', why),
    ...others.map(({ name, address }) => `  ${name ?? '-'} ${address}`),
    ['if you have no token, run the following command here and on each member listed above: ', there],
  ]);
}

/** Returns the sequence number and timestamp for a new `ringfence stage --fleet` command. */
function newOrder({ lastOrder }: FleetRing): StepOrder {
  return orderAfter(highestOrder([lastOrder]), { atMs: Date.now() });
}

/** `ringfence stage --fleet`: changes the stage of all fences of a ring, across all processes. */

import { setTimeout as sleep } from 'node:timers/promises';
import { Refusal } from '../../../base/terminal/print.ts';
import { type Text, toned } from '../../../base/terminal/text.ts';
import { highestOrder, orderAfter, type StepOrder } from '../../../control/adoption/manual-step.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../../../core/policy/stage.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import { hasToken, isWrongToken } from '../../../report/admin/auth.ts';
import { type AdminCall, AdminRefusal, adminAt, askEach, callAdmin, whyUnanswered } from '../client/admin.ts';
import type { GatewayAt } from '../client/other-gateways.ts';
import { readFenceResults } from '../client/stage-results.ts';
import { type CheckedStep, isStarting } from './checked-step.ts';
import { type FleetFlags, type FleetMember, type FleetRing, fleetOf, LIST_MS, membersAt } from './fleet-members.ts';
import {
  type Criteria,
  type FleetReplies,
  finish,
  type ResultLine,
  resultLines,
  rowsOf,
  type StageReply,
  sayMember,
  sayRound,
  unguarded,
} from './fleet-results.ts';
import { effectsOfChange } from './objections.ts';
import { listReasons } from './reasons.ts';
import { remark, restartWarnings } from './remark.ts';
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

/** The time limit for finding the members that joined while `stepFleet` ran, and for changing their stage. */
const NEWCOMERS_MS = 5_000;

/** How many fences are asked for the members that joined, one after the other. */
const LIST_ATTEMPTS_MAX = 3;

/** The delay before retrying a fence that was in the middle of a stage change. */
const AGAIN_MS = 200;

const THERE = toned('command', 'ringfence stage observe --force   # or accept, if the fence cannot run at observe');

/**
 * The stages at which filtering counts as turned off. `accept` is included because a fence that must add or remove the
 * cluster label for its app cannot go lower.
 */
export const OPEN_STAGES = ['observe', 'accept'];

/**
 * Runs `ringfence stage observe --fleet --force`, the emergency command to use when fences have split a ring. It asks
 * one fence for the list of members, and then immediately turns off filtering on every member's fence. Rejects with a
 * CliError that lists every fence that may still be filtering.
 */
export async function openFleet(flags: FleetFlags, timeMs: number = OPEN_MS): Promise<number> {
  const fleet = await fleetOf(flags);
  // Quarantined members are contacted too, because quarantine may have mistaken one of the ring's own members for a
  // foreign one.
  const goal: Criteria = {
    stages: OPEN_STAGES,
    needsGateways: false,
    mayBeSilent: ({ isGone }) => isGone,
    isForeign: ({ isForeign }) => isForeign,
  };
  needToken(flags, fleet, goal, THERE);
  const untilMs = performance.now() + timeMs;
  const callAt = callsOf(flags, { label: fleet.label, stage: 'observe', force: true }, newOrder(fleet));
  const change = (admin: string) => insist(callAt(admin), untilMs);
  const { round, done } = askFleet(fleet, goal, change, GATEWAYS_FIRST_MS);
  // An unresponsive member uses up all the time. So look for new members after half of it at the latest.
  await Promise.race([done, sleep(timeMs / 2, undefined, { ref: false })]);
  const newcomers = await changeNewcomers(flags, fleet, goal, round, callAt, untilMs);
  await done;
  const said = [...sayRound(flags, fleet, goal, round), ...sayNewcomers(fleet, goal, round, newcomers)];
  const rows = [...round.answers.values()].flatMap(rowsOf);
  const isPassedOn = fleet.gateways !== undefined && rows.length > 0 && said.some(({ isOk }) => !isOk);
  const follows = remark(
    'note',
    'gateways installed by the Helm chart apply a missed stage change automatically once they are reachable again',
  );
  return finish(said, 'FAILED', THERE, [...restartWarnings(rows), ...(isPassedOn ? [follows] : [])]);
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
    stages: stage === 'observe' ? OPEN_STAGES : [stage],
    needsGateways: true,
    mayBeSilent: ({ isExpected }) => !isExpected,
    isForeign: ({ isForeign, isQuarantined }) => isForeign || isQuarantined,
  };
  needToken(flags, fleet, goal, there);
  const body = { label: fleet.label, stage, force };
  const proposed = newOrder(fleet);
  const checkAt = callsOf(flags, { ...body, check: true }, proposed);
  const check = (admin: string) => ask({ ...checkAt(admin), timeoutMs: timeMs });
  const { round: checked, done } = askFleet(fleet, goal, check, timeMs + LIST_MS);
  await done;
  // Users force a ring to a lower stage to reconnect a member that has no fence. Such a member cannot respond to this
  // command. So a forced change to a lower stage must not require a response from every member.
  const excused = force && goesDown(stage, checked) && { needsGateways: false, mayBeSilent: () => true };
  const results = sayRound(flags, fleet, { ...goal, ...excused, stages: STAGES }, checked);
  const fences = [...checked.answers.values()].flatMap(rowsOf);
  const take = async (): Promise<number> => {
    const untilMs = performance.now() + timeMs;
    const answers = new Map(checked.answers);
    // The sequence number came from the first process that was contacted, but other processes may have seen more stage
    // commands. So raise the number above the highest that any process reported. Keep this command's original
    // timestamp, because a late response may report a command that was issued after this one.
    const known = highestOrder(fences.map(({ lastOrder }) => lastOrder));
    const callAt = callsOf(flags, body, { sequence: orderAfter(known, proposed).sequence, atMs: proposed.atMs });
    const ready = [...answers.keys()].filter((admin) => rowsOf(answers.get(admin)).length > 0);
    await askEach(ready, async (admin) => void answers.set(admin, await insist(callAt(admin), untilMs)));
    // A member that responded to the check has a fence, so it must also respond now.
    const mayBeSilent = (member: FleetMember) =>
      goal.mayBeSilent(member) && !ready.includes(adminAt(member.address, fleet.admin));
    const round = { ...checked, answers };
    const newcomers = await changeNewcomers(flags, fleet, goal, round, callAt, performance.now() + NEWCOMERS_MS);
    const said = [
      ...sayRound(flags, fleet, { ...goal, mayBeSilent }, round),
      ...sayNewcomers(fleet, { ...goal, ...excused }, round, newcomers),
    ];
    const moved = [...answers.values()].flatMap(rowsOf).filter(({ error }) => error === undefined);
    // A fence may warn that another fence is still at a higher stage (`fence_ahead`). Omit those warnings. By now, the
    // other fence has either changed to `stage` too, or is listed as a failure.
    return finish(said, 'FAILED', there, [
      ...effectsOfChange(withoutResolvedObjections(moved), 'fence_ahead'),
      ...restartWarnings(moved),
    ]);
  };
  return { fences, reasons: resultLines(results, false), refusal: refusalOf(stage, results, there), take };
}

/** The responses of the members that joined while the command ran, or why no fence could list them. */
type Newcomers = ReadonlyMap<FleetMember, StageReply> | { readonly why: string };

/**
 * A fence that started just before the stage change has taken the ring's earlier stage, and may be missing from the
 * list of members that the command started with. If it stayed at that stage, the other fences could cut it off. So list
 * the members again, and send the same request to the new ones. A fence that starts later takes the new stage.
 */
async function changeNewcomers(
  flags: FleetFlags,
  fleet: FleetRing,
  goal: Criteria,
  round: FleetReplies,
  callAt: (admin: string) => AdminCall,
  untilMs: number,
): Promise<Newcomers> {
  const answers = new Map<FleetMember, StageReply>();
  // If the first process failed, the command reports that already.
  if (round.answers.has(fleet.admin) && rowsOf(round.answers.get(fleet.admin)).length === 0) return answers;
  const members = await listAgain(flags, fleet, round, untilMs);
  if ('why' in members) return members;
  const known = new Set(fleet.members.map(({ address }) => address));
  const newcomers = unguarded({ ...fleet, members }, round).filter(
    (member) => !known.has(member.address) && !goal.isForeign(member),
  );
  await askEach(newcomers, async (member) => {
    answers.set(member, await insist(callAt(adminAt(member.address, fleet.admin)), untilMs));
  });
  return answers;
}

/** Asks the first fence for the members. Its pod may have been deleted by now, so falls back to other fences. */
async function listAgain(
  flags: FleetFlags,
  fleet: FleetRing,
  { answers }: FleetReplies,
  untilMs: number,
): Promise<readonly FleetMember[] | { readonly why: string }> {
  const others = [...answers].flatMap(([admin, answer]) => {
    const isOther = (fence: string) => admin !== fleet.admin || fence !== fleet.fence;
    // A fence whose app has not gossiped yet knows no members.
    const row = rowsOf(answer).find(({ fence, member }) => member !== null && isOther(fence));
    // The first process has already responded for its own members, so they are not new, whichever fence lists them.
    return row === undefined ? [] : { admin, fence: row.fence, localMembers: fleet.localMembers };
  });
  const sources = [fleet, ...others].slice(0, LIST_ATTEMPTS_MAX);
  let why = '';
  for (const source of sources) {
    // A request to a deleted pod may hang, so leave time for the next fence.
    const leftMs = untilMs - performance.now();
    try {
      return (await membersAt(flags, source, source === sources.at(-1) ? leftMs : leftMs / 2)).members;
    } catch (error) {
      why ||= whyUnanswered(error);
    }
  }
  return { why };
}

function sayNewcomers(fleet: FleetRing, goal: Criteria, round: FleetReplies, newcomers: Newcomers): ResultLine[] {
  if ('why' in newcomers) {
    const text = 'no fence could list the members again, so any that joined during the change may have missed it';
    return [{ isOk: false, text: `${text}: ${newcomers.why}` }];
  }
  // A slow gateway may have responded for a new member after the command contacted that member directly.
  const direct = new Set(unguarded({ ...fleet, members: [...newcomers.keys()] }, round));
  return [...newcomers].flatMap(([member, answer]) => {
    // A new pod can be listed before it gossips, and before its fence starts.
    const hasNotStarted = member.name === undefined && 'why' in answer && !answer.isRefusal;
    return direct.has(member) && !hasNotStarted ? sayMember(member, answer, goal) : [];
  });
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

function callsOf(flags: FleetFlags, body: object, { sequence, atMs }: StepOrder): (admin: string) => AdminCall {
  const path = `/api/v1/stage?fleet=${atMs}&sequence=${sequence}`;
  return (admin) => ({ admin, path, token: flags.token, signs: admin !== flags.admin, body });
}

/**
 * Sends a request to the process at `--admin` and to the gateways. The gateways' addresses can come from the leader or
 * from the API server, and either source is enough. A NetworkPolicy may block a pod's admin port, so the gateways are
 * tried first. If no gateway has reported on a member within `gatewaysFirstMs`, the request also goes directly to that
 * member's address, on the same port as `--admin`. Responses are added to `round` until `done` resolves.
 */
function askFleet(
  fleet: FleetRing,
  goal: Criteria,
  askAt: (admin: string) => Promise<StageReply>,
  gatewaysFirstMs: number,
): { readonly round: FleetReplies; readonly done: Promise<unknown> } {
  const answers = new Map<string, StageReply>();
  const asked = new Set<string>();
  const visit = async (admin: string | undefined) => {
    if (admin === undefined || asked.has(admin)) return;
    asked.add(admin);
    answers.set(admin, await askAt(admin));
  };
  const gateways: GatewayAt[] = [];
  const visitGateways = (found: readonly GatewayAt[] = []) => {
    gateways.push(...found.filter(({ admin }) => admin !== undefined && !asked.has(admin)));
    return askEach(found, ({ admin }) => visit(admin));
  };
  const { reported, listed } = fleet.gateways ?? {};
  const first = Promise.all([visit(fleet.admin), visitGateways(reported), listed?.then(visitGateways)]);
  const round = { answers, gateways };
  const visitRest = async () => {
    if (fleet.gateways !== undefined) await Promise.race([first, sleep(gatewaysFirstMs, undefined, { ref: false })]);
    const rest = unguarded(fleet, round).filter((member) => !goal.isForeign(member));
    await askEach(rest, ({ address }) => visit(adminAt(address, fleet.admin)));
  };
  return { round, done: Promise.all([first, visitRest()]) };
}

/** Never rejects. */
async function ask(call: AdminCall): Promise<StageReply> {
  try {
    const results = readFenceResults(await callAdmin(call));
    return results ?? { why: 'the process at that address is not a fence', isRefusal: false };
  } catch (error) {
    const why = whyUnanswered(error);
    const isRefusal = error instanceof AdminRefusal;
    return { why: `${why}${isRefusal ? versionHint(error, call) : ''}`, isRefusal };
  }
}

/**
 * Returns a hint if the error suggests that the fence runs an older Ringfence release. Such a fence mistakes a
 * signature for a wrong token, or rejects the `check` key in the request body.
 */
function versionHint({ answer, reason }: AdminRefusal, { signs }: AdminCall): string {
  if (isWrongToken(answer) && signs) return ', or the fence is too old to support --fleet';
  return reason?.startsWith('the body may hold')
    ? ' (that fence is too old to check a stage change: upgrade it, or change one fence at a time)'
    : '';
}

/** Retries the request until the fences at that address give a final response, or time runs out. Never rejects. */
async function insist(call: AdminCall, untilMs: number): Promise<StageReply> {
  let answer: StageReply = { why: 'timed out before it was contacted', isRefusal: false };
  for (let leftMs = untilMs - performance.now(); leftMs > 0; leftMs = untilMs - performance.now()) {
    const next = await ask({ ...call, timeoutMs: leftMs });
    // The last attempt may have failed only because time ran out. If an earlier attempt got a refusal, return that
    // refusal, which is more informative.
    if ('why' in next) return 'why' in answer ? next : answer;
    answer = next;
    // Retry if a refusal may be temporary. Another stage change may be in progress. Or the fence may have learned
    // something new about the members since the command asked whether the change is safe.
    if (!answer.some((row) => row.final === false && !isStarting(row))) break;
    await sleep(AGAIN_MS);
  }
  return answer;
}

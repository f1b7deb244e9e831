/** `ringfence stage --fleet`: changes the stage of all fences of a ring, across all processes. */

import { setTimeout as sleep } from 'node:timers/promises';
import { EXIT, oneLine } from '../../../base/process/exit.ts';
import { groups } from '../../../base/process/group-by.ts';
import { type Block, paragraph } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { type Text, toned } from '../../../base/terminal/text.ts';
import { highestOrder, orderAfter, type StepOrder } from '../../../control/adoption/manual-step.ts';
import { STAGES, type Stage } from '../../../core/policy/stage.ts';
import { shellWord } from '../../../core/protocol/codec/text.ts';
import { hasToken, isWrongToken } from '../../../report/admin/auth.ts';
import {
  type AdminCall,
  AdminRefusal,
  adminAt,
  askEach,
  callAdmin,
  type Fields,
  fieldsOf,
  listOf,
  textOf,
  whyUnanswered,
} from '../client/admin.ts';
import type { GatewayAt } from '../client/other-gateways.ts';
import { type CheckedStep, isStarting } from './checked-step.ts';
import { type Fleet, type FleetFlags, fleetOf, LIST_MS, lastOrderIn, type Member, nameOf } from './fleet-members.ts';
import { listReasons } from './reasons.ts';
import { remark, restartWarnings } from './remark.ts';
import { withoutResolvedObjections } from './resolved-objections.ts';
import { namedMembers } from './ring.ts';

/**
 * The time limit for turning off filtering on all fences, counted from when the command has found them. With process
 * startup added, the command stays under five seconds.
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

/** The delay before retrying a fence that was in the middle of a stage change. */
const AGAIN_MS = 200;

const THERE = toned('command', 'ringfence stage observe --force   # or accept, if the fence cannot run at observe');

/**
 * The response of one admin API, with one entry per fence, or the reason why the request failed. `isRefusal` means that
 * a server at that address responded with an error.
 */
type Answer = readonly Fields[] | { readonly why: string; readonly isRefusal: boolean };

/** The responses to one request that was sent to the whole fleet. */
interface Round {
  /** Keyed by admin API URL. */
  readonly answers: ReadonlyMap<string, Answer>;
  readonly gateways: readonly GatewayAt[];
}

/** The criteria for evaluating the responses. */
interface Goal {
  /** The stages that count as success. A fence that reports any other stage counts as a failure. */
  readonly stages: readonly unknown[];
  /**
   * Whether the command fails if a gateway with pods of the ring does not respond. If true, it fails even when the
   * fences of those pods respond at the pods' own addresses.
   */
  readonly needsGateways: boolean;
  /** Whether it is acceptable that nothing responds at the member's address. */
  mayBeSilent(member: Member): boolean;
  /** Whether the member is considered foreign, and therefore not contacted. */
  isForeign(member: Member): boolean;
}

interface Said {
  /** Whether the request succeeded. Also true if no fence of this ring runs at that address. */
  readonly isOk: boolean;
  readonly text: string;
  /**
   * Set if a fence evaluated the stage change and refused it. That fence would also refuse the command without
   * `--fleet`.
   */
  readonly isRefusedStep?: true;
}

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
  const goal: Goal = {
    stages: OPEN_STAGES,
    needsGateways: false,
    mayBeSilent: ({ isGone }) => isGone,
    isForeign: ({ isForeign }) => isForeign,
  };
  needToken(flags, fleet, goal, THERE);
  const untilMs = performance.now() + timeMs;
  const callAt = callsOf(flags, { label: fleet.label, stage: 'observe', force: true }, newOrder(fleet));
  const round = await askFleet(fleet, goal, (admin) => insist(callAt(admin), untilMs), GATEWAYS_FIRST_MS);
  const said = sayRound(flags, fleet, goal, round);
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
export async function stepFleet(stage: string, flags: FleetFlags, timeMs: number = STEP_MS): Promise<number> {
  const { refusal, take } = await checkFleet(stage, flags, timeMs);
  if (refusal !== undefined) throw refusal;
  return take();
}

/** Checks whether all fences of the ring would agree to change to `stage`. */
export async function checkFleet(stage: string, flags: FleetFlags, timeMs: number = STEP_MS): Promise<CheckedStep> {
  const fleet = await fleetOf(flags);
  const { force = false } = flags;
  const ring =
    fleet.gateways === undefined
      ? ''
      : ` --ring ${shellWord(fleet.ring)}   # in the gateway's pod on each member's node`;
  const there = toned('command', `ringfence stage ${stage}${force ? ' --force' : ''}${ring}`);
  const goal: Goal = {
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
  const checked = await askFleet(fleet, goal, check, timeMs + LIST_MS);
  // Users force a ring to a lower stage to reconnect a member that has no fence. Such a member cannot respond to this
  // command. So a forced change to a lower stage must not require a response from every member.
  const excused = force && goesDown(stage, checked) && { needsGateways: false, mayBeSilent: () => true };
  const results = sayRound(flags, fleet, { ...goal, ...excused, stages: STAGES }, checked);
  const take = async (): Promise<number> => {
    const untilMs = performance.now() + timeMs;
    const answers = new Map(checked.answers);
    // The sequence number came from the first process that was contacted, but other processes may have seen more stage
    // commands. So raise the number above the highest that any process reported. Keep this command's original
    // timestamp, because a late response may report a command that was issued after this one.
    const known = highestOrder([...answers.values()].flatMap(rowsOf).map(lastOrderIn));
    const callAt = callsOf(flags, body, { sequence: orderAfter(known, proposed).sequence, atMs: proposed.atMs });
    const ready = [...answers.keys()].filter((admin) => rowsOf(answers.get(admin)).length > 0);
    await askEach(ready, async (admin) => void answers.set(admin, await insist(callAt(admin), untilMs)));
    // A member that responded to the check has a fence, so it must also respond now.
    const mayBeSilent = (member: Member) =>
      goal.mayBeSilent(member) && !ready.includes(adminAt(member.address, fleet.admin));
    const said = sayRound(flags, fleet, { ...goal, mayBeSilent }, { ...checked, answers });
    const moved = [...answers.values()].flatMap(rowsOf).filter(({ error }) => error === undefined);
    // A fence may warn that another fence is still at a higher stage (`fence_ahead`). Omit those warnings. By now, the
    // other fence has either changed to `stage` too, or is listed as a failure.
    return finish(said, 'FAILED', there, [
      ...namedMembers('cuts off', withoutResolvedObjections(moved), 'fence_ahead'),
      ...restartWarnings(moved),
    ]);
  };
  const fences = [...checked.answers.values()].flatMap(rowsOf);
  return { fences, reasons: linesOf(results, false), refusal: refusalOf(stage, results, there), take };
}

function refusalOf(stage: string, results: readonly Said[], there: Text): Refusal | undefined {
  const refusals = linesOf(results, false);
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
function goesDown(stage: string, { answers }: Round): boolean {
  const below: readonly unknown[] = STAGES.slice(0, STAGES.indexOf(stage as Stage));
  return [...answers.values()].flatMap(rowsOf).every((row) => isStarting(row) || !below.includes(row['from']));
}

/**
 * Throws if the ring has other fences and the command has no write token. Without a token the command could change only
 * the local fence, which would cut that fence's member off from the others.
 */
function needToken({ token }: FleetFlags, { members }: Fleet, goal: Goal, there: Text): void {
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
function newOrder({ lastOrder }: Fleet): StepOrder {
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
 * member's address, on the same port as `--admin`.
 */
async function askFleet(
  fleet: Fleet,
  goal: Goal,
  askAt: (admin: string) => Promise<Answer>,
  gatewaysFirstMs: number,
): Promise<Round> {
  const answers = new Map<string, Answer>();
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
  const { told, listed } = fleet.gateways ?? {};
  const first = Promise.all([visit(fleet.admin), visitGateways(told), listed?.then(visitGateways)]);
  if (fleet.gateways !== undefined) await Promise.race([first, sleep(gatewaysFirstMs, undefined, { ref: false })]);
  const rest = unguarded(fleet, { answers, gateways }).filter((member) => !goal.isForeign(member));
  await Promise.all([first, askEach(rest, ({ address }) => visit(adminAt(address, fleet.admin)))]);
  return { answers, gateways };
}

/** Returns the members that do not appear in any gateway's response. */
function unguarded(fleet: Fleet, { answers, gateways }: Round): readonly Member[] {
  if (fleet.gateways === undefined) return fleet.members;
  const rows = [fleet, ...gateways].flatMap(({ admin = '' }) => rowsOf(answers.get(admin)));
  const addresses = new Set(rows.flatMap((row) => listOf(row['addresses'])));
  // Also match by name, because gateways on older Ringfence releases do not report their members' addresses.
  const names = new Set(rows.flatMap(({ member }) => nameOf(member) ?? []));
  return fleet.members.filter(
    ({ name, address }) => !addresses.has(address) && !(name !== undefined && names.has(name)),
  );
}

function rowsOf(answer: Answer | undefined): readonly Fields[] {
  return answer === undefined || 'why' in answer ? [] : answer;
}

/** Never rejects. */
async function ask(call: AdminCall): Promise<Answer> {
  try {
    const { fences } = fieldsOf(await callAdmin(call));
    if (Array.isArray(fences)) return listOf(fences).map(fieldsOf);
    return { why: 'the process at that address is not a fence', isRefusal: false };
  } catch (error) {
    const why = whyUnanswered(error);
    const isRefusal = error instanceof AdminRefusal;
    return { why: `${why}${isRefusal ? versionHint(fieldsOf(error.answer), call) : ''}`, isRefusal };
  }
}

/**
 * Returns a hint if the error suggests that the fence runs an older Ringfence release. Such a fence mistakes a
 * signature for a wrong token, or rejects the `check` key in the request body.
 */
function versionHint(answer: Fields, { signs }: AdminCall): string {
  if (isWrongToken(answer) && signs) return ', or the fence is too old to support --fleet';
  return textOf(answer['error'])?.startsWith('the body may hold')
    ? ' (that fence is too old to check a stage change: upgrade it, or change one fence at a time)'
    : '';
}

/** Retries the request until the fences at that address give a final response, or time runs out. Never rejects. */
async function insist(call: AdminCall, untilMs: number): Promise<Answer> {
  let answer: Answer = { why: 'timed out before it was contacted', isRefusal: false };
  for (let leftMs = untilMs - performance.now(); leftMs > 0; leftMs = untilMs - performance.now()) {
    const next = await ask({ ...call, timeoutMs: leftMs });
    // The last attempt may have failed only because time ran out. If an earlier attempt got a refusal, return that
    // refusal, which is more informative.
    if ('why' in next) return 'why' in answer ? next : answer;
    answer = next;
    // Retry if a refusal may be temporary. Another stage change may be in progress. Or the fence may have learned
    // something new about the members since the command asked whether the change is safe.
    if (!answer.some((row) => row['final'] === false && !isStarting(row))) break;
    await sleep(AGAIN_MS);
  }
  return answer;
}

/**
 * Prints the successes, and throws a Refusal that lists any failures. Keep the form `FAILED  NAME ADDRESS: WHY`, which
 * the kubectl plugin parses.
 */
function finish(said: readonly Said[], head: string, there: Text, remarks: readonly Block[] = []): number {
  print([...linesOf(said, true).map((line) => paragraph('', line, 4)), ...remarks]);
  const failed = linesOf(said, false);
  if (failed.length === 0) return EXIT.ok;
  throw new Refusal([
    ...failed.map((line) => paragraph(toned('bad', `${head}  `), line)),
    ['run this command on each member that failed: ', there],
  ]);
}

function linesOf(said: readonly Said[], isOk: boolean): readonly string[] {
  return said.filter((row) => row.isOk === isOk).map(({ text }) => oneLine(text));
}

function sayRound(flags: FleetFlags, fleet: Fleet, goal: Goal, round: Round): readonly Said[] {
  const { admin, more } = fleet;
  const answerOf = (url = ''): Answer => round.answers.get(url) ?? { why: 'it was not contacted', isRefusal: false };
  const sayRows = (answer: Answer, where: string) =>
    rowsOf(answer).map((row) => sayFence(`${textOf(row['fence']) ?? 'this fence'} (${where})`, row, goal));
  const first = answerOf(admin);
  const isHere = admin === flags.admin;
  // During a rolling update, a node has two gateways. The gateway that the leader reported may already have stopped.
  const nodes = groups(round.gateways, ({ node }) => node).flatMap((ours): readonly Said[] => {
    const [{ node, admin: url }] = ours;
    const answer = answerOf(url);
    if (!('why' in answer) || ours.some((one) => !('why' in answerOf(one.admin))))
      return ours.flatMap((one) => sayRows(answerOf(one.admin), node));
    // A gateway that the leader did not report might not have any pods of this ring, so the command does not require a
    // response from it. If the gateway does have such a pod, the output line for that member shows the failure.
    const isOk = !goal.needsGateways || !fleet.gateways?.told.some((one) => one.node === node);
    return [{ isOk, text: `the gateway on ${node}: ${answer.why}` }];
  });
  const members = unguarded(fleet, round);
  return [
    ...('why' in first ? [{ isOk: false, text: `${isHere ? 'this fence' : admin}: ${first.why}` }] : []),
    ...sayRows(first, isHere ? 'here' : admin),
    ...nodes,
    ...members
      .filter((member) => !goal.isForeign(member))
      .map((member) => sayMember(member, answerOf(adminAt(member.address, admin)), goal)),
    ...members.filter(goal.isForeign).map((member) => ({
      isOk: true,
      text: `${whoText(member)}: skipped, because it seems to belong to another cluster`,
    })),
    ...(more > 0 ? [{ isOk: false, text: `${more} more members were not contacted` }] : []),
  ];
}

function whoText({ name, address }: Member): string {
  return name === undefined ? address : `${name} ${address}`;
}

function sayMember(asked: Member, answer: Answer, goal: Goal): Said {
  const { name, isGone, whySkipped } = asked;
  const who = whoText(asked);
  if ('why' in answer) {
    const skipped =
      whySkipped === undefined || answer.isRefusal
        ? ''
        : ` (Gateways skip this pod, because it ${whySkipped}. No action is needed unless it has a fence.)`;
    // An error response proves that something runs at the address, even if gossip reports the member as dead.
    if (answer.isRefusal || !goal.mayBeSilent(asked)) return { isOk: false, text: `${who}: ${answer.why}${skipped}` };
    return {
      isOk: true,
      text: `${who}: ${isGone ? 'dead or left' : 'not a member'} according to gossip, and no fence responds`,
    };
  }
  if (answer.length === 0) return { isOk: true, text: `${who}: skipped, because its fence belongs to another cluster` };
  // A fence that has not seen its app gossip yet does not know its member's name.
  const own =
    name === undefined
      ? answer[0]
      : (answer.find(({ member }) => nameOf(member) === name) ?? answer.find(({ member }) => member === null));
  // The fences of one process change stage together, so a failure of any of them counts as a failure for this member.
  const failed = [own ?? [], answer]
    .flat()
    .map((row) => sayFence(who, row, goal))
    .find(({ isOk }) => !isOk);
  if (failed !== undefined) return failed;
  if (own !== undefined) return sayFence(who, own, goal);
  return { isOk: isGone, text: `${who}: the fence at that address belongs to another member` };
}

function sayFence(who: string, row: Fields, { stages }: Goal): Said {
  const { from, stage, error } = row;
  if (isStarting(row))
    return { isOk: true, text: `${who}: its app has not gossiped yet; the fence will start at the ring's stage` };
  if (error !== undefined) return { isOk: false, text: `${who}: ${textOf(error)}`, isRefusedStep: true };
  if (!stages.includes(stage)) return { isOk: false, text: `${who}: it reports stage ${textOf(stage) ?? 'none'}` };
  return { isOk: true, text: from === stage ? `${who}: already at ${stage}` : `${who}: ${from} -> ${stage}` };
}

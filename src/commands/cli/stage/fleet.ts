/** `ringfence stage --fleet`: moves all fences of a ring, in all processes. */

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
import { namedMembers } from './ring.ts';

/** The time to open all fences once they are known, in ms. With the start of this process, that stays below five seconds. */
const OPEN_MS = 4_000;

/** How long an opening waits for the gateways, in ms, before it asks at the addresses of the members that they have not answered for. */
const GATEWAYS_FIRST_MS = LIST_MS + 500;

/** The time for a check, and for the step after it, in ms. Each fence asks the other members' fences first. */
const STEP_MS = 10_000;

/** The delay before asking a fence again that was in the middle of a stage change, in ms. */
const AGAIN_MS = 200;

const THERE = toned('command', 'ringfence stage observe --force   # or accept, if the fence cannot run at observe');

/** What the fences of one admin API answered, or why there is no answer. `isRefusal`: it is the answer of a server that runs there. */
type Answer = readonly Fields[] | { readonly why: string; readonly isRefusal: boolean };

/** The answers to one request. */
interface Round {
  /** By the URL of the admin API. */
  readonly answers: ReadonlyMap<string, Answer>;
  readonly gateways: readonly GatewayAt[];
}

/** What the answers are judged by. */
interface Goal {
  /** The stages that a fence may report. */
  readonly stages: readonly unknown[];
  /** Whether a silent gateway with pods of the ring is a failure, even if its members' fences answer at their own addresses. */
  readonly needsGateways: boolean;
  /** Whether it is no failure if nothing answers at the member's address. */
  mayBeSilent(member: Member): boolean;
  /** Whether the member is taken for another cluster's, and not asked. */
  isForeign(member: Member): boolean;
}

interface Said {
  /** Also true if no fence of this ring runs there. */
  readonly isOk: boolean;
  readonly text: string;
  /** Set if a fence has judged the step and refused it. It would do the same without `--fleet`. */
  readonly isRefusedStep?: true;
}

/** A fence whose app and wire have different label modes cannot go below `accept`. */
const OPEN_STAGES = ['observe', 'accept'];

/**
 * `ringfence stage observe --fleet --force`, the emergency exit when fences have split a ring: opens at once all fences that this one knows. Rejects
 * with a CliError that names every fence that may still be closed.
 */
export async function openFleet(flags: FleetFlags, timeMs: number = OPEN_MS): Promise<number> {
  const fleet = await fleetOf(flags);
  // Quarantine may have taken a member of ours for a foreigner, so it is asked too.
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
    'a gateway of the chart that has missed this command follows by itself when it is back',
  );
  return finish(said, 'NOT OPENED', THERE, [...restartWarnings(rows), ...(isPassedOn ? [follows] : [])]);
}

/** Asks all fences of the ring whether they would take the step, and then all of them to take it. Rejects with a CliError that names who refused or was silent. */
export async function stepFleet(stage: string, flags: FleetFlags, timeMs: number = STEP_MS): Promise<number> {
  const { refusal, take } = await checkFleet(stage, flags, timeMs);
  if (refusal !== undefined) throw refusal;
  return take();
}

/** Asks all fences of the ring whether they would take the step. */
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
  // A forced step down is the remedy for a member without a fence, so it cannot wait for that member's answer.
  const excused = force && goesDown(stage, checked) && { needsGateways: false, mayBeSilent: () => true };
  const results = sayRound(flags, fleet, { ...goal, ...excused, stages: STAGES }, checked);
  const take = async (): Promise<number> => {
    const untilMs = performance.now() + timeMs;
    const answers = new Map(checked.answers);
    // Another process may know more commands than the first. The time stays, because a late answer may tell of a later one.
    const known = highestOrder([...answers.values()].flatMap(rowsOf).map(lastOrderIn));
    const callAt = callsOf(flags, body, { sequence: orderAfter(known, proposed).sequence, atMs: proposed.atMs });
    const ready = [...answers.keys()].filter((admin) => rowsOf(answers.get(admin)).length > 0);
    await askEach(ready, async (admin) => void answers.set(admin, await insist(callAt(admin), untilMs)));
    // Whoever passed the check has a fence, and must not be silent now.
    const mayBeSilent = (member: Member) =>
      goal.mayBeSilent(member) && !ready.includes(adminAt(member.address, fleet.admin));
    const said = sayRound(flags, fleet, { ...goal, mayBeSilent }, { ...checked, answers });
    const moved = [...answers.values()].flatMap(rowsOf).filter(({ error }) => error === undefined);
    // A fence that was ahead has taken the same step by now, or is named as not moved.
    return finish(said, 'NOT MOVED', there, [...namedMembers('cuts', moved, 'fence_ahead'), ...restartWarnings(moved)]);
  };
  const fences = [...checked.answers.values()].flatMap(rowsOf);
  return { fences, reasons: linesOf(results, false), refusal: refusalOf(stage, results, there), take };
}

function refusalOf(stage: string, results: readonly Said[], there: Text): Refusal | undefined {
  const refusals = linesOf(results, false);
  if (refusals.length === 0) return undefined;
  const haveAllAnswered = results.every(({ isOk, isRefusedStep }) => isOk || isRefusedStep);
  return new Refusal([
    toned('bad', `ringfence: no fence went to ${stage}, because the ring takes the step as a whole`),
    ...listReasons(refusals),
    ...(haveAllAnswered ? [] : [['Where a member has no fence that answers, run this at each fence instead: ', there]]),
  ]);
}

/** Whether every fence that answered the check is at that stage or above it. */
function goesDown(stage: string, { answers }: Round): boolean {
  const below: readonly unknown[] = STAGES.slice(0, STAGES.indexOf(stage as Stage));
  return [...answers.values()].flatMap(rowsOf).every((row) => isStarting(row) || !below.includes(row['from']));
}

/** To change only this fence would cut its member off from the others. */
function needToken({ token }: FleetFlags, { members }: Fleet, goal: Goal, there: Text): void {
  const others = members.filter((member) => !goal.isForeign(member));
  if (hasToken(token) || others.length === 0) return;
  const why =
    'ringfence: nothing was changed: other fences accept this request only with the write token (admin.writeToken, --token or RINGFENCE_TOKEN)';
  throw new Refusal([
    toned('bad', why),
    ...others.map(({ name, address }) => `  ${name ?? '-'} ${address}`),
    ['without a token, run this here and at each of these members: ', there],
  ]);
}

/** The order of a command that is given now. */
function newOrder({ lastOrder }: Fleet): StepOrder {
  return orderAfter(highestOrder([lastOrder]), { atMs: Date.now() });
}

function callsOf(flags: FleetFlags, body: object, { sequence, atMs }: StepOrder): (admin: string) => AdminCall {
  const path = `/api/v1/stage?fleet=${atMs}&sequence=${sequence}`;
  return (admin) => ({ admin, path, token: flags.token, signs: admin !== flags.admin, body });
}

/**
 * Asks the first process and the gateways. A NetworkPolicy may block the admin port of a pod, so a member's own address is asked only if no gateway has
 * answered for it within `gatewaysFirstMs`.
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

/** The members that no gateway has answered for. */
function unguarded(fleet: Fleet, { answers, gateways }: Round): readonly Member[] {
  if (fleet.gateways === undefined) return fleet.members;
  const rows = [fleet, ...gateways].flatMap(({ admin = '' }) => rowsOf(answers.get(admin)));
  const addresses = new Set(rows.flatMap((row) => listOf(row['addresses'])));
  // A gateway of an earlier release names no addresses.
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

/** Earlier releases mistake a signature for a wrong token, or refuse the key `check`. */
function versionHint(answer: Fields, { signs }: AdminCall): string {
  if (isWrongToken(answer) && signs) return ', or a version that does not know --fleet';
  return textOf(answer['error'])?.startsWith('the body may hold')
    ? ' (this version cannot check a step: update it, or go fence by fence)'
    : '';
}

/** Repeats the request until the fences at that address give a final answer, or time runs out. Never rejects. */
async function insist(call: AdminCall, untilMs: number): Promise<Answer> {
  let answer: Answer = { why: 'no time was left to ask it', isRefusal: false };
  for (let leftMs = untilMs - performance.now(); leftMs > 0; leftMs = untilMs - performance.now()) {
    const next = await ask({ ...call, timeoutMs: leftMs });
    // The last try may have had too little time, and the refusal before it says more.
    if ('why' in next) return 'why' in answer ? next : answer;
    answer = next;
    // Another change is under way there, or the evidence has changed since the check.
    if (!answer.some((row) => row['final'] === false && !isStarting(row))) break;
    await sleep(AGAIN_MS);
  }
  return answer;
}

/** Prints what went well, and throws the rest. */
function finish(said: readonly Said[], head: string, there: Text, remarks: readonly Block[] = []): number {
  print([...linesOf(said, true).map((line) => paragraph('', line, 4)), ...remarks]);
  const failed = linesOf(said, false);
  if (failed.length === 0) return EXIT.ok;
  throw new Refusal([...failed.map((line) => paragraph(toned('bad', `${head}  `), line)), ['run there: ', there]]);
}

function linesOf(said: readonly Said[], isOk: boolean): readonly string[] {
  return said.filter((row) => row.isOk === isOk).map(({ text }) => oneLine(text));
}

function sayRound(flags: FleetFlags, fleet: Fleet, goal: Goal, round: Round): readonly Said[] {
  const { admin, more } = fleet;
  const answerOf = (url = ''): Answer => round.answers.get(url) ?? { why: 'it was not asked', isRefusal: false };
  const sayRows = (answer: Answer, where: string) =>
    rowsOf(answer).map((row) => sayFence(`${textOf(row['fence']) ?? 'this fence'} (${where})`, row, goal));
  const first = answerOf(admin);
  const isHere = admin === flags.admin;
  // During an update a node has two gateways, and the one that the elected gateway told may be gone.
  const nodes = groups(round.gateways, ({ node }) => node).flatMap((ours): readonly Said[] => {
    const [{ node, admin: url }] = ours;
    const answer = answerOf(url);
    if (!('why' in answer) || ours.some((one) => !('why' in answerOf(one.admin))))
      return ours.flatMap((one) => sayRows(answerOf(one.admin), node));
    // Another gateway may have no pod of the ring. If it has one, that member's own line tells.
    const isOk = !goal.needsGateways || !fleet.gateways?.told.some((one) => one.node === node);
    return [{ isOk, text: `the gateway of ${node}: ${answer.why}` }];
  });
  const members = unguarded(fleet, round);
  return [
    ...('why' in first ? [{ isOk: false, text: `${isHere ? 'this fence' : admin}: ${first.why}` }] : []),
    ...sayRows(first, isHere ? 'here' : admin),
    ...nodes,
    ...members
      .filter((member) => !goal.isForeign(member))
      .map((member) => sayMember(member, answerOf(adminAt(member.address, admin)), goal)),
    ...members
      .filter(goal.isForeign)
      .map((member) => ({ isOk: true, text: `${whoText(member)}: seems to belong to another cluster, not asked` })),
    ...(more > 0 ? [{ isOk: false, text: `${more} more members were not asked` }] : []),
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
        : ` (Gateways skip this pod, because it ${whySkipped}. Run nothing there unless it has a fence.)`;
    // A refusal proves that something runs there, even if gossip says that the member is dead.
    if (answer.isRefusal || !goal.mayBeSilent(asked)) return { isOk: false, text: `${who}: ${answer.why}${skipped}` };
    return {
      isOk: true,
      text: `${who}: ${isGone ? 'dead or left' : 'not a member'} according to gossip, and no fence answers`,
    };
  }
  if (answer.length === 0) return { isOk: true, text: `${who}: its fence guards another cluster, and was skipped` };
  // A fence that has not seen its app gossip yet does not know which member it guards.
  const own =
    name === undefined
      ? answer[0]
      : (answer.find(({ member }) => nameOf(member) === name) ?? answer.find(({ member }) => member === null));
  // The fences of one process advance together, so the failure of any of them counts.
  const failed = [own ?? [], answer]
    .flat()
    .map((row) => sayFence(who, row, goal))
    .find(({ isOk }) => !isOk);
  if (failed !== undefined) return failed;
  if (own !== undefined) return sayFence(who, own, goal);
  return { isOk: isGone, text: `${who}: the fence there guards another member` };
}

function sayFence(who: string, row: Fields, { stages }: Goal): Said {
  const { from, stage, error } = row;
  if (isStarting(row))
    return { isOk: true, text: `${who}: its app does not gossip yet, and it will take the ring's stage` };
  if (error !== undefined) return { isOk: false, text: `${who}: ${textOf(error)}`, isRefusedStep: true };
  if (!stages.includes(stage))
    return { isOk: false, text: `${who}: it says that its stage is ${textOf(stage) ?? 'none'}` };
  return { isOk: true, text: from === stage ? `${who}: already at ${stage}` : `${who}: ${from} -> ${stage}` };
}

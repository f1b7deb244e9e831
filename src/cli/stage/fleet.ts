/** `ringfence stage --fleet`: moves all fences of a ring, in all processes. */

import { setTimeout as sleep } from 'node:timers/promises';
import { CliError, EXIT, oneLine } from '../../process/exit.ts';
import { escapeText } from '../../protocol/codec/text.ts';
import { paragraph } from '../../terminal/layout.ts';
import { print, Refusal } from '../../terminal/print.ts';
import { toned } from '../../terminal/text.ts';
import {
  type AdminCall,
  AdminRefusal,
  adminAt,
  adoptionPath,
  askAdoption,
  askEach,
  callAdmin,
  type Fields,
  fieldsOf,
  informedFirst,
  listOf,
  noSuchRing,
  textOf,
  whyUnanswered,
} from '../client/admin.ts';
import { findRing, type RingChoice } from '../client/other-gateways.ts';

export interface FleetFlags extends RingChoice {
  readonly fence?: string;
}

/** The time to open all fences once they are known, in ms. With the start of this process, that stays below five seconds. */
const TIME_MS = 4_000;

/** The delay before asking a fence again that was in the middle of a stage change, in ms. */
const AGAIN_MS = 200;

const THERE = toned('command', 'ringfence stage observe --force   # or accept, if the fence cannot run at observe');

/** The stages that count as open. A fence whose app and wire have different label modes cannot go below `accept`. */
const OPEN_STAGES: readonly unknown[] = ['observe', 'accept'];

interface Member {
  /** Escaped; undefined where gossip names nobody at the address. */
  readonly name: string | undefined;
  readonly address: string;
  /** Gossip says that it is dead or has left. */
  readonly isGone: boolean;
}

interface Fleet {
  /** The admin API that listed the members. */
  readonly admin: string;
  /** The cluster's label, hex. */
  readonly label: string;
  /** The members that have, or may have, a fence in another process. */
  readonly members: readonly Member[];
  /** Members that seem to belong to another cluster. They are not asked. */
  readonly foreigners: readonly Member[];
  /** How many further members the fence knows but did not list. */
  readonly more: number;
}

/** What the fences at one address answered, or why there is no answer. */
type Answer = readonly Fields[] | string;

/**
 * `ringfence stage observe --fleet --force`, the emergency exit when fences have split a ring: opens at once all fences that this one knows. Rejects
 * with a CliError that names every fence that may still be closed.
 */
export async function openFleet(flags: FleetFlags, timeMs: number = TIME_MS): Promise<number> {
  const { token = '' } = flags;
  const { admin, label, members, foreigners, more } = await fleetOf(flags);
  // Opening only this fence would cut its member off from the others.
  if (members.length > 0 && token === '') throw withoutToken(members);
  const call = { path: '/api/v1/stage', token, body: { label, stage: 'observe', force: true } };
  const untilMs = performance.now() + timeMs;
  const isHere = admin === flags.admin;
  const first = open({ ...call, admin, signs: !isHere }, untilMs);
  const answers = new Map<string, Answer>();
  await askEach(new Set(members.map(({ address }) => address)), async (address) => {
    answers.set(address, await open({ ...call, admin: adminAt(address, admin), signs: true }, untilMs));
  });
  const said = [
    ...sayFirst(await first, isHere ? undefined : admin),
    ...members.map((member) => sayMember(member, answers.get(member.address) ?? '')),
    ...foreigners.map((member) => ({
      isOpen: true,
      text: `${whoText(member)}: seems to belong to another cluster, not asked`,
    })),
  ];
  const lines = (isOpen: boolean) => said.filter((row) => row.isOpen === isOpen).map(({ text }) => oneLine(text));
  print(lines(true).map((line) => paragraph('', line, 4)));
  const closed = [...lines(false), ...(more > 0 ? [`${more} more members were not asked`] : [])];
  if (closed.length === 0) return EXIT.ok;
  throw new Refusal([...closed.map((line) => paragraph(toned('bad', 'NOT OPENED  '), line)), ['run there: ', THERE]]);
}

async function fleetOf(flags: FleetFlags): Promise<Fleet> {
  const { fence: only, ring } = flags;
  const { admin, fences } = await findRing(flags);
  const meant = fences
    .filter(({ name, cluster }) => (only === undefined || name === only) && (ring === undefined || cluster === ring))
    .sort(informedFirst);
  const [first] = meant;
  const rings = fences.map(({ cluster }) => cluster);
  if (first === undefined && ring !== undefined) throw noSuchRing(ring, rings);
  if (first === undefined) throw new CliError(EXIT.failure, [oneLine(`ringfence: no fence named ${only}`)]);
  if (meant.some(({ label }) => label !== first['label'])) {
    const names = [...new Set(rings)].join(', ');
    throw new CliError(EXIT.failure, [
      oneLine(`ringfence: this process guards several rings; choose one with --ring: ${names}`),
    ]);
  }
  // Members whose fences are in the same process are opened with this one.
  const here = new Set(fences.filter(({ label }) => label === first['label']).map(({ member }) => nameOf(member)));
  const token = admin === flags.admin ? flags.token : undefined;
  const [fence = {}] = (await askAdoption({ admin, token, path: adoptionPath(String(first['name'])) })).fences;
  const rows = listOf(fence['members']).map(fieldsOf);
  const total = fence['membersTotal'];
  const known = rows
    .filter(({ address }) => typeof address === 'string')
    .map(({ name, address, state, foreignLabel }) => {
      const isGone = state === 'dead' || state === 'left';
      return { name: textOf(name), address: String(address), isGone, isForeign: foreignLabel !== null };
    });
  return {
    admin,
    label: String(first['label']),
    members: known.filter(({ name, isForeign }) => !isForeign && (name === undefined || !here.has(name))),
    foreigners: known.filter(({ isForeign }) => isForeign),
    more: typeof total === 'number' ? total - rows.length : 0,
  };
}

function nameOf(member: unknown): string | undefined {
  return typeof member === 'string' ? textOf(escapeText(member)) : undefined;
}

/** Repeats the request until the fences at that address give a final answer, or time runs out. Never rejects. */
async function open(call: AdminCall, untilMs: number): Promise<Answer> {
  let answer: Answer = 'no time was left to ask it';
  for (let leftMs = untilMs - performance.now(); leftMs > 0; leftMs = untilMs - performance.now()) {
    try {
      const { fences } = fieldsOf(await callAdmin({ ...call, timeoutMs: leftMs }));
      if (!Array.isArray(fences)) return 'the process at that address is not a fence';
      answer = listOf(fences).map(fieldsOf);
    } catch (error) {
      const why = whyUnanswered(error);
      // A refusal proves that something runs there, even if gossip says that the member is dead.
      return error instanceof AdminRefusal ? [{ member: null, error: call.signs ? signedWhy(why) : why }] : why;
    }
    // Another change is under way there.
    if (!answer.some(({ final }) => final === false)) return answer;
    await sleep(AGAIN_MS);
  }
  return answer;
}

/** A fence that predates signed requests mistakes a signature for a wrong token. */
function signedWhy(why: string): string {
  return why === 'wrong token' ? `${why}, or a version that does not know --fleet` : why;
}

interface Said {
  /** Also true if no fence of this ring runs there. */
  readonly isOpen: boolean;
  readonly text: string;
}

/** The results of the process that listed the members. `elsewhere`: its URL, unless it is the one at --admin. */
function sayFirst(answer: Answer, elsewhere: string | undefined): readonly Said[] {
  return typeof answer === 'string'
    ? [{ isOpen: false, text: `${elsewhere ?? 'this fence'}: ${answer}` }]
    : answer.map((row) => sayFence(`${textOf(row['fence']) ?? 'this fence'} (${elsewhere ?? 'here'})`, row));
}

function whoText({ name, address }: Member): string {
  return name === undefined ? address : `${name} ${address}`;
}

function sayMember(asked: Member, answer: Answer): Said {
  const { name, isGone } = asked;
  const who = whoText(asked);
  if (typeof answer === 'string') {
    return isGone
      ? { isOpen: true, text: `${who}: dead or left according to gossip, and no fence answers` }
      : { isOpen: false, text: `${who}: ${answer}` };
  }
  if (answer.length === 0) return { isOpen: true, text: `${who}: its fence guards another cluster, and was skipped` };
  // A fence that has not seen its app gossip yet does not know which member it guards.
  const own =
    name === undefined
      ? (answer.find((row) => !isOpened(row)) ?? answer[0])
      : (answer.find(({ member }) => nameOf(member) === name) ?? answer.find(({ member }) => member === null));
  if (own !== undefined) return sayFence(who, own);
  return { isOpen: isGone, text: `${who}: the fence there guards another member` };
}

function isOpened({ stage, error }: Fields): boolean {
  return error === undefined && OPEN_STAGES.includes(stage);
}

function sayFence(who: string, row: Fields): Said {
  const { from, stage, error } = row;
  if (error !== undefined) return { isOpen: false, text: `${who}: ${textOf(error)}` };
  if (!isOpened(row)) return { isOpen: false, text: `${who}: it says that its stage is ${textOf(stage) ?? 'none'}` };
  return { isOpen: true, text: from === stage ? `${who}: already at ${stage}` : `${who}: ${from} -> ${stage}` };
}

function withoutToken(members: readonly Member[]): CliError {
  const why =
    'ringfence: nothing was changed: other fences accept this request only with the write token (admin.writeToken, --token or RINGFENCE_TOKEN)';
  const names = members.map(({ name, address }) => `  ${name ?? '-'} ${address}`);
  return new Refusal([
    toned('bad', why),
    ...names,
    ['without a token, run this here and at each of these members: ', THERE],
  ]);
}

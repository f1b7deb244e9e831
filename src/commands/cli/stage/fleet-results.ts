/** Evaluates the responses to a stage request that was sent to all fences of a ring. No I/O. */

import { oneLine } from '../../../base/process/exit.ts';
import { groups } from '../../../base/process/group-by.ts';
import type { Confirmation } from '../../../control/api/fleet-change.ts';
import type { FenceResult } from '../../../control/api/stage-change.ts';
import { adminAt } from '../client/admin.ts';
import { memberNameOf } from '../client/adoption.ts';
import type { GatewayAt } from '../client/other-gateways.ts';
import { isStarting } from './checked-step.ts';
import type { FleetFlags, FleetMember, FleetRing } from './fleet-members.ts';

/**
 * The response of one admin API, with one entry per fence, or the reason why the request failed. `isRefusal` means that
 * a server at that address responded with an error.
 */
export type StageReply = readonly FenceResult[] | { readonly why: string; readonly isRefusal: boolean };

/** The responses to one request that was sent to the whole fleet. */
export interface FleetReplies {
  /** Keyed by admin API URL. */
  readonly answers: ReadonlyMap<string, StageReply>;
  readonly gateways: readonly GatewayAt[];
  /** The admin API URLs of the gateways whose fences are known to run. */
  readonly serving: ReadonlySet<string>;
}

export interface Criteria {
  /** The stage that was requested. */
  readonly wanted: string;
  /** The stages that count as success. A fence that reports any other stage counts as a failure. */
  readonly stages: readonly string[];
  /**
   * Whether the command fails if a gateway with pods of the ring does not respond. If true, it fails even when the
   * fences of those pods respond at the pods' own addresses.
   */
  readonly needsGateways: boolean;
  /** Whether it is acceptable that nothing responds at the member's address. */
  mayBeSilent(member: FleetMember): boolean;
  /** Whether the member is considered foreign, and therefore not contacted. */
  isForeign(member: FleetMember): boolean;
}

export interface ResultLine extends Confirmation {
  /**
   * Set if a fence evaluated the stage change and refused it. That fence would also refuse the command without
   * `--fleet`.
   */
  readonly isRefusedStep?: true;
}

/** Returns the stages that fulfil a request for `stage`. A fence that must translate labels stops at `accept`. */
export function stagesMeeting(stage: string): readonly string[] {
  return stage === 'observe' ? ['observe', 'accept'] : [stage];
}

/** Describes one fence's change to the stage `wanted`. */
export function fenceChangeText(from: string | undefined, stage: string, wanted: string | undefined): string {
  const change = from === stage ? `already at ${stage}` : `${from} -> ${stage}`;
  const isAtFloor = wanted === 'observe' && stage === 'accept';
  return isAtFloor ? `${change}, its lowest stage, because it must translate cluster labels` : change;
}

/** Returns the members that do not appear in any gateway's response. */
export function unguarded(fleet: FleetRing, { answers, gateways }: FleetReplies): readonly FleetMember[] {
  if (fleet.gateways === undefined) return fleet.members;
  const rows = [fleet, ...gateways].flatMap(({ admin = '' }) => rowsOf(answers.get(admin)));
  const addresses = new Set(rows.flatMap((row) => row.addresses ?? []));
  // Also match by name, because a member may advertise another address than its pod's.
  const names = new Set(rows.flatMap((row) => memberNameOf(row) ?? []));
  return fleet.members.filter(
    ({ name, address }) => !addresses.has(address) && !(name !== undefined && names.has(name)),
  );
}

export function rowsOf(answer: StageReply | undefined): readonly FenceResult[] {
  return answer === undefined || 'why' in answer ? [] : answer;
}

export function resultLines(said: readonly Confirmation[], isOk: boolean): readonly string[] {
  return said.filter((row) => row.isOk === isOk).map(({ text }) => oneLine(text));
}

export function sayRound(
  flags: FleetFlags,
  fleet: FleetRing,
  goal: Criteria,
  round: FleetReplies,
): readonly ResultLine[] {
  const { admin, more } = fleet;
  const answerOf = (url = ''): StageReply =>
    round.answers.get(url) ?? { why: 'it was not contacted', isRefusal: false };
  const sayRows = (answer: StageReply, where: string) =>
    rowsOf(answer).map((row): ResultLine => ({ subject: 'fence', ...sayFence(`${row.fence} (${where})`, row, goal) }));
  const first = answerOf(admin);
  const isHere = admin === flags.admin;
  const nodes = groups(round.gateways, ({ node }) => node).flatMap((ours): readonly ResultLine[] => {
    const [{ node, admin: url }] = ours;
    const answer = answerOf(url);
    const replies = [...ours.map((one) => answerOf(one.admin)), ...(node === fleet.gateways?.node ? [first] : [])];
    if (!('why' in answer) || replies.some((reply) => !('why' in reply))) {
      // During a rolling update, a node has two gateways, which share its pods. One that is starting or stopping need
      // not respond.
      const hasPods = replies.some((reply) => rowsOf(reply).length > 0);
      return ours.flatMap(({ name, admin = '' }): readonly ResultLine[] => {
        const reply = answerOf(admin);
        if (!('why' in reply) || !hasPods || !round.serving.has(admin)) return sayRows(reply, node);
        return [{ subject: 'gateway', isOk: false, text: `the second gateway on ${node}, ${name}: ${reply.why}` }];
      });
    }
    // A gateway that the leader did not report might not have any pods of this ring, so the command does not require a
    // response from it. If the gateway does have such a pod, the output line for that member shows the failure.
    const isOk = !goal.needsGateways || !fleet.gateways?.reported.some((one) => one.node === node);
    return [{ subject: 'gateway', isOk, text: `the gateway on ${node}: ${answer.why}` }];
  });
  const members = unguarded(fleet, round);
  const lines: (ResultLine | false)[] = [
    'why' in first && { subject: 'gateway', isOk: false, text: `${isHere ? 'this fence' : admin}: ${first.why}` },
    ...sayRows(first, isHere ? 'here' : admin),
    ...nodes,
    ...members
      .filter((member) => !goal.isForeign(member))
      .map((member) => sayMember(member, answerOf(adminAt(member.address, admin)), goal)),
    ...members.filter(goal.isForeign).map((member) => {
      const text = `${whoText(member)}: skipped, because it seems to belong to another cluster`;
      return aboutMember(member, { isOk: true, text });
    }),
    more > 0 && { subject: 'ring', isOk: false, text: `${more} more members were not contacted` },
  ];
  return lines.filter((line) => line !== false);
}

type Judgement = Pick<ResultLine, 'isOk' | 'text' | 'isRefusedStep'>;

function aboutMember({ name, address }: FleetMember, judgement: Judgement): ResultLine {
  return { subject: 'member', name, address, ...judgement };
}

function whoText({ name, address }: FleetMember): string {
  return name === undefined ? address : `${name} ${address}`;
}

export function sayMember(asked: FleetMember, answer: StageReply, goal: Criteria): ResultLine {
  return aboutMember(asked, judgeMember(asked, answer, goal));
}

function judgeMember(asked: FleetMember, answer: StageReply, goal: Criteria): Judgement {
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
      : (answer.find((row) => memberNameOf(row) === name) ?? answer.find(({ member }) => member === null));
  // The fences of one process change stage together, so a failure of any of them counts as a failure for this member.
  const ownFirst = own === undefined ? answer : [own, ...answer];
  const failed = ownFirst.map((row) => sayFence(who, row, goal)).find(({ isOk }) => !isOk);
  if (failed !== undefined) return failed;
  if (own !== undefined) return sayFence(who, own, goal);
  return { isOk: isGone, text: `${who}: the fence at that address belongs to another member` };
}

function sayFence(who: string, row: FenceResult, { stages, wanted }: Criteria): Judgement {
  const { from, stage, error } = row;
  if (isStarting(row))
    return { isOk: true, text: `${who}: its app has not gossiped yet; the fence will start at the ring's stage` };
  if (error !== undefined) return { isOk: false, text: `${who}: ${error}`, isRefusedStep: true };
  if (!stages.includes(stage)) return { isOk: false, text: `${who}: it reports stage ${stage}` };
  return { isOk: true, text: `${who}: ${fenceChangeText(from, stage, wanted)}` };
}

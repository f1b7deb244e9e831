/**
 * Changes the stage of all fences of a ring. The command line and the kubectl plugin both use this
 * operation. It succeeds only if every fence that may be running has confirmed.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { oneLine } from '../../../base/process/exit.ts';
import type { StepOrder } from '../../../control/adoption/manual-step.ts';
import type { FleetChange } from '../../../control/api/fleet-change.ts';
import type { FenceResult } from '../../../control/api/stage-change.ts';
import type { Stage } from '../../../core/policy/stage.ts';
import { type AdminCall, adminAt, askEach, whyUnanswered } from '../client/admin.ts';
import { type FleetFlags, type FleetMember, type FleetRing, membersAt } from './fleet-members.ts';
import { askFleet, insist, stageCalls } from './fleet-requests.ts';
import {
  type Criteria,
  type FleetReplies,
  type ResultLine,
  rowsOf,
  type StageReply,
  sayMember,
  sayRound,
  unguarded,
} from './fleet-results.ts';
import { restartCauses } from './remark.ts';

/** How many fences are asked for the members that joined, one after the other. */
const LIST_ATTEMPTS_MAX = 3;

export interface FleetRequest {
  readonly stage: Stage;
  readonly force: boolean;
  readonly order: StepOrder;
  readonly goal: Criteria;
  /** The criteria for members that join meanwhile. Defaults to `goal`. */
  readonly newcomerGoal?: Criteria;
  /** The time limit, including those members. */
  readonly timeMs: number;
  /** How long the gateways get, before the members that they have not reported are contacted directly. */
  readonly gatewaysFirstMs: number;
  /** The responses to a dry run. An address that had no fence of the ring then is not contacted again. */
  readonly checked?: FleetReplies['answers'];
}

export interface FleetOutcome {
  readonly change: FleetChange;
  /** The response of each fence, with its remarks. */
  readonly fences: readonly FenceResult[];
}

/** Never rejects. */
export async function changeFleet(flags: FleetFlags, fleet: FleetRing, request: FleetRequest): Promise<FleetOutcome> {
  const { stage, force, goal, newcomerGoal = goal, timeMs } = request;
  const untilMs = performance.now() + timeMs;
  const callAt = stageCalls(flags, fleet, { stage, force }, request.order);
  const changeAt = async (admin: string): Promise<StageReply> => {
    const checked = request.checked?.get(admin);
    return checked !== undefined && rowsOf(checked).length === 0 ? checked : insist(callAt(admin), untilMs);
  };
  const withFences = [...(request.checked ?? [])].flatMap(([admin, reply]) => (rowsOf(reply).length > 0 ? admin : []));
  const { round, done } = askFleet(fleet, goal, changeAt, request.gatewaysFirstMs, withFences);
  // An unresponsive member uses up all the time. So look for new members after half of it at the latest.
  await Promise.race([done, sleep(timeMs / 2, undefined, { ref: false })]);
  const newcomers = await changeNewcomers(flags, fleet, goal, round, callAt, untilMs);
  await done;
  const lines = [...sayRound(flags, fleet, goal, round), ...sayNewcomers(fleet, newcomerGoal, round, newcomers)];
  const confirmations = lines.map(({ subject, isOk, text, name, address }) => ({
    subject,
    isOk,
    text: oneLine(text),
    name,
    address,
  }));
  const fences = [...round.answers.values()].flatMap(rowsOf);
  const isConfirmed = lines.every(({ isOk }) => isOk);
  return { fences, change: { ring: fleet.ring, stage, isConfirmed, confirmations, warnings: restartCauses(fences) } };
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
    return [{ subject: 'ring', isOk: false, text: `${text}: ${newcomers.why}` }];
  }
  // A slow gateway may have responded for a new member after the command contacted that member directly.
  const direct = new Set(unguarded({ ...fleet, members: [...newcomers.keys()] }, round));
  return [...newcomers].flatMap(([member, answer]) => {
    // A new pod can be listed before it gossips, and before its fence starts.
    const hasNotStarted = member.name === undefined && 'why' in answer && !answer.isRefusal;
    return direct.has(member) && !hasNotStarted ? sayMember(member, answer, goal) : [];
  });
}

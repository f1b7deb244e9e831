/** The members of a ring and whether each belongs to it, as one fence knows them, or several fences of the ring together. */

import { tupleKey } from '../../core/gossip/gossip.ts';
import { isLiving, type MemberView } from '../../core/gossip/members.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import {
  type Belonging,
  belongingOf,
  hasForeignFence,
  type Standing,
  standingOf,
} from '../adoption/readiness/standing.ts';
import { MemberAddresses } from '../fence/member-addresses.ts';
import type { FenceState } from '../fence/state.ts';

export interface JudgedMember extends Belonging {
  readonly member: MemberView;
  readonly standing: Standing;
  /** Undefined for the fence's own app, and for a member that gossip has not named lately. */
  readonly shown: Evidence | undefined;
}

/** Every member that one fence knows; none while inspection is off. */
export function judgedMembers(fence: FenceState, addresses = new MemberAddresses(fence)): JudgedMember[] {
  const { adoption, context } = fence;
  const { gossip } = fence.inspection;
  if (gossip === undefined) return [];
  const situation = adoption.evidence.situation();
  const rows = new Map(situation.evidence.map((row) => [row.name, row]));
  const nowMs = context.now();
  return gossip.members(nowMs).map((view) => {
    const member = view.app ? { ...view, foreignLabel: undefined } : view;
    const row = rows.get(member.name);
    // The evidence may be a second older, and the member may have moved.
    const shown = row?.address === member.address ? row : undefined;
    const isFormer = member.isFormer || gossip.member(member.name)?.mayHaveLeft;
    const standing = reportedStanding(
      member,
      standingOf(isFormer ? { ...member, isFormer } : member, shown),
      addresses,
    );
    const { belongs, evidence } = belongingOf(standing);
    return { member, shown, standing, belongs, evidence };
  });
}

/** `standing` goes by the advertised address alone, as admission does. A report also considers the member's other addresses. */
function reportedStanding(member: MemberView, standing: Standing, addresses: MemberAddresses): Standing {
  const { isStripped, isMisnamed } = standing;
  if (isMisnamed || (standing.is !== 'outside' && standing.is !== 'unknown')) return standing;
  if (addresses.behindNatOf(member)?.isConfirmed) return { is: 'own', by: 'fence', isStripped, isMisnamed };
  const isExplained = standing.is === 'outside' && addresses.explains(member.name, member.address);
  return isExplained ? { is: 'unknown', why: 'unproven', isStripped, isMisnamed } : standing;
}

/** Fences of one ring whose members are read. All know much the same, and a gateway may have a hundred with a thousand members each. */
export const INFORMED_FENCES_MAX = 3;

/** The fences that know most: those with foreigners first, so that no merge is missed. Without an app a fence only knows the past. */
export function informedFences(fences: readonly FenceState[]): FenceState[] {
  const inspecting = fences.filter(({ inspection }) => inspection.gossip !== undefined);
  const up = inspecting.filter(({ path }) => path.appUp() !== false);
  return (up.length > 0 ? up : inspecting)
    .map((fence) => ({ fence, foreigners: livingForeigners(fence), size: fence.inspection.gossip?.size() ?? 0 }))
    .sort((a, b) => b.foreigners - a.foreigners || b.size - a.size)
    .slice(0, INFORMED_FENCES_MAX)
    .map(({ fence }) => fence);
}

function livingForeigners({ inspection: { gossip }, context }: FenceState): number {
  if (gossip === undefined || gossip.alarmsRaised() === 0) return 0;
  return gossip.alarms(context.now()).filter(({ name }) => isLiving({ state: gossip.stateOf(name) })).length;
}

/** Each member once. Where fences differ, what speaks against a member counts most, and then what speaks for it. */
export function joinMembers(lists: readonly (readonly JudgedMember[])[]): readonly JudgedMember[] {
  if (lists.length === 1) return lists.flat();
  const joined = new Map<string, JudgedMember>();
  for (const judged of lists.flat()) {
    const key = tupleKey(judged.member);
    const known = joined.get(key);
    if (known === undefined || weightOf(judged) > weightOf(known)) joined.set(key, judged);
  }
  return [...joined.values()];
}

function weightOf({ standing, member }: JudgedMember): number {
  switch (standing.is) {
    case 'foreign':
      if (standing.by === 'pod') return 5;
      return isLiving(member) ? 7 : 6;
    case 'outside':
      return 4;
    case 'former':
      return 3;
    case 'own':
      if (member.outside !== undefined) return 4;
      // Only other fences see the label that a member's own fence puts on.
      return standing.by === 'app' ? 1 : 2;
    case 'unknown':
      return standing.why === 'other_fence' ? 4 : 0;
  }
}

export function countLiving(members: readonly JudgedMember[]): Record<Belonging['belongs'], number> {
  const counts = { own: 0, foreign: 0, unknown: 0 };
  for (const { member, belongs } of members) if (isLiving(member)) counts[belongs]++;
  return counts;
}

/** Whether the member is in the ring now. Gossip may go on calling a former member alive. */
export function isPresent({ member, standing }: JudgedMember): boolean {
  return isLiving(member) && standing.is !== 'former';
}

/** Whether another cluster's fence answers at a present member's address, without the proof that raises the merge alarm. */
export function isBehindOtherFence(judged: JudgedMember): boolean {
  return isPresent(judged) && judged.belongs !== 'foreign' && hasForeignFence(judged.shown);
}

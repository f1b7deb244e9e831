/** When `auto` takes a ring back to `accept`, because a member without a fence is cut off. Pure. */
import { highestOf, isBelow, type Stage } from '../../core/policy/stage.ts';
import { rowOf } from '../../report/findings/finding.ts';
import { nameList } from '../../report/findings/words.ts';
import type { ReportedFence, ReportedRing } from './messages.ts';
import type { RingFacts } from './ring-facts.ts';
import type { RingStatus } from './status.ts';

/** The lowest stage that still keeps foreigners out, by their addresses. */
export const BACK_STAGE = 'accept' satisfies Stage;

/** `wentBack` of the status. It lasts until the ring is at `enforce` again, or a person has decided on the stage. */
export function wayBack({ nodes, before, spec }: Pick<RingFacts, 'nodes' | 'before' | 'spec'>): RingStatus['wentBack'] {
  const { configured, heldAt, wentBack } = before ?? {};
  if ((spec.stage ?? configured?.stage) !== 'auto' || heldAt !== undefined) return undefined;
  const reports = nodes.flatMap(({ report }) => report ?? []);
  const stages = reports.flatMap(({ fences }) => fences.flatMap(({ stage, starting }) => (starting ? [] : stage)));
  const isAbove = isBelow(BACK_STAGE, highestOf(stages) ?? BACK_STAGE);
  const members = reports.flatMap(({ unfencedMembers = [] }) => unfencedMembers).sort();
  const isAllowed = nodes.every(({ report, isFresh }) => report === undefined || (isFresh && allowsWayBack(report)));
  if (isAbove && isAllowed && members.length > 0) return { members: nameList(members), isUnderWay: true };
  const isOver = stages.length > 0 && stages.every((stage) => stage === 'enforce');
  if (wentBack === undefined || isOver) return undefined;
  // A fence that its annotation keeps higher never takes the step, and must not keep the ring from advancing again.
  const isDue = reports.some(({ fences }) =>
    fences.some((fence) => !fence.starting && isBelow(BACK_STAGE, fence.stage) && !isPinned(fence)),
  );
  // The step also remains for gateways that are down, whose fences would come back at their former stage.
  const isUnderWay = wentBack.isUnderWay && (isDue || nodes.some(({ isFresh }) => !isFresh));
  return { members: wentBack.members, ...(isUnderWay && { isUnderWay }) };
}

/** A gateway of an earlier release reports no `canGoBack`, and would not make up for the member's join. */
function allowsWayBack({ canGoBack = false, fences, hasAlarms, findings = [] }: ReportedRing): boolean {
  const mayBeMerged = findings.some(
    (one) =>
      rowOf(one).verdict === 'merged' || ['merge_suspected', 'several_rings', 'outside_rules'].includes(one.code),
  );
  return canGoBack && !hasAlarms && !mayBeMerged && !fences.some(isPinned);
}

function isPinned(fence: ReportedFence): boolean {
  return isBelow(BACK_STAGE, pinnedStage(fence) ?? BACK_STAGE);
}

/** The fence's own stage on the way back. A pod's annotation `auto` gives it the stage `enforce` of its own, and yet allows that way. */
export function pinnedStage({ auto, ownStage }: Pick<ReportedFence, 'auto' | 'ownStage'>): Stage | undefined {
  return auto ? undefined : ownStage;
}

/** Decides when `auto` lowers a ring to `accept` because a member without a fence is cut off. Pure. */
import { highestOf, isBelow, type Stage } from '../../core/policy/stage.ts';
import { rowOf } from '../../report/findings/finding.ts';
import { nameList } from '../../report/findings/words.ts';
import type { ReportedFence, ReportedRing } from './messages.ts';
import type { RingFacts } from './ring-facts.ts';
import type { RingStatus } from './status.ts';

/**
 * The stage to which `auto` lowers a ring so that a member without a fence can gossip again. It is the lowest stage
 * that still rejects foreign members, which the fences then recognise by their addresses.
 */
export const STEP_BACK_STAGE = 'accept' satisfies Stage;

/**
 * Returns the value of `status.wentBack`, which records that `auto` lowered the ring's stage. The field stays set until
 * the ring is back at `enforce`, or a user has chosen a stage.
 */
export function decideStepBack({
  nodes,
  before,
  spec,
}: Pick<RingFacts, 'nodes' | 'before' | 'spec'>): RingStatus['wentBack'] {
  const { configured, heldAt, wentBack } = before ?? {};
  if ((spec.stage ?? configured?.stage) !== 'auto' || heldAt !== undefined) return undefined;
  const reports = nodes.flatMap(({ report }) => report ?? []);
  const stages = reports.flatMap(({ fences }) => fences.flatMap(({ stage, starting }) => (starting ? [] : stage)));
  const isAbove = isBelow(STEP_BACK_STAGE, highestOf(stages) ?? STEP_BACK_STAGE);
  const members = reports.flatMap(({ unfencedMembers = [] }) => unfencedMembers).sort();
  const isAllowed = nodes.every(({ report, isFresh }) => report === undefined || (isFresh && allowsStepBack(report)));
  if (isAbove && isAllowed && members.length > 0) return { members: nameList(members), isUnderWay: true };
  const isBackAtEnforce = stages.length > 0 && stages.every((stage) => stage === 'enforce');
  if (wentBack === undefined || isBackAtEnforce) return undefined;
  // The ring is still being lowered as long as a fence is above STEP_BACK_STAGE. Ignore fences that a pod annotation
  // pins to a higher stage. They are never lowered, so waiting for them would keep the ring from ever advancing again.
  const isDue = reports.some(({ fences }) =>
    fences.some((fence) => !fence.starting && isBelow(STEP_BACK_STAGE, fence.stage) && !isPinned(fence)),
  );
  // While any gateway is down, the ring also counts as still being lowered. Otherwise that gateway's fences would come
  // back at their previous stage.
  const isUnderWay = wentBack.isUnderWay && (isDue || nodes.some(({ isFresh }) => !isFresh));
  return { members: wentBack.members, ...(isUnderWay && { isUnderWay }) };
}

/**
 * Whether a node's report allows `auto` to lower the stage. A gateway of an earlier Ringfence release does not report
 * `canGoBack`, so its report never allows this. Such a gateway does not retry the failed join of a member that was cut
 * off, so a lower stage would not help.
 */
function allowsStepBack({ canGoBack = false, fences, hasAlarms, findings = [] }: ReportedRing): boolean {
  const mayBeMerged = findings.some(
    (one) =>
      rowOf(one).verdict === 'merged' || ['merge_suspected', 'several_rings', 'outside_rules'].includes(one.code),
  );
  return canGoBack && !hasAlarms && !mayBeMerged && !fences.some(isPinned);
}

function isPinned(fence: ReportedFence): boolean {
  return isBelow(STEP_BACK_STAGE, pinnedStage(fence) ?? STEP_BACK_STAGE);
}

/**
 * Returns the stage below which the leader must not automatically lower this fence. That is normally `ownStage`, the
 * stage that is configured for this fence alone. The exception is a pod whose stage annotation is `auto`: its
 * `ownStage` is `enforce`, but the leader may still lower its fence.
 */
export function pinnedStage({ auto, ownStage }: Pick<ReportedFence, 'auto' | 'ownStage'>): Stage | undefined {
  return auto ? undefined : ownStage;
}

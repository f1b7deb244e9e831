/**
 * A fence sets a DSCP mark on the gossip that it sends. The kernel fallback uses the marks to recognise the ring's
 * traffic (docs/design/hold.md). This file checks whether each member's gossip arrives with the mark. If marks are
 * missing, it works out what would go wrong while a fence is down. No I/O.
 */

import { type Stage, wireLabelMode } from '../../../core/policy/stage.ts';
import type { Evidence } from './evidence.ts';
import { isForeignMember } from './ownership.ts';
import type { Situation } from './situation.ts';

export const MARK_LOSSES = [
  /** Gossip with the member stops while this fence is down. */
  'gossip',
  /**
   * This fence and the member's fence add a cluster label that the app does not support. So gossip with the member
   * stops while either fence is down.
   */
  'labelled_gossip',
  /** If another pod reuses the member's address while this fence is down, nothing blocks that pod's traffic. */
  'new_owner',
] as const;
export type MarkLoss = (typeof MARK_LOSSES)[number];

export interface DscpArrivals {
  readonly arriving: readonly Evidence[];
  readonly missing: readonly Evidence[];
  /** The consequences of the missing DSCP marks. Empty if no marks are missing, or if the ring does not need them. */
  readonly losses: readonly MarkLoss[];
}

/**
 * Returns which members' DSCP marks arrive and which are missing, and what the consequences would be at `stage`.
 * Returns undefined if the fence does not use marks, or knows nothing about them yet.
 */
export function marksOf(situation: Situation, stage: Stage = situation.stage): DscpArrivals | undefined {
  const { marks, evidence, labelModes } = situation;
  if (marks === undefined || marks.whenDown === 'closed' || situation.stage === 'observe' || stage === 'observe') {
    return undefined;
  }
  const members = evidence.filter(
    (row) => row.state === 'alive' && !isForeignMember(row) && reachesApp(row, situation),
  );
  const missing = members.filter(({ address }) => marks.unmarked.has(address));
  const needsFence = labelModes.sends === 'none' && wireLabelMode(stage, labelModes.wire) === 'own';
  // While the fence is down, a foreign pod may reuse a member's address. Only the kernel fallback can then block that
  // pod, and it needs the DSCP marks on members' gossip to do so. The kernel need not block the pod if the app verifies
  // the cluster label itself and no other ring shares that label. With `whenDown: open`, the kernel blocks nobody, so
  // neither `gossip` nor `new_owner` applies.
  const needsKernel = labelModes.takes !== 'own' || situation.isLabelShared === true;
  const applies: Record<MarkLoss, boolean> = {
    gossip: !needsFence && needsKernel && marks.whenDown === undefined,
    labelled_gossip: needsFence,
    new_owner: needsKernel && marks.whenDown === 'hold',
  };
  return {
    arriving: members.filter(({ address }) => !marks.unmarked.has(address)),
    missing,
    losses: MARK_LOSSES.filter((loss) => missing.length > 0 && applies[loss]),
  };
}

/**
 * Whether the member's gossip reaches the app. A missing mark matters only for such a member. For any other member, a
 * missing mark proves nothing, and an outage of the fence would not make things worse.
 */
function reachesApp({ ownMs, unlabelled, admitted }: Evidence, { stage }: Situation): boolean {
  return ownMs > 0 || (unlabelled !== undefined && admitted && stage !== 'enforce');
}

/**
 * Returns the members that would be put at risk by advancing to stage `to`. At a later stage, the fences may add a
 * cluster label that the apps do not support. The kernel fallback then relies on DSCP marks. If a member's gossip
 * arrives without that mark, gossip with that member stops whenever a fence is down. The result is empty if that risk
 * already exists at the current stage.
 */
export function exposedByStep(to: Stage, situation: Situation): readonly Evidence[] {
  const isExposed = (marks: DscpArrivals | undefined): marks is DscpArrivals =>
    marks?.losses.includes('labelled_gossip') === true;
  const after = marksOf(situation, to);
  return isExposed(after) && !isExposed(marksOf(situation)) ? after.missing : [];
}

/**
 * Combines the results of several fences of one ring. A member's marks count as missing if any fence does not receive
 * them.
 */
export function mergeMarks(all: readonly DscpArrivals[]): DscpArrivals | undefined {
  if (all.length === 0) return undefined;
  const missing = uniqueMembers(all.flatMap((marks) => marks.missing));
  const addresses = new Set(missing.map(({ address }) => address));
  return {
    arriving: uniqueMembers(all.flatMap((marks) => marks.arriving)).filter(({ address }) => !addresses.has(address)),
    missing,
    losses: MARK_LOSSES.filter((loss) => all.some(({ losses }) => losses.includes(loss))),
  };
}

/** Removes duplicate members, and keeps the order of first appearance. */
export function uniqueMembers(rows: readonly Evidence[]): readonly Evidence[] {
  return [...new Map(rows.map((row) => [`${row.address} ${row.port}`, row])).values()];
}

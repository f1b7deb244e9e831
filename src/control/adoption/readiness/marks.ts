/** Whose DSCP marks arrive, and what the ring would lose without them while a fence is away (docs/design/hold.md). Pure. */

import { type Stage, wireLabelMode } from '../../../core/policy/stage.ts';
import type { Evidence } from './evidence.ts';
import type { Situation } from './situation.ts';
import { isForeigner } from './standing.ts';

/** What it can cost that a member's marks do not arrive. A closed list. */
export const MARK_LOSSES = [
  /** Gossip with the member stops while this fence is away. */
  'gossip',
  /** The same while either fence is away, because the app cannot speak the label that is on the wire. */
  'labelled_gossip',
  /** While this fence is away, a new owner of the member's address passes. */
  'new_owner',
] as const;
export type MarkLoss = (typeof MARK_LOSSES)[number];

export interface Marks {
  readonly arriving: readonly Evidence[];
  readonly missing: readonly Evidence[];
  /** Empty where no marks are missing, and where the ring does not need them. */
  readonly losses: readonly MarkLoss[];
}

/** The losses are those at `stage`. Undefined where marks play no part, and while nothing is known of them. */
export function marksOf(situation: Situation, stage: Stage = situation.stage): Marks | undefined {
  const { marks, evidence, labelModes } = situation;
  if (marks === undefined || marks.whenDown === 'closed' || situation.stage === 'observe' || stage === 'observe') {
    return undefined;
  }
  const members = evidence.filter((row) => row.state === 'alive' && !isForeigner(row) && isHeard(row, situation));
  const missing = members.filter(({ address }) => marks.unmarked.has(address));
  const needsFence = labelModes.sends === 'none' && wireLabelMode(stage, labelModes.wire) === 'own';
  // An app that verifies a label of its own keeps a new owner out by itself. With `open`, marks keep nobody out.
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

/** Whether the member's gossip gets in. If it does not, missing marks mean nothing, and nothing more can be lost. */
function isHeard({ ownMs, unlabelled, admitted }: Evidence, { stage }: Situation): boolean {
  return ownMs > 0 || (unlabelled !== undefined && admitted && stage !== 'enforce');
}

/** The members that the ring would lose while a fence is away after the step to `to`, because that step puts the label on the wire. */
export function exposedByStep(to: Stage, situation: Situation): readonly Evidence[] {
  const isExposed = (marks: Marks | undefined): marks is Marks => marks?.losses.includes('labelled_gossip') === true;
  const after = marksOf(situation, to);
  return isExposed(after) && !isExposed(marksOf(situation)) ? after.missing : [];
}

/** What several fences of one ring have found. A member's marks are missing if any fence misses them. */
export function joinMarks(all: readonly Marks[]): Marks | undefined {
  if (all.length === 0) return undefined;
  const missing = onceEach(all.flatMap((marks) => marks.missing));
  const addresses = new Set(missing.map(({ address }) => address));
  return {
    arriving: onceEach(all.flatMap((marks) => marks.arriving)).filter(({ address }) => !addresses.has(address)),
    missing,
    losses: MARK_LOSSES.filter((loss) => all.some(({ losses }) => losses.includes(loss))),
  };
}

/** Each member once, in the order in which they first come. */
export function onceEach(rows: readonly Evidence[]): readonly Evidence[] {
  return [...new Map(rows.map((row) => [`${row.address} ${row.port}`, row])).values()];
}

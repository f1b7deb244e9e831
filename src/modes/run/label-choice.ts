/** Chooses the label of a sidecar whose ring nobody has named, by what its app and the ring's other fences say. Labels are in hex. Pure. */

import { groups } from '../../base/process/group-by.ts';
import type { AnsweredFence } from '../../control/probe/fleet.ts';

export type Voter = Pick<AnsweredFence, 'label' | 'wantedLabel' | 'isLabelConfirmed' | 'stage' | 'starting'>;

export interface Poll {
  /** The ring's fences among those that were asked. */
  readonly peers: readonly Voter[];
  /** Whether the sources have answered, and every address that was asked has answered or refused the connection. */
  readonly isComplete: boolean;
}

/**
 * Fences above `observe` add or demand their label, so it holds for everybody. Until there is one, the ring takes the label on which all apps agree. A fence
 * that takes no label from its app insists on the one that it has.
 */
export function chooseLabel(own: Voter, { peers, isComplete }: Poll): string {
  const active = peers.filter(isActive);
  // A confirmed fence never gives way, and the others may have started with a guess.
  const confirmed = active.filter(({ isLabelConfirmed }) => isLabelConfirmed);
  if (active.length > 0) return commonestLabel(confirmed.length > 0 ? confirmed : active, own.label);
  const ownWish = isActive(own) ? [] : wishOf(own);
  const [agreed, ...others] = new Set([...ownWish, ...peers.flatMap(wishOf)]);
  if (isComplete && agreed !== undefined && others.length === 0) return agreed;
  return ownWish.length > 0 ? own.label : commonestLabel(peers, own.label);
}

/** Whether the poll shows that the ring has the label. */
export function confirms({ peers, isComplete }: Poll, label: string): boolean {
  return isComplete && peers.length > 0 && peers.every((peer) => peer.label === label);
}

/** Whether a fence whose label was confirmed still has a reason to ask. From `accept` on it has none, so that no peer can talk it into another label. */
export function mayWantAnother(own: Voter): boolean {
  return !isActive(own) && wishOf(own)[0] !== own.label;
}

function isActive({ stage, starting }: Voter): boolean {
  return stage !== 'observe' && !starting;
}

/** Empty while the app has not shown its label. */
function wishOf({ label, wantedLabel = label }: Voter): readonly string[] {
  return wantedLabel === null ? [] : [wantedLabel];
}

/** `own` wins a tie, and stands where there is no fence. */
function commonestLabel(fences: readonly Voter[], own: string): string {
  const score = (same: readonly Voter[]) => 2 * same.length + Number(same[0]?.label === own);
  return groups(fences, ({ label }) => label).toSorted((a, b) => score(b) - score(a))[0]?.[0].label ?? own;
}

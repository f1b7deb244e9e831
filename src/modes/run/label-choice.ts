/**
 * Chooses a sidecar's cluster label when its ring has no explicit name. The choice depends on the label that the app
 * uses, and on the ring's other fences. Labels are in hex. Pure.
 *
 * No label is adopted while a queried peer is unresponsive. Above `observe`, a new pod is therefore cut off until its
 * sidecar can contact a peer.
 */

import { groups } from '../../base/process/group-by.ts';
import type { AnsweredFence } from '../../control/probe/fleet.ts';

export type Voter = Pick<AnsweredFence, 'label' | 'wantedLabel' | 'isLabelConfirmed' | 'stage' | 'starting'>;

export interface Poll {
  /** The queried fences that belong to this ring. */
  readonly peers: readonly Voter[];
  /**
   * Whether discovery has returned a result, and every queried address has either responded or refused the connection.
   */
  readonly isComplete: boolean;
}

/**
 * Returns the cluster label that the local fence, `own`, should use. A fence above `observe` adds its label to traffic,
 * or requires the label. So if any peer is above `observe`, the local fence must use that peer's label. Otherwise the
 * fences vote, and the label changes only if the vote is unanimous. A fence that takes its label from its app votes for
 * the app's label. Any other fence votes for its current label.
 */
export function chooseLabel(own: Voter, { peers, isComplete }: Poll): string {
  const active = peers.filter(isAboveObserve);
  // Among the peers above `observe`, prefer those with a confirmed label, which means that the ring's other fences were
  // seen to use it too. A confirmed peer never changes its label, whereas an unconfirmed peer may have started with a
  // guess.
  const confirmed = active.filter(({ isLabelConfirmed }) => isLabelConfirmed);
  if (active.length > 0) return mostCommonLabel(confirmed.length > 0 ? confirmed : active, own.label);
  const ownVote = isAboveObserve(own) ? [] : voteOf(own);
  const [agreed, ...others] = new Set([...ownVote, ...peers.flatMap(voteOf)]);
  if (isComplete && agreed !== undefined && others.length === 0) return agreed;
  return ownVote.length > 0 ? own.label : mostCommonLabel(peers, own.label);
}

/** Whether the responses from the ring's other fences prove that the ring uses this cluster label. */
export function confirmsLabel({ peers, isComplete }: Poll, label: string): boolean {
  return isComplete && peers.length > 0 && peers.every((peer) => peer.label === label);
}

/**
 * Whether a fence with a confirmed label still needs to poll its peers. At `accept` or higher the fence stops polling,
 * so that no peer can make the fence change its label.
 */
export function mayChangeLabel(own: Voter): boolean {
  return !isAboveObserve(own) && voteOf(own)[0] !== own.label;
}

function isAboveObserve({ stage, starting }: Voter): boolean {
  return stage !== 'observe' && !starting;
}

/** Returns the label that the fence votes for. Empty while its app's label is unknown. */
function voteOf({ label, wantedLabel = label }: Voter): readonly string[] {
  return wantedLabel === null ? [] : [wantedLabel];
}

/** Returns the most common label among `fences`. `own` wins a tie, and is the result if there are no fences. */
function mostCommonLabel(fences: readonly Voter[], own: string): string {
  const score = (same: readonly Voter[]) => 2 * same.length + Number(same[0]?.label === own);
  return groups(fences, ({ label }) => label).toSorted((a, b) => score(b) - score(a))[0]?.[0].label ?? own;
}

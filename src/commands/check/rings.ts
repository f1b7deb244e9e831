/**
 * The check's model of a ring. It covers both rings that a gateway would select and rings that only the check has
 * found.
 */

import type { Pod } from '../../inputs/kubernetes/pod.ts';

/** A pod and one of its gossip ports. A pod with two gossip ports can be in two rings. */
export interface Peer {
  readonly pod: Pod;
  readonly port: number;
}

export interface CheckedRing {
  readonly cluster: string;
  readonly members: readonly Peer[];
  /** Other pods of the same Helm release. They count as members only if they gossip. */
  readonly siblings: readonly Peer[];
  /** Set if the check suspects that this ring is really several rings. The text gives the reason. */
  readonly doubt: string | undefined;
  /** Set if a gateway would not select the ring's pods. The messages explain why, and what to change. */
  readonly whyUnselected?: readonly string[];
}

export const podPortsOf = ({ members, siblings }: CheckedRing): readonly Peer[] => [...members, ...siblings];

export const podsOf = (ring: CheckedRing): readonly Pod[] => podPortsOf(ring).map(({ pod }) => pod);

export const peerKey = ({ pod, port }: Peer): string => `${pod.uid} ${port}`;

/** A ring as the check sees it, whether a gateway would select its pods or only the check has found them. */

import type { Pod } from '../../inputs/kubernetes/pod.ts';

/** A pod and one of its gossip ports. A pod with two of them can be in two rings. */
export interface Peer {
  readonly pod: Pod;
  readonly port: number;
}

export interface CheckedRing {
  readonly cluster: string;
  readonly members: readonly Peer[];
  /** Other pods of the same release, which count only if they gossip. */
  readonly siblings: readonly Peer[];
  /** Why this may really be several rings. */
  readonly doubt: string | undefined;
  /** Set if a gateway would not select its pods. Sentences on why, and on what to change. */
  readonly whyUnselected?: readonly string[];
}

export const peersOf = ({ members, siblings }: CheckedRing): readonly Peer[] => [...members, ...siblings];

export const podsOf = (ring: CheckedRing): readonly Pod[] => peersOf(ring).map(({ pod }) => pod);

export const peerKey = ({ pod, port }: Peer): string => `${pod.uid} ${port}`;

/** The data that the check has read from a cluster, indexed for the modules that evaluate it. No I/O. */

import { groupBy } from '../../base/process/group-by.ts';
import { memoize } from '../../base/process/memoize.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { RingStatus } from '../../modes/leader/status/status.ts';
import { PeerIndex } from './endpoints.ts';
import type { CheckFinding } from './finding.ts';
import type { HashRings } from './instances.ts';
import { labelsOf } from './labels.ts';
import type { LabelSettings, ListedMember } from './pages.ts';
import type { AppKind, Reading } from './read-pod.ts';
import { type CheckedRing, type Peer, peerKey, podPortsOf, podsOf } from './rings.ts';

export interface CheckFacts {
  readonly rings: readonly CheckedRing[];
  /** What was read from each pod, keyed by `peerKey`. Pods that are not running have no entry. */
  readonly readings: ReadonlyMap<string, Reading>;
  /** The pods that `lookUpOtherPods` found. They belong to none of the checked rings. */
  readonly otherPods: readonly Pod[];
  /**
   * Each ring's lowest stage, keyed by ring name. A ring has an entry only if gateways run a fence for every one of its
   * pods.
   */
  readonly stages: ReadonlyMap<string, Stage>;
  /**
   * A finding for each ring that has lost its gateways but still has their nftables rules (gone-gateways.ts). Keyed by
   * ring name.
   */
  readonly gone: ReadonlyMap<string, CheckFinding>;
  /** The statuses of the GossipRings. They are left out if they are out of date, or if no gateway is ready. */
  readonly statuses?: readonly RingStatus[];
  /** Why a ring's GossipRing is out of date, keyed by `status.ring`. */
  readonly outdated?: ReadonlyMap<string, string>;
  /** Keyed by ring name. */
  readonly hashRings: ReadonlyMap<string, HashRings>;
  /** The kubectl invocation to use in printed commands. */
  readonly kubectl: string;
}

/** A peer whose member list `ringfence check` was able to read. */
export interface Reader extends Peer {
  readonly ring: CheckedRing;
  readonly app: AppKind;
  /** The members that this peer lists, keyed by `memberText`. */
  readonly members: ReadonlyMap<string, ListedMember>;
  /** The entries of `members` that represent this pod, keyed by `memberText`. */
  readonly selves: ReadonlyMap<string, ListedMember>;
  readonly settings: LabelSettings | undefined;
}

export interface CheckedCluster extends CheckFacts {
  readonly readersOfRing: ReadonlyMap<string, readonly Reader[]>;
  /** Keyed by pod UID. A pod has one Reader for each of its rings. */
  readonly readersOfPod: ReadonlyMap<string, readonly Reader[]>;
  /** The peers of all rings, and `otherPods`. */
  readonly peers: PeerIndex;
  readonly ringsOfPod: ReadonlyMap<string, readonly CheckedRing[]>;
  readonly ringsWithLabel: ReadonlyMap<string, readonly CheckedRing[]>;
}

export const memberText = (member: ListedMember): string => `${member.name} at ${formatEndpoint(member)}`;

export function indexCluster(facts: CheckFacts): CheckedCluster {
  const readers = readersOf(facts);
  const readersOfRing = groupBy(readers, ({ ring }) => ring.cluster);
  const otherPeers = facts.otherPods.map((pod) => ({ pod, port: 0 }));
  return {
    ...facts,
    readersOfRing,
    readersOfPod: groupBy(readers, ({ pod }) => pod.uid),
    peers: new PeerIndex([...otherPeers, ...facts.rings.flatMap(podPortsOf)]),
    ringsOfPod: groupBy(facts.rings, (ring) => podsOf(ring).map(({ uid }) => uid)),
    ringsWithLabel: groupBy(facts.rings, (ring) => labelsOf(readersOfRing.get(ring.cluster) ?? [])),
  };
}

function readersOf({ rings, readings }: CheckFacts): readonly Reader[] {
  const byText = (members: readonly ListedMember[]) => new Map(members.map((member) => [memberText(member), member]));
  // Pods that list the same members share one list.
  const sharedByText = memoize(byText);
  const readers: Reader[] = [];
  for (const ring of rings) {
    for (const { pod, port } of podPortsOf(ring)) {
      const reading = readings.get(peerKey({ pod, port }));
      if (reading?.kind !== 'read') continue;
      const members = sharedByText(reading.members);
      const { app, settings } = reading;
      readers.push({ pod, port, ring, app, members, selves: byText(reading.selves), settings });
    }
  }
  return readers;
}

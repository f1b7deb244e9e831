/** What the check has read of a cluster, indexed for the modules that judge it. No I/O. */

import { groupBy } from '../../base/process/group-by.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { RingStatus } from '../../modes/leader/status.ts';
import { PeerIndex } from './endpoints.ts';
import type { Finding } from './finding.ts';
import type { HashRings } from './instances.ts';
import { labelsOf } from './labels.ts';
import type { LabelSettings, ListedMember } from './pages.ts';
import type { AppName, Reading } from './read-pod.ts';
import { type CheckedRing, type Peer, peerKey, peersOf, podsOf } from './rings.ts';

export interface Facts {
  readonly rings: readonly CheckedRing[];
  /** By `peerKey`. A pod that does not run has none. */
  readonly readings: ReadonlyMap<string, Reading>;
  /** The pods outside of all rings that `lookUpOtherPods` has found. */
  readonly otherPods: readonly Pod[];
  /** The lowest stage of each ring whose pods are all guarded by gateways, by the ring's name. */
  readonly stages: ReadonlyMap<string, Stage>;
  /** The findings of gone-gateways.ts, by the ring's name. */
  readonly gone: ReadonlyMap<string, Finding>;
  /** The statuses of the GossipRings, unless it is known that no gateway keeps them current. */
  readonly statuses?: readonly RingStatus[];
  /** By the ring's name. */
  readonly hashRings: ReadonlyMap<string, HashRings>;
  /** How a printed command calls kubectl. */
  readonly kubectl: string;
}

/** A peer whose member list was read. */
export interface Reader extends Peer {
  readonly ring: CheckedRing;
  readonly app: AppName;
  /** By `memberText`. */
  readonly members: ReadonlyMap<string, ListedMember>;
  /** The entries of `members` that stand for the pod itself, by `memberText`. */
  readonly selves: ReadonlyMap<string, ListedMember>;
  readonly settings: LabelSettings | undefined;
}

export interface Cluster extends Facts {
  readonly readersOfRing: ReadonlyMap<string, readonly Reader[]>;
  /** By the pod's UID. It has one for each of its rings. */
  readonly readersOfPod: ReadonlyMap<string, readonly Reader[]>;
  /** The peers of all rings, and `otherPods`. */
  readonly peers: PeerIndex;
  readonly ringsOfPod: ReadonlyMap<string, readonly CheckedRing[]>;
  readonly ringsWithLabel: ReadonlyMap<string, readonly CheckedRing[]>;
}

export const memberText = (member: ListedMember): string => `${member.name} at ${formatEndpoint(member)}`;

export function indexCluster(facts: Facts): Cluster {
  const readers = readersOf(facts);
  const readersOfRing = groupBy(readers, ({ ring }) => ring.cluster);
  const otherPeers = facts.otherPods.map((pod) => ({ pod, port: 0 }));
  return {
    ...facts,
    readersOfRing,
    readersOfPod: groupBy(readers, ({ pod }) => pod.uid),
    peers: new PeerIndex([...otherPeers, ...facts.rings.flatMap(peersOf)]),
    ringsOfPod: groupBy(facts.rings, (ring) => podsOf(ring).map(({ uid }) => uid)),
    ringsWithLabel: groupBy(facts.rings, (ring) => labelsOf(readersOfRing.get(ring.cluster) ?? [])),
  };
}

function readersOf({ rings, readings }: Facts): readonly Reader[] {
  const byText = (members: readonly ListedMember[]) => new Map(members.map((member) => [memberText(member), member]));
  // Pods that list the same members share one list.
  const indexed = new Map<readonly ListedMember[], Reader['members']>();
  const readers: Reader[] = [];
  for (const ring of rings) {
    for (const { pod, port } of peersOf(ring)) {
      const reading = readings.get(peerKey({ pod, port }));
      if (reading?.kind !== 'read') continue;
      const members = indexed.get(reading.members) ?? byText(reading.members);
      indexed.set(reading.members, members);
      const { app, settings } = reading;
      readers.push({ pod, port, ring, app, members, selves: byText(reading.selves), settings });
    }
  }
  return readers;
}

/**
 * Decides whether a member or a hash ring instance belongs to a given ring. If it does not, tries to prove which other
 * ring or pod it belongs to. No I/O.
 */

import { instanceIds } from '../../core/gossip/gossip.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/members/known-apps.ts';
import { qualifiedName } from '../../modes/gateway/members/survey.ts';
import { type CheckedCluster, memberText, type Reader } from './cluster.ts';
import { peerIndexOf } from './endpoints.ts';
import type { Instance, ListedMember } from './pages.ts';
import { type CheckedRing, type Peer, podsOf } from './rings.ts';

export function isOwn(member: ListedMember, ring: CheckedRing): boolean {
  return peerIndexOf(ring).at(member).length > 0;
}

/**
 * Takes an entry from a ring's member list, and returns the other ring or pod that the entry is proven to belong to.
 * The member's address alone proves nothing, because another pod may have reused it after a member of this ring died.
 * The pod at that address must also have the member in its own member list, or have the same name as the member.
 */
export function ownerOfMember(member: ListedMember, ring: CheckedRing, cluster: CheckedCluster): string | undefined {
  if (isOwn(member, ring)) return undefined;
  const proof: Proof = {
    isShownBy: ({ members }) => members.has(memberText(member)),
    isPodName: (name, wasRead) => !wasRead && instanceIds(member.name).includes(name),
  };
  return foreignOwnerAmong(cluster.peers.candidatesAt(member), proof, ring, cluster);
}

/**
 * Like `ownerOfMember`, for a hash ring instance. By default, an instance has the same name as its pod and its member.
 */
export function ownerOfInstance(instance: Instance, ring: CheckedRing, cluster: CheckedCluster): string | undefined {
  const proof: Proof = {
    isShownBy: ({ selves }) => [...selves.values()].some(({ name }) => instanceIds(name).includes(instance.id)),
    isPodName: (name) => name === instance.id,
  };
  const candidates = cluster.peers.candidatesAt(instance);
  // All `hostNetwork` pods on a node share the node's address and host name. So the instance can also match a pod of
  // this ring.
  const readers = candidates.flatMap(({ pod }) => cluster.readersOfPod.get(pod.uid) ?? []);
  if (readers.some((reader) => reader.ring === ring && proof.isShownBy(reader))) return undefined;
  return foreignOwnerAmong(candidates, proof, ring, cluster);
}

/** The tests that prove that a member or a hash ring instance belongs to a particular pod. */
interface Proof {
  isShownBy(reader: Reader): boolean;
  isPodName(name: string, wasRead: boolean): boolean;
}

function foreignOwnerAmong(
  candidates: readonly Peer[],
  proof: Proof,
  ring: CheckedRing,
  cluster: CheckedCluster,
): string | undefined {
  const pods = candidates.map(({ pod }) => pod).filter(({ uid }) => !cluster.ringsOfPod.get(uid)?.includes(ring));
  const reader = pods.flatMap(({ uid }) => cluster.readersOfPod.get(uid) ?? []).find(proof.isShownBy);
  if (reader !== undefined) return reader.ring.cluster;
  const pod = pods.find(({ uid, name }) => proof.isPodName(name, cluster.readersOfPod.has(uid)));
  if (pod === undefined) return undefined;
  const rings = cluster.ringsOfPod.get(pod.uid);
  if (rings !== undefined) return rings[0]?.cluster;
  const mayBeOwn = ({ namespace, labels }: Pod) =>
    namespace === pod.namespace && [undefined, labels[RELEASE_LABEL]].includes(pod.labels[RELEASE_LABEL]);
  return podsOf(ring).some(mayBeOwn) ? undefined : `the pod ${qualifiedName(pod)}`;
}

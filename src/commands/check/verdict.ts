/** Compares what the members of each ring list with the pods of the cluster. What was not read is never well. No I/O. */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { memoize } from '../../base/process/memoize.ts';
import { count } from '../../base/terminal/text.ts';
import type { ListedInstance } from '../../control/ring/orphans.ts';
import { instanceIds } from '../../core/gossip/gossip.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/known-apps.ts';
import { nameOf } from '../../modes/gateway/survey.ts';
import type { RingStatus } from '../../modes/leader/status.ts';
import type { FindingCode } from '../../report/findings/table.ts';
import { type Finding, findingOf, rankOf, type Verdict } from './finding.ts';
import { type HashRings, type InstanceFacts, type InstanceVerdict, judgeInstances } from './instances.ts';
import { allAloneText, wrongAddresses } from './joining.ts';
import { labelFindings, labelsOf } from './labels.ts';
import type { LabelSettings, ListedMember } from './pages.ts';
import { partitionVerdict } from './partitions.ts';
import type { AppName, Reading, UnreadPod } from './read-pod.ts';
import { type CheckedRing, peerKey, peersOf, podsOf } from './rings.ts';
import { someOf } from './some-of.ts';

export interface RingCheck {
  readonly ring: string;
  /** The kind of its first finding. Without one it is `well`, or `no_gossip` if none of its pods gossips. */
  readonly verdict: Verdict;
  /** The running pods that gossip, or whose pages could not be read. */
  readonly members: number;
  readonly read: number;
  /** The running pods that are selected as members, but do not gossip. */
  readonly idle: number;
  /** The labels that its members set. An empty one stands for none. */
  readonly labels: readonly string[];
  /** The lowest stage of its fences, if gateways guard all of its pods. */
  readonly stage: Stage | null;
  /** The other rings, and the pods that are in no ring. */
  readonly mergedWith: readonly string[];
  /** The pods of each part of a split ring, the largest part first. */
  readonly parts: readonly (readonly string[])[];
  readonly findings: readonly Finding[];
  /** Sentences that change no verdict. */
  readonly notes: readonly string[];
}

export interface Facts {
  readonly rings: readonly CheckedRing[];
  /** By `peerKey`. A pod that does not run has none. */
  readonly readings: ReadonlyMap<string, Reading>;
  /** The pods outside of all rings that have an address of `unexplainedAddresses`. */
  readonly otherPods: readonly Pod[];
  /** As in RingCheck, by the ring's name. */
  readonly stages: ReadonlyMap<string, Stage>;
  /** The findings of gone-gateways.ts, by the ring's name. */
  readonly gone: ReadonlyMap<string, Finding>;
  /** The statuses of the rings' objects, if a gateway runs that keeps them current. */
  readonly statuses?: readonly RingStatus[];
  /** By the ring's name. */
  readonly hashRings: ReadonlyMap<string, HashRings>;
  /** How a printed command calls kubectl. */
  readonly kubectl: string;
}

/** A pod whose member list was read. */
interface Reader {
  readonly pod: Pod;
  readonly ring: CheckedRing;
  readonly app: AppName;
  readonly members: ReadonlyMap<string, ListedMember>;
  readonly settings: LabelSettings | undefined;
}

/** The facts, arranged for looking up. */
interface Cluster extends Facts {
  readonly readersOfRing: ReadonlyMap<string, readonly Reader[]>;
  /** By the pod's UID. It has one for each of its rings. */
  readonly readersOfPod: ReadonlyMap<string, readonly Reader[]>;
  readonly podsAt: ReadonlyMap<string, readonly Pod[]>;
  readonly ringsOfPod: ReadonlyMap<string, readonly CheckedRing[]>;
  readonly ringsWithLabel: ReadonlyMap<string, readonly CheckedRing[]>;
}

/** The addresses of members and instances that no pod of any ring has. */
export function unexplainedAddresses({
  rings,
  readings,
  hashRings,
}: Pick<Facts, 'rings' | 'readings' | 'hashRings'>): readonly string[] {
  const addresses = new Set<string>();
  for (const reading of readings.values()) {
    if (reading.kind === 'read') for (const { address } of reading.members) addresses.add(address);
  }
  for (const { instances } of [...hashRings.values()].flatMap((one) => one.rings))
    for (const { ip } of instances) if (ip !== undefined) addresses.add(ip);
  for (const address of rings.flatMap(podsOf).flatMap((pod) => pod.addresses)) addresses.delete(address);
  return [...addresses];
}

/** The worst ring comes first. */
export function checkRings(facts: Facts): readonly RingCheck[] {
  const pods = new Map([...facts.otherPods, ...facts.rings.flatMap(podsOf)].map((pod) => [pod.uid, pod]));
  const readers: Reader[] = [];
  // Pods that list the same members share one list.
  const indexed = new Map<readonly ListedMember[], Reader['members']>();
  for (const ring of facts.rings) {
    for (const peer of peersOf(ring)) {
      const reading = facts.readings.get(peerKey(peer));
      if (reading?.kind !== 'read') continue;
      const members =
        indexed.get(reading.members) ?? new Map(reading.members.map((member) => [textOf(member), member]));
      indexed.set(reading.members, members);
      readers.push({ pod: peer.pod, ring, app: reading.app, members, settings: reading.settings });
    }
  }
  const readersOfRing = groupBy(readers, ({ ring }) => ring.cluster);
  const cluster: Cluster = {
    ...facts,
    readersOfRing,
    readersOfPod: groupBy(readers, ({ pod }) => pod.uid),
    podsAt: groupBy(pods.values(), ({ addresses }) => addresses),
    ringsOfPod: groupBy(facts.rings, (ring) => podsOf(ring).map(({ uid }) => uid)),
    ringsWithLabel: groupBy(facts.rings, (ring) => labelsOf(readersOfRing.get(ring.cluster) ?? [])),
  };
  const withoutPods = [...facts.gone.keys()]
    .filter((name) => !facts.rings.some((ring) => ring.cluster === name))
    .map((name) => ({ cluster: name, members: [], siblings: [], doubt: undefined }));
  return [...facts.rings, ...withoutPods]
    .map((ring) => checkRing(ring, cluster))
    .sort((a, b) => rankOf(a.verdict) - rankOf(b.verdict));
}

const textOf = (member: ListedMember): string => `${member.name} at ${formatEndpoint(member)}`;

function checkRing(ring: CheckedRing, cluster: Cluster): RingCheck {
  const readers = cluster.readersOfRing.get(ring.cluster) ?? [];
  const listed = new Map([...new Set(readers.map(({ members }) => members))].flatMap((members) => [...members]));
  const outsiders = [...listed.values()].filter((member) => !isOwn(member, ring, cluster));
  const owners = outsiders.map((member) => ({ member, owner: ownerOfMember(member, ring, cluster) }));
  const foreign = owners.filter(({ owner }) => owner !== undefined);
  const unexplained = owners.filter(({ owner }) => owner === undefined).map(({ member }) => textOf(member));
  const mergedWith = [...new Set(foreign.flatMap(({ owner }) => owner ?? []))].sort();
  const parts = partsOf(readers);
  const { unread, idle } = silentPods(ring, [...listed.values()], cluster);
  const advertised = unread.flatMap(({ pod, advertises }) => (advertises ? { pod, ...advertises } : []));
  const stage = cluster.stages.get(ring.cluster);
  const members = readers.length + unread.length;
  const misaddressed = members > 1 ? wrongAddresses(advertised) : [];

  const findings: Finding[] = [cluster.gone.get(ring.cluster) ?? [], misaddressed].flat();
  const find = (code: FindingCode, text: string) => findings.push(findingOf(code, text));
  if (foreign.length > 0) {
    const example = someOf(foreign.map(({ member }) => textOf(member)));
    find(
      'merged',
      `It has merged with ${someOf(mergedWith)}, and lists ${count(foreign.length, 'foreign member')}: ${example}.`,
    );
  }
  if (parts.length > 1) {
    const each = someOf(parts.map((part) => `(${someOf(part)})`));
    const doubt = ring.doubt === undefined ? '' : ` But ${ring.doubt}.`;
    if (parts.length === readers.length) find('never_met', `${allAloneText(readers)}${doubt}`);
    else find('split', `It has split into ${parts.length} parts that do not list each other: ${each}.${doubt}`);
  } else if (readers.some((one) => readers.some((other) => !lists(one, other)))) {
    find('members_missing', 'Not all of its members list each other. If pods are starting, check again in a minute.');
  }
  const told = toldByObject(ring, cluster);
  const instances = judgeStore(ring, cluster, [...listed.values()], [...findings, ...told]);
  findings.push(...instances.findings);
  findings.push(...told.filter(({ kind }) => kind === 'unknown' || !findings.some((one) => one.kind === kind)));
  if (parts.length < 2 && ring.doubt !== undefined)
    find('several_rings', `It may be several rings that have merged, because ${ring.doubt}.`);
  // At enforce, fences keep other rings out whatever label the app sets.
  if (stage !== 'enforce') findings.push(...labelFindings(ring, readers, cluster.ringsWithLabel));
  if (unexplained.length > 0) {
    const causes = 'have just died, run outside of this cluster, or lack the labels of the ring';
    find('outside_rules', `It lists members that are none of its pods: ${someOf(unexplained)}. They ${causes}.`);
  }
  const untold = unread.filter(({ advertises }) => advertises === undefined || misaddressed.length === 0);
  for (const same of groups(untold, ({ why }) => why)) {
    find('members_unknown', `${someOf(same.map(({ pod }) => pod.name))} could not be read: ${same[0].why}.`);
  }
  if (podsOf(ring).length === 0)
    find('members_unknown', 'None of its pods was found. If the gateways had a selector, give it with -c FILE.');
  else if (peersOf(ring).every((peer) => !cluster.readings.has(peerKey(peer))))
    find('members_unknown', 'None of its pods runs.');
  else if (members === 0 && idle < ring.members.length)
    find('members_unknown', 'None of its running pods gossips, and its other pods do not run.');
  findings.sort((a, b) => rankOf(a.kind) - rankOf(b.kind));
  return {
    ring: ring.cluster,
    verdict: findings[0]?.kind ?? (members === 0 ? 'no_gossip' : 'well'),
    members,
    read: readers.length,
    idle,
    labels: labelsOf(readers),
    stage: stage ?? null,
    mergedWith: [...new Set([...mergedWith, ...instances.owners])].sort(),
    parts: parts.length > 1 ? parts : [],
    findings,
    notes: [...(ring.whyUnselected ?? []), ...instances.notes],
  };
}

const WRONG_MEMBERS: readonly FindingCode[] = ['cut_off', 'merged', 'wrong_address', 'split', 'never_met'];
const BROKEN: readonly FindingCode[] = [
  ...WRONG_MEMBERS,
  'foreign_instances',
  'partition_without_owner',
  'dead_instance',
  'udp_blocked',
];

/** Fences see what no page shows, so a ring is not well while its object says that it is broken. */
function toldByObject(ring: CheckedRing, { statuses }: Cluster): readonly Finding[] {
  const told = statuses?.find((status) => status.ring === ringIdOf(ring))?.findings;
  // An earlier release tells only the kind, and a later one may have other codes.
  const code = [told?.code, told?.kind].map((name) => BROKEN.find((one) => one === name)).find(Boolean);
  if (told === undefined || code === undefined) return [];
  const text = code === 'cut_off' ? told.text : `Its GossipRing object says: ${told.head}. ${told.text}`;
  return [findingOf(code, text.replace(/[^ -~]/g, '?'))];
}

/** Judges the hash rings and the partition rings. `known` are the findings about the ring's members. */
function judgeStore(
  ring: CheckedRing,
  cluster: Cluster,
  members: readonly ListedMember[],
  known: readonly Finding[],
): InstanceVerdict {
  const hashRings = cluster.hashRings.get(ring.cluster);
  if (hashRings === undefined) return { findings: [], notes: [], owners: [] };
  const facts: InstanceFacts = {
    ...hashRings,
    members,
    pods: podsOf(ring),
    areMembersWrong: known.some(({ code }) => WRONG_MEMBERS.includes(code) || code === 'gateways_gone'),
    ownerOf: (instance) => ownerOfInstance(instance, ring, cluster),
    kubectl: cluster.kubectl,
  };
  const ofInstances = judgeInstances(facts);
  const foreignMembers = members.filter((member) => ownerOfMember(member, ring, cluster) !== undefined);
  const ofPartitions = partitionVerdict(facts, new Set(foreignMembers));
  return {
    findings: [...ofInstances.findings, ...ofPartitions.findings],
    notes: [...ofInstances.notes, ...ofPartitions.notes],
    owners: ofInstances.owners,
  };
}

/** Pods on the network of their node share its address, so there the port tells the rings apart. */
function isOwn({ address, port }: ListedMember, ring: CheckedRing, { podsAt, ringsOfPod }: Cluster): boolean {
  return (podsAt.get(address) ?? []).some(
    ({ uid, hostNetwork }) =>
      ringsOfPod.get(uid)?.includes(ring) && (!hostNetwork || ring.members.some((member) => member.port === port)),
  );
}

/**
 * The ring or the pod that a listed member surely belongs to. Its address alone proves nothing: it may be that of an own member that has just died. So
 * the pod that has the address must list the same member, or else have the member's name.
 */
function ownerOfMember(member: ListedMember, ring: CheckedRing, cluster: Cluster): string | undefined {
  const proof: Proof = {
    isShownBy: ({ members }) => members.has(textOf(member)),
    isPodName: (name, wasRead) => !wasRead && instanceIds(member.name).includes(name),
  };
  return foreignOwnerAt(member.address, proof, ring, cluster);
}

/** The same for an instance, which by default has the name of its pod and of its member. */
function ownerOfInstance({ id, ip = '' }: ListedInstance, ring: CheckedRing, cluster: Cluster): string | undefined {
  const proof: Proof = {
    isShownBy: (reader) =>
      selvesOf(reader).some((self) => instanceIds(reader.members.get(self)?.name ?? '').includes(id)),
    isPodName: (name) => name === id,
  };
  return foreignOwnerAt(ip, proof, ring, cluster);
}

/** What proves that a member or an instance is a certain pod's. */
interface Proof {
  isShownBy(reader: Reader): boolean;
  isPodName(name: string, wasRead: boolean): boolean;
}

function foreignOwnerAt(address: string, proof: Proof, ring: CheckedRing, cluster: Cluster): string | undefined {
  const pods = cluster.podsAt.get(address)?.filter(({ uid }) => !cluster.ringsOfPod.get(uid)?.includes(ring)) ?? [];
  const reader = pods.flatMap(({ uid }) => cluster.readersOfPod.get(uid) ?? []).find(proof.isShownBy);
  if (reader !== undefined) return reader.ring.cluster;
  const pod = pods.find(({ uid, name }) => proof.isPodName(name, cluster.readersOfPod.has(uid)));
  if (pod === undefined) return undefined;
  const rings = cluster.ringsOfPod.get(pod.uid);
  if (rings !== undefined) return rings[0]?.cluster;
  const mayBeOwn = ({ namespace, labels }: Pod) =>
    namespace === pod.namespace && [undefined, labels[RELEASE_LABEL]].includes(pod.labels[RELEASE_LABEL]);
  return podsOf(ring).some(mayBeOwn) ? undefined : `the pod ${nameOf(pod)}`;
}

/** A pod that has restarted has a new name, and a list that still has its former name does not know it. */
function lists(reader: Reader, other: Reader): boolean {
  return selvesOf(other).some((self) => reader.members.has(self));
}

/** The members that a pod lists at its own addresses. */
const selvesOf = memoize((reader: Reader): readonly string[] => {
  const own = [...reader.members].filter(([, { address }]) => reader.pod.addresses.includes(address));
  return own.map(([text]) => text);
});

/** The names of the pods, in groups between which nobody lists anybody. */
function partsOf(readers: readonly Reader[]): readonly (readonly string[])[] {
  const left = new Set(readers);
  const parts: string[][] = [];
  for (const first of left) {
    left.delete(first);
    const part = [first];
    for (const one of part) {
      for (const other of left) if ((lists(one, other) || lists(other, one)) && left.delete(other)) part.push(other);
    }
    parts.push(part.map(({ pod }) => pod.name).sort());
  }
  return parts.sort((a, b) => b.length - a.length);
}

/**
 * The running pods without a member list. A pod that does not answer may be a member that is cut off. One that surely has no
 * such page counts only if a member lists it: it is a sibling such as a cache, or a component that never loads memberlist.
 */
function silentPods(
  ring: CheckedRing,
  listed: readonly ListedMember[],
  { readings }: Cluster,
): { readonly unread: readonly (UnreadPod & { readonly pod: Pod })[]; readonly idle: number } {
  const addresses = new Set(listed.map(({ address }) => address));
  const members = new Set(ring.members);
  const unread: (UnreadPod & { readonly pod: Pod })[] = [];
  let idle = 0;
  for (const peer of peersOf(ring)) {
    const reading = readings.get(peerKey(peer));
    if (reading === undefined || reading.kind === 'read') continue;
    const isMember = members.has(peer);
    const isListed = peer.pod.addresses.some((address) => addresses.has(address));
    // A 404 means that only if other pods of the app have the page.
    const lacksPage = (one: UnreadPod) => (isMember ? one.isNotFound === true && listed.length > 0 : one.hasNoPage);
    if (reading.kind === 'unread' && (isListed || !lacksPage(reading))) unread.push({ pod: peer.pod, ...reading });
    else if (isMember) idle++;
  }
  return { unread, idle };
}

/** Compares what the members of each ring list with the pods of the cluster. What was not read is never well. No I/O. */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { count } from '../../base/terminal/text.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/known-apps.ts';
import { hasSidecar } from '../../modes/gateway/plan.ts';
import { nameOf, type RingSurvey } from '../../modes/gateway/survey.ts';
import type { RingStatus } from '../../modes/leader/status.ts';
import type { FindingCode } from '../../report/findings/table.ts';
import type { LabelSettings, ListedMember } from './pages.ts';
import type { Reading } from './read-pod.ts';
import { someOf } from './some-of.ts';

/** The worst first. */
export const VERDICTS = [
  'cut_off',
  'merged',
  'split',
  'gateways_gone',
  'no_label',
  'verification_off',
  'shared_label',
  'unknown',
  'well',
] as const;
export type Verdict = (typeof VERDICTS)[number];

export interface Finding {
  readonly code: FindingCode;
  readonly kind: Exclude<Verdict, 'well'>;
  readonly text: string;
}

/** Each verdict but `unknown` and `well` is named after a code. Any other finding leaves the ring `unknown`. */
export function findingOf(code: FindingCode, text: string): Finding {
  return { kind: VERDICTS.filter((kind) => kind !== 'well').find((kind) => kind === code) ?? 'unknown', text, code };
}

export interface RingCheck {
  readonly ring: string;
  /** The kind of its first finding. */
  readonly verdict: Verdict;
  /** The running pods that gossip, or whose pages could not be read. */
  readonly members: number;
  readonly read: number;
  /** The labels that its members set. An empty one stands for none. */
  readonly labels: readonly string[];
  /** The lowest stage of its fences, if gateways guard all of its pods. */
  readonly stage: Stage | null;
  /** The other rings, and the pods that are in no ring. */
  readonly mergedWith: readonly string[];
  /** The pods of each part of a split ring, the largest part first. */
  readonly parts: readonly (readonly string[])[];
  readonly findings: readonly Finding[];
}

export interface Facts {
  readonly rings: readonly RingSurvey[];
  /** By the pod's UID. A pod that does not run has none. */
  readonly readings: ReadonlyMap<string, Reading>;
  /** The pods outside of all rings that have an address of `unexplainedAddresses`. */
  readonly otherPods: readonly Pod[];
  /** As in RingCheck, by the ring's name. */
  readonly stages: ReadonlyMap<string, Stage>;
  /** The findings of gone-gateways.ts, by the ring's name. */
  readonly gone: ReadonlyMap<string, Finding>;
  /** The statuses of the rings' objects, if a gateway runs that keeps them current. */
  readonly statuses?: readonly RingStatus[];
}

/** A pod whose member list was read. */
interface Reader {
  readonly pod: Pod;
  readonly members: ReadonlyMap<string, ListedMember>;
  readonly settings: LabelSettings | undefined;
}

/** The facts, arranged for looking up. */
interface Cluster extends Facts {
  readonly readers: ReadonlyMap<string, Reader>;
  readonly podsAt: ReadonlyMap<string, readonly Pod[]>;
  readonly ringsOfPod: ReadonlyMap<string, readonly RingSurvey[]>;
  readonly ringsWithLabel: ReadonlyMap<string, readonly RingSurvey[]>;
}

export const podsOf = ({ members, siblings }: RingSurvey): readonly Pod[] =>
  [...members, ...siblings].map(({ pod }) => pod);

/** The addresses that members list and that no pod of any ring has. */
export function unexplainedAddresses({ rings, readings }: Pick<Facts, 'rings' | 'readings'>): readonly string[] {
  const addresses = new Set<string>();
  for (const reading of readings.values()) {
    if (reading.kind === 'read') for (const { address } of reading.members) addresses.add(address);
  }
  for (const address of rings.flatMap(podsOf).flatMap((pod) => pod.addresses)) addresses.delete(address);
  return [...addresses];
}

/** The worst ring comes first. */
export function checkRings(facts: Facts): readonly RingCheck[] {
  const pods = new Map([...facts.otherPods, ...facts.rings.flatMap(podsOf)].map((pod) => [pod.uid, pod]));
  const readers = new Map<string, Reader>();
  for (const pod of pods.values()) {
    const reading = facts.readings.get(pod.uid);
    if (reading?.kind !== 'read') continue;
    const members = new Map(reading.members.map((member) => [textOf(member), member]));
    readers.set(pod.uid, { pod, members, settings: reading.settings });
  }
  const cluster: Cluster = {
    ...facts,
    readers,
    podsAt: groupBy(pods.values(), ({ addresses }) => addresses),
    ringsOfPod: groupBy(facts.rings, (ring) => podsOf(ring).map(({ uid }) => uid)),
    ringsWithLabel: groupBy(facts.rings, (ring) => labelsOf(podsOf(ring).flatMap(({ uid }) => readers.get(uid) ?? []))),
  };
  const withoutPods = [...facts.gone.keys()]
    .filter((name) => !facts.rings.some((ring) => ring.cluster === name))
    .map((name) => ({ cluster: name, members: [], siblings: [], doubt: undefined }));
  return [...facts.rings, ...withoutPods]
    .map((ring) => checkRing(ring, cluster))
    .sort((a, b) => rankOf(a.verdict) - rankOf(b.verdict));
}

const rankOf = (verdict: Verdict): number => VERDICTS.indexOf(verdict);
const textOf = (member: ListedMember): string => `${member.name} at ${formatEndpoint(member)}`;
const labelsOf = (readers: readonly Reader[]): readonly string[] =>
  [...new Set(readers.flatMap(({ settings }) => settings?.label ?? []))].sort();

function checkRing(ring: RingSurvey, cluster: Cluster): RingCheck {
  const readers = podsOf(ring).flatMap(({ uid }) => cluster.readers.get(uid) ?? []);
  const listed = new Map(readers.flatMap(({ members }) => [...members]));
  const outsiders = [...listed.values()].filter((member) => !isOwn(member, ring, cluster));
  const owners = outsiders.map((member) => ({ member, owner: foreignOwnerOf(member, ring, cluster) }));
  const foreign = owners.filter(({ owner }) => owner !== undefined);
  const unexplained = owners.filter(({ owner }) => owner === undefined).map(({ member }) => textOf(member));
  const mergedWith = [...new Set(foreign.flatMap(({ owner }) => owner ?? []))].sort();
  const parts = partsOf(readers);
  const unread = unreadPods(ring, [...listed.values()], cluster);
  const stage = cluster.stages.get(ring.cluster);
  const members = readers.length + unread.length;

  const findings: Finding[] = [cluster.gone.get(ring.cluster) ?? []].flat();
  const find = (code: FindingCode, text: string) => findings.push(findingOf(code, text));
  const told = cluster.statuses?.find((status) => status.ring === ringIdOf(ring))?.findings;
  if (told?.code === 'cut_off') find('cut_off', told.text.replace(/[^ -~]/g, '?'));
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
    find('split', `It has split into ${parts.length} parts that do not list each other: ${each}.${doubt}`);
  } else if (readers.some((one) => readers.some((other) => !lists(one, other)))) {
    find('members_missing', 'Not all of its members list each other. If pods are starting, check again in a minute.');
  }
  if (parts.length < 2 && ring.doubt !== undefined)
    find('several_rings', `It may be several rings that have merged, because ${ring.doubt}.`);
  // At enforce, fences keep other rings out whatever label the app sets.
  if (stage !== 'enforce') findings.push(...labelFindings(ring, readers, cluster));
  if (unexplained.length > 0) {
    const causes = 'have just died, run outside of this cluster, or lack the labels of the ring';
    find('outside_rules', `It lists members that are none of its pods: ${someOf(unexplained)}. They ${causes}.`);
  }
  for (const same of groups(unread, ({ why }) => why)) {
    find('members_unknown', `${someOf(same.map(({ pod }) => pod.name))} could not be read: ${same[0].why}.`);
  }
  if (podsOf(ring).length === 0)
    find('members_unknown', 'None of its pods was found. If the gateways had a selector, give it with -c FILE.');
  else if (podsOf(ring).every(({ uid }) => !cluster.readings.has(uid)))
    find('members_unknown', 'None of its pods runs.');
  findings.sort((a, b) => rankOf(a.kind) - rankOf(b.kind));
  return {
    ring: ring.cluster,
    verdict: findings[0]?.kind ?? 'well',
    members,
    read: readers.length,
    labels: labelsOf(readers),
    stage: stage ?? null,
    mergedWith,
    parts: parts.length > 1 ? parts : [],
    findings,
  };
}

/** Pods on the network of their node share its address, so there the port tells the rings apart. */
function isOwn({ address, port }: ListedMember, ring: RingSurvey, { podsAt, ringsOfPod }: Cluster): boolean {
  return (podsAt.get(address) ?? []).some(
    ({ uid, hostNetwork }) =>
      ringsOfPod.get(uid)?.includes(ring) && (!hostNetwork || ring.members.some((member) => member.port === port)),
  );
}

/**
 * The ring or the pod that a listed member surely belongs to. Its address alone proves nothing: it may be that of an own member that has just died. So
 * the pod that has the address must list the same member, or else have the member's name.
 */
function foreignOwnerOf(member: ListedMember, ring: RingSurvey, cluster: Cluster): string | undefined {
  const pod = cluster.podsAt
    .get(member.address)
    ?.filter(({ uid }) => !cluster.ringsOfPod.get(uid)?.includes(ring))
    .find(({ uid, name }) => cluster.readers.get(uid)?.members.has(textOf(member)) ?? isNamedAfter(member, name));
  if (pod === undefined) return undefined;
  const rings = cluster.ringsOfPod.get(pod.uid);
  if (rings !== undefined) return rings[0]?.cluster;
  const mayBeOwn = ({ namespace, labels }: Pod) =>
    namespace === pod.namespace && [undefined, labels[RELEASE_LABEL]].includes(pod.labels[RELEASE_LABEL]);
  return podsOf(ring).some(mayBeOwn) ? undefined : `the pod ${nameOf(pod)}`;
}

/** dskit names a member after its host, by default with a random suffix. */
function isNamedAfter({ name }: ListedMember, pod: string): boolean {
  return name === pod || name.replace(/-[0-9a-f]{8}$/, '') === pod;
}

/** A pod that has restarted has a new name, and a list that still has its former name does not know it. */
function lists(reader: Reader, other: Reader): boolean {
  return selvesOf(other).some((self) => reader.members.has(self));
}

const selves = new WeakMap<Reader, readonly string[]>();

/** The members that a pod lists at its own addresses. */
function selvesOf(reader: Reader): readonly string[] {
  const known = selves.get(reader);
  if (known !== undefined) return known;
  const own = [...reader.members].filter(([, { address }]) => reader.pod.addresses.includes(address));
  const texts = own.map(([text]) => text);
  selves.set(reader, texts);
  return texts;
}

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

/** A sibling that surely has no page, such as a cache, counts only if a member lists it. One that does not answer may be a member that is cut off. */
function unreadPods(
  { members, siblings }: RingSurvey,
  listed: readonly ListedMember[],
  { readings }: Cluster,
): readonly { readonly pod: Pod; readonly why: string }[] {
  const addresses = new Set(listed.map(({ address }) => address));
  return [...members, ...siblings].flatMap(({ pod, origin }) => {
    const reading = readings.get(pod.uid);
    if (reading?.kind !== 'unread') return [];
    const isListed = pod.addresses.some((address) => addresses.has(address));
    return origin.siblingOf !== undefined && reading.hasNoPage && !isListed ? [] : { pod, why: reading.why };
  });
}

function labelFindings(ring: RingSurvey, readers: readonly Reader[], { ringsWithLabel }: Cluster): readonly Finding[] {
  const who = (fits: (settings: LabelSettings | undefined) => boolean): string | undefined => {
    const names = readers.filter(({ settings }) => fits(settings)).map(({ pod }) => pod.name);
    if (names.length === 0) return undefined;
    return names.length === readers.length ? 'all of its members' : someOf(names);
  };
  const unlabelled = who((settings) => settings?.label === '');
  const unverified = who((settings) => settings?.isVerified === false);
  const unread = who((settings) => settings === undefined);
  const sharing = labelsOf(readers).flatMap((label) => {
    const others = (ringsWithLabel.get(label) ?? []).filter((other) => other !== ring && label !== '');
    return others.length === 0 ? [] : { label, others: someOf(others.map((other) => other.cluster)) };
  });
  const findings: Finding[] = sharing.map(({ label, others }) =>
    findingOf('shared_label', `Its label '${label}' is also that of ${others}, so it does not keep them apart.`),
  );
  const find = (code: FindingCode, text: string) => findings.push(findingOf(code, text));
  if (unlabelled)
    find('no_label', `The cluster label is missing at ${unlabelled}, so any other ring without one can merge with it.`);
  if (unverified)
    find('verification_off', `Label verification is off at ${unverified}, so other rings are not rejected.`);
  if (labelsOf(readers).filter(Boolean).length > 1)
    find(
      'labels_differ',
      'Its members have different labels. Those that verify theirs reject the others, which splits the ring.',
    );
  if (unread) find('protection_unknown', `The cluster label of ${unread} could not be read.`);
  if (findings.length === 0 || !readers.every(({ pod }) => hasSidecar(pod))) return findings;
  const text = 'Its sidecars may keep other rings out, and its own labels may not. Ask them: ringfence status --fleet.';
  return [findingOf('protection_unknown', text)];
}

/**
 * Compares the member lists of each ring with the cluster's pods. A ring is never reported as healthy if any of its
 * data could not be read. No I/O.
 *
 * Suppose that ring A lists a member whose address belongs to a pod of ring B. That alone does not prove a merge,
 * because the address may have been reused. The merge is proven only if ring B's pod also lists the member, or has the
 * same name as the member.
 */

import { groups } from '../../base/process/group-by.ts';
import { count } from '../../base/terminal/text.ts';
import type { ReportedSignal } from '../../control/api/summaries.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { FindingCode } from '../../report/findings/table.ts';
import { type CheckVerdict, checkVerdictOf } from '../../report/verdict/decide.ts';
import { judgeAdvertised } from './advertised.ts';
import { type CheckedCluster, type CheckFacts, indexCluster, memberText } from './cluster.ts';
import { peerIndexOf } from './endpoints.ts';
import { type CheckFinding, findingOf, verdictRank } from './finding.ts';
import { type InstanceFacts, type InstanceVerdict, judgeInstances } from './instances.ts';
import { allAloneText } from './joining.ts';
import { enforcedLabelFindings, handoverNotes, labelFindings, labelsOf } from './labels.ts';
import { movedPortTexts } from './moved-ports.ts';
import { isOwn, ownerOfInstance, ownerOfMember } from './owners.ts';
import type { ListedMember } from './pages.ts';
import { partitionVerdict } from './partitions.ts';
import { lists, partsOf, podsOutside } from './parts.ts';
import type { UnreadPod } from './read-pod.ts';
import { outdatedFinding, reportedProblems } from './reported-problems.ts';
import { type CheckedRing, peerKey, podPortsOf, podsOf } from './rings.ts';
import { someOf } from './some-of.ts';

export interface RingCheck {
  readonly ring: string;
  /**
   * The kind of the first finding. Without findings it is `well`, or `no_gossip` if none of the ring's pods gossips.
   */
  readonly verdict: CheckVerdict;
  /** The number of running pods that gossip, plus those that the check could not read. */
  readonly members: number;
  readonly read: number;
  /** The running pods that are selected as members, but do not gossip. */
  readonly idle: number;
  /** The cluster labels that the members set. An empty string means no label. */
  readonly labels: readonly string[];
  /** The lowest stage of the ring's fences, if gateways fence all of its pods. */
  readonly stage: Stage | null;
  /** The rings that this ring has merged with, and any pods that gossip with it but belong to no ring. */
  readonly mergedWith: readonly string[];
  /** The pods of each part of a split ring, the largest part first. */
  readonly parts: readonly (readonly string[])[];
  /** The pods outside the largest part, unless the parts may be separate rings. */
  readonly cutOff: readonly { readonly namespace: string; readonly name: string }[];
  readonly findings: readonly CheckFinding[];
  /** The signals in the ring's GossipRing. Empty if it has none, or is out of date. */
  readonly signals: readonly ReportedSignal[];
  /** Messages that do not affect the verdict. */
  readonly notes: readonly string[];
}

/** The worst ring comes first. */
export function checkRings(facts: CheckFacts): readonly RingCheck[] {
  const cluster = indexCluster(facts);
  const withoutPods = [...facts.gone.keys()]
    .filter((name) => !facts.rings.some((ring) => ring.cluster === name))
    .map((name) => ({ cluster: name, members: [], siblings: [], doubt: undefined }));
  return [...facts.rings, ...withoutPods]
    .map((ring) => checkRing(ring, cluster))
    .sort((a, b) => verdictRank(a.verdict) - verdictRank(b.verdict));
}

function checkRing(ring: CheckedRing, cluster: CheckedCluster): RingCheck {
  const readers = cluster.readersOfRing.get(ring.cluster) ?? [];
  const memberLists = new Set(readers.map(({ members }) => members));
  const listed = [...new Map([...memberLists].flatMap((members) => [...members])).values()];
  const owners = listed.map((member) => ({ member, owner: ownerOfMember(member, ring, cluster) }));
  const foreign = owners.filter(({ owner }) => owner !== undefined);
  const notForeign = owners.filter(({ owner }) => owner === undefined).map(({ member }) => member);
  const mergedWith = [...new Set(foreign.flatMap(({ owner }) => owner ?? []))].sort();
  const { unread, idle } = silentPods(ring, listed, cluster);
  const movedPorts = movedPortTexts(readers, cluster);
  // Fences on the wrong port protect nothing, whatever their stage.
  const stage = movedPorts.length > 0 ? undefined : cluster.stages.get(ring.cluster);
  const members = readers.length + unread.length;
  const advertised = judgeAdvertised(readers, notForeign, members);
  // Leave out members that advertise a wrong address. That address already explains why such a member is isolated from
  // the others, and why it matches no pod.
  const reachable = readers.filter((reader) => !advertised.unreachable.has(reader));
  const parts = partsOf(reachable);
  const unexplained = notForeign
    .filter((member) => !isOwn(member, ring))
    .map(memberText)
    .filter((text) => !advertised.explained.has(text));

  const findings: CheckFinding[] = [cluster.gone.get(ring.cluster) ?? [], advertised.findings].flat();
  const find = (code: FindingCode, text: string) => findings.push(findingOf(code, text));
  if (foreign.length > 0) {
    const example = someOf(foreign.map(({ member }) => memberText(member)));
    find(
      'merged',
      `It has merged with ${someOf(mergedWith)}, and lists ${count(foreign.length, 'foreign member')}: ${example}.`,
    );
  }
  if (parts.length > 1) {
    const each = someOf(parts.map((part) => `(${someOf(part)})`));
    const doubt = ring.doubt === undefined ? '' : ` But ${ring.doubt}.`;
    if (parts.length === reachable.length) find('never_met', `${allAloneText(reachable)}${doubt}`);
    else find('split', `It has split into ${parts.length} groups that do not list each other: ${each}.${doubt}`);
  } else if (reachable.some((one) => reachable.some((other) => !lists(one, other)))) {
    find('members_missing', 'Not all of its members list each other. If pods are starting, check again in a minute.');
  }
  const status = cluster.statuses?.find((one) => one.ring === ringIdOf(ring));
  const whyOutdated = cluster.outdated?.get(ringIdOf(ring));
  if (whyOutdated !== undefined) findings.push(outdatedFinding(whyOutdated));
  // Without gateways, a wrong container port does no harm yet, so it is only a note.
  if (status !== undefined) for (const text of movedPorts) find('gossip_port_differs', text);
  const reported = status === undefined ? [] : reportedProblems(status);
  const instances = judgeStore(ring, cluster, listed, [...findings, ...reported]);
  findings.push(...instances.findings);
  // Put the problems from the GossipRing's status first, because they may explain the check's own inconclusive findings
  // of the same kind.
  findings.unshift(...reported.filter((one) => !isCovered(one, findings)));
  if (parts.length < 2 && ring.doubt !== undefined)
    find('several_rings', `It may be several rings that have merged, because ${ring.doubt}.`);
  const ofLabels = labelFindings(ring, readers, cluster.ringsWithLabel);
  findings.push(...(stage === 'enforce' ? enforcedLabelFindings(status?.labelHandover, ofLabels) : ofLabels));
  if (unexplained.length > 0) {
    const causes =
      "may have just died, so check again in a minute. Otherwise they run outside this Kubernetes cluster, or lack the ring's pod labels";
    find('outside_rules', `It lists members that match none of its pods: ${someOf(unexplained)}. They ${causes}.`);
  }
  for (const same of groups(unread, ({ why }) => why)) {
    find('members_unknown', `${someOf(same.map(({ pod }) => pod.name))} could not be read: ${same[0].why}.`);
  }
  if (podsOf(ring).length === 0)
    find(
      'members_unknown',
      'None of its pods was found. If the gateways select pods with gateway.selector, pass their configuration file with -c FILE, so that the check uses the same selector.',
    );
  else if (podPortsOf(ring).every((peer) => !cluster.readings.has(peerKey(peer))))
    find('members_unknown', 'None of its pods is running.');
  else if (members === 0 && idle < ring.members.length)
    find('members_unknown', 'Some of its pods are not running. The running pods do not gossip.');
  findings.sort((a, b) => verdictRank(a.kind) - verdictRank(b.kind));
  return {
    ring: ring.cluster,
    verdict: checkVerdictOf(findings, members),
    members,
    read: readers.length,
    idle,
    labels: labelsOf(readers),
    stage: stage ?? null,
    mergedWith: [...new Set([...mergedWith, ...instances.owners])].sort(),
    parts: parts.length > 1 ? parts : [],
    cutOff: ring.doubt === undefined ? podsOutside(parts[0] ?? [], reachable) : [],
    findings,
    signals: status?.signals ?? [],
    notes: [
      ...(ring.whyUnselected ?? []),
      ...(status === undefined ? movedPorts : []),
      ...instances.notes,
      ...(stage === 'enforce' ? handoverNotes(status?.labelHandover, findings) : []),
    ],
  };
}

/**
 * With any of these findings, the check may have missed a part of the ring. If a hash ring instance then matches no
 * listed member, it may still be alive in the missed part.
 */
const WRONG_MEMBERS: readonly string[] = [
  'cut_off',
  'merged',
  'wrong_address',
  'split',
  'never_met',
  'gateways_gone',
] satisfies FindingCode[];

/**
 * Whether `reported` duplicates one of the check's own findings. Findings of the same kind are duplicates, except for
 * `unknown`, which covers unrelated problems.
 */
function isCovered(reported: CheckFinding, found: readonly CheckFinding[]): boolean {
  return found.some(({ code, kind }) => code === reported.code || (kind === reported.kind && kind !== 'unknown'));
}

/** `known` holds the findings that the check has already made about the ring's members. */
function judgeStore(
  ring: CheckedRing,
  cluster: CheckedCluster,
  members: readonly ListedMember[],
  known: readonly CheckFinding[],
): InstanceVerdict {
  const hashRings = cluster.hashRings.get(ring.cluster);
  if (hashRings === undefined) return { findings: [], notes: [], owners: [] };
  const facts: InstanceFacts = {
    ...hashRings,
    members,
    pods: podsOf(ring),
    peers: peerIndexOf(ring),
    areMembersWrong: known.some(({ code }) => WRONG_MEMBERS.includes(code)),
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

/**
 * Classifies the running pods that returned no member list. A pod that does not respond may be a member that is cut
 * off, so it goes into `unread`. A pod that definitely has no memberlist status page goes into `unread` only if it
 * appears in another pod's member list. If it does not appear, it is not a member. It may be a cache in the same Helm
 * release, or a component that never loads memberlist.
 */
function silentPods(
  ring: CheckedRing,
  listed: readonly ListedMember[],
  { readings }: CheckedCluster,
): { readonly unread: readonly (UnreadPod & { readonly pod: Pod })[]; readonly idle: number } {
  const listedPeers = new Set(listed.flatMap((member) => peerIndexOf(ring).at(member)));
  const members = new Set(ring.members);
  const unread: (UnreadPod & { readonly pod: Pod })[] = [];
  let idle = 0;
  for (const peer of podPortsOf(ring)) {
    const reading = readings.get(peerKey(peer));
    if (reading === undefined || reading.kind === 'read') continue;
    const isMember = members.has(peer);
    const isListed = listedPeers.has(peer);
    // A pod that is selected as a member should serve the memberlist status page. So a 404 from such a pod proves that
    // it has no page only if other pods of the app do serve one.
    const lacksPage = (one: UnreadPod) => (isMember ? one.isNotFound === true && listed.length > 0 : one.hasNoPage);
    if (reading.kind === 'unread' && (isListed || !lacksPage(reading))) unread.push({ pod: peer.pod, ...reading });
    else if (isMember) idle++;
  }
  return { unread, idle };
}

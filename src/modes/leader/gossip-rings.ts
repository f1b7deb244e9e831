/** Decides which GossipRing represents which ring, and whether its spec is accepted. Pure. */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { isPattern } from '../../inputs/config/gateway.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { type RingSpec, readRingSpec } from '../../inputs/config/ring-spec.ts';
import { isCopy, matchesAsCopy } from '../../inputs/kubernetes/copies.ts';
import { listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import { handoversOf, objectNameOf, type RingObject, rulingFirst } from '../../inputs/kubernetes/gossip-ring.ts';
import type { PlannedMember } from '../gateway/gateway.ts';
import { BY_SELECTOR, isBySelector, membersByApp, namingOf } from '../gateway/members/app-namings.ts';
import { appNameIn, RELEASE_LABEL } from '../gateway/members/known-apps.ts';
import { qualifiedName } from '../gateway/members/survey.ts';
import { appsNeedingOwnRing } from '../gateway/members/umbrella.ts';
import { planPod } from '../gateway/plan.ts';
import type { LabelFacts } from './ring-label.ts';
import type { NodeFacts, RingFacts } from './status/ring-facts.ts';
import { digestOf, type RingStatus, readStatus } from './status/status.ts';

const APP_MAX_BYTES = 63;
/**
 * The maximum number of entries in `status.namings`, which records for each app how the ring's name was derived. The
 * status must stay small, because every gateway watches every GossipRing. A ring with more apps than this has an
 * explicit name, so there is no derivation to record.
 */
const NAMINGS_MAX = 20;
const SPEC_ERROR_MAX_BYTES = 500;

/** A ring, as derived from the list of pods. */
export interface ListedRing {
  readonly ring: string;
  /** The ring's pods, excluding the possible members in `siblings`. */
  readonly pods: readonly PlannedMember[];
  /**
   * The possible members. These pods belong to the same Helm release as the members, but lack the Kubernetes label
   * `app.kubernetes.io/part-of=memberlist`. Such a pod is a member if it listens on the gossip port. Only the gateway
   * on the pod's node can check that.
   */
  readonly siblings: readonly PlannedMember[];
  /** The nodes that should run fences for the ring. */
  readonly nodes: readonly string[];
  /** The namespace in which the GossipRing exists or will be created. */
  readonly namespace: string;
  readonly object: RingObject | undefined;
  /** The namespaces in which the ring's members run, or last ran. */
  readonly namespaces: readonly string[];
  readonly handovers: number;
}

/**
 * Lists the rings. Anyone with access to a namespace can create a GossipRing with any name there, or a pod that claims
 * to be in any ring. So a GossipRing or a pod counts only if it is in one of the ring's own namespaces.
 */
export function listRings(pods: readonly PlannedMember[], objects: readonly RingObject[]): readonly ListedRing[] {
  const byName = groupBy(objects.toSorted(rulingFirst), ({ name }) => name);
  const rings = groupBy(pods, ({ rings = [] }) => rings.map(({ cluster }) => cluster));
  return [...rings].flatMap(([ring, claimants]) => {
    const named = byName.get(objectNameOf(ring)) ?? [];
    const last = named.find(({ status }) => 'ring' in status) ?? named.find(({ status }) => 'stages' in status);
    const namespaces = namespacesOf(ring, claimants, last);
    const all = claimants.filter(({ pod }) => isRingNamespace(namespaces, pod.namespace));
    if (all.length === 0) return [];
    const members = all.filter(({ origin }) => origin?.siblingOf === undefined);
    const siblings = all.filter(({ origin }) => origin?.siblingOf !== undefined);
    const podNamespaces = all.map(({ pod }) => pod.namespace);
    const object = chooseGossipRing(named, last, podNamespaces);
    const handovers = last === undefined ? 0 : handoversOf(last) + Number(object !== last);
    // A misconfigured pod keeps its existing fence.
    const guarded = members.filter(({ plan }) => plan.fences.length > 0 || plan.skipped?.isMisconfigured === true);
    const nodes = [...new Set(guarded.flatMap(({ pod }) => pod.node ?? []))].sort();
    return {
      ring,
      pods: members,
      siblings,
      nodes,
      namespace: object?.namespace ?? mostCommon(podNamespaces),
      object,
      namespaces,
      handovers,
    };
  });
}

/**
 * Returns the namespaces in which the ring's members run, or last ran. Normally a new namespace is included only once a
 * pod of the ring is running there. But an automatically derived ring name already contains the namespace. So for such
 * a ring, a pod's namespace is included even before the pod runs.
 */
function namespacesOf(ring: string, pods: readonly PlannedMember[], last: RingObject | undefined): readonly string[] {
  // A status that an earlier Ringfence release wrote lists no namespaces. If the ring has ever run, assume that it ran
  // in the GossipRing's namespace.
  const presumed = listOf(last?.status['stages']).length > 0 ? [last?.namespace] : [];
  const before = listOf(last?.status['namespaces'] ?? presumed).map(textOf);
  const counts = ({ pod, rings = [] }: PlannedMember): boolean =>
    pod.running ||
    before.includes(pod.namespace) ||
    rings.some(({ cluster, hasExplicitName }) => cluster === ring && !hasExplicitName);
  const now = new Set(pods.filter(counts).map(({ pod }) => pod.namespace));
  return now.size > 0 ? [...now].sort() : before;
}

/**
 * Whether `namespace` is among a ring's `namespaces`. A ring that has never run has no namespaces yet, so the result is
 * then true for every namespace.
 */
export function isRingNamespace(namespaces: readonly string[], namespace: string): boolean {
  return namespaces.length === 0 || namespaces.includes(namespace);
}

/**
 * Chooses the GossipRing that represents the ring, because several namespaces may each have one with the ring's name.
 * `last` is the previous choice.
 *
 * Suppose that a ring spans namespaces A and B, uses the GossipRing in A, and then loses all its pods in A. The ring
 * keeps that GossipRing, because the members may depend on its settings. However, `acceptSpec` no longer accepts
 * changes to its spec. If someone then sets a spec on the GossipRing in B, the ring switches to that one.
 */
function chooseGossipRing(
  named: readonly RingObject[],
  last: RingObject | undefined,
  podNamespaces: readonly string[],
): RingObject | undefined {
  const own = named.filter(({ namespace }) => podNamespaces.includes(namespace));
  if (last === undefined || own.includes(last)) return last ?? own[0];
  // The ring has no pods left in the namespace of its previous GossipRing. Keep that GossipRing only if its status
  // lists a namespace in which the ring has pods now. Earlier Ringfence releases did not list namespaces in the status,
  // so treat a status without the list as a match.
  const hasSpanned = listOf(last.status['namespaces'] ?? podNamespaces).some((one) =>
    podNamespaces.includes(textOf(one)),
  );
  if (!hasSpanned) return own[0];
  return (
    own.find(
      ({ spec, generation, status }) => Object.keys(spec).length > 0 && generation !== status['observedGeneration'],
    ) ?? last
  );
}

/**
 * Returns the GossipRings of suspended rings. A ring is suspended while any running gateway is from an earlier
 * Ringfence release that may not recognise the ring. A suspended ring has no fences on any node. For each pod, the
 * result includes only GossipRings in the pod's own namespace.
 */
export function suspendedGossipRings(
  pods: readonly PlannedMember[],
): readonly Pick<RingObject, 'namespace' | 'name'>[] {
  return pods.flatMap(({ pod: { namespace }, plan: { suspendedRings = [] } }) =>
    suspendedRings.map(({ cluster }) => ({ namespace, name: objectNameOf(cluster) })),
  );
}

/**
 * Returns the nodes on which the ring's only pods are possible members (`ListedRing.siblings`). Those pods may turn out
 * not to gossip, so such a node might run no fence for the ring.
 */
export function siblingNodesOf({ siblings, nodes }: ListedRing): readonly string[] {
  const all = new Set(siblings.flatMap(({ pod }) => pod.node ?? []));
  return [...all].filter((node) => !nodes.includes(node)).sort();
}

/**
 * Returns the ring's members. A pod in `siblings` is only a possible member, so it counts only while its gateway
 * reports a fence for it.
 */
export function membersOfRing(
  { pods, siblings }: ListedRing,
  fences: readonly { readonly name: string }[],
): readonly PlannedMember[] {
  // A fence is named after its pod, with a `:port` suffix if the pod has several fences.
  const fenced = new Set(fences.map(({ name }) => name.split(':')[0]));
  return [...pods, ...siblings.filter(({ pod }) => fenced.has(qualifiedName(pod)))];
}

/** Returns the stage that the chart's values or the annotations configure for each pod that should have a fence. */
export function configuredStagesOf({ ring, pods, siblings }: ListedRing): RingFacts['podStages'] {
  return (pods.length > 0 ? pods : siblings).flatMap(({ plan }) =>
    plan.fences.flatMap(({ cluster }, i) => (cluster === ring ? [plan.configuredStages?.[i]] : [])),
  );
}

/**
 * Returns the addresses of the pods that the user explicitly selected. Excludes pods that were found only because they
 * match Ringfence's built-in list of apps (KNOWN_APPS).
 */
export function selectedAddresses(pods: readonly PlannedMember[]): ReadonlySet<string> {
  return new Set(
    pods.flatMap(({ pod, origin, rings }) => (origin?.app === undefined && rings?.length ? pod.addresses : [])),
  );
}

/**
 * Returns how the ring's name was derived for each of its apps (gateway/members/app-namings.ts). The result is stored
 * in the GossipRing's status.
 *
 * An earlier Ringfence release may have put several apps of an umbrella chart into one ring. This function gives each
 * of those apps its own ring, by changing how the ring's name is derived. It waits until all fences are known to be at
 * `observe`, where renaming a ring cuts nobody off. The new rings would not inherit the old ring's settings, or a stage
 * that a user has lowered. So a ring that has either is not separated.
 */
export function namingsOf(
  { pods, siblings }: ListedRing,
  gateway: Pick<GatewayFile, 'selector'>,
  nodes: readonly NodeFacts[],
  { stages = [], step, heldAt, settings = {} }: Pick<RingStatus, 'stages' | 'step' | 'heldAt' | 'settings'>,
): RingStatus['namings'] {
  // Recording an app in the status gives the app its own ring permanently. So if an app was found through Ringfence's
  // built-in list (KNOWN_APPS), do not record it until its ring has had fences. Before that, the addresses of its pods
  // may still show that it belongs to another ring, in which case the gateways skip the app.
  const apps = [...membersByApp([...pods, ...siblings])].filter(
    ([, members]) => stages.length > 0 || namingOf(members) !== 'table',
  );
  const isKnown = nodes.every(({ isFresh, report }) => isFresh && report?.otherStages.length === 0);
  const isAtObserve = isKnown && step === undefined && stages.join() === 'observe';
  const hasExplicitName = pods.some(({ rings = [] }) => rings.some((ring) => ring.hasExplicitName));
  const hasEntry = pods.some(({ rings = [] }) => rings.some(({ entries }) => !entries.every(isPattern)));
  const hasSettings = hasEntry || heldAt !== undefined || Object.keys(settings).length > 0;
  const candidates = isAtObserve && !hasExplicitName && !hasSettings && gateway.selector === undefined ? apps : [];
  const separated = appsNeedingOwnRing(
    new Map(candidates.map(([id, members]) => [id, members.map(({ pod }) => pod)])),
    () => undefined,
  );
  const namings = apps.map(([id, members]) => {
    const naming = isBySelector(members, gateway) ? BY_SELECTOR : namingOf(members);
    return [id, separated.has(id) ? 'app' : naming] as const;
  });
  return namings.length === 0 ? undefined : Object.fromEntries(namings.sort().slice(0, NAMINGS_MAX));
}

/** Returns the rings in which 0.4.0 would miss a member, because it is a copy, or would take a copy for a member. */
export function ringsWithCopies(
  rings: readonly ListedRing[],
  { selector = [] }: Pick<GatewayFile, 'selector'>,
): ReadonlySet<string> {
  const affected = new Set<string>();
  for (const { ring, pods, siblings } of rings) {
    for (const { pod, origin = {} } of [...pods, ...siblings].filter((one) => isCopy(one.pod))) {
      if (Object.keys(origin).length > 0 || matchesAsCopy(selector, pod)) affected.add(ring);
      if (origin.hasAppName) affected.add(`${pod.labels[RELEASE_LABEL]}.${pod.namespace}`);
    }
  }
  return affected;
}

export function appNameOf({ pods }: ListedRing): string {
  const names = pods.map(({ pod }) => appNameIn(pod.labels) ?? pod.labels['app'] ?? pod.containers.at(-1)?.name ?? '');
  return escapeText(mostCommon(names), APP_MAX_BYTES);
}

export function labelFactsOf({ ring, pods }: ListedRing): Pick<LabelFacts, 'ring' | 'hasExplicitName'> {
  return {
    ring,
    hasExplicitName: pods.some(({ rings = [] }) =>
      rings.some(({ cluster, hasExplicitName }) => cluster === ring && hasExplicitName),
    ),
  };
}

function mostCommon(texts: readonly string[]): string {
  return groups(texts.toSorted(), (text) => text).sort((a, b) => b.length - a.length)[0]?.[0] ?? '';
}

/** Returns the spec that applies to the ring. If the current spec is invalid, this is the last accepted one. */
export function acceptSpec(
  { spec, status, namespace }: RingObject,
  { pods, namespaces }: ListedRing,
  gateway: GatewayFile,
): Pick<RingFacts, 'rawSpec' | 'spec' | 'specError'> {
  const mayApply = isRingNamespace(namespaces, namespace) || digestOf(spec) === digestOf(status['settings']);
  const read = mayApply
    ? readRingSpec(spec)
    : { why: `no member runs in this namespace, so set the spec on the GossipRing in ${namespaces[0]}` };
  const why = 'why' in read ? read.why : specConflictOf(read.settings, pods, gateway);
  if ('settings' in read && why === undefined) return { rawSpec: spec, spec: read.settings, specError: undefined };
  const rawSpec = readStatus(status)?.settings;
  const kept = readRingSpec(rawSpec);
  return {
    rawSpec,
    spec: 'settings' in kept ? kept.settings : {},
    specError: escapeText(why ?? '', SPEC_ERROR_MAX_BYTES),
  };
}

/**
 * Returns why the spec conflicts with the pods' annotations or the gateway's settings. It tests one pod for each
 * distinct combination of namespace and annotations.
 */
function specConflictOf(spec: RingSpec, pods: readonly PlannedMember[], gateway: GatewayFile): string | undefined {
  if (Object.keys(spec).length === 0) return undefined;
  for (const [known] of groups(pods, ({ pod }) => JSON.stringify([pod.namespace, pod.annotations]))) {
    // Use a placeholder address, because a pod without an address gets no fences.
    const pod = { ...known.pod, addresses: ['192.0.2.1'] };
    const { specConflict } = planPod({ ...known, pod }, gateway, () => spec);
    if (specConflict !== undefined) return `it conflicts with the settings of ${qualifiedName(pod)}: ${specConflict}`;
  }
  return undefined;
}

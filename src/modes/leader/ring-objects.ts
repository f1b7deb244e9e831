/** Which object stands for which ring, and whether its spec is accepted. Pure. */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { STAGES } from '../../core/policy/stage.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { isPattern } from '../../inputs/config/gateway.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { type RingSpec, readRingSpec } from '../../inputs/config/ring-spec.ts';
import { handoversOf, objectNameOf, type RingObject, rulingFirst } from '../../inputs/kubernetes/gossip-ring.ts';
import { listOf, textOf } from '../../inputs/kubernetes/pod.ts';
import type { KnownMember } from '../gateway/gateway.ts';
import { BY_SELECTOR, isBySelector, membersByApp, namingOf } from '../gateway/kept-apps.ts';
import { planPod } from '../gateway/plan.ts';
import { nameOf } from '../gateway/survey.ts';
import { appsToSetApart } from '../gateway/umbrella.ts';
import type { NodeFacts, RingFacts } from './ring-facts.ts';
import type { LabelFacts } from './ring-label.ts';
import { digestOf, type RingStatus, readStatus } from './status.ts';

const APP_MAX_BYTES = 63;
/** Every gateway watches every object. A ring with more apps has a written name, which needs no memory. */
const NAMINGS_MAX = 20;
const REFUSAL_MAX_BYTES = 500;

/** A ring of the cluster, by its pods. */
export interface ListedRing {
  readonly ring: string;
  /** Without the siblings. */
  readonly pods: readonly KnownMember[];
  /** The pods that are members if they listen, which only their own gateways see. */
  readonly siblings: readonly KnownMember[];
  /** The nodes whose gateways should have fences in it. */
  readonly nodes: readonly string[];
  /** Where its object is, or is to be made. */
  readonly namespace: string;
  readonly object: RingObject | undefined;
  /** As in its status. */
  readonly namespaces: readonly string[];
  readonly handovers: number;
}

/** Anybody may make an object of any name in their own namespace, or a pod that names any ring. So only those in the ring's own namespaces count. */
export function listRings(pods: readonly KnownMember[], objects: readonly RingObject[]): readonly ListedRing[] {
  const byName = groupBy(objects.toSorted(rulingFirst), ({ name }) => name);
  const rings = groupBy(pods, ({ rings = [] }) => rings.map(({ cluster }) => cluster));
  return [...rings].flatMap(([ring, claimants]) => {
    const named = byName.get(objectNameOf(ring)) ?? [];
    const last = named.find(({ status }) => 'ring' in status) ?? named.find(({ status }) => 'stages' in status);
    const namespaces = namespacesOf(ring, claimants, last);
    const all = claimants.filter(({ pod }) => isAtHome(namespaces, pod.namespace));
    if (all.length === 0) return [];
    const members = all.filter(({ origin }) => origin?.siblingOf === undefined);
    const siblings = all.filter(({ origin }) => origin?.siblingOf !== undefined);
    const homes = all.map(({ pod }) => pod.namespace);
    const object = objectOf(named, last, homes);
    const handovers = last === undefined ? 0 : handoversOf(last) + Number(object !== last);
    // A pod with a mistake in its settings keeps the fence that it has.
    const guarded = members.filter(({ plan }) => plan.fences.length > 0 || plan.alone?.isMistake === true);
    const nodes = [...new Set(guarded.flatMap(({ pod }) => pod.node ?? []))].sort();
    return {
      ring,
      pods: members,
      siblings,
      nodes,
      namespace: object?.namespace ?? commonest(homes),
      object,
      namespaces,
      handovers,
    };
  });
}

/** Where the ring's members run, or last ran. A name that nobody wrote has its namespace in it, so such a pod need not run yet. */
function namespacesOf(ring: string, pods: readonly KnownMember[], last: RingObject | undefined): readonly string[] {
  // A status of an earlier release names no namespaces. If its ring has run, it ran in the object's.
  const presumed = listOf(last?.status['stages']).length > 0 ? [last?.namespace] : [];
  const before = listOf(last?.status['namespaces'] ?? presumed).map(textOf);
  const counts = ({ pod, rings = [] }: KnownMember): boolean =>
    pod.running ||
    before.includes(pod.namespace) ||
    rings.some(({ cluster, isWritten }) => cluster === ring && !isWritten);
  const now = new Set(pods.filter(counts).map(({ pod }) => pod.namespace));
  return now.size > 0 ? [...now].sort() : before;
}

/** Whether `namespace` is among a ring's `namespaces`. A ring that has never run has none, and any namespace may claim it. */
export function isAtHome(namespaces: readonly string[], namespace: string): boolean {
  return namespaces.length === 0 || namespaces.includes(namespace);
}

/**
 * A ring that spans namespaces keeps its object while that namespace has no pod, because its members may depend on the settings. It takes no new spec
 * meanwhile (`acceptSpec`), and a spec that is then written in one of `homes` replaces it.
 */
function objectOf(
  named: readonly RingObject[],
  last: RingObject | undefined,
  homes: readonly string[],
): RingObject | undefined {
  const own = named.filter(({ namespace }) => homes.includes(namespace));
  if (last === undefined || own.includes(last)) return last ?? own[0];
  // An earlier release has not written the namespaces.
  const hasSpanned = listOf(last.status['namespaces'] ?? homes).some((one) => homes.includes(textOf(one)));
  if (!hasSpanned) return own[0];
  return (
    own.find(
      ({ spec, generation, status }) => Object.keys(spec).length > 0 && generation !== status['observedGeneration'],
    ) ?? last
  );
}

/** The objects of the rings that have no fences while an older gateway runs. A pod speaks only for its own namespace. */
export function suspendedObjects(pods: readonly KnownMember[]): readonly Pick<RingObject, 'namespace' | 'name'>[] {
  return pods.flatMap(({ pod: { namespace }, plan: { suspendedRings = [] } }) =>
    suspendedRings.map(({ cluster }) => ({ namespace, name: objectNameOf(cluster) })),
  );
}

/** The nodes that have only siblings of the ring, and so may have no fence in it. */
export function siblingNodesOf({ siblings, nodes }: ListedRing): readonly string[] {
  const all = new Set(siblings.flatMap(({ pod }) => pod.node ?? []));
  return [...all].filter((node) => !nodes.includes(node)).sort();
}

/** The number of the ring's pods. A sibling counts once its gateway reports a fence for it. */
export function countMembers({ pods, siblings }: ListedRing, fences: readonly { readonly name: string }[]): number {
  // A fence is named as its pod, with a port after a colon where the pod has several.
  const fenced = new Set(fences.map(({ name }) => name.split(':')[0]));
  return pods.length + siblings.filter(({ pod }) => fenced.has(nameOf(pod))).length;
}

/** As `GoalFacts.ofPods`. */
export function writtenStagesOf({ ring, pods, siblings }: ListedRing): RingFacts['ofPods'] {
  return (pods.length > 0 ? pods : siblings).flatMap(({ plan }) =>
    plan.fences.flatMap(({ cluster }, i) => (cluster === ring ? [plan.written?.[i]] : [])),
  );
}

/** The addresses of the pods that people have put into a ring, unlike those that only the table of known apps has found. */
export function selectedAddresses(pods: readonly KnownMember[]): ReadonlySet<string> {
  return new Set(
    pods.flatMap(({ pod, origin, rings }) => (origin?.app === undefined && rings?.length ? pod.addresses : [])),
  );
}

/**
 * How the ring got its name, for each of its apps (gateway/kept-apps.ts). Apps of an umbrella release that an earlier release has put into one ring are set
 * apart here, once all fences are known to be at `observe`, where a new name cuts nobody. A ring with a hold or with settings of its own stays whole,
 * because they would not apply to the new rings.
 */
export function namingsOf(
  { pods, siblings }: ListedRing,
  gateway: Pick<GatewayFile, 'selector'>,
  nodes: readonly NodeFacts[],
  { stages = [], step, heldAt, settings = {} }: Pick<RingStatus, 'stages' | 'step' | 'heldAt' | 'settings'>,
): RingStatus['namings'] {
  // Only its addresses show whether a new known app is in another ring already, and a kept naming would give it a ring for good.
  const apps = [...membersByApp([...pods, ...siblings])].filter(
    ([, members]) => stages.length > 0 || namingOf(members) !== 'table',
  );
  const isKnown = nodes.every(({ isFresh, report }) => isFresh && report?.otherStages.length === 0);
  const isOpen = isKnown && step === undefined && stages.join() === 'observe';
  const isWritten = pods.some(({ rings = [] }) => rings.some((ring) => ring.isWritten));
  const hasEntry = pods.some(({ rings = [] }) => rings.some(({ entries }) => !entries.every(isPattern)));
  const hasSettings = hasEntry || heldAt !== undefined || Object.keys(settings).length > 0;
  const rivals = isOpen && !isWritten && !hasSettings && gateway.selector === undefined ? apps : [];
  const apart = appsToSetApart(
    new Map(rivals.map(([id, members]) => [id, members.map(({ pod }) => pod)])),
    () => undefined,
  );
  const namings = apps.map(([id, members]) => {
    const naming = isBySelector(members, gateway) ? BY_SELECTOR : namingOf(members);
    return [id, apart.has(id) ? 'app' : naming] as const;
  });
  return namings.length === 0 ? undefined : Object.fromEntries(namings.sort().slice(0, NAMINGS_MAX));
}

export function appOf({ pods }: ListedRing): string {
  const names = pods.map(
    ({ pod }) => pod.labels['app.kubernetes.io/name'] ?? pod.labels['app'] ?? pod.containers.at(-1)?.name ?? '',
  );
  return escapeText(commonest(names), APP_MAX_BYTES);
}

export function labelFactsOf({ ring, pods }: ListedRing): Pick<LabelFacts, 'ring' | 'isWritten' | 'configuredStages'> {
  const fences = pods.flatMap(({ plan }) => plan.fences).filter(({ cluster }) => cluster === ring);
  return {
    ring,
    isWritten: pods.some(({ rings = [] }) => rings.some(({ cluster, isWritten }) => cluster === ring && isWritten)),
    configuredStages: STAGES.filter((stage) => fences.some((fence) => fence.stage === stage)),
  };
}

function commonest(texts: readonly string[]): string {
  return groups(texts.toSorted(), (text) => text).sort((a, b) => b.length - a.length)[0]?.[0] ?? '';
}

/** The spec that the ring goes by. Where the present one is wrong, that is the last one that was accepted. */
export function acceptSpec(
  { spec, status, namespace }: RingObject,
  { pods, namespaces }: ListedRing,
  gateway: GatewayFile,
): Pick<RingFacts, 'written' | 'spec' | 'refusal'> {
  const mayRule = isAtHome(namespaces, namespace) || digestOf(spec) === digestOf(status['settings']);
  const read = mayRule
    ? readRingSpec(spec)
    : { why: `no member runs in this namespace, so write it in ${namespaces[0]}` };
  const why = 'why' in read ? read.why : conflictOf(read.settings, pods, gateway);
  if ('settings' in read && why === undefined) return { written: spec, spec: read.settings, refusal: undefined };
  const written = readStatus(status)?.settings;
  const kept = readRingSpec(written);
  return { written, spec: 'settings' in kept ? kept.settings : {}, refusal: escapeText(why ?? '', REFUSAL_MAX_BYTES) };
}

/** Tries the spec on one pod of each kind, because it must fit their annotations and the gateway's own settings. */
function conflictOf(spec: RingSpec, pods: readonly KnownMember[], gateway: GatewayFile): string | undefined {
  if (Object.keys(spec).length === 0) return undefined;
  for (const [known] of groups(pods, ({ pod }) => JSON.stringify([pod.namespace, pod.annotations]))) {
    // A pod without an address would not be planned.
    const pod = { ...known.pod, addresses: ['192.0.2.1'] };
    const { specConflict } = planPod({ ...known, pod }, gateway, () => spec);
    if (specConflict !== undefined) return `it does not fit ${nameOf(pod)}: ${specConflict}`;
  }
  return undefined;
}

/**
 * Decides which pods a gateway treats as members, and why. No I/O.
 *
 * If a selector is configured, the members are the pods that match it. Otherwise they are the pods with MEMBER_LABEL,
 * the pods of known apps, and the siblings of both. A sibling is a pod with the same app name, Helm release and
 * namespace as a member.
 *
 * A ring keeps the name under which it was discovered. Above `observe`, the ring also keeps the pods that were
 * discovered for it (app-namings.ts).
 *
 * The selection uses only data from the API server. It ignores gossip, because after two rings merge, the foreign
 * members gossip just like the ring's own members.
 */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../core/policy/admission.ts';
import { DEFAULT_CLUSTER, type GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { FenceConfig, TransparentMode } from '../../inputs/config/resolve.ts';
import { objectNameOf } from '../../inputs/kubernetes/gossip-ring.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../inputs/kubernetes/pod.ts';
import { matchesSelector } from '../../inputs/kubernetes/selector.ts';
import { type AppNamings, type AppRecord, keepsFencesOutsideSelector, type Naming } from './app-namings.ts';
import { appIdOf, hasMemberLabel, knownAppOf, releaseAppKeyOf, TABLE_REVISION } from './known-apps.ts';
import { gossipPorts, listedPorts, type Membership } from './membership.ts';
import type { OtherGateways } from './other-gateways.ts';
import { hasSidecar, type PodOrigin, type PodPlan } from './plan.ts';
import { appsNeedingOwnRing } from './umbrella.ts';

const NO_APP = '';
const SELECTED: PodOrigin = {};
const WITH_APP_NAME: PodOrigin = { hasAppName: true };

interface PlannedMember {
  readonly pod: Pod;
  readonly origin?: PodOrigin;
  readonly plan: PodPlan;
  readonly rings: PodPlan['rings'];
}

/** State that only a running gateway has. Without it, pods are selected as they would be in a new cluster. */
export interface SelectionContext {
  readonly kept?: Pick<AppNamings, 'get'>;
  readonly otherGateways?: OtherGateways | undefined;
  /** The names of the GossipRings for rings that have fences now or had them in the past. */
  readonly ringNames?: readonly string[] | undefined;
}

/** The unfinished pods of one app in one Helm release and namespace. */
interface App {
  readonly pods: readonly Pod[];
  readonly selected: readonly Pod[];
  readonly record: AppRecord | undefined;
}

/**
 * Whether the pod is selected directly: it matches the configured selector or, without one, has MEMBER_LABEL. This is
 * false for a pod that is found only as a known app or as a sibling.
 */
export function isSelected(pod: Pod, { selector }: Pick<GatewayFile, 'selector'>): boolean {
  return selector?.some((one) => matchesSelector(one, pod.labels)) ?? hasMemberLabel(pod);
}

/**
 * Calls `plan` for each pod that is or may be a member, and returns the results. `pods` comes from the gateway's
 * watches or from the pod file.
 */
export function selectPods<One extends PlannedMember>(
  pods: readonly Pod[],
  settings: Pick<GatewayFile, 'selector' | 'cluster' | 'ports'>,
  plan: (pod: Pod, origin: PodOrigin) => One,
  { kept: appNamings, otherGateways = {}, ringNames = [] }: SelectionContext = {},
): readonly One[] {
  const { selector, cluster, ports } = settings;
  const idOf = (pod: Pod) => (pod.finished ? undefined : appIdOf(pod));
  const byApp = new Map(groupBy(pods, (pod) => idOf(pod) ?? NO_APP));
  const withoutApp = byApp.get(NO_APP) ?? [];
  byApp.delete(NO_APP);
  const planned = withoutApp.filter((pod) => isSelected(pod, settings)).map((pod) => plan(pod, SELECTED));
  // A gateway of an earlier Ringfence release does not give the apps of one Helm release separate rings. While such a
  // gateway is running, no other gateway does so either. That way, the ring names change on all nodes together.
  const hasOlderGateway = otherGateways.ofEarlierRelease !== undefined;
  const maySplit = selector === undefined && cluster === DEFAULT_CLUSTER && !hasOlderGateway;
  const separated = maySplit ? appsNeedingOwnRing(byApp, (id) => appNamings?.get(id)?.naming) : new Set<string>();

  const discovered: App[] = [];
  for (const [id, all] of byApp) {
    const record = appNamings?.get(id);
    const selected = all.filter((pod) => isSelected(pod, settings));
    // Automatic discovery adds known apps and siblings (other pods of a member's app) to the selected pods. It applies
    // if no selector is configured. With a selector, it still applies to a ring above `observe`, whose pods could be
    // cut off if they lost their fences. The exception is a selector that excludes a pod with MEMBER_LABEL: assume that
    // the user wants to stop fencing that pod's ring.
    const usesDiscovery =
      selector === undefined ||
      (keepsFencesOutsideSelector(record) && all.every((pod) => !hasMemberLabel(pod) || isSelected(pod, settings)));
    const app = { pods: usesDiscovery ? all : selected, selected, record };
    const naming =
      hasOlderGateway && selected.length > 0 ? 'release' : separated.has(id) ? 'app' : namingFor(app, selector, plan);
    // An older gateway that lacks this app in its table of known apps cannot name the ring of a pod without a Helm
    // release label, even if it selects the pod. Treat such pods as not selected, so that their ring is suspended on
    // all nodes.
    const isLeftOut = isSuspended(app, otherGateways) && selected.every((pod) => releaseAppKeyOf(pod) === undefined);
    if (naming === 'table' && (selected.length === 0 || isLeftOut)) discovered.push(app);
    else planned.push(...planApp(app, naming, ports, plan));
  }

  const hasHadFences = (app: App): boolean =>
    app.record?.naming === 'table' ||
    knownAppPods(app)
      .slice(0, 1)
      .some((one) => plan(...one).rings?.some(({ cluster }) => ringNames.includes(objectNameOf(cluster))));
  const allowlists = discovered.length > 0 ? extraAllowlistsOf(planned) : [];
  for (const app of discovered) {
    const doubt = app.record?.isAdvanced ? undefined : whyMayBeInOtherRing(app, allowlists);
    // `doubt` is set if another ring's allowlist (`admit`) may cover this app's pods, in which case they may be members
    // of that ring. The app is then skipped, unless it has already had fences. Any team can configure such an
    // allowlist, and that must not remove the fences of someone else's app.
    const whySkipped =
      whySkippedForOtherGateways(app, otherGateways) ?? (doubt === undefined || hasHadFences(app) ? undefined : doubt);
    const planWithDoubt = (pod: Pod, origin: PodOrigin): One =>
      plan(pod, doubt === undefined ? origin : { ...origin, doubt });
    if (whySkipped === undefined) planned.push(...planApp(app, 'table', ports, planWithDoubt));
    else {
      const skipped: PodOrigin = isSuspended(app, otherGateways) ? { whySkipped, isSuspended: true } : { whySkipped };
      planned.push(...knownAppPods(app).map(([pod, origin]) => plan(pod, { ...origin, ...skipped })));
    }
  }
  return planned;
}

function namingFor(
  { selected, record }: App,
  selector: GatewayFile['selector'],
  plan: (pod: Pod, origin: PodOrigin) => PlannedMember,
): Naming {
  const [first] = selected;
  if (record?.isAdvanced) return record.naming;
  if (first === undefined) return 'table';
  const asSelected = () => plan(first, SELECTED).plan.rings;
  // At `observe`, an explicit ring name replaces the name from the table of known apps.
  if (record?.naming === 'table') return asSelected()?.some(({ isWritten }) => isWritten) ? 'release' : 'table';
  const mayLackName = selector === undefined && releaseAppKeyOf(first) === undefined;
  return mayLackName && asSelected() === undefined ? 'table' : (record?.naming ?? 'release');
}

/**
 * Returns the app's pods that match a row of KNOWN_APPS. Pods with a sidecar are excluded, because they need no
 * gateway.
 */
function knownAppPods({ pods }: App): readonly (readonly [Pod, PodOrigin])[] {
  return pods.flatMap((pod) => {
    const app = hasSidecar(pod) ? undefined : knownAppOf(pod);
    return app === undefined ? [] : [[pod, { app }] as const];
  });
}

/** Plans the app's members and their siblings (the app's other pods, which may also gossip). */
function planApp<One extends PlannedMember>(
  app: App,
  naming: Naming,
  ports: GatewayFile['ports'],
  plan: (pod: Pod, origin: PodOrigin) => One,
): One[] {
  const { pods, selected, record } = app;
  const matching = naming === 'table' ? knownAppPods(app) : [];
  const origin = naming === 'release' ? SELECTED : WITH_APP_NAME;
  const members = matching.length > 0 ? matching.map((one) => plan(...one)) : selected.map((pod) => plan(pod, origin));
  if (members.length === pods.length) return members;
  const memberPods = new Set(matching.length > 0 ? matching.map(([pod]) => pod) : selected);
  const rings = appRingsOf(members);
  // Works out which rings the app's siblings (its pods that are not selected directly) belong to, when there is no
  // member to copy the rings from. The GossipRings store only how the app's ring was named, so a gateway on a new node
  // has no record of this. It uses the rings that the pods would be in if they were members.
  const presumedOrigin = () => {
    if (naming === 'table') return undefined;
    const listing = pods.filter((pod) => listedPorts(pod, ports).length > 0);
    const presumed = (listing.length > 0 ? listing : pods).map((pod) => plan(pod, origin));
    return siblingOrigin(presumed, appRingsOf(presumed));
  };
  // Siblings (the app's pods that are not selected directly) normally take their rings from the app's members. But
  // there may be no members: the only one is being replaced, or they have lost MEMBER_LABEL or stopped matching the
  // selector. Above `observe`, the siblings then stay in the rings that they had.
  const ofSiblings =
    members.length === 0 && record?.isAdvanced
      ? (record.ofSiblings ?? presumedOrigin())
      : siblingOrigin(members, rings);
  const others = pods.flatMap((pod) => {
    if (memberPods.has(pod)) return [];
    if (ofSiblings !== undefined && mayBeSibling(pod, ofSiblings, rings)) return plan(pod, ofSiblings);
    return selected.includes(pod) ? plan(pod, origin) : [];
  });
  return [...members, ...others];
}

/** An allowlist that covers more than the ring's own pods. `namespace` is the namespace of the fence's pod. */
interface ExtraAllowlist extends Pick<FenceConfig, 'cluster' | 'cidrs' | 'sources'> {
  readonly port: number;
  readonly namespace: string;
}

/**
 * Returns the allowlists that cover more than their ring's own pods. Duplicates are removed, because the caller
 * compares every known app with every allowlist.
 */
function extraAllowlistsOf(planned: readonly PlannedMember[]): readonly ExtraAllowlist[] {
  const all = planned.flatMap(({ pod: { namespace }, plan }) =>
    plan.fences
      .filter(({ cidrs, sources }) => cidrs.length > 0 || sources.length > 0)
      .map(({ cluster, mode, cidrs, sources }) => ({
        cluster,
        port: (mode as TransparentMode).port,
        cidrs,
        sources,
        namespace,
      })),
  );
  const keyOf = ({ port, cidrs, sources, namespace }: ExtraAllowlist) =>
    JSON.stringify([port, cidrs, sources, sources.length > 0 && namespace]);
  return groups(all, keyOf).map(([first]) => first);
}

/**
 * Whether an older gateway is running and does not have this app in its table of known apps. That gateway would remove
 * the app's fences on its own node only, which would cut members off.
 */
function isSuspended(app: App, { ofEarlierRevision }: OtherGateways): boolean {
  if (ofEarlierRevision === undefined) return false;
  const rows = knownAppPods(app).map(([, origin]) => origin.app);
  return rows.length > 0 && rows.every((row) => row?.since === TABLE_REVISION);
}

/**
 * Returns why a known app gets no ring because of another gateway: one of an earlier release is running, or one of
 * another installation may already fence the app. Otherwise undefined. Use this only for an app that was found solely
 * through the table of known apps.
 */
function whySkippedForOtherGateways(app: App, others: OtherGateways): string | undefined {
  const { ofEarlierRelease, ofEarlierRevision, ofOtherInstallation } = others;
  const older = isSuspended(app, others) ? ofEarlierRevision : ofEarlierRelease;
  if (older !== undefined)
    return `belongs to an automatically detected app. That app gets no fences while the gateway ${older} runs an earlier release of Ringfence`;
  if (app.record?.isAdvanced || ofOtherInstallation === undefined) return undefined;
  return `may already be fenced by the gateway ${ofOtherInstallation} of another installation. If that gateway does not fence it, add the pod to gateway.selector`;
}

/**
 * Returns why the app's pods may already belong to another ring. If the pods got a ring of their own, the other ring's
 * fences would treat them as foreign members.
 */
function whyMayBeInOtherRing(app: App, allowlists: readonly ExtraAllowlist[]): string | undefined {
  const unannotatedPods = knownAppPods(app).filter(([{ annotations }]) => annotations['cluster'] === undefined);
  const fence = allowlists.find(({ port, cidrs, sources, namespace }) => {
    const pods = unannotatedPods.filter(([pod, { app }]) => gossipPorts(pod, app?.ports ?? []).includes(port));
    if (pods.length === 0) return false;
    // Only fences resolve DNS names, so this code does not know which pods a DNS name covers. Assume that the name may
    // cover any pod in the fence's namespace, or in a namespace that appears in the name.
    const named = sources.flatMap(({ name }) => [namespace, ...name.toLowerCase().split('.').slice(1)]);
    const { admits } = createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: true });
    return pods.some(([pod]) => named.includes(pod.namespace) || pod.addresses.some(admits));
  });
  return (
    fence &&
    `may be a member of the ring ${fence.cluster}, because that ring's allowlist (admit.cidrs or admit.dns) may include this pod. Choose the pod's ring with the annotation ${ANNOTATION_PREFIX}cluster`
  );
}

/** The rings of an app's members. */
interface AppRings {
  readonly all: readonly Membership[];
  /** The rings of the members that have no `cluster` annotation. */
  readonly unannotated: readonly Membership[];
  /** The values of the members' `cluster` annotations. */
  readonly names: ReadonlySet<string | undefined>;
}

function appRingsOf(members: readonly PlannedMember[]): AppRings {
  const distinct = (some: readonly PlannedMember[]) => {
    // An extra ring (one added by `extra-ports`) contains only the pods that have its port. Siblings never join it.
    const rings = some.flatMap(({ rings = [] }) => rings).filter(({ isExtra }) => !isExtra);
    return [...new Map(rings.map((ring) => [`${ring.port} ${ring.cluster}`, ring])).values()];
  };
  return {
    all: distinct(members),
    unannotated: distinct(members.filter(({ pod }) => pod.annotations['cluster'] === undefined)),
    names: new Set(members.map(({ pod }) => pod.annotations['cluster'])),
  };
}

function mayBeSibling(
  { hostNetwork, httpPorts, annotations }: Pod,
  { siblingOf = [] }: PodOrigin,
  { unannotated, names }: AppRings,
): boolean {
  const name = annotations['cluster'];
  const namesOtherRing =
    name !== undefined &&
    (unannotated.length > 0 || !names.has(name)) &&
    siblingOf.every(({ cluster }) => cluster !== name);
  // A sibling is only presumed to be a member, because it belongs to the same app as one. That is not enough for a
  // hostNetwork pod, because it would put the node's address on the ring's allowlist.
  return !hostNetwork && !namesOtherRing && !siblingOf.some(({ port }) => httpPorts?.includes(port));
}

/**
 * Returns the PodOrigin for an app's siblings (its pods that are not selected directly). It lists the rings of the
 * app's members, which the siblings may also belong to. A ring from a `cluster` annotation counts only if every member
 * has such an annotation. This keeps a single annotated pod, such as a canary, from taking the siblings out of their
 * ring. If several rings use the same port, that port is skipped, because the siblings could belong to any of those
 * rings.
 */
function siblingOrigin([first]: readonly PlannedMember[], { all, unannotated }: AppRings): PodOrigin | undefined {
  const siblingOf = groups(unannotated.length > 0 ? unannotated : all, ({ port }) => `${port}`)
    .flatMap((onPort) => (onPort.length === 1 ? onPort : []))
    .sort((a, b) => a.port - b.port);
  return siblingOf.length === 0 ? undefined : { ...first?.origin, siblingOf };
}

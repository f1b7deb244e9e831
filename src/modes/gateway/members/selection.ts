/**
 * Decides which pods a gateway treats as members, and why. No I/O.
 *
 * If a selector is configured, the members are the pods that match it. Otherwise the members are the pods that have
 * MEMBER_LABEL or match the table KNOWN_APPS, together with their siblings.
 *
 * A ring keeps the name that it got when a gateway first discovered it. Once the ring is above `observe`, the pods that
 * were discovered for it also stay in it (app-namings.ts).
 *
 * The selection uses only data from the API server. It ignores gossip, because after two rings merge, the foreign
 * members gossip just like the ring's own members.
 */

import { groupBy, groups } from '../../../base/process/group-by.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../core/policy/admission.ts';
import { DEFAULT_CLUSTER, type GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { FenceConfig, TransparentMode } from '../../../inputs/config/resolve.ts';
import { matchesAsCopy } from '../../../inputs/kubernetes/copies.ts';
import { objectNameOf } from '../../../inputs/kubernetes/gossip-ring.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../../inputs/kubernetes/pod.ts';
import { matchesSelector } from '../../../inputs/kubernetes/selector.ts';
import type { OtherGateways } from '../installation/other-gateways.ts';
import { hasSidecar, type PodOrigin, type PodPlan } from '../plan.ts';
import { type AppNamings, type AppRecord, keepsFencesOutsideSelector, type Naming } from './app-namings.ts';
import { appIdOf, hasMemberLabel, knownAppOf, releaseAppKeyOf, TABLE_REVISION } from './known-apps.ts';
import { gossipPorts, listedPorts, type Membership } from './membership.ts';
import { appsNeedingOwnRing } from './umbrella.ts';

const NO_APP = '';
const SELECTED: PodOrigin = {};
const WITH_APP_NAME: PodOrigin = { hasAppName: true };

export interface SelectionRow {
  readonly pod: Pod;
  readonly origin?: PodOrigin;
  readonly plan: PodPlan;
  readonly rings: PodPlan['rings'];
}

/** State that only a running gateway has. Without it, pods are selected as if no gateway had run before. */
export interface SelectionContext {
  readonly appNamings?: Pick<AppNamings, 'get'>;
  readonly otherGateways?: OtherGateways | undefined;
  /** The names of the GossipRings for rings that have fences now or had them in the past. */
  readonly ringNames?: readonly string[] | undefined;
}

export interface SelectionRules<One extends SelectionRow> extends SelectionContext {
  readonly settings: Pick<GatewayFile, 'selector' | 'cluster' | 'ports'>;
  /** Called for each pod that is or may be a member. */
  plan(pod: Pod, origin: PodOrigin): One;
}

/** The first step of a selection. */
export interface DirectSelection<One extends SelectionRow> {
  readonly members: readonly One[];
  /** The allowlists of `members`. */
  readonly allowlists: readonly ExtraAllowlist[];
  /** The apps that were found only through KNOWN_APPS. They are planned once all allowlists are known. */
  readonly discovered: readonly App[];
}

/** The pods of one app in one Helm release and namespace. Pods in the Succeeded or Failed phase are excluded. */
interface App {
  readonly pods: readonly Pod[];
  readonly selected: readonly Pod[];
  readonly record: AppRecord | undefined;
}

/** Whether the pod is selected directly. Being in KNOWN_APPS, or in the same app as a member, is not enough. */
export function isSelected(pod: Pod, { selector }: Pick<GatewayFile, 'selector'>): boolean {
  if (selector === undefined) return hasMemberLabel(pod);
  return selector.some((one) => matchesSelector(one, pod.labels)) || matchesAsCopy(selector, pod);
}

/** Calls `plan` for each pod that is or may be a member, and returns the results. */
export function selectPods<One extends SelectionRow>(
  pods: readonly Pod[],
  settings: SelectionRules<One>['settings'],
  plan: SelectionRules<One>['plan'],
  context: SelectionContext = {},
): readonly One[] {
  const rules = { ...context, settings, plan };
  const direct = selectDirectly(pods, rules);
  return [...direct.members, ...selectDiscovered(direct, direct.allowlists, rules)];
}

/** Plans the apps that have a directly selected pod, or had one. */
export function selectDirectly<One extends SelectionRow>(
  pods: readonly Pod[],
  { settings, plan, appNamings, otherGateways = {} }: SelectionRules<One>,
): DirectSelection<One> {
  const { selector, cluster, ports } = settings;
  const idOf = (pod: Pod) => (pod.finished ? undefined : appIdOf(pod));
  const byApp = new Map(groupBy(pods, (pod) => idOf(pod) ?? NO_APP));
  const withoutApp = byApp.get(NO_APP) ?? [];
  byApp.delete(NO_APP);
  const planned = withoutApp.filter((pod) => isSelected(pod, settings)).map((pod) => plan(pod, SELECTED));
  const maySplit = selector === undefined && cluster === DEFAULT_CLUSTER;
  const separated = maySplit ? appsNeedingOwnRing(byApp, (id) => appNamings?.get(id)?.naming) : new Set<string>();

  const discovered: App[] = [];
  for (const [id, all] of byApp) {
    const record = appNamings?.get(id);
    const selected = all.filter((pod) => isSelected(pod, settings));
    // Automatic discovery adds two kinds of pods to the selected ones: pods that match KNOWN_APPS, and the other pods
    // of a member's app. A configured selector normally turns discovery off. But the pods of a ring above `observe`
    // could be cut off if they lost their fences, so discovery stays on for that ring. The exception is a selector that
    // excludes a pod with MEMBER_LABEL. Assume that the user then wants to stop fencing the ring, and turn discovery
    // off.
    const usesDiscovery =
      selector === undefined ||
      (keepsFencesOutsideSelector(record) && all.every((pod) => !hasMemberLabel(pod) || isSelected(pod, settings)));
    const app = { pods: usesDiscovery ? all : selected, selected, record };
    const naming = separated.has(id) ? 'app' : namingFor(app, selector, plan);
    // An older gateway may lack this app in its KNOWN_APPS table. That gateway can still select the app's pods, but it
    // cannot name their ring if they have no Helm release label. Treat such pods as not selected, so that no node
    // fences their ring.
    const isLeftOut = isSuspended(app, otherGateways) && selected.every((pod) => releaseAppKeyOf(pod) === undefined);
    if (naming === 'table' && (selected.length === 0 || isLeftOut)) discovered.push(app);
    else planned.push(...planApp(app, naming, ports, plan));
  }
  return { members: planned, allowlists: extraAllowlistsOf(planned), discovered };
}

/** Plans the apps that `selectDirectly` has left. `allowlists` are those of the whole cluster. */
export function selectDiscovered<One extends SelectionRow>(
  { discovered }: DirectSelection<One>,
  allowlists: readonly ExtraAllowlist[],
  { settings: { ports }, plan, otherGateways = {}, ringNames = [] }: SelectionRules<One>,
): readonly One[] {
  const planned: One[] = [];
  const hasHadFences = (app: App): boolean =>
    app.record?.naming === 'table' ||
    knownAppPods(app)
      .slice(0, 1)
      .some((one) => plan(...one).rings?.some(({ cluster }) => ringNames.includes(objectNameOf(cluster))));
  for (const app of discovered) {
    const doubt = app.record?.isAdvanced ? undefined : whyMayBeInOtherRing(app, allowlists);
    // If another ring's allowlist (`admit`) may cover this app's pods, the pods may be members of that ring. `doubt` is
    // then set, and the gateway skips the app. But an app that has already had fences is not skipped for this reason.
    // Otherwise any team could remove the fences of someone else's app by configuring an allowlist.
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
  plan: (pod: Pod, origin: PodOrigin) => SelectionRow,
): Naming {
  const [first] = selected;
  if (record?.isAdvanced) return record.naming;
  if (first === undefined) return 'table';
  const asSelected = () => plan(first, SELECTED).plan.rings;
  // The ring's name came from KNOWN_APPS. While the ring is at `observe`, an explicitly configured name replaces that
  // name.
  if (record?.naming === 'table')
    return asSelected()?.some(({ hasExplicitName }) => hasExplicitName) ? 'release' : 'table';
  const mayLackName = selector === undefined && releaseAppKeyOf(first) === undefined;
  return mayLackName && asSelected() === undefined ? 'table' : (record?.naming ?? 'release');
}

/** Returns the app's pods that match a row of KNOWN_APPS. Pods with a sidecar need no gateway. */
function knownAppPods({ pods }: App): readonly (readonly [Pod, PodOrigin])[] {
  return pods.flatMap((pod) => {
    const app = hasSidecar(pod) ? undefined : knownAppOf(pod);
    return app === undefined ? [] : [[pod, { app }] as const];
  });
}

function planApp<One extends SelectionRow>(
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
  // For an app that has no member. A gateway on a new node does not know which rings the pods were in before, because a
  // GossipRing stores only how the ring was named. So use the rings that the pods would be in if they were members.
  const presumedOrigin = () => {
    if (naming === 'table') return undefined;
    const listing = pods.filter((pod) => listedPorts(pod, ports).length > 0);
    const presumed = (listing.length > 0 ? listing : pods).map((pod) => plan(pod, origin));
    return siblingOrigin(presumed, appRingsOf(presumed));
  };
  // The app's pods that are not selected directly normally take their rings from the app's members. But the app may
  // have no members. For example, its only member is being replaced, or its members have lost MEMBER_LABEL or stopped
  // matching the selector. Above `observe`, the remaining pods then stay in their previous rings.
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
export interface ExtraAllowlist extends Pick<FenceConfig, 'cluster' | 'cidrs' | 'sources'> {
  readonly port: number;
  readonly namespace: string;
}

function extraAllowlistsOf(planned: readonly SelectionRow[]): readonly ExtraAllowlist[] {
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
  return distinctAllowlists(all);
}

/** Every known app is compared with every allowlist, so duplicates would be expensive. */
export function distinctAllowlists(all: readonly ExtraAllowlist[]): readonly ExtraAllowlist[] {
  const keyOf = ({ port, cidrs, sources, namespace }: ExtraAllowlist) =>
    JSON.stringify([port, cidrs, sources, sources.length > 0 && namespace]);
  return groups(all, keyOf).map(([first]) => first);
}

/**
 * Whether an older gateway is running whose KNOWN_APPS table lacks this app. That gateway would remove the app's fences
 * from its node while the other nodes kept theirs, and members would be cut off.
 */
function isSuspended(app: App, { ofEarlierRevision }: OtherGateways): boolean {
  if (ofEarlierRevision === undefined) return false;
  const rows = knownAppPods(app).map(([, origin]) => origin.app);
  return rows.length > 0 && rows.every((row) => row?.since === TABLE_REVISION);
}

/** Returns why another gateway keeps an app that was found solely through KNOWN_APPS from getting a ring. */
function whySkippedForOtherGateways(app: App, others: OtherGateways): string | undefined {
  const { ofEarlierRevision, ofOtherInstallation } = others;
  if (isSuspended(app, others))
    return `belongs to an automatically detected app. That app gets no fences while the gateway ${ofEarlierRevision} runs an earlier release of Ringfence`;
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

interface AppRings {
  readonly all: readonly Membership[];
  /** The rings of the members that have no `cluster` annotation. */
  readonly unannotated: readonly Membership[];
  /** The values of the members' `cluster` annotations. */
  readonly names: ReadonlySet<string | undefined>;
}

function appRingsOf(members: readonly SelectionRow[]): AppRings {
  const distinct = (some: readonly SelectionRow[]) => {
    // A ring that `extra-ports` adds contains only the pods that have its port. The app's other pods never join it.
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
  // This pod is only presumed to be a member, because it belongs to the same app as a member. A presumption is not
  // enough for a hostNetwork pod, which would put the node's address on the ring's allowlist.
  return !hostNetwork && !namesOtherRing && !siblingOf.some(({ port }) => httpPorts?.includes(port));
}

/**
 * Returns the PodOrigin for the app's pods that are not selected directly. These pods may belong to the same rings as
 * the app's members, so the result lists those rings. If only some members have a `cluster` annotation, the annotated
 * members are ignored. Otherwise one annotated pod, such as a canary, could move the other pods out of their ring.
 * Rings that share a port are left out, because the pods could belong to any of them.
 */
function siblingOrigin([first]: readonly SelectionRow[], { all, unannotated }: AppRings): PodOrigin | undefined {
  const siblingOf = groups(unannotated.length > 0 ? unannotated : all, ({ port }) => `${port}`)
    .flatMap((onPort) => (onPort.length === 1 ? onPort : []))
    .sort((a, b) => a.port - b.port);
  return siblingOf.length === 0 ? undefined : { ...first?.origin, siblingOf };
}

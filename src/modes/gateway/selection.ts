/**
 * Which pods a gateway takes for members, and on what grounds. With a written selector, those are the pods that it fits. Otherwise they are the pods with
 * MEMBER_LABEL, those of known apps, and the siblings of both. A ring keeps the name that it was found under, and above `observe` also the pods that were
 * found for it (kept-apps.ts). Only the API server's facts count, never gossip, in which a merge looks the same. No I/O.
 */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../core/policy/admission.ts';
import { DEFAULT_CLUSTER, type GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { FenceConfig, TransparentMode } from '../../inputs/config/resolve.ts';
import { objectNameOf } from '../../inputs/kubernetes/gossip-ring.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../inputs/kubernetes/pod.ts';
import { matchesSelector } from '../../inputs/kubernetes/selector.ts';
import { type KeptApp, type KeptApps, type Naming, outlastsSelector } from './kept-apps.ts';
import { appIdOf, hasMemberLabel, installationOf, knownAppOf, TABLE_REVISION } from './known-apps.ts';
import { gossipPorts, listedPorts, type Membership } from './membership.ts';
import type { OtherGateways } from './other-gateways.ts';
import { hasSidecar, type Origin, type PodPlan } from './plan.ts';
import { appsToSetApart } from './umbrella.ts';

const NO_APP = '';
const SELECTED: Origin = {};
const WITH_APP_NAME: Origin = { hasAppName: true };

interface Planned {
  readonly pod: Pod;
  readonly origin?: Origin;
  readonly plan: PodPlan;
  readonly rings: PodPlan['rings'];
}

/** What only a running gateway knows. Without it the pods are judged as in a new cluster. */
export interface Circumstances {
  readonly kept?: Pick<KeptApps, 'get'>;
  readonly otherGateways?: OtherGateways | undefined;
  /** As in KnownCluster. */
  readonly ringNames?: readonly string[] | undefined;
}

/** The living pods of one app in one release and namespace. */
interface App {
  readonly pods: readonly Pod[];
  readonly selected: readonly Pod[];
  readonly kept: KeptApp | undefined;
}

/** Whether the pod is a member without the table of known apps, and not as a sibling. */
export function isSelected(pod: Pod, { selector }: Pick<GatewayFile, 'selector'>): boolean {
  return selector?.some((one) => matchesSelector(one, pod.labels)) ?? hasMemberLabel(pod);
}

/** Returns the results of `plan` for each pod that is or may be a member. `pods` are those that the gateway's watches list, or that its file has. */
export function selectPods<One extends Planned>(
  pods: readonly Pod[],
  settings: Pick<GatewayFile, 'selector' | 'cluster' | 'ports'>,
  plan: (pod: Pod, origin: Origin) => One,
  { kept, otherGateways = {}, ringNames = [] }: Circumstances = {},
): readonly One[] {
  const { selector, cluster, ports } = settings;
  const idOf = (pod: Pod) => (pod.finished ? undefined : appIdOf(pod));
  const byApp = new Map(groupBy(pods, (pod) => idOf(pod) ?? NO_APP));
  const loose = byApp.get(NO_APP) ?? [];
  byApp.delete(NO_APP);
  const planned = loose.filter((pod) => isSelected(pod, settings)).map((pod) => plan(pod, SELECTED));
  // All gateways then name the rings as the earlier release does, at once and not node by node.
  const isMixed = otherGateways.ofEarlierRelease !== undefined;
  const maySplit = selector === undefined && cluster === DEFAULT_CLUSTER && !isMixed;
  const apart = maySplit ? appsToSetApart(byApp, (id) => kept?.get(id)?.naming) : new Set<string>();

  const unasked: App[] = [];
  for (const [id, all] of byApp) {
    const known = kept?.get(id);
    const selected = all.filter((pod) => isSelected(pod, settings));
    // A selector that leaves out a pod with the label is meant to end that ring's fences.
    const findsMore =
      selector === undefined ||
      (outlastsSelector(known) && all.every((pod) => !hasMemberLabel(pod) || isSelected(pod, settings)));
    const app = { pods: findsMore ? all : selected, selected, kept: known };
    const naming = isMixed && selected.length > 0 ? 'release' : apart.has(id) ? 'app' : namingFor(app, selector, plan);
    // An older gateway cannot name the ring of a pod without a release, even if it selects the pod.
    const isLeftOut = isSuspended(app, otherGateways) && selected.every((pod) => installationOf(pod) === undefined);
    if (naming === 'table' && (selected.length === 0 || isLeftOut)) unasked.push(app);
    else planned.push(...planApp(app, naming, ports, plan));
  }

  const hasHadFences = (app: App): boolean =>
    app.kept?.naming === 'table' ||
    ofTable(app)
      .slice(0, 1)
      .some((one) => plan(...one).rings?.some(({ cluster }) => ringNames.includes(objectNameOf(cluster))));
  const admitting = unasked.length > 0 ? admittingOf(planned) : [];
  for (const app of unasked) {
    const doubt = app.kept?.isAdvanced ? undefined : whyAdmitted(app, admitting);
    // Any team may write `admit`, so it takes no fence away.
    const whySkipped =
      whyNotGuarded(app, otherGateways) ?? (doubt === undefined || hasHadFences(app) ? undefined : doubt);
    const planDoubted = (pod: Pod, origin: Origin): One =>
      plan(pod, doubt === undefined ? origin : { ...origin, doubt });
    if (whySkipped === undefined) planned.push(...planApp(app, 'table', ports, planDoubted));
    else {
      const skipped: Origin = isSuspended(app, otherGateways) ? { whySkipped, isSuspended: true } : { whySkipped };
      planned.push(...ofTable(app).map(([pod, origin]) => plan(pod, { ...origin, ...skipped })));
    }
  }
  return planned;
}

function namingFor(
  { selected, kept }: App,
  selector: GatewayFile['selector'],
  plan: (pod: Pod, origin: Origin) => Planned,
): Naming {
  const [first] = selected;
  if (kept?.isAdvanced) return kept.naming;
  if (first === undefined) return 'table';
  const asSelected = () => plan(first, SELECTED).plan.rings;
  // At observe, a name that people have written replaces that of the table.
  if (kept?.naming === 'table') return asSelected()?.some(({ isWritten }) => isWritten) ? 'release' : 'table';
  const mayLackName = selector === undefined && installationOf(first) === undefined;
  return mayLackName && asSelected() === undefined ? 'table' : (kept?.naming ?? 'release');
}

/** The pods that fit a row of the table. A ring of sidecars needs no gateway. */
function ofTable({ pods }: App): readonly (readonly [Pod, Origin])[] {
  return pods.flatMap((pod) => {
    const app = hasSidecar(pod) ? undefined : knownAppOf(pod);
    return app === undefined ? [] : [[pod, { app }] as const];
  });
}

/** The members of the app, and their siblings. */
function planApp<One extends Planned>(
  app: App,
  naming: Naming,
  ports: GatewayFile['ports'],
  plan: (pod: Pod, origin: Origin) => One,
): One[] {
  const { pods, selected, kept } = app;
  const fitting = naming === 'table' ? ofTable(app) : [];
  const origin = naming === 'release' ? SELECTED : WITH_APP_NAME;
  const members = fitting.length > 0 ? fitting.map((one) => plan(...one)) : selected.map((pod) => plan(pod, origin));
  if (members.length === pods.length) return members;
  const taken = new Set(fitting.length > 0 ? fitting.map(([pod]) => pod) : selected);
  const rings = ringsOf(members);
  // The rings' objects have only the naming, so a gateway on a new node works out which ring the pods would have as members.
  const presumedOrigin = () => {
    if (naming === 'table') return undefined;
    const listing = pods.filter((pod) => listedPorts(pod, ports).length > 0);
    const presumed = (listing.length > 0 ? listing : pods).map((pod) => plan(pod, origin));
    return siblingOrigin(presumed, ringsOf(presumed));
  };
  // No member is listed while the only one is replaced, or after the members have lost their label or their selector.
  const ofSiblings =
    members.length === 0 && kept?.isAdvanced ? (kept.ofSiblings ?? presumedOrigin()) : siblingOrigin(members, rings);
  const others = pods.flatMap((pod) => {
    if (taken.has(pod)) return [];
    if (ofSiblings !== undefined && mayBeSibling(pod, ofSiblings, rings)) return plan(pod, ofSiblings);
    return selected.includes(pod) ? plan(pod, origin) : [];
  });
  return [...members, ...others];
}

/** A fence that admits more than its ring's pods, and the namespace of its pod. */
interface Admitting extends Pick<FenceConfig, 'cluster' | 'cidrs' | 'sources'> {
  readonly port: number;
  readonly namespace: string;
}

/** Returns one of the fences that admit the same, because every known app is compared with each. */
function admittingOf(planned: readonly Planned[]): readonly Admitting[] {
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
  const keyOf = ({ port, cidrs, sources, namespace }: Admitting) =>
    JSON.stringify([port, cidrs, sources, sources.length > 0 && namespace]);
  return groups(all, keyOf).map(([first]) => first);
}

/** Whether a gateway runs whose table lacks all of the app's rows. It would take the fences away on its node alone. */
function isSuspended(app: App, { ofEarlierRevision }: OtherGateways): boolean {
  if (ofEarlierRevision === undefined) return false;
  const rows = ofTable(app).map(([, origin]) => origin.app);
  return rows.length > 0 && rows.every((row) => row?.since === TABLE_REVISION);
}

/** Why an app that only the table has found gets no ring beside other gateways. */
function whyNotGuarded(app: App, others: OtherGateways): string | undefined {
  const { ofEarlierRelease, ofEarlierRevision, ofOtherInstallation } = others;
  const older = isSuspended(app, others) ? ofEarlierRevision : ofEarlierRelease;
  if (older !== undefined)
    return `is of a known app, which gets no fences while the gateway ${older} of an earlier release runs`;
  if (app.kept?.isAdvanced || ofOtherInstallation === undefined) return undefined;
  return `may be guarded by the gateway ${ofOtherInstallation} of another installation: if it is not, add it to gateway.selector`;
}

/** Why the pods of such an app may be in a ring already, whose fences would take them for foreigners. */
function whyAdmitted(app: App, admitting: readonly Admitting[]): string | undefined {
  const unnamed = ofTable(app).filter(([{ annotations }]) => annotations['cluster'] === undefined);
  const fence = admitting.find(({ port, cidrs, sources, namespace }) => {
    const pods = unnamed.filter(([pod, { app }]) => gossipPorts(pod, app?.ports ?? []).includes(port));
    if (pods.length === 0) return false;
    // Only the fences look up DNS names, so any pod of the fence's namespace, or of one that the name spells, may be behind one.
    const named = sources.flatMap(({ name }) => [namespace, ...name.toLowerCase().split('.').slice(1)]);
    const { admits } = createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: true });
    return pods.some(([pod]) => named.includes(pod.namespace) || pod.addresses.some(admits));
  });
  return (
    fence &&
    `may be a member of the ring ${fence.cluster}, by its admit.cidrs or admit.dns: name the pod's ring by ${ANNOTATION_PREFIX}cluster`
  );
}

/** The rings of an app's members. */
interface AppRings {
  readonly all: readonly Membership[];
  /** The rings of the members that name none themselves. */
  readonly usual: readonly Membership[];
  /** The members' annotations that name a ring. */
  readonly names: ReadonlySet<string | undefined>;
}

function ringsOf(members: readonly Planned[]): AppRings {
  const distinct = (some: readonly Planned[]) => {
    // An extra ring belongs to the pods that have its port, not to their siblings.
    const rings = some.flatMap(({ rings = [] }) => rings).filter(({ isExtra }) => !isExtra);
    return [...new Map(rings.map((ring) => [`${ring.port} ${ring.cluster}`, ring])).values()];
  };
  return {
    all: distinct(members),
    usual: distinct(members.filter(({ pod }) => pod.annotations['cluster'] === undefined)),
    names: new Set(members.map(({ pod }) => pod.annotations['cluster'])),
  };
}

function mayBeSibling(
  { hostNetwork, httpPorts, annotations }: Pod,
  { siblingOf = [] }: Origin,
  { usual, names }: AppRings,
): boolean {
  const name = annotations['cluster'];
  const namesOtherRing =
    name !== undefined && (usual.length > 0 || !names.has(name)) && siblingOf.every(({ cluster }) => cluster !== name);
  // The address of a pod on the host's network is that of its node, which must not be admitted on a guess.
  return !hostNetwork && !namesOtherRing && !siblingOf.some(({ port }) => httpPorts?.includes(port));
}

/** One annotated pod, such as a canary, does not take the siblings out of their ring. Otherwise nothing says which of several rings on one port they are in. */
function siblingOrigin([first]: readonly Planned[], { all, usual }: AppRings): Origin | undefined {
  const siblingOf = groups(usual.length > 0 ? usual : all, ({ port }) => `${port}`)
    .flatMap((onPort) => (onPort.length === 1 ? onPort : []))
    .sort((a, b) => a.port - b.port);
  return siblingOf.length === 0 ? undefined : { ...first?.origin, siblingOf };
}

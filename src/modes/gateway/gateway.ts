/**
 * Plans the fences of this node's pods, and updates the plans as pods, settings and network namespaces change.
 * pod-reconciler.ts carries out the plan of each pod.
 */

import { isDeepStrictEqual } from 'node:util';
import { LiveGroups } from '../../base/process/differences.ts';
import { memoize } from '../../base/process/memoize.ts';
import type { RingAge } from '../../control/adoption/start/first-stage.ts';
import type { UnfencedPort } from '../../control/telemetry/gateway-state.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { readRingSpec } from '../../inputs/config/ring-spec.ts';
import type { PodLists } from '../../inputs/discovery/pod-lists.ts';
import type { PodAddresses } from '../../inputs/kubernetes/endpoint-watch.ts';
import { fieldsOf } from '../../inputs/kubernetes/fields.ts';
import { objectNameOf } from '../../inputs/kubernetes/gossip-ring.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { ClusterSnapshot } from './cache/pod-file.ts';
import { InheritedJoins } from './guard/inherited-joins.ts';
import {
  type LocalPod,
  PodReconciler,
  type PodReconcilerOptions,
  RECONCILE_INTERVAL_MS,
  type SharedNodeState,
} from './guard/pod-reconciler.ts';
import { appOfMember } from './members/app-namings.ts';
import { LiveSelection } from './members/live-selection.ts';
import { RingLimits } from './members/ring-limits.ts';
import { MovedPods } from './moved-pods.ts';
import { type PreviousPods, removeLeftovers } from './node/leftovers.ts';
import { type PodFacts, type PodOrigin, type PodPlan, planPod, type SpecOf } from './plan.ts';
import { OpenPorts } from './ports/open-ports.ts';
import { listPorts } from './ports/ring-ports.ts';
import { withSiblingPorts } from './ports/sibling-ports.ts';
import { readRingLabels, withoutLabels } from './ring-labels.ts';
import { ringAgeOf } from './stage/ring-age.ts';
import type { FenceProgress } from './wait/release-decision.ts';
import type { PodIndex } from './watch/pod-index.ts';
import { LiveRingServices } from './watch/services.ts';

export interface GatewayOptions extends PodReconcilerOptions {
  /** Returns the current settings. Each reload produces a new object, so callers can detect a reload with `===`. */
  settings(): GatewayFile;
  /** Whether a leader coordinates stage changes. There is a leader if the Helm chart installed the gateway. */
  readonly isCoordinated?: boolean;
  readonly node: string;
  /** Every pod in the cluster that may be a member. Undefined until the list is complete. */
  cluster(): ClusterSnapshot | undefined;
  readonly previousPods?: PreviousPods;
  /** Receives the pods of all rings, from all nodes. */
  readonly podLists: Pick<PodLists, 'take'>;
  readonly podIndex?: Pick<PodIndex, 'update'>;
}

export interface Gateway {
  pods(): readonly LocalPod[];
  /** The progress with each local pod, including the siblings that `pods` omits. */
  progress(): readonly FenceProgress[];
  /** The gossip ports on which a local pod listens, although it has a fence only on another port. */
  unfencedPorts(): readonly UnfencedPort[];
  /** The selected pods of all nodes. */
  members(): readonly PlannedMember[];
  /** Schedules a new planning pass. Call it when any input from the options has changed. */
  refresh(): void;
  /** Like `refresh`, but much cheaper. Call it when only the pods, Services or EndpointSlices have changed. */
  refreshPods(): void;
  /** Call it when a pod's own fence has responded at `address`. That counts while the API server is unreachable. */
  onPodFound(uid: string, address: string): void;
  start(): void;
  /** Closes all fences. Their nftables rules stay, and decide which traffic passes until the next gateway starts. */
  stop(): Promise<void>;
  /** Closes all fences and removes their nftables rules for good. Resolves with one line for each pod that fails. */
  retire(): Promise<readonly string[]>;
  isRetired(): boolean;
  /** Whether the current plans give no pod a fence, because Ringfence is off. */
  isOff(): boolean;
}

/**
 * A selected pod on any node. The API server may temporarily omit the pod's addresses, and a misconfiguration may hide
 * which rings the pod is in. In both cases, this object keeps the last known values.
 */
export interface PlannedMember extends PodFacts {
  readonly plan: PodPlan;
  readonly rings: PodPlan['rings'];
}

interface CachedMember extends PlannedMember {
  /** The pod as the API server reported it, as a new object after each change. `pod` adds the known addresses. */
  readonly apiPod: Pod;
  /** The GossipRing specs that the plan is based on, serialised for comparison. */
  readonly specs: string;
  readonly settings: GatewayFile;
}

export function createGateway(options: GatewayOptions): Gateway {
  const { clock, log, appNamings } = options;
  const reconcilers = new Map<string, PodReconciler>();
  const membersByUid = new Map<string, CachedMember>();
  const selection = new LiveSelection<CachedMember>();
  const ringServices = new LiveRingServices();
  const onThisNode = new LiveGroups<CachedMember>(({ pod }) => (pod.node === options.node ? pod.node : []));
  const byApp = new LiveGroups<CachedMember>(appOfMember);
  const byRing = new LiveGroups<CachedMember>(({ rings = [] }) => rings.map(({ cluster }) => cluster));
  /**
   * An app may join its ring through a ClusterIP. `joinTargets` holds the pods that may receive such a join, grouped by
   * namespace. Some pods lack the members' Kubernetes label, and were selected only because they share a Helm release
   * with a member. Those pods are left out, because they might not listen on the gossip port.
   */
  const joinTargets = new LiveGroups<CachedMember>(({ pod, origin }) => (origin?.siblingOf ? [] : pod.namespace));
  /** The snapshot that the plans are based on. Undefined if any other input has changed since. */
  let planned: ClusterSnapshot | undefined;
  let leftovers: ReturnType<typeof removeLeftovers> | undefined;
  let advanced: ReadonlyMap<string, boolean> = new Map();
  const ringAges = new Map<string, RingAge>();
  let ringsWithOutsideMembers: readonly string[] = [];
  const openPorts = new OpenPorts(options.listens);
  const movedPods = new MovedPods(options.addresses, options.namespaces);
  let isOff: true | undefined;
  let isReconcileQueued = false;
  let cancel = () => {};

  const all = () => [...reconcilers.values()];
  const shared: SharedNodeState = {
    opening: 0,
    isStopped: false,
    isRetired: false,
    inheritedJoins: new InheritedJoins(options.namespaces),
    listedPod: (uid) => reconcilers.get(uid)?.desired?.pod,
    isInUse: (file) => leftovers?.has(file) || all().some((reconciler) => reconciler.usesNetns(file)),
    ringAge: (ring) => (ringsWithOutsideMembers.includes(objectNameOf(ring)) ? 'old' : (ringAges.get(ring) ?? 'old')),
    reconcileAll() {
      if (shared.isStopped) return;
      // Only a few pods can open their fences at a time. Pods that keep timing out must not hold up the others.
      for (const reconciler of all().sort((a, b) => a.failures - b.failures)) void reconciler.reconcile();
    },
  };

  const planAllPods = (snapshot: ClusterSnapshot) => {
    const { pods, annotations, otherGateways, ringNames } = snapshot;
    isOff = snapshot.isOff;
    ringsWithOutsideMembers = snapshot.ringsWithOutsideMembers ?? [];
    const specOf = createSpecLookup(snapshot);
    const specsOf = memoize(({ rings = [] }: PodPlan) => JSON.stringify(rings.map(({ cluster }) => specOf(cluster))));
    const specs = { specOf, specsOf, ringLimits: new RingLimits(byRing.all, ringNames) };
    let isAllStale = planned === undefined || !hasSameSettings(planned, snapshot);
    planned = snapshot;
    // The selection needs to know which rings are at a stage above `observe`, and `appNamings` records that. A ring's
    // stage may have changed since this function last ran, so update `appNamings` first.
    const before = advanced;
    advanced = advancedRings(all());
    if (!isDeepStrictEqual(before, advanced)) {
      appNamings.update(byApp.all, advanced, options.settings());
      isAllStale = true;
    }
    const plan = (pod: Pod, origin: PodOrigin): CachedMember => {
      const namespaceAnnotations = annotations.get(pod.namespace) ?? NO_ANNOTATIONS;
      const known = membersByUid.get(pod.uid);
      const facts = { pod, origin: withSiblingPorts(pod, origin, known?.origin), namespaceAnnotations, isOff };
      return planMember(facts, specs, options, movedPods, known);
    };
    const rules = { settings: options.settings(), plan, appNamings, otherGateways, ringNames };
    const changes = selection.update(pods, rules, isAllStale);
    for (const { pod } of changes.removed) membersByUid.delete(pod.uid);
    for (const one of changes.added) membersByUid.set(one.pod.uid, one);
    options.podRecords.update(changes);
    onThisNode.apply(changes);
    const changedApps = byApp.apply(changes);
    appNamings.update(byApp.all, advanced, options.settings(), isAllStale ? undefined : changedApps);
    const changedRings = byRing.apply(changes);
    for (const ring of changedRings) {
      const members = byRing.all.get(ring);
      if (members === undefined) {
        ringAges.delete(ring);
        // This ring is gone. Each namespace has a limit on rings, so a ring that was refused earlier may fit now.
        refresh();
      } else ringAges.set(ring, ringAgeOf(members, ringAges.get(ring), options.clock.wallNow()));
    }
    const changedNamespaces = joinTargets.apply(changes);
    const services = ringServices.update(snapshot.services ?? [], joinTargets.all, changedNamespaces);
    options.podLists.take(byRing.all, services, changedRings);
    options.podIndex?.update(changes, movedPods.updateSlices(snapshot.slices ?? []));
  };

  const reconcile = () => {
    isReconcileQueued = false;
    const snapshot = options.cluster();
    // Wait for the complete list of pods. A fence that knew only part of its ring would cut off the rest.
    if (shared.isStopped || snapshot === undefined) return;
    planAllPods(snapshot);
    const localMembers = new Map(onThisNode.all.get(options.node)?.map((one) => [one.pod.uid, one]));
    options.addresses.pollFor([...localMembers.values()].flatMap(({ pod }) => (isMissingAddress(pod) ? pod.uid : [])));
    for (const [uid, reconciler] of reconcilers) if (!localMembers.has(uid)) reconciler.clearPlan();
    for (const [uid, one] of localMembers) {
      const reconciler = reconcilers.get(uid) ?? new PodReconciler(options, shared, () => reconcilers.delete(uid));
      reconcilers.set(uid, reconciler);
      reconciler.setPlan(one, listPorts(one.pod, one.rings, byRing.all));
    }
    if (options.previousPods !== undefined && leftovers === undefined) {
      // The previous gateway may have fenced pods that it had no time to cache.
      const uncached = isOff ? [...localMembers.values()].map(({ pod }) => pod) : [];
      const previous = { ...options.previousPods, pods: [...options.previousPods.pods, ...uncached] };
      leftovers = removeLeftovers(previous, all().map(netnsToGuard), options);
    }
    shared.reconcileAll();
    for (const reconciler of reconcilers.values()) reconciler.updateRules();
  };

  const refreshPods = () => {
    if (isReconcileQueued || shared.isStopped) return;
    isReconcileQueued = true;
    // Changes arrive in bursts, so they are handled together.
    queueMicrotask(reconcile);
  };

  const refresh = () => {
    planned = undefined;
    refreshPods();
  };

  const listedPods = (): readonly PodAddresses[] => {
    const { pods = [], slices = [] } = options.cluster() ?? {};
    return [...pods, ...slices.flatMap((slice) => slice.pods)];
  };

  const findMovedPods = async () => {
    const local = listedPods().filter(({ node }) => node === options.node);
    if (await movedPods.checkLocalPods(local)) refresh();
  };

  const tick = () => {
    cancel = clock.after(RECONCILE_INTERVAL_MS, tick);
    if (!isDeepStrictEqual(advancedRings(all()), advanced)) refresh();
    if (!options.isClusterCurrent()) void findMovedPods();
    else if (!movedPods.isEmpty) movedPods.dropOutdated(listedPods());
    for (const [uid, reconciler] of reconcilers) {
      const one = membersByUid.get(uid);
      if (one !== undefined && reconciler.checkPorts(one)) refresh();
      reconciler.updateRules();
    }
    const fenced = [...reconcilers].flatMap(([uid, { desired, fences }]) => {
      const one = membersByUid.get(uid);
      return one !== undefined && desired?.file !== undefined && fences.length > 0
        ? { ...one, file: desired.file }
        : [];
    });
    openPorts.check(fenced, clock.now());
    shared.reconcileAll();
  };

  return {
    pods: () => all().flatMap((reconciler) => reconciler.status() ?? []),
    progress: () => all().flatMap((reconciler) => reconciler.progress() ?? []),
    unfencedPorts: () => openPorts.unfenced(),
    members: () => selection.members(),
    isRetired: () => shared.isRetired,
    isOff: () => isOff === true,
    refresh,
    refreshPods,
    onPodFound(uid, address) {
      const pod = membersByUid.get(uid)?.apiPod;
      if (pod === undefined) return;
      const isListingStale = !options.isClusterCurrent() || movedPods.has(pod);
      if (isListingStale && movedPods.record(pod, [address])) refresh();
    },
    start: tick,
    async stop() {
      shared.isStopped = true;
      cancel();
      await Promise.all(all().map((reconciler) => reconciler.stop()));
    },
    async retire() {
      shared.isStopped = true;
      shared.isRetired = true;
      // Clear the records of how the gateway derived each app's ring name, so that a later installation discovers the
      // rings from scratch.
      appNamings.update(new Map(), advanced, options.settings());
      cancel();
      log.warn({}, 'the gateway is retiring: it is removing its nftables rules and stopping its fences');
      return (await Promise.all(all().map((reconciler) => reconciler.retire()))).flat();
    },
  };
}

const NO_ANNOTATIONS = {};

/** Whether two snapshots agree on everything that can affect all pods' plans. */
function hasSameSettings(a: ClusterSnapshot, b: ClusterSnapshot): boolean {
  return (['annotations', 'specs', 'ringNames', 'otherGateways', 'isOff'] as const).every((key) => a[key] === b[key]);
}

/** Returns whether each ring is above `observe`, based on the local fences that already know their stage. */
function advancedRings(reconcilers: readonly PodReconciler[]): ReadonlyMap<string, boolean> {
  const advanced = new Map<string, boolean>();
  for (const { config, adoption } of reconcilers.flatMap(({ fences }) => fences)) {
    if (adoption.machine.starting() || advanced.get(config.cluster)) continue;
    advanced.set(config.cluster, adoption.machine.stage() !== 'observe');
  }
  return advanced;
}

function netnsToGuard({ desired }: PodReconciler): string | undefined {
  return desired?.plan.fences.length === 0 ? undefined : desired?.file;
}

/**
 * Plans one pod, or returns `before` if none of its inputs has changed. Without this cache, a change to one pod would
 * require planning its whole Helm release again.
 */
function planMember(
  { pod: apiPod, origin, namespaceAnnotations, isOff }: PodFacts & { readonly origin: PodOrigin },
  {
    specOf,
    specsOf,
    ringLimits,
  }: { readonly specOf: SpecOf; readonly ringLimits: RingLimits; specsOf(plan: PodPlan): string },
  options: GatewayOptions,
  movedPods: MovedPods,
  before?: CachedMember,
): CachedMember {
  const cniAddresses = before?.pod.addresses.length ? before.pod.addresses : options.addresses.addressesOf(apiPod.uid);
  const addresses = isMissingAddress(apiPod) ? cniAddresses : movedPods.addressesOf(apiPod);
  const settings = options.settings();
  const isSame =
    before?.apiPod === apiPod &&
    before.settings === settings &&
    before.namespaceAnnotations === namespaceAnnotations &&
    before.isOff === isOff &&
    (before.plan.ringOverLimit === undefined || !ringLimits.hasCapacityFor(apiPod, before.plan.ringOverLimit)) &&
    before.specs === specsOf(before.plan);
  if (isSame && isDeepStrictEqual(before.pod.addresses, addresses) && isDeepStrictEqual(before.origin, origin))
    return before;
  const pod = { ...apiPod, addresses };
  const facts = { pod, namespaceAnnotations, origin, isOff };
  const own = planPod(facts, settings, specOf, options.isCoordinated === true, ringLimits);
  const plan = pod.node === options.node ? own : sharedPlan(own);
  return { ...facts, apiPod, plan, settings, specs: specsOf(plan), rings: plan.rings ?? before?.rings };
}

/** The size of the cache of shared plans. Each workload has one or two plans. */
const SHARED_PLANS_MAX = 2_000;
const sharedPlans = new BoundedTable<PodPlan>(SHARED_PLANS_MAX);

/**
 * Returns a shared copy of the plan of a pod on another node, to save memory. That pod's fences never run here, so
 * their names can be removed. All pods of a workload then have the same plan, and only one copy is kept.
 */
function sharedPlan(plan: PodPlan): PodPlan {
  const nameless = { ...plan, fixedSettings: '', fences: plan.fences.map((fence) => ({ ...fence, name: '' })) };
  const key = JSON.stringify(nameless);
  const shared = sharedPlans.get(key) ?? nameless;
  sharedPlans.put(key, shared, false);
  return shared;
}

/** Parses each GossipRing spec only once. A spec that this release cannot parse counts as empty. */
function createSpecLookup({ specs = {} }: ClusterSnapshot): SpecOf {
  const read = new Map<string, ReturnType<SpecOf>>();
  return (ring) =>
    read.getOrInsertComputed(ring, () => {
      const name = objectNameOf(ring);
      const fields = fieldsOf(Object.hasOwn(specs, name) ? specs[name] : undefined);
      const spec = readRingSpec(withoutLabels(fields));
      return { ...('settings' in spec && spec.settings), ...readRingLabels(fields) };
    });
}

function isMissingAddress({ addresses, finished, hostNetwork }: Pod): boolean {
  return addresses.length === 0 && !finished && !hostNetwork;
}

/**
 * Plans the fences of this node's pods, and updates the plans as pods, settings and network namespaces change.
 * pod-keeper.ts carries out the plan of each pod.
 */

import { isDeepStrictEqual } from 'node:util';
import { Differences, LiveGroups } from '../../base/process/differences.ts';
import { memoize } from '../../base/process/memoize.ts';
import type { UnfencedPort } from '../../control/telemetry/gateway-state.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { readRingSpec } from '../../inputs/config/ring-spec.ts';
import type { PodLists } from '../../inputs/discovery/pod-lists.ts';
import { objectNameOf } from '../../inputs/kubernetes/gossip-ring.ts';
import { fieldsOf, type Pod } from '../../inputs/kubernetes/pod.ts';
import { appOfMember } from './kept-apps.ts';
import { type FormerPods, removeLeftovers } from './node/leftovers.ts';
import { OpenPorts } from './open-ports.ts';
import { type KnownPod, type Origin, type PodPlan, planPod, type SpecOf } from './plan.ts';
import type { KnownCluster } from './pod-file.ts';
import type { PodIndex } from './pod-index.ts';
import { type KeepersNode, type LocalPod, PodKeeper, type PodKeeperOptions, TICK_MS } from './pod-keeper.ts';
import { RingBounds } from './ring-bounds.ts';
import { readRingLabels, withoutLabels } from './ring-labels.ts';
import { selectPods } from './selection.ts';
import { findRingServices } from './services.ts';
import { isBornFenced } from './written-stage.ts';

export interface GatewayOptions extends PodKeeperOptions {
  /** The current settings. Each reload produces a new object, so the results can be compared by identity. */
  settings(): GatewayFile;
  /** Whether a leader coordinates stage changes, which is the case if the chart installed the gateway. */
  readonly isCoordinated?: boolean;
  /** The name of this node. */
  readonly node: string;
  /** Every pod in the cluster that may be a member. Undefined until the list is complete. */
  cluster(): KnownCluster | undefined;
  readonly former?: FormerPods;
  /** Receives the pods of all rings, from all nodes. */
  readonly podLists: Pick<PodLists, 'take'>;
  readonly podIndex?: Pick<PodIndex, 'take'>;
}

export interface Gateway {
  pods(): readonly LocalPod[];
  /** The additional gossip ports on which fenced pods of this node listen without a fence. */
  unfencedPorts(): readonly UnfencedPort[];
  /** The selected pods of all nodes. */
  members(): readonly KnownMember[];
  /** Schedules a new planning pass. Call it when any input from the options has changed. */
  refresh(): void;
  start(): void;
  /** Closes all fences. The nftables rules stay in place, and decide what passes until the next gateway starts. */
  stop(): Promise<void>;
  /**
   * Closes all fences, removes their nftables rules, and stops fencing pods permanently. Resolves with a line for each
   * pod whose rules could not be removed, giving its name and the reason.
   */
  retire(): Promise<readonly string[]>;
}

/**
 * A selected pod on any node. If the API server temporarily omits its addresses, or a misconfiguration hides its rings,
 * the last known values are kept.
 */
export interface KnownMember extends KnownPod {
  readonly plan: PodPlan;
  readonly rings: PodPlan['rings'];
}

interface Known extends KnownMember {
  /**
   * The pod as the API server reported it, which is a new object after each change. `pod` is a copy with the known
   * addresses filled in.
   */
  readonly from: Pod;
  /** The GossipRing specs that the plan is based on, serialised for comparison. */
  readonly specs: string;
  /** The gateway settings that the plan is based on. */
  readonly settings: GatewayFile;
}

export function createGateway(options: GatewayOptions): Gateway {
  const { clock, log, kept } = options;
  const keepers = new Map<string, PodKeeper>();
  const known = new Map<string, Known>();
  const differences = new Differences<Known>();
  const byApp = new LiveGroups<Known>(appOfMember);
  const byRing = new LiveGroups<Known>(({ rings = [] }) => rings.map(({ cluster }) => cluster));
  /**
   * The pods to which a join through a ClusterIP may be forwarded, by namespace. Siblings are excluded, because they
   * may not listen on the gossip port.
   */
  const joinTargets = new LiveGroups<Known>(({ pod, origin }) => (origin?.siblingOf ? [] : pod.namespace));
  let selected: readonly Known[] = [];
  let leftovers: ReturnType<typeof removeLeftovers> | undefined;
  /** The most recent result of `advancedRings`. */
  let advanced: ReadonlyMap<string, boolean> = new Map();
  const births = new Map<string, boolean>();
  const openPorts = new OpenPorts(options.listens);
  let isPlanned = false;
  let cancel = () => {};

  const all = () => [...keepers.values()];
  const node: KeepersNode = {
    opening: 0,
    isStopped: false,
    isRetired: false,
    listedPod: (uid) => keepers.get(uid)?.wanted?.pod,
    isInUse: (file) => leftovers?.has(file) || all().some((keeper) => keeper.holds(file)),
    isRingNew: (ring) => births.get(ring) === true,
    workAll() {
      if (!node.isStopped) for (const keeper of keepers.values()) void keeper.work();
    },
  };

  /** Plans the pods of all nodes, and passes the members of each ring on to the pod lists and the pod index. */
  const plan = (cluster: KnownCluster) => {
    const { pods, annotations, otherGateways, ringNames } = cluster;
    const specOf = specsIn(cluster);
    const specsOf = memoize(({ rings = [] }: PodPlan) => JSON.stringify(rings.map(({ cluster }) => specOf(cluster))));
    const specs = { specOf, specsOf, bounds: new RingBounds(byRing.all, ringNames) };
    // A ring's stage may have changed since the last planning pass.
    const before = advanced;
    advanced = advancedRings(all());
    if (!isDeepStrictEqual(before, advanced)) kept.take(byApp.all, advanced, options.settings());
    selected = selectPods(
      pods,
      options.settings(),
      (pod, origin) => {
        const ofNamespace = annotations.get(pod.namespace) ?? NONE;
        const olderGateway = otherGateways?.ofEarlierRevision;
        return know({ pod, origin, ofNamespace, olderGateway }, specs, options, known.get(pod.uid));
      },
      { kept, otherGateways, ringNames },
    );
    const changes = differences.take(selected);
    for (const { pod } of changes.removed) known.delete(pod.uid);
    for (const one of changes.added) known.set(one.pod.uid, one);
    byApp.apply(changes);
    kept.take(byApp.all, advanced, options.settings());
    for (const ring of byRing.apply(changes)) {
      const members = byRing.all.get(ring);
      if (members === undefined) {
        births.delete(ring);
        // A ring that was refused because of the namespace's limit may fit now.
        refresh();
      } else births.set(ring, isBornFenced(members, births.get(ring) === true));
    }
    joinTargets.apply(changes);
    options.podLists.take(byRing.all, findRingServices(cluster.services ?? [], joinTargets.all));
    options.podIndex?.take(changes, cluster.slices);
  };

  /** Reads the current inputs, updates the plans, and starts applying them to the local pods. */
  const look = () => {
    isPlanned = false;
    const cluster = options.cluster();
    // Wait for the complete list of pods. A fence that knew only part of its ring would cut off the rest.
    if (node.isStopped || cluster === undefined) return;
    plan(cluster);
    const here = new Map(selected.filter(({ pod }) => pod.node === options.node).map((one) => [one.pod.uid, one]));
    options.addresses.find([...here.values()].flatMap(({ pod }) => (isMissingAddress(pod) ? pod.uid : [])));
    for (const [uid, keeper] of keepers) if (!here.has(uid)) keeper.release();
    for (const [uid, one] of here) {
      const keeper = keepers.get(uid) ?? new PodKeeper(options, node, () => keepers.delete(uid));
      keepers.set(uid, keeper);
      keeper.want(one);
    }
    if (options.former !== undefined) leftovers ??= removeLeftovers(options.former, all().map(fileToGuard), options);
    node.workAll();
  };

  const refresh = () => {
    if (isPlanned || node.isStopped) return;
    isPlanned = true;
    // Changes arrive in bursts, so they are handled together.
    queueMicrotask(look);
  };

  const tick = () => {
    cancel = clock.after(TICK_MS, tick);
    if (!isDeepStrictEqual(advancedRings(all()), advanced)) refresh();
    for (const [uid, keeper] of keepers) {
      const one = known.get(uid);
      if (one !== undefined && keeper.checkPorts(one)) refresh();
      keeper.renewRules();
    }
    const fenced = [...keepers].flatMap(([uid, { wanted, fences }]) => {
      const one = known.get(uid);
      return one !== undefined && wanted?.file !== undefined && fences.length > 0 ? { ...one, file: wanted.file } : [];
    });
    openPorts.check(fenced, clock.now());
    node.workAll();
  };

  return {
    pods: () => all().flatMap((keeper) => keeper.status() ?? []),
    unfencedPorts: () => openPorts.unfenced(),
    members: () => selected,
    refresh,
    start: tick,
    async stop() {
      node.isStopped = true;
      cancel();
      await Promise.all(all().map((keeper) => keeper.close(true)));
    },
    async retire() {
      node.isStopped = true;
      node.isRetired = true;
      // Forget how the rings were named, so that a later installation discovers them from scratch.
      kept.take(new Map(), advanced, options.settings());
      cancel();
      log.warn({}, 'the gateway is retiring: it is removing its nftables rules and stopping its fences');
      return (await Promise.all(all().map((keeper) => keeper.retire()))).flat();
    },
  };
}

/** The annotations of a namespace that has none. */
const NONE = {};

/** Returns whether each ring is above `observe`, based on the local fences that already know their stage. */
function advancedRings(keepers: readonly PodKeeper[]): ReadonlyMap<string, boolean> {
  const advanced = new Map<string, boolean>();
  for (const { config, adoption } of keepers.flatMap(({ fences }) => fences)) {
    if (adoption.machine.starting() || advanced.get(config.cluster)) continue;
    advanced.set(config.cluster, adoption.machine.stage() !== 'observe');
  }
  return advanced;
}

function fileToGuard({ wanted }: PodKeeper): string | undefined {
  return wanted?.plan.fences.length === 0 ? undefined : wanted?.file;
}

/**
 * Plans one pod, or returns `before` if none of its inputs has changed. Without this cache, a change to one pod would
 * require planning all pods again.
 */
function know(
  { pod: from, origin, ofNamespace, olderGateway }: KnownPod & { readonly origin: Origin },
  { specOf, specsOf, bounds }: { readonly specOf: SpecOf; readonly bounds: RingBounds; specsOf(plan: PodPlan): string },
  options: GatewayOptions,
  before?: Known,
): Known {
  const late = before?.pod.addresses.length ? before.pod.addresses : options.addresses.of(from.uid);
  const addresses = isMissingAddress(from) ? late : from.addresses;
  const settings = options.settings();
  const isSame =
    before?.from === from &&
    before.settings === settings &&
    before.ofNamespace === ofNamespace &&
    before.olderGateway === olderGateway &&
    (before.plan.waitingRing === undefined || !bounds.hasRoomFor(from, before.plan.waitingRing)) &&
    before.specs === specsOf(before.plan);
  if (isSame && isDeepStrictEqual(before.pod.addresses, addresses) && isDeepStrictEqual(before.origin, origin))
    return before;
  const pod = { ...from, addresses };
  const facts = { pod, ofNamespace, origin, olderGateway };
  const own = planPod(facts, settings, specOf, options.isCoordinated === true, bounds);
  const plan = pod.node === options.node ? own : sharedPlan(own);
  return { ...facts, from, plan, settings, specs: specsOf(plan), rings: plan.rings ?? before?.rings };
}

/** The size of the cache of shared plans. Each workload has one or two plans. */
const SHARED_PLANS_MAX = 2_000;
const sharedPlans = new BoundedTable<PodPlan>(SHARED_PLANS_MAX);

/**
 * Deduplicates the plan of a pod on another node, whose fences never run here. With the fence names removed, all pods
 * of a workload have the same plan, so only one copy is kept.
 */
function sharedPlan(plan: PodPlan): PodPlan {
  const nameless = { ...plan, fixedSettings: '', fences: plan.fences.map((fence) => ({ ...fence, name: '' })) };
  const key = JSON.stringify(nameless);
  const shared = sharedPlans.get(key) ?? nameless;
  sharedPlans.put(key, shared, false);
  return shared;
}

/**
 * Returns a lookup that parses each ring's spec only once. A spec that this release cannot parse is treated as empty.
 */
function specsIn({ specs = {} }: KnownCluster): SpecOf {
  const read = new Map<string, ReturnType<SpecOf>>();
  return (ring) => {
    if (!read.has(ring)) {
      const name = objectNameOf(ring);
      const fields = fieldsOf(Object.hasOwn(specs, name) ? specs[name] : undefined);
      const spec = readRingSpec(withoutLabels(fields));
      read.set(ring, { ...('settings' in spec && spec.settings), ...readRingLabels(fields) });
    }
    return read.get(ring);
  };
}

function isMissingAddress({ addresses, finished, hostNetwork }: Pod): boolean {
  return addresses.length === 0 && !finished && !hostNetwork;
}

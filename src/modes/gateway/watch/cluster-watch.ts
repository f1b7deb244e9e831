/**
 * Provides the member pods of the whole cluster. They normally come from the API server. If the API server is
 * unreachable at startup, they come from the pod file, a cache that the previous gateway wrote to disk.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { type LiveRows, LiveUnion } from '../../../base/process/differences.ts';
import { memoize } from '../../../base/process/memoize.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import { createEndpointWatch, type EndpointSlice } from '../../../inputs/kubernetes/endpoint-watch.ts';
import { createNamespaceWatch, type NamespaceWatch } from '../../../inputs/kubernetes/namespace-watch.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { PodWatch } from '../../../inputs/kubernetes/pod-watch.ts';
import { matchesSelector } from '../../../inputs/kubernetes/selector.ts';
import { createServiceWatch, type Service } from '../../../inputs/kubernetes/service-watch.ts';
import type { Watch } from '../../../inputs/kubernetes/watch.ts';
import { type ClusterSnapshot, openPodFile, type PodFile } from '../cache/pod-file.ts';
import { GATEWAY_PODS, watchOtherGateways } from '../installation/other-gateways.ts';
import type { AppNamings, AppRecord } from '../members/app-namings.ts';
import { appIdOf, hasMemberLabel } from '../members/known-apps.ts';
import { isGossipPort } from '../members/membership.ts';
import { rememberOutsideMembers } from '../stage/ring-age.ts';
import { DepartedPods, type LocalKnowledge } from './departed-pods.ts';
import { createMemberWatch, type MemberWatch } from './member-watch.ts';
import type { PodHistory } from './pod-history.ts';

/** How long the gateway waits for the API server before it falls back to the pods that are cached on disk. */
const API_WAIT_MS = 5_000;
const NO_ANSWER = 'the API server has not responded yet';

export interface GossipRingView {
  /** Whether the first request to list the GossipRings is still in progress. */
  isListing(): boolean;
  /** Each ring's accepted `spec` and cluster labels, keyed by GossipRing name. Undefined while they are unknown. */
  ringSettings(): ClusterSnapshot['specs'];
  /** The GossipRing name of every ring that has or once had fences. Undefined while the names are unknown. */
  ringNames(): readonly string[] | undefined;
  /** Returns whether each of those rings may have members that are not its pods, keyed by GossipRing name. */
  outsideMembersByRing(): ReadonlyMap<string, boolean>;
  /** How each app's ring was named (app-namings.ts), according to the GossipRings' statuses. */
  appRecords(): readonly AppRecord[];
}

interface ClusterWatchOptions {
  readonly api: KubernetesApi;
  readonly settings: Pick<GatewayFile, 'selector' | 'namespaces' | 'ports'>;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
  /** The path of the pod file, which caches the pods across restarts. Undefined if there is none. */
  readonly file: string | undefined;
  /** `history` and `appNamings` are cached on disk together with the pods. */
  readonly history: Pick<PodHistory, 'restore' | 'previous'>;
  readonly appNamings: Pick<AppNamings, 'restore' | 'setFromGossipRings' | 'list' | 'needsDiscoveryWatch'>;
  /** This field and `gossipRings` are undefined unless the chart installed the gateway. */
  readonly installation?: { readonly namespace: string; readonly release: string } | undefined;
  readonly gossipRings?: GossipRingView | undefined;
  /** Returns whether no pod should have a fence, because Ringfence is off. Undefined while that is unknown. */
  readonly isOff?: (() => boolean | undefined) | undefined;
  readonly local: LocalKnowledge;
  /** Called when the result of `snapshot` may have changed. */
  onChange(): void;
  /** Called instead of `onChange` if only the pods, the Services or the EndpointSlices have changed. */
  onPodsChange(): void;
  /** Called with a one-line reason when the pods cannot be watched, and with undefined once the watch recovers. */
  onProblem(why: string | undefined): void;
}

export interface ClusterWatch {
  /** Undefined until the pods and namespaces have been listed completely. */
  snapshot(): ClusterSnapshot | undefined;
  /** Whether `snapshot` reflects the current state of the API server. */
  isCurrent(): boolean;
  /** Call this whenever the data in `options.gossipRings` or `options.appNamings` has changed. */
  notifyChanged(): void;
  /** The pods that the previous gateway cached on disk. */
  readonly previousPods: readonly Pod[];
  readonly watches: readonly [PodWatch, NamespaceWatch];
  start(): void;
  stop(): Promise<void>;
  /** Call it with all pods of this node whenever they change. */
  noteNodePods(pods: readonly Pod[]): void;
  /** Deletes the file that caches the pods, and stops writing it. Never rejects. */
  discardFile(): Promise<void>;
}

/** The part of a snapshot that changes rarely, and takes time to collect. */
type RingSettingsPart = Pick<
  ClusterSnapshot,
  'annotations' | 'specs' | 'ringNames' | 'ringsWithOutsideMembers' | 'otherGateways'
>;

const withPorts = memoize((services: readonly Service[]) => services.filter(({ ports }) => ports.length > 0));
const withPods = memoize((slices: readonly EndpointSlice[]) => slices.filter(({ pods }) => pods.length > 0));

export async function createClusterWatch(options: ClusterWatchOptions): Promise<ClusterWatch> {
  const { api, clock, log, settings, gossipRings, history, appNamings, installation } = options;
  let isStopped = false;
  let hasSynced = false;
  let hasTimedOut = false;
  let isFromFile = false;
  /** Undefined if it has changed, or is not known yet. */
  let ringSettings: RingSettingsPart | undefined;
  const onPodsChange = () => {
    if (isFromFile && fromApiServer() !== undefined) {
      isFromFile = false;
      options.onProblem(pods.problem());
    }
    options.onPodsChange();
    podFile?.scheduleWrite();
  };
  const onChange = () => {
    ringSettings = undefined;
    options.onChange();
    onPodsChange();
  };
  const watchOptions = { api, clock, onChange: onPodsChange, namespaces: settings.namespaces };
  const logPodProblem = createProblemLogger(log, 'the API server');
  const pods = createMemberWatch(settings, {
    ...watchOptions,
    onProblem(why) {
      options.onProblem(why ?? (isFromFile ? NO_ANSWER : undefined));
      logPodProblem(why);
    },
  });
  const namespaces = createNamespaceWatch({
    ...watchOptions,
    onChange,
    onProblem: createProblemLogger(log, 'watching namespaces'),
  });
  // A user's own ClusterRole may not allow watching Services, so neither startup nor readiness depends on this watch.
  const services = createServiceWatch({ ...watchOptions, onProblem: createServiceProblemLogger(log) });
  const knownServices = (): readonly Service[] =>
    isSyncedOrForbidden(services) ? withPorts(services.objects()) : (podFile?.atStart?.services ?? []);
  // Some pods gossip, but do not match the gateway's selector. The gateway finds them in EndpointSlices. Startup does
  // not wait for this watch. Until the watch has synced, the gateway recognises another ring's pods only if they match
  // the selector.
  const endpoints = createEndpointWatch({
    ...watchOptions,
    isGossipPort: (port) => isGossipPort(port, settings.ports),
    onProblem: createProblemLogger(log, 'watching EndpointSlices (to find rings outside the selector)'),
  });
  const gateways =
    installation &&
    watchOtherGateways(installation, {
      ...watchOptions,
      onChange,
      onProblem: createProblemLogger(log, "watching other gateways' pods"),
    });
  /**
   * A second pod watch, which ignores the configured selector. The gateway may have discovered pods automatically
   * before the selector was set. Those pods keep their fences if their ring is above `observe`, so the gateway must
   * still watch them. This watch starts only if there are such pods.
   */
  let discoveredPods: MemberWatch | undefined;
  const union = new LiveUnion<Pod>();
  const startDiscoveryIfNeeded = (): void => {
    if (isStopped || discoveredPods !== undefined) return;
    if (settings.selector === undefined || !appNamings.needsDiscoveryWatch()) return;
    const onProblem = createProblemLogger(log, 'watching pods outside the selector');
    discoveredPods = createMemberWatch({ namespaces: settings.namespaces }, { ...watchOptions, onProblem });
    discoveredPods.start();
  };
  const watchedPods = (): LiveRows<Pod> | undefined => {
    if (discoveredPods === undefined) return pods.live();
    if (!discoveredPods.synced()) return hasSynced ? pods.live() : undefined;
    return union.of([pods.live(), discoveredPods.live()]);
  };
  /** A fence could cut its member off if it started without its ring's settings, or while Ringfence is off. */
  const isListingSettings = (): boolean =>
    gossipRings?.isListing() === true || (options.isOff !== undefined && options.isOff() === undefined);
  const collectRingSettings = (): RingSettingsPart | undefined => {
    appNamings.setFromGossipRings(gossipRings?.appRecords() ?? []);
    startDiscoveryIfNeeded();
    const otherGateways =
      gateways && (gateways.known() ?? (hasTimedOut ? (podFile?.atStart?.otherGateways ?? {}) : undefined));
    if (gateways !== undefined && otherGateways === undefined) return undefined;
    const specs = gossipRings && (gossipRings.ringSettings() ?? podFile?.atStart?.specs);
    const ringNames = gossipRings?.ringNames() ?? podFile?.atStart?.ringNames;
    ringsWithOutsideMembers = rememberOutsideMembers(
      ringsWithOutsideMembers,
      gossipRings?.outsideMembersByRing() ?? new Map(),
    );
    return {
      annotations: new Map(namespaces.namespaces().map((one) => [one.name, one.annotations])),
      ...(specs && { specs }),
      ...(ringNames && { ringNames }),
      ringsWithOutsideMembers,
      ...(otherGateways && { otherGateways }),
    };
  };
  const fromApiServer = (): ClusterSnapshot | undefined => {
    if (!pods.synced() || !namespaces.synced() || (!hasTimedOut && isListingSettings())) return undefined;
    ringSettings ??= collectRingSettings();
    const watched = watchedPods();
    const all = watched && departed.addTo(watched);
    if (all === undefined || ringSettings === undefined) return undefined;
    hasSynced = true;
    const slices = isSyncedOrForbidden(endpoints) ? withPods(endpoints.objects()) : (podFile?.atStart?.slices ?? []);
    return {
      pods: all,
      services: knownServices(),
      slices,
      ...ringSettings,
      ...((options.isOff?.() ?? podFile?.atStart?.isOff) && { isOff: true }),
    };
  };
  const podFile: PodFile | undefined =
    options.file === undefined
      ? undefined
      : await openPodFile({
          file: options.file,
          clock,
          snapshot() {
            const cluster = fromApiServer();
            return cluster && { ...cluster, previous: history.previous(), kept: appNamings.list() };
          },
          onProblem: createProblemLogger(log, 'the pod cache file'),
        });
  const { previous = [], pods: previousPods = [], slices: previousSlices = [] } = podFile?.atStart ?? {};
  let ringsWithOutsideMembers = podFile?.atStart?.ringsWithOutsideMembers ?? [];
  const watch = {
    covers: (pod: Pod): boolean => pods.covers(pod) || discoveredPods?.covers(pod) === true,
    lastAnswerMs: pods.lastAnswerMs,
  };
  const departed = new DepartedPods({ ...options.local, watch, clock, log, onChange: onPodsChange }, previousPods);
  appNamings.restore(podFile?.atStart?.kept ?? recordsFromEarlierRelease(previousPods));
  history.restore(previous);
  history.restore([...previousPods, ...previousSlices.flatMap((slice) => slice.pods)]);
  let cancel = () => {};
  const fallBackToPodFile = () => {
    hasTimedOut = true;
    if (isListingSettings() || (gateways && gateways.known() === undefined)) options.onChange();
    if (fromApiServer() !== undefined || podFile?.atStart === undefined) return;
    isFromFile = true;
    options.onProblem(pods.problem() ?? NO_ANSWER);
    log.warn({}, `${NO_ANSWER}: using the ${previousPods.length} pods that the previous gateway cached`);
    options.onChange();
  };
  return {
    // Once the API server has responded, never go back to the cache on disk. The cache was read at startup, and lacks
    // all newer pods.
    snapshot: () => fromApiServer() ?? (hasTimedOut && !hasSynced ? podFile?.atStart : undefined),
    isCurrent: () => pods.synced() && namespaces.synced() && pods.problem() === undefined,
    notifyChanged: onChange,
    previousPods,
    discardFile: async () => podFile?.discard(),
    noteNodePods(nodePods) {
      const isGateway = ({ namespace, labels }: Pod) =>
        namespace === installation?.namespace && matchesSelector(GATEWAY_PODS, labels);
      if (!isStopped) podFile?.setShared(nodePods.filter(isGateway).length > 1);
    },
    watches: [pods, namespaces],
    start() {
      for (const one of [pods, namespaces, services, endpoints, gateways]) one?.start();
      cancel = clock.after(API_WAIT_MS, fallBackToPodFile);
    },
    async stop() {
      isStopped = true;
      cancel();
      for (const one of [pods, discoveredPods, departed, gateways, namespaces, services, endpoints]) one?.stop();
      await podFile?.stop();
    },
  };
}

/**
 * Earlier versions of Ringfence did not cache the naming scheme of each app's ring. They named every ring after the
 * app's Helm release, so this function returns that scheme for the app of each cached member pod.
 */
function recordsFromEarlierRelease(pods: readonly Pod[]): readonly AppRecord[] {
  const ids = pods.filter(hasMemberLabel).flatMap((pod) => appIdOf(pod) ?? []);
  return ids.map((id) => ({ id, naming: 'release', isAdvanced: false }));
}

/** Logs once when the Service watch fails, even if the reason changes later, and once when it recovers. */
function createServiceProblemLogger(log: Pick<Log, 'info' | 'warn'>): (why: string | undefined) => void {
  const logProblem = createProblemLogger(log, 'watching Services');
  let first: string | undefined;
  return (why) => {
    first = why === undefined ? undefined : (first ?? why);
    logProblem(
      first &&
        `${first}. At accept or higher, the fences reject a join through a ClusterIP if the gateway does not know that IP`,
    );
  };
}

/**
 * Whether the API server has either listed the objects or denied access to them. While the API server is merely
 * unreachable, the gateway uses the list that is cached on disk.
 */
function isSyncedOrForbidden(watch: Watch<unknown>): boolean {
  return watch.synced() || watch.isForbidden();
}

/** Logs each new failure of `component`, and its recovery. */
export function createProblemLogger(
  log: Pick<Log, 'info' | 'warn'>,
  component: string,
): (why: string | undefined) => void {
  let lastLogged: string | undefined;
  return (why) => {
    if (why === lastLogged) return;
    lastLogged = why;
    if (why === undefined) log.info({}, `${component}: recovered`);
    else log.warn({}, `${component}: ${why}`);
  };
}

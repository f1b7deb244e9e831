/**
 * Provides the member pods of the whole cluster from the API server. If the API server is unreachable at startup, they
 * come from the pod file that the previous gateway wrote.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import { createEndpointWatch } from '../../inputs/kubernetes/endpoint-watch.ts';
import { createNamespaceWatch, type NamespaceWatch } from '../../inputs/kubernetes/namespace-watch.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { PodWatch } from '../../inputs/kubernetes/pod-watch.ts';
import { createServiceWatch, type Service } from '../../inputs/kubernetes/service-watch.ts';
import type { Watch } from '../../inputs/kubernetes/watch.ts';
import type { KeptApp, KeptApps } from './kept-apps.ts';
import { appIdOf, hasMemberLabel } from './known-apps.ts';
import { createMemberWatch } from './member-watch.ts';
import { isGossipPort } from './membership.ts';
import { watchOtherGateways } from './other-gateways.ts';
import type { OtherRings } from './other-rings.ts';
import { type KnownCluster, openPodFile, type PodFile } from './pod-file.ts';
import { isSelected } from './selection.ts';

/** How long the gateway waits for the API server before it falls back to the pod file. */
const API_WAIT_MS = 5_000;
const NO_ANSWER = 'the API server has not responded yet';

/** A read-only view of the GossipRings. */
export interface RingObjects {
  /** Whether the initial list request is still in progress. */
  isListing(): boolean;
  /**
   * The accepted spec and the cluster labels of each ring, keyed by GossipRing name. Undefined until they are known.
   */
  ringSettings(): KnownCluster['specs'];
  /** The names of the GossipRings whose rings have or once had fences. Undefined until they are known. */
  ringNames(): readonly string[] | undefined;
  /** How each app's ring was named, according to the statuses of the GossipRings. */
  keptApps(): readonly KeptApp[];
}

interface ClusterOptions {
  readonly api: KubernetesApi;
  readonly settings: Pick<GatewayFile, 'selector' | 'namespaces' | 'ports'>;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
  /** The path of the pod file, which caches the pods across restarts. Undefined if there is none. */
  readonly file: string | undefined;
  /** The pods' previous addresses, which are also stored in the pod file. */
  readonly history: Pick<OtherRings, 'remember' | 'previous'>;
  /** How each app's ring was named, which is also stored in the pod file. */
  readonly kept: Pick<KeptApps, 'remember' | 'tell' | 'list' | 'hasAdvanced'>;
  /** The Helm release of this gateway. Like `ringObjects`, it is undefined unless the chart installed the gateway. */
  readonly installation?: { readonly namespace: string; readonly release: string } | undefined;
  readonly ringObjects?: RingObjects | undefined;
  /** Called when the result of `known` may have changed. */
  onChange(): void;
  /** Called with a one-line reason when the pods cannot be watched, and with undefined once the watch recovers. */
  onProblem(why: string | undefined): void;
}

export interface Cluster {
  /** Undefined until the pods and namespaces have been listed completely. */
  known(): KnownCluster | undefined;
  /** Whether `known` reflects the current state of the API server. */
  isCurrent(): boolean;
  /** Must be called whenever `ringObjects` or `kept` has changed. */
  changed(): void;
  /** The pods that the previous gateway stored in the pod file. */
  readonly former: KnownCluster['pods'];
  readonly watches: readonly [PodWatch, NamespaceWatch];
  start(): void;
  stop(): Promise<void>;
  /** Deletes the pod file and stops writing it. Never rejects. */
  discardFile(): Promise<void>;
}

export async function createCluster(options: ClusterOptions): Promise<Cluster> {
  const { api, clock, log, settings, ringObjects, history, kept, installation } = options;
  let isStopped = false;
  let hasTold = false;
  let hasWaited = false;
  let isFromFile = false;
  const onChange = () => {
    if (isFromFile && told() !== undefined) {
      isFromFile = false;
      options.onProblem(pods.problem());
    }
    options.onChange();
    memory?.changed();
  };
  const watched = { api, clock, onChange, namespaces: settings.namespaces };
  const sayPods = sayProblem(log, 'the API server');
  const pods = createMemberWatch(settings, {
    ...watched,
    onProblem(why) {
      options.onProblem(why ?? (isFromFile ? NO_ANSWER : undefined));
      sayPods(why);
    },
  });
  const namespaces = createNamespaceWatch({
    ...watched,
    onProblem: sayProblem(log, 'watching namespaces'),
  });
  // The ClusterRole of an earlier release does not allow watching Services, so neither startup nor readiness depends on
  // this watch.
  const services = createServiceWatch({ ...watched, onProblem: sayServicesProblem(log) });
  /** Uses the Services from the pod file until the API server has listed them or has denied access. */
  const knownServices = (): readonly Service[] =>
    hasAnswered(services)
      ? services.objects().filter(({ ports }) => ports.length > 0)
      : (memory?.atStart?.services ?? []);
  // Startup does not wait for this watch either. Without it, a pod of another ring is recognised only if it is
  // selected.
  const endpoints = createEndpointWatch({
    ...watched,
    isGossipPort: (port) => isGossipPort(port, settings.ports),
    onProblem: sayProblem(log, 'watching EndpointSlices (to find rings outside the selector)'),
  });
  const gateways =
    installation &&
    watchOtherGateways(installation, { ...watched, onProblem: sayProblem(log, "watching other gateways' pods") });
  /**
   * Watches the automatically discovered pods although a selector is configured. A ring above `observe` keeps the pods
   * that were discovered before the selector was set.
   */
  let found: PodWatch | undefined;
  const allPods = (): readonly Pod[] | undefined => {
    if (found === undefined && settings.selector !== undefined && kept.hasAdvanced() && !isStopped) {
      const onProblem = sayProblem(log, 'watching pods outside the selector');
      found = createMemberWatch({ namespaces: settings.namespaces }, { ...watched, onProblem });
      found.start();
    }
    if (found === undefined) return pods.pods();
    if (!found.synced()) return hasTold ? pods.pods() : undefined;
    return [...new Map([...found.pods(), ...pods.pods()].map((pod) => [pod.uid, pod])).values()];
  };
  const told = (): KnownCluster | undefined => {
    // Wait for the GossipRings too, because a fence that starts without its ring's settings could cut its member off.
    if (!pods.synced() || !namespaces.synced() || (!hasWaited && ringObjects?.isListing() === true)) return undefined;
    kept.tell(ringObjects?.keptApps() ?? []);
    const all = allPods();
    const otherGateways =
      gateways && (gateways.known() ?? (hasWaited ? (memory?.atStart?.otherGateways ?? {}) : undefined));
    if (all === undefined || (gateways !== undefined && otherGateways === undefined)) return undefined;
    hasTold = true;
    const specs = ringObjects && (ringObjects.ringSettings() ?? memory?.atStart?.specs);
    const ringNames = ringObjects?.ringNames() ?? memory?.atStart?.ringNames;
    const annotations = new Map(namespaces.namespaces().map((one) => [one.name, one.annotations]));
    const slices = hasAnswered(endpoints)
      ? endpoints.objects().filter(({ pods }) => pods.length > 0)
      : (memory?.atStart?.slices ?? []);
    return {
      pods: all,
      annotations,
      services: knownServices(),
      slices,
      ...(specs && { specs }),
      ...(ringNames && { ringNames }),
      ...(otherGateways && { otherGateways }),
    };
  };
  const memory: PodFile | undefined =
    options.file === undefined
      ? undefined
      : await openPodFile({
          file: options.file,
          clock,
          known() {
            const cluster = told();
            return cluster && { ...cluster, previous: history.previous(), kept: kept.list() };
          },
          isSelected: (pod) => isSelected(pod, settings),
          onProblem: sayProblem(log, 'the pod cache file'),
        });
  const { previous = [], pods: former = [], slices: formerSlices = [] } = memory?.atStart ?? {};
  kept.remember(memory?.atStart?.kept ?? keptByEarlierRelease(former));
  history.remember(previous);
  history.remember([...former, ...formerSlices.flatMap((slice) => slice.pods)]);
  let remembered: KnownCluster | undefined;
  let cancel = () => {};
  const remember = () => {
    remembered = memory?.atStart;
    hasWaited = true;
    if (ringObjects?.isListing() === true || (gateways && gateways.known() === undefined)) options.onChange();
    if (told() !== undefined || remembered === undefined) return;
    const count = remembered.pods.length;
    isFromFile = true;
    options.onProblem(pods.problem() ?? NO_ANSWER);
    log.warn({}, `${NO_ANSWER}: using the ${count} pods that the previous gateway cached`);
    options.onChange();
  };
  return {
    // Once the API server has answered, never go back to the pod file: it was read at startup and lacks all newer pods.
    known: () => told() ?? (hasTold ? undefined : remembered),
    isCurrent: () => pods.synced() && namespaces.synced() && pods.problem() === undefined,
    changed: onChange,
    former,
    discardFile: async () => memory?.discard(),
    watches: [pods, namespaces],
    start() {
      pods.start();
      namespaces.start();
      services.start();
      endpoints.start();
      gateways?.start();
      cancel = clock.after(API_WAIT_MS, remember);
    },
    async stop() {
      isStopped = true;
      cancel();
      pods.stop();
      found?.stop();
      gateways?.stop();
      namespaces.stop();
      services.stop();
      endpoints.stop();
      await memory?.stop();
    },
  };
}

/**
 * Reconstructs the ring namings for a pod file of an earlier Ringfence release, which named every ring after its Helm
 * release.
 */
function keptByEarlierRelease(pods: readonly Pod[]): readonly KeptApp[] {
  const ids = pods.filter(hasMemberLabel).flatMap((pod) => appIdOf(pod) ?? []);
  return ids.map((id) => ({ id, naming: 'release', isAdvanced: false }));
}

/** Logs once when the Service watch fails, even if the reason changes later, and once when it recovers. */
function sayServicesProblem(log: Pick<Log, 'info' | 'warn'>): (why: string | undefined) => void {
  const say = sayProblem(log, 'watching Services');
  let first: string | undefined;
  return (why) => {
    first = why === undefined ? undefined : (first ?? why);
    say(
      first && `${first}. At accept or higher, joins through a ClusterIP that the gateway does not know are rejected`,
    );
  };
}

/**
 * Whether the API server has listed the objects or has denied access to them. While it is merely unreachable, the list
 * from the pod file is used.
 */
function hasAnswered(watch: Watch<unknown>): boolean {
  return watch.synced() || watch.isForbidden();
}

/** Returns a callback that logs each new failure of the component `about`, and its recovery. */
export function sayProblem(log: Pick<Log, 'info' | 'warn'>, about: string): (why: string | undefined) => void {
  let said: string | undefined;
  return (why) => {
    if (why === said) return;
    said = why;
    if (why === undefined) log.info({}, `${about}: recovered`);
    else log.warn({}, `${about}: ${why}`);
  };
}

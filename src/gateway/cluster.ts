/** The members of the whole cluster: as the API server tells them, or as it told the last gateway, while it is away. */
import type { GatewayFile } from '../config/gateway-schema.ts';
import type { KubernetesApi } from '../kubernetes/api.ts';
import { createEndpointWatch, type EndpointSlice } from '../kubernetes/endpoint-watch.ts';
import { createNamespaceWatch, type NamespaceWatch } from '../kubernetes/namespace-watch.ts';
import { createPodWatch, type PodWatch } from '../kubernetes/pod-watch.ts';
import { createServiceWatch, type Service } from '../kubernetes/service-watch.ts';
import type { Watch } from '../kubernetes/watch.ts';
import type { Clock } from '../process/clock.ts';
import type { Log } from '../telemetry/log/log.ts';
import { isGossipPort } from './membership.ts';
import { type KnownCluster, openPodFile, type PodFile } from './pod-file.ts';

/** How long the API server may take before what the last gateway knew counts, ms. */
const API_WAIT_MS = 5_000;

interface ClusterOptions {
  readonly api: KubernetesApi;
  readonly settings: Pick<GatewayFile, 'selector' | 'namespaces' | 'ports'>;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
  /** Keeps what is known over a restart; undefined: nothing does. */
  readonly file: string | undefined;
  /** What `known` returns may have changed. */
  onChange(): void;
  /** Why nothing new is learned of the pods, in one line; undefined: all is well. */
  onProblem(why: string | undefined): void;
}

export interface Cluster {
  /** Undefined until all is known. */
  known(): KnownCluster | undefined;
  /** The pods that the last gateway knew. */
  readonly former: KnownCluster['pods'];
  readonly formerSlices: readonly EndpointSlice[];
  readonly watches: readonly [PodWatch, NamespaceWatch];
  start(): void;
  stop(): Promise<void>;
}

export async function createCluster(options: ClusterOptions): Promise<Cluster> {
  const { api, clock, log, settings } = options;
  const onChange = () => {
    options.onChange();
    memory?.changed();
  };
  const watched = { api, clock, onChange, namespaces: settings.namespaces };
  const sayPods = sayProblem(log, 'the API server');
  const pods = createPodWatch({
    ...watched,
    selector: settings.selector,
    onProblem(why) {
      options.onProblem(why);
      sayPods(why);
    },
  });
  const namespaces = createNamespaceWatch({
    ...watched,
    onProblem: sayProblem(log, 'the namespaces of the API server'),
  });
  // Nothing waits for this watch, and readiness does not depend on it: a ClusterRole of an earlier release does not allow it.
  const services = createServiceWatch({ ...watched, onProblem: sayServicesProblem(log) });
  /** Until the API server has listed or refused them, those of the last gateway count. */
  const knownServices = (): readonly Service[] =>
    hasAnswered(services)
      ? services.objects().filter(({ ports }) => ports.length > 0)
      : (memory?.atStart?.services ?? []);
  // Nothing waits for this watch: without it, only the pods that the selector fits are known as other rings'.
  const endpoints = createEndpointWatch({
    ...watched,
    isGossipPort: (port) => isGossipPort(port, settings.ports),
    onProblem: sayProblem(log, 'the EndpointSlices of the API server, which tell of rings outside of the selector'),
  });
  const told = (): KnownCluster | undefined => {
    if (!pods.synced() || !namespaces.synced()) return undefined;
    const annotations = new Map(namespaces.namespaces().map((one) => [one.name, one.annotations]));
    const slices = hasAnswered(endpoints)
      ? endpoints.objects().filter(({ pods }) => pods.length > 0)
      : (memory?.atStart?.slices ?? []);
    return { pods: pods.pods(), annotations, services: knownServices(), slices };
  };
  const memory: PodFile | undefined =
    options.file === undefined
      ? undefined
      : await openPodFile({
          file: options.file,
          clock,
          wallNow: Date.now,
          known: told,
          onProblem: sayProblem(log, 'the file of known pods'),
        });
  let remembered: KnownCluster | undefined;
  let cancel = () => {};
  const remember = () => {
    remembered = memory?.atStart;
    if (told() !== undefined || remembered === undefined) return;
    const count = remembered.pods.length;
    log.warn({}, `the API server does not tell yet: ${count} pods count that it told the last gateway`);
    options.onChange();
  };
  return {
    known: () => told() ?? remembered,
    former: memory?.atStart?.pods ?? [],
    formerSlices: memory?.atStart?.slices ?? [],
    watches: [pods, namespaces],
    start() {
      pods.start();
      namespaces.start();
      services.start();
      endpoints.start();
      cancel = clock.after(API_WAIT_MS, remember);
    },
    async stop() {
      cancel();
      pods.stop();
      namespaces.stop();
      services.stop();
      endpoints.stop();
      await memory?.stop();
    },
  };
}

/** Logs once that Services cannot be watched, whatever the later reasons are, and once when they can again. */
function sayServicesProblem(log: Pick<Log, 'info' | 'warn'>): (why: string | undefined) => void {
  const say = sayProblem(log, 'the Services of the API server');
  let first: string | undefined;
  return (why) => {
    first = why === undefined ? undefined : (first ?? why);
    say(first && `${first}. From accept on, a join through a ClusterIP that the gateway does not know is rejected`);
  };
}

/** Whether the API server has listed the objects, or forbids that. While it is only away, what the last gateway knew still counts. */
function hasAnswered(watch: Watch<unknown>): boolean {
  return watch.synced() || watch.isForbidden();
}

/** Logs when something `about` goes wrong, and when it is right again. */
export function sayProblem(log: Pick<Log, 'info' | 'warn'>, about: string): (why: string | undefined) => void {
  let said: string | undefined;
  return (why) => {
    if (why === said) return;
    said = why;
    if (why === undefined) log.info({}, `${about}: all is well again`);
    else log.warn({}, `${about}: ${why}`);
  };
}

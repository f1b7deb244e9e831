/**
 * A ring in the middle of its rollout: one pod without a sidecar, and a Deployment of injected ones. Fences vouch for each other's pods, so only the first
 * one shows whether the admission rule works.
 */
import type { Test } from 'tap';
import { stringify } from 'yaml';
import { eventually } from '../../../interop/peers.ts';
import { PATIENCE_MS } from '../../../lab/process.ts';
import { until } from '../../../netns/transparent-kit.ts';
import type { RunningContainer } from '../container.ts';
import { appContainer, appContainerName, CONTAINED_APPS } from './apps.ts';
import type { Cluster } from './cluster.ts';
import type { Injector } from './injectors.ts';
import type { Pod } from './pod.ts';

export const SERVICE = 'gossip';

export interface Variant {
  /** Of its release and its namespace. */
  readonly name: string;
  readonly app: keyof typeof CONTAINED_APPS;
  /** Each has a container of the app, and is a ring of its own. */
  readonly ports: readonly number[];
  /** Without their prefix. */
  readonly annotations: Readonly<Record<string, string>>;
  readonly namespaceLabels?: Readonly<Record<string, string>>;
  readonly publishNotReadyAddresses: boolean;
  readonly inject: Injector;
  /** Whether the node's gateway watches the namespace. */
  readonly hasGateway?: boolean;
}

export interface Ring extends Variant {
  readonly cluster: Cluster;
  readonly old: Pod;
  readonly injected: readonly [Pod, Pod];
}

/** Resolves once all members know each other. */
export async function startRing(t: Test, cluster: Cluster, variant: Variant): Promise<Ring> {
  const { name, namespaceLabels: labels } = variant;
  const pods: Pod[] = [];
  const startPod = async () => {
    const pod = await cluster.takePod(t, name);
    pods.push(pod);
    await cluster.report(pod, false);
    await pod.start();
    // As with Tempo, Loki and Mimir, a pod is not ready before it has joined.
    await awaitMembers(variant, pods);
    await cluster.report(pod, true);
    return pod;
  };
  await cluster.server.call('POST', '/api/v1/namespaces', { metadata: { name, labels } });
  await cluster.apply(name, oldManifest(variant));
  const old = await startPod();
  if (variant.hasGateway) {
    cluster.gateway.start({ namespaces: [name] });
    t.teardown(() => cluster.gateway.process().kill());
    await until('the gateway guards the old pod', cluster.gateway.isReady);
  }
  await variant.inject(t, cluster, name, newManifest(variant));
  return { ...variant, cluster, old, injected: [await startPod(), await startPod()] };
}

export function appsIn({ ports }: Variant, pods: readonly Pod[]): readonly RunningContainer[] {
  return pods.flatMap((pod) => ports.map((port) => pod.container(appContainerName(port))));
}

/** Waits until each member in `pods` sees those, and nobody else. */
export function awaitMembers(variant: Variant, pods: readonly Pod[]): Promise<void> {
  const names = pods
    .map(({ name }) => name)
    .sort()
    .join();
  const seen = () => appsIn(variant, pods).map((app) => CONTAINED_APPS[variant.app].members(app).join());
  return eventually(`members ${names}`, PATIENCE_MS, () => seen().find((members) => members !== names));
}

function podTemplate({ name, app, ports }: Variant, annotations: Variant['annotations']) {
  const bind = Number(annotations['app-port']) || undefined;
  return {
    metadata: {
      labels: { 'app.kubernetes.io/instance': name, 'app.kubernetes.io/part-of': 'memberlist' },
      annotations: Object.fromEntries(
        Object.entries(annotations).map(([key, value]) => [`ringfence.dev/${key}`, value]),
      ),
    },
    spec: {
      serviceAccountName: name,
      terminationGracePeriodSeconds: PATIENCE_MS / 1_000,
      securityContext: { runAsNonRoot: true, runAsUser: 10_001, runAsGroup: 10_001, fsGroup: 10_001 },
      containers: ports.map((port) => appContainer(CONTAINED_APPS[app], SERVICE, port, bind)),
    },
  };
}

function oldManifest(variant: Variant): string {
  const { name } = variant;
  const { 'app-port': _appPort, ...annotations } = variant.annotations;
  const { metadata, spec } = podTemplate(variant, { ...annotations, inject: 'disabled' });
  return documents(
    { apiVersion: 'v1', kind: 'ServiceAccount', metadata: { name }, automountServiceAccountToken: false },
    { apiVersion: 'v1', kind: 'Pod', metadata: { ...metadata, name: `${name}-old` }, spec },
  );
}

function newManifest(variant: Variant): string {
  const { name, ports, publishNotReadyAddresses } = variant;
  const template = podTemplate(variant, variant.annotations);
  const { labels } = template.metadata;
  const service = {
    clusterIP: 'None',
    selector: labels,
    publishNotReadyAddresses,
    ports: ports.map((port) => ({ name: `port-${port}`, port })),
  };
  const deployment = { replicas: 2, selector: { matchLabels: labels }, template };
  return documents(
    { apiVersion: 'v1', kind: 'Service', metadata: { name: SERVICE }, spec: service },
    { apiVersion: 'apps/v1', kind: 'Deployment', metadata: { name }, spec: deployment },
  );
}

export function documents(...objects: readonly object[]): string {
  return objects.map((one) => stringify(one, { aliasDuplicateObjects: false })).join('---\n');
}

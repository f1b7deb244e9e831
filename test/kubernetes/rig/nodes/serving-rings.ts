/**
 * Rings that serve clients: dskit members with the roles of Tempo's or Loki's chart, and real Alertmanagers. Each is a
 * Helm release whose chart takes the cluster label under the same key as the real chart.
 */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Test } from 'tap';
import { type ChartShape, type Component, GOSSIP_PORT, LOKI, portsOf, TEMPO } from '../../../lab/chart-shapes.ts';
import { type Cluster, type NodeNumber, PATIENCE_MS } from './cluster.ts';
import { SERVING_IMAGE } from './member-images.ts';
import { memberLogs, NAMESPACE, podTemplateOf, type Ring } from './rings.ts';

export const ALERTMANAGER_REPLICAS = 3;
export const CHART_VERSION = '1.0.0';
const PAGER_PORT = 8080;

const COMPONENTS: readonly Component[] = [
  { name: 'ingester', role: 'ingester', replicas: 3 },
  { name: 'distributor', role: 'client', replicas: 2 },
  { name: 'querier', role: 'client', replicas: 2 },
  { name: 'query-frontend', role: 'idle', replicas: 1 },
];
/** Its members never repeat their join, so a lost join is not hidden. */
export const SERVING_TEMPO: ChartShape = { ...TEMPO, setsLabel: false, components: COMPONENTS };
export const SERVING_LOKI: ChartShape = { ...LOKI, components: COMPONENTS };

/** The default values of all charts. */
const VALUES = {
  tempo: { structuredConfig: { memberlist: { cluster_label: '' } } },
  loki: { structuredConfig: { memberlist: { cluster_label: '' } } },
  extraArgs: { 'cluster.label': '' },
};
const ALERTMANAGER_LABEL = '{{ index .Values.extraArgs `cluster.label` }}';

const LOGS_VOLUME = { name: 'logs', hostPath: { path: '/var/log/members', type: 'DirectoryOrCreate' } };
const LOGS_MOUNT = { name: 'logs', mountPath: '/logs' };
const POD_IP = { name: 'POD_IP', valueFrom: { fieldRef: { fieldPath: 'status.podIP' } } };

/** Options for a dskit ring. */
export interface ServingOptions {
  /** The node of all pods. By default, the workloads alternate between the nodes. */
  readonly node?: NodeNumber;
  /** The app's own cluster label. By default, it has none. */
  readonly label?: string;
}

/** Installs the ring. Resolves with the directory of its chart. */
export async function installServingRing(
  t: Test,
  cluster: Cluster,
  ring: Ring,
  options: ServingOptions = {},
): Promise<string> {
  const chart = mkdtempSync(join(tmpdir(), 'ringfence-app-chart-'));
  t.teardown(() => rmSync(chart, { recursive: true }));
  mkdirSync(join(chart, 'templates'));
  const write = (file: string, content: object) => writeFileSync(join(chart, file), JSON.stringify(content));
  write('Chart.yaml', { apiVersion: 'v2', name: ring.app, version: CHART_VERSION });
  write('values.yaml', VALUES);
  const objects = ring.app === 'alertmanager' ? alertmanagerObjects(ring) : dskitObjects(ring, options);
  for (const object of objects) write(`templates/${object.kind}-${object.metadata.name}.yaml`, object);
  const wait = ['--wait', `--timeout=${PATIENCE_MS / 1_000}s`];
  await cluster.run('helm', 'install', ring.name, chart, '-n', NAMESPACE, ...wait);
  return chart;
}

/**
 * Creates or scales a second StatefulSet of a component, whose pods are scheduled once their node is ready. The
 * queriers lack the `part-of` label, as Cortex's do.
 */
export function applyExtraPods(
  cluster: Cluster,
  ring: Ring,
  component: Component,
  { node, label = '' }: ServingOptions & { readonly node: NodeNumber },
): Promise<void> {
  const labels = labelsOf(ring, component.name);
  if (component.name === 'querier') delete labels['app.kubernetes.io/part-of'];
  const placement = { nodeSelector: { 'kubernetes.io/hostname': `node${node}` } };
  const workload = dskitWorkload(ring, component, { name: extraWorkloadOf(ring, component), labels, label, placement });
  return cluster.apply([workload], '-n', NAMESPACE);
}

export const extraWorkloadOf = (ring: Ring, { name }: Component): string => `${ring.name}-${name}-extra`;

/** Starts the ring's client, which runs until the end of the test. */
export function startClient(cluster: Cluster, ring: Ring, node?: NodeNumber): Promise<void> {
  const name = clientOf(ring);
  const host = (component: string) => `${hostOf(`${ring.name}-${component}`)}:${shapeOf(ring).httpPort}`;
  const args =
    ring.app === 'alertmanager'
      ? ['alerts', hostOf(ring.name), `${ALERTMANAGER_REPLICAS}`]
      : ['traces', host('distributor'), host('querier')];
  const container = {
    name: 'client',
    image: SERVING_IMAGE,
    command: ['/bin/member.sh', 'clients', ...args],
    resources: { requests: { cpu: '20m' } },
    volumeMounts: [LOGS_MOUNT],
  };
  return cluster.apply([
    {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { name, namespace: NAMESPACE, labels: { client: name } },
      spec: {
        ...(node && { nodeName: `node${node}` }),
        automountServiceAccountToken: false,
        containers: [container],
        volumes: [LOGS_VOLUME],
      },
    },
  ]);
}

/** Returns what the ring's client has logged so far. test/interop/clients describes the lines. */
export function clientLog(cluster: Cluster, ring: Ring): readonly string[] {
  return [...memberLogs(cluster).values()].flat().filter((line) => line.startsWith(`${clientOf(ring)}: `));
}

const shapeOf = ({ shape = SERVING_TEMPO }: Ring): ChartShape => shape;
const clientOf = (ring: Ring): string => `client-of-${ring.name}`;
const hostOf = (service: string): string => `${service}.${NAMESPACE}.svc.cluster.local`;

interface ChartObject {
  readonly kind: string;
  readonly metadata: { readonly name: string };
}

function dskitObjects(ring: Ring, options: ServingOptions): readonly ChartObject[] {
  const { app, components, httpPort, publishNotReadyAddresses } = shapeOf(ring);
  const { node, label = `{{ .Values.${app}.structuredConfig.memberlist.cluster_label }}` } = options;
  const clients = components.filter(({ role }) => role === 'client');
  const workloads = components.map((component, index) =>
    dskitWorkload(ring, component, {
      name: `${ring.name}-${component.name}`,
      labels: labelsOf(ring, component.name),
      label,
      // Each workload stays on one node, so that an ingester finds its data again.
      placement: { nodeName: `node${node ?? 1 + (index % 2)}` },
    }),
  );
  return [
    headlessService(ring, GOSSIP_PORT, publishNotReadyAddresses),
    ...clients.map(({ name }) => service(`${ring.name}-${name}`, componentLabelsOf(ring, name), httpPort)),
    ...workloads,
  ];
}

interface Workload {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** The app's cluster label. */
  readonly label: string;
  /** The fields of the pod's spec that choose its node. */
  readonly placement: object;
}

function dskitWorkload(ring: Ring, { role, replicas }: Component, workload: Workload): ChartObject {
  const shape = shapeOf(ring);
  const container = {
    name: 'member',
    image: SERVING_IMAGE,
    command: ['/bin/member.sh', 'dskit', hostOf(ring.name)],
    env: [
      POD_IP,
      { name: 'ROLE', value: role },
      { name: 'DATA_DIR', value: '/data' },
      { name: 'CLUSTER_LABEL', value: workload.label },
      { name: 'INGESTER_FLAGS', value: shape.flags.join(' ') },
      { name: 'HTTP_PORT', value: `${shape.httpPort}` },
    ],
    ports: portsOf(shape),
    readinessProbe: { httpGet: { path: '/ready', port: shape.httpPort }, periodSeconds: 2 },
    resources: { requests: { cpu: role === 'idle' ? '20m' : '60m' } },
    volumeMounts: [LOGS_MOUNT, { name: 'data', mountPath: '/data' }],
  };
  const spec = {
    ...workload.placement,
    containers: [container],
    volumes: [LOGS_VOLUME, { name: 'data', hostPath: { path: '/var/lib/traces', type: 'DirectoryOrCreate' } }],
  };
  const template = { metadata: { labels: workload.labels }, spec };
  return statefulSet(workload.name, { replicas, podManagementPolicy: 'Parallel', template });
}

function alertmanagerObjects(ring: Ring): readonly ChartObject[] {
  const pager = { url: `http://${hostOf(clientOf(ring))}:${PAGER_PORT}/`, send_resolved: false };
  const config = {
    route: { receiver: 'pager', group_by: ['alertname'], group_wait: '0s' },
    receivers: [{ name: 'pager', webhook_configs: [pager] }],
  };
  const configMap = {
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { name: ring.name },
    data: { 'alertmanager.yml': JSON.stringify(config) },
  };
  const { metadata, spec } = podTemplateOf(ring);
  const containers = spec.containers.map((container) => ({
    ...container,
    image: SERVING_IMAGE,
    env: [POD_IP, { name: 'ALERTMANAGER_FLAGS', value: `--cluster.label=${ALERTMANAGER_LABEL}` }],
    readinessProbe: { httpGet: { path: '/-/ready', port: 9093 }, periodSeconds: 2 },
    volumeMounts: [LOGS_MOUNT, { name: 'config', mountPath: '/etc/alertmanager' }],
  }));
  const volumes = [LOGS_VOLUME, { name: 'config', configMap: { name: ring.name } }];
  const template = { metadata, spec: { ...spec, containers, volumes, terminationGracePeriodSeconds: 30 } };
  return [
    configMap,
    headlessService(ring, 9094, true),
    service(clientOf(ring), { client: clientOf(ring) }, PAGER_PORT),
    // A replica first waits 10 s for gossip to settle. The pause lets it handle some alerts before the next one stops.
    statefulSet(ring.name, { replicas: ALERTMANAGER_REPLICAS, minReadySeconds: 20, template }),
  ];
}

/** Gateways do not select the pods of a control ring. */
function labelsOf(ring: Ring, component: string): Record<string, string> {
  const own = componentLabelsOf(ring, component);
  return ring.isFenced
    ? { ...own, 'app.kubernetes.io/name': shapeOf(ring).app, 'app.kubernetes.io/part-of': 'memberlist' }
    : own;
}

function componentLabelsOf({ name }: Ring, component: string): Record<string, string> {
  return { 'app.kubernetes.io/instance': name, 'app.kubernetes.io/component': component };
}

function headlessService({ name }: Ring, port: number, publishNotReadyAddresses: boolean): ChartObject {
  const headless = { clusterIP: 'None', publishNotReadyAddresses };
  return service(name, { 'app.kubernetes.io/instance': name }, port, headless);
}

function service(name: string, selector: object, port: number, extra: object = {}) {
  return { apiVersion: 'v1', kind: 'Service', metadata: { name }, spec: { selector, ports: [{ port }], ...extra } };
}

interface WorkloadSpec {
  readonly template: { readonly metadata: { readonly labels: object } };
  readonly [field: string]: unknown;
}

function statefulSet(name: string, spec: WorkloadSpec) {
  const selector = { matchLabels: spec.template.metadata.labels };
  return { apiVersion: 'apps/v1', kind: 'StatefulSet', metadata: { name }, spec: { ...spec, selector } };
}

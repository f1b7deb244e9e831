/** Rings of dskit members in the shape of Tempo's and Loki's charts: one StatefulSet for each component, and idle pods among the members. */
import {
  type ChartShape,
  type Component,
  GOSSIP_PORT,
  LOKI,
  labelsOf,
  memberLabelsOf,
  portsOf,
  TEMPO,
} from '../../../lab/chart-shapes.ts';
import { type Cluster, type NodeNumber, waitUntil } from './cluster.ts';
import { MEMBERS_IMAGE } from './member-images.ts';
import { memberPods, NAMESPACE, type Ring } from './rings.ts';

export interface ChartRing extends Ring {
  readonly shape: ChartShape;
  nodeOf(component: Component): NodeNumber;
}

/** Each node has gossiping pods and an idle one. */
const TEMPO_RING: ChartRing = {
  name: 'tempo',
  app: 'dskit',
  isFenced: true,
  shape: TEMPO,
  nodeOf: (component) => (TEMPO.components.indexOf(component) % 2 === 0 ? 1 : 2),
};

/** Node 2 has only idle pods, so its gateway sees no gossip of the ring. */
const LOKI_RING: ChartRing = {
  name: 'loki',
  app: 'dskit',
  isFenced: true,
  shape: LOKI,
  nodeOf: ({ role }) => (role === 'idle' ? 2 : 1),
};

export const CHART_RINGS: readonly ChartRing[] = [TEMPO_RING, LOKI_RING];

/** Starts the ring without fences. One pod comes first, because pods that start together may each find only themselves. */
export async function startChartRing(cluster: Cluster, ring: ChartRing): Promise<void> {
  const { components } = ring.shape;
  const first = components.slice(0, 1).map((component) => ({ ...component, replicas: 1 }));
  for (const running of [first, components]) {
    await cluster.apply([serviceOf(ring), ...running.map((component) => statefulSetOf(ring, component))]);
    const names = running.flatMap(({ name, replicas }) =>
      Array.from({ length: replicas }, (_, i) => `${ring.name}-${name}-${i}`),
    );
    await waitUntil(`the pods of ${ring.name} run`, async () => {
      const ready = (await memberPods(cluster)).map(({ name }) => name);
      return names.filter((name) => !ready.includes(name));
    });
  }
}

function serviceOf({ name, shape }: ChartRing): object {
  return {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name, namespace: NAMESPACE },
    spec: {
      clusterIP: 'None',
      publishNotReadyAddresses: shape.publishNotReadyAddresses,
      selector: memberLabelsOf(shape, name),
      ports: [{ port: GOSSIP_PORT }],
    },
  };
}

function statefulSetOf(ring: ChartRing, component: Component): object {
  const { name, shape } = ring;
  const labels = labelsOf(shape, name, component);
  const container = {
    name: 'member',
    image: MEMBERS_IMAGE,
    command: ['/bin/member.sh', 'dskit', `${name}.${NAMESPACE}.svc.cluster.local`],
    env: [
      { name: 'POD_IP', valueFrom: { fieldRef: { fieldPath: 'status.podIP' } } },
      { name: 'ROLE', value: component.role },
      { name: 'HTTP_PORT', value: `${shape.httpPort}` },
      { name: 'CLUSTER_LABEL', value: shape.setsLabel ? `${name}.${NAMESPACE}` : '' },
      { name: 'INGESTER_FLAGS', value: shape.flags.join(' ') },
    ],
    ports: portsOf(shape),
    resources: { requests: { cpu: component.role === 'idle' ? '20m' : '60m' } },
    volumeMounts: [{ name: 'logs', mountPath: '/logs' }],
  };
  return {
    apiVersion: 'apps/v1',
    kind: 'StatefulSet',
    metadata: { name: `${name}-${component.name}`, namespace: NAMESPACE },
    spec: {
      replicas: component.replicas,
      serviceName: name,
      podManagementPolicy: 'Parallel',
      selector: { matchLabels: labels },
      template: {
        metadata: { labels },
        spec: {
          nodeName: `node${ring.nodeOf(component)}`,
          automountServiceAccountToken: false,
          terminationGracePeriodSeconds: 1,
          containers: [container],
          volumes: [{ name: 'logs', hostPath: { path: '/var/log/members', type: 'DirectoryOrCreate' } }],
        },
      },
    },
  };
}

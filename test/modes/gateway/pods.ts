/** Pods with the labels and ports that Helm charts and operators give them, as the API server sends them. */
import { type Pod, readPod } from '../../../src/inputs/kubernetes/pod.ts';

interface Parts {
  readonly name?: string;
  readonly namespace?: string;
  readonly labels?: Readonly<Record<string, string>>;
  readonly annotations?: Readonly<Record<string, string>>;
  readonly spec?: Readonly<Record<string, unknown>>;
  readonly status?: Readonly<Record<string, unknown>>;
}

type Port = readonly [name: string, port: number];

let made = 0;

export function makePod(
  name: string,
  labels: Readonly<Record<string, string>>,
  ports: readonly Port[],
  parts: Parts,
): object {
  made++;
  const ip = `10.1.${made >> 8}.${made & 255}`;
  const containerPorts = ports.map(([portName, containerPort]) => ({ name: portName, containerPort }));
  return {
    metadata: {
      uid: `uid-${made}`,
      name: parts.name ?? name,
      namespace: parts.namespace ?? 'default',
      labels: { ...labels, ...parts.labels },
      annotations: parts.annotations,
    },
    spec: { nodeName: 'node-1', containers: [{ name: 'app', ports: containerPorts }], ...parts.spec },
    status: { phase: 'Running', podIP: ip, podIPs: [{ ip }], ...parts.status },
  };
}

export function podOf(object: object): Pod {
  const pod = readPod(object);
  if (pod === undefined) throw new TypeError('this is no pod');
  return pod;
}

function helmLabels(name: string, release: string, component: string): Readonly<Record<string, string>> {
  return {
    'app.kubernetes.io/name': name,
    'app.kubernetes.io/instance': release,
    'app.kubernetes.io/component': component,
    'app.kubernetes.io/part-of': 'memberlist',
  };
}

/** Of the chart tempo-distributed. */
export function tempoPod(parts: Parts = {}): object {
  const ports: readonly Port[] = [
    ['grpc', 9095],
    ['http-memberlist', 7946],
    ['http-metrics', 3200],
  ];
  return makePod('tempo-ingester-0', helmLabels('tempo', 'tempo', 'ingester'), ports, parts);
}

/** Of the chart loki. */
export function lokiPod(parts: Parts = {}): object {
  const ports: readonly Port[] = [
    ['http-metrics', 3100],
    ['grpc', 9095],
    ['http-memberlist', 7946],
  ];
  return makePod('loki-backend-0', helmLabels('loki', 'loki', 'backend'), ports, parts);
}

/** Of the chart mimir-distributed. */
export function mimirPod(parts: Parts = {}): object {
  const ports: readonly Port[] = [
    ['http-metrics', 8080],
    ['grpc', 9095],
    ['memberlist', 7946],
  ];
  return makePod('mimir-ingester-zone-a-0', helmLabels('mimir', 'mimir', 'ingester'), ports, parts);
}

/** Of the same chart with `enterprise.legacyLabels`. */
export function legacyMimirPod(parts: Parts = {}): object {
  const labels = { app: 'enterprise-metrics-ingester', gossip_ring_member: 'true', release: 'gem', target: 'ingester' };
  return makePod(
    'gem-ingester-0',
    labels,
    [
      ['http-metrics', 8080],
      ['memberlist', 7946],
    ],
    parts,
  );
}

/** An ingester of Bitnami's chart grafana-tempo. */
export function bitnamiTempoPod(parts: Parts = {}): object {
  const labels = {
    'app.kubernetes.io/name': 'grafana-tempo',
    'app.kubernetes.io/instance': 'traces',
    'app.kubernetes.io/component': 'ingester',
    'tempo-gossip-member': 'true',
  };
  return makePod('traces-grafana-tempo-ingester-0', labels, [['http-memberlist', 7946]], parts);
}

/** An Alertmanager of the chart cortex. It gossips on 9094 unless it is sharded. */
export function cortexAlertmanagerPod(parts: Parts = {}): object {
  const ports: readonly Port[] = [
    ['http-metrics', 8080],
    ['gossip', 7946],
    ['alert-clu-tcp', 9094],
    ['alert-clu-udp', 9094],
  ];
  return makePod('cortex-alertmanager-0', helmLabels('cortex', 'metrics', 'alertmanager'), ports, parts);
}

const SERF_LAN: readonly Port[] = [
  ['serflan-tcp', 8301],
  ['serflan-udp', 8301],
];

/** A server of the chart consul: a member of its datacenter's ring, and of the one between datacenters. */
export function consulServerPod(parts: Parts = {}): object {
  const labels = { app: 'consul', component: 'server', release: 'consul', hasDNS: 'true' };
  const ports: readonly Port[] = [
    ['http', 8500],
    ...SERF_LAN,
    ['serfwan-tcp', 8302],
    ['serfwan-udp', 8302],
    ['server', 8300],
  ];
  return makePod('consul-server-0', labels, ports, parts);
}

/** A client agent of the same chart. */
export function consulClientPod(parts: Parts = {}): object {
  const labels = { app: 'consul', component: 'client', release: 'consul', hasDNS: 'true' };
  return makePod('consul-client-x7k2p', labels, [['http', 8500], ...SERF_LAN], parts);
}

/** Of an Alertmanager resource, made by the Prometheus operator. */
export function alertmanagerPod(parts: Parts = {}): object {
  const labels = {
    alertmanager: 'main',
    'app.kubernetes.io/name': 'alertmanager',
    'app.kubernetes.io/instance': 'main',
    'app.kubernetes.io/managed-by': 'prometheus-operator',
  };
  return makePod(
    'alertmanager-main-0',
    labels,
    [
      ['web', 9093],
      ['mesh-tcp', 9094],
      ['mesh-udp', 9094],
    ],
    parts,
  );
}

/** A ready gateway of the chart. */
export function gatewayPod(node: string, parts: Parts = {}): object {
  const labels = {
    'app.kubernetes.io/name': 'ringfence',
    'app.kubernetes.io/instance': 'ringfence',
    'pod-template-generation': '1',
  };
  const status = { conditions: [{ type: 'Ready', status: 'True' }] };
  return makePod(`ringfence-${node}`, labels, [], {
    namespace: 'ringfence',
    spec: { nodeName: node, containers: [{ name: 'app', securityContext: { capabilities: { add: ['SYS_ADMIN'] } } }] },
    status,
    ...parts,
  });
}

const NO_ROOM =
  "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) didn't satisfy plugin(s) [NodeAffinity]. preemption: not eligible due to preemptionPolicy=Never.";

/** A gateway that the scheduler refuses. */
export function pendingGatewayPod(node: string, message = NO_ROOM): object {
  const nodeSelectorTerms = [{ matchFields: [{ key: 'metadata.name', operator: 'In', values: [node] }] }];
  const conditions = [{ type: 'PodScheduled', status: 'False', reason: 'Unschedulable', message }];
  return gatewayPod(node, {
    spec: {
      nodeName: undefined,
      affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } },
    },
    status: { phase: 'Pending', podIP: undefined, podIPs: undefined, conditions },
  });
}

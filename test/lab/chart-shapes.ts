/**
 * The labels, ports, join settings and mix of roles that tempo-distributed 3.3 and the distributed mode of loki 18.11 give their pods by default. Tests
 * run test/interop/dskit-pod in these shapes, because the apps themselves are not run here.
 */

/** The roles of test/interop/dskit-pod. */
export type Role = 'idle' | 'client' | 'ingester' | 'partition-owner';

export interface Component {
  /** Its pods' `app.kubernetes.io/component`. */
  readonly name: string;
  readonly role: Role;
  readonly replicas: number;
}

export interface ChartShape {
  /** Its pods' `app.kubernetes.io/name`. */
  readonly app: string;
  readonly httpPort: number;
  /** Whether the app sets RELEASE.NAMESPACE as its cluster label. */
  readonly setsLabel: boolean;
  /** Of the headless Service that members join. It selects the idle pods too. */
  readonly publishNotReadyAddresses: boolean;
  /** The chart's memberlist settings that differ from dskit's defaults. */
  readonly flags: readonly string[];
  readonly components: readonly Component[];
}

export const GOSSIP_PORT = 7946;

export const TEMPO: ChartShape = {
  app: 'tempo',
  httpPort: 3200,
  setsLabel: true,
  publishNotReadyAddresses: true,
  flags: ['-memberlist.gossip-interval=1s', '-memberlist.gossip-nodes=2', '-memberlist.retransmit-factor=2'],
  components: [
    // Tempo 2 has ingesters, and Tempo 3 has live-stores. A ring has both during the migration.
    { name: 'ingester', role: 'ingester', replicas: 1 },
    { name: 'live-store', role: 'partition-owner', replicas: 2 },
    { name: 'querier', role: 'client', replicas: 1 },
    { name: 'query-frontend', role: 'idle', replicas: 1 },
    { name: 'backend-scheduler', role: 'idle', replicas: 1 },
  ],
};

export const LOKI: ChartShape = {
  app: 'loki',
  httpPort: 3100,
  setsLabel: false,
  publishNotReadyAddresses: false,
  flags: ['-memberlist.rejoin-interval=90s', '-memberlist.abort-if-join-fails=true'],
  components: [
    { name: 'ingester', role: 'ingester', replicas: 2 },
    { name: 'querier', role: 'client', replicas: 1 },
    { name: 'query-frontend', role: 'idle', replicas: 1 },
    { name: 'query-scheduler', role: 'idle', replicas: 1 },
    { name: 'index-gateway', role: 'idle', replicas: 1 },
  ],
};

/** The labels that all pods of a release have, and that its headless Service selects. */
export function memberLabelsOf({ app }: ChartShape, release: string): Record<string, string> {
  return {
    'app.kubernetes.io/name': app,
    'app.kubernetes.io/instance': release,
    'app.kubernetes.io/part-of': 'memberlist',
  };
}

export function labelsOf(shape: ChartShape, release: string, component: Component): Record<string, string> {
  return { ...memberLabelsOf(shape, release), 'app.kubernetes.io/component': component.name };
}

/** Every component lists the gossip port, also one that never opens it. */
export function portsOf({ httpPort }: ChartShape): readonly { name: string; containerPort: number }[] {
  return [
    { name: 'http-memberlist', containerPort: GOSSIP_PORT },
    { name: 'http-metrics', containerPort: httpPort },
    { name: 'grpc', containerPort: 9095 },
  ];
}

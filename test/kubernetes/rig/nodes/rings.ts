/** Rings of serf, dskit and Alertmanager as StatefulSets that join through a headless Service, and what their members say. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { ChartShape, Component } from '../../../lab/chart-shapes.ts';
import { type Cluster, NODES, type NodeNumber, type Pod, waitUntil } from './cluster.ts';
import { ALERTMANAGER_IMAGE, loadAlertmanagerImage, loadMembersImage, MEMBERS_IMAGE } from './member-images.ts';

export const NAMESPACE = 'rings';
/** The second workload of a ring. Its pods lack the members' label, as those of Cortex's querier do. */
const SIBLING = 'querier';

const MEMBER_LABEL = { 'app.kubernetes.io/part-of': 'memberlist' };
const GOSSIP_PORTS = [{ name: 'gossip', containerPort: 7946 }] as const;
/** `foundBy` has the labels that gateways find the app by. Those of Alertmanager, and its ports, are as in its chart. */
const APPS = {
  serf: { image: MEMBERS_IMAGE, ports: GOSSIP_PORTS, foundBy: MEMBER_LABEL },
  dskit: {
    image: MEMBERS_IMAGE,
    ports: [...GOSSIP_PORTS, { name: 'http-metrics', containerPort: 3200 }],
    foundBy: MEMBER_LABEL,
  },
  alertmanager: {
    image: ALERTMANAGER_IMAGE,
    ports: [
      { name: 'clusterpeer-tcp', containerPort: 9094 },
      { name: 'clusterpeer-udp', containerPort: 9094, protocol: 'UDP' },
      { name: 'http', containerPort: 9093 },
    ],
    foundBy: { 'app.kubernetes.io/name': 'alertmanager' },
  },
} as const;

export interface Ring {
  /** The names of its pods are this and a number. */
  readonly name: string;
  readonly app: keyof typeof APPS;
  /** Whether its pods have the label that gateways select by default. */
  readonly isFenced: boolean;
  /** Its pods' `app.kubernetes.io/name`. By default serf and dskit have none. */
  readonly chart?: string;
  /** Follows the pod's name in those of its member and its instance, so that gateways do not know them by the pod's. It begins with a hyphen. */
  readonly suffix?: string;
  /** Set for a ring of chart-rings.ts. Its pods have the name of their component before their number. */
  readonly shape?: ChartShape;
}

/** For each app a ring that gateways guard, and a control ring that they leave alone. */
export const RINGS: readonly Ring[] = [
  { name: 'serf', app: 'serf', isFenced: true },
  { name: 'dskit', app: 'dskit', isFenced: true },
  { name: 'control-serf', app: 'serf', isFenced: false },
  { name: 'control-dskit', app: 'dskit', isFenced: false },
];
export const FENCED = RINGS.filter(({ isFenced }) => isFenced);
/** The same rings, with members that are not named as their pods. */
export const RENAMED: readonly Ring[] = RINGS.map((ring) => ({ ...ring, suffix: '-member' }));

/** What one member knows. */
export interface View {
  readonly pod: Pod;
  readonly name: string;
  /** The members that it has not given up. */
  readonly alive: readonly string[];
  /** Serf's members of any state, or dskit's members and ring instances. */
  readonly known: readonly string[];
  /** Of dskit: the last heartbeat of each ring instance, in seconds since the epoch. */
  readonly heartbeats?: Readonly<Record<string, number>>;
}

/** Creates the namespace, and puts the images that these rings run on the nodes. */
export async function prepareRings(cluster: Cluster, rings = RINGS): Promise<void> {
  await loadMembersImage(cluster);
  if (rings.some(({ app }) => app === 'alertmanager')) await loadAlertmanagerImage(cluster);
  await cluster.run('kubectl', 'create', 'namespace', NAMESPACE);
}

export interface Placement {
  /** The Service that new members dial: by default the headless one of their own ring, which has the ring's name. */
  readonly joins?: string | undefined;
  /** Another Service that new members dial. */
  readonly alsoJoins?: string;
  /** Whether these are the pods of the ring's second workload, which lack the members' label. */
  readonly isSibling?: boolean;
  /** By default the pods are spread evenly. */
  readonly node?: NodeNumber;
  /** Whether the kubelet restarts a member whose gossip port takes no connection. */
  readonly isProbed?: boolean;
  /** The cluster label that new pods of a dskit ring set themselves. */
  readonly label?: string;
  /** Whether new pods of a dskit ring leave the ring before they end, as ingesters do. */
  readonly saysGoodbye?: boolean;
  /** The annotations of new pods. */
  readonly annotations?: Readonly<Record<string, string>>;
}

export function podTemplateOf(ring: Ring, placement: Placement = {}) {
  const { joins = ring.name, alsoJoins, isSibling, node, isProbed, label = '', saysGoodbye, annotations } = placement;
  const { image, ports, foundBy } = APPS[ring.app];
  const port = ports[0].containerPort;
  const own = { 'app.kubernetes.io/instance': ring.name };
  const labels = { ...own, 'app.kubernetes.io/name': ring.chart, ...(ring.isFenced && !isSibling && foundBy) };
  const services = [joins, alsoJoins ?? []].flat().map((name) => `${name}.${NAMESPACE}.svc.cluster.local`);
  const container = {
    name: 'member',
    image,
    command: ['/bin/member.sh', ring.app, ...services],
    env: [
      { name: 'POD_IP', valueFrom: { fieldRef: { fieldPath: 'status.podIP' } } },
      { name: 'CLUSTER_LABEL', value: label },
      { name: 'INGESTER_FLAGS', value: saysGoodbye ? '-ingester.heartbeat-period=2s' : '' },
      { name: 'NAME_SUFFIX', value: ring.suffix ?? '' },
    ],
    ports,
    ...(isProbed && { livenessProbe: { tcpSocket: { port }, initialDelaySeconds: 20, periodSeconds: 5 } }),
    // Without a request a pod gets next to no CPU on a busy machine.
    resources: { requests: { cpu: '60m' } },
    volumeMounts: [{ name: 'logs', mountPath: '/logs' }],
  };
  const spread = {
    maxSkew: 1,
    topologyKey: 'kubernetes.io/hostname',
    whenUnsatisfiable: 'DoNotSchedule',
    labelSelector: { matchLabels: own },
  };
  const spec = {
    ...(node === undefined ? { topologySpreadConstraints: [spread] } : { nodeName: `node${node}` }),
    automountServiceAccountToken: false,
    terminationGracePeriodSeconds: saysGoodbye ? 60 : 1,
    containers: [container],
    volumes: [{ name: 'logs', hostPath: { path: '/var/log/members', type: 'DirectoryOrCreate' } }],
  };
  return { metadata: { labels, annotations }, spec };
}

/** Creates a ring or changes its size. All new pods start at once, and by default a pod that is one too many ends without a goodbye. */
export function applyRing(cluster: Cluster, ring: Ring, replicas: number, placement: Placement = {}): Promise<void> {
  const port = APPS[ring.app].ports[0].containerPort;
  const metadata = { name: ring.name, namespace: NAMESPACE };
  const own = { 'app.kubernetes.io/instance': ring.name };
  return cluster.apply([
    {
      apiVersion: 'v1',
      kind: 'Service',
      metadata,
      spec: { clusterIP: 'None', publishNotReadyAddresses: true, selector: own, ports: [{ port }] },
    },
    {
      apiVersion: 'apps/v1',
      kind: 'StatefulSet',
      metadata: placement.isSibling ? { ...metadata, name: `${ring.name}-${SIBLING}` } : metadata,
      spec: {
        replicas,
        serviceName: ring.name,
        podManagementPolicy: 'Parallel',
        updateStrategy: { type: 'OnDelete' },
        selector: { matchLabels: own },
        template: podTemplateOf(ring, placement),
      },
    },
  ]);
}

/** Gives the ring a Service with a ClusterIP that leads to its first pod, so that no new member can dial itself. Resolves with its name and address. */
export async function applyClusterIp(cluster: Cluster, ring: Ring): Promise<{ name: string; address: string }> {
  const name = `join-${ring.name}`;
  const spec = { selector: { 'statefulset.kubernetes.io/pod-name': `${ring.name}-0` }, ports: [{ port: 7946 }] };
  await cluster.apply([{ apiVersion: 'v1', kind: 'Service', metadata: { name, namespace: NAMESPACE }, spec }]);
  const address = await cluster.run(
    'kubectl',
    'get',
    'service',
    '-n',
    NAMESPACE,
    name,
    '-o=jsonpath={.spec.clusterIP}',
  );
  return { name, address };
}

/** A ring that no gateway guards, whose one pod gets the address of a crashed pod of `ring`. */
export const heirOf = ({ name, app }: Ring): Ring => ({ name: `heir-of-${name}`, app, isFenced: false });

/** Starts the heir of `ring` at the address of `crashed`. It dials the ring too. Resolves with its pod. */
export async function startHeir(cluster: Cluster, ring: Ring, crashed: Pod): Promise<Pod> {
  const name = `${heirOf(ring).name}-0`;
  const find = async () => (await memberPods(cluster)).find((pod) => pod.name === name);
  await cluster.chooseNextAddress(crashed.address);
  await applyRing(cluster, heirOf(ring), 1, { joins: ring.name, node: crashed.node });
  await waitUntil(`${name} runs`, async () => ((await find()) === undefined ? ['it is not ready'] : []));
  return (await find()) as Pod;
}

export function isOfRing(ring: Ring, name: string): boolean {
  return componentOf(ring, name) !== undefined || RegExp(`^${ring.name}-(${SIBLING}-)?\\d`).test(name);
}

/** The component of a pod, member or instance, in a ring that has the shape of a chart. */
export function componentOf(ring: Ring, name: string): Component | undefined {
  return ring.shape?.components.find((component) => name.startsWith(`${ring.name}-${component.name}-`));
}

/** The ready pods of all rings. */
export const memberPods = (cluster: Cluster): Promise<readonly Pod[]> =>
  cluster.pods(NAMESPACE, 'app.kubernetes.io/instance');

/** Deletes pods, and waits until they are gone. `kubectl delete` can wait for ever when a StatefulSet gives the name to a new pod at once. */
export async function deletePods(cluster: Cluster, names: readonly string[]): Promise<void> {
  const kubectl = (...args: readonly string[]) => cluster.run('kubectl', '-n', NAMESPACE, ...args);
  const uids = async (...of: readonly string[]) =>
    (await kubectl('get', 'pods', ...of, '--no-headers', '-o=custom-columns=:metadata.uid')).trim().split(/\s+/);
  const deleted = await uids(...names);
  await kubectl('delete', 'pod', '--wait=false', ...names);
  await waitUntil(`${names.join(', ')} have ended`, async () => (await uids()).filter((uid) => deleted.includes(uid)));
}

/** Waits until so many pods run, and no other is still starting or ending. */
export function untilPods(cluster: Cluster, count: number): Promise<void> {
  return waitUntil(`${count} pods run`, async () => {
    const all = (await cluster.run('kubectl', 'get', 'pods', '-n', NAMESPACE, '--no-headers')).trim().split('\n');
    return all.length === count && all.every((line) => line.includes(' Running ')) ? [] : all;
  });
}

/** Rejects when another member answers at the pod's address: after a power cut the API server still lists the old ones. */
export async function viewOf(cluster: Cluster, ring: Ring, pod: Pod): Promise<View> {
  const view = await { serf: serfView, dskit: dskitView, alertmanager: alertmanagerView }[ring.app](cluster, pod, ring);
  if (!view.name.startsWith(`${pod.name}-`)) throw new Error(`${view.name} answers at the address of ${pod.name}`);
  return view;
}

/** The members and instances of the fenced rings that the control rings know. */
export async function leakedToControls(cluster: Cluster): Promise<readonly string[]> {
  const pods = await memberPods(cluster);
  const views = RINGS.filter(({ isFenced }) => !isFenced).flatMap((ring) =>
    pods.filter(({ name }) => isOfRing(ring, name)).map((pod) => viewOf(cluster, ring, pod)),
  );
  const known = new Set((await Promise.all(views)).flatMap((view) => view.known));
  return [...known].filter((name) => FENCED.some((ring) => isOfRing(ring, name)));
}

async function serfView(cluster: Cluster, pod: Pod): Promise<View> {
  const ask = async (what: string) => JSON.parse(await serf(cluster, pod, what, '-format=json'));
  const { agent } = (await ask('info')) as { agent: { name: string } };
  const { members } = (await ask('members')) as { members: { name: string; status: string }[] };
  const alive = members.filter(({ status }) => status === 'alive').map(({ name }) => name);
  return { pod, name: agent.name, alive, known: members.map(({ name }) => name) };
}

async function dskitView(cluster: Cluster, pod: Pod, { shape }: Ring): Promise<View> {
  const answer = await cluster.getJson(`http://${pod.address}:${shape?.httpPort ?? 3200}/`);
  const { name, alive, heartbeats } = answer as Required<Pick<View, 'name' | 'alive' | 'heartbeats'>>;
  return { pod, name, alive, heartbeats, known: [...alive, ...Object.keys(heartbeats)] };
}

/** An Alertmanager calls itself by a random id. In views and logs, every one that has been asked has its pod's name before that id, as other members do. */
const alertmanagers = new Map<string, string>();
const withPodNames = (text: string): string => text.replace(/\b[0-9A-Z]{26}\b/g, (id) => alertmanagers.get(id) ?? id);

async function alertmanagerView(cluster: Cluster, pod: Pod): Promise<View> {
  const answer = await cluster.getJson(`http://${pod.address}:9093/api/v2/status`);
  const { name, peers } = (answer as { cluster: { name: string; peers: { name: string }[] } }).cluster;
  if (!alertmanagers.has(name)) alertmanagers.set(name, `${pod.name}-${name}`);
  const alive = peers.map((peer) => withPodNames(peer.name));
  return { pod, name: withPodNames(name), alive, known: alive };
}

/** Runs a command of serf against the agent of a pod. */
export function serf(cluster: Cluster, pod: Pod, command: string, ...args: readonly string[]): Promise<string> {
  return cluster.run('timeout', '20', 'serf', command, `-rpc-addr=${pod.address}:7373`, ...args);
}

/** Every line that members have logged so far, those of former pods too, by the path of its file. Each begins with the name of its pod. */
export function memberLogs(cluster: Cluster): ReadonlyMap<string, readonly string[]> {
  const folders = NODES.map((node) => join(cluster.folder(node, 'log'), 'members')).filter((one) => existsSync(one));
  return new Map(
    folders.flatMap((folder) =>
      readdirSync(folder).map((file) => {
        const lines = withPodNames(readFileSync(join(folder, file), 'utf8'))
          .split('\n')
          .slice(0, -1);
        return [join(folder, file), lines.map((line) => `${file.replace(/\.log$/, '')}: ${line.trim()}`)] as const;
      }),
    ),
  );
}

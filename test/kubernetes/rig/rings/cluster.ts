/** Two nodes of a lab under the real API server. The test is their kubelet: it runs pods, and keeps their objects true. */
import { readFileSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { pipeline } from 'node:stream';
import type { Test } from 'tap';
import { openPodNetwork } from '../../../../src/proxy/transparent/pod-network.ts';
import { loadSyscalls } from '../../../../src/proxy/transparent/syscalls.ts';
import type { Family } from '../../../interop/members.ts';
import { copyDist } from '../../../lab/dist.ts';
import { type InstalledGateway, installGateway, podManifest, runningStatus } from '../../../lab/gateway.ts';
import { createLab, type Host, type Lab } from '../../../lab/lab.ts';
import { addNodes, type LabNode, type Layout } from '../../../lab/nodes.ts';
import { sleep, until } from '../../../netns/transparent-kit.ts';
import type { ApiServer } from '../api-server.ts';
import type { KubernetesObject } from '../tools.ts';
import { APPS, type App } from './apps.ts';

/** How long after a pod's start the kubelet reports its addresses, ms. */
const REPORT_MS = 1_000;

export interface Variant {
  readonly app: keyof typeof APPS;
  readonly layout: Layout;
  /** The family that members gossip in. */
  readonly family: Family;
}

export interface Node extends LabNode {
  readonly gateway: InstalledGateway;
}

export interface PodPlace {
  /** A later pod may have the same, as in a StatefulSet. Its member has a name of its own, which begins with the release. */
  readonly name: string;
  readonly release: string;
  readonly node: Node;
  /** Of its addresses (`LabNode.addPod`); undefined: one that nobody has had. */
  readonly slot?: number | undefined;
}

export interface Pod extends PodPlace {
  readonly host: Host;
  readonly app: App;
}

export interface Cluster extends Variant {
  readonly lab: Lab;
  readonly nodes: readonly [Node, Node];
  /** How the API server is to the gateways from now on. It ends their connections; the kubelet is not concerned. */
  setApi(state: 'answers' | 'away' | 'refuses the token'): void;
  /** Those that run, oldest first; of one release or of all. */
  pods(release?: string): readonly Pod[];
  /** Resolves once it has joined the others of its release. Its app does not wait for a fence. */
  startPod(place: PodPlace): Promise<Pod>;
  /** Its app gets no time to say farewell. */
  deletePod(pod: Pod): Promise<void>;
}

/** No gateway runs yet. The pods are in a Kubernetes namespace of their own, so that several clusters can share the server. */
export async function startCluster(t: Test, server: ApiServer, variant: Variant): Promise<Cluster> {
  const namespace = `${variant.app}-${variant.family}`;
  const lab = createLab({ name: namespace });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const token = await createNamespace(server, namespace);
  const api = {
    server: server.settings.server,
    caFile: lab.file('ca.crt', readFileSync(server.settings.caFile ?? '', 'utf8')),
    tokenFile: lab.file('token', token),
  };
  const nodes = addNodes(lab, variant.layout, 2).map((node) => ({
    ...node,
    gateway: installGateway(node.host, dist, { api, namespaces: [namespace] }),
  })) as [Node, Node];
  const forwards = await Promise.all(nodes.map(({ host }) => forwardPort(t, host, Number(new URL(api.server).port))));
  return {
    ...variant,
    lab,
    nodes,
    setApi(state) {
      lab.file('token', state === 'refuses the token' ? 'expired' : token);
      for (const forward of forwards) forward.reset(state !== 'away');
    },
    ...createKubelet(server, namespace, (host) => APPS[variant.app](lab, host, variant.family)),
  };
}

function createKubelet(
  server: ApiServer,
  namespace: string,
  startApp: (host: Host) => Promise<App>,
): Pick<Cluster, 'pods' | 'startPod' | 'deletePod'> {
  const path = `/api/v1/namespaces/${namespace}/pods`;
  const running = new Set<Pod>();
  const sandboxes = new Map<Host, { host: Host; uid: string; node: Node }>();
  const showSandboxes = (node: Node) =>
    node.gateway.setSandboxes([...sandboxes.values()].filter((one) => one.node === node));
  const pods = (release?: string) => [...running].filter((pod) => pod.release === (release ?? pod.release));
  let lastNumber = 9;
  return {
    pods,
    async startPod(place) {
      const number = ++lastNumber;
      const { name, release, node, slot = number } = place;
      const created: KubernetesObject = await server.call('POST', path, podManifest(name, release, node.host.name));
      const host = node.addPod(`${release}${number}`, slot);
      sandboxes.set(host, { host, uid: created.metadata.uid, node });
      showSandboxes(node);
      const app = await startApp(host);
      const [seed] = pods(release);
      await Promise.all([
        sleep(REPORT_MS).then(() => server.call('PATCH', `${path}/${name}/status`, { status: runningStatus(host) })),
        until(`${host.name} joins its ring`, () => seed === undefined || app.join(seed.app)),
      ]);
      const pod = { name, release, node, slot, host, app };
      running.add(pod);
      return pod;
    },
    async deletePod(pod) {
      running.delete(pod);
      // As a network plugin does: the namespace lives on while a gateway has sockets in it.
      pod.host.exec('ip', ['link', 'del', 'eth0']);
      await pod.host.remove();
      sandboxes.delete(pod.host);
      showSandboxes(pod.node);
      await server.call('DELETE', `${path}/${pod.name}?gracePeriodSeconds=0`);
    },
  };
}

/** Resolves with the token of an account that has a gateway's RBAC permissions. */
export async function createNamespace(server: ApiServer, namespace: string): Promise<string> {
  const metadata = { name: namespace };
  const accounts = `/api/v1/namespaces/${namespace}/serviceaccounts`;
  const apiGroup = 'rbac.authorization.k8s.io';
  await server.call('POST', '/api/v1/namespaces', { metadata });
  // A controller makes it, and no pod is admitted before.
  await until('the default account', () => server.call('GET', `${accounts}/default`).then(Boolean, () => false));
  const verbs = ['get', 'list', 'watch'];
  const rules = [
    { apiGroups: [''], resources: ['pods', 'namespaces', 'services'], verbs },
    { apiGroups: ['discovery.k8s.io'], resources: ['endpointslices'], verbs },
  ];
  await server.call('POST', `/apis/${apiGroup}/v1/clusterroles`, { metadata, rules });
  await server.call('POST', `/apis/${apiGroup}/v1/clusterrolebindings`, {
    metadata,
    roleRef: { apiGroup, kind: 'ClusterRole', name: namespace },
    subjects: [{ kind: 'ServiceAccount', name: 'default', namespace }],
  });
  const answer: KubernetesObject = await server.call('POST', `${accounts}/default/token`, {});
  return answer.status.token;
}

interface Forward {
  /** Ends every connection, and says whether new ones get through. */
  reset(isOpen: boolean): void;
}

/** Connections to `port` in the host reach that port on the test's own loopback: a lab has no route out. */
export async function forwardPort(t: Test, host: Host, port: number): Promise<Forward> {
  const network = openPodNetwork(await loadSyscalls(), `/run/netns/${host.namespace}`);
  const clients = new Set<Socket>();
  let passes = true;
  const listener = createServer((client) => {
    if (!passes) return void client.resetAndDestroy();
    clients.add(client);
    pipeline(client, connect(port, '127.0.0.1'), client, () => clients.delete(client));
  });
  listener.listen({ fd: network.bindStream(port) });
  network.close();
  t.teardown(() => void listener.close());
  return {
    reset(isOpen) {
      passes = isOpen;
      for (const client of clients) client.destroy();
    },
  };
}

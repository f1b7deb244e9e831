/**
 * A cluster around real gateways that have no pods of their own, and can only lead. The other nodes are played: their gateways watch the Lease and the
 * rings' objects as real ones do, take the steps, and report fences that do not exist. Everything listens on loopback.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { Test } from 'tap';
import { parseAllDocuments } from 'yaml';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { stageAbove } from '../../../src/control/adoption/stage-guard.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { createApi, type WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { Election } from '../../../src/inputs/kubernetes/election.ts';
import { createRingWatch } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import {
  type NodeReport,
  type ReportedRing,
  type ReportRequest,
  SIGNATURE_HEADER,
  signReport,
} from '../../../src/modes/leader/messages.ts';
import { needsStep } from '../../../src/modes/leader/stage/step.ts';
import { digestOf, type RingStatus } from '../../../src/modes/leader/status/status.ts';
import { reportedFence, reportedRing } from '../../modes/leader/reports.ts';
import { type ApiServer, startApiServer } from './api-server.ts';
import { CHART, helm, type KubernetesObject } from './tools.ts';

const ENTRY = join(import.meta.dirname, '..', '..', '..', 'dist', 'ringfence.js');
const TOKEN = 'the-token-of-a-played-cluster';
export const NAMESPACE = 'rings';
export const LEASE_PATH = '/apis/coordination.k8s.io/v1/namespaces/ringfence/leases/ringfence';
export const PATHS = {
  CustomResourceDefinition: '/apis/apiextensions.k8s.io/v1/customresourcedefinitions',
  ServiceAccount: '/api/v1/namespaces/ringfence/serviceaccounts',
  ClusterRole: '/apis/rbac.authorization.k8s.io/v1/clusterroles',
  ClusterRoleBinding: '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings',
  Role: '/apis/rbac.authorization.k8s.io/v1/namespaces/ringfence/roles',
  RoleBinding: '/apis/rbac.authorization.k8s.io/v1/namespaces/ringfence/rolebindings',
  Lease: '/apis/coordination.k8s.io/v1/namespaces/ringfence/leases',
};

export interface PlayedNode {
  /** The stage of its fences in each ring, and when they went there. */
  readonly stages: Map<string, { stage: Stage; atMs: number }>;
  /** Replaces parts of what it reports of each ring. */
  says: Partial<ReportedRing>;
  isSilent: boolean;
  /** The bytes of JSON that its two watches have brought. */
  watchedBytes: number;
}

export interface RealGateway {
  readonly name: string;
  readonly pid: number;
  readonly url: string;
  log(): string;
  /** Runs `ringfence` as `kubectl exec` does, and returns what it prints. */
  exec(...words: string[]): string;
  end(signal: NodeJS.Signals): Promise<void>;
}

export interface PlayedCluster {
  readonly server: ApiServer;
  /** The token of the chart's ServiceAccount. */
  readonly accountToken: string;
  /** Creates the chart's objects of one kind. */
  install(kind: keyof typeof PATHS): Promise<unknown>;
  /** `rings` has the ring of each of the node's pods. */
  addNode(rings: readonly string[]): Promise<PlayedNode>;
  /** With `token`, which the kubelet found in the Secret, the gateway follows that Secret. */
  startGateway(token?: string, variant?: GatewayVariant): Promise<RealGateway>;
}

interface GatewayVariant {
  /** Another build's `ringfence.js`. */
  readonly entry?: string;
  /** Added to the `gateway` section. */
  readonly settings?: object;
  /** Another route to the API server. */
  readonly server?: string;
}

/** Installs the chart's objects but the DaemonSet, and but those in `without`. */
export async function startPlayedCluster(
  t: Pick<Test, 'teardown'>,
  without: readonly string[] = [],
): Promise<PlayedCluster> {
  const server = await startApiServer(t);
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-played-'));
  t.teardown(() => rmSync(folder, { recursive: true }));
  const chart = parseAllDocuments(
    execFileSync(helm(), ['template', 'ringfence', CHART, '-n', 'ringfence', '--no-hooks'], { encoding: 'utf8' }),
  ).map((one) => one.toJS());
  const install: PlayedCluster['install'] = (kind) =>
    Promise.all(chart.filter((one) => one?.kind === kind).map((one) => server.call('POST', PATHS[kind], one)));
  for (const name of ['ringfence', NAMESPACE]) {
    await server.call('POST', '/api/v1/namespaces', { metadata: { name } });
    await server
      .call('POST', `/api/v1/namespaces/${name}/serviceaccounts`, { metadata: { name: 'default' } })
      .catch(() => {});
  }
  for (const kind of Object.keys(PATHS) as (keyof typeof PATHS)[]) if (!without.includes(kind)) await install(kind);
  const { status } = (await server.call('POST', `${PATHS.ServiceAccount}/ringfence/token`, {})) as KubernetesObject;
  const account = { server: server.settings.server, caFile: server.settings.caFile, tokenFile: join(folder, 'token') };
  writeFileSync(account.tokenFile, status.token);
  const admin = createApi(server.settings, SYSTEM_CLOCK);
  const port = await freePort();
  let count = 0;

  const addPod = async (namespace: string, name: string, nodeName: string, podIP: string, labels: object) => {
    const path = `/api/v1/namespaces/${namespace}/pods`;
    await admin.send('POST', path, {
      metadata: { name, labels },
      spec: { nodeName, containers: [{ name: 'app', image: 'none' }] },
    });
    await admin.send('PATCH', `${path}/${name}/status`, {
      status: { phase: 'Running', podIP, podIPs: [{ ip: podIP }] },
    });
  };
  const addGatewayPod = async () => {
    const number = ++count;
    const [node, place] = [`n${number}`, `${number >> 7}.${(number & 127) + 1}`];
    const labels = { 'app.kubernetes.io/name': 'ringfence', 'app.kubernetes.io/instance': 'ringfence' };
    await addPod('ringfence', `gateway-${node}`, node, `127.78.${place}`, labels);
    return { node, place, address: `127.78.${place}` };
  };

  return {
    server,
    accountToken: status.token,
    install,
    async addNode(rings) {
      const { node, place, address } = await addGatewayPod();
      const pods = rings.map((ring, i) => ({ ring: `${ring}.${NAMESPACE}`, address: `10.${i}.${place}` }));
      for (const [i, ring] of rings.entries()) {
        const labels = { 'app.kubernetes.io/part-of': 'memberlist', 'app.kubernetes.io/instance': ring };
        await addPod(NAMESPACE, `${ring}-${node}-${i}`, node, `10.${i}.${place}`, labels);
      }
      return playNode(t, createApi(account, SYSTEM_CLOCK), { node, address, port }, pods);
    },
    async startGateway(token, { entry = ENTRY, settings, server = account.server } = {}) {
      const { node, address } = await addGatewayPod();
      const [file, name] = [join(folder, `${node}.yaml`), `gateway-${node}`];
      writeFileSync(
        file,
        JSON.stringify({
          gateway: { api: { ...account, server }, ...settings },
          admin: { address: `${address}:${port}`, writeToken: token ?? TOKEN },
        }),
      );
      const empty = mkdtempSync(join(folder, 'empty-'));
      const [container] = chart.find((one) => one?.kind === 'DaemonSet').spec.template.spec.containers;
      const env = {
        ...Object.fromEntries(container.env.map(({ name, value }: KubernetesObject) => [name, value])),
        ...{ PATH: process.env['PATH'], POD_NAMESPACE: 'ringfence', POD_NAME: name },
        ...{ RINGFENCE_TOKEN: token, GATEWAY_TOKENS_FILE: join(folder, `${node}.tokens`) },
      };
      const child = spawn(
        process.execPath,
        [entry, 'gateway', '-c', file, '--node', node, '--netns', empty, '--cni-results', empty],
        { env },
      );
      const ended = once(child, 'close');
      let log = '';
      for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (log += chunk));
      const end = async (signal: NodeJS.Signals) => {
        child.kill(signal);
        await ended;
      };
      t.teardown(() => end('SIGKILL'));
      const exec = (...words: string[]) => spawnSync(process.execPath, [ENTRY, ...words], { env }).output.join('');
      return { name, pid: child.pid as number, url: `http://${address}:${port}`, log: () => log, end, exec };
    },
  };
}

async function freePort(): Promise<number> {
  const server = createServer().listen(0, '127.78.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  await once(server.close(), 'close');
  return port;
}

async function playNode(
  t: Pick<Test, 'teardown'>,
  real: WritableApi,
  { node, address, port }: { node: string; address: string; port: number },
  pods: readonly { ring: string; address: string }[],
): Promise<PlayedNode> {
  const stages: PlayedNode['stages'] = new Map(pods.map(({ ring }) => [ring, { stage: 'observe', atMs: 0 }]));
  const played: PlayedNode = { stages, says: {}, isSilent: false, watchedBytes: 0 };
  async function* counted<Event>(events: AsyncIterable<Event>) {
    for await (const event of events) {
      played.watchedBytes += JSON.stringify(event).length;
      yield event;
    }
  }
  const api: WritableApi = { ...real, watch: async (...what) => counted(await real.watch(...what)) };
  const statusOf = (ring: string) =>
    objects.objects().find(({ name }) => name === ring)?.status as Partial<RingStatus> | undefined;
  const takeSteps = () => {
    for (const [ring, { stage }] of stages) {
      const step = statusOf(ring)?.step;
      if (step !== undefined && needsStep(step, { stage, floor: 'observe' }))
        stages.set(ring, { stage: step.to, atMs: Date.now() });
    }
  };
  const objects = createRingWatch([], { api, clock: SYSTEM_CLOCK, onChange: takeSteps, onProblem() {} });
  const lease = { namespace: 'ringfence', name: 'ringfence', identity: node };
  const election = new Election({ api, clock: SYSTEM_CLOCK, ...lease, mayLead: () => false, problem: () => undefined });
  const server = createServer(async (request, response) => {
    if (played.isSilent) return void response.destroy();
    const { nonce, rosters } = JSON.parse(await text(request)) as ReportRequest;
    const rings = [...stages].map(([ring, { stage }]) => {
      const [to, label] = [stageAbove(stage), Buffer.from(ring).toString('hex')];
      const fences = pods
        .filter((pod) => pod.ring === ring)
        .map((pod) => reportedFence(pod.address, { name: `${NAMESPACE}/${pod.address}`, stage, label }));
      const next = to && { to, isUnsafe: false, against: [], objections: [], againstTotal: 0 };
      const roster = rosters.find((one) => one.ring === ring)?.digest;
      const verdict = { kind: 'own', head: `${ring} is isolated`, text: '', short: 'Isolated' };
      return reportedRing(fences, {
        ring,
        next,
        roster,
        verdict,
        settings: digestOf(statusOf(ring)?.settings),
        ...played.says,
      });
    });
    const body = JSON.stringify({ node, rings, waiting: [] } satisfies NodeReport);
    response.writeHead(200, { [SIGNATURE_HEADER]: signReport(TOKEN, nonce, body) }).end(body);
  }).listen(port, address);
  await once(server, 'listening');
  objects.start();
  election.start();
  t.teardown(async () => {
    objects.stop();
    await election.stop(AbortSignal.timeout(1_000));
    server.close().closeAllConnections();
  });
  return played;
}

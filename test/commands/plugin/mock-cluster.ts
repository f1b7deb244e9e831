/** Runs the built plugin against a mock kubectl. Each mock gateway has an admin API on loopback. */
import { once } from 'node:events';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { dirname, join } from 'node:path';
import type { Test } from 'tap';
import { DIST, type Finished, type Running, start } from '../cli/fence-process.ts';
import { overviewOf } from './overview.ts';

export const PLUGIN = join(dirname(DIST), 'kubectl-ringfence.js');

export const WRITE_TOKEN = 'a-token-of-sixteen-characters';

/** The address of the gateway at `index`. Nothing connects to it, because mock-network.mjs maps it to loopback. */
export const podAddress = (index: number): string => `192.0.2.${index + 1}`;

export interface MockGateway {
  /** The pod is named `gateway-NAME`, and its node `node-NAME`. */
  readonly name: string;
  /** Replaces NAME in the node's name. */
  readonly node?: string;
  /** The port of a real admin API, to use instead of a mock one. */
  readonly adminPort?: number;
  /** Whether its connections to and from other pods are dropped. */
  readonly isIsolated?: boolean;
  readonly namespace?: string;
  readonly release?: string;
  readonly rings?: readonly string[];
  /** `dead` and `frozen` pods are still listed as ready. An `impostor` has the labels, but no privileges. */
  readonly state?: 'dead' | 'frozen' | 'not ready' | 'pending' | 'impostor' | 'retired';
}

export interface MockSettings {
  /** The first is the current one. */
  readonly contexts?: readonly string[];
  /** Resources such as `pods/exec`, `pods in all` or `pods in NAMESPACE`. */
  readonly forbidden?: readonly string[];
  /** The objects of other resources, such as `services`. */
  readonly objects?: Readonly<Record<string, readonly object[]>>;
  /** The error of every `kubectl get`. */
  readonly failure?: string;
  /** Whether the gateways lack the leader's report. */
  readonly hasNoLeader?: boolean;
  /** By default, the Lease has just been renewed. */
  readonly leaseRenewTime?: string;
  /** If set, a login plugin prompts for it when the pods are listed. */
  readonly password?: string;
  /** Whether a proxy refuses SPDY to a user who may not use WebSockets. */
  readonly refusesSpdy?: boolean;
  /** Whether the pods have the built `ringfence` instead of a mock. */
  readonly hasRealCommand?: boolean;
}

type MockPod = ReturnType<typeof podOf>;

export interface MockCluster {
  /** The variables with which a process uses the mock kubectl. */
  readonly env: Readonly<Record<string, string>>;
  /** The gateway pods, as the API server lists them. */
  readonly pods: readonly MockPod[];
  start(args: readonly string[], env?: Record<string, string>, stdin?: 'pipe'): Running;
  run(...args: readonly string[]): Promise<Finished>;
  /** The arguments of each kubectl call so far. */
  calls(): readonly (readonly string[])[];
  stopGateways(): void;
}

export async function mockCluster(
  t: Test,
  gateways: readonly MockGateway[],
  {
    contexts = ['prod', 'staging'],
    forbidden = [],
    hasNoLeader,
    hasRealCommand = false,
    ...settings
  }: MockSettings = {},
): Promise<MockCluster> {
  const directory = t.testdir({ calls: '' });
  const reported = hasNoLeader ? [] : [...new Set(gateways.flatMap(({ rings = [] }) => rings))];
  const servers = await Promise.all(gateways.map((gateway) => serveAdmin(gateway, reported)));
  const silent = await serveAdmin({ name: 'silent', state: 'frozen' }, []);
  const stopGateways = () => {
    for (const server of [...servers, silent]) server.close().closeAllConnections();
  };
  t.teardown(stopGateways);

  const pods = gateways.map((gateway, index) => podOf(gateway, index, servers[index] as Server));
  const callsFile = join(directory, 'calls');
  const clusterFile = join(directory, 'cluster.json');
  writeFileSync(
    clusterFile,
    JSON.stringify({ contexts, pods, forbidden, callsFile, silentPort: portOf(silent), ...settings }),
  );
  const env = {
    PATH: installPrograms(directory, hasRealCommand),
    RINGFENCE_TOKEN: WRITE_TOKEN,
    MOCK_CLUSTER: clusterFile,
    KUBERNETES_SERVICE_HOST: '',
  };
  return {
    env,
    pods,
    start: (args, more, stdin) => start(args, { ...env, ...more }, PLUGIN, stdin),
    run: (...args) => start(args, env, PLUGIN).finished,
    calls: () =>
      readFileSync(callsFile, 'utf8')
        .split('\n')
        .flatMap((line) => (line === '' ? [] : [JSON.parse(line) as string[]])),
    stopGateways,
  };
}

/** Returns a directory that is the whole PATH, so that no real kubectl can run. */
function installPrograms(directory: string, hasRealCommand: boolean): string {
  const bin = join(directory, 'bin');
  mkdirSync(bin);
  symlinkSync(process.execPath, join(bin, 'node'));
  symlinkSync('/usr/bin/env', join(bin, 'env'));
  for (const name of ['kubectl', 'ringfence']) {
    const script = name === 'ringfence' && hasRealCommand ? DIST : join(import.meta.dirname, `mock-${name}.mjs`);
    writeFileSync(join(bin, name), `#!/bin/sh\nexec node '${script}' "$@"\n`, { mode: 0o755 });
  }
  return bin;
}

async function serveAdmin({ rings = [], state }: MockGateway, reported: readonly string[]): Promise<Server> {
  const server = createServer(({ url }, response) => {
    if (url === '/metrics') response.end(`ringfence_gateway_retired ${Number(state === 'retired')}\n`);
    else if (state !== 'frozen') response.end(JSON.stringify(overviewOf(rings, reported)));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return server;
}

function portOf(server: Server): number {
  return (server.address() as AddressInfo).port;
}

function podOf(gateway: MockGateway, index: number, admin: Server) {
  const { name, node = name, namespace = 'ringfence', release = 'ringfence', state, isIsolated } = gateway;
  const adminPort = state === 'frozen' ? portOf(admin) : (gateway.adminPort ?? portOf(admin));
  const securityContext = state === 'impostor' ? {} : { capabilities: { add: ['SYS_ADMIN'] } };
  return {
    metadata: { uid: name, name: `gateway-${name}`, namespace, labels: { 'app.kubernetes.io/instance': release } },
    spec: { nodeName: `node-${node}`, containers: [{ name: 'gateway', securityContext }] },
    status: {
      phase: state === 'pending' ? 'Pending' : 'Running',
      podIP: podAddress(index),
      podIPs: [{ ip: podAddress(index) }],
      conditions: [{ type: 'Ready', status: state === 'not ready' || state === 'pending' ? 'False' : 'True' }],
    },
    adminPort: state === 'dead' ? undefined : adminPort,
    isIsolated,
  };
}

/**
 * For tests of broken gateways, of `off` and of uninstalls: a Tempo-shaped ring with a client, a Serf ring, which is
 * the first to declare a member dead, and an unfenced control of each.
 */
import { join } from 'node:path';
import type { Test } from 'tap';
import { type Cluster, NODES, PATIENCE_MS, sleep, waitUntil } from './cluster.ts';
import { BUSY_NODE, GATEWAY_PODS, imageValues, install, QUICK_CLIMB, reachStage, type Version } from './gateways.ts';
import {
  addExtraPods,
  DISTRIBUTOR,
  README_IMAGE,
  removeExtraPods,
  servingScene,
  startServingRings,
  TESTED,
} from './new-pods.ts';
import { waitFor } from './ring-objects.ts';
import { deletePods, isOfRing, memberPods, RINGS } from './rings.ts';
import { scene, startRings } from './scene.ts';

const ROOT = join(import.meta.dirname, '..', '..', '..', '..');
export const VERSION: Version = { chart: join(ROOT, 'deploy', 'chart'), image: README_IMAGE };
export const VALUES = [...imageValues(README_IMAGE), BUSY_NODE, ...QUICK_CLIMB];
export const TIMEOUT = `--timeout=${PATIENCE_MS / 1_000}s`;

const SERF_RINGS = RINGS.filter(({ app }) => app === 'serf');
const SERF_SIZE = 4;
export const FENCED_RINGS = [TESTED, ...SERF_RINGS.filter(({ isFenced }) => isFenced)];
/** These pods of the Tempo-shaped rings run on node 2, and all others on node 1. */
export const EXTRA = [DISTRIBUTOR];
/** The kernel fallback must have learned the members, and seen their DSCP marks. */
const MARKS_MS = 10_000;

/** Ringfence is not installed yet. */
export async function startAllRings(t: Test): Promise<Cluster> {
  const cluster = await startServingRings(t, EXTRA);
  await startRings(cluster, SERF_SIZE, undefined, SERF_RINGS);
  return cluster;
}

/** Runs `act`, and asserts that all rings are whole, that nobody was declared dead, and that no request has failed. */
export function wholeScene(t: Test, cluster: Cluster, act: () => Promise<void>): Promise<void> {
  return servingScene(t, cluster, EXTRA, async () => {
    await scene(t, cluster, { size: SERF_SIZE, rings: SERF_RINGS, isQuiet: true }, act);
  });
}

export async function installWithHelm(cluster: Cluster): Promise<void> {
  await install(cluster, VERSION, ...QUICK_CLIMB);
}

export async function untilAllEnforced(cluster: Cluster): Promise<void> {
  for (const ring of FENCED_RINGS) await waitFor(cluster, ring, 'jsonpath={.status.stage}=enforce', 2 * PATIENCE_MS);
  await reachStage(cluster, 'enforce', FENCED_RINGS);
  await sleep(MARKS_MS);
}

/** Replaces every member on node 2, in all rings. Resolves once the new pods exist, with the names of Serf's. */
export async function replaceMembersOfNode2(cluster: Cluster): Promise<readonly string[]> {
  const serfPods = (await memberPods(cluster))
    .filter(({ name, node }) => node === 2 && SERF_RINGS.some((ring) => isOfRing(ring, name)))
    .map(({ name }) => name);
  await Promise.all([deletePods(cluster, serfPods), removeExtraPods(cluster, EXTRA)]);
  await addExtraPods(cluster, EXTRA);
  return serfPods;
}

/** Runs `kubectl ringfence`. Resolves with its exit code and all of its output. */
export async function plugin(cluster: Cluster, ...args: readonly string[]): Promise<{ code: number; output: string }> {
  const command = [process.execPath, join(ROOT, 'dist', 'kubectl-ringfence.js'), ...args];
  const text = await cluster.run('sh', '-c', '"$@" 2>&1; echo "exit $?"', 'sh', ...command);
  const [, output = '', code] = /^(.*)exit (\d+)\n$/s.exec(text) ?? [];
  return { code: Number(code), output };
}

export const inRingfence = (cluster: Cluster, ...args: readonly string[]): Promise<string> =>
  cluster.run('kubectl', '-n', 'ringfence', ...args);

/** Running gateways ignore an invalid configuration, but a new one cannot start with it. */
export async function crashLoopGateways(cluster: Cluster, nodes: readonly number[] = NODES): Promise<void> {
  await inRingfence(cluster, 'patch', 'configmap', 'ringfence', '-p', '{"data": {"ringfence.yaml": "invalid: true"}}');
  for (const node of nodes)
    await cluster.run('kubectl', 'delete', 'pod', ...GATEWAY_PODS, `--field-selector=spec.nodeName=node${node}`);
  await waitUntil('the new gateways fail', async () => {
    const table = await cluster.run('kubectl', 'get', 'pods', ...GATEWAY_PODS);
    return table.match(/Error|CrashLoop/g)?.length === nodes.length ? [] : [table];
  });
}

export function untilGatewaysGone(cluster: Cluster): Promise<void> {
  return waitUntil('the gateways are gone', async () =>
    (await cluster.run('kubectl', 'get', 'pods', ...GATEWAY_PODS, '-o=name')).split('\n').filter(Boolean),
  );
}

/** Resets the connections of all pods to the API server, except those from `spared` addresses. The kubelets keep theirs. */
export async function blockApiServer(cluster: Cluster, spared: readonly string[] = []): Promise<void> {
  const rules = [
    ...spared.map((address) => `ip saddr ${address} accept`),
    'ip saddr 10.77.1.0-10.77.2.255 tcp dport 6443 reject with tcp reset',
  ];
  const table = `table ip outage {\nchain input {\ntype filter hook input priority 0\n${rules.join('\n')}\n}\n}\n`;
  await cluster.run('sh', '-c', 'printf %s "$0" | nft -f -', `table ip outage\ndelete table ip outage\n${table}`);
}

export async function unblockApiServer(cluster: Cluster): Promise<void> {
  await cluster.run('nft', 'delete', 'table', 'ip', 'outage');
}

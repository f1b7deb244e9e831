/** Delays the process of a node's gateway, while its image is present and its pod is scheduled as usual. */
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Cluster, type NodeNumber, PATIENCE_MS } from './cluster.ts';

const DIRECTORY = 'gateway-delay';
const FILE = 'blocked';

/**
 * Adds an init container to the gateways that waits for as long as its node is blocked. A delay in the gateway's own
 * container would fail the liveness probe. Helm upgrades keep the init container.
 */
export async function makeGatewaysBlockable(cluster: Cluster): Promise<void> {
  const container = {
    name: 'delay',
    image: 'localhost/pause:1',
    command: ['sh', '-c', `trap 'exit 1' TERM; while [ -e /delay/${FILE} ]; do sleep 0.2; done`],
    volumeMounts: [{ name: 'delay', mountPath: '/delay', readOnly: true }],
  };
  const volume = { name: 'delay', hostPath: { path: `/var/lib/${DIRECTORY}`, type: 'DirectoryOrCreate' } };
  const patch = { spec: { template: { spec: { initContainers: [container], volumes: [volume] } } } };
  await cluster.run('kubectl', 'patch', '-n', 'ringfence', 'ds/ringfence', '-p', JSON.stringify(patch));
  await untilGatewaysReady(cluster);
}

export async function untilGatewaysReady(cluster: Cluster): Promise<void> {
  const timeout = `--timeout=${PATIENCE_MS / 1_000}s`;
  await cluster.run('kubectl', 'rollout', 'status', '-n', 'ringfence', 'ds/ringfence', timeout);
}

/** Keeps the node's next gateway from starting. The node may be off. */
export function blockGateway(cluster: Cluster, node: NodeNumber): void {
  const directory = join(cluster.folder(node, 'lib'), DIRECTORY);
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, FILE), '');
}

export function unblockGateway(cluster: Cluster, node: NodeNumber): void {
  rmSync(join(cluster.folder(node, 'lib'), DIRECTORY, FILE), { force: true });
}

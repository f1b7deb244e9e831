/** The GossipRing objects on real nodes, by kubectl alone. */
import type { RingStatus } from '../../../../src/modes/leader/status/status.ts';
import { type Cluster, PATIENCE_MS } from './cluster.ts';
import { NAMESPACE, type Ring } from './rings.ts';

export const ringName = ({ name, app }: Ring): string =>
  `${app === 'alertmanager' ? 'alertmanager.' : ''}${name}.${NAMESPACE}`;

const kubectl = (cluster: Cluster, verb: string, ring: Ring, ...args: readonly string[]) =>
  cluster.run('kubectl', verb, 'gossipring', '-n', NAMESPACE, ringName(ring), ...args);

export async function setSpec(cluster: Cluster, ring: Ring, spec: object): Promise<void> {
  await kubectl(cluster, 'patch', ring, '--type=merge', '-p', JSON.stringify({ spec }));
}

export async function statusOf(cluster: Cluster, ring: Ring): Promise<RingStatus> {
  return JSON.parse(await kubectl(cluster, 'get', ring, '-o', 'json')).status;
}

/** The status of every object, by the object's name. */
export async function statusesOf(cluster: Cluster): Promise<ReadonlyMap<string, RingStatus | undefined>> {
  const json = await cluster.run('kubectl', 'get', 'gossiprings', '-n', NAMESPACE, '-o', 'json');
  const { items } = JSON.parse(json) as { items: { metadata: { name: string }; status?: RingStatus }[] };
  return new Map(items.map(({ metadata, status }) => [metadata.name, status]));
}

/** `what` is as after `kubectl wait --for=`. A failure tells the object's status. */
export async function waitFor(cluster: Cluster, ring: Ring, what: string, timeoutMs = PATIENCE_MS): Promise<void> {
  const wait = (until: string) => kubectl(cluster, 'wait', ring, `--for=${until}`, `--timeout=${timeoutMs / 1_000}s`);
  await wait('create');
  await wait(what).catch(async (error: Error) => {
    throw new Error(`${error.message}\n${JSON.stringify(await statusOf(cluster, ring))}`);
  });
}

/** The rows of `kubectl get gossiprings -A`, without the two ages, CONFIRMED and AGE. */
export async function table(cluster: Cluster): Promise<readonly string[]> {
  const text = await cluster.run('kubectl', 'get', 'gossiprings', '-A');
  return text.split('\n').flatMap((line) => (line === '' ? [] : line.split(/ +/).slice(0, -2).join(' ')));
}

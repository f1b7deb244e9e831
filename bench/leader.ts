/**
 * `npm run bench:leader`: what the GossipRing objects cost in a large cluster and in one of a tenth of its size. A real gateway leads against a real API
 * server, and the other gateways are played. They do not watch the pods, which every gateway does with or without the objects. Root; run it alone.
 */
import { readFileSync } from 'node:fs';
import { get } from 'node:https';
import { text } from 'node:stream/consumers';
import { ringsPath } from '../src/inputs/kubernetes/gossip-ring.ts';
import type { ApiServer } from '../test/kubernetes/rig/api-server.ts';
import { waitUntil } from '../test/kubernetes/rig/nodes/cluster.ts';
import { NAMESPACE, type PlayedNode, startPlayedCluster } from '../test/kubernetes/rig/played-cluster.ts';
import type { KubernetesObject } from '../test/kubernetes/rig/tools.ts';
import { costOver, sleep } from './processes.ts';

const PODS_PER_NODE = 10;
const PODS_PER_RING = 100;
const MEASURED_MS = 30_000;
const ADDED_AT_ONCE = 10;

/** The requests about the Lease, the objects and Events that the API server has answered. A watch counts when it ends. */
async function requestsOf({ settings }: ApiServer): Promise<number> {
  const [ca, cert, key] = [settings.caFile, settings.certFile, settings.keyFile].map((file) =>
    readFileSync(file ?? ''),
  );
  const page = await new Promise<string>((resolve) =>
    get(`${settings.server}/metrics`, { ca, cert, key }, (answer) => resolve(text(answer))),
  );
  const rows = page.matchAll(/^apiserver_request_total\{.*resource="(?:leases|gossiprings|events)".*\} (\S+)$/gm);
  return [...rows].reduce((sum, [, count]) => sum + Number(count), 0);
}

async function measure(size: number): Promise<void> {
  const teardowns: (() => unknown)[] = [];
  try {
    const cluster = await startPlayedCluster({ teardown: (end) => void teardowns.unshift(end) });
    const { server } = cluster;
    const rings = (size * PODS_PER_NODE) / PODS_PER_RING;
    const nodes: PlayedNode[] = [];
    const ringsOf = (node: number) =>
      Array.from({ length: PODS_PER_NODE }, (_, i) => `ring${(node * PODS_PER_NODE + i) % rings}`);
    while (nodes.length < size)
      nodes.push(
        ...(await Promise.all(
          Array.from({ length: ADDED_AT_ONCE }, (_, i) => cluster.addNode(ringsOf(nodes.length + i))),
        )),
      );
    const { pid } = await cluster.startGateway();
    await waitUntil('every ring is ready', async () => {
      const { items } = (await server.call('GET', ringsPath())) as KubernetesObject;
      const ready = items.filter(({ status }: KubernetesObject) => status?.conditions[0].status === 'True');
      return ready.length === rings ? [] : [`${ready.length} of ${rings}`];
    });
    await sleep(10_000);
    const row = async (when: string, act: () => Promise<unknown>) => {
      const watched = () => nodes.reduce((sum, { watchedBytes }) => sum + watchedBytes, 0);
      const before = { requests: await requestsOf(server), bytes: watched() };
      const [{ cpu, mb }] = await Promise.all([costOver(pid, MEASURED_MS), act()]);
      const perSecond = (count: number) => (count * 1_000) / MEASURED_MS;
      const [requests, kb] = [
        perSecond((await requestsOf(server)) - before.requests),
        perSecond(watched() - before.bytes) / 1_000,
      ];
      const cells = [size, when, requests.toFixed(2), kb.toFixed(0), mb.toFixed(0), `${(cpu * 100).toFixed(1)}%`];
      process.stdout.write(`| ${cells.join(' | ')} |\n`);
    };
    await row('at rest', async () => {});
    const askedMs = Date.now();
    await row('one ring takes a step', () =>
      server.call('PATCH', `${ringsPath(NAMESPACE)}/ring0.${NAMESPACE}`, { spec: { stage: 'accept' } }),
    );
    const times = nodes.flatMap(({ stages }) => stages.get(`ring0.${NAMESPACE}`)?.atMs ?? []);
    if (times.includes(0)) throw new Error('a node has not taken the step');
    const [first, last] = [Math.min(...times), Math.max(...times)];
    process.stdout.write(
      `  Its ${times.length} nodes stepped ${first - askedMs} ms after the change, within ${last - first} ms.\n`,
    );
  } finally {
    for (const end of teardowns) await end();
  }
}

process.stdout.write(
  "| gateways | when | requests a second | kB watched a second | the leader's MB | its part of a core |\n",
);
for (const size of [50, 500]) await measure(size);

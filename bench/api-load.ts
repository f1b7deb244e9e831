/** What a starting gateway asks of a real API server, beside the last release. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import { SYSTEM_CLOCK } from '../src/base/process/clock.ts';
import { createApi } from '../src/inputs/kubernetes/api.ts';
import { waitUntil } from '../test/kubernetes/rig/nodes/cluster.ts';
import { type PlayedCluster, startPlayedCluster } from '../test/kubernetes/rig/played-cluster.ts';
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import { BUILDS, copyOf } from './builds.ts';
import { chartPod } from './chart-pod.ts';
import { sleep } from './processes.ts';
import { figure, ratio, type Section } from './section.ts';

const RING_SIZE = 100;
const CREATED_AT_ONCE = 10;
/** The gateway opens a few more watches after it has listed the members. */
const START_MS = 3_000;

export const API_LOAD: Section = {
  title: 'A gateway and a real API server',
  method: () =>
    `The members are shaped like the ingesters of Mimir's chart, in rings of ${RING_SIZE} that each have a namespace. A gateway without pods of its own starts, and a TCP proxy
counts its connections and what it downloads, with TLS. There is no Lease, so it does not lead.`,
  columns: ['gateway', RELEASED, `gateway ÷ ${RELEASED}`],
  async measure(addRow) {
    const teardowns: (() => unknown)[] = [];
    const builds = BUILDS.map(copyOf);
    try {
      const cluster = await startPlayedCluster({ teardown: (end) => void teardowns.unshift(end) }, ['Lease']);
      const compare = (name: string, of: keyof Traffic, settings = {}) =>
        addRow(name, async () => {
          const values: number[] = [];
          for (const build of builds) values.push((await startOnce(cluster, build, settings))[of]);
          const [current = Number.NaN, released = Number.NaN] = values;
          return [figure(current), figure(released), ratio(current / released)];
        });
      await addRings(cluster, 0, 12);
      await compare('MB downloaded at the start, among 1,200 members', 'mb');
      await addRings(cluster, 12, 50);
      await compare('MB downloaded at the start, among 5,000 members', 'mb');
      for (const count of [3, 20, 45]) {
        const namespaces = Array.from({ length: count }, (_, i) => `ring-${i}`);
        await compare(`connections, with ${count} \`gateway.namespaces\``, 'connections', { namespaces });
      }
    } finally {
      for (const end of teardowns) await end();
    }
  },
};

async function addRings({ server }: PlayedCluster, from: number, to: number): Promise<void> {
  const api = createApi(server.settings, SYSTEM_CLOCK);
  for (let ring = from; ring < to; ring++) {
    const namespace = `ring-${ring}`;
    const path = `/api/v1/namespaces/${namespace}`;
    await api.send('POST', '/api/v1/namespaces', { metadata: { name: namespace } });
    await api.send('POST', `${path}/serviceaccounts`, { metadata: { name: 'default' } }).catch(() => {});
    const addPod = async (number: number) => {
      const { metadata, spec, status } = chartPod(namespace, number, ring * RING_SIZE + number);
      await api.send('POST', `${path}/pods`, { metadata, spec });
      await api.send('PATCH', `${path}/pods/${metadata.name}/status`, { status });
    };
    for (let first = 0; first < RING_SIZE; first += CREATED_AT_ONCE)
      await Promise.all(Array.from({ length: CREATED_AT_ONCE }, (_, i) => addPod(first + i)));
  }
}

interface Traffic {
  readonly mb: number;
  /** Those that stay open. */
  readonly connections: number;
}

async function startOnce(cluster: PlayedCluster, { entry }: Dist, settings: object): Promise<Traffic> {
  const { hostname, port } = new URL(cluster.server.settings.server);
  let [bytes, connections] = [0, 0];
  const proxy = createServer((client) => {
    connections++;
    const server = connect(Number(port), hostname).on('data', (chunk) => (bytes += chunk.length));
    client.on('close', () => connections--);
    for (const [from, to] of [
      [client, server],
      [server, client],
    ] as const)
      from
        .on('error', () => {})
        .on('close', () => to.destroy())
        .pipe(to);
  }).listen(0, hostname);
  await once(proxy, 'listening');
  const server = `https://${hostname}:${(proxy.address() as AddressInfo).port}`;
  const gateway = await cluster.startGateway(undefined, { entry, settings, server });
  try {
    await waitUntil('the gateway has listed the pods', async () => {
      const response = await fetch(`${gateway.url}/readyz`).catch(() => undefined);
      return response?.ok ? [] : ['it is not ready'];
    });
    await sleep(START_MS);
    const mb = bytes / 1e6;
    // Idle connections are closed after 5 s.
    await sleep(2 * START_MS);
    return { mb, connections };
  } finally {
    await gateway.end('SIGKILL');
    proxy.close();
  }
}

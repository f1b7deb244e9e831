/** How long `ringfence check` takes in a large, distant cluster, beside the last release. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { answer, hashRing, type Page, ring } from '../test/commands/check/played-cluster.ts';
import { type Dist, RELEASED } from '../test/lab/dist.ts';
import { BUILDS, copyOf } from './builds.ts';
import { chartPod } from './chart-pod.ts';
import { figure, type Section } from './section.ts';

const RINGS = 10;
const RING_SIZE = 30;
const REQUEST_MS = 150;
const TIMEOUT_MS = 300_000;
/** What `kubectl api-versions` reads. */
const DISCOVERY: Readonly<Record<string, string>> = {
  '/api': '{"kind":"APIVersions","versions":["v1"]}',
  '/apis': '{"kind":"APIGroupList","apiVersion":"v1","groups":[]}',
};

export const CHECK: Section = {
  title: '`check` in a large cluster',
  method: () =>
    `A mock API server takes ${REQUEST_MS} ms for each request. The cluster has ${RINGS} healthy rings of ${RING_SIZE}, and its other pods do not gossip. The command runs through kubectl, and should exit with 0.`,
  columns: ['seconds', 'exit code', `seconds in ${RELEASED}`, `exit code in ${RELEASED}`],
  async measure(addRow) {
    const builds = BUILDS.map(copyOf);
    for (const pods of [5_000, 50_000, 80_000]) {
      await addRow(`among ${pods.toLocaleString('en-US')} pods`, async () => {
        const server = await serveCluster(pods);
        try {
          const cells: string[] = [];
          for (const build of builds) cells.push(...(await runCheck(build, server)));
          return cells;
        } finally {
          server.close().closeAllConnections();
        }
      });
    }
  },
};

function otherPod(id: number): object {
  const { metadata, spec, status } = chartPod(`team-${id % 500}`, id, id);
  const containers = spec.containers.map((one) => ({ ...one, image: 'web', args: [], ports: one.ports.slice(0, 2) }));
  const labels = { 'app.kubernetes.io/name': 'web' };
  return { metadata: { ...metadata, uid: `web-${id}`, labels }, spec: { ...spec, containers }, status };
}

async function serveCluster(size: number): Promise<Server> {
  const rings = Array.from({ length: RINGS }, (_, i) => ring(`tempo-${i}`, RING_SIZE));
  for (const pods of rings) hashRing(pods);
  const members = rings.flat();
  // Serialised in advance, so that the server takes little CPU from the command.
  const allPods = Array.from({ length: size }, (_, id) => JSON.stringify(members[id]?.object ?? otherPod(id)));
  const pageOfAllPods = (query: URLSearchParams): Page => {
    const from = Number(query.get('continue'));
    const to = from + Number(query.get('limit') ?? size);
    const metadata = { resourceVersion: '7', ...(to < size && { continue: `${to}` }) };
    return `{"metadata":${JSON.stringify(metadata)},"items":[${allPods.slice(from, to).join()}]}`;
  };
  const server = createServer((request, response) => {
    const url = new URL(request.url ?? '', 'http://api');
    const query = url.searchParams;
    const isSearch = query.get('fieldSelector') === 'status.phase=Running' && !query.has('labelSelector');
    const page = DISCOVERY[url.pathname] ?? (isSearch ? pageOfAllPods(query) : answer({ pods: members }, url));
    response.setHeader('content-type', 'application/json');
    setTimeout(() => (typeof page === 'number' ? response.writeHead(page).end() : response.end(page)), REQUEST_MS);
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

async function runCheck({ root, entry }: Dist, server: Server): Promise<readonly string[]> {
  const kubeconfig = join(root, 'kubeconfig');
  const cluster = { server: `http://127.0.0.1:${(server.address() as AddressInfo).port}` };
  writeFileSync(
    kubeconfig,
    JSON.stringify({
      'current-context': 'mock',
      clusters: [{ name: 'mock', cluster }],
      contexts: [{ name: 'mock', context: { cluster: 'mock' } }],
    }),
  );
  const env = { PATH: process.env['PATH'], HOME: root, KUBECONFIG: kubeconfig };
  const startMs = performance.now();
  const child = spawn(process.execPath, [entry, 'check'], { env, stdio: 'ignore', timeout: TIMEOUT_MS });
  const [code, signal] = await once(child, 'close');
  return [figure((performance.now() - startMs) / 1_000), `${code ?? signal}`];
}

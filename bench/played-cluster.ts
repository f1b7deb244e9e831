/**
 * `played-cluster.ts PORT MEMBERS LOCAL_PODS`: plays the API server of a cluster with so many member pods, in rings of 100 that each have a namespace. LOCAL_PODS is
 * a JSON list of further pods. After a request for /roll, one pod of a ring on other nodes is replaced every two seconds. Prints "up" once it listens.
 */
import { createServer, type ServerResponse } from 'node:http';
import { podManifest } from '../test/lab/gateway.ts';

const RING_SIZE = 100;
const ROLL_MS = 2_000;

const [port, members, localPods = '[]'] = process.argv.slice(2);
let version = 1;
let created = 0;

function createPod(number: number): object {
  const [ring, id] = [`ring-${Math.floor(number / RING_SIZE)}`, created++];
  const { metadata, spec } = podManifest(`${ring}-ingester-${number % RING_SIZE}`, ring, `node-${number % 500}`);
  return {
    metadata: { ...metadata, uid: `pod-${id}`, namespace: ring, resourceVersion: `${++version}` },
    spec,
    status: { phase: 'Running', podIP: `10.200.${id >> 8}.${id & 255}` },
  };
}

const local: object[] = JSON.parse(localPods);
const pods = [...Array.from({ length: Number(members) - local.length }, (_, i) => createPod(i)), ...local];
const watchers = new Set<ServerResponse>();

function replacePod(): void {
  const number = created % RING_SIZE;
  const [former] = pods.splice(number, 1, createPod(number));
  const events = [
    { type: 'DELETED', object: former },
    { type: 'ADDED', object: pods[number] },
  ];
  for (const watcher of watchers) watcher.write(events.map((event) => `${JSON.stringify(event)}\n`).join(''));
}

createServer((request, response) => {
  const { pathname, searchParams: query } = new URL(request.url ?? '', 'http://api');
  const wantsMembers = pathname.endsWith('/pods') && query.get('labelSelector')?.endsWith('part-of=memberlist');
  if (pathname === '/roll') setInterval(replacePod, ROLL_MS);
  if (query.get('watch') === 'true') {
    response.flushHeaders();
    if (wantsMembers) watchers.add(response.on('close', () => watchers.delete(response)));
    return;
  }
  const [all, from] = [wantsMembers ? pods : [], Number(query.get('continue'))];
  const to = from + Number(query.get('limit') ?? all.length);
  const metadata = { resourceVersion: `${version}`, ...(to < all.length && { continue: `${to}` }) };
  response.end(JSON.stringify({ metadata, items: all.slice(from, to) }));
}).listen(Number(port), '127.0.0.1', () => process.stdout.write('up\n'));

/**
 * What `/metrics` and the routes that only read answer at a gateway with two serf rings, while the rings are apart and once they have merged, against the records in
 * test/snapshots/gateway-record. A refactoring must leave them unchanged. `npm run snapshots` does not run long tests, so
 * update them with `UPDATE_SNAPSHOTS=1 npm run ci:long -- gateway-record`.
 *
 * A record is the sorted set of an answer's values with their paths. Times, and numbers that depend on timing, are masked.
 */
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { type Agent, startRing } from '../interop/serf-agents.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { sleep, until } from '../netns/transparent-kit.ts';
import { matchesSnapshot } from '../snapshot.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);
const ADMIN = 'http://127.0.0.1:9746';
const JSON_ROUTES = ['status', 'overview', 'peers', 'members', 'adoption', 'rejections'].map(
  (name) => `/api/v1/${name}`,
);
const TEXT_ROUTES = ['/', '/healthz', '/startupz', '/readyz'];
/** Long enough for every fence to have asked every member, and to have read a push/pull. */
const SETTLE_MS = 40_000;

/** Numbers at these paths, and the values of these metrics, count pods, members, fences or findings. */
const EXACT_PATH =
  /(\.pods\.\w+|\.(members|mergeAlarms|mergeWarnings)\.total|\.againstTotal|\.belonging\.\w+|\.proxyPort)$/;
const EXACT_METRIC = /^ringfence_(stage|members|members_belonging|merge_alarms?|gateway_pods|ready_to_advance)\b/;

/** Lists of recent traffic, which serf sends at random. Only their keys are recorded. */
const RANDOM_LIST = /(rejections|(?<!signals\[\w+\]\.)peers)(\.rows)?$/;
/** Sentences that name whichever member or fence came first. */
const RANDOM_NAMES = /(notes\[\]|findings\[\]\.(text|subject)|facts\[Fences\]\.value)$/;

/** A foreign member is introduced by gossip or by a push/pull, whichever comes first. */
const RANDOM_VALUE = /\.broughtBy\.(answer|direction|kind|message)$/;
/** Present only if a fence happened to delay a frame. */
const RANDOM_KEY = /\.view\.lastInterference$/;
const INTRODUCTION = /an? (?:alive message|push\/pull(?: \w+)?) from (\S+) \(\w+ \w+,/g;

/** Keeps addresses and the names of members. The age of an answer is dropped, because it is told only once the answer is old. */
const masked = (text: string) =>
  text
    .replace(/ \(reported \d+ s ago\)|, reported \d+ s ago/g, '')
    .replace(INTRODUCTION, 'MESSAGE from $1 (FRAME,')
    .replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, 'TIME')
    .replace(/(\b10\.77\.0\.\d+|\bfd77::[\da-f]+|\b[rb]\d\b|:7946\b)|\d+(?:[.,]\d+)*/g, (_, kept) => kept ?? '#');

/** An entry of a list is known by its name, where it has one, and never by its place. */
function linesOf(value: unknown, path: string): readonly string[] {
  if (Array.isArray(value)) {
    if (RANDOM_LIST.test(path)) return value.flatMap((entry) => Object.keys(entry).map((key) => `${path}[].${key}`));
    const nameOf = (entry: Record<string, unknown> | null) =>
      entry?.['name'] ?? entry?.['cluster'] ?? entry?.['address'] ?? '';
    return value.length === 0
      ? [`${path} = []`]
      : value.flatMap((entry) => linesOf(entry, `${path}[${nameOf(entry)}]`));
  }
  if (typeof value === 'object' && value !== null) {
    return Object.entries(value).flatMap(([key, inner]) => linesOf(inner, `${path}.${key}`));
  }
  if (RANDOM_KEY.test(path)) return [];
  if (RANDOM_VALUE.test(path)) return [path];
  const text = EXACT_PATH.test(path) ? `${value}` : masked(JSON.stringify(value));
  return [`${path} = ${RANDOM_NAMES.test(path) ? text.replace(/\d+/g, '#') : text}`];
}

function metricLine(line: string): string {
  if (line.startsWith('#') || EXACT_METRIC.test(line)) return line;
  return line.replace(/ \S+$/, ' #').replace(/(version|node)="[^"]*"/g, '$1="#"');
}

async function recordOf(node: Host): Promise<readonly string[]> {
  const get = (path: string) => fetchIn(node, `${ADMIN}${path}`);
  const lines = (await get('/metrics')).split('\n').filter(Boolean).map(metricLine);
  for (const path of JSON_ROUTES) lines.push(...linesOf(JSON.parse(await get(path)), `${path} `));
  for (const path of TEXT_ROUTES) lines.push(`${path} = ${JSON.stringify(await get(path))}`);
  return [...new Set(lines)].sort();
}

async function compare(t: Test, name: string, node: Host): Promise<void> {
  await sleep(SETTLE_MS);
  matchesSnapshot(t, `gateway-record/${name}`, `${(await recordOf(node)).join('\n')}\n`);
}

t.setTimeout(10 * SETTLE_MS);

t.test('a gateway with two rings', { skip }, async (t) => {
  const lab = createLab({ name: 'record' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = ['r1', 'r2', 'b1', 'b2'].map((name) => lab.addHost(name));
  const node = lab.addHost('node');
  // The kernel path adds notes and metrics, and the long tests also run with its default changed.
  const settings = { stage: 'observe', limits: { probeInterval: '2s' }, transparent: { kernelPath: false } };
  const gateway = await startGateway(node, dist, settings);
  await gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: host.name < 'r' ? 'blue' : 'red' })));
  await until(
    'a fence for each pod',
    async () => ((await gateway.get('/api/v1/status')) as Status).fences.length === 4,
  );
  const [red, blue] = await Promise.all([
    startRing(lab, hosts.slice(0, 2), 'ipv4'),
    startRing(lab, hosts.slice(2), 'ipv4'),
  ]);
  await compare(t, 'apart', node);
  t.equal((await (blue[1] as Agent).join(red[0] as Agent)).ok, true);
  await compare(t, 'merged', node);
});

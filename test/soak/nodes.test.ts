/** An hour on real nodes at `enforce`: pods come and go, a stranger knocks, and the page is open. SOAK_MINUTES sets another length. */
import { once } from 'node:events';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import t, { type Test } from 'tap';
import { type Cluster, NODES, type Pod, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes, requireTools } from '../lab/tools.ts';
import { launch, visit } from '../report/page/browser.ts';
import { countFrames, type Frames, type Usage, usageOf } from './gauges.ts';

const skip = requireNodes() || requireTools(['chromium', 'busybox']);
const SOAK_MS = 60_000 * Number(process.env['SOAK_MINUTES'] ?? 60);
const SIZE = 4;
/** In each round one pod of every ring is replaced. */
const ROUND_MS = 20_000;
/** By how much the last quarter's memory may exceed the second quarter's. In the first one, code is still being compiled and tables fill. */
const MEMORY_GROWTH_MAX = 1.1;
/** Connections that are open by chance. A leak of one descriptor for each pod would make some 180 in an hour. */
const DESCRIPTORS_SLACK = 10;
/** The two counts of the ring's own frames are read one after the other, while gossip goes on. */
const FRAMES_SLACK = 30;

t.test('a soak on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, ...gateways.QUICK_CLIMB, 'gateway.stage=auto');
  await gateways.reachStage(cluster, 'enforce');

  const watched = (await rings.memberPods(cluster)).find(({ name }) => name === 'serf-0') as Pod;
  const gateway = (await gatewayPods(cluster)).find(({ node }) => node === watched.node) as Pod;
  const browser = await launch();
  t.teardown(() => browser.close());
  const page = await visit(t, browser, await forward(t, cluster, gateway));
  const tally = await countFrames(cluster, watched);
  const readBoth = async () => ({ fence: await fenceCounts(cluster, watched), kernel: await tally() });
  const before = await readBoth();
  const stranger = cluster.start(process.execPath, join(import.meta.dirname, 'stranger.cjs'), watched.address);

  const rounds: Usage[][] = [];
  for (const endMs = Date.now() + SOAK_MS; Date.now() < endMs && t.passing(); ) {
    const pause = sleep(ROUND_MS);
    const replaced = rings.RINGS.map(({ name }) => `${name}-${1 + (rounds.length % (SIZE - 1))}`);
    await t.test(`round ${rounds.length + 1}`, async (t) => {
      await scene(t, cluster, { size: SIZE, isQuiet: true }, async () => {
        await rings.deletePods(cluster, replaced);
        await gateways.reachStage(cluster, 'enforce');
        await pause;
      });
    });
    rounds.push(await Promise.all(NODES.map((node) => usageOf(cluster, node))));
  }
  stranger.stdin.end();
  await once(stranger, 'exit');
  await sleep(ROUND_MS);

  const after = await readBoth();
  const since = (who: 'fence' | 'kernel', what: keyof Frames) => after[who][what] - before[who][what];
  const counts = (what: keyof Frames) => `${since('fence', what)} by the fence, ${since('kernel', what)} by the kernel`;
  const { unread } = after.fence;
  t.comment(`NOTE: ${rounds.length} rounds; foreign frames: ${counts('foreign')}`);
  t.comment(`NOTE: own frames: ${counts('own')}; ${unread} passed unread while the fence was late`);
  t.ok(since('kernel', 'foreign') > SOAK_MS / 100, 'the stranger has knocked');
  t.equal(since('fence', 'foreign'), since('kernel', 'foreign'), 'every foreign frame is counted');
  t.ok(Math.abs(since('fence', 'own') - since('kernel', 'own')) <= FRAMES_SLACK + unread, "so are the ring's own");
  for (const [i, node] of NODES.entries())
    endsFlat(
      t,
      `node ${node}`,
      rounds.map((usages) => usages[i] as Usage),
    );
  const restarts = 'jsonpath={.items[*].status.containerStatuses[*].restartCount}';
  t.equal(await cluster.run('kubectl', 'get', 'pods', '-n', 'ringfence', '-o', restarts), '0 0', 'no gateway ended');
  await page.sees('body', /stranger-\d+/);
  await page.audit('soak');
});

const gatewayPods = (cluster: Cluster) => cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');

async function fenceCounts(cluster: Cluster, pod: Pod): Promise<Frames & { unread: number }> {
  const fence = (await gateways.fences(cluster)).find(({ name }) => name.endsWith(`/${pod.name}`));
  if (fence === undefined) throw new Error(`${pod.name} has no fence`);
  const passed = Object.values(fence.frames).reduce((sum, { pass }) => sum + pass, 0);
  // Here only the app sends frames without a label. The fence rejects those for the address of a deleted pod (`peer_changed`).
  const own = passed + fence.frames.none.reject;
  return { foreign: fence.rejected.label_foreign ?? 0, own, unread: fence.away?.passed ?? 0 };
}

function endsFlat(t: Test, who: string, samples: readonly Usage[]): void {
  const inQuarters = (what: keyof Usage) =>
    [0, 1, 2, 3].map((i) => {
      const quarter = samples.filter((_, at) => Math.floor((4 * at) / samples.length) === i);
      return quarter.map((usage) => usage[what]).sort((a, b) => a - b)[quarter.length >> 1] as number;
    });
  const bounds: Record<keyof Usage, (earlier: number) => number> = {
    ownMiB: (earlier) => earlier * MEMORY_GROWTH_MAX,
    descriptors: (earlier) => earlier + DESCRIPTORS_SLACK,
    namespaces: (earlier) => earlier,
    threads: (earlier) => earlier,
  };
  for (const what of Object.keys(bounds) as (keyof Usage)[]) {
    const medians = inQuarters(what);
    const peak = Math.max(...samples.map((usage) => usage[what]));
    t.comment(`NOTE: ${who}, ${what}: medians of the quarters ${medians.join(', ')}; peak ${peak}`);
    const [, second = 0, , last = 0] = medians;
    t.ok(last > 0 && last <= bounds[what](second), `${what} on ${who} end flat`);
  }
}

/** Serves a gateway's page on loopback, as `kubectl port-forward` does. Resolves with its URL. */
async function forward(t: Test, cluster: Cluster, { address }: Pod): Promise<string> {
  const server = createServer((socket) => {
    const { stdin, stdout } = cluster.start('busybox', 'nc', address, '9746');
    pipeline(socket, stdin, () => {});
    pipeline(stdout, socket, () => {});
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  return `http://127.0.0.1:${(server.address() as { port: number }).port}/`;
}

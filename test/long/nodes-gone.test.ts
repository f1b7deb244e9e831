/** The gateways' namespace is deleted at `enforce`. `ringfence check` says so, and the removal that it prints runs word for word. */
import t from 'tap';
import { DIST } from '../commands/cli/fence-process.ts';
import { type Cluster, NODES, PATIENCE_MS, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, setSpec, statusesOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, prepareRings } from '../kubernetes/rig/nodes/rings.ts';
import { resizeRings, scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireNodes();
const SIZE = 4;
/** Longer than serf and dskit need to give up a silent member. */
const WATCH_MS = 30_000;

/** What the check prints. These rings set no label, so its exit code is never 0. */
async function check(cluster: Cluster): Promise<{ gone: readonly string[]; removal: string | undefined }> {
  const output = await cluster.run('sh', '-c', '"$@" || [ $? -gt 1 ]', 'sh', process.execPath, DIST, 'check');
  return {
    gone: [...(output.match(/(?<=^GATEWAYS GONE +)\S+/gm) ?? [])].sort(),
    removal: /^sh -eu .*/ms.exec(output)?.[0],
  };
}

const QUIET = { gone: [], removal: undefined };

/** The removal's own pods may end while the namespaces are read. */
async function countRuleTables(cluster: Cluster): Promise<number> {
  const list = 'for pod in /run/netns/*; do nsenter --net=$pod nft list tables || { sleep 1; [ ! -e $pod ]; }; done';
  const tables = await Promise.all(NODES.map((node) => cluster.onNode(node, 'sh', '-ec', list)));
  return tables.join('').match(/ringfence/g)?.length ?? 0;
}

t.test('gateways that are gone', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, gateways.MANUAL, ...gateways.QUICK_CLIMB);
  for (const ring of FENCED) {
    await waitFor(cluster, ring, `jsonpath={.status.fenced}=${SIZE}`);
    await setSpec(cluster, ring, { stage: 'enforce' });
  }
  for (const ring of FENCED) await waitFor(cluster, ring, 'jsonpath={.status.stage}=enforce');
  t.strictSame(await check(cluster), QUIET, 'the check is quiet while the gateways run');

  await t.test('the namespace is deleted, and the rules stay', async (t) => {
    await scene(t, cluster, { size: SIZE }, async () => {
      await cluster.run('kubectl', 'delete', 'namespace', 'ringfence', `--timeout=${PATIENCE_MS / 1_000}s`);
      await cluster.run('kubectl', 'delete', 'priorityclasses', '-l', 'app.kubernetes.io/name=ringfence');
    });
    t.ok((await countRuleTables(cluster)) >= SIZE * FENCED.length);
  });

  await t.test('the check names the rings, and its commands open them', async (t) => {
    await scene(t, cluster, { size: SIZE }, async () => {
      const { gone, removal = '' } = await check(cluster);
      t.strictSame(gone, FENCED.map(ringName).sort());
      const output = await cluster.run('env', '-C', t.testdir(), 'sh', '-c', removal);
      t.comment(output);
      matches(t, output, /^The rules are removed/m);
      await sleep(WATCH_MS);
    });
    t.equal(await countRuleTables(cluster), 0, 'no pod has kernel rules any more');
    const verdicts = [...(await statusesOf(cluster)).values()].map((status) => status?.verdict);
    t.strictSame(
      verdicts,
      FENCED.map(() => undefined),
      'the objects stay, without a verdict',
    );
    t.strictSame(await check(cluster), QUIET);
  });
  if (!t.passing()) return;

  await t.test('a new member joins each ring', (t) =>
    scene(t, cluster, { size: SIZE + 1 }, () => resizeRings(cluster, SIZE + 1)),
  );

  await t.test('the chart can be installed again, and its uninstall leaves the check quiet', async (t) => {
    await scene(t, cluster, { size: SIZE + 1 }, async () => {
      for (const ring of FENCED) await setSpec(cluster, ring, { stage: 'accept' });
      await gateways.createNamespace(cluster);
      await gateways.install(cluster, version, gateways.MANUAL, ...gateways.QUICK_CLIMB);
      for (const ring of FENCED) await waitFor(cluster, ring, 'jsonpath={.status.stage}=accept');
      await gateways.helm(cluster, 'uninstall');
    });
    t.strictSame(await check(cluster), QUIET);
  });
});

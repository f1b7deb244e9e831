/** docs/kubernetes.md on real nodes beside running rings. */
import t, { type Test } from 'tap';
import { requireNodes } from '../../../lab/tools.ts';
import { type Cluster, NODES, type Pod, sleep, startCluster, waitUntil } from './cluster.ts';
import * as gateways from './gateways.ts';
import * as rings from './rings.ts';
import { resizeRings, scene, startRings } from './scene.ts';

const skip = requireNodes();
const SIZE = 4;
/** One pod of each ring has crashed. */
const SMALLER = SIZE - 1;
/** Longer than serf needs to give up a silent member, and than dskit needs to suspect one. */
const WATCH_MS = 10_000;

t.test('two fenced rings and two control rings on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const today = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await t.test('the manual', (t) =>
    inTurn(t, {
      install: (t) => install(t, cluster, today),
      'climb to enforce': (t) => climb(t, cluster, today),
      'recycled addresses': (t) => recycleAddresses(t, cluster),
      uninstall: (t) => uninstall(t, cluster),
    }),
  );
});

/** Each scene builds on the one before, so the first failure ends them. */
async function inTurn(t: Test, scenes: Readonly<Record<string, (t: Test) => Promise<unknown>>>): Promise<void> {
  for (const [name, play] of Object.entries(scenes)) if (t.passing()) await t.test(name, play);
}

async function install(t: Test, cluster: Cluster, version: gateways.Version): Promise<void> {
  const containers = 'jsonpath={.items[*].status.containerStatuses[*].containerID}';
  const running = () => cluster.run('kubectl', 'get', 'pods', '-n', rings.NAMESPACE, '-o', containers);
  const before = await running();
  await scene(t, cluster, { size: SIZE }, async () => {
    await gateways.install(cluster, version);
    const plan = await gateways.ringfence(cluster, 'gateway', '--dry-run', '-c', '/etc/ringfence/ringfence.yaml');
    const status = await gateways.ringfence(cluster, 'status');
    for (const { name } of rings.FENCED) {
      const ring = `${name}.${rings.NAMESPACE}`;
      t.ok(plan.includes(ring), `the dry run names ${ring}`, { plan });
      t.ok(status.includes(ring), `the status names ${ring}`, { status });
    }
    await gateways.reachStage(cluster, 'observe');
    await sleep(WATCH_MS);
  });
  t.equal(await running(), before, 'no member was restarted');
}

function climb(t: Test, cluster: Cluster, { chart }: gateways.Version): Promise<unknown> {
  return scene(t, cluster, { size: SIZE }, async () => {
    const values = gateways.set(['gateway.stage=auto', ...gateways.QUICK_CLIMB]);
    await gateways.helm(cluster, 'upgrade', chart, '--reuse-values', ...values);
    await gateways.untilReplaced(cluster);
    await gateways.reachStage(cluster, 'enforce');
  });
}

/** A pod of each ring crashes. A foreign member of the same app gets its address, which the ring still dials, and dials the ring too. */
async function recycleAddresses(t: Test, cluster: Cluster): Promise<void> {
  const podOf = async (name: string) => (await rings.memberPods(cluster)).find((pod) => pod.name === name);
  const heirOf = ({ name, app }: rings.Ring): rings.Ring => ({ name: `heir-of-${name}`, app, isFenced: false });
  await scene(t, cluster, { size: SMALLER }, async () => {
    const before = await rings.memberPods(cluster);
    await resizeRings(cluster, SMALLER);
    await rings.untilPods(cluster, SMALLER * rings.RINGS.length);
    for (const ring of rings.RINGS) {
      const { address, node } = before.find(({ name }) => name === `${ring.name}-${SMALLER}`) as Pod;
      const heir = `${heirOf(ring).name}-0`;
      await cluster.chooseNextAddress(address);
      await rings.applyRing(cluster, heirOf(ring), 1, { joins: ring, node });
      await waitUntil(`${heir} runs`, async () => ((await podOf(heir)) === undefined ? ['it is not ready'] : []));
      t.equal((await podOf(heir))?.address, address, `${heir} has the address of the crashed pod`);
    }
    await sleep(WATCH_MS);
    for (const ring of rings.RINGS) {
      const heir = (await podOf(`${heirOf(ring).name}-0`)) as Pod;
      const met = async () =>
        (await rings.viewOf(cluster, ring, heir)).known.filter((one) => rings.isOfRing(ring, one));
      if (ring.isFenced) t.strictSame(await met(), [], `${heir.name} has learned nothing of ${ring.name}`);
      else await waitUntil(`without fences ${heir.name} merges`, async () => ((await met()).length > 0 ? [] : ['no']));
    }
  });
  for (const ring of rings.RINGS) await rings.applyRing(cluster, heirOf(ring), 0);
  await rings.untilPods(cluster, SMALLER * rings.RINGS.length);
}

async function uninstall(t: Test, cluster: Cluster): Promise<void> {
  const podsWithRules = async () => {
    const list = 'for pod in /run/netns/*; do nsenter --net=$pod nft list tables; done';
    const tables = await Promise.all(NODES.map((node) => cluster.onNode(node, 'sh', '-ec', list)));
    return tables.join('').match(/ringfence/g)?.length ?? 0;
  };
  t.ok((await podsWithRules()) >= SMALLER * rings.FENCED.length, 'the fenced pods have kernel rules');
  await scene(t, cluster, { size: SMALLER }, async () => {
    await gateways.helm(cluster, 'uninstall');
    await sleep(WATCH_MS);
  });
  t.equal(await podsWithRules(), 0, 'no pod has kernel rules any more');
}

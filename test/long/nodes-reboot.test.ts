/** Pods that start before their fence: after a power cut of their node, and many at once. REBOOTS sets how many there are at each stage, and COMMIT tests another commit than the checkout. */
import t, { type Test } from 'tap';
import type { Stage } from '../../src/core/policy/stage.ts';
import { type Cluster, type NodeNumber, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { isOfRing, memberPods, prepareRings, RINGS, untilPods } from '../kubernetes/rig/nodes/rings.ts';
import { resizeRings, scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const REBOOTS = Number(process.env['REBOOTS'] ?? 2);
const SIZE = 4;
const FEW = 2;
const MANY = 10;
const WHOLE_WITHIN_MS = 60_000;
const rebooted = new Set<NodeNumber>();

t.test('pods that start before their fence', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster, process.env['COMMIT']);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, gateways.MANUAL, gateways.WITHOUT_WAIT, ...gateways.QUICK_CLIMB);
  for (const stage of ['accept', 'enforce'] as const) {
    await t.test(`at ${stage}`, async (t) => {
      await gateways.upgrade(cluster, version, `gateway.stage=${stage === 'enforce' ? 'auto' : stage}`);
      await gateways.reachStage(cluster, stage);
      // A ring that a failure has left split or merged would fail every later scene.
      for (let i = 1; i <= REBOOTS && t.passing(); i++)
        await t.test(`reboot ${i} at ${stage}`, (t) => reboot(t, cluster, i, stage));
    });
    if (!t.passing()) return;
  }
  await t.test(`from ${FEW} to ${MANY} pods at once, at enforce`, (t) => grow(t, cluster));
});

async function grow(t: Test, cluster: Cluster): Promise<void> {
  await scene(t, cluster, { size: FEW, rebooted }, async () => {
    await resizeRings(cluster, FEW);
    await untilPods(cluster, FEW * RINGS.length);
  });
  await scene(t, cluster, { size: MANY, withinMs: WHOLE_WITHIN_MS, rebooted }, async () => {
    await resizeRings(cluster, MANY);
    await untilPods(cluster, MANY * RINGS.length);
    await gateways.reachStage(cluster, 'enforce');
  });
}

/** The nodes take turns. A node hands out its addresses anew after a boot, in the order in which its pods happen to start. */
async function reboot(t: Test, cluster: Cluster, turn: number, stage: Stage): Promise<void> {
  const node = turn % 2 === 1 ? 1 : 2;
  rebooted.add(node);
  const before = await memberPods(cluster);
  // The rings are judged at the end of the minute: right after the boot they can look whole while foreigners are still on their way.
  await scene(t, cluster, { size: SIZE, withinMs: 0, rebooted }, async () => {
    await cluster.cutPower(node);
    await cluster.boot(node);
    await sleep(WHOLE_WITHIN_MS);
  });
  await gateways.reachStage(cluster, stage);
  const ringOf = (pod: string | undefined) => RINGS.find((ring) => isOfRing(ring, pod ?? ''));
  const moved = (await memberPods(cluster)).filter(({ name, address }) => {
    const former = ringOf(before.find((pod) => pod.address === address)?.name);
    return former !== undefined && former !== ringOf(name);
  });
  const repairs = await repairsOn(cluster, node);
  t.comment(`NOTE: ${t.name}: ${moved.length} pods got an address that another ring had; ${repairs}`);
}

/** What the new gateway of a rebooted node has logged, which shows whether the reboot put it to the test. */
async function repairsOn(cluster: Cluster, node: NodeNumber): Promise<string> {
  const pods = await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
  const name = pods.find((pod) => pod.node === node)?.name ?? '';
  const log = await cluster.run('kubectl', 'logs', '-n', 'ringfence', name);
  const count = (words: string) => log.split(words).length - 1;
  return `${count('listed members of another ring')} apps had met one, and ${count('retried a join')} joins were retried`;
}

/** `ringfence stage --fleet` on real nodes during an upgrade from 0.1.0, in a cluster that has both, and during the rollback. */
import t, { type Test } from 'tap';
import {
  type Cluster,
  type NodeNumber,
  type Pod,
  sleep,
  startCluster,
  waitUntil,
} from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { statusOf } from '../kubernetes/rig/nodes/ring-objects.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { leaderAndOther, leaderName, missEmergencyCommand, stageAt } from '../kubernetes/rig/nodes/stage-commands.ts';
import { RELEASE_0_1 } from '../lab/dist.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const SIZE = 4;
/** The configured stage. Only a gateway that has followed the emergency command gets from there to `observe`. */
const GOAL = 'label';
/** Two rounds of the leader, and longer than the first step up has to stay safe. */
const WATCH_MS = 12_000;

t.test('stage commands across releases', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const today = await gateways.loadVersion(t, cluster);
  const released = await gateways.loadVersion(t, cluster, RELEASE_0_1);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  const scenes: Record<string, (t: Test) => Promise<void>> = {
    async 'a step down outlives the upgrade'(t) {
      await gateways.install(cluster, released, `gateway.stage=${GOAL}`, ...gateways.QUICK_CLIMB);
      await gateways.reachStage(cluster, GOAL);
      const [leader] = await leaderAndOther(cluster);
      for (const ring of rings.FENCED) await stageAt(cluster, leader, ring, 'observe', '--fleet', '--force');
      await gateways.upgrade(cluster, today);
      await expectHeld(t, cluster);
    },
    async 'this release leads a gateway of 0.1.0'(t) {
      await replaceGateway(cluster, 2, released);
      await commandFromBothNodes(t, cluster);
    },
    async '0.1.0 leads a gateway of this one'(t) {
      await replaceGateway(cluster, 1, today);
      await commandFromBothNodes(t, cluster);
    },
    async 'a step down outlives the rollback'(t) {
      await replaceGateway(cluster, 1, released);
      await expectHeld(t, cluster);
      await withdraw(cluster, await gatewayOn(cluster, 1));
    },
  };
  for (const [name, play] of Object.entries(scenes))
    if (t.passing()) await t.test(name, (t) => scene(t, cluster, { size: SIZE }, () => play(t)));
});

async function gatewayOn(cluster: Cluster, node: NodeNumber): Promise<Pod> {
  return (await leaderAndOther(cluster)).find((pod) => pod.node === node) as Pod;
}

/** Gives one node a new gateway of `version`. The other node's gateway then leads. */
async function replaceGateway(cluster: Cluster, node: NodeNumber, { image }: gateways.Version): Promise<void> {
  const kubectl = (...args: string[]) => cluster.run('kubectl', '-n', 'ringfence', ...args);
  const patch = [
    { op: 'replace', path: '/spec/updateStrategy', value: { type: 'OnDelete' } },
    { op: 'replace', path: '/spec/template/spec/containers/0/image', value: image },
  ];
  const other = await gatewayOn(cluster, node === 1 ? 2 : 1);
  await kubectl('patch', 'ds/ringfence', '--type=json', '-p', JSON.stringify(patch));
  await kubectl('delete', 'pod', (await gatewayOn(cluster, node)).name);
  await waitUntil('the other gateway leads', async () =>
    [await leaderName(cluster)].filter((name) => name !== other.name),
  );
  await gateways.reachStage(cluster, 'observe');
}

/** Each gateway withdraws the last step down, and then gives an emergency command that the other one misses. */
async function commandFromBothNodes(t: Test, cluster: Cluster): Promise<void> {
  const [leader, other] = await leaderAndOther(cluster);
  for (const [asked, late] of [
    [leader, other],
    [other, leader],
  ] as const) {
    await withdraw(cluster, asked);
    const outputs = await missEmergencyCommand(cluster, asked, late);
    t.ok(
      // 0.1.0 prints the second form.
      outputs.every((text) => /FAILED|NOT OPENED/.test(text)),
      `node ${late.node} has missed the command`,
      { outputs },
    );
    await expectHeld(t, cluster);
  }
}

async function withdraw(cluster: Cluster, gateway: Pod): Promise<void> {
  for (const ring of rings.FENCED)
    await waitUntil('the step up is taken', () => stageAt(cluster, gateway, ring, 'accept', '--fleet').then(() => []));
  await gateways.reachStage(cluster, GOAL);
}

async function expectHeld(t: Test, cluster: Cluster): Promise<void> {
  await gateways.reachStage(cluster, 'observe');
  await sleep(WATCH_MS);
  const stages = (await gateways.fences(cluster)).map(({ stage }) => stage);
  t.strictSame(stages, Array(SIZE * rings.FENCED.length).fill('observe'), 'the rings stay at observe');
  for (const ring of rings.FENCED) {
    const heldAt = async () => (await statusOf(cluster, ring)).heldAt;
    await waitUntil('the GossipRing shows the step down', async () => ((await heldAt()) === 'observe' ? [] : ['no']));
  }
}

/** A ring walks to its goal as a whole on real nodes, also where a node learns of it late. COMMIT names a commit to run in place of the checkout, and SCENES a pattern of the scenes' names. */
import t, { type Test } from 'tap';
import {
  type Cluster,
  NODES,
  type NodeNumber,
  type Pod,
  sleep,
  startCluster,
  waitUntil,
} from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { setSpec, statusOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { resizeRings, scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { leaderAndOther, missEmergencyCommand, stageAt } from '../kubernetes/rig/nodes/stage-commands.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const SIZE = 4;
const WHOLE = { size: SIZE };
const [SERF] = rings.FENCED as [rings.Ring];
const LATE_MS = 90_000;
/** Longer than serf needs to give up a silent member, and than two rounds of the leader. */
const WATCH_MS = 15_000;

t.test('the goal of a ring on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster, process.env['COMMIT']);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await scene(t, cluster, WHOLE, async () => {
    await gateways.install(cluster, version, 'gateway.stage=enforce', ...gateways.QUICK_CLIMB);
    await gateways.reachStage(cluster, 'enforce');
  });
  const scenes: Record<string, (t: Test) => Promise<unknown>> = {
    'the running rings have climbed, and a new one starts at the written stage': (t) => birth(t, cluster),
    'a step by hand at one gateway': (t) => stepByHand(t, cluster),
    'a gateway misses the emergency command': (t) => missOpening(t, cluster, true),
    'a gateway misses it without the API server': (t) => missOpening(t, cluster, false),
    'the values reach one node 90 s late': (t) => lowerByValues(t, cluster, version),
    'scaled to zero and back': (t) => scaleToZero(t, cluster),
  };
  for (const [name, play] of Object.entries(scenes))
    if (t.passing() && RegExp(process.env['SCENES'] ?? '').test(name)) await t.test(name, play);
});

async function goalOf(cluster: Cluster, ring: rings.Ring): Promise<string> {
  const { stages, goal, goalSource } = await statusOf(cluster, ring);
  return `at ${stages}, goal ${goal} by ${goalSource}`;
}

const untilGoal = (cluster: Cluster, ring: rings.Ring, wanted: string) =>
  waitUntil(`${ring.name} is ${wanted}`, async () => [await goalOf(cluster, ring)].filter((found) => found !== wanted));

/** `output` cuts the kubelet off from the API server, and `forward` the pods. Resolves with what ends that. */
async function cutApi(cluster: Cluster, nodes: readonly NodeNumber[], hook: 'output' | 'forward') {
  const nft = (rule: string) => Promise.all(nodes.map((node) => cluster.onNode(node, 'nft', rule)));
  await nft(
    `add table inet cut; add chain inet cut api { type filter hook ${hook} priority 0; }; add rule inet cut api tcp dport 6443 reject with tcp reset`,
  );
  return () => nft('delete table inet cut');
}

/** The stages that the fences of the ring have logged since a time. */
async function stagesEntered(cluster: Cluster, ring: rings.Ring, sinceMs = 0): Promise<readonly unknown[]> {
  const lines = (await gateways.logLines(cluster)).filter(
    ({ fence, time }) => Date.parse(time) >= sinceMs && rings.isOfRing(ring, `${fence}`.split('/')[1] ?? ''),
  );
  return [...new Set(lines.flatMap(({ to, stage }) => to ?? stage ?? []))];
}

async function birth(t: Test, cluster: Cluster): Promise<void> {
  t.strictSame(await stagesEntered(cluster, SERF), ['observe', 'accept', 'label', 'enforce']);
  const born: rings.Ring = { name: 'born', app: 'serf', isFenced: true };
  for (const size of [1, 2]) {
    await scene(t, cluster, { size, rings: [born] }, () => rings.applyRing(cluster, born, size));
  }
  await untilGoal(cluster, born, 'at enforce, goal enforce by gateway.stage');
  t.strictSame(await stagesEntered(cluster, born), ['enforce']);
  const status = await gateways.ringfence(cluster, 'status');
  t.ok(status.includes('enforce (gateway.stage)'), 'the status shows the goal and its source', { status });
  await rings.applyRing(cluster, born, 0);
  await rings.untilPods(cluster, SIZE * rings.RINGS.length);
}

function stepByHand(t: Test, cluster: Cluster): Promise<unknown> {
  return scene(t, cluster, WHOLE, async () => {
    const [, other] = await leaderAndOther(cluster);
    await stageAt(cluster, other, SERF, 'label');
    await sleep(WATCH_MS);
    t.equal(await goalOf(cluster, SERF), 'at label,enforce, goal label by operator', 'it moves that node alone');
    await waitUntil('it is taken back', () => stageAt(cluster, other, SERF, 'enforce').then(() => []));
    await untilGoal(cluster, SERF, 'at enforce, goal enforce by gateway.stage');
  });
}

/** The gateway that misses the command is the leader. */
function missOpening(t: Test, cluster: Cluster, hasApi: boolean): Promise<unknown> {
  return scene(t, cluster, WHOLE, async () => {
    const [away, other] = await leaderAndOther(cluster);
    const restore = await cutApi(cluster, hasApi ? [] : NODES, 'forward');
    const said = await missEmergencyCommand(cluster, other, away);
    t.ok(
      said.every((text) => text.includes('FAILED')),
      'the command has missed a gateway',
      { said },
    );
    await gateways.reachStage(cluster, 'observe');
    await sleep(WATCH_MS);
    await restore();
    for (const ring of rings.FENCED) await untilGoal(cluster, ring, 'at observe, goal observe by operator');
    for (const ring of rings.FENCED)
      await waitUntil('the opening is taken back', () =>
        stageAt(cluster, other, ring, 'accept', '--fleet').then(() => []),
      );
    await gateways.reachStage(cluster, 'enforce');
  });
}

function lowerByValues(t: Test, cluster: Cluster, version: gateways.Version): Promise<unknown> {
  return scene(t, cluster, WHOLE, async () => {
    const [leader, late] = await leaderAndOther(cluster);
    const restore = await cutApi(cluster, [late.node], 'output');
    await gateways.helm(cluster, 'upgrade', version.chart, '--reuse-values', '--set', 'gateway.stage=observe');
    await gateways.hurryValues(cluster);
    await sleep(LATE_MS);
    for (const ring of rings.FENCED) t.equal(await goalOf(cluster, ring), 'at observe, goal observe by gateway.stage');
    await restore();
    await waitUntil('the late node is ready again', async () =>
      (await leaderAndOther(cluster))[1] === undefined ? ['not yet'] : [],
    );
    await gateways.reachStage(cluster, 'observe');
    t.strictSame(await leaderAndOther(cluster), [leader, late], 'no gateway was replaced');

    await waitUntil('an operator advances', () => stageAt(cluster, leader, SERF, 'accept', '--fleet').then(() => []));
    await sleep(WATCH_MS);
    t.equal(await goalOf(cluster, SERF), 'at accept, goal accept by operator', 'the values do not undo that');
  });
}

async function scaleToZero(t: Test, cluster: Cluster): Promise<void> {
  for (const ring of rings.FENCED) await setSpec(cluster, ring, { stage: 'enforce' });
  await gateways.reachStage(cluster, 'enforce');
  for (const ring of rings.FENCED) await waitFor(cluster, ring, 'condition=Ready');
  await resizeRings(cluster, 0);
  for (const ring of rings.FENCED) await waitFor(cluster, ring, 'jsonpath={.status.verdict}=NoPods');
  const sinceMs = Date.now();
  await scene(t, cluster, WHOLE, async () => {
    await startRings(cluster, SIZE);
    const pods = await rings.memberPods(cluster);
    const [foreigner, ours] = ['control-serf-0', 'serf-0'].map((name) => pods.find((pod) => pod.name === name)) as [
      Pod,
      Pod,
    ];
    const joined = await rings.serf(cluster, foreigner, 'join', ours.address).then(
      () => true,
      () => false,
    );
    t.equal(joined, false, 'another ring cannot join');
  });
  for (const ring of rings.FENCED) t.strictSame(await stagesEntered(cluster, ring, sinceMs), ['enforce']);
}

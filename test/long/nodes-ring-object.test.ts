/**
 * Separates merged rings through a GossipRing's spec, and repairs a split from a node without a pod of the ring.
 * SEPARATIONS sets how often the rings are merged and separated.
 */

import t, { type Test } from 'tap';
import type { AdoptionFence } from '../../src/control/api/adoption.ts';
import type { Stage } from '../../src/core/policy/stage.ts';
import { type Cluster, type Pod, sleep, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, setSpec, statusOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const SEPARATIONS = Number(process.env['SEPARATIONS'] ?? 3);
const SIZE = 4;
const [SERF] = rings.FENCED as [rings.Ring];
const NEIGHBOUR: rings.Ring = { name: 'neighbour', app: 'serf', isFenced: true };
const ON_ONE_NODE: rings.Ring = { name: 'local', app: 'serf', isFenced: true };
const TOGETHER_MS = 2_000;
/** Serf lists the members of a ring that it was separated from as failed, for a day. */
const SEPARATED = { size: SIZE, rebooted: new Set([1, 2] as const) };

t.test('GossipRing objects on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await blockAdminPorts(cluster);
  await gateways.createNamespace(cluster);
  await t.test('the rings reach enforce, although the admin port of their pods is blocked', (t) =>
    scene(t, cluster, { size: SIZE }, async () => {
      await gateways.install(cluster, version, 'gateway.stage=auto');
      const advance = async (ring: rings.Ring) => {
        await reach(t, cluster, ring, 'accept');
        await reach(t, cluster, ring, 'enforce');
      };
      await Promise.all(rings.FENCED.map(advance));
    }),
  );
  if (t.passing()) await t.test('a rejoin from a node without a pod of the ring', (t) => rejoinFromAfar(t, cluster));
  if (t.passing()) await t.test('merged rings are separated', (t) => separate(t, cluster));
});

/** As the NetworkPolicies of Loki's and Tempo's operators do. The rule stands in each pod, because the nodes' network enforces no policies. */
async function blockAdminPorts(cluster: Cluster): Promise<void> {
  const rule =
    'add table inet blocked; add chain inet blocked ports { type filter hook input priority 0; }; add rule inet blocked ports tcp dport 9746 drop';
  const isMember = 'nsenter --net=$pod ss -Hltn sport = :7946 | grep -q .';
  for (const node of [1, 2] as const)
    await cluster.onNode(
      node,
      'sh',
      '-ec',
      `for pod in /run/netns/*; do if ${isMember}; then nsenter --net=$pod nft '${rule}'; fi; done`,
    );
}

/** Waits until all fences of the ring are at the stage, and checks that they went there together. */
async function reach(t: Test, cluster: Cluster, ring: rings.Ring, stage: Stage): Promise<void> {
  let times: number[] = [];
  await waitUntil(`${ring.name} is at ${stage}`, async () => {
    const answers = (await gateways.askGateways(cluster, '/api/v1/adoption?brief=true')) as {
      fences: AdoptionFence[];
    }[];
    const fences = answers.flatMap((answer) => answer.fences).filter((fence) => fence.cluster === ringName(ring));
    times = fences.map(({ since }) => Date.parse(since));
    const isThere = fences.length === SIZE && fences.every((fence) => fence.stage === stage);
    return isThere ? [] : [JSON.stringify([fences, await statusOf(cluster, ring)])];
  });
  const apartMs = Math.max(...times) - Math.min(...times);
  t.ok(apartMs <= TOGETHER_MS, `the fences of ${ring.name} went to ${stage} within ${Math.round(apartMs)} ms`);
}

function serviceOf(pod: string): object {
  const spec = {
    clusterIP: 'None',
    publishNotReadyAddresses: true,
    selector: { 'statefulset.kubernetes.io/pod-name': pod },
  };
  return { apiVersion: 'v1', kind: 'Service', metadata: { name: `only-${pod}`, namespace: rings.NAMESPACE }, spec };
}

/** All pods of the ring are on the first node, and the third joins only itself. */
async function rejoinFromAfar(t: Test, cluster: Cluster): Promise<void> {
  const others = rings.RINGS.length * SIZE;
  for (const size of [1, 2, 3]) {
    const pod = `${ON_ONE_NODE.name}-${size === 3 ? 2 : 0}`;
    await cluster.apply([serviceOf(pod)]);
    await rings.applyRing(cluster, ON_ONE_NODE, size, { node: 1, joins: `only-${pod}` });
    await rings.untilPods(cluster, others + size);
  }
  await waitUntil('the ring is split', async () => {
    const { verdict } = await statusOf(cluster, ON_ONE_NODE);
    return verdict === 'Split' ? [] : [`${verdict}`];
  });
  const far = (await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence')).find(
    ({ node }) => node === 2,
  ) as Pod;
  const rejoin = ['ringfence', 'rejoin', '--ring', ringName(ON_ONE_NODE)];
  t.comment(`NOTE: ${await cluster.run('kubectl', 'exec', '-n', 'ringfence', far.name, '--', ...rejoin)}`);
  const pods = (await rings.memberPods(cluster)).filter(({ name }) => rings.isOfRing(ON_ONE_NODE, name));
  const views = await Promise.all(pods.map((pod) => rings.viewOf(cluster, ON_ONE_NODE, pod)));
  t.strictSame(
    views.map(({ alive }) => alive.length),
    [3, 3, 3],
  );
  await rings.applyRing(cluster, ON_ONE_NODE, 0);
  await rings.untilPods(cluster, others);
}

/** The neighbour stays at observe, so it goes on accusing the members that it no longer reaches. */
async function separate(t: Test, cluster: Cluster): Promise<void> {
  await setSpec(cluster, SERF, { stage: 'observe' });
  await cluster.apply([
    {
      apiVersion: 'ringfence.dev/v1alpha1',
      kind: 'GossipRing',
      metadata: { name: ringName(NEIGHBOUR), namespace: rings.NAMESPACE },
      spec: { stage: 'observe' },
    },
  ]);
  for (const size of [1, SIZE]) {
    await rings.applyRing(cluster, NEIGHBOUR, size);
    await rings.untilPods(cluster, rings.RINGS.length * SIZE + size);
  }
  const pods = await rings.memberPods(cluster);
  const [ours, theirs] = [SERF, NEIGHBOUR].map((ring) => pods.filter(({ name }) => rings.isOfRing(ring, name))) as [
    Pod[],
    Pod[],
  ];
  for (let i = 1; i <= SEPARATIONS && t.passing(); i++) {
    await setSpec(cluster, SERF, { stage: 'observe' });
    await waitFor(cluster, SERF, 'jsonpath={.status.stage}=observe');
    await waitUntil('the rings have merged', async () => {
      await rings.serf(cluster, ours[i % SIZE] as Pod, 'join', ...theirs.map(({ address }) => address));
      await sleep(2_000);
      const views = await Promise.all([...ours, ...theirs].map((pod) => rings.viewOf(cluster, SERF, pod)));
      return views.flatMap(({ name, alive }) => (alive.length === 2 * SIZE ? [] : name));
    });
    await waitFor(cluster, SERF, 'jsonpath={.status.verdict}=Merged');
    await t.test(`separation ${i}`, (t) =>
      scene(t, cluster, SEPARATED, async () => {
        await setSpec(cluster, SERF, { stage: 'accept' });
        await reach(t, cluster, SERF, 'accept');
        await waitFor(cluster, SERF, 'condition=Ready');
      }),
    );
  }
}

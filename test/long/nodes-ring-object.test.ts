/** Rings take their steps as a whole on real nodes, with the default timers. PARTINGS sets how often merged rings are parted. */

import t, { type Test } from 'tap';
import type { AdoptionFence } from '../../src/control/api/adoption.ts';
import type { Stage } from '../../src/core/policy/stage.ts';
import { LEADER_LEASE_MS } from '../../src/inputs/kubernetes/election.ts';
import { ROSTER_TTL_MS } from '../../src/modes/leader/follower.ts';
import { type Cluster, NODES, type Pod, sleep, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, setSpec, statusOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const PARTINGS = Number(process.env['PARTINGS'] ?? 10);
const SIZE = 4;
const [SERF, DSKIT] = rings.FENCED as [rings.Ring, rings.Ring];
const NEIGHBOUR: rings.Ring = { name: 'neighbour', app: 'serf', isFenced: true };
const ON_ONE_NODE: rings.Ring = { name: 'local', app: 'serf', isFenced: true };
const TOGETHER_MS = 2_000;
/** Serf lists the members of a ring that it was parted from as failed, for a day. */
const PARTED = { size: SIZE, rebooted: new Set([1, 2] as const) };
/** Seconds from the install. */
const climbs: { accept: number; enforce: number }[] = [];

t.test('GossipRing objects on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await blockAdminPorts(cluster);
  await gateways.createNamespace(cluster);
  const scenes: Record<string, (t: Test) => Promise<unknown>> = {
    'auto from the install, without port 9746 in the pods': (t) => climb(t, cluster, version),
    'a forced opening outranks the spec': (t) => forceOpen(t, cluster),
    'a ring is opened while the gateways cannot reach the API server': (t) => openWithoutApi(t, cluster),
    'the leader is killed in the middle of a step': (t) => killLeader(t, cluster),
    'a ring is split 2 + 2': (t) => split(t, cluster),
    'a rejoin from a node without a pod of the ring': (t) => rejoinFromAfar(t, cluster),
    'merged rings are parted': (t) => part(t, cluster),
  };
  for (const [name, play] of Object.entries(scenes)) if (t.passing()) await t.test(name, play);
  // A slow climb spoils no later scene, so it is judged last.
  const slow = climbs.filter(({ accept, enforce }) => accept > 60 || enforce > 240);
  t.strictSame(slow, [], 'accept within a minute of the install, and enforce within four');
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

/** Waits until all fences of the ring are at the stage, and checks that they went there together. Resolves with when that was. */
async function reach(t: Test, cluster: Cluster, ring: rings.Ring, stage: Stage): Promise<number> {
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
  return Math.max(...times);
}

function climb(t: Test, cluster: Cluster, version: gateways.Version): Promise<unknown> {
  return scene(t, cluster, { size: SIZE }, async () => {
    const startMs = Date.now();
    await gateways.install(cluster, version, 'gateway.stage=auto');
    const each = rings.FENCED.map(async (ring) => {
      const accept = Math.round(((await reach(t, cluster, ring, 'accept')) - startMs) / 1_000);
      const enforce = Math.round(((await reach(t, cluster, ring, 'enforce')) - startMs) / 1_000);
      t.comment(
        `NOTE: ${ring.name} was at accept ${accept} s after helm install began, and at enforce after ${enforce} s`,
      );
      climbs.push({ accept, enforce });
    });
    await Promise.all(each);
  });
}

function forceOpen(t: Test, cluster: Cluster): Promise<unknown> {
  return scene(t, cluster, { size: SIZE }, async () => {
    await setSpec(cluster, SERF, { stage: 'enforce' });
    await waitFor(cluster, SERF, 'condition=Ready');
    await gateways.ringfence(cluster, 'stage', 'observe', '--fleet', '--force', '--ring', ringName(SERF));
    await reach(t, cluster, SERF, 'observe');
    await waitFor(cluster, SERF, 'condition=Stalled');
    await cluster.run('kubectl', 'rollout', 'restart', '-n', 'ringfence', 'ds/ringfence');
    await gateways.untilReplaced(cluster);
    await sleep(50_000);
    t.strictSame(
      [(await statusOf(cluster, SERF)).stages, (await statusOf(cluster, DSKIT)).stages],
      [['observe'], ['enforce']],
    );
    await setSpec(cluster, SERF, { stage: 'accept' });
    await waitUntil('the opening is taken back', () =>
      gateways.ringfence(cluster, 'stage', 'accept', '--fleet', '--ring', ringName(SERF)).then(() => []),
    );
    await waitFor(cluster, SERF, 'condition=Ready');
  });
}

/** The kubelets still reach the API server, so that `kubectl exec` works. The opening comes when the leader's rosters have expired. */
function openWithoutApi(t: Test, cluster: Cluster): Promise<unknown> {
  const onNodes = (rule: string) => Promise.all(NODES.map((node) => cluster.onNode(node, 'nft', rule)));
  return scene(t, cluster, { size: SIZE }, async () => {
    await onNodes(
      'add table inet cut; add chain inet cut api { type filter hook forward priority 0; }; add rule inet cut api tcp dport 6443 reject with tcp reset',
    );
    await sleep(LEADER_LEASE_MS + ROSTER_TTL_MS);
    await gateways.ringfence(cluster, 'stage', 'observe', '--fleet', '--force', '--ring', ringName(DSKIT));
    await reach(t, cluster, DSKIT, 'observe');
    t.strictSame((await statusOf(cluster, DSKIT)).stages, ['enforce'], 'no gateway could write the object');
    await onNodes('delete table inet cut');
    await waitFor(cluster, DSKIT, 'jsonpath={.status.heldAt}=observe');
    await waitUntil('the opening is taken back', () =>
      gateways.ringfence(cluster, 'stage', 'accept', '--fleet', '--ring', ringName(DSKIT)).then(() => []),
    );
    await reach(t, cluster, DSKIT, 'enforce');
  });
}

/** The leader dies as soon as the object shows the step, and its container starts again. */
function killLeader(t: Test, cluster: Cluster): Promise<unknown> {
  return scene(t, cluster, { size: SIZE }, async () => {
    const name = await cluster.run(
      'kubectl',
      'get',
      'lease',
      '-n',
      'ringfence',
      'ringfence',
      '-o=jsonpath={.spec.holderIdentity}',
    );
    const { node } = (await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence')).find(
      (pod) => pod.name === name,
    ) as Pod;
    const id = await cluster.run(
      'kubectl',
      'get',
      'pod',
      '-n',
      'ringfence',
      name,
      '-o=jsonpath={.status.containerStatuses[0].containerID}',
    );
    const decided = waitFor(cluster, SERF, 'jsonpath={.status.step.to}=label');
    await sleep(2_000);
    await setSpec(cluster, SERF, { stage: 'enforce' });
    await decided;
    await cluster.onNode(node, 'ctr', '-n', 'k8s.io', 'tasks', 'kill', '-s', 'KILL', id.replace('containerd://', ''));
    await waitFor(cluster, SERF, 'condition=Ready');
    await reach(t, cluster, SERF, 'enforce');
  });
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

/** The third and the fourth pod of each fenced ring join only the third. */
async function split(t: Test, cluster: Cluster): Promise<void> {
  const grow = async (size: number, joins?: (ring: rings.Ring) => string) => {
    await Promise.all(rings.FENCED.map((ring) => rings.applyRing(cluster, ring, size, { joins: joins?.(ring) })));
    await rings.untilPods(cluster, 2 * size + 2 * SIZE);
  };
  await grow(2);
  await waitUntil('the crashed members are declared dead', async () => {
    const pods = await rings.memberPods(cluster);
    const views = rings.FENCED.flatMap((ring) =>
      pods.filter(({ name }) => rings.isOfRing(ring, name)).map((pod) => rings.viewOf(cluster, ring, pod)),
    );
    return (await Promise.all(views)).flatMap(({ name, alive }) => (alive.length === 2 ? [] : name));
  });
  await cluster.apply(rings.FENCED.map(({ name }) => serviceOf(`${name}-2`)));
  await scene(t, cluster, { size: SIZE, withinMs: 30_000 }, async () => {
    for (const size of [3, 4]) await grow(size, ({ name }) => `only-${name}-2`);
    const splitMs = Date.now();
    await Promise.all(rings.FENCED.map((ring) => waitFor(cluster, ring, 'jsonpath={.status.verdict}=Split', 60_000)));
    t.comment(
      `NOTE: after ${Math.round((Date.now() - splitMs) / 1_000)} s: ${(await statusOf(cluster, SERF)).conditions[1]?.message}`,
    );
    await Promise.all(rings.FENCED.map((ring) => gateways.ringfence(cluster, 'rejoin', '--ring', ringName(ring))));
  });
  for (const ring of rings.FENCED) await waitFor(cluster, ring, 'condition=Isolated');
}

/** The neighbour stays at observe, so it goes on accusing the members that it no longer reaches. */
async function part(t: Test, cluster: Cluster): Promise<void> {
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
  for (let i = 1; i <= PARTINGS && t.passing(); i++) {
    await setSpec(cluster, SERF, { stage: 'observe' });
    await waitFor(cluster, SERF, 'jsonpath={.status.stage}=observe');
    await waitUntil('the rings have merged', async () => {
      await rings.serf(cluster, ours[i % SIZE] as Pod, 'join', ...theirs.map(({ address }) => address));
      await sleep(2_000);
      const views = await Promise.all([...ours, ...theirs].map((pod) => rings.viewOf(cluster, SERF, pod)));
      return views.flatMap(({ name, alive }) => (alive.length === 2 * SIZE ? [] : name));
    });
    await waitFor(cluster, SERF, 'jsonpath={.status.verdict}=Merged');
    await t.test(`parting ${i}`, (t) =>
      scene(t, cluster, PARTED, async () => {
        await setSpec(cluster, SERF, { stage: 'accept' });
        await reach(t, cluster, SERF, 'accept');
        await waitFor(cluster, SERF, 'condition=Ready');
      }),
    );
  }
}

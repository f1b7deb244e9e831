/** Idle pods in rings that are shaped like Tempo's and Loki's charts, on real nodes: they start to gossip, and their addresses go to foreign rings. */
import t, { type Test } from 'tap';
import type { Stage } from '../../src/core/policy/stage.ts';
import {
  CHART_RINGS,
  type ChartRing,
  LOKI_RING,
  podOf,
  startChartRing,
  startGossip,
  TEMPO_RING,
} from '../kubernetes/rig/nodes/chart-rings.ts';
import { type Cluster, sleep, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { createNamespace, install, loadVersion, reachStage, ringfence } from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, setSpec, statusOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { heirOf, NAMESPACE, prepareRings, RINGS, startHeir, viewOf } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireNodes();
const SIZE = 3;
const CONTROLS = RINGS.filter(({ name }) => name === 'control-dskit');
const EXPECTED = { size: SIZE, rings: [...CHART_RINGS, ...CONTROLS] };
/** Longer than the 90 s after which Loki's members join every address of their Service again. */
const WATCH_MS = 100_000;

t.test('idle pods', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  await startRings(cluster, SIZE, {}, CONTROLS);
  await Promise.all(CHART_RINGS.map((ring) => startChartRing(cluster, ring)));
  const version = await loadVersion(t, cluster);
  await createNamespace(cluster);
  await install(cluster, version);

  const story: Readonly<Record<string, (t: Test) => Promise<void>>> = {
    'the rings reach accept': () => moveTo(cluster, 'accept'),
    "at accept, a foreign ring gets an idle pod's address": (t) => recycle(t, cluster, 'query-frontend'),
    'the rings reach enforce': () => moveTo(cluster, 'enforce'),
    'the status lists the idle pods': async (t) => {
      const text = await ringfence(cluster, 'status');
      t.comment(text);
      matches(t, text, /Fenced and idle:\n.*tempo-(backend-scheduler|query-frontend)-0/s);
      t.notOk(/Without a fence|with a problem|PROBLEM/.test(text));
      matches(t, await statusOf(cluster, LOKI_RING), { members: 6, fenced: 6, idle: 3 });
    },
    'an idle pod starts to gossip': async () => {
      await startGossip(cluster, TEMPO_RING, await podOf(cluster, TEMPO_RING, 'backend-scheduler'));
      await startGossip(cluster, LOKI_RING, await podOf(cluster, LOKI_RING, 'index-gateway'));
      await moveTo(cluster, 'enforce');
    },
    "at enforce, a foreign ring gets an idle pod's address": (t) => recycle(t, cluster, 'query-frontend'),
    'the rings go back to observe': () => moveTo(cluster, 'observe'),
  };
  for (const [name, act] of Object.entries(story)) {
    if (t.passing()) await t.test(name, async (t) => void (await scene(t, cluster, EXPECTED, () => act(t))));
  }
});

async function moveTo(cluster: Cluster, stage: Stage): Promise<void> {
  for (const ring of CHART_RINGS) {
    await waitFor(cluster, ring, 'jsonpath={.status.stage}');
    await setSpec(cluster, ring, { stage });
  }
  await reachStage(cluster, stage, CHART_RINGS);
  for (const ring of CHART_RINGS) {
    await waitFor(cluster, ring, 'condition=Ready');
    await waitFor(cluster, ring, 'condition=Isolated');
  }
}

/** In each ring, the component's pod is deleted, and a foreign member without a fence gets its address and dials the ring. Then the pod comes back. */
async function recycle(t: Test, cluster: Cluster, component: string): Promise<void> {
  const kubectl = (...args: readonly string[]) => cluster.run('kubectl', '-n', NAMESPACE, ...args);
  const scale = (ring: ChartRing, replicas: number) =>
    kubectl('scale', 'statefulset', `${ring.name}-${component}`, `--replicas=${replicas}`);
  const untilGone = (name: string) =>
    waitUntil(`${name} is gone`, async () => ((await kubectl('get', 'pods', '-o=name')).includes(name) ? [name] : []));
  const heirs = [];
  for (const ring of CHART_RINGS) {
    const idle = await podOf(cluster, ring, component);
    await scale(ring, 0);
    await untilGone(idle.name);
    const heir = await startHeir(cluster, ring, idle);
    t.equal(heir.address, idle.address, `${heir.name} has the address of ${idle.name}`);
    heirs.push({ ring, heir });
  }
  await sleep(WATCH_MS);
  for (const { ring, heir } of heirs) {
    const { known } = await viewOf(cluster, heirOf(ring), heir);
    t.strictSame(
      known.filter((name) => !name.startsWith(heir.name)),
      [],
      `${heir.name} knows nobody of ${ringName(ring)}`,
    );
    await kubectl('delete', 'statefulset', heirOf(ring).name);
    await untilGone(heir.name);
    await scale(ring, 1);
    await kubectl('rollout', 'status', 'statefulset', `${ring.name}-${component}`, '--timeout=180s');
  }
}

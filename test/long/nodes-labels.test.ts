/** Rings as common charts install them, behind gateways that were told nothing but `stage=auto`. All timers are the defaults. */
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
import { ringName, statusesOf, statusOf } from '../kubernetes/rig/nodes/ring-objects.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { scene } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';

const skip = requireNodes();
const SIZE = 2;
/** With the default timers a ring needs some two minutes from the install to enforce, and up to as long to take a new label. */
const ADVANCE_MS = 420_000;
/** Longer than the 15 s after which Alertmanager dials what DNS lists, and than dskit's 5 s between two pings. */
const WATCH_MS = 20_000;

interface Ring extends rings.Ring {
  /** The cluster label that its app sets at first. */
  readonly label?: string;
  /** The node of its second pod. The first is on the other one. */
  readonly node: NodeNumber;
  /** Whether its second pod is of another workload, which lacks the members' label. */
  readonly hasSibling?: boolean;
}

/** The fenced rings of dskit are releases of one chart in one namespace. */
const DSKIT = { app: 'dskit', chart: 'tempo', isFenced: true } as const;
const COPIED = `original.${rings.NAMESPACE}`;
const NAMED: Ring = { ...DSKIT, name: 'named', node: 1, label: `named.${rings.NAMESPACE}` };
const MADE: Ring = { ...DSKIT, name: 'made', node: 2, label: 'of-its-own-making' };
const PLAIN: Ring = { ...DSKIT, name: 'plain', node: 1 };
const MIXED: Ring = { ...DSKIT, name: 'mixed', node: 1, hasSibling: true };
const ORIGINAL: Ring = { ...DSKIT, name: 'original', node: 2, label: COPIED };
const COPY: Ring = { ...DSKIT, name: 'copy', node: 2, label: COPIED };
const ALERTS: Ring = { app: 'alertmanager', name: 'alerts', isFenced: true, node: 1 };
const PAGES: Ring = { ...ALERTS, name: 'pages' };
const CONTROL: Ring = { app: 'dskit', name: 'control', isFenced: false, node: 2, label: 'control' };
const CONTROL_COPY: Ring = { ...CONTROL, name: 'control-copy' };

const FENCED = [NAMED, MADE, PLAIN, MIXED, ORIGINAL, COPY, ALERTS, PAGES];
const ALL = [...FENCED, CONTROL, CONTROL_COPY];
const WHOLE = { size: SIZE, rings: ALL };
/** Without fences each pair would merge, because its apps have the same label or none. */
const PAIRS = [
  [ORIGINAL, COPY],
  [PLAIN, MIXED],
  [ALERTS, PAGES],
  [CONTROL, CONTROL_COPY],
] as const;
/** A rolling update adds a label, changes one and drops one. */
const NEXT_LABELS = new Map([
  [PLAIN, 'its-first-label'],
  [MADE, 'another-label'],
  [NAMED, ''],
]);

t.test('helm install with stage=auto on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster, ALL);
  const version = await gateways.loadVersion(t, cluster);
  const scenes: Record<string, (t: Test) => Promise<unknown>> = {
    'the rings run without fences': (t) => startRings(t, cluster),
    'every ring reaches enforce': (t) => install(t, cluster, version),
    'recycled addresses merge nothing': (t) => swapAddresses(t, cluster),
    'an object is deleted, and the gateways restart': (t) => restartGateways(t, cluster),
    'a rolling update adds, changes and drops a label': (t) => changeLabels(t, cluster),
  };
  for (const [name, play] of Object.entries(scenes)) {
    const startMs = Date.now();
    if (!t.passing()) break;
    await t.test(name, play);
    t.comment(`NOTE: ${name}: ${Math.round((Date.now() - startMs) / 1_000)} s`);
  }
});

/** One pod comes first, because pods that start together may each find only themselves. */
async function startRings(t: Test, cluster: Cluster): Promise<void> {
  await scene(t, cluster, { size: 1, rings: ALL }, async () => {
    await Promise.all(ALL.map((ring) => rings.applyRing(cluster, ring, 1, { ...ring, node: ring.node === 1 ? 2 : 1 })));
  });
  await scene(t, cluster, WHOLE, async () => {
    await Promise.all(ALL.map((ring) => applySecondPod(cluster, ring, 1)));
  });
}

function applySecondPod(cluster: Cluster, ring: Ring, count: 0 | 1, placement?: rings.Placement): Promise<void> {
  const isSibling = ring.hasSibling === true;
  return rings.applyRing(cluster, ring, isSibling ? count : 1 + count, { ...ring, isSibling, ...placement });
}

async function secondPodOf(cluster: Cluster, ring: Ring): Promise<Pod> {
  const find = async () =>
    (await rings.memberPods(cluster)).find(({ name, node }) => rings.isOfRing(ring, name) && node === ring.node);
  await waitUntil(`the second pod of ${ring.name} runs`, async () => ((await find()) ? [] : ['it is not ready']));
  return (await find()) as Pod;
}

async function install(t: Test, cluster: Cluster, version: gateways.Version): Promise<void> {
  await gateways.createNamespace(cluster);
  await scene(t, cluster, WHOLE, async () => {
    await gateways.install(cluster, version, 'gateway.stage=auto');
    await untilEnforced(cluster);
  });
  for (const ring of [NAMED, MADE, PLAIN, MIXED, ALERTS, PAGES])
    matches(t, await statusOf(cluster, ring), { labelProblem: undefined }, ring.name);
  matches(t, await statusOf(cluster, ORIGINAL), { isLabelShared: true, labelProblem: containing(ringName(COPY)) });
  matches(t, await statusOf(cluster, COPY), { isLabelShared: true, labelProblem: containing(ringName(ORIGINAL)) });
}

/**
 * In each pair a pod of both rings crashes, and each is replaced at the address of the other, which the other ring still dials. The new pod dials
 * both rings. The member that stays is on another node, whose gateway hears of the new owner from the API server alone.
 */
async function swapAddresses(t: Test, cluster: Cluster): Promise<void> {
  const lines = await scene(t, cluster, WHOLE, async () => {
    for (const [one, other] of PAIRS) {
      const crashed = [await secondPodOf(cluster, one), await secondPodOf(cluster, other)] as const;
      await Promise.all([one, other].map((ring) => applySecondPod(cluster, ring, 0)));
      await rings.untilPods(cluster, SIZE * ALL.length - 2);
      for (const [ring, former, { address }] of [
        [other, one, crashed[0]],
        [one, other, crashed[1]],
      ] as const) {
        await cluster.chooseNextAddress(address);
        await applySecondPod(cluster, ring, 1, { alsoJoins: former.name });
        const pod = await secondPodOf(cluster, ring);
        t.equal(pod.address, address, `${ring.name} has an address of ${former.name}`);
        // Nothing can stand between two pods that both have no fence yet.
        if (ring.isFenced) await untilFenced(cluster, pod);
      }
    }
    await untilMerged(cluster, CONTROL, CONTROL_COPY);
    await untilMerged(cluster, CONTROL_COPY, CONTROL);
    for (const ring of PAIRS.flat().filter(({ isFenced }) => isFenced)) await untilRejected(cluster, ring);
    await untilEnforced(cluster);
    await sleep(WATCH_MS);
  });
  // A short merge leaves instances in dskit's rings, which the scene would find. Of Alertmanager it leaves only a line in the log.
  for (const ring of [ALERTS, PAGES]) {
    const joined = lines
      .filter((line) => rings.isOfRing(ring, line))
      .flatMap((line) => /received=NotifyJoin node=(\S+)/.exec(line)?.[1] ?? []);
    t.ok(joined.length > 0, `${ring.name} logs who joins`);
    t.strictSame(
      joined.filter((name) => !rings.isOfRing(ring, name)),
      [],
      `nobody foreign has joined ${ring.name}`,
    );
  }
}

function untilFenced(cluster: Cluster, { name }: Pod): Promise<void> {
  return waitUntil(`${name} has its fence`, async () =>
    (await gateways.fences(cluster)).some((fence) => fence.name === fenceOf(name)) ? [] : ['it has not'],
  );
}

const fenceOf = (pod: string): string => `${rings.NAMESPACE}/${pod}`;

function untilMerged(cluster: Cluster, ring: Ring, other: Ring): Promise<void> {
  return waitUntil(`without fences ${ring.name} takes in members of ${other.name}`, async () => {
    const { alive } = await rings.viewOf(cluster, ring, await secondPodOf(cluster, ring));
    return alive.some((name) => rings.isOfRing(other, name)) ? [] : alive;
  });
}

function untilRejected(cluster: Cluster, ring: Ring): Promise<void> {
  return waitUntil(`the fences of ${ring.name} have rejected frames`, async () => {
    const fences = (await gateways.fences(cluster)).filter((fence) => fence.cluster === ringName(ring));
    return fences.some(({ rejected }) => Object.keys(rejected).length > 0) ? [] : ['they have not'];
  });
}

function restartGateways(t: Test, cluster: Cluster): Promise<unknown> {
  return scene(t, cluster, WHOLE, async () => {
    await cluster.run('kubectl', 'delete', 'gossipring', '-n', rings.NAMESPACE, ringName(MADE));
    await untilEnforced(cluster);
    await cluster.run('kubectl', 'rollout', 'restart', '-n', 'ringfence', 'ds/ringfence');
    await gateways.untilReplaced(cluster);
    await untilEnforced(cluster);
  });
}

/** The rings keep their labels until the last pod has been replaced, and then take the apps' new ones. */
async function changeLabels(t: Test, cluster: Cluster): Promise<void> {
  const replace = async (ordinal: number) => {
    const pods = [...NEXT_LABELS.keys()].map(({ name }) => `${name}-${ordinal}`);
    await rings.deletePods(cluster, pods);
    await rings.untilPods(cluster, SIZE * ALL.length);
  };
  await Promise.all([...NEXT_LABELS].map(([ring, label]) => rings.applyRing(cluster, ring, SIZE, { label })));
  await scene(t, cluster, WHOLE, async () => {
    await replace(1);
    await untilEnforced(cluster);
  });
  const since = new Date().toISOString();
  await scene(t, cluster, WHOLE, async () => {
    await replace(0);
    const replacedMs = Date.now();
    await untilEnforced(cluster, NEXT_LABELS);
    t.comment(
      `NOTE: the rings had their new labels ${Math.round((Date.now() - replacedMs) / 1_000)} s after the last pod`,
    );
    await sleep(WATCH_MS);
  });
  // Only the line about a fence's start names its engine.
  const starts = (await gateways.logLines(cluster)).filter(({ time, engine }) => time >= since && engine !== undefined);
  const startsOf = ({ name }: Ring) =>
    starts.filter(({ fence }) => fence === fenceOf(`${name}-1`)).map(({ stage }) => stage);
  t.strictSame(
    [PLAIN, MADE, NAMED].map(startsOf),
    [['enforce'], ['enforce'], []],
    'a running fence is replaced once, at its stage, and only where the label changes',
  );
}

function untilEnforced(cluster: Cluster, changed?: ReadonlyMap<Ring, string>): Promise<void> {
  return waitUntil('the rings are at enforce', () => whoIsBehind(cluster, changed), ADVANCE_MS);
}

/** Every pod should have a fence at enforce. The fences and the object should have the label that the ring's apps set, or else the ring's name. */
async function whoIsBehind(cluster: Cluster, changed?: ReadonlyMap<Ring, string>): Promise<readonly string[]> {
  const fences = await gateways.fences(cluster);
  const statuses = await statusesOf(cluster);
  return FENCED.flatMap((ring) => {
    const name = ringName(ring);
    const label = (changed?.get(ring) ?? ring.label) || name;
    const own = fences.filter((fence) => fence.cluster === name);
    const status = statuses.get(name);
    const found = [...own, { stage: status?.stage, label: status?.label ?? name }];
    const isThere =
      own.length === SIZE &&
      status?.secondLabel === undefined &&
      found.every((one) => one.stage === 'enforce' && one.label === label);
    const told = own.map(({ stage, label, adoption }) => ({ stage, label, adoption }));
    return isThere ? [] : `${name} should have the label ${label}: ${JSON.stringify([told, status])}`;
  });
}

/**
 * An installation with no value but the image protects every ring, whichever tool has made it. Meanwhile, clients write
 * through the hash rings of a fenced ring and its unfenced control. LATE_MINUTES sets how late the new node's gateway is.
 */
import type { Test } from 'tap';
import { matches } from '../../../matches.ts';
import { type Cluster, sleep, waitUntil } from './cluster.ts';
import { leakedDuring, startForeignRing } from './foreign-ring.ts';
import { askGateways, logLines } from './gateways.ts';
import { blockGateway, unblockGateway } from './late-gateways.ts';
import {
  addExtraPods,
  appStates,
  CONTROL,
  DISTRIBUTOR,
  extraPodsOf,
  QUERIER,
  servingScene,
  startServingRings,
  TESTED,
  untilStarted,
} from './new-pods.ts';
import { statusOf, waitFor } from './ring-objects.ts';
import { applyRing, isOfRing, memberPods, NAMESPACE, type Ring } from './rings.ts';
import { scene } from './scene.ts';

const LATE_MS = Number(process.env['LATE_MINUTES'] ?? 15) * 60_000;
const RELEASES: readonly Ring[] = [1, 2, 3, 4, 5].map((i) => ({ name: `new-${i}`, app: 'dskit', isFenced: true }));
/** Its name covers the members of all RELEASES. */
const ANY_RELEASE: Ring = { name: 'new', app: 'dskit', isFenced: true };
const UNFENCED: Ring = { name: 'unfenced', app: 'dskit', isFenced: false };
/** The foreign ring still dials these: one for the first pod of each release, and one for UNFENCED. */
const REMEMBERED = [...RELEASES, UNFENCED].map((_, i) => `10.77.1.${200 + i}`);
const JOINING = [DISTRIBUTOR, QUERIER];

/** `install` must end with `untilEnforced`. */
export async function testDefaultValues(t: Test, install: (cluster: Cluster) => Promise<void>): Promise<void> {
  const cluster = await startServingRings(t);
  const scenes: Record<string, (t: Test) => Promise<unknown>> = {
    'a running ring reaches enforce': (t) => servingScene(t, cluster, [], () => install(cluster)),
    'five new releases start at addresses that a foreign ring dials': (t) => startReleases(t, cluster),
    "a new node's gateway is late": (t) => joinNode(t, cluster),
    'the node is drained': (t) => drain(t, cluster),
  };
  for (const [title, play] of Object.entries(scenes)) if (t.passing()) await t.test(title, play);
}

async function startReleases(t: Test, cluster: Cluster): Promise<void> {
  const foreign = await startForeignRing(cluster, TESTED, REMEMBERED);
  const startAt = async (ring: Ring, address = '') => {
    await cluster.chooseNextAddress(address);
    await applyRing(cluster, ring, 1, { node: 1 });
    await waitUntil(`${ring.name} runs at ${address}`, async () => {
      const pods = await memberPods(cluster);
      return pods.some((pod) => isOfRing(ring, pod.name) && pod.address === address) ? [] : ['not yet'];
    });
  };
  const leaked = await leakedDuring(cluster, foreign, ANY_RELEASE, () =>
    scene(t, cluster, { size: 2, rings: RELEASES, isQuiet: true }, async () => {
      for (const [i, ring] of RELEASES.entries()) await startAt(ring, REMEMBERED[i]);
      for (const ring of RELEASES) await applyRing(cluster, ring, 2, { node: 2 });
      for (const ring of RELEASES) await waitFor(cluster, ring, 'jsonpath={.status.stage}=enforce');
    }),
  );
  t.strictSame(leaked, [], 'the foreign ring has learned nothing');
  const stages = (await logLines(cluster))
    .filter(({ fence }) => String(fence).startsWith(`${NAMESPACE}/new-`))
    .flatMap(({ to, stage }) => to ?? stage ?? []);
  t.strictSame([...new Set(stages)].sort(), ['accept', 'enforce', 'label'], 'no fence was at observe');
  const rejections = JSON.stringify(await askGateways(cluster, '/api/v1/rejections'));
  for (const ring of RELEASES)
    matches(t, rejections, RegExp(`${ring.name}-0`), `the foreign ring has dialled ${ring.name}`);

  await startAt(UNFENCED, REMEMBERED.at(-1));
  await waitUntil('without fences, a new release merges', async () =>
    (await leakedDuring(cluster, foreign, UNFENCED, async () => {})).length > 0 ? [] : ['not yet'],
  );
  const workloads = [...RELEASES, UNFENCED].map((ring) => `statefulset/${ring.name}`);
  await cluster.run('kubectl', 'delete', '-n', NAMESPACE, '--cascade=foreground', `pod/${foreign.name}`, ...workloads);
}

async function joinNode(t: Test, cluster: Cluster): Promise<void> {
  const newPods = extraPodsOf(TESTED, JOINING);
  await cluster.removeNode(2);
  await servingScene(t, cluster, JOINING, async () => {
    blockGateway(cluster, 2);
    await waitUntil('a replica of the webhook is ready', async () =>
      (await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence-webhook')).length > 0 ? [] : ['not yet'],
    );
    await addExtraPods(cluster, JOINING);
    await cluster.boot(2);
    await untilStarted(cluster, extraPodsOf(CONTROL, JOINING));
    await sleep(LATE_MS);
    const early = (await appStates(cluster, newPods)).filter(({ startedMs }) => startedMs > 0);
    t.strictSame(early, [], 'no app starts before the gateway');
    matches(t, await statusOf(cluster, TESTED), { stage: 'enforce', findings: { code: 'pods_waiting' } });
    unblockGateway(cluster, 2);
    await untilStarted(cluster, newPods);
  });
}

/** Every cluster that has a DaemonSet needs `--ignore-daemonsets`. */
async function drain(t: Test, cluster: Cluster): Promise<void> {
  matches(t, await cluster.run('kubectl', 'drain', 'node2', '--ignore-daemonsets', '--timeout=150s'), /node2 drained/);
  await scene(t, cluster, { size: 0, rings: [TESTED, CONTROL], isQuiet: true }, async () => {});
}

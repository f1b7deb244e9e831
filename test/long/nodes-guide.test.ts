/**
 * Runs the commands of docs/install/kubernetes.md on real nodes, from an unprotected ring to its own cluster label and
 * no Ringfence. Meanwhile, clients write and read data, and fire alerts at real Alertmanagers. Each ring has an
 * unfenced control, which makes the same single rollout.
 */
import { readFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { buildImage } from '../kubernetes/rig/image.ts';
import { type Cluster, type Pod, sleep, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { runConsoleBlocks } from '../kubernetes/rig/nodes/console-blocks.ts';
import { BUSY_NODE, imageIn, podsWithRules } from '../kubernetes/rig/nodes/gateways.ts';
import { loadServingImage } from '../kubernetes/rig/nodes/member-images.ts';
import { statusOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import {
  heirOf,
  isOfRing,
  memberLogs,
  memberPods,
  NAMESPACE,
  prepareRings,
  type Ring,
  startHeir,
  viewOf,
} from '../kubernetes/rig/nodes/rings.ts';
import { scene } from '../kubernetes/rig/nodes/scene.ts';
import {
  ALERTMANAGER_REPLICAS,
  CHART_VERSION,
  clientLog,
  installServingRing,
  SERVING_LOKI,
  startClient,
} from '../kubernetes/rig/nodes/serving-rings.ts';
import { installPackage } from '../lab/package.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const GUIDE = readFileSync('docs/install/kubernetes.md', 'utf8').replace(/\blogging\b/g, NAMESPACE);
const LOKI: Ring = { name: 'loki', app: 'dskit', isFenced: true, shape: SERVING_LOKI };
const ALERTS: Ring = { name: 'alerts', app: 'alertmanager', isFenced: true };
const CONTROL_LOKI: Ring = { ...LOKI, name: 'control-dskit', isFenced: false };
const CONTROL_ALERTS: Ring = { ...ALERTS, name: 'control-pager', isFenced: false };
const FENCED = [LOKI, ALERTS];
const RINGS = [...FENCED, CONTROL_LOKI, CONTROL_ALERTS];
/** The last replica pages 30 s after an alert, unless it has heard that another one has. */
const LAST_PAGE_MS = 35_000;

t.test('Loki from start to finish', { skip: requireNodes() }, async (t) => {
  process.env['PATH'] = `${installPackage(t)}:${process.env['PATH']}`;
  const cluster = await startCluster(t);
  await prepareRings(cluster, []);
  await loadServingImage(cluster);
  // The nodes can pull nothing, so they get the image under the guide's name.
  await cluster.load(buildImage(), imageIn(GUIDE));
  const charts = new Map<Ring, string>();
  await Promise.all(RINGS.map(async (ring) => charts.set(ring, await installServingRing(t, cluster, ring))));
  const expected = { size: ALERTMANAGER_REPLICAS, rings: RINGS, isQuiet: true };
  await scene(t, cluster, expected, async () => {});
  await Promise.all(RINGS.map((ring) => startClient(cluster, ring)));

  const blocks = new Set(GUIDE.match(/^```(sh|console)\n[\s\S]*?^```$/gm));
  /** Removes the block that contains `words` from those that are still to run. */
  const take = (words: string): string => {
    const block = [...blocks].find((one) => one.includes(words));
    if (block === undefined) throw new Error(`the guide has no further block with "${words}"`);
    blocks.delete(block);
    return block;
  };
  const run = (words: string): Promise<string> => {
    const script = take(words)
      .replace(/^```.*$/gm, '')
      .replace(/^helm install .*/m, `$& --set ${BUSY_NODE}`)
      .replace('CHART --version VERSION', `${charts.get(LOKI)} --version ${CHART_VERSION}`);
    return cluster.run('bash', '-ec', script);
  };
  const upgrade = (ring: Ring, flag: string) =>
    cluster.run('bash', '-c', `helm upgrade ${ring.name} ${charts.get(ring)} -n ${NAMESPACE} --reuse-values ${flag}`);

  const steps: Record<string, (t: Test) => Promise<unknown>> = {
    async check(t) {
      // The command fails for a ring without a label.
      matches(t, await run('ringfence check').catch(String), /NO LABEL +loki\.rings/);
    },
    async install() {
      take('docker build');
      await run('helm install');
      for (const ring of FENCED) await waitFor(cluster, ring, 'condition=Isolated');
      await run('--dry-run');
    },
    async enforce() {
      await run('condition=Ready');
      for (const ring of FENCED) await waitFor(cluster, ring, 'jsonpath={.status.stage}=enforce');
    },
    async 'keep the fences'() {
      await run('rollout restart');
      await cluster.run('kubectl', 'rollout', 'status', '-n', NAMESPACE, 'deployment,statefulset');
    },
    async 'the last step stops while a ring needs its fences'(t) {
      const uninstall = /^kubectl wait gossiprings -A [\s\S]*?(?=^ringfence check)/m.exec(GUIDE)?.[0] ?? '';
      await t.rejects(cluster.run('bash', '-c', uninstall));
      t.ok((await podsWithRules(cluster)) > 0, 'the rules are still there');
    },
    async 'hand over'(t) {
      for (const ring of FENCED) await waitFor(cluster, ring, 'jsonpath={.status.labelHandover.state}=available');
      const [ofLoki = '', ofAlerts = ''] = await Promise.all(FENCED.map((ring) => helmFlagOf(cluster, ring)));
      t.ok(GUIDE.includes(ofLoki.replace(/=.*/, '=')), `the guide sets the value that the status gives: ${ofLoki}`);
      for (const ring of [CONTROL_LOKI, CONTROL_ALERTS]) {
        const { failed, repeated } = resultsOf(cluster, ring);
        t.strictSame([...failed, ...repeated], [], `${ring.name} works until its label rollout`);
      }
      await upgrade(ALERTS, ofAlerts);
      await upgrade(CONTROL_ALERTS, ofAlerts.replace(/=.*/, '=control'));
      await upgrade(CONTROL_LOKI, ofLoki.replace(/=.*/, '=control'));
      await Promise.all([run('LABEL='), untilPartlyDone(cluster, LOKI)]);
      await runConsoleBlocks(t, cluster, take('kubectl ringfence status'));
      await waitFor(cluster, LOKI, 'jsonpath={.status.labelHandover.state}=idle_pods');
      await waitFor(cluster, ALERTS, 'jsonpath={.status.labelHandover.state}=removable');
    },
    async uninstall(t) {
      // The check fails for the Alertmanagers, because a script starts them and hides their flags.
      matches(t, await run('helm uninstall').catch(String), /healthy +loki\.rings/);
      t.equal(await podsWithRules(cluster), 0, 'no pod has rules left');
    },
    'a foreign member at a reused address stays out': (t) => reuseAddress(t, cluster),
  };
  for (const [name, step] of Object.entries(steps)) {
    // The label rollout splits the controls.
    if (name === 'hand over') expected.rings = FENCED;
    await t.test(name, async (t) => {
      await scene(t, cluster, expected, async () => void (await step(t)));
    });
    if (!t.passing()) return;
  }
  t.strictSame([...blocks], [], 'every block of the guide has run');
  await expectResults(t, cluster);
});

async function helmFlagOf(cluster: Cluster, ring: Ring): Promise<string> {
  return (await statusOf(cluster, ring)).labelHandover?.change?.helmFlag ?? '';
}

function untilPartlyDone(cluster: Cluster, ring: Ring): Promise<void> {
  return waitUntil('the status shows the progress of the rollout', async () => {
    const { labelHandover: handover } = await statusOf(cluster, ring);
    const isPartlyDone = handover?.state === 'in_progress' && handover.done > 0 && handover.done < handover.total;
    return isPartlyDone ? [] : [JSON.stringify(handover)];
  });
}

/** An unlabelled member gets the address of one of Loki's pods, and tries to join the ring. */
async function reuseAddress(t: Test, cluster: Cluster): Promise<void> {
  const name = `${LOKI.name}-querier`;
  const scale = (replicas: number) =>
    cluster.run('kubectl', 'scale', '-n', NAMESPACE, `statefulset/${name}`, `--replicas=${replicas}`);
  const querier = (await memberPods(cluster)).find((pod) => pod.name === `${name}-1`) as Pod;
  await scale(1);
  await cluster.run('kubectl', 'wait', '-n', NAMESPACE, `pod/${querier.name}`, '--for=delete', '--timeout=2m');
  const heir = await startHeir(cluster, LOKI, querier);
  t.equal(heir.address, querier.address);
  await waitUntil('a member of the ring has refused the foreign member', async () => {
    const refusals = [...memberLogs(cluster).values()].flat().filter((line) => line.includes('unacceptable label'));
    return refusals.some((line) => isOfRing(LOKI, line) && line.includes(`${heir.address}:`)) ? [] : ['not yet'];
  });
  const { known } = await viewOf(cluster, heirOf(LOKI), heir);
  t.strictSame(
    known.filter((member) => isOfRing(LOKI, member)),
    [],
    'it knows no member of the ring',
  );
  await scale(2);
}

interface Results {
  readonly requests: number;
  readonly failed: readonly string[];
  readonly fired: readonly string[];
  /** The alerts that have paged more than once. */
  readonly repeated: readonly string[];
  readonly paged: readonly string[];
}

function resultsOf(cluster: Cluster, ring: Ring): Results {
  const lines = clientLog(cluster, ring);
  const alertsOf = (event: string) => lines.flatMap((line) => RegExp(` ${event} (\\w+)`).exec(line)?.[1] ?? []);
  const paged = alertsOf('paged');
  return {
    requests: lines.filter((line) => / (write|read) /.test(line)).length,
    failed: lines.filter((line) => / (write|read) failed/.test(line)),
    fired: alertsOf('fired'),
    repeated: [...new Set(paged.filter((alert, index) => paged.indexOf(alert) !== index))],
    paged,
  };
}

async function expectResults(t: Test, cluster: Cluster): Promise<void> {
  const { fired } = resultsOf(cluster, ALERTS);
  await sleep(LAST_PAGE_MS);
  const [logs, alerts, controlLogs, controlAlerts] = RINGS.map((ring) => resultsOf(cluster, ring)) as [
    Results,
    Results,
    Results,
    Results,
  ];
  t.ok(logs.requests > 1_000 && fired.length > 50, 'the clients were running');
  t.strictSame(logs.failed, [], 'no write or read fails');
  t.strictSame(alerts.repeated, [], 'no alert pages twice');
  t.strictSame(
    fired.filter((alert) => !alerts.paged.includes(alert)),
    [],
    'every alert pages',
  );
  const splitErrors = controlLogs.failed.filter((line) => /empty ring|live replicas required/.test(line));
  t.ok(splitErrors.length > 0, 'without Ringfence, requests fail because the ring splits');
  t.ok(controlAlerts.repeated.length > 0, 'without Ringfence, alerts page twice');
  for (const [name, { requests, failed }] of Object.entries({ fenced: logs, control: controlLogs }))
    t.comment(`NOTE: ${name}: ${failed.length} of ${requests} writes and reads failed`);
  for (const [name, { fired, repeated }] of Object.entries({ fenced: alerts, control: controlAlerts }))
    t.comment(`NOTE: ${name}: ${repeated.length} of ${fired.length} alerts paged more than once`);
}

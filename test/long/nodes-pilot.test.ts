/** Runs docs/install/pilot.md on real nodes. Its last step upgrades one node at a time at `enforce`. No step may lose a member. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { VERSION } from '../../src/base/process/version.ts';
import { DIST } from '../commands/cli/fence-process.ts';
import { buildImage } from '../kubernetes/rig/image.ts';
import {
  type Cluster,
  NODES,
  PATIENCE_MS,
  problemsAfterWaiting,
  sleep,
  startCluster,
  waitUntil,
} from '../kubernetes/rig/nodes/cluster.ts';
import { podsOf, runOf, untilReady } from '../kubernetes/rig/nodes/full-nodes.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { loadAlertmanagerImage } from '../kubernetes/rig/nodes/member-images.ts';
import { ringName, statusOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, NAMESPACE, prepareRings } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';
import { requireNodes } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';

const skip = requireNodes();
/** Each ring has two members on each node. */
const SIZE = 4;
/** Longer than serf needs to declare a silent member dead. */
const WATCH_MS = 10_000;
const PAGE = readFileSync('docs/install/pilot.md', 'utf8');
const MIN_READY_MS = 1_000 * Number(/^minReadySeconds: (\d+)$/m.exec(PAGE)?.[1]);
/** The namespace of docs/tutorial.yaml, whose rings are outside of the pilot until the last step. */
const OTHER_NAMESPACE = 'tutorial';
/** The page's two namespaces and its node, as they are called in this cluster. */
const NAMES: Readonly<Record<string, string>> = { traces: NAMESPACE, logs: OTHER_NAMESPACE, NODE: 'node1' };

t.test('the pilot on real nodes', { skip }, async (t) => {
  const valuesFile = join(t.testdir(), 'pilot.yaml');
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  await loadAlertmanagerImage(cluster);
  await cluster.load(buildImage(), `registry.example/ringfence:${VERSION}`);
  await cluster.run('kubectl', 'apply', '-f', 'docs/tutorial.yaml');
  await startRings(cluster, SIZE);
  await untilReady(cluster, OTHER_NAMESPACE, 4);
  const members = await memberRuns(cluster);

  const runStep = async (number: number): Promise<string> => {
    const { values, commands } = stepOf(number, valuesFile);
    if (values !== undefined) writeFileSync(valuesFile, values);
    let output = '';
    for (const command of commands) output += await runCommand(cluster, command);
    return output;
  };
  /** Each step builds on the previous one, so the first failure skips the rest. */
  const step = async (name: string, act: (t: Test) => Promise<void>): Promise<void> => {
    if (t.passing()) await t.test(name, (t) => scene(t, cluster, { size: SIZE }, () => act(t)));
  };

  await step('check the namespace', async (t) => {
    const output = await runStep(1);
    matches(t, output, /NO LABEL +dskit\.rings/);
    t.notOk(output.includes('alertmanager.blue'), 'the other namespace is not checked', { output });
  });

  await step('install on one node', async (t) => {
    await runStep(2);
    await runStep(3);
    await expectRings(t, cluster, ['dskit.rings 2/4 observe', 'serf.rings 2/4 observe']);
    await sleep(WATCH_MS);
    t.strictSame((await gatewayPods(cluster)).map(nodeOf), ['node1']);
    for (const ring of FENCED) {
      await waitFor(cluster, ring, 'jsonpath={.status.verdict}=Unsure');
      const { silentNodes, conditions } = await statusOf(cluster, ring);
      const ready = conditions.find(({ type }) => type === 'Ready');
      t.strictSame(silentNodes, ['node2']);
      t.equal(ready?.status, 'False');
      matches(t, ready?.message, containing('No response from node2 (no gateway is running on that node)'));
    }
  });

  await step('extend to all nodes', async (t) => {
    await runStep(4);
    await gateways.untilReplaced(cluster);
    await gateways.reachStage(cluster, 'observe');
    await expectRings(t, cluster, ['dskit.rings 4/4 observe', 'serf.rings 4/4 observe']);
  });

  await step("enforce the pilot's rings", async () => {
    await runStep(5);
    await gateways.reachStage(cluster, 'enforce');
  });

  await step('add a namespace, one node at a time', async (t) => {
    // Kubernetes ignores maxSurge for an old pod that has not been ready for minReadySeconds.
    await waitUntil('the old gateways count as available', async () =>
      (await gatewayPods(cluster)).filter((pod) => !(Date.now() - readySinceMs(pod) > MIN_READY_MS)).map(nodeOf),
    );
    const startMs = Date.now();
    t.strictSame(await nodesWithoutGatewayDuring(cluster, runStep(6)), [], 'every node always has a ready gateway');
    await gateways.untilReplaced(cluster);

    const [first, second] = (await gatewayPods(cluster)).toSorted((a, b) => createdMs(a) - createdMs(b));
    // Kubernetes rounds its timestamps down to seconds.
    t.ok(createdMs(first) > startMs - 1_000, 'both gateways were replaced');
    const pauseMs = createdMs(second) - readySinceMs(first);
    t.ok(pauseMs >= MIN_READY_MS, `the second node started ${pauseMs / 1_000} s after the first was ready`);

    await expectRings(t, cluster, [
      'alertmanager.blue.tutorial 2/2 observe',
      'alertmanager.green.tutorial 2/2 observe',
      'dskit.rings 4/4 enforce',
      'serf.rings 4/4 enforce',
    ]);
    await sleep(WATCH_MS);
    for (const ring of FENCED) await waitFor(cluster, ring, 'condition=Ready');
  });

  t.strictSame(await memberRuns(cluster), members, 'no member was restarted');
});

/** A numbered step of the page, adapted to this cluster. A command for the page's ring is repeated for each fenced ring. */
function stepOf(number: number, valuesFile: string): { values: string | undefined; commands: readonly string[] } {
  const section = PAGE.split(/^## /m).find((text) => text.startsWith(`${number}. `)) ?? '';
  const block = (language: string): string | undefined =>
    RegExp(`^\`\`\`${language}\n([^]*?)^\`\`\`$`, 'm').exec(section)?.[1];
  const rename = (text: string): string => text.replace(/\b(traces|logs|NODE)\b/g, (name) => NAMES[name] ?? name);
  const testValues = gateways.set([gateways.BUSY_NODE, ...gateways.QUICK_CLIMB]).join(' ');

  const lines = block('sh')?.trim().split('\n');
  if (lines === undefined) throw new Error(`step ${number} of the page has no commands`);
  const commands = lines
    .flatMap((line) => [...new Set(FENCED.map((ring) => line.replace('tempo.traces', ringName(ring))))])
    .map((line) => rename(line).replace('--values pilot.yaml', `--values '${valuesFile}' ${testValues}`));
  const values = block('yaml');
  return { values: values && rename(values), commands };
}

/** `kubectl rollout status` has no timeout of its own. */
function runCommand(cluster: Cluster, command: string): Promise<string> {
  // The check exits with 3 for the ring without a cluster label, or with 4 because it cannot read serf.
  const check = `'${process.execPath}' '${DIST}' $1 || [ $? -eq 3 -o $? -eq 4 ]`;
  const script = command.replace(/^ringfence (check .*)/, check);
  return cluster.run('timeout', `${(2 * PATIENCE_MS) / 1_000}`, 'bash', '-c', script);
}

/** Waits until the GossipRings of all namespaces are exactly these, each as "NAME FENCED/MEMBERS STAGE". */
async function expectRings(t: Test, cluster: Cluster, expected: readonly string[]): Promise<void> {
  const problems = await problemsAfterWaiting(async () => {
    const { items } = JSON.parse(await cluster.run('kubectl', 'get', 'gring', '-A', '-o=json'));
    const rows: readonly string[] = items
      .map(
        ({ metadata, status }: KubernetesObject) =>
          `${metadata.name} ${status?.fenced}/${status?.members} ${status?.stage}`,
      )
      .sort();
    return rows.join() === expected.join() ? [] : [`found: ${rows.join(', ')}`];
  }, PATIENCE_MS);
  t.strictSame(problems, [], expected.join(', '));
}

/** Polls the gateways until `action` settles, and returns the nodes that were seen without a ready one. */
async function nodesWithoutGatewayDuring(cluster: Cluster, action: Promise<unknown>): Promise<readonly string[]> {
  const uncovered = new Set<string>();
  let isDone = false;
  const poll = async (): Promise<void> => {
    while (!isDone) {
      const ready = await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
      for (const node of NODES) if (!ready.some((pod) => pod.node === node)) uncovered.add(`node${node}`);
      await sleep(1_000);
    }
  };
  await Promise.all([poll(), action.finally(() => (isDone = true))]);
  return [...uncovered];
}

async function gatewayPods(cluster: Cluster): Promise<readonly KubernetesObject[]> {
  return (await podsOf(cluster)).filter(({ metadata }) => metadata.labels?.['app.kubernetes.io/name'] === 'ringfence');
}

async function memberRuns(cluster: Cluster): Promise<readonly string[]> {
  const pods = await podsOf(cluster);
  return pods.filter(({ metadata }) => [NAMESPACE, OTHER_NAMESPACE].includes(metadata.namespace)).map(runOf);
}

function nodeOf({ spec }: KubernetesObject): string {
  return spec.nodeName;
}

function createdMs({ metadata }: KubernetesObject): number {
  return Date.parse(metadata.creationTimestamp);
}

/** NaN for a pod that is not ready. */
function readySinceMs({ status }: KubernetesObject): number {
  const ready = status.conditions?.find((one: KubernetesObject) => one.type === 'Ready' && one.status === 'True');
  return Date.parse(ready?.lastTransitionTime);
}

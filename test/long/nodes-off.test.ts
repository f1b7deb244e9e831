/** `kubectl ringfence off` and `on` at `enforce`, in each state of the gateways. STATES selects some, separated by commas. */
import t, { type Test } from 'tap';
import { type Cluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { idlePod, millicoresOf, podsOf } from '../kubernetes/rig/nodes/full-nodes.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { appStates, extraPodsOf, TESTED, untilStarted } from '../kubernetes/rig/nodes/new-pods.ts';
import { statusOf } from '../kubernetes/rig/nodes/ring-objects.ts';
import * as rig from '../kubernetes/rig/nodes/ways-out.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const OFF_WITHIN_MS = 60_000;
const DISTRIBUTORS = extraPodsOf(TESTED, rig.EXTRA);

/** Each puts the gateways into its state. */
const STATES: Readonly<Record<string, (cluster: Cluster) => Promise<void>>> = {
  async healthy() {},
  'crash-looping': (cluster) => rig.crashLoopGateways(cluster),
  async unschedulable(cluster) {
    const requests = `--requests=cpu=${2 * (await millicoresOf(cluster))}m`;
    await rig.inRingfence(cluster, 'set', 'resources', 'ds/ringfence', '-c', 'gateway', requests);
    await cluster.run('kubectl', 'delete', 'pods', ...gateways.GATEWAY_PODS);
    await fillNode1(cluster);
  },
  /** The gateways see no removal, so they leave their rules. */
  async deleted(cluster) {
    await rig.inRingfence(cluster, 'delete', 'ds/ringfence', '--cascade=orphan');
    await cluster.run('kubectl', 'delete', 'pods', ...gateways.GATEWAY_PODS);
  },
};
const CHOSEN = process.env['STATES']?.split(',') ?? Object.keys(STATES);

t.test('off and on', { skip: requireNodes() }, async (t) => {
  const cluster = await rig.startAllRings(t);
  await gateways.createNamespace(cluster);
  await rig.installWithHelm(cluster);
  await rig.untilAllEnforced(cluster);
  for (const state of CHOSEN) {
    if (t.passing()) await t.test(`off, with gateways that are ${state}`, (t) => turnOff(t, cluster, state));
    if (t.passing()) await t.test('an upgrade repairs the gateways, and on advances again', (t) => turnOn(t, cluster));
  }
});

async function turnOff(t: Test, cluster: Cluster, state: string): Promise<void> {
  await rig.wholeScene(t, cluster, async () => {
    await STATES[state]?.(cluster);
    t.ok((await gateways.podsWithRules(cluster)) > 0, 'the pods have rules');
    // Without a gateway, these pods wait.
    await rig.replaceMembersOfNode2(cluster);
    await waitUntil('the new distributor exists', async () =>
      (await appStates(cluster, DISTRIBUTORS)).length > 0 ? [] : ['not yet'],
    );
    const startMs = Date.now();
    const result = await rig.plugin(cluster, 'off');
    t.comment(`NOTE: ${state}: after ${Math.round((Date.now() - startMs) / 1_000)} s:\n${result.output}`);
    matches(t, result, { code: 0 });
    t.equal(await gateways.podsWithRules(cluster), 0, 'no pod has rules');
    const started = await untilStarted(cluster, DISTRIBUTORS);
    t.ok(Math.max(...started.map(({ startedMs }) => startedMs)) - startMs < OFF_WITHIN_MS, 'no pod waits');
    for (const ring of rig.FENCED_RINGS) t.equal((await statusOf(cluster, ring)).verdict, 'Off');
    matches(t, (await rig.plugin(cluster, 'status')).output, /Ringfence\s+is\s+off/);
    matches(t, (await rig.plugin(cluster, 'status', '--json')).output, /Ringfence\s+is\s+off/);
  });
  await rig.wholeScene(t, cluster, async () => {
    await rig.replaceMembersOfNode2(cluster);
    const states = await untilStarted(cluster, DISTRIBUTORS);
    matches(t, states, [{ initContainers: [] }], 'a new pod does not wait');
  });
}

function turnOn(t: Test, cluster: Cluster): Promise<void> {
  return rig.wholeScene(t, cluster, async () => {
    await cluster.run('kubectl', 'delete', 'pod', 'ballast', '--ignore-not-found');
    // As a GitOps controller does, this undoes every change to the chart's objects.
    await gateways.helm(cluster, 'upgrade', rig.VERSION.chart, '--reuse-values', ...(await takeOverFlags(cluster)));
    await cluster.run('kubectl', 'delete', 'pods', ...gateways.GATEWAY_PODS);
    await gateways.untilReplaced(cluster);
    t.equal(await gateways.podsWithRules(cluster), 0, 'new gateways install no rules');
    matches(t, await rig.plugin(cluster, 'on'), { code: 0 });
    await rig.untilAllEnforced(cluster);
  });
}

/** Helm 4 applies on the server, where fields that kubectl has changed are conflicts. */
async function takeOverFlags(cluster: Cluster): Promise<readonly string[]> {
  return (await cluster.run('helm', 'version', '--short')).startsWith('v3') ? [] : ['--force-conflicts'];
}

/** Leaves no CPU to request on node 1. */
async function fillNode1(cluster: Cluster): Promise<void> {
  const requested = (await podsOf(cluster))
    .filter(({ spec }) => spec.nodeName === 'node1')
    .reduce((sum, { spec }) => sum + Number.parseInt(spec.containers[0].resources.requests?.cpu ?? '0', 10), 0);
  await cluster.apply([idlePod('ballast', 1, (await millicoresOf(cluster)) - requested)]);
  await cluster.run('kubectl', 'wait', 'pod/ballast', '--for=condition=Ready', rig.TIMEOUT);
}

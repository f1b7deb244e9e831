/** Waiting for a fence never keeps an app from starting for ever, and the GossipRing names the pods that wait. */
import { isDeepStrictEqual } from 'node:util';
import t, { type Test } from 'tap';
import type { GatewayCondition } from '../../src/modes/leader/status/status.ts';
import { type Cluster, NODES, PATIENCE_MS, sleep, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { helm, set } from '../kubernetes/rig/nodes/gateways.ts';
import { blockGateway, unblockGateway, untilGatewaysReady } from '../kubernetes/rig/nodes/late-gateways.ts';
import {
  addExtraPods,
  appStates,
  CONTROL,
  DISTRIBUTOR,
  extraPodsOf,
  installAsInReadme,
  lossyScene,
  QUERIER,
  README_IMAGE,
  removeExtraPods,
  servingScene,
  startServingRings,
  TESTED,
  untilStarted,
} from '../kubernetes/rig/nodes/new-pods.ts';
import { statusOf } from '../kubernetes/rig/nodes/ring-objects.ts';
import { NAMESPACE } from '../kubernetes/rig/nodes/rings.ts';
import { CHART } from '../kubernetes/rig/tools.ts';
import { requireNodes } from '../lab/tools.ts';

const EXTRA = [DISTRIBUTOR, QUERIER];
const NEW_PODS = extraPodsOf(TESTED, EXTRA);
const OUTAGE_MS = 30_000;
const AWAIT_TIMEOUT_S = 45;
const TIMEOUT = `--timeout=${PATIENCE_MS / 1_000}s`;

t.test('pods that wait for their fences', { skip: requireNodes() }, async (t) => {
  const cluster = await startServingRings(t);
  await installAsInReadme(cluster);
  const scenes = {
    'a rollout while all gateways are down': rollOutWithoutGateways,
    'an image that cannot be pulled': loseImage,
    "an image that needs the chart's pull secret": usePullSecret,
    'a node without a gateway': excludeNode,
  };
  for (const [name, run] of Object.entries(scenes)) if (t.passing()) await t.test(name, (t) => run(t, cluster));
});

/** Each rollout pauses at its first new pod, and the old pods keep serving. */
function rollOutWithoutGateways(t: Test, cluster: Cluster): Promise<void> {
  const components = ['ingester', 'distributor', 'querier', 'query-frontend'];
  const workloads = [TESTED, CONTROL].flatMap(({ name }) => components.map((one) => `statefulset/${name}-${one}`));
  const firstPods = ['ingester-2', 'distributor-1', 'querier-1', 'query-frontend-0'].map(
    (one) => `${TESTED.name}-${one}`,
  );
  return servingScene(t, cluster, [], async () => {
    for (const node of NODES) blockGateway(cluster, node);
    await cluster.run(
      'kubectl',
      'delete',
      'pods',
      '-n',
      'ringfence',
      '-l',
      'app.kubernetes.io/name=ringfence',
      TIMEOUT,
    );
    await cluster.run('kubectl', 'rollout', 'restart', '-n', NAMESPACE, ...workloads);
    await waitUntil('the first pods have been replaced', async () => {
      const replaced = (await appStates(cluster, firstPods)).filter(({ initContainers }) => initContainers.length > 0);
      return firstPods.filter((name) => !replaced.some((pod) => pod.name === name));
    });
    await sleep(OUTAGE_MS);
    t.strictSame(await runningOf(cluster, firstPods), [], 'the new pods wait');
    for (const node of NODES) unblockGateway(cluster, node);
    await cluster.run('kubectl', 'rollout', 'status', '-n', NAMESPACE, ...workloads, TIMEOUT);
  });
}

/** Nothing tells the webhook that the pull will fail. So the pods are stuck, and the GossipRing must name them. */
async function loseImage(t: Test, cluster: Cluster): Promise<void> {
  await servingScene(t, cluster, EXTRA, () =>
    withoutImage(cluster, async () => {
      await addExtraPods(cluster, EXTRA);
      await untilReported(t, cluster, 'Running');
      t.strictSame(await runningOf(cluster, NEW_PODS), [], 'the pods are stuck');
    }),
  );
  await untilNoneReported(cluster);
  await lossyScene(t, cluster, [], () => removeExtraPods(cluster, EXTRA));
}

/** The app's namespace lacks the secret, so its pods get no init container. */
async function usePullSecret(t: Test, cluster: Cluster): Promise<void> {
  await upgrade(cluster, '--set=imagePullSecrets[0].name=registry');
  await lossyScene(t, cluster, [], async () => {
    await withoutImage(cluster, async () => {
      await addExtraPods(cluster, EXTRA);
      const apps = await untilStarted(cluster, NEW_PODS);
      t.strictSame(
        apps.flatMap(({ initContainers }) => initContainers),
        [],
        'the pods start without the init container',
      );
    });
    await removeExtraPods(cluster, EXTRA);
  });
}

/** After the wait, the pods start without fences. The ring then rejects them, so requests through them fail. */
async function excludeNode(t: Test, cluster: Cluster): Promise<void> {
  const onlyNode1 = 'nodeSelector.kubernetes\\.io/hostname=node1';
  await upgrade(
    cluster,
    '--set-json=imagePullSecrets=[]',
    ...set([onlyNode1, 'gateway.stage=auto', `webhook.awaitTimeout=${AWAIT_TIMEOUT_S}s`]),
  );
  await lossyScene(t, cluster, [], async () => {
    const createdMs = Date.now();
    await addExtraPods(cluster, EXTRA);
    await untilReported(t, cluster, 'Missing');
    for (const { name, startedMs } of await untilStarted(cluster, NEW_PODS)) {
      const seconds = Math.ceil((startedMs - createdMs) / 1_000);
      t.ok(seconds >= AWAIT_TIMEOUT_S, `${name} starts after the wait (${seconds} s)`);
    }
    await untilNoneReported(cluster);
    await removeExtraPods(cluster, EXTRA);
  });
}

/** Also waits until the earlier pods have stopped, because an earlier webhook replica would use the earlier values. */
async function upgrade(cluster: Cluster, ...flags: readonly string[]): Promise<void> {
  await helm(cluster, 'upgrade', CHART, '--reuse-values', '--wait', TIMEOUT, ...flags);
  await untilGatewaysReady(cluster);
  await waitUntil('the earlier pods have stopped', async () => {
    const lines = (await cluster.run('kubectl', 'get', 'pods', '-n', 'ringfence', '--no-headers')).trim().split('\n');
    return lines.filter((line) => !line.includes(' Running '));
  });
}

/** Node 2 lacks Ringfence's image during `act`, and the nodes can pull nothing. Its gateway keeps running. */
async function withoutImage(cluster: Cluster, act: () => Promise<void>): Promise<void> {
  const rename = async (from: string, to: string) => {
    await cluster.onNode(2, 'ctr', '-n', 'k8s.io', 'images', 'tag', from, to);
    await cluster.onNode(2, 'ctr', '-n', 'k8s.io', 'images', 'rm', from);
  };
  await rename(README_IMAGE, `${README_IMAGE}-hidden`);
  await act().finally(() => rename(`${README_IMAGE}-hidden`, README_IMAGE));
}

async function runningOf(cluster: Cluster, names: readonly string[]): Promise<readonly string[]> {
  return (await appStates(cluster, names)).filter(({ startedMs }) => startedMs > 0).map(({ name }) => name);
}

/** Waits until the GossipRing names the new pods, their node, and the state of its gateway. */
async function untilReported(t: Test, cluster: Cluster, gateway: GatewayCondition): Promise<void> {
  await waitUntil('the GossipRing names the waiting pods', async () => {
    const status = await statusOf(cluster, TESTED);
    const named = status.waitingPods?.map((one) => `${one.pod} ${one.node} ${one.gateway}`);
    const expected = NEW_PODS.map((pod) => `${NAMESPACE}/${pod} node2 ${gateway}`);
    return isDeepStrictEqual(named, expected) ? [] : [JSON.stringify(status)];
  });
  const { stage, allFindings = [] } = await statusOf(cluster, TESTED);
  t.ok(
    allFindings.some(({ code }) => code === 'pods_waiting'),
    'the GossipRing has the finding',
  );
  t.equal(stage, 'enforce', 'the waiting pods have not lowered the stage');
}

function untilNoneReported(cluster: Cluster): Promise<void> {
  return waitUntil('the GossipRing names no waiting pod', async () => {
    const { waitingPods = [] } = await statusOf(cluster, TESTED);
    return waitingPods.map(({ pod }) => pod);
  });
}

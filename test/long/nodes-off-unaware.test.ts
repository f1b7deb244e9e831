/** `kubectl ringfence off` at `enforce`, where some fences cannot see the switch. */
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { type Cluster, PATIENCE_MS, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import {
  applyRing,
  deletePods,
  NAMESPACE,
  prepareRings,
  RINGS,
  type Ring,
  untilPods,
} from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { blockApiServer, crashLoopGateways, plugin, unblockApiServer } from '../kubernetes/rig/nodes/ways-out.ts';
import { RELEASED } from '../lab/dist.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const SIZE = 4;
const SERF_RINGS = RINGS.filter(({ app }) => app === 'serf');
const [SERF, CONTROL] = SERF_RINGS as [Ring, Ring];
/** Serf declares a member dead well within this time. */
const WATCH_MS = 20_000;
/** Until then, the kernel retransmits a join that was dropped, and the member rejoins without a restart. */
const RETRANSMITS_END_MS = 130_000;
const MEMBER_LABEL_PATCH = '{"spec":{"template":{"metadata":{"labels":{"app.kubernetes.io/part-of":"memberlist"}}}}}';
const RETIRED = /did not see the switch.*\n {2}kubectl delete pod -n ringfence ringfence-\w+ ringfence-\w+\n/;

t.test('off', { skip: requireNodes() }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const released = await gateways.loadVersion(t, cluster, RELEASED);
  const today = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE, undefined, SERF_RINGS);
  await gateways.createNamespace(cluster);
  const play = (name: string, size: number, act: (t: Test) => Promise<void>) =>
    t.passing() && t.test(name, (t) => scene(t, cluster, { size, rings: SERF_RINGS, isQuiet: true }, () => act(t)));

  await play('gateways of the last release', SIZE, async (t) => {
    await gateways.install(cluster, released, 'gateway.stage=auto', ...gateways.QUICK_CLIMB);
    await untilEnforced(cluster);
    matches(t, await turnOff(t, cluster), RETIRED);
    t.equal(await gateways.podsWithRules(cluster), 0);
    await gateways.upgrade(cluster, today);
    t.equal(await gateways.podsWithRules(cluster), 0, 'an upgrade stays off');
    await turnOn(t, cluster);
  });

  await play('gateways that have lost the API server', SIZE, async (t) => {
    await blockApiServer(cluster);
    // An open watch still delivers events, until its next keep-alive probe is reset.
    await sleep(WATCH_MS);
    matches(t, await turnOff(t, cluster), RETIRED);
    t.equal(await gateways.podsWithRules(cluster), 0);
    await unblockApiServer(cluster);
    await cluster.run('kubectl', 'delete', 'pods', ...gateways.GATEWAY_PODS);
    await gateways.untilReplaced(cluster);
    await turnOn(t, cluster);
  });

  await play('a ring that also has a sidecar', SIZE + 1, async (t) => {
    await addSidecarMember(cluster, today.image);
    await waitFor(cluster, SERF, 'jsonpath={.status.otherStage}=enforce');
    matches(t, await turnOff(t, cluster), /Lowering the sidecars or hosts of serf\.rings/);
    t.equal(await gateways.podsWithRules(cluster), 1, 'only the sidecar keeps its rules');
    matches(t, await plugin(cluster, 'on'), { code: 0 });
    await waitFor(cluster, SERF, `jsonpath={.status.fenced}=${SIZE}`);
    matches(t, await plugin(cluster, 'stage', 'accept', '--wait=2m', '--ring', ringName(SERF)), { code: 0 });
    await waitFor(cluster, SERF, 'jsonpath={.status.stage}=enforce', 2 * PATIENCE_MS);
  });
});

t.test('off names the member that only a restart helps', { skip: requireNodes() }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const today = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, today, gateways.WITHOUT_WAIT, 'gateway.stage=auto', ...gateways.QUICK_CLIMB);
  await gateways.reachStage(cluster, 'enforce');
  await sleep(WATCH_MS);
  await scene(t, cluster, { size: SIZE, isQuiet: true }, async () => {
    await crashLoopGateways(cluster);
    await deletePods(cluster, ['dskit-1', 'control-dskit-1']);
    await untilPods(cluster, RINGS.length * SIZE);
    await sleep(RETRANSMITS_END_MS);
    const [, restart] = /still cut off.*\n {2}(.*)\n/.exec(await turnOff(t, cluster)) ?? [];
    t.equal(restart, `kubectl delete pod -n ${NAMESPACE} dskit-1`);
    await deletePods(cluster, ['dskit-1', 'control-dskit-1']);
  });
});

async function untilEnforced(cluster: Cluster): Promise<void> {
  await waitFor(cluster, SERF, 'jsonpath={.status.stage}=enforce', 2 * PATIENCE_MS);
  await gateways.reachStage(cluster, 'enforce', [SERF]);
}

/** Resolves with the output. */
async function turnOff(t: Test, cluster: Cluster): Promise<string> {
  const startMs = Date.now();
  const { code, output } = await plugin(cluster, 'off');
  t.comment(`NOTE: ${t.name}: after ${Math.round((Date.now() - startMs) / 1_000)} s:\n${output}`);
  t.equal(code, 0);
  await sleep(WATCH_MS);
  return output;
}

async function turnOn(t: Test, cluster: Cluster): Promise<void> {
  matches(t, await plugin(cluster, 'on'), { code: 0 });
  await untilEnforced(cluster);
}

/** Adds a member to each ring. That of the fenced ring has a sidecar, with the gateways' write token. */
async function addSidecarMember(cluster: Cluster, image: string): Promise<void> {
  const { data } = JSON.parse(await cluster.run('kubectl', 'get', 'secret', '-n', 'ringfence', 'ringfence', '-o=json'));
  await cluster.apply([{ apiVersion: 'v1', kind: 'Secret', metadata: { name: 'token', namespace: NAMESPACE }, data }]);
  await applyRing(cluster, CONTROL, 1, { isSibling: true });
  await applyRing(cluster, SERF, 0, { isSibling: true });
  const set = `statefulset/${SERF.name}-querier`;
  await cluster.run('kubectl', 'patch', '-n', NAMESPACE, set, '-p', MEMBER_LABEL_PATCH);
  const inject = [process.execPath, join(import.meta.dirname, '..', '..', 'dist', 'ringfence.js'), 'inject'];
  const flags = [
    `--image=${image}`,
    '--set=token-secret=token',
    `--set=admit-dns=${SERF.name}.${NAMESPACE}.svc.cluster.local`,
  ];
  const script = `kubectl get -n ${NAMESPACE} ${set} -o yaml | "$@" | kubectl replace -f -`;
  await cluster.run('bash', '-o', 'pipefail', '-c', script, 'bash', ...inject, ...flags);
  await cluster.run('kubectl', 'scale', '-n', NAMESPACE, set, '--replicas=1');
}

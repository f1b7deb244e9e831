/** Gateways in a default-deny namespace, and without the API server. UNINSTALLS sets how often the chart is uninstalled at `enforce`. */
import { resolve } from 'node:path';
import t, { type Test } from 'tap';
import { type Cluster, sleep, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { enforcePolicies } from '../kubernetes/rig/nodes/network-policies.ts';
import { ringName, statusOf, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, memberPods, prepareRings, type Ring } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { blockApiServer, crashLoopGateways, unblockApiServer } from '../kubernetes/rig/nodes/ways-out.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const UNINSTALLS = Number(process.env['UNINSTALLS'] ?? 1);
const SIZE = 4;
/** Longer than Serf needs to declare a silent member dead. */
const WATCH_MS = 10_000;
const WHOLE_WITHIN_MS = 60_000;
const DEFAULT_DENY = 'networkPolicy.defaultDeny=true';
const [SERF] = FENCED as [Ring];

interface Setup {
  readonly cluster: Cluster;
  readonly version: gateways.Version;
  applyPolicies(): Promise<void>;
}

t.test('a locked-down cluster', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await cluster.apply([
    policy('default-deny', { policyTypes: ['Ingress', 'Egress'] }),
    policy('this-test', { ingress: [{ from: [{ ipBlock: { cidr: '10.77.0.1/32' } }], ports: [{ port: 9746 }] }] }),
  ]);
  await t.test('with a default-deny policy', async (t) => {
    const setup = { cluster, version, applyPolicies: enforcePolicies(t, cluster) };
    const step = async (name: string, act: (t: Test, setup: Setup) => Promise<void>) => {
      if (t.passing())
        await t.test(name, async (t) => void (await scene(t, cluster, { size: SIZE }, () => act(t, setup))));
    };
    await step('the install needs one value', install);
    await step('an unreachable webhook is reported', blockWebhook);
    await step('a gateway without the API server replaces only one that has lost it too', updateWithoutApiServer);
    await step('without egress, the emergency command lowers every fence', denyEgress);
    for (let i = 1; i <= UNINSTALLS; i++) await step(`uninstall ${i} at enforce`, uninstallAndReinstall);
    await step('uninstall at enforce while a gateway is down', uninstallWithGatewayDown);
    if (t.passing()) await t.test('a reboot without the API server', (t) => rebootWithoutApiServer(t, setup));
  });
});

function policy(name: string, spec: object): object {
  const metadata = { name, namespace: 'ringfence' };
  return { apiVersion: 'networking.k8s.io/v1', kind: 'NetworkPolicy', metadata, spec: { podSelector: {}, ...spec } };
}

async function install(t: Test, { cluster, version }: Setup): Promise<void> {
  const values = [...gateways.imageValues(version.image), gateways.BUSY_NODE, ...gateways.QUICK_CLIMB];
  await gateways.helm(cluster, 'install', version.chart, ...gateways.set(values));
  await untilMatches('the log names the cause', /NetworkPolicy .* is a likely cause/, () => gatewayLogs(cluster));
  const lines = await gateways.logLines(cluster);
  const reported = lines.find(({ msg }) => String(msg).includes('NetworkPolicy'));
  const seconds = (Date.parse(reported?.time ?? '') - Date.parse(lines[0]?.time ?? '')) / 1_000;
  t.comment(`NOTE: after ${seconds} s: ${reported?.['msg']}`);

  const more = [DEFAULT_DENY, 'gateway.stage=auto', 'webhook.awaitGateway=true', 'webhook.replicas=1'];
  await gateways.helm(cluster, 'upgrade', version.chart, '--reuse-values', '--wait', ...gateways.set(more));
  await gateways.hurryValues(cluster);
  await gateways.reachStage(cluster, 'enforce');
  for (const ring of FENCED) await waitFor(cluster, ring, 'condition=Ready');
}

async function blockWebhook(t: Test, { cluster, version, applyPolicies }: Setup): Promise<void> {
  const problems = async () => `${(await statusOf(cluster, SERF)).gatewayProblems ?? 'none'}`;
  t.equal(await problems(), 'none');
  await cluster.run('kubectl', 'delete', 'networkpolicy', '-n', 'ringfence', 'ringfence-webhook-allow');
  await applyPolicies();
  const blockedMs = Date.now();
  await untilMatches('the GossipRing names the cause', /cannot reach the webhook.*NetworkPolicy/, problems);
  t.comment(`NOTE: after ${Math.round((Date.now() - blockedMs) / 1_000)} s: ${await problems()}`);
  await gateways.helm(cluster, 'upgrade', version.chart, '--reuse-values', '--set', 'webhook.awaitGateway=false');
  await untilMatches('the problem ends', /^none$/, problems);
  await gateways.untilReplaced(cluster);
}

async function updateWithoutApiServer(t: Test, { cluster }: Setup): Promise<void> {
  const readyGateways = () => cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
  const old = await readyGateways();
  await blockApiServer(
    cluster,
    old.map(({ address }) => address),
  );
  await cluster.run('kubectl', 'rollout', 'restart', '-n', 'ringfence', 'ds/ringfence');
  const waits = /not ready: this gateway cannot reach the API server, and the gateway \S+ can/;
  await untilMatches('the new gateway waits', waits, () => gatewayLogs(cluster));
  await sleep(WATCH_MS);
  t.strictSame(await readyGateways(), old, 'the old gateways stay');

  await blockApiServer(cluster);
  await gateways.untilReplaced(cluster);
  await gateways.reachStage(cluster, 'enforce');
  await sleep(WATCH_MS);
  await unblockApiServer(cluster);
  for (const ring of FENCED)
    await untilMatches('the ring is healthy', /healthy and protected/, () =>
      plugin(cluster, 'status', '--ring', ringName(ring)),
    );
}

async function denyEgress(t: Test, { cluster, version, applyPolicies }: Setup): Promise<void> {
  const patch = ['--type=json', '-p', '[{"op": "remove", "path": "/spec/egress"}]'];
  await cluster.run('kubectl', 'patch', 'networkpolicy', '-n', 'ringfence', 'ringfence-allow', ...patch);
  await applyPolicies();
  const status = () => plugin(cluster, 'status', '--exit-code').catch((error: Error) => `failed: ${error.message}`);
  await untilMatches('the status is not healthy', /^failed: .*NetworkPolicy/s, status);
  t.comment(await status());
  for (const ring of FENCED) t.comment(await plugin(cluster, 'stage', 'observe', '--force', '--ring', ringName(ring)));
  t.strictSame([...new Set((await gateways.fences(cluster)).map(({ stage }) => stage))], ['observe']);
  await sleep(WATCH_MS);

  await cluster.run('kubectl', 'delete', 'networkpolicy', '-n', 'ringfence', 'ringfence-allow');
  await gateways.helm(cluster, 'upgrade', version.chart, '--reuse-values');
  await applyPolicies();
  for (const ring of FENCED) await waitFor(cluster, ring, 'jsonpath={.status.heldAt}=observe');
  await forceEnforce(cluster);
}

async function uninstallAndReinstall(t: Test, { cluster, version }: Setup): Promise<void> {
  await gateways.helm(cluster, 'uninstall', '--wait');
  await sleep(WATCH_MS);
  t.equal(await gateways.podsWithRules(cluster), 0, 'no pod has nftables rules');
  await gateways.install(cluster, version, gateways.MANUAL, DEFAULT_DENY, ...gateways.QUICK_CLIMB);
  await gateways.reachStage(cluster, 'observe');
  await forceEnforce(cluster);
}

async function uninstallWithGatewayDown(t: Test, setup: Setup): Promise<void> {
  // The kernel fallback must have learned the members, and seen their DSCP marks.
  await sleep(WATCH_MS);
  await crashLoopGateways(setup.cluster, [2]);
  await uninstallAndReinstall(t, setup);
}

async function rebootWithoutApiServer(t: Test, { cluster }: Setup): Promise<void> {
  // The gateways must have cached the pods and the GossipRings.
  await sleep(2 * WATCH_MS);
  await blockApiServer(cluster);
  const before = await memberPods(cluster);
  await scene(t, cluster, { size: SIZE, withinMs: 0, rebooted: new Set([2]) }, async () => {
    await cluster.cutPower(2);
    await cluster.boot(2);
    // A fence's temporary allowance for a new address normally ends after a minute.
    await sleep(2 * WHOLE_WITHIN_MS);
  });
  const moved = (await memberPods(cluster)).filter((pod) =>
    before.some((old) => old.name === pod.name && old.address !== pod.address),
  );
  t.ok(moved.length > 0, `${moved.length} pods have new addresses`);
  await gateways.reachStage(cluster, 'enforce');
}

async function forceEnforce(cluster: Cluster): Promise<void> {
  for (const ring of FENCED) {
    await waitFor(cluster, ring, `jsonpath={.status.fenced}=${SIZE}`);
    for (const stage of ['accept', 'label', 'enforce'])
      await gateways.ringfence(cluster, 'stage', stage, '--fleet', '--force', '--ring', ringName(ring));
  }
  await gateways.reachStage(cluster, 'enforce');
}

const gatewayLogs = (cluster: Cluster) => cluster.run('kubectl', 'logs', ...gateways.GATEWAY_PODS, '--tail=-1');

const plugin = (cluster: Cluster, ...args: readonly string[]) =>
  cluster.run(process.execPath, resolve('dist/kubectl-ringfence.js'), ...args);

function untilMatches(what: string, pattern: RegExp, read: () => Promise<string>): Promise<void> {
  return waitUntil(what, async () => {
    const text = await read();
    return pattern.test(text) ? [] : [text];
  });
}

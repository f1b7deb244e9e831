/** How a whole gateway starts, stops and retires on a mock node. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import type { GatewayFile } from '../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { GatewayAssembly } from '../../../src/modes/assembly/gateway.ts';
import { GATEWAY_LOOKUP_LIFE_MS } from '../../../src/modes/gateway/installation/own-gateways.ts';
import { DESELECTED_AFTER_MS } from '../../../src/modes/gateway/watch/departed-pods.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { MockPod } from '../../control/fence/mock-pod.ts';
import { including, lacks, matches } from '../../matches.ts';
import { MockNode } from './mock-node.ts';

const RULES_REMAIN = /leaving the nftables rules in the pods/;

function configOf(gateway: object, stateFile?: string) {
  const admin = { writeToken: 'a-token-of-sixteen-characters' };
  const config = parseConfig(JSON.stringify({ gateway, admin, stateFile, log: { format: 'json' } }), 'g.yaml', {});
  return { config, settings: config.gateway as GatewayFile };
}

async function startGateway(t: Test, change: Partial<MockNode> = {}, stateFile?: string) {
  const pod = new MockPod(t);
  const node = Object.assign(new MockNode(pod), change);
  const lines: string[] = [];
  const assembly = new GatewayAssembly({
    ...configOf({ stage: 'accept' }, stateFile),
    nodeName: 'node-1',
    clock: pod.clock,
    logDestination: { write: (line: string) => void lines.push(line) },
  });
  const gateway = await assembly.start(node);
  const stop = async () => {
    await Promise.all([gateway.stop(), pod.pass(1_000)]);
    assembly.log.close();
  };
  t.teardown(stop);
  await pod.pass(6_000);
  return { pod, node, lines, assembly, stop, state: node.adminState as Required<ProcessState> };
}

t.test('a gateway fences its pods and leads. When it stops, it releases everything but the rules', async (t) => {
  const { pod, node, lines, assembly, state, stop } = await startGateway(t);
  const config = { cluster: 'tempo.default', stage: undefined, goal: 'accept' };
  matches(t, assembly.rings.fences, [{ config }], 'the leader moves the fence to the configured stage');
  matches(t, lines, including(/guards default\/tempo-ingester-0/));
  t.strictSame([node.hasRules, node.leaseHolder, node.running.size], [true, 'gateway', 4]);
  t.strictSame(await state.gatewayNotReady(), []);
  matches(t, state.gateway?.cluster(), { isLeader: true });
  matches(t, lines, including(/admin API on http:\/\/127.0.0.1:9746/));
  await stop();
  t.strictSame([node.hasRules, node.leaseHolder, [...node.running]], [true, '', []]);
  matches(t, lines, including(RULES_REMAIN));
  await pod.clock.pass(5_000);
  t.strictSame([pod.paths[0]?.state, pod.clock.planned(), node.api.watches.size], ['stopped', 0, 0]);
});

t.test('a retired gateway removes its rules and stored files, and does not fence again', async (t) => {
  const directory = t.testdir();
  const { pod, node, lines, state, stop } = await startGateway(t, {}, join(directory, 'state.json'));
  t.strictSame(await state.retire(), []);
  node.changeSettings(configOf({ stage: 'observe' }).settings);
  await pod.pass(3_000);
  t.strictSame([node.hasRules, node.leaseHolder, pod.paths.length], [false, '', 1]);
  matches(t, state.gateway?.pods(), [{ why: /the gateway has retired/ }]);
  matches(t, lines, including(/the gateway is retiring/));
  await stop();
  t.strictSame(readdirSync(directory), []);
  lacks(t, lines.join(), RULES_REMAIN);
});

t.test('retiring reports each pod whose rules cannot be removed', async (t) => {
  const { state } = await startGateway(t, { removalError: new Error('nft failed') });
  t.strictSame(await state.retire(), ['tempo-ingester-0: nft failed']);
});

t.test('a pod keeps its fence if its labels return, and loses it and its rules if they do not', async (t) => {
  const { pod, node, assembly } = await startGateway(t);
  const [fence] = assembly.rings.fences;
  node.removeLabels();
  await pod.pass(2_000);
  node.annotate({});
  await pod.pass(2 * DESELECTED_AFTER_MS);
  t.ok(node.hasRules && assembly.rings.fences[0] === fence);
  node.removeLabels();
  await pod.pass(DESELECTED_AFTER_MS + 500);
  t.strictSame([node.hasRules, assembly.rings.fences.length], [false, 0]);
});

t.test('a pod that leaves the watch keeps its fence during an outage, and its rules at a stop', async (t) => {
  const { pod, node, assembly, stop } = await startGateway(t);
  node.removeLabels();
  node.api.fail('pods', new Error('connection refused'));
  await pod.pass(2 * DESELECTED_AFTER_MS);
  t.equal(assembly.rings.fences.length, 1);
  await stop();
  t.ok(node.hasRules);
});

t.test('a force-deleted pod loses its fence at once, but keeps its rules', async (t) => {
  const { pod, node, assembly } = await startGateway(t);
  node.forceDelete();
  await pod.pass(250);
  t.strictSame([node.hasRules, assembly.rings.fences.length], [true, 0]);
});

t.test('reloaded settings apply at once', async (t) => {
  const { pod, node, state } = await startGateway(t);
  node.changeSettings(configOf({ stage: 'accept', shield: false }).settings);
  await pod.pass(250);
  matches(t, state.fences, [{ config: { shield: false } }]);
});

t.test('only a gateway of the Helm chart coordinates, and checks its netnsDir', async (t) => {
  const installed = await startGateway(t, { isNetnsDirRight: false });
  matches(t, installed.lines, including(/set the chart's netnsDir/));
  for (const name of Object.keys(installed.node.environment)) {
    const environment = { ...installed.node.environment, [name]: '' };
    const { node, lines, state } = await startGateway(t, { isNetnsDirRight: false, environment });
    matches(t, state.gateway?.cluster(), { isStandalone: true }, `without ${name}`);
    t.strictSame([node.leaseHolder, state.report], ['', undefined]);
    lacks(t, lines.join(), 'netnsDir');
  }
});

t.test("a gateway recognises its installation's other gateways", async (t) => {
  const { pod, node, state } = await startGateway(t);
  t.equal(await state.isOwnGateway?.('10.0.0.2'), false);
  const labels = {
    'app.kubernetes.io/name': 'ringfence',
    'app.kubernetes.io/instance': 'ringfence',
    'pod-template-generation': '1',
  };
  node.api.put('pods', { metadata: { uid: 'other', namespace: 'ringfence', name: 'other', labels }, spec: {} });
  await pod.pass(GATEWAY_LOOKUP_LIFE_MS);
  t.equal(await state.isOwnGateway?.('10.0.0.2'), true);
});

t.test('an annotation lowers the stage at once, and raises it only when that is safe', async (t) => {
  const { pod, node, lines, state, assembly } = await startGateway(t);
  await assembly.rings.fences[0]?.adoption.machine.begin('accept', 'peers', 'a peer');
  const after = async (stage: string, ms: number) => {
    lines.length = 0;
    node.annotate({ 'ringfence.dev/stage': stage });
    await pod.pass(ms);
    const logged = lines.flatMap((line) => /applied the new settings|not applied yet/.exec(line) ?? []);
    return [state.fences[0]?.adoption.machine.stage(), logged];
  };
  t.strictSame(await after('enforce', 20_000), ['accept', ['not applied yet']]);
  const [waiting] = JSON.parse((await state.report?.('{"nonce":"n","rosters":[]}', 'token'))?.body ?? '').waiting;
  matches(t, waiting, {
    rings: ['tempo.default'],
    text: /has new settings that are not applied yet/,
    isOnlyStage: true,
  });
  t.strictSame(await after('observe', 1_000), ['observe', ['applied the new settings']]);
  t.strictSame(await after('observe', 10_000), ['observe', []]);
  matches(t, state.gateway?.pods(), [{ state: 'fenced' }]);
});

const RELEASE = "the pod's admin API on 127.0.0.1";

t.test('a waiting pod that has opted out is released, until its app has started', async (t) => {
  const { pod, node, lines } = await startGateway(t);
  node.setInitContainer({ running: {} });
  await pod.pass(3_000);
  t.notOk(node.running.has(RELEASE), 'a fenced pod needs no release');
  const optedOut = { 'ringfence.dev/fence': 'off' };
  node.setInitContainer({ running: {} }, optedOut);
  await pod.pass(3_000);
  t.strictSame([node.hasRules, node.running.has(RELEASE)], [false, true]);
  matches(t, lines, including(/letting default\/tempo-ingester-0 start without a fence: it has opted out/));
  node.setInitContainer({ terminated: { exitCode: 0 } }, optedOut);
  await pod.pass(1_000);
  t.notOk(node.running.has(RELEASE));
});

t.test('a waiting pod that cannot be fenced is released after some attempts', async (t) => {
  const { pod, node } = await startGateway(t, { isNetnsDirRight: false, installError: new Error('nft failed') });
  node.isNetnsDirRight = true;
  node.setInitContainer({ running: {} });
  await pod.pass(5_000);
  t.notOk(node.running.has(RELEASE));
  await pod.pass(5_000);
  t.ok(node.running.has(RELEASE));
});

t.test('a closed gossip port is blamed on the app only after its pod has initialized', async (t) => {
  const { pod, node, assembly, state } = await startGateway(t);
  const closed = 'the app does not listen on TCP port 7946';
  for (const path of pod.paths) path.notReady = async () => ({ path: [], app: [closed] });
  const reasons = async () => {
    await pod.pass(30_000);
    return assembly.rings.fences.flatMap(({ config }) => state.notReady(config.name));
  };
  node.setPhase('Pending');
  matches(t, await reasons(), [/still initializing/]);
  node.setPhase('Running');
  t.strictSame(await reasons(), [closed]);
  node.setInitContainer({ running: {} });
  matches(t, await reasons(), [/still initializing/], 'init containers run again after a reboot');
});

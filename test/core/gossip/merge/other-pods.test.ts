import t from 'tap';
import {
  NO_OTHER_PODS,
  otherPodsOf,
  type PodScope,
  trackOtherPods,
} from '../../../../src/core/gossip/merge/other-pods.ts';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../../src/core/gossip/merge/quarantine.ts';
import { quarantinePacket, quarantinePushPull } from '../../../../src/core/gossip/merge/quarantine-messages.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { NO_IDENTITY_RULES } from '../../../../src/core/policy/admission.ts';
import {
  encodeMessage,
  encodePushPull,
  type Message,
  type PushPullNode,
} from '../../../../src/core/protocol/messages.ts';
import { finish } from '../../../../src/core/protocol/work.ts';
import { alive, appFrame, dead, frame, ping, row, START_MS } from '../frames.ts';
import { directoryOf, LISTED_MS, otherPods, podAt, SCOPE } from './pods.ts';

const [A, B, C] = ['10.0.0.1', '10.0.0.2', '10.0.0.3'];
const PODS = otherPods(podAt('loki-0', [A, B]), podAt('loki-1', [C]));
const OURS = { rings: ['tempo'], namespace: 'ours' };
const CIDR_OF_C = [{ address: C, prefix: 32, family: 'ipv4' }] as const;

function setUp(...listed: Parameters<typeof directoryOf>) {
  const directory = directoryOf(...listed);
  const seen = (scope: Partial<PodScope> = {}, labelMs = 0) =>
    otherPodsOf(directory, { ...SCOPE, ...scope }, () => labelMs);
  const addresses = (...how: Parameters<typeof seen>) => [A, B, C].filter((one) => seen(...how).has('loki-0', one));
  return { directory, seen, addresses };
}

t.test('an address that the admission rules name is left out, unless a pod of ours explains that', async (t) => {
  const { seen, addresses } = setUp(podAt('loki-0', [A, B, C]), podAt('tempo-0', [C], OURS));
  t.strictSame(addresses(), [A, B, C]);
  t.strictSame(addresses({ dns: [B, C] }), [A, C]);
  t.strictSame(
    [A, B, C].filter((one) => seen({ dns: [B, C] }).isExempt('loki-0', one)),
    [B],
  );
  t.strictSame(addresses({ cidrs: CIDR_OF_C }), [A, B], 'a CIDR counts in any case');
});

t.test('our label counts for an address only since the pod was listed there', async (t) => {
  const { directory, addresses } = setUp(podAt('loki-0', [A, C]), podAt('tempo-0', [C], OURS));
  t.strictSame(addresses({}, LISTED_MS - 1), [A, C], 'the former owner showed it');
  t.strictSame(addresses({}, LISTED_MS + 1), [C]);
  directory.apply({ changed: [podAt('tempo-0', [A], OURS)], forgotten: [] });
  t.strictSame(addresses({}, LISTED_MS + 1), [A], 'our pod explains only its present address');
});

t.test('a pod that the selector misses may be a member at observe, or if it shares a Service with ours', async (t) => {
  const { directory, addresses } = setUp(podAt('loki-0', [B], { isSelected: false, rings: [], services: ['gossip'] }));
  t.strictSame([addresses({ isObserving: true }), addresses()], [[], [B]]);
  const ours = podAt('tempo-0', [A], { ...OURS, services: ['gossip'] });
  directory.apply({ changed: [ours], forgotten: [] });
  t.strictSame(addresses(), []);
  directory.apply({ changed: [], forgotten: [ours] });
  t.strictSame(addresses(), [B]);
});

t.test('a name looks foreign by itself only from accept on, without CIDRs and without a namesake', async (t) => {
  const { seen, addresses } = setUp(podAt('loki-0', [A, B]), podAt('loki-0', [A], OURS), podAt('loki-1', [C]));
  const names = (scope: Partial<PodScope>) => ['loki-0', 'loki-1', 'nobody'].filter(seen(scope).looksForeign);
  t.strictSame(names({}), ['loki-1']);
  t.strictSame(names({ dns: [C] }), [], 'DNS lists the pod as a member');
  t.strictSame([names({ cidrs: CIDR_OF_C }), names({ isObserving: true })], [[], []]);
  t.strictSame(addresses(), [B], "the namesake's address is never foreign");
});

t.test("a change of another ring's pod gives a fence no new rules", async (t) => {
  const directory = directoryOf(podAt('tempo-0', [A], OURS));
  const podsIn = trackOtherPods(directory, () => 0);
  t.equal(podsIn(SCOPE), NO_OTHER_PODS);
  const told: number[] = [];
  const stop = directory.watch(({ changed }) => told.push(changed.length));
  directory.apply({ changed: [], forgotten: [] });
  directory.apply({ changed: [podAt('loki-0', [B])], forgotten: [] });
  const pods = podsIn(SCOPE);
  stop();
  directory.apply({ changed: [podAt('loki-0', [C])], forgotten: [] });
  t.equal(podsIn({ ...SCOPE }), pods);
  t.strictSame([pods.has('loki-0', B), pods.has('loki-0', C), told], [false, true, [1]]);
  t.equal(podsIn({ ...SCOPE, dns: [C] }).has('loki-0', C), false, 'a change of its own scope does');
});

t.test("the app's pings and tables show that it holds another ring's pod", async (t) => {
  let isQuarantining = true;
  const ring = createGossipView({
    ...{ startedMs: 0, identity: NO_IDENTITY_RULES, graceMs: 0, proven: () => false },
    quarantining: () => isQuarantining,
    quarantineScope: () => ({ byGossip: false, pods: PODS }),
  });
  const peer = { address: '10.0.0.3', port: 7946 };
  ring.message(appFrame({ peer }), ping('tempo-0'));
  ring.node(frame({ kind: 'stream' }), row('loki-1', 'alive', '10.0.0.3'));
  ring.node(appFrame({ kind: 'stream' }), row('loki-1', 'left', '10.0.0.3'));
  t.equal(ring.otherPodSighting(), undefined, "another name, a peer's table and a member that left show nothing");
  ring.message(appFrame({ peer, rejected: true }), ping('loki-1'));
  t.strictSame(ring.otherPodSighting(), { address: '10.0.0.3', transport: 'native', atMs: START_MS });
  ring.node(appFrame({ kind: 'stream', transport: 'dskit' }), row('loki-1', 'alive', '10.0.0.3'));
  t.equal(ring.otherPodSighting()?.transport, 'dskit');
  ring.setDeclaredLeft([{ name: 'loki-1', ...peer }]);
  const set = createQuarantine(ring.quarantineRules(START_MS), PODS);
  const passes = (name: string) =>
    finish(quarantinePacket(encodeMessage(dead(name, 1, name)), set, appFrame())).packet !== undefined;
  t.strictSame([passes('loki-1'), passes('tempo-0')], [false, true], 'the app cannot pass on that a foreigner left');
  const table = (...nodes: PushPullNode[]) => encodePushPull({ join: false, nodes, userState: new Uint8Array(0) });
  const rows = [row('tempo-0', 'left'), row('loki-1', 'left', '10.0.0.3')] as const;
  t.strictSame(finish(quarantinePushPull(table(...rows), set, appFrame())).message, table(rows[0]), 'nor in its table');
  isQuarantining = false;
  t.equal(ring.isOtherPod({ name: 'loki-1', ...peer }, START_MS), false, 'nobody is stripped at observe');
});

t.test('without quarantine: true, both name and address must be those of a pod of another ring', async (t) => {
  let scope = { byGossip: false, pods: PODS };
  const identity = { ...NO_IDENTITY_RULES, names: ['tempo-*'] };
  const ring = createGossipView({
    startedMs: 0,
    // Such a fence strips nobody by name alone until it has read a table.
    foundRunning: true,
    identity,
    graceMs: 0,
    proven: () => false,
    quarantineScope: () => scope,
  });
  const strips = (name: string, last: number) =>
    createQuarantine(ring.quarantineRules(1), PODS).foreignAlive(name, Uint8Array.of(10, 0, 0, last), 7946);
  t.strictSame([strips('loki-0', 2), strips('loki-1-0a1b2c3d', 3)], [true, true]);
  t.strictSame([strips('loki-0', 3), strips('tempo-0', 1), strips('mimir-0', 9)], [false, false, false]);
  const { instances } = createQuarantine(ring.quarantineRules(1), PODS);
  t.strictSame([instances.has('loki-1', '10.0.0.3:9095'), instances.has('loki-1', '10.0.0.1:9095')], [true, false]);
  scope = { byGossip: true, pods: PODS };
  t.strictSame([strips('loki-0', 2), strips('mimir-0', 9)], [true, true], 'quarantine: true goes further');
});

t.test('a proven name counts at its address alone', async (t) => {
  const { seen, directory } = setUp(podAt('loki-0', [A, B]), podAt('loki-1', [C]));
  const pods = seen({ places: [`${A} a name`] });
  t.strictSame(
    [pods.has('a name', A), pods.has('a name', B), pods.hasName('a name'), pods.looksForeign('a name')],
    [true, false, true, false],
  );
  t.strictSame(
    directory.at(new Set([B])).map(({ pod, address }) => [pod.name, address]),
    [['loki-0', B]],
  );
});

t.test('an app that ran unfenced announces only the members at addresses of its ring', async (t) => {
  const { seen } = setUp(podAt('tempo-1', [B], OURS));
  const withheld = (...how: Parameters<typeof seen>) => [A, B, C].filter(seen(...how).isWithheld);
  const unfencedApp = [A];
  t.strictSame(withheld(), []);
  t.strictSame(withheld({ unfencedApp }), [C]);
  t.strictSame(withheld({ unfencedApp, dns: [C] }), []);
  t.strictSame(withheld({ unfencedApp, cidrs: CIDR_OF_C }), []);
  t.strictSame(withheld({ unfencedApp }, 1), [], 'the address has sent our cluster label');
});

t.test('a withheld member is stripped only from the gossip that the app sends', async (t) => {
  const pods = setUp(podAt('loki-0', [B])).seen({ unfencedApp: [A] });
  const set = createQuarantine(NO_QUARANTINE_RULES, pods);
  const passes = (message: Message, source = appFrame()) =>
    finish(quarantinePacket(encodeMessage(message), set, source)).packet !== undefined;
  t.strictSame([passes(alive('app', A)), passes(alive('01J', C))], [true, false]);
  t.ok(passes(alive('01J', C), frame()), 'a peer may announce it');
  t.ok(passes(dead('01J')));

  const table = (...nodes: PushPullNode[]) => encodePushPull({ join: true, nodes, userState: new Uint8Array(0) });
  const kept = (rows: PushPullNode[], source = appFrame()) =>
    finish(quarantinePushPull(table(...rows), set, source)).message;
  const [unknown, app, gone] = [row('01J', 'alive', C), row('app', 'alive', A), row('01K', 'dead', C)];
  const rows = [unknown, app, row('loki-0', 'alive', B), gone];
  t.strictSame(kept(rows), table(app, gone));
  t.strictSame(kept(rows, frame({ answer: true })), table(app, gone), 'also in its response to a peer');
  t.strictSame(kept([unknown, app], frame()), table(unknown, app));
  t.strictSame(kept([unknown, gone]), table(unknown, gone), 'the only alive member is the app, at another address');
});

import t from 'tap';
import { NO_OTHER_PODS, type OtherPod, trackOtherPods } from '../../../../src/core/gossip/merge/other-pods.ts';
import { createQuarantine } from '../../../../src/core/gossip/merge/quarantine.ts';
import { quarantinePacket, quarantinePushPull } from '../../../../src/core/gossip/merge/quarantine-messages.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { NO_IDENTITY_RULES } from '../../../../src/core/policy/admission.ts';
import { encodeMessage, encodePushPull, type PushPullNode } from '../../../../src/core/protocol/messages.ts';
import { appFrame, dead, frame, ping, row, START_MS } from '../frames.ts';

const PODS = {
  ...NO_OTHER_PODS,
  addresses: new Map([
    ['loki-0', ['10.0.0.1', '10.0.0.2']],
    ['loki-1', ['10.0.0.3']],
  ]),
};

function setUp(...pods: (Partial<OtherPod> & Pick<OtherPod, 'address'>)[]) {
  const world = {
    listed: pods.map((pod) => ({ name: 'loki-0', isSelected: true, isOwnAddress: false, hasNamesake: false, ...pod })),
    isObserving: false,
    namedBy: {} as Record<string, 'cidr' | 'listing'>,
    ownLabelMs: 0,
    hasCidrs: false,
  };
  const foreign = trackOtherPods({
    listed: () => world.listed,
    isObserving: () => world.isObserving,
    revision: () => Object.keys(world.namedBy).length,
    namedBy: (address) => world.namedBy[address],
    hasCidrs: () => world.hasCidrs,
    ownLabelMs: () => world.ownLabelMs,
  });
  return { world, foreign, addresses: (nowMs: number) => [...foreign(nowMs).addresses.values()].flat() };
}

t.test('an address that the admission rules name is left out, unless a pod of ours explains that', async (t) => {
  const { world, foreign, addresses } = setUp({ address: 'a' }, { address: 'b' }, { address: 'c', isOwnAddress: true });
  t.strictSame([...foreign(1_000).addresses], [['loki-0', ['a', 'b', 'c']]]);
  world.namedBy = { b: 'listing', c: 'listing' };
  t.strictSame(addresses(1_010), ['a', 'c']);
  t.strictSame([...foreign(1_010).exempt], [['loki-0', ['b']]]);
  t.equal(foreign(1_010), foreign(60_000), 'the same result is the same object');
  world.namedBy = { c: 'cidr' };
  t.strictSame(addresses(61_000), ['a', 'b'], 'a CIDR counts in any case');
  t.equal(setUp().foreign(1_000), NO_OTHER_PODS);
});

t.test('our label counts for an address only since the pod was listed there', async (t) => {
  const { world, addresses } = setUp({ address: 'a' }, { address: 'c', isOwnAddress: true });
  world.ownLabelMs = 900;
  t.strictSame(addresses(1_000), ['a', 'c'], 'the former owner showed it');
  world.ownLabelMs = 1_100;
  t.strictSame(addresses(6_000), ['c']);
  t.strictSame(addresses(60_000), ['c']);
});

t.test('at observe a pod that the selector misses may be a member', async (t) => {
  const { world, addresses } = setUp({ address: 'a' }, { address: 'b', isSelected: false });
  world.isObserving = true;
  t.strictSame(addresses(1_000), ['a']);
  world.isObserving = false;
  t.strictSame(addresses(1_010), ['a', 'b']);
});

t.test('a name looks foreign by itself only from accept on, without CIDRs and without a namesake', async (t) => {
  const { world, foreign } = setUp({ address: undefined }, { name: 'loki-1', address: 'b', hasNamesake: true });
  const { names } = foreign(1_000);
  t.strictSame([...names], ['loki-0']);
  world.namedBy = { b: 'listing' };
  t.equal(foreign(2_000).names, names, 'the same names are the same object');
  world.listed = [{ name: 'loki-0', address: 'b', isSelected: false, isOwnAddress: false, hasNamesake: false }];
  t.equal(foreign(3_000).names.size, 0, 'DNS lists the pod as a member');
  Object.assign(world, { namedBy: {}, hasCidrs: true });
  t.equal(foreign(10_000).names.size, 0);
  Object.assign(world, { hasCidrs: false, isObserving: true });
  t.equal(foreign(20_000).names.size, 0);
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
  const set = createQuarantine(ring.quarantineRules(START_MS));
  const passes = (name: string) =>
    quarantinePacket(encodeMessage(dead(name, 1, name)), set, appFrame()).packet !== undefined;
  t.strictSame([passes('loki-1'), passes('tempo-0')], [false, true], 'the app cannot pass on that a foreigner left');
  const table = (...nodes: PushPullNode[]) => encodePushPull({ join: false, nodes, userState: new Uint8Array(0) });
  const rows = [row('tempo-0', 'left'), row('loki-1', 'left', '10.0.0.3')] as const;
  t.strictSame(quarantinePushPull(table(...rows), set, appFrame()).message, table(rows[0]), 'nor in its table');
  isQuarantining = false;
  t.equal(ring.isOtherPod({ name: 'loki-1', ...peer }, START_MS), false, 'nobody is stripped at observe');
});

t.test('without quarantine: true, both name and address must be those of a pod of another ring', async (t) => {
  let scope = { byGossip: false, pods: PODS };
  const identity = { ...NO_IDENTITY_RULES, names: ['tempo-*'] };
  const ring = createGossipView({
    startedMs: 0,
    identity,
    graceMs: 0,
    proven: () => false,
    quarantineScope: () => scope,
  });
  const strips = (name: string, last: number) =>
    createQuarantine(ring.quarantineRules(1)).foreignAlive(name, Uint8Array.of(10, 0, 0, last), 7946);
  t.strictSame([strips('loki-0', 2), strips('loki-1-0a1b2c3d', 3)], [true, true]);
  t.strictSame([strips('loki-0', 3), strips('tempo-0', 1), strips('mimir-0', 9)], [false, false, false]);
  const { instances } = createQuarantine(ring.quarantineRules(1));
  t.strictSame([instances.has('loki-1', '10.0.0.3:9095'), instances.has('loki-1', '10.0.0.1:9095')], [true, false]);
  scope = { byGossip: true, pods: PODS };
  t.strictSame([strips('loki-0', 2), strips('mimir-0', 9)], [true, true], 'quarantine: true goes further');
});

/** What a quarantine set knows, and the rules that the ring makes for it. */

import t from 'tap';
import { NAME_MAX_CHARS } from '../../../../src/core/gossip/gossip.ts';
import { NO_OTHER_PODS } from '../../../../src/core/gossip/merge/other-pods.ts';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../../src/core/gossip/merge/quarantine.ts';
import { createGossipView, type GossipViewOptions } from '../../../../src/core/gossip/view.ts';
import { parseCidr } from '../../../../src/core/policy/admission.ts';
import { RING_CODEC } from '../../../../src/core/protocol/dskit-ring.ts';
import { matches } from '../../../matches.ts';
import { seedsFor } from '../../../property.ts';
import { addressBytes, alive, appFrame, dead, foreignFrame, frame, ping, recordPair, START_MS } from '../frames.ts';
import { type ModelMember, World } from '../gossip-model.ts';
import { ringDesc } from '../ring-desc-fixture.ts';

const tuple = (name: string, address: string, port = 7946) => ({ name, address, port });
const cidrs = (...texts: string[]) => texts.flatMap((text) => parseCidr(text) ?? []);
const NONE = { cidrs: [], names: [] };

t.test('without rules nobody is a foreigner', async (t) => {
  const set = createQuarantine(NO_QUARANTINE_RULES);
  t.notOk(set.foreignAlive('a', addressBytes('10.0.0.1'), 7946));
  t.notOk(set.foreignName('a'));
  t.notOk(set.foreignName(''));
  t.notOk(set.foreignAddress('10.0.0.1'));
  t.notOk(set.foreignEndpoint('10.0.0.1', 7946));
});

t.test('foreign tuples', async (t) => {
  const set = createQuarantine({
    foreign: [tuple('b-1', '10.1.0.1'), tuple('web', '10.1.0.2'), tuple('b-3', '10.0.0.3')],
    own: [tuple('web', '10.0.0.2'), tuple('a-3', '10.0.0.3', 7000)],
    identity: NONE,
  });
  t.ok(set.foreignAlive('b-1', addressBytes('10.1.0.1'), 7946));
  t.ok(
    set.foreignAlive('b-1', Uint8Array.of(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 1, 0, 1), 7946),
    'IPv4-mapped',
  );
  t.notOk(set.foreignAlive('b-1', addressBytes('10.1.0.1'), 7947));
  t.notOk(set.foreignAlive('b-1', addressBytes('10.1.0.9'), 7946));
  t.ok(set.foreignAlive('web', addressBytes('10.1.0.2'), 7946));
  t.notOk(set.foreignAlive('web', addressBytes('10.0.0.2'), 7946));
  t.ok(set.foreignName('b-1'));
  t.notOk(set.foreignName('web'), 'an own member has the name too');
  t.ok(set.foreignAddress('10.1.0.2'));
  t.notOk(set.foreignAddress('10.0.0.3'), 'an own member has the address too');
  t.ok(set.foreignEndpoint('10.0.0.3', 7946), 'but not the port');
  t.notOk(set.foreignEndpoint('10.0.0.3', 7000));
});

t.test('identity rules', async (t) => {
  const set = createQuarantine({
    foreign: [],
    own: [tuple('me', '192.0.2.1'), tuple('guest', '10.0.0.7')],
    identity: { cidrs: cidrs('10.0.0.0/8'), names: ['a-*'] },
  });
  t.ok(set.foreignAlive('a-1', addressBytes('192.0.2.7'), 7946));
  t.ok(set.foreignAlive('b-1', addressBytes('10.0.0.1'), 7946));
  t.notOk(set.foreignAlive('a-1', addressBytes('10.0.0.1'), 7946));
  t.notOk(set.foreignAlive('me', addressBytes('192.0.2.1'), 7946), 'proven own, whatever the rules say');
  t.ok(set.foreignName('b-1'));
  t.notOk(set.foreignName('guest'));
  t.notOk(set.foreignName(''), 'old members name nobody');
  t.ok(set.foreignAddress('192.0.2.7'));
  t.notOk(set.foreignAddress('192.0.2.1'));
});

t.test("instances in dskit's rings bear the name of their member, at its address", async (t) => {
  const set = createQuarantine({
    foreign: [tuple('ingester-0-0a1b2c3d', '10.1.0.1'), tuple('b-1', 'fd00::1'), tuple('web-0-00000001', '10.0.0.3')],
    own: [tuple('web-0-00000002', '10.0.0.3', 7000), tuple('ingester-0-99999999', '10.0.0.1')],
    identity: { cidrs: cidrs('10.0.0.0/8'), names: [] },
  });
  t.ok(set.instances.has('ingester-0', '10.1.0.1:9095'), 'without the suffix that dskit appends');
  t.ok(set.instances.has('ingester-0-0a1b2c3d', '10.1.0.1:9095'));
  t.ok(set.instances.has('b-1', '[fd00::1]:9095'));
  t.notOk(set.instances.has('ingester-0', '10.0.0.1:9095'), 'our own of that name');
  t.notOk(set.instances.has('ingester-1', '10.1.0.1:9095'), 'a dead one of ours, whose address the foreigner has now');
  t.notOk(set.instances.has('web-0', '10.0.0.3:9095'), 'whose of the two, nobody can tell');
  t.notOk(
    set.instances.has('custom', '192.0.2.1:9095'),
    'an address outside of the rules alone: instances may have other networks',
  );
  t.notOk(set.instances.has('b-1', 'b-1.example:9095'));
  const ids = ['b-1', 'ingester-0', 'ingester-0-0a1b2c3d', 'web-0', 'web-0-00000001'];
  t.strictSame([...ids, 'ingester-1', 'custom'].filter(set.instances.hasId), ids);
});

t.test('what our app has of foreigners, by ring', async (t) => {
  const instances = [
    ['ring', 'b-1'],
    ['ring', 'b-2'],
    ['other', 'b-1'],
  ].map(([key = '', id = '']) => ({ key, id, address: '10.1.0.1:9095', timestamp: 1 }));
  const { held } = createQuarantine({ foreign: [], own: [], identity: NONE, instances });
  t.strictSame([held('ring'), held('none')], [instances.slice(0, 2), []]);
});

const LATER_MS = START_MS + 1_000_000;

function newRing(change: Partial<GossipViewOptions> = {}) {
  return createGossipView({ startedMs: START_MS, identity: NONE, graceMs: 0, proven: () => false, ...change });
}

t.test('rules are made of what is foreign first and not ours', async (t) => {
  const ring = newRing();
  const at = { atMs: LATER_MS };
  ring.message(frame(at), alive('a-1'));
  ring.message(frame(at), alive('web', '10.0.0.2'));
  ring.message(frame(at), alive('a-3', '10.0.0.3'));
  ring.message(foreignFrame('blue', at), alive('a-1'));
  ring.message(foreignFrame('blue', at), alive('web', '10.1.0.2'));
  ring.message(foreignFrame('blue', at), alive('b-3', '10.0.0.3'));
  t.strictSame(ring.quarantineRules(LATER_MS), {
    foreign: [tuple('web', '10.1.0.2'), tuple('b-3', '10.0.0.3')],
    own: [tuple('web', '10.0.0.2'), tuple('a-3', '10.0.0.3')],
    identity: NONE,
  });
  t.strictSame(structuredClone(ring.quarantineRules(LATER_MS)), ring.quarantineRules(LATER_MS), 'plain data');
});

t.test('the same object until something changed; no flood makes it again with every message', async (t) => {
  const ring = newRing();
  const first = ring.quarantineRules(LATER_MS);
  t.equal(ring.quarantineRules(LATER_MS + 5_000), first);
  ring.message(foreignFrame('blue', { atMs: LATER_MS + 5_000 }), alive('b-1', '10.1.0.1'));
  t.equal(ring.quarantineRules(LATER_MS + 5_099), first, 'at most ten times a second');
  const second = ring.quarantineRules(LATER_MS + 5_100);
  t.not(second, first);
  ring.message(foreignFrame('blue', { atMs: LATER_MS + 6_000 }), alive('b-1', '10.1.0.1'));
  t.equal(ring.quarantineRules(LATER_MS + 9_000), second);
});

t.test('during the warm-up no tuple is stripped', async (t) => {
  const ring = newRing();
  ring.message(foreignFrame(), alive('b-1', '10.1.0.1'));
  t.strictSame(ring.quarantineRules(START_MS).foreign, []);
  t.strictSame(ring.quarantineRules(LATER_MS).foreign, [tuple('b-1', '10.1.0.1')]);
});

t.test('members outside of the identity rules, but not who proved own, nor our app', async (t) => {
  const identity = { cidrs: cidrs('10.0.0.0/8'), names: [] };
  const ring = newRing({ identity, proven: (address) => address === '192.0.2.9' });
  ring.message(frame(), alive('b-1', '192.0.2.1'));
  ring.message(frame(), alive('guest', '192.0.2.9'));
  ring.message(frame(), alive('me', '192.0.2.5'));
  ring.message(frame(), alive('a-1'));
  ring.message(appFrame(), ping('a-1', 'me'));
  t.strictSame(ring.quarantineRules(START_MS), {
    foreign: [tuple('b-1', '192.0.2.1')],
    own: [tuple('guest', '192.0.2.9'), tuple('me', '192.0.2.5')],
    identity,
  });
  ring.message(frame(), dead('b-1'));
  t.strictSame(ring.quarantineRules(START_MS + 2_000).foreign, [tuple('b-1', '192.0.2.1')], 'the dead stay buried');
});

t.test('a foreigner that proves own is stripped no longer', async (t) => {
  let proven = false;
  const ring = newRing({ proven: () => proven });
  ring.message(foreignFrame('blue', { atMs: LATER_MS }), alive('b-1', '10.1.0.1'));
  t.equal(ring.quarantineRules(LATER_MS).foreign.length, 1);
  proven = true;
  t.equal(ring.quarantineRules(LATER_MS + 1_000).foreign.length, 1, 'that was before');
  const peer = { address: '10.1.0.1', port: 7946 };
  ring.frame(frame({ atMs: LATER_MS + 1_500, labelState: 'own', label: Buffer.from('green'), peer }), undefined);
  t.strictSame(ring.quarantineRules(LATER_MS + 2_500).foreign, []);
});

t.test('what of foreigners our app has in the rings, as it says itself', async (t) => {
  let on = false;
  const ring = newRing({ identity: { cidrs: cidrs('10.0.0.0/8'), names: [] }, warmUpMs: 0, quarantining: () => on });
  const instance = (id: string, address: string, timestamp: number) => ({ id, address, zone: '', timestamp });
  const pair = (...instances: Parameters<typeof ringDesc>[0]) => ({
    ...{ key: 'ring', value: ringDesc(instances), codec: RING_CODEC, deleted: false, updateTimeMs: 0 },
  });
  const own = instance('a-1', '10.0.0.1:9095', 5);
  const held = (nowMs: number) => ring.quarantineRules(nowMs).instances;
  ring.message(frame(), alive('b-1', '192.0.2.1'));
  recordPair(ring, frame(), pair(own, instance('b-1', '192.0.2.1:9095', 7)));
  t.strictSame(held(START_MS), [{ key: 'ring', id: 'b-1', address: '192.0.2.1:9095', timestamp: 7 }]);
  on = true;
  recordPair(ring, frame({ atMs: START_MS + 2_000 }), pair(instance('b-1', '192.0.2.1:9095', 9)));
  matches(t, held(START_MS + 3_000), [{ timestamp: 7 }], 'what is stripped never reached it');
  recordPair(ring, appFrame({ atMs: START_MS + 4_000 }), pair(instance('b-1', '192.0.2.1:9095', 8)));
  matches(t, held(START_MS + 6_000), [{ timestamp: 8 }]);
  recordPair(ring, appFrame({ atMs: START_MS + 20_000, kind: 'stream' }), pair(own));
  t.strictSame(held(START_MS + 22_000), undefined, 'its whole state lacks it');
});

t.test("another ring's instance in the app's answer is declared left, although no gossip names it", async (t) => {
  const pods = {
    ...NO_OTHER_PODS,
    scope: { ring: 'a', isObserving: false, cidrs: [], dns: [] },
    hasName: (name: string) => name === 'b-1',
    has: (name: string, address?: string) => name === 'b-1' && address === '192.0.2.1',
  };
  const ring = newRing({ quarantining: () => true, quarantineScope: () => ({ byGossip: false, pods }) });
  const held = { key: 'ring', id: 'b-1', address: '192.0.2.1:9095', timestamp: 7 };
  const foreign = { ...held, state: 'ACTIVE', zone: '', tokens: 0, registered: 0, readOnly: false } as const;
  const namesake = { ...foreign, key: 'other', address: '10.0.0.1:9095' };
  ring.appInstances([foreign, namesake, { ...foreign, key: 'k'.repeat(NAME_MAX_CHARS + 1) }], START_MS);
  t.strictSame(ring.quarantineRules(START_MS).instances, [held]);
  t.equal(ring.evictions().kv_keys, 1, 'a key that is too long is counted');
});

// Quarantine heals a merged ring: the model of gossip-model.ts, merged on purpose.

const SEEDS = seedsFor(4);
const SECOND_MS = 1_000;

/** Two clusters of their own, A fenced, each settled. */
function twoClusters(seed: number, bLabel: string | undefined, identity: { cidrs: []; names: string[] }) {
  const world = new World(seed);
  const cluster = (name: string, subnet: number, size: number, label?: string) =>
    Array.from({ length: size }, (_, i) => world.start(`${name}-${i}`, `10.0.${subnet}.${i + 1}`, label));
  const a = cluster('traces-a', 1, 6);
  const b = cluster('traces-b', 2, 5, bLabel);
  for (const member of a) world.fence(member, { identity, warmUpMs: 20 * SECOND_MS });
  for (const [first, ...rest] of [a, b])
    for (const member of rest) member.exchange((first as ModelMember).address, true);
  world.run(120 * SECOND_MS);
  return { world, a, b };
}

/** How many of `others` each of `members` holds for alive or suspect. */
const living = (members: readonly ModelMember[], others: readonly ModelMember[]) =>
  members.map(
    ({ table }) => others.filter(({ name }) => ['alive', 'suspect'].includes(table.get(name)?.state ?? '')).length,
  );

const fill = (members: readonly ModelMember[], count: number) => members.map(() => count);

/** Reconnects across the clusters, as serf does to failed members and dskit to its join addresses. */
function reconnecting(world: World, a: readonly ModelMember[], b: readonly ModelMember[]) {
  return () => {
    if (world.nowMs % (15 * SECOND_MS) !== 0) return;
    const [one, other] = [world.pick(a), world.pick(b)];
    if (world.random() < 0.5) one?.exchange(other?.address ?? '', true);
    else other?.exchange(one?.address ?? '', true);
  };
}

for (const seed of SEEDS) {
  t.test(`told by names, seed ${seed}`, async (t) => {
    const { world, a, b } = twoClusters(seed, undefined, { cidrs: [], names: ['traces-a-*'] });
    t.strictSame(living(a, b), fill(a, 0), 'apart at first');
    world.pick(a)?.exchange(world.pick(b)?.address ?? '', true);
    world.run(240 * SECOND_MS);
    t.strictSame(living(a, b), fill(a, b.length), 'merged');
    t.strictSame(living(b, a), fill(b, a.length), 'merged');
    for (const { fence } of a) if (fence !== undefined) fence.quarantine = true;
    const reconnect = reconnecting(world, a, b);
    world.run(420 * SECOND_MS, reconnect);
    for (let i = 0; i < 25; i++) {
      world.run(world.nowMs + 10 * SECOND_MS, reconnect);
      t.strictSame(living(a, b), fill(a, 0), 'all foreigners are gone, and stay gone');
      t.strictSame(living(a, a), fill(a, a.length), 'all own members are there');
    }
    world.run(world.nowMs + 120 * SECOND_MS);
    t.strictSame(living(b, b), fill(b, b.length), 'the other cluster lives as well');
    t.strictSame(living(b, a), fill(b, 0), 'and forgets us once nobody reconnects');
    for (const { fence } of a) {
      const view = fence?.ring.members(world.nowMs) ?? [];
      const alive = view.filter(({ state }) => state === 'alive').map(({ name }) => name);
      t.strictSame(alive.sort(), a.map(({ name }) => name).sort(), 'the ring sees what the app sees');
    }
  });

  t.test(`told by foreign tuples, seed ${seed}`, async (t) => {
    const { world, a, b } = twoClusters(seed, 'blue', { cidrs: [], names: [] });
    // Before anything mixes, members of B dial recycled addresses: rejected, and how A's fences learn who is foreign.
    for (const member of a) b[0]?.exchange(member.address, true);
    t.strictSame(living(a, b), fill(a, 0), 'rejected');
    // Then B's label is taken back, and one join is enough.
    for (const member of b) member.label = undefined;
    world.pick(a)?.exchange(world.pick(b)?.address ?? '', true);
    world.run(240 * SECOND_MS);
    t.strictSame(living(a, b), fill(a, b.length), 'merged');
    for (const { fence } of a) {
      t.strictSame(
        fence?.ring
          .alarms(world.nowMs)
          .map(({ name }) => name)
          .sort(),
        b.map(({ name }) => name).sort(),
        'every fence names every foreigner, and no own member',
      );
      if (fence !== undefined) fence.quarantine = true;
    }
    const reconnect = reconnecting(world, a, b);
    world.run(420 * SECOND_MS, reconnect);
    for (let i = 0; i < 25; i++) {
      world.run(world.nowMs + 10 * SECOND_MS, reconnect);
      t.strictSame(living(a, b), fill(a, 0), 'all foreigners are gone, and stay gone');
      t.strictSame(living(a, a), fill(a, a.length), 'all own members are there');
    }
  });
}

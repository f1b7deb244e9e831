/** memberlist's own rules for what gossip says of members. */

import t from 'tap';
import { NO_ADDRESS_RULES } from '../../../src/core/gossip/address-rules.ts';
import {
  AppName,
  GONE_MS,
  Members,
  type MembersOptions,
  REAPED_MS,
  SILENT_MS,
} from '../../../src/core/gossip/members.ts';
import { createGossipView, type GossipViewOptions } from '../../../src/core/gossip/view.ts';
import { createIdentity, parseCidr } from '../../../src/core/policy/admission.ts';
import { RING_CODEC } from '../../../src/core/protocol/dskit-ring.ts';
import { NODE_META_MAX_BYTES } from '../../../src/core/protocol/limits.ts';
import { matches } from '../../matches.ts';
import { addressBytes, alive, dead, foreignFrame, frame, recordPair, row, START_MS, suspect } from './frames.ts';
import { mergedRing } from './merged-ring.ts';
import { ringDesc } from './ring-desc-fixture.ts';

function table(change: Partial<MembersOptions> = {}) {
  const identity = createIdentity({ cidrs: [], names: [] });
  const members = new Members({ limit: 100, identity, isLocal: () => false, isConfirmed: () => false, ...change });
  const peer = (atMs = START_MS) => ({ atMs, byApp: false });
  const app = (atMs = START_MS) => ({ atMs, byApp: true });
  const is = (name: string) => {
    const member = members.get(name);
    return member === undefined ? undefined : `${member.state} ${member.address} ${member.incarnation}`;
  };
  return { members, peer, app, is };
}

t.test('a member as its alive message describes it', async (t) => {
  const { members, peer } = table();
  const Meta = Buffer.alloc(600, 7);
  members.alive(peer(), alive('a', '10.0.0.1', { Meta, Port: 7000, Incarnation: 9 }));
  const member = members.get('a');
  matches(t, member, {
    ...{ name: 'a', address: '10.0.0.1', port: 7000, state: 'alive', incarnation: 9, outside: undefined },
    ...{ protocol: { min: 1, max: 5, current: 2 }, delegate: { min: 2, max: 5, current: 4 } },
    ...{ firstSeenMs: START_MS, addressSinceMs: START_MS, lastSeenMs: START_MS, stateSinceMs: START_MS },
  });
  t.equal(member?.meta.length, NODE_META_MAX_BYTES, 'bounded');
  Meta.fill(0);
  t.equal(member?.meta[0], 7, 'a copy');
  t.equal(members.size, 1);
});

t.test('incarnations', async (t) => {
  const { members, peer, is } = table();
  members.alive(peer(), alive('a', '10.0.0.1', { Incarnation: 5 }));
  members.alive(peer(START_MS + 1), alive('a', '10.0.0.1', { Incarnation: 4, Meta: Uint8Array.of(1) }));
  t.equal(is('a'), 'alive 10.0.0.1 5', 'older: ignored');
  t.equal(members.get('a')?.lastSeenMs, START_MS + 1, 'but seen');
  members.suspect(peer(), suspect('a', 4));
  t.equal(is('a'), 'alive 10.0.0.1 5');
  members.suspect(peer(), suspect('a', 6));
  t.equal(is('a'), 'suspect 10.0.0.1 6');
  members.alive(peer(), alive('a', '10.0.0.1', { Incarnation: 6 }));
  t.equal(is('a'), 'suspect 10.0.0.1 6', 'a refutation is greater');
  members.alive(peer(), alive('a', '10.0.0.1', { Incarnation: 7 }));
  t.equal(is('a'), 'alive 10.0.0.1 7');
  members.dead(peer(), dead('a', 6));
  t.equal(is('a'), 'alive 10.0.0.1 7');
  members.dead(peer(), dead('a', 7));
  t.equal(is('a'), 'dead 10.0.0.1 7');
  members.dead(peer(), dead('a', 9, 'a'));
  members.suspect(peer(), suspect('a', 9));
  t.equal(is('a'), 'dead 10.0.0.1 7', 'gone is gone');
  members.alive(peer(), alive('a', '10.0.0.1', { Incarnation: 8 }));
  members.dead(peer(), dead('a', 8, 'a'));
  t.equal(is('a'), 'left 10.0.0.1 8', 'its own word: it left');
});

t.test('an unknown member cannot be declared dead', async (t) => {
  const { members, peer } = table();
  members.suspect(peer(), suspect('a'));
  members.dead(peer(), dead('a'));
  members.row(peer(), row('a', 'dead'));
  members.row(peer(), row('a', 'left'));
  t.equal(members.size, 0);
});

t.test('addresses move with those who left, and with the reaped', async (t) => {
  const { members, peer, app, is } = table();
  members.alive(peer(), alive('a'));
  members.alive(peer(), alive('a', '10.0.0.2', { Incarnation: 9 }));
  t.equal(is('a'), 'alive 10.0.0.1 1', 'a conflict: the known address stands');
  members.dead(peer(), dead('a'));
  members.alive(peer(START_MS + REAPED_MS), alive('a', '10.0.0.2', { Incarnation: 9 }));
  t.equal(is('a'), 'dead 10.0.0.1 1', 'dead, not yet forgotten');
  members.alive(peer(START_MS + REAPED_MS + 1), alive('a', '10.0.0.2', { Incarnation: 0 }));
  t.equal(members.get('a')?.addressSinceMs, START_MS + REAPED_MS + 1);
  t.equal(is('a'), 'alive 10.0.0.2 0', 'forgotten: any incarnation');
  members.dead(peer(), dead('a', 0, 'a'));
  members.alive(peer(), alive('a', '10.0.0.3', { Incarnation: 0 }));
  t.equal(is('a'), 'alive 10.0.0.3 0', 'it left: at once');
  members.alive(app(), alive('a', '10.0.0.4', { Port: 1, Incarnation: 0 }));
  t.equal(is('a'), 'alive 10.0.0.4 0', 'our app repeats only what it took');
});

t.test('versions that memberlist ignores', async (t) => {
  const { members, peer } = table();
  for (const Vsn of [
    [0, 5, 2, 0, 0, 0],
    [1, 0, 2, 0, 0, 0],
    [5, 1, 2, 0, 0, 0],
    [0, 0, 0],
  ]) {
    members.alive(peer(), alive('a', '10.0.0.1', { Vsn: Uint8Array.from(Vsn) }));
  }
  t.equal(members.size, 0);
  members.alive(peer(), alive('a', '10.0.0.1', { Vsn: Uint8Array.of(1, 5, 2) }));
  members.alive(peer(), alive('b', '10.0.0.1', { Vsn: new Uint8Array(0) }));
  matches(t, [...members.all()], [{ protocol: undefined }, { protocol: undefined }]);
});

t.test('rows of a push/pull', async (t) => {
  const { members, peer, is } = table();
  members.row(peer(), row('a'));
  members.row(peer(), row('b', 'alive', '10.0.0.2'));
  members.row(peer(), row('a', 'dead'));
  t.equal(is('a'), 'suspect 10.0.0.1 1', 'somebody else holds it for dead: a suspect');
  members.row(peer(START_MS + 5), row('b', 'left', '10.0.0.2'));
  t.equal(is('b'), 'left 10.0.0.2 1');
  t.equal(members.get('b')?.lastSeenMs, START_MS + 5);
  members.row(peer(), row('c', 'alive', '10.0.0.3', { State: 17 }));
  t.equal(is('c'), undefined, 'no state that anyone knows');
});

t.test("our app's rows are its table", async (t) => {
  const { members, peer, app, is } = table();
  members.alive(peer(), alive('a', '10.0.0.1', { Incarnation: 9 }));
  members.row(app(), row('a', 'dead', '10.0.0.7', { Incarnation: 3 }));
  t.equal(is('a'), 'dead 10.0.0.7 3');
  members.row(app(), row('b', 'left', '10.0.0.2'));
  t.equal(is('b'), 'left 10.0.0.2 1', 'also of those nobody else named');
});

t.test('what others say of our app, it refutes', async (t) => {
  const { members, peer, app, is } = table();
  members.app.show('');
  t.equal(members.app.name, undefined);
  members.app.show('me');
  t.ok(members.isApp('me'));
  members.alive(peer(), alive('me'));
  members.suspect(peer(), suspect('me', 5));
  members.dead(peer(), dead('me', 5));
  t.equal(is('me'), 'alive 10.0.0.1 1');
  members.dead(app(), dead('me', 5, 'me'));
  t.equal(is('me'), 'left 10.0.0.1 5', 'its own word counts');
});

t.test('who is gone is forgotten, and who is named by nobody', async (t) => {
  const { members, peer } = table();
  members.alive(peer(), alive('gone'));
  members.alive(peer(), alive('silent'));
  members.dead(peer(), dead('gone'));
  members.prune(START_MS + GONE_MS);
  t.equal(members.size, 2);
  members.prune(START_MS + GONE_MS + 1);
  t.equal(members.get('gone'), undefined);
  members.prune(START_MS + SILENT_MS + 1);
  t.equal(members.size, 0);
  t.equal(members.evictions, 0);
});

t.test('a flood of invented names displaces no member that showed itself', async (t) => {
  const { members, peer } = table({ limit: 10, isConfirmed: (address) => address.startsWith('10.0.') });
  for (let i = 0; i < 5; i++) members.alive(peer(), alive(`own-${i}`, `10.0.0.${i}`));
  for (let i = 0; i < 1_000; i++) members.alive(peer(), alive(`flood-${i}`, '192.0.2.1'));
  t.equal(members.size, 10);
  for (let i = 0; i < 5; i++) t.ok(members.get(`own-${i}`));
  t.equal(members.evictions, 995);
  members.alive(peer(), alive('x'.repeat(513)));
  t.equal(members.evictions, 996, 'a name beyond bounds is left out, counted');
});

t.test('which rule a member is outside of follows its address', async (t) => {
  const cidrs = [parseCidr('10.0.0.0/24')].flatMap((cidr) => cidr ?? []);
  const { members, peer, app } = table({ identity: createIdentity({ cidrs, names: ['own-*'] }) });
  members.alive(peer(), alive('own-1'));
  members.alive(peer(), alive('other-1'));
  matches(t, [...members.all()], [{ outside: undefined }, { outside: 'name' }]);
  members.alive(app(), alive('own-1', '10.9.0.1', { Incarnation: 2 }));
  t.equal(members.get('own-1')?.outside, 'address');
});

t.test('names that are no text stay apart', async (t) => {
  const { members, peer } = table();
  members.alive(peer(), alive('a\udcff', '10.0.0.1', { Addr: addressBytes('10.0.0.1') }));
  members.alive(peer(), alive('a\udcfe'));
  t.equal(members.size, 2);
});

t.test('members by state, those that are forgotten no longer', async (t) => {
  const ring = mergedRing();
  t.strictSame(ring.memberCounts(START_MS + 3_000), { alive: 3, suspect: 0, dead: 1, left: 0 });
  t.strictSame(ring.memberCounts(START_MS + 15 * 60_000), { alive: 3, suspect: 0, dead: 0, left: 0 });
});

const create = () => new AppName((address, port) => address === '10.0.0.1' && port === 7946);

t.test('the app is who it names alive at our own address, until a ping shows its name', async (t) => {
  const app = create();
  t.equal(app.name, undefined);
  app.named('other', '10.0.0.2', 7946);
  app.named('beside', '10.0.0.1', 7947);
  t.equal(app.name, undefined);
  app.named('me', '10.0.0.1', 7946);
  t.equal(app.name, 'me');
  app.named('other', '10.0.0.2', 7946);
  t.equal(app.name, 'me');
  app.named('me', '10.0.0.3', 7946);
  t.equal(app.name, undefined, 'it moved away');
  app.named('me', '10.0.0.1', 7946);
  app.show('');
  app.show('x'.repeat(513));
  t.equal(app.name, 'me');
  app.show('shown');
  t.equal(app.name, 'shown');
});

// What the ring says of addresses for admission, and identity rules that change while it runs.

const NONE = { cidrs: [], names: [] };
const CIDRS = [parseCidr('10.0.0.0/8')].flatMap((cidr) => cidr ?? []);

function newRing(change: Partial<GossipViewOptions> = {}) {
  return createGossipView({
    startedMs: START_MS,
    warmUpMs: 0,
    identity: NONE,
    graceMs: 0,
    proven: () => false,
    ...change,
  });
}

/** Looks are a second apart at least. */
function looks(ring: ReturnType<typeof newRing>) {
  let nowMs = START_MS;
  return () => {
    nowMs += 1_000;
    return ring.addressRules(nowMs);
  };
}

t.test('an address is misnamed when living members are there and none of their names fits', async (t) => {
  const ring = newRing({ identity: { cidrs: [], names: ['a-*'] } });
  const look = looks(ring);
  t.equal(look(), NO_ADDRESS_RULES);
  ring.message(frame(), alive('a-1', '10.0.0.1'));
  ring.message(frame(), alive('b-1', '10.0.0.2'));
  ring.message(frame(), alive('b-2', '10.0.0.3'));
  ring.message(frame(), alive('a-2', '10.0.0.3'));
  ring.message(frame(), suspect('b-1'));
  t.strictSame(look().misnamed, ['10.0.0.2'], 'suspect members live');
  ring.message(frame(), dead('a-2'));
  t.strictSame(look().misnamed, ['10.0.0.2', '10.0.0.3']);
  ring.message(frame(), dead('b-1'));
  t.strictSame(look().misnamed, ['10.0.0.3'], 'where nobody lives, nobody is misnamed');
  ring.setIdentity({ cidrs: [], names: ['b-*'] });
  t.strictSame(look().misnamed, ['10.0.0.1']);
  ring.setIdentity(NONE);
  t.strictSame(look().misnamed, []);
});

t.test('an address is shared by two living members of ours on ports of their own', async (t) => {
  const ring = newRing();
  const look = looks(ring);
  ring.message(frame(), alive('a-1', '10.0.0.1'));
  ring.message(frame(), alive('a-2', '10.0.0.1'));
  t.strictSame(look().shared, [], 'one port: the same member under a new name');
  ring.message(frame(), alive('a-3', '10.0.0.1', { Port: 7947 }));
  t.strictSame(look().shared, ['10.0.0.1']);
  ring.message(frame(), dead('a-3'));
  t.strictSame(look().shared, []);
});

t.test('an address is shared with a foreigner that speaks from there for itself, on another port', async (t) => {
  const ring = newRing();
  const look = looks(ring);
  const from = (address: string) => ({ peer: { address, port: 40_000 } });
  ring.message(frame(), alive('a-1', '10.0.0.1'));
  ring.message(frame(), alive('a-2', '10.0.0.2'));
  const foreignRow = (Name: string, address: string, Port: number) => row(Name, 'alive', address, { Port });
  ring.message(
    foreignFrame('blue', { kind: 'packet', ...from('10.0.0.1') }),
    alive('b-1', '10.0.0.1', { Port: 8_000 }),
  );
  ring.node(foreignFrame('blue', from('10.1.0.9')), foreignRow('b-1', '10.0.0.1', 8_000));
  t.strictSame(look().shared, [], 'a datagram may be spoofed, and anyone may name anybody');
  ring.node(foreignFrame('blue', from('10.0.0.2')), foreignRow('b-2', '10.0.0.2', 7_946));
  t.strictSame(look().shared, [], 'the same port: an address that was recycled');
  ring.node(foreignFrame('blue', from('10.0.0.1')), foreignRow('b-1', '10.0.0.1', 8_000));
  ring.message(frame(), alive('a-4', '10.0.0.4'));
  t.strictSame(look().shared, ['10.0.0.1']);
  ring.message(frame(), alive('b-1', '10.0.0.1', { Port: 8_000 }));
  t.strictSame(look().shared, ['10.0.0.1'], 'a foreigner that joined is none of ours');
});

t.test('the same object until something changes, made again at most once a second', async (t) => {
  const ring = newRing({ identity: { cidrs: [], names: ['a-*'] } });
  ring.message(frame(), alive('b-1', '10.0.0.2'));
  const first = ring.addressRules(START_MS);
  t.strictSame(first.misnamed, ['10.0.0.2']);
  ring.message(frame(), alive('b-2', '10.0.0.3'));
  t.equal(ring.addressRules(START_MS + 999), first, 'too soon');
  const second = ring.addressRules(START_MS + 1_000);
  t.strictSame(second.misnamed, ['10.0.0.2', '10.0.0.3']);
  t.equal(ring.addressRules(START_MS + 5_000), second);
  ring.message(frame(), alive('a-1', '10.0.0.9'));
  t.equal(ring.addressRules(START_MS + 20_000), second, 'another member, the same rules');
});

t.test('a ring of ten thousand is walked only when it changed', async (t) => {
  let walks = 0;
  const identity = {
    cidrs: [],
    // Every walk holds the members against them.
    get names() {
      walks++;
      return ['m-*'];
    },
  };
  const ring = newRing({ identity });
  for (let i = 0; i < 10_000; i++) {
    ring.message(frame(), alive(`m-${i}`, `10.${i >> 16}.${(i >> 8) & 255}.${i & 255}`));
  }
  walks = 0;
  for (let i = 0; i <= 9_000; i++) ring.addressRules(START_MS + i);
  t.equal(walks, 1);
  ring.message(frame(), alive('m-new', '10.9.9.9'));
  ring.addressRules(START_MS + 9_001);
  t.equal(walks, 2);
});

t.test('members and instances are held against other rules at once', async (t) => {
  const ring = newRing();
  const value = ringDesc([{ id: 'i-1', address: '192.0.2.7:80', zone: '', timestamp: START_MS / 1_000 }]);
  ring.message(frame(), alive('a-1', '10.0.0.1'));
  ring.message(frame(), alive('b-1', '192.0.2.1'));
  recordPair(ring, frame(), { key: 'ring', value, codec: RING_CODEC, deleted: false, updateTimeMs: 0 });
  const outside = () =>
    ring
      .warnings(START_MS + 1)
      .filter(({ kind }) => kind !== 'instance_without_member')
      .map(({ kind, name, outside }) => [kind, name, outside]);
  t.notOk(ring.canTellMerges());
  t.strictSame(outside(), []);
  ring.setIdentity({ cidrs: CIDRS, names: [] });
  t.ok(ring.canTellMerges());
  t.strictSame(outside(), [
    ['member', 'b-1', 'address'],
    ['instance', 'i-1', 'address'],
  ]);
  ring.setIdentity({ cidrs: [], names: [], dns: ['192.0.2.1', '192.0.2.7'] });
  t.strictSame(outside(), [['member', 'a-1', 'address']]);
  ring.setIdentity({ cidrs: [], names: ['b-*'] });
  t.strictSame(outside(), [
    ['member', 'a-1', 'name'],
    ['instance', 'i-1', 'name'],
  ]);
  ring.message(frame(), alive('a-2', '10.0.0.3'));
  t.equal(outside().length, 3, 'whoever comes later too');
});

t.test('nobody is quarantined because DNS does not list it', async (t) => {
  const ring = newRing();
  ring.message(frame(), alive('a-1', '10.0.0.1'));
  ring.message(frame(), alive('b-1', '10.0.0.2'));
  t.strictSame(ring.quarantineRules(START_MS).foreign, []);
  ring.setIdentity({ cidrs: CIDRS, names: ['a-*'], dns: [] });
  const rules = ring.quarantineRules(START_MS);
  t.strictSame(rules.identity, { cidrs: [], names: ['a-*'] });
  t.strictSame(rules.foreign, [{ name: 'b-1', address: '10.0.0.2', port: 7946 }], 'by its name');
  t.equal(ring.quarantineRules(START_MS + 5_000), rules);
  ring.setIdentity({ cidrs: [], names: [], dns: [] });
  matches(t, ring.quarantineRules(START_MS + 5_000), { identity: NONE, foreign: [], own: [] }, 'at once');
});

/** The merge alarm, case by case. */

import t from 'tap';
import { tupleKey } from '../../../../src/core/gossip/gossip.ts';
import { OWN_TUPLE_MS, WARM_UP_MS } from '../../../../src/core/gossip/merge/alarms.ts';
import { FOREIGN_TUPLE_MS, ForeignTable, type Mention } from '../../../../src/core/gossip/merge/foreign-table.ts';
import { alarmText, mentionText, warningText } from '../../../../src/core/gossip/merge/texts.ts';
import { createGossipView, type GossipViewOptions } from '../../../../src/core/gossip/view.ts';
import { matches } from '../../../matches.ts';
import { seedsFor } from '../../../property.ts';
import { alive, appFrame, foreignFrame, frame, row, START_MS } from '../frames.ts';
import { type ModelFence, type ModelMember, World } from '../gossip-model.ts';
import { mergedRing } from '../merged-ring.ts';

/** After the warm-up. */
const LATER_MS = START_MS + 5 * WARM_UP_MS;
const MINUTE_MS = 60_000;
const HEADER = { nodes: 1, userStateBytes: 0, join: false };

function newRing(change: Partial<GossipViewOptions> = {}) {
  const none = { cidrs: [], names: [] };
  return createGossipView({ startedMs: START_MS, identity: none, graceMs: 60_000, proven: () => false, ...change });
}

const at = (atMs: number) => ({ atMs });

t.test('foreign first, then in our own gossip: an alarm that says who brought it', async (t) => {
  const ring = newRing();
  t.notOk(ring.canTellMerges());
  ring.node(
    foreignFrame('blue', { ...at(LATER_MS), peer: { address: '10.1.0.1', port: 40_000 } }),
    row('b-1', 'alive', '10.1.0.9'),
  );
  t.ok(ring.canTellMerges());
  t.strictSame(ring.alarms(LATER_MS), []);
  const peer = { address: '10.0.0.2', port: 7946 };
  ring.message(frame({ ...at(LATER_MS + 5), peer }), alive('b-1', '10.1.0.9'));
  ring.message(frame({ ...at(LATER_MS + 9), peer }), alive('b-1', '10.1.0.9'));
  matches(t, ring.alarms(LATER_MS + 9), [
    {
      ...{ name: 'b-1', address: '10.1.0.9', port: 7946, atMs: LATER_MS + 5, lastOwnMs: LATER_MS + 9 },
      broughtBy: { message: 'alive', by: 'peer', peer, direction: 'inbound', transport: 'native', kind: 'packet' },
      foreign: {
        label: Buffer.from('blue'),
        firstMs: LATER_MS,
        broughtBy: { message: 'pushPull', rejected: true, peer: { address: '10.1.0.1' } },
      },
    },
  ]);
  t.equal(ring.alarmsRaised(), 1, 'once');
  matches(t, ring.foreignTuples(LATER_MS + 9), [{ name: 'b-1', own: false, lastMs: LATER_MS + 9 }]);
  matches(t, ring.members(LATER_MS + 9), [{ name: 'b-1', foreignLabel: Buffer.from('blue') }]);
});

t.test('any difference of the tuple is another member', async (t) => {
  const ring = newRing();
  ring.message(foreignFrame('blue', at(LATER_MS)), alive('b-1', '10.1.0.9'));
  ring.message(frame(at(LATER_MS)), alive('b-2', '10.1.0.9'));
  ring.message(frame(at(LATER_MS)), alive('b-1', '10.1.0.8'));
  ring.message(frame(at(LATER_MS)), alive('b-1', '10.1.0.9', { Port: 7947 }));
  ring.node(frame(at(LATER_MS)), row('b-1', 'dead', '10.1.0.9'));
  t.strictSame(ring.alarms(LATER_MS), []);
});

t.test('what was ours first is ours', async (t) => {
  const ring = newRing();
  ring.message(frame(at(LATER_MS)), alive('a-1'));
  ring.message(foreignFrame('blue', at(LATER_MS + 1)), alive('a-1'));
  ring.message(frame(at(LATER_MS + 2)), alive('a-1', '10.0.0.1', { Incarnation: 2 }));
  t.strictSame(ring.alarms(LATER_MS + 2), []);
  matches(t, ring.foreignTuples(LATER_MS + 2), [{ name: 'a-1', own: true }]);
  matches(t, ring.members(LATER_MS + 2), [{ foreignLabel: undefined }]);
});

t.test('during the warm-up the order is unknown: own gossip counts as first', async (t) => {
  const ring = newRing();
  ring.message(foreignFrame(), alive('a-1'));
  ring.message(foreignFrame(), alive('b-1', '10.1.0.1'));
  ring.pushPull(frame({ kind: 'stream' }), HEADER);
  ring.node(frame({ ...at(START_MS + WARM_UP_MS - 1), kind: 'stream' }), row('a-1'));
  t.strictSame(ring.alarms(START_MS + WARM_UP_MS - 1), []);
  t.ok(ring.warmingUp(START_MS + WARM_UP_MS - 1));
  t.notOk(ring.warmingUp(START_MS + WARM_UP_MS));
  ring.message(frame(at(START_MS + WARM_UP_MS)), alive('b-1', '10.1.0.1'));
  matches(t, ring.alarms(START_MS + WARM_UP_MS), [{ name: 'b-1' }]);
});

t.test('the warm-up waits for a whole table, not for ever', async (t) => {
  const ring = newRing();
  t.ok(ring.warmingUp(START_MS + 4 * WARM_UP_MS), 'no table yet');
  ring.pushPull(foreignFrame('blue', at(START_MS + 4 * WARM_UP_MS)), HEADER);
  t.ok(ring.warmingUp(START_MS + 4 * WARM_UP_MS), 'a table of outsiders is not ours');
  t.notOk(ring.warmingUp(START_MS + 5 * WARM_UP_MS), 'long enough');
  ring.pushPull(frame(at(START_MS + 2 * WARM_UP_MS)), HEADER);
  t.ok(ring.warmingUp(START_MS + 2 * WARM_UP_MS + 9_999), 'its rows follow');
  t.notOk(ring.warmingUp(START_MS + 2 * WARM_UP_MS + 10_000));
  t.notOk(newRing({ warmUpMs: 0 }).warmingUp(START_MS));
});

t.test('an address that proved own since then is own', async (t) => {
  const proven = new Set<string>();
  const ring = newRing({ proven: (address) => proven.has(address) });
  const own = (atMs: number, address: string) =>
    ring.frame(
      frame({ ...at(atMs), peer: { address, port: 7946 }, labelState: 'own', label: Buffer.from('green') }),
      undefined,
    );
  own(LATER_MS, '10.0.0.1');
  proven.add('10.0.0.1');
  ring.message(foreignFrame('blue', at(LATER_MS + 1)), alive('recycled'));
  ring.message(foreignFrame('blue', at(LATER_MS + 1)), alive('relabelled', '10.0.0.2'));
  own(LATER_MS + 2, '10.0.0.2');
  proven.add('10.0.0.2');
  matches(t, ring.foreignTuples(LATER_MS + 2), [
    { name: 'recycled', own: false },
    { name: 'relabelled', own: true },
  ]);
  ring.message(frame(at(LATER_MS + 3)), alive('recycled'));
  ring.message(frame(at(LATER_MS + 3)), alive('relabelled', '10.0.0.2'));
  matches(
    t,
    ring.alarms(LATER_MS + 3),
    [{ name: 'recycled' }],
    'an address that was ours before it was recycled proves nothing',
  );
  t.equal(ring.alarmsRaised(), 1);
});

t.test('what our own app says, and in what frames', async (t) => {
  const ring = newRing();
  const answer = foreignFrame('blue', { ...at(LATER_MS), rejected: false, answer: true });
  ring.node(answer, row('me'));
  ring.message(appFrame({ ...at(LATER_MS), labelState: 'foreign', label: Buffer.from('blue') }), alive('me'));
  t.strictSame(ring.foreignTuples(LATER_MS), [], 'our app under a foreign label is no outsider');
  ring.message(
    foreignFrame('blue', { ...at(LATER_MS), direction: 'outbound', answer: true }),
    alive('b-1', '10.1.0.1'),
  );
  ring.message(frame({ ...at(LATER_MS), rejected: true }), alive('b-1', '10.1.0.1'));
  ring.message(frame({ ...at(LATER_MS), labelState: 'opaque' }), alive('b-1', '10.1.0.1'));
  t.strictSame(ring.alarms(LATER_MS), [], 'rejected frames are not our gossip');
  ring.message(appFrame(at(LATER_MS)), alive('b-1', '10.1.0.1'));
  matches(t, ring.alarms(LATER_MS), [{ name: 'b-1', broughtBy: { by: 'app', direction: 'outbound' } }]);
});

t.test('an alarm stands while either side names the tuple, and is raised again after that', async (t) => {
  const ring = newRing();
  const merge = (atMs: number) => {
    ring.message(foreignFrame('blue', at(atMs)), alive('b-1', '10.1.0.1'));
    ring.message(frame(at(atMs)), alive('b-1', '10.1.0.1'));
  };
  merge(LATER_MS);
  t.equal(ring.alarms(LATER_MS + OWN_TUPLE_MS + 1).length, 1, 'the foreign side is remembered longer');
  merge(LATER_MS + OWN_TUPLE_MS + 2);
  matches(t, ring.alarms(LATER_MS + OWN_TUPLE_MS + 2), [{ atMs: LATER_MS, lastOwnMs: LATER_MS + OWN_TUPLE_MS + 2 }]);
  t.equal(ring.alarmsRaised(), 1, 'still the same');
  const forgotten = LATER_MS + OWN_TUPLE_MS + 2 + FOREIGN_TUPLE_MS + 1;
  t.strictSame(ring.alarms(forgotten), []);
  merge(forgotten);
  matches(t, ring.alarms(forgotten), [{ atMs: forgotten }]);
  t.equal(ring.alarmsRaised(), 2);
});

t.test('an alarm names who brought the member first, in whichever order the frames are read', async (t) => {
  const ring = newRing();
  const outsider = alive('b-1', '10.1.0.1');
  ring.message(foreignFrame('blue', at(LATER_MS)), outsider);
  ring.message(appFrame(at(LATER_MS + 20)), outsider);
  ring.message(frame(at(LATER_MS + 10)), outsider);
  matches(t, ring.alarms(LATER_MS + 30), [{ atMs: LATER_MS + 10, broughtBy: { by: 'peer', atMs: LATER_MS + 10 } }]);
});

t.test('alarms are listed newest first, and bounded', async (t) => {
  const ring = newRing({ limits: { alarms: 3 } });
  for (let i = 0; i < 5; i++) {
    ring.message(foreignFrame('blue', at(LATER_MS)), alive(`b-${i}`, '10.1.0.1'));
    ring.message(frame(at(LATER_MS + i * MINUTE_MS)), alive(`b-${i}`, '10.1.0.1'));
  }
  t.strictSame(
    ring.alarms(LATER_MS + 5 * MINUTE_MS).map(({ name }) => name),
    ['b-4', 'b-3', 'b-2'],
  );
  t.equal(ring.alarmsRaised(), 5);
});

t.test('floods of own gossip displace no own evidence of members that spoke to us', async (t) => {
  const ring = newRing({ limits: { members: 20 } });
  const peer = { address: '10.0.0.1', port: 7946 };
  ring.frame(frame({ ...at(LATER_MS), kind: 'stream', peer }), undefined);
  ring.message(frame({ ...at(LATER_MS), kind: 'stream', peer }), alive('a-1'));
  for (let i = 0; i < 1_000; i++) ring.message(frame(at(LATER_MS)), alive(`flood-${i}`, '192.0.2.1'));
  ring.message(frame(at(LATER_MS)), alive('x'.repeat(513)));
  ring.message(foreignFrame('blue', at(LATER_MS)), alive('a-1'));
  ring.message(frame(at(LATER_MS)), alive('a-1'));
  t.strictSame(ring.alarms(LATER_MS), []);
  matches(t, ring.evictions(), { members: 982, own_tuples: 961, foreign_tuples: 0 });
});

const LOCAL = { address: '127.0.0.0', prefix: 8, family: 'ipv4' } as const;

t.test('an alarm says who, whose, and who brought it; what others chose is escaped', async (t) => {
  const [alarm] = mergedRing().alarms(START_MS + 3_000);
  if (alarm === undefined) throw new Error('no alarm');
  t.equal(
    alarmText(alarm),
    'RINGS MERGED: b\\x07\\x221 at 10.0.0.9:7946 is alive in this ring but belongs to cluster "green". It was introduced by an alive message from 10.0.0.2:7946 (inbound packet, native transport), which was allowed. The fence previously learned this member\'s cluster from a push/pull from 10.0.0.9:50001 (inbound connection, native transport, rejected)',
  );
});

t.test('whoever brought it', async (t) => {
  const base: Mention = {
    atMs: 0,
    message: 'pushPull',
    by: 'peer',
    peer: { address: 'fd00::1', port: 7 },
    direction: 'outbound',
    transport: 'dskit',
    kind: 'stream',
    answer: true,
    rejected: false,
  };
  t.equal(
    mentionText({ ...base, by: 'app', direction: 'inbound', peer: { address: '10.0.0.9', port: 0 } }),
    'a push/pull response from the local app to 10.0.0.9 (inbound connection, dskit transport)',
  );
  t.equal(mentionText(base), 'a push/pull response from [fd00::1]:7 (outbound connection, dskit transport)');
  t.equal(
    mentionText({ ...base, by: 'app', answer: false, message: 'alive', kind: 'packet' }),
    'an alive message from the local app to [fd00::1]:7 (outbound packet, dskit transport)',
  );
});

t.test('warnings name the rule that is broken', async (t) => {
  const ring = mergedRing();
  t.strictSame(ring.warnings(START_MS + 5_000), [], 'not before the grace');
  t.strictSame(ring.warnings(START_MS + 60_000).map(warningText), [
    "b\\x07\\x221 at 10.0.0.9 is in this ring's member list, but its address is not in admit.cidrs",
  ]);
  for (const [rules, said] of [
    [{ cidrs: [], names: [], dns: ['10.0.0.1'] }, /, but its address is not in admit\.dns$/],
    [{ cidrs: [LOCAL], names: [], dns: [] }, /, but its address is not in admit\.cidrs and admit\.dns$/],
  ] as const) {
    ring.setIdentity(rules);
    const lines = ring.warnings(START_MS + 60_000).map(warningText);
    matches(
      t,
      lines.find((line) => / member list, /.test(line)),
      said,
      'what is set, and nothing else',
    );
  }
  const instance = {
    name: 'i-1',
    address: 'h:1',
    key: 'collectors/k"',
    leaving: false,
    sinceMs: 0,
    addressRules: 'admit.cidrs',
  };
  t.equal(
    warningText({ ...instance, kind: 'instance', outside: 'name' }),
    'i-1 at h:1 is an instance in the hash ring "collectors/k\\x22", but its name does not match admit.names. If the instance is not yours, separate the rings. Then remove i-1 with the Forget button on the ring page of one of your members',
  );
  t.equal(
    warningText({ ...instance, kind: 'instance_without_member', outside: undefined, key: 'collectors/ring' }),
    'i-1 at h:1 is an instance in the hash ring "collectors/ring", but no ring member has its address. If the instance is not yours, separate the rings. Then remove i-1 with the Forget button on the ring page of one of your members: /ingester/ring (Tempo, Mimir, Cortex) or /ring (Loki, Pyroscope)',
  );
  matches(
    t,
    warningText({ ...instance, kind: 'instance', outside: 'name', key: 'collectors/pattern-ring' }),
    /your members: \/pattern\/ring$/,
  );
  matches(
    t,
    warningText({ ...instance, kind: 'instance', outside: 'address', leaving: true }),
    /not in admit\.cidrs\. Quarantine removes the instance within minutes of its last heartbeat$/,
  );
});

// The merge alarm over simulated rings: silent while a cluster lives its life, loud when it merges.

const SEEDS = seedsFor(8);
const SECOND_MS = 1_000;
/** Until a fence that foreigners speak to has the alarm. */
const ALARM_WITHIN_MS = 10 * SECOND_MS;

interface Fenced {
  readonly fence: ModelFence;
  readonly member: ModelMember;
}

interface Life {
  readonly world: World;
  readonly own: ModelMember[];
  readonly outsiders: ModelMember[];
  readonly fences: Fenced[];
  /** Members of ours that the foreigners talked to, long ago. */
  remembered: { readonly name: string; readonly address: string }[];
  /** Names that were ever ours. */
  readonly ours: Set<string>;
}

const MODEL_WARM_UP_MS = 60 * SECOND_MS;

/** A cluster of ours with fences on some members, and a labelled one of foreigners beside it. */
function begin(seed: number): Life {
  const world = new World(seed);
  const life: Life = { world, own: [], outsiders: [], fences: [], remembered: [], ours: new Set() };
  for (let i = 0; i < 6; i++) add(life, `tempo-${i}`, `10.0.1.${i + 1}`, i < 2);
  for (let i = 0; i < 4; i++) life.outsiders.push(world.start(`other-${i}`, `10.0.2.${i + 1}`, 'blue'));
  for (const member of life.outsiders.slice(1)) member.exchange(life.outsiders[0]?.address ?? '', true);
  life.remembered = life.own.slice(0, 4).map(({ name, address }) => ({ name, address }));
  run(life, 90 * SECOND_MS);
  return life;
}

/** Time passes, and each fence asks its suspects by name, as address-owners.ts does: only whoever has the name answers. */
function run({ world, fences }: Life, ms: number): void {
  world.run(world.nowMs + ms, () => {
    if (world.nowMs % SECOND_MS !== 0) return;
    for (const { fence } of fences) {
      const { foreignMembers } = fence.ring;
      for (const suspect of foreignMembers.suspects(world.nowMs)) {
        if (world.at(suspect.address)?.name === suspect.name) foreignMembers.answered(suspect, world.nowMs);
      }
    }
  });
}

function add(life: Life, name: string, address: string, fenced: boolean): ModelMember {
  const { world, own, ours, fences } = life;
  const seed = world.pick(own.filter(({ up }) => up));
  const member = world.start(name, address);
  if (fenced) fences.push(newFence(life, member));
  own.push(member);
  ours.add(name);
  if (seed !== undefined) member.exchange(seed.address, true);
  return member;
}

function newFence({ world }: Life, member: ModelMember): Fenced {
  return { fence: world.fence(member, { warmUpMs: MODEL_WARM_UP_MS }), member };
}

/** A fence is restarted: it knows nothing any more, and foreigners' tables may be the first that it sees. */
function restartFence(life: Life): void {
  const at = Math.floor(life.world.random() * life.fences.length);
  const old = life.fences[at];
  if (old?.member.up === true) life.fences[at] = newFence(life, old.member);
}

/** The member says goodbye, or just dies. */
function remove(life: Life, member: ModelMember, politely: boolean): void {
  if (politely) {
    const { name } = member;
    member.up = false;
    member.dead(name, member.self.incarnation, name);
    for (let i = 0; i < 4; i++) member.gossip();
  }
  member.up = false;
  life.own.splice(life.own.indexOf(member), 1);
}

/** Foreigners who remember recycled addresses: they dial us and gossip at us under their label, as in every namespace with two clusters. */
function outsidersDial({ world, own, outsiders, remembered }: Life): void {
  const [from, to] = [world.pick(outsiders), world.pick(own)];
  if (from === undefined || to === undefined) return;
  // They list members of ours as alive, from when they last talked to them: our own all the same.
  for (const { name, address } of remembered) {
    from.table.set(name, { name, address, incarnation: 1, state: 'alive', changedMs: world.nowMs });
  }
  from.exchange(to.address, true);
  speak(world, from, to);
}

/** A datagram under the label of `from`. */
function speak(world: World, from: ModelMember, to: ModelMember): void {
  from.announce();
  const [broadcast] = from.queue.values();
  if (broadcast !== undefined) world.packet(from, to.address, broadcast.bytes);
}

/**
 * The address of a member that died goes to a foreigner at once, who takes nothing of ours but speaks to us before gossip has declared dead the
 * member.
 */
function recycle(life: Life, victim: ModelMember, step: number): void {
  const { world, fences } = life;
  remove(life, victim, false);
  const heir = world.start(`other-heir-${step}`, victim.address, 'blue');
  for (const { member } of fences) speak(world, heir, member);
  heir.up = false;
}

/** One event of a healthy cluster's life. */
function live(life: Life, step: number): void {
  const { world, own } = life;
  const choice = world.random();
  const victim = world.pick(own.slice(2));
  if (victim === undefined || choice < 0.3) add(life, `tempo-new-${step}`, `10.0.3.${step % 250}`, choice < 0.05);
  else if (choice < 0.55 && own.length > 4) remove(life, victim, choice < 0.45);
  else if (choice < 0.75) {
    // A rolling restart: the same name at a new address.
    remove(life, victim, choice < 0.65);
    add(life, victim.name, `10.0.4.${step % 250}`, false);
  } else if (choice < 0.88 && own.length > 4) {
    // The address goes to a new member of the same cluster, at once.
    remove(life, victim, true);
    add(life, `tempo-heir-${step}`, victim.address, false);
  } else if (own.length > 4) recycle(life, victim, step);
  outsidersDial(life);
  if (step % 10 === 5) restartFence(life);
}

const accusedBy = ({ world }: Life, { fence }: Fenced) => fence.ring.alarms(world.nowMs).map(({ name }) => name);

for (const seed of SEEDS) {
  t.test(`a healthy life, then a merge, seed ${seed}`, async (t) => {
    const life = begin(seed);
    const { world, fences, own, outsiders } = life;
    for (let step = 0; step < 40; step++) {
      live(life, step);
      run(life, 20 * SECOND_MS);
      t.strictSame(
        fences.flatMap((fenced) => accusedBy(life, fenced)),
        [],
        `no alarm while it grows, shrinks, restarts and its addresses go to others, step ${step}`,
      );
    }
    t.ok(
      fences.some(({ fence }) => fence.ring.foreignTuples(world.nowMs).length >= 4),
      'although foreigners were seen',
    );
    for (const { fence } of fences) {
      for (const { name, address, own: isOwn } of fence.ring.foreignTuples(world.nowMs)) {
        const lives = own.some((member) => member.name === name && member.address === address);
        // Of members that left before the fence started it only knows what foreigners say.
        if (lives || !life.ours.has(name)) t.equal(isOwn, lives, name);
      }
    }

    // A member of ours dials a foreigner, whose answer carries no label.
    world.pick(own)?.exchange(world.pick(outsiders)?.address ?? '', true);
    run(life, ALARM_WITHIN_MS);
    const early = fences.filter((fenced) => accusedBy(life, fenced).length > 0);
    t.ok(early.length > 0, 'the alarm rings');
    // The ring lives on: nobody of ours is taken for a foreigner, though foreigners hear of newcomers too.
    for (let step = 0; step < 10; step++) {
      add(life, `tempo-late-${step}`, `10.0.5.${step}`, step % 5 === 0);
      run(life, 10 * SECOND_MS);
    }
    for (const fenced of fences.filter(({ member }) => member.up)) {
      const accused = accusedBy(life, fenced);
      t.ok(accused.length > 0, 'in the end at every fence');
      t.strictSame(
        accused.filter((name) => life.ours.has(name)),
        [],
        'foreigners alone are named',
      );
      for (const { foreign } of fenced.fence.ring.alarms(world.nowMs)) {
        t.equal(Buffer.from(foreign.label).toString(), 'blue');
      }
      t.equal(fenced.fence.ring.alarmsRaised(), accused.length, 'each counted once');
    }
  });
}

// The table of members that were named under foreign labels, and floods of them.

const LIMITS = { foreignTuples: 400, foreignTuplesPerSender: 200 };
const BLUE = Buffer.from('blue');

function by(address: string, kind: 'packet' | 'stream' = 'stream', atMs = START_MS): Mention {
  const where = { direction: 'inbound', transport: 'native', answer: false, rejected: true } as const;
  return { ...where, kind, atMs, peer: { address, port: 7946 }, message: 'alive', by: 'peer' };
}

const namesOf = (table: ForeignTable) => Array.from(table.entries(), ([, { name }]) => name);

const tuple = (name: string, address = '10.1.0.1') => ({ name, address, port: 7946 });

t.test('the first sighting stands, the last is noted', async (t) => {
  const table = new ForeignTable(LIMITS);
  const label = Buffer.from('blue');
  t.ok(table.note(tuple('b-1'), label, by('10.1.0.1')));
  label.fill(0);
  t.notOk(table.note(tuple('b-1'), Buffer.from('red'), by('10.1.0.2', 'stream', START_MS + 5)));
  matches(t, table.get(tupleKey(tuple('b-1'))), {
    ...{ name: 'b-1', firstMs: START_MS, lastMs: START_MS + 5, broughtBy: { peer: { address: '10.1.0.1' } } },
    label: Uint8Array.from(BLUE),
  });
  t.notOk(table.note(tuple('x'.repeat(513)), BLUE, by('10.1.0.1')), 'a name beyond bounds');
  t.strictSame([table.size, table.evictions], [1, 1]);
});

t.test('they are forgotten when nobody names them', async (t) => {
  const table = new ForeignTable(LIMITS);
  table.note(tuple('b-1'), BLUE, by('10.1.0.1'));
  table.note(tuple('b-2'), BLUE, by('10.1.0.1'));
  table.touch(tupleKey(tuple('b-2')), START_MS + 10);
  table.touch(tupleKey(tuple('nobody')), START_MS + 10);
  table.prune(START_MS + FOREIGN_TUPLE_MS + 1);
  t.strictSame(namesOf(table), ['b-2']);
  t.equal(table.evictions, 0);
});

t.test('a flood from one sender displaces its own', async (t) => {
  const table = new ForeignTable(LIMITS);
  for (let i = 0; i < 50; i++) table.note(tuple(`b-${i}`), BLUE, by('10.1.0.1'));
  for (let i = 0; i < 5_000; i++) table.note(tuple(`flood-${i}`), BLUE, by('10.9.9.9'));
  const names = namesOf(table);
  t.equal(names.filter((name) => name.startsWith('b-')).length, 50);
  t.equal(names.length, 250);
  t.equal(table.evictions, 4_800);
});

t.test('a flood of spoofed senders has the share of datagrams', async (t) => {
  const table = new ForeignTable(LIMITS);
  for (let i = 0; i < 150; i++) table.note(tuple(`b-${i}`), BLUE, by('10.1.0.1'));
  table.note(tuple('gossip'), BLUE, by('10.1.0.2', 'packet'));
  table.note(tuple('named'), BLUE, by('10.1.0.2', 'packet'));
  table.touch(tupleKey(tuple('named')), START_MS);
  table.note(tuple('dialled'), BLUE, by('10.1.0.2', 'packet'));
  table.note(tuple('dialled'), BLUE, by('10.1.0.2', 'stream'));
  for (let i = 0; i < 2_000; i++) {
    table.note(tuple(`flood-${i}`), BLUE, by(`192.0.2.${i % 256}`, 'packet'));
  }
  const names = new Set(namesOf(table));
  t.equal([...names].filter((name) => name.startsWith('b-')).length, 150);
  t.ok(names.has('named'), 'what our own gossip names is worth keeping');
  t.ok(names.has('dialled'), 'and what came over TCP as well');
  t.ok(names.size <= LIMITS.foreignTuples);
  for (let i = 0; i < 5; i++) table.note(tuple('flood-1999'), BLUE, by('192.0.2.1', 'packet'));
  t.ok(table.has(tupleKey(tuple('flood-1999'))));
});

t.test('many senders share, the largest makes room', async (t) => {
  const table = new ForeignTable(LIMITS);
  for (let i = 0; i < 200; i++) table.note(tuple(`big-${i}`), BLUE, by('10.1.0.1'));
  for (let i = 0; i < 150; i++) table.note(tuple(`small-${i}`), BLUE, by(`10.2.0.${i}`));
  const names = namesOf(table);
  t.equal(names.length, 300, 'the share of what came over TCP');
  t.equal(names.filter((name) => name.startsWith('small-')).length, 150);
  t.notOk(names.includes('big-0'), 'its oldest went');
});

t.test('the smallest table works', async (t) => {
  const table = new ForeignTable({ foreignTuples: 1, foreignTuplesPerSender: 1 });
  table.note(tuple('a'), BLUE, by('10.1.0.1'));
  table.note(tuple('b'), BLUE, by('10.1.0.2'));
  t.strictSame(namesOf(table), ['b']);
});

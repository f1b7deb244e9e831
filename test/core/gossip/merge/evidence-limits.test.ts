/** How long evidence about foreign members lasts, and which of two conflicting pieces of evidence wins. */
import t from 'tap';
import { NAME_MAX_CHARS, tupleKey } from '../../../../src/core/gossip/gossip.ts';
import { MergeWatch, OWN_TUPLE_MS, PROPAGATION_MS, WARM_UP_MS } from '../../../../src/core/gossip/merge/alarms.ts';
import {
  FOREIGN_TUPLE_MS,
  ForeignTable,
  type Mention,
  mentionIn,
} from '../../../../src/core/gossip/merge/foreign-table.ts';
import { otherPodsOf, trackOtherPods } from '../../../../src/core/gossip/merge/other-pods.ts';
import { OwnPods } from '../../../../src/core/gossip/merge/own-pods.ts';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../../src/core/gossip/merge/quarantine.ts';
import { quarantinePacket, quarantinePushPull } from '../../../../src/core/gossip/merge/quarantine-messages.ts';
import { alarmText, mentionText } from '../../../../src/core/gossip/merge/texts.ts';
import {
  CONFIRM_WITHIN_MS,
  FORGET_AFTER_MS,
  UnconfirmedPods,
} from '../../../../src/core/gossip/merge/unconfirmed-pods.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { parseCidr } from '../../../../src/core/policy/admission.ts';
import { RING_CODEC } from '../../../../src/core/protocol/dskit-ring.ts';
import { PACKET_DEPTH_MAX } from '../../../../src/core/protocol/limits.ts';
import { encodeMessage, encodePushPull } from '../../../../src/core/protocol/messages.ts';
import { encodeCompound } from '../../../../src/core/protocol/packet.ts';
import { finish } from '../../../../src/core/protocol/work.ts';
import { lacks, matches } from '../../../matches.ts';
import { encodeKvRun } from '../../protocol/wire-kit.ts';
import { alive, appFrame, foreignFrame, frame, row, START_MS, suspect } from '../frames.ts';
import { ringDesc } from '../ring-desc-fixture.ts';
import { directoryOf, otherPods, podAt, SCOPE } from './pods.ts';

const BLUE = Buffer.from('blue');
const tuple = (name: string, address = '10.0.0.7') => ({ name, address, port: 7946 });
const [OURS, THEIRS] = [tuple('ours', '10.0.0.1'), tuple('theirs')];
/** A member list from a peer, `ms` after the start. */
const at = (ms: number, change: Partial<Mention> = {}): Mention => ({
  ...mentionIn(frame({ atMs: START_MS + ms, kind: 'stream' }), 'pushPull'),
  ...change,
});

function watchMerges(warmUpMs = 0) {
  const foreign = new ForeignTable({ foreignTuples: 400, foreignTuplesPerSender: 400 });
  const options = {
    startedMs: START_MS,
    warmUpMs,
    ownTuples: 100,
    alarms: 100,
    provenSince: () => false,
    isConfirmed: () => false,
  };
  const watch = new MergeWatch(options, foreign);
  return { foreign, watch, ownNames: () => Array.from(watch.ownTuples(), ({ name }) => name) };
}

t.test('the order of the frames decides whose member it is, not the order in which they are read', async (t) => {
  const { watch } = watchMerges();
  watch.ownAlive(OURS, at(10));
  watch.ownAlive(OURS, at(30));
  watch.foreignAlive(OURS, BLUE, at(20));
  t.strictSame(watch.alarms(), []);
  watch.foreignAlive(OURS, BLUE, at(5));
  matches(t, watch.alarms(), [{ atMs: START_MS + 10 }]);
  const starting = watchMerges(WARM_UP_MS).watch;
  starting.ownAlive(OURS, at(10));
  starting.foreignAlive(OURS, BLUE, at(5));
  t.strictSame(starting.alarms(), [], 'not while the fence is still learning its members');
});

t.test("a fence's word makes a member foreign even at startup, until one of ours answers there", async (t) => {
  const { watch, ownNames } = watchMerges(WARM_UP_MS);
  watch.prove(THEIRS, BLUE, at(1, { message: 'fence' }));
  t.strictSame([watch.alarms().length, ownNames()], [1, []]);
  matches(t, mentionText(at(1, { message: 'fence' })), /^the fence at /);
  watch.clearFenceProof(THEIRS);
  t.strictSame([watch.alarms(), ownNames()], [[], ['theirs']]);
});

t.test('a proof outlasts the member in our own gossip, and applies again when the member returns', async (t) => {
  const { watch, ownNames } = watchMerges(10 * OWN_TUPLE_MS);
  watch.prove(THEIRS, BLUE, at(0, { message: 'fence' }));
  watch.prune(START_MS + OWN_TUPLE_MS + 1);
  watch.ownAlive(THEIRS, at(OWN_TUPLE_MS + 2));
  t.strictSame(ownNames(), []);
});

t.test('a ring that knows our members may learn of a new one first, but only for a few minutes', async (t) => {
  const isAccused = (foreignMs: number, ownMs: number, informedMs = [10, 20]) => {
    const { watch } = watchMerges();
    watch.ownAlive(OURS, at(0));
    for (const ms of informedMs) watch.foreignAlive(OURS, BLUE, at(ms));
    watch.prune(START_MS + foreignMs);
    watch.foreignAlive(THEIRS, BLUE, at(foreignMs));
    watch.ownAlive(THEIRS, at(ownMs));
    return watch.alarms().length > 0;
  };
  t.equal(isAccused(10, 10 + PROPAGATION_MS), false);
  t.equal(isAccused(10, 11 + PROPAGATION_MS), true);
  t.equal(isAccused(9, 100), true, 'it did not know our members yet');
  t.equal(isAccused(20 + FOREIGN_TUPLE_MS, 21 + FOREIGN_TUPLE_MS), false);
  t.equal(isAccused(21 + FOREIGN_TUPLE_MS, 22 + FOREIGN_TUPLE_MS), true, 'it has not mentioned them for hours');
});

t.test('members are remembered for exactly their time, and quarantine learns of each change', async (t) => {
  const { watch, foreign, ownNames } = watchMerges();
  const isChange = (act: () => void) => {
    const { changes } = watch;
    act();
    return watch.changes > changes;
  };
  t.equal(
    isChange(() => watch.ownAlive(OURS, at(0))),
    false,
  );
  t.equal(
    isChange(() => watch.prove(OURS, BLUE, at(0))),
    true,
  );
  t.equal(
    isChange(() => watch.prove(OURS, BLUE, at(0))),
    false,
  );
  watch.foreignAlive(THEIRS, BLUE, at(1));
  t.equal(
    isChange(() => watch.ownAlive(THEIRS, at(0))),
    true,
  );
  watch.prune(START_MS + OWN_TUPLE_MS);
  t.strictSame(ownNames(), ['theirs']);
  t.equal(
    isChange(() => watch.prune(START_MS + FOREIGN_TUPLE_MS)),
    false,
  );
  t.equal(
    isChange(() => watch.prune(START_MS + FOREIGN_TUPLE_MS + 1)),
    true,
  );
  t.equal(foreign.size, 1);
});

t.test('the longest valid name is tracked, and a longer one is not', async (t) => {
  for (const [chars, alarms] of [
    [NAME_MAX_CHARS, 1],
    [NAME_MAX_CHARS + 1, 0],
  ] as const) {
    const { watch } = watchMerges();
    const member = tuple('n'.repeat(chars));
    watch.foreignAlive(member, BLUE, at(1));
    watch.ownAlive(member, at(2));
    t.equal(watch.alarms().length, alarms);
    watch.prove(member, BLUE, at(3));
    t.equal(watch.alarms().length, alarms);
  }
});

t.test('datagrams, which can be forged, stay in their own share of the table', async (t) => {
  const foreign = new ForeignTable({ foreignTuples: 4, foreignTuplesPerSender: 4 });
  for (const name of ['a', 'a', 'b']) foreign.note(tuple(name), BLUE, at(0, { kind: 'packet' }));
  t.strictSame(
    Array.from(foreign.entries(), ([, { name }]) => name),
    ['b'],
  );
  foreign.note(THEIRS, BLUE, at(1, { by: 'app', peer: THEIRS }));
  t.equal(foreign.get(tupleKey(THEIRS))?.spokeMs, 0, "our app's connection is not the member's word");
});

t.test('an alarm tells a rejected frame from an allowed one, and an earlier frame from a later one', async (t) => {
  const textOf = (ours: Mention, theirs: Mention) => {
    const foreign = { ...THEIRS, label: BLUE, firstMs: 0, lastMs: 0, broughtBy: theirs };
    return alarmText({ ...THEIRS, atMs: 0, lastOwnMs: 0, broughtBy: ours, foreign });
  };
  matches(t, textOf(at(2), at(1, { rejected: true })), /which was allowed.*previously/);
  lacks(t, textOf(at(1), at(1)), /which was allowed|previously/);
});

/** A view that knows these members since the start. */
function viewOf(...members: ReturnType<typeof tuple>[]) {
  const view = createGossipView({
    startedMs: START_MS,
    identity: { cidrs: [], names: [] },
    graceMs: 0,
    proven: () => false,
  });
  for (const { name, address, port } of members) view.message(frame(), alive(name, address, { Port: port }));
  const namesOf = (rows: readonly { readonly name: string }[]) => rows.map(({ name }) => name);
  return {
    view,
    suspects: () => namesOf(view.foreignMembers.suspects(START_MS)),
    accused: () => namesOf(view.alarms(START_MS)),
  };
}

t.test('a suspect is judged by the latest label at its address, and only by its own answer', async (t) => {
  const { view, suspects, accused } = viewOf(OURS, THEIRS);
  const show = (label: string, { address }: typeof OURS, ms: number) =>
    view.frame(
      foreignFrame(label, { atMs: START_MS + ms, transport: 'dskit', kind: 'packet', peer: { address, port: 50_000 } }),
      undefined,
    );
  show('blue', OURS, 0);
  for (const [label, ms] of [
    ['red', 1],
    ['blue', 3],
    ['green', 2],
  ] as const)
    show(label, THEIRS, ms);
  t.strictSame(suspects(), ['ours', 'theirs']);
  view.foreignMembers.answered(THEIRS, START_MS + 4);
  t.strictSame(accused(), ['theirs']);
  matches(t, view.foreignMembers.labelOf(THEIRS, START_MS + 4), BLUE);
  view.foreignMembers.prune(START_MS);
  t.strictSame(suspects(), ['ours']);
  view.foreignMembers.prune(START_MS + 1);
  t.strictSame(suspects(), []);
});

t.test("another ring's fence proves nothing about a member that is dead", async (t) => {
  const { view, accused } = viewOf(OURS, THEIRS);
  view.message(frame(), { type: 'dead', Node: OURS.name, Incarnation: 1, From: 'a' });
  for (const { name, address } of [OURS, THEIRS]) view.foreignMembers.guarded(name, address, BLUE, START_MS);
  t.strictSame(accused(), ['theirs']);
  t.equal(view.foreignMembers.mayBeOwnPod(THEIRS, START_MS), false);
});

t.test('at startup, only a proven member marks hash ring instances as foreign', async (t) => {
  const neighbour = { ...tuple('neighbour'), port: 7000 };
  const { view } = viewOf(OURS, THEIRS);
  view.foreignMembers.guarded(THEIRS.name, THEIRS.address, BLUE, START_MS);
  view.message(frame({ atMs: START_MS + 1 }), alive(neighbour.name, neighbour.address, { Port: neighbour.port }));
  for (const { name, address } of [OURS, tuple('mentioned', '10.0.0.9')])
    view.node(foreignFrame('blue', { atMs: START_MS + 2 }), row(name, 'alive', address));
  const places = (ms: number) => [...view.foreignMembers.byPlace(START_MS + ms).keys()].sort();
  t.strictSame(places(3), ['10.0.0.7 theirs']);
  t.strictSame(places(5 * WARM_UP_MS), ['10.0.0.7 theirs', '10.0.0.9 mentioned']);
});

t.test("what a member's fence or pod has shown is forgotten together with the member", async (t) => {
  const member = { ...THEIRS, firstMs: START_MS, lastMs: START_MS };
  for (const [ms, expected] of [
    [FOREIGN_TUPLE_MS, 'own'],
    [FOREIGN_TUPLE_MS + 1, 'other'],
  ] as const) {
    const byFence = new OwnPods({ pods: undefined, limit: 10, isListed: () => true, joinedMs: () => undefined });
    byFence.recordFence(THEIRS.name, THEIRS.address, true, START_MS);
    byFence.prune(START_MS + ms);
    t.equal(byFence.match(member, START_MS + ms), expected);
    const directory = directoryOf(podAt(THEIRS.name, [THEIRS.address], { rings: ['tempo'] }));
    const byPod = new OwnPods({
      pods: { directory, ring: 'tempo' },
      limit: 10,
      isListed: () => true,
      joinedMs: () => undefined,
    });
    byPod.match(member, START_MS);
    directory.apply({ changed: [], forgotten: [{ namespace: 'a', name: THEIRS.name }] });
    byPod.prune(START_MS + ms);
    t.equal(byPod.match(member, START_MS + ms), expected);
  }
});

t.test('a namesake counts against our pod only if it is running in another ring', async (t) => {
  const matchBeside = (change: Parameters<typeof podAt>[2]) => {
    const directory = directoryOf(
      podAt(THEIRS.name, [THEIRS.address], { rings: ['tempo'] }),
      podAt(THEIRS.name, [THEIRS.address], { namespace: 'b', ...change }),
    );
    const pods = new OwnPods({
      pods: { directory, ring: 'tempo' },
      limit: 10,
      isListed: () => true,
      joinedMs: () => undefined,
    });
    return pods.match({ ...THEIRS, firstMs: START_MS, lastMs: START_MS }, START_MS);
  };
  t.strictSame([{}, { listing: 'unlisted' as const }, { rings: [] }, { isSelected: false }].map(matchBeside), [
    'other',
    'own',
    'own',
    'own',
  ]);
});

t.test("a change of stage, of the allowlist or of the app's state applies to other rings' pods at once", async (t) => {
  const directory = directoryOf(podAt('loki-0', ['10.0.0.9']));
  for (const change of [
    { isObserving: true },
    { cidrs: [parseCidr('10.0.0.0/8') ?? []].flat() },
    { unfencedApp: [] },
  ]) {
    const podsFor = trackOtherPods(directory, () => 0);
    podsFor(SCOPE);
    t.strictSame(podsFor({ ...SCOPE, ...change }).scope, { ...SCOPE, ...change });
  }
  directory.apply({ changed: [podAt('loki-1', [])], forgotten: [{ namespace: 'a', name: 'loki-0' }] });
  t.strictSame(
    Array.from(directory.all(), ({ name }) => name),
    ['loki-1'],
  );
  t.equal(otherPodsOf(directory, { ...SCOPE, places: ['10.0.0.9 x'] }, () => 0).hasName('y'), false);
});

t.test('a name that the API server does not confirm passes after a while, and is forgotten later', async (t) => {
  const others = otherPods(podAt('a', ['10.0.0.8']), podAt('b', ['10.0.0.9']));
  const unconfirmed = new UnconfirmedPods(() => []);
  unconfirmed.passing(others, START_MS);
  for (const name of ['b', 'a', 'ours']) unconfirmed.note(tuple(name), START_MS, false);
  const passing = unconfirmed.passing(others, START_MS + CONFIRM_WITHIN_MS);
  t.strictSame(passing, ['a', 'b']);
  t.equal(unconfirmed.passing(others, START_MS + FORGET_AFTER_MS), passing, 'the rules are not sent again');
  t.strictSame(unconfirmed.passing(others, START_MS + FORGET_AFTER_MS + 1), []);
  t.strictSame(new UnconfirmedPods(() => [tuple('a')]).passing(others, START_MS), ['a'], 'at once if the app has it');
});

const SET = createQuarantine({ ...NO_QUARANTINE_RULES, foreign: [THEIRS], declaredLeft: ['gone'] });

t.test('quarantine reads a packet as deep as a member does, and passes a suspicion of a removed member', async (t) => {
  const nested = (depth: number): Uint8Array =>
    depth === 0 ? encodeMessage(alive(THEIRS.name, THEIRS.address)) : encodeCompound([nested(depth - 1)]);
  const stripped = (packet: Uint8Array) => finish(quarantinePacket(packet, SET, frame())).stripped;
  t.strictSame([stripped(nested(PACKET_DEPTH_MAX)), stripped(nested(PACKET_DEPTH_MAX + 1))], [1, 0]);
  t.equal(finish(quarantinePacket(encodeMessage(suspect('gone')), SET, frame())).dropped, 0);
});

t.test('a member list loses both a foreign member and its instance, and is untouched without them', async (t) => {
  const filter = (names: readonly string[], { name, address }: typeof OURS) => {
    const value = ringDesc([{ id: name, address: `${address}:9095`, zone: '', timestamp: 1 }]);
    const pair = { key: 'ring', codec: RING_CODEC, deleted: false, updateTimeMs: 0, value };
    const nodes = names.map((one) => row(one, 'alive', THEIRS.address));
    const message = encodePushPull({ join: false, nodes, userState: encodeKvRun([pair]) });
    const result = finish(quarantinePushPull(message, SET, appFrame({ kind: 'stream', transport: 'dskit' })));
    return result.message === message ? 'untouched' : result.stripped;
  };
  t.strictSame([filter([THEIRS.name], THEIRS), filter([], THEIRS), filter(['other'], OURS)], [2, 1, 'untouched']);
});

/** Who is taken for a foreigner in our own gossip, and who never is. */
import t from 'tap';
import { PROPAGATION_MS, WARM_UP_MS } from '../../../../src/core/gossip/merge/alarms.ts';
import { createGossipView, type GossipViewOptions } from '../../../../src/core/gossip/view.ts';
import { matches } from '../../../matches.ts';
import { alive, appFrame, foreignFrame, frame, row, START_MS } from '../frames.ts';

const LATER_MS = START_MS + 5 * WARM_UP_MS;
const X = '10.0.0.7';
const BLUE = Buffer.from('blue');

function newRing(change: Partial<GossipViewOptions> = {}) {
  const identity = { cidrs: [], names: [] };
  return createGossipView({ startedMs: START_MS, identity, graceMs: 60_000, proven: () => false, ...change });
}

const at = (atMs: number) => ({ atMs });
/** A frame from `address` that shows a label, on a connection whose port says nothing. */
const shown = (address: string, atMs: number, label = 'blue') =>
  foreignFrame(label, { atMs, peer: { address, port: 50_000 } });
/** The same by datagram. */
const sent = (address: string, atMs: number, port = 7946) =>
  foreignFrame('blue', { atMs, kind: 'packet', peer: { address, port } });
const namesOf = (rows: readonly { readonly name: string }[]) => rows.map(({ name }) => name).sort();

t.test('who speaks under a foreign label, and answers to a name of our own gossip, is a foreigner', async (t) => {
  const ring = newRing();
  ring.message(appFrame(at(LATER_MS)), alive('b-1', X));
  t.strictSame(ring.foreignMembers.suspects(LATER_MS), []);
  ring.frame(shown(X, LATER_MS + 5), undefined);
  const [suspect] = ring.foreignMembers.suspects(LATER_MS + 5);
  matches(t, suspect, { name: 'b-1', address: X, port: 7946, label: BLUE });
  t.strictSame(ring.alarms(LATER_MS + 5), [], 'no proof yet');
  if (suspect !== undefined) ring.foreignMembers.answered(suspect, LATER_MS + 9);
  matches(t, ring.alarms(LATER_MS + 9), [
    {
      name: 'b-1',
      atMs: LATER_MS,
      broughtBy: { by: 'app' },
      foreign: { broughtBy: { message: 'frame' }, label: BLUE },
    },
  ]);
  t.strictSame(ring.foreignMembers.suspects(LATER_MS + 9), [], 'asked no more');
  matches(t, ring.members(LATER_MS + 9), [{ name: 'b-1', foreignLabel: BLUE }]);
  ring.foreignMembers.answered({ name: 'nobody', address: X, port: 7946 }, LATER_MS + 9);
  t.equal(ring.alarmsRaised(), 1);
});

t.test('during the warm-up too: a proof needs no order', async (t) => {
  const ring = newRing();
  ring.message(frame(), alive('b-1', X));
  ring.frame(sent(X, START_MS + 5), undefined);
  for (const suspect of ring.foreignMembers.suspects(START_MS + 5)) ring.foreignMembers.answered(suspect, START_MS + 5);
  matches(t, ring.alarms(START_MS + 5), [{ name: 'b-1' }]);
});

t.test('nobody of ours is suspected', async (t) => {
  const ring = newRing({ isLocal: (address) => address === '10.0.0.100' });
  const gossip = (name: string, address: string, atMs = LATER_MS, change = {}) =>
    ring.message(frame(at(atMs)), alive(name, address, change));
  ring.frame(shown('10.0.0.1', LATER_MS - 1), undefined);
  gossip('heir', '10.0.0.1');
  gossip('speaks', '10.0.0.2');
  ring.frame(frame({ ...at(LATER_MS + 1), kind: 'stream', peer: { address: '10.0.0.2', port: 41_000 } }), undefined);
  ring.frame(shown('10.0.0.2', LATER_MS + 2), undefined);
  gossip('shares', '10.0.0.3');
  gossip('shares-too', '10.0.0.3', LATER_MS, { Port: 7947 });
  ring.frame(shown('10.0.0.3', LATER_MS + 2), undefined);
  gossip('gone', '10.0.0.4');
  ring.message(frame(at(LATER_MS)), { type: 'dead', Incarnation: 1, Node: 'gone', From: 'heir' });
  ring.frame(shown('10.0.0.4', LATER_MS + 2), undefined);
  ring.message(appFrame(at(LATER_MS)), alive('me', '10.0.0.100'));
  ring.frame(shown('10.0.0.100', LATER_MS + 2), undefined);
  gossip('answers', '10.0.0.5');
  const answer = { direction: 'outbound', answer: true } as const;
  ring.frame(
    foreignFrame('blue', { ...at(LATER_MS + 2), ...answer, peer: { address: '10.0.0.5', port: 7946 } }),
    undefined,
  );
  const nowMs = LATER_MS + 2_000;
  t.strictSame(ring.foreignMembers.suspects(nowMs), []);
  // Behind one address the port of a datagram tells them apart.
  ring.frame(sent('10.0.0.3', nowMs, 7947), undefined);
  t.strictSame(namesOf(ring.foreignMembers.suspects(nowMs)), ['shares-too']);
  // A frame that was read late does not hide a newer one, and a pruned one suspects nobody.
  ring.frame(sent('10.0.0.3', LATER_MS - 5, 7947), undefined);
  t.strictSame(namesOf(ring.foreignMembers.suspects(nowMs)), ['shares-too']);
  ring.members(nowMs + 60 * 60_000 + 1);
  t.strictSame(ring.foreignMembers.suspects(nowMs + 60 * 60_000 + 1), []);
});

t.test('a fence says whose its member is, and may take it back', async (t) => {
  const ring = newRing();
  const { foreignMembers } = ring;
  ring.message(frame(at(LATER_MS)), alive('b-1', X));
  ring.message(frame(at(LATER_MS)), alive('a-1', '10.0.0.1'));
  foreignMembers.guarded('b-1', X, BLUE, LATER_MS - 1);
  foreignMembers.guarded('b-1', '10.0.0.1', BLUE, LATER_MS + 1);
  foreignMembers.guarded('nobody', X, BLUE, LATER_MS + 1);
  foreignMembers.guarded('a-1', '10.0.0.1', undefined, LATER_MS + 1);
  t.strictSame(ring.alarms(LATER_MS + 1), [], 'said of somebody else, or of ours');
  for (let i = 1; i < 4; i++) foreignMembers.guarded('b-1', X, BLUE, LATER_MS + i);
  matches(t, ring.alarms(LATER_MS + 4), [{ name: 'b-1', foreign: { broughtBy: { message: 'fence' } } }]);
  t.equal(ring.alarmsRaised(), 1, 'once');
  matches(t, ring.quarantineRules(LATER_MS + 4).foreign, [{ name: 'b-1' }]);
  foreignMembers.guarded('b-1', X, undefined, LATER_MS + 5);
  t.strictSame(ring.alarms(LATER_MS + 5), [], 'a cluster that is renamed, fence by fence');
  matches(t, ring.members(LATER_MS + 5), [{ foreignLabel: undefined }, { foreignLabel: undefined }]);
  ring.frame(shown(X, LATER_MS + 6), undefined);
  for (const suspect of foreignMembers.suspects(LATER_MS + 6)) foreignMembers.answered(suspect, LATER_MS + 6);
  foreignMembers.guarded('b-1', X, undefined, LATER_MS + 7);
  matches(t, ring.alarms(LATER_MS + 7), [{ name: 'b-1' }], 'what the member itself showed, no fence takes back');
});

t.test('the order is that in which frames passed, not that in which they were read', async (t) => {
  const ring = newRing();
  const bringer = { address: '10.0.0.2', port: 7946 };
  ring.message(frame(at(LATER_MS + 20)), alive('b-1', X));
  ring.message(frame({ ...at(LATER_MS + 10), peer: bringer }), alive('b-1', X));
  ring.message(frame(at(LATER_MS + 10)), alive('a-1'));
  ring.node(shown(X, LATER_MS), row('b-1', 'alive', X));
  ring.node(shown(X, LATER_MS + 11), row('a-1'));
  matches(t, ring.alarms(LATER_MS + 20), [{ name: 'b-1', atMs: LATER_MS + 10, broughtBy: { peer: bringer } }]);
  const late = newRing();
  late.node(shown(X, LATER_MS + 5), row('a-1'));
  late.message(frame(at(LATER_MS)), alive('a-1'));
  t.strictSame(late.alarms(LATER_MS + 5), [], 'nor is one of ours accused by it');
  late.node(shown(X, LATER_MS + 9), row('c-1'));
  late.node(shown('10.0.0.8', LATER_MS + 1, 'red'), row('c-1'));
  matches(t, late.foreignTuples(LATER_MS + 9), [{ name: 'a-1' }, { firstMs: LATER_MS + 1, label: Buffer.from('red') }]);
});

t.test('foreigners who have heard of us name newcomers of ours too', async (t) => {
  const ring = newRing();
  ring.message(frame(at(LATER_MS)), alive('a-1'));
  ring.node(shown(X, LATER_MS + 1), row('a-1'));
  ring.node(shown(X, LATER_MS + 1), row('b-1', 'alive', X));
  ring.node(shown(X, LATER_MS + 2), row('a-new', 'alive', '10.0.0.2'));
  ring.message(frame(at(LATER_MS + 3)), alive('a-new', '10.0.0.2'));
  t.strictSame(ring.alarms(LATER_MS + 3), []);
  ring.node(shown(X, LATER_MS + 4, 'red'), row('c-1', 'alive', '10.0.0.3'));
  ring.message(frame(at(LATER_MS + 5)), alive('c-1', '10.0.0.3'));
  t.strictSame(namesOf(ring.alarms(LATER_MS + 5)), ['c-1'], 'others have not');
  ring.message(frame(at(LATER_MS + PROPAGATION_MS + 2)), alive('b-1', X));
  t.strictSame(
    namesOf(ring.alarms(LATER_MS + PROPAGATION_MS + 2)),
    ['b-1', 'c-1'],
    'who is known for long is no newcomer',
  );
});

t.test(
  'a peer that names our members under ever new labels accuses nobody, and what is kept of it is bounded',
  async (t) => {
    const ring = newRing();
    for (let i = 0; i < 5; i++) ring.message(frame(at(LATER_MS)), alive(`a-${i}`, `10.0.0.${i}`));
    const liar = (i: number) => shown('10.9.9.9', LATER_MS + 1 + i, `label-${i}`);
    for (let i = 0; i < 500; i++) {
      ring.frame(liar(i), undefined);
      for (let member = 0; member < 5; member++) ring.node(liar(i), row(`a-${member}`, 'alive', `10.0.0.${member}`));
    }
    ring.node(liar(600), row('a-new', 'alive', '10.0.0.9'));
    ring.message(frame(at(LATER_MS + 602)), alive('a-new', '10.0.0.9'));
    t.strictSame(ring.alarms(LATER_MS + 602), []);
    t.strictSame(ring.foreignMembers.suspects(LATER_MS + 602), []);
    const muchLaterMs = LATER_MS + 3 * 60 * 60_000;
    ring.members(muchLaterMs);
    ring.node(shown('10.9.9.9', muchLaterMs, 'red'), row('r-1', 'alive', '10.0.0.10'));
    ring.message(frame(at(muchLaterMs + 1)), alive('r-1', '10.0.0.10'));
    t.strictSame(namesOf(ring.alarms(muchLaterMs + 1)), ['r-1'], 'and it is forgotten');
  },
);

import t from 'tap';
import { FOREIGN_TUPLE_MS } from '../../../../src/core/gossip/merge/foreign-table.ts';
import { DEPARTURE_MS, LISTING_DELAY_MS } from '../../../../src/core/gossip/merge/own-pods.ts';
import { PodDirectory } from '../../../../src/core/gossip/merge/pod-directory.ts';
import { createGossipView } from '../../../../src/core/gossip/view.ts';
import { alive, foreignFrame, frame, START_MS } from '../frames.ts';
import { listPod } from './list-pod.ts';

const ADDRESS = '10.0.0.7';
const POD = 'querier-0';
const NAME = `${POD}-0123abcd`;
const LATER_MS = START_MS + LISTING_DELAY_MS;
const OTHER_RING = { namespace: 'staging', rings: ['green'] };

/** A view that has seen the member under a foreign label. */
function sighted({ isGateway = true, dns = [ADDRESS] } = {}) {
  const directory = new PodDirectory();
  const view = createGossipView({
    startedMs: START_MS,
    warmUpMs: 0,
    identity: { cidrs: [], names: [], dns },
    graceMs: 60_000,
    proven: () => false,
    ringPods: isGateway ? { directory, ring: 'blue' } : undefined,
  });
  view.message(foreignFrame('new'), alive(NAME, ADDRESS));
  const match = (nowMs = LATER_MS, lastMs = START_MS) =>
    view.ownPods.match({ name: NAME, address: ADDRESS, firstMs: START_MS, lastMs }, nowMs);
  return { view, directory, match };
}

t.test('a member is ours only if it has both the name and the address of a pod of the ring', async (t) => {
  for (const [name, address, change, expected] of [
    [POD, ADDRESS, {}, 'own'],
    [NAME, ADDRESS, {}, 'own'],
    ['querier-1', ADDRESS, {}, 'other'],
    [POD, '10.0.0.8', {}, 'other'],
    [POD, ADDRESS, { isPrevious: true, sinceMs: START_MS }, 'other'],
    [POD, ADDRESS, { rings: [] }, 'other'],
    [POD, ADDRESS, OTHER_RING, 'other'],
  ] as const) {
    const { directory, match } = sighted();
    listPod(directory, name, address, change);
    t.equal(match(), expected, JSON.stringify([name, address, change]));
  }
});

t.test("only a gateway waits for the listing, and not for another ring's pod", async (t) => {
  const { directory, match } = sighted();
  t.strictSame([match(LATER_MS - 1), match(LATER_MS)], ['pending', 'other']);
  listPod(directory, POD, ADDRESS, OTHER_RING);
  t.equal(match(START_MS), 'other');
  t.equal(sighted({ isGateway: false }).match(START_MS), 'other');
});

t.test('the wait starts again when a member at a listed address joins', async (t) => {
  for (const [dns, expected] of [
    [[ADDRESS], 'pending'],
    [[], 'other'],
  ] as const) {
    const { view, match } = sighted({ dns: [...dns] });
    view.message(frame({ atMs: LATER_MS }), alive(NAME, ADDRESS));
    t.strictSame([match(LATER_MS), match(LATER_MS + LISTING_DELAY_MS)], [expected, 'other']);
  }
});

t.test('of two pods with the same name and address, the one that was listed later counts', async (t) => {
  for (const [sinceMs, expected] of [
    [1, 'own'],
    [2, 'other'],
    [3, 'other'],
  ] as const) {
    const { directory, match } = sighted();
    listPod(directory, POD, ADDRESS, { sinceMs: 2 });
    listPod(directory, POD, ADDRESS, { ...OTHER_RING, sinceMs });
    t.equal(match(), expected);
  }
});

t.test("another ring's fence overrides a stale listing", async (t) => {
  const { view, directory, match } = sighted();
  listPod(directory, POD, ADDRESS);
  view.foreignMembers.guarded(NAME, ADDRESS, Buffer.from('green'), START_MS);
  t.equal(match(), 'other');
});

t.test('a fence of our ring identifies its app, if the address is listed and the response is current', async (t) => {
  for (const [name, dns, atMs, expected] of [
    [NAME, [ADDRESS], START_MS, 'own'],
    [NAME, [ADDRESS], START_MS - 1, 'other'],
    [NAME, [], START_MS, 'other'],
    ['earlier-owner', [ADDRESS], START_MS, 'other'],
  ] as const) {
    const { view, match } = sighted({ isGateway: false, dns: [...dns] });
    view.foreignMembers.guarded(name, ADDRESS, undefined, atMs);
    t.equal(match(), expected);
  }
});

t.test('a member stays ours after its pod is replaced, unless it keeps appearing', async (t) => {
  const { view, directory, match } = sighted();
  listPod(directory, POD, ADDRESS);
  t.equal(match(), 'own');
  listPod(directory, POD, '10.0.0.8');
  const goneMs = LATER_MS + 10 * DEPARTURE_MS;
  const endMs = goneMs + DEPARTURE_MS;
  t.strictSame([match(goneMs, goneMs), match(endMs, endMs), match(endMs + 1, endMs + 1)], ['own', 'own', 'other']);
  view.ownPods.prune(endMs + FOREIGN_TUPLE_MS + 2);
  t.equal(match(), 'other', 'the record expires');
});

t.test('a pod that was deleted before the first check counts only if it was new', async (t) => {
  for (const [sinceMs, expected] of [
    [START_MS, 'own'],
    [START_MS - LISTING_DELAY_MS - 1, 'other'],
  ] as const) {
    const { directory, match } = sighted();
    listPod(directory, POD, ADDRESS, { listing: 'unlisted', sinceMs });
    t.equal(match(), expected);
  }
});

t.test('our pod and its hash ring instance are marked, and the inputs of the data path stay the same', async (t) => {
  const { view, directory } = sighted();
  listPod(directory, POD, ADDRESS);
  view.message(frame({ atMs: LATER_MS }), alive(NAME, ADDRESS));
  const nowMs = LATER_MS + LISTING_DELAY_MS;
  for (const signs of [view.members(nowMs)[0], view.signs(nowMs)(POD, ADDRESS)]) {
    t.equal(signs?.mayBeOwnPod, true);
    t.ok(signs?.foreignLabel);
  }
  t.equal(view.alarms(nowMs).length, 1);
  t.strictSame(view.quarantineRules(nowMs).foreign, [{ name: NAME, address: ADDRESS, port: 7946 }]);
});

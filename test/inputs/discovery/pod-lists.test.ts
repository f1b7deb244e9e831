import t from 'tap';
import { groupBy } from '../../../src/base/process/group-by.ts';
import { lookupTimesFor } from '../../../src/inputs/config/lookup-times.ts';
import {
  createPodLists,
  type PodLists,
  type RingMember,
  SIBLING_EXPECTED_MS,
} from '../../../src/inputs/discovery/pod-lists.ts';
import { createFakeClock, settle } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';

const member = (cluster: string, ...addresses: string[]) => ({ pod: { addresses }, rings: [{ cluster, port: 7946 }] });
const lookUp = (lists: PodLists, ring: string, atOnce = false, signal = new AbortController().signal) =>
  lists
    .of(ring)
    .watch(() => {})
    .lookup(signal, atOnce);

t.test('answers like DNS, and knows who is gone', async (t) => {
  const clock = createFakeClock();
  const rings = createPodLists(clock);
  const told: string[] = [];
  const watches = ['one', 'two'].map((ring) => rings.of(ring).watch(() => told.push(ring)));
  const changedBy = (members: RingMember[]) => {
    told.length = 0;
    rings.take(byRing(members));
    return told.splice(0);
  };
  const first = t.rejects(
    lookUp(rings, 'one'),
    /has not listed the pods yet/,
    'nothing is known: no answer, which cuts nobody',
  );
  await clock.pass(1_500);
  await first;
  rings.setProblem('no connection');
  t.strictSame(told, ['one', 'two'], 'fences learn at once that the list is not current');
  await t.rejects(lookUp(rings, 'one'), /no connection/);
  rings.setProblem(undefined);

  t.strictSame(
    changedBy([member('one', '10.0.0.2', 'fd00::2'), member('one', '10.0.0.1'), member('two', '10.0.0.3')]),
    ['one', 'two'],
  );
  t.strictSame(await lookUp(rings, 'one'), {
    addresses: ['10.0.0.1', '10.0.0.2', 'fd00::2'],
    hosts: [['10.0.0.2', 'fd00::2']],
    isExact: true,
  });
  t.strictSame(
    changedBy([member('one', '10.0.0.1'), member('two', '10.0.0.3', '10.0.0.2')]),
    ['one', 'two'],
    'a recycled address',
  );
  t.strictSame((await lookUp(rings, 'one')).addresses, ['10.0.0.1']);
  t.strictSame(
    changedBy([member('two', '10.0.0.2', '10.0.0.3'), member('one', '10.0.0.1')]),
    [],
    'the order is no change',
  );
  t.strictSame(changedBy([{ pod: { addresses: ['10.0.0.1'] }, rings: undefined }]), ['one', 'two'], 'of no known ring');
  t.strictSame((await lookUp(rings, 'one')).addresses, []);
  rings.setProblem('no connection');
  const asOfMs = clock.now();
  await clock.pass(3_600_000);
  rings.setProblem('no answer');
  matches(
    t,
    await lookUp(rings, 'two'),
    { addresses: [], problem: 'no answer', asOfMs },
    'what was known stays, and does not pass for fresh',
  );
  watches[0]?.stop();
  t.strictSame(
    changedBy([member('one', '10.0.0.1'), member('two', '10.0.0.2')]),
    ['two'],
    'a stopped watch is not told',
  );
});

t.test('a member whose address the API server does not know yet', async (t) => {
  const clock = createFakeClock();
  const rings = createPodLists(clock);
  rings.take(byRing([member('one', '10.0.0.1'), member('one')]));
  t.strictSame((await lookUp(rings, 'one', true)).addresses, ['10.0.0.1'], 'a change is told at once');
  let answer: readonly string[] | undefined;
  const ask = () => {
    answer = undefined;
    return lookUp(rings, 'one').then(({ addresses }) => {
      answer = addresses;
    });
  };
  const asked = ask();
  await settle();
  t.equal(answer, undefined, 'it may come any moment');
  rings.take(byRing([member('one', '10.0.0.9'), member('one')]));
  await settle();
  t.equal(answer, undefined, 'a change of another pod does not end the wait');
  rings.take(byRing([member('one', '10.0.0.1'), member('one', '10.0.0.2')]));
  await asked;
  t.strictSame(answer, ['10.0.0.1', '10.0.0.2']);

  rings.take(byRing([member('one', '10.0.0.1', '10.0.0.2'), member('one')]));
  void ask();
  await clock.pass(1_400);
  t.equal(answer, undefined);
  await clock.pass(100);
  t.strictSame(answer, ['10.0.0.1', '10.0.0.2'], 'but not for ever');
  t.equal(clock.planned(), 0);

  const controller = new AbortController();
  const ended = lookUp(rings, 'one', false, controller.signal);
  controller.abort();
  await ended;
  t.equal(clock.planned(), 0, 'nor when nobody waits for it any more');
});

t.test('a sibling without an address makes look-ups wait only for a while after it got a node', async (t) => {
  const clock = createFakeClock();
  const lists = createPodLists(clock);
  const waitsWith = async (node: string | undefined) => {
    lists.take(
      byRing([
        { pod: { uid: 'a', node, addresses: [] }, rings: [{ cluster: 'one', port: 7946 }], origin: { siblingOf: [] } },
      ]),
    );
    let waits = true;
    void lookUp(lists, 'one').then(() => (waits = false));
    await settle();
    return waits;
  };
  t.equal(await waitsWith(undefined), false);
  t.equal(await waitsWith('node-1'), true);
  await clock.pass(SIBLING_EXPECTED_MS);
  t.equal(await waitsWith('node-1'), false);
});

function byRing(members: RingMember[]) {
  return groupBy(members, ({ rings = [] }) => rings.map(({ cluster }) => cluster));
}

t.test("with a short limits.strangerWait, the wait for a pod's address ends before that of the frames", async (t) => {
  const clock = createFakeClock();
  const lists = createPodLists(clock);
  lists.take(new Map([['one', [member('one', '10.0.0.1'), member('one')]]]));
  let addresses: readonly string[] | undefined;
  const pods = lists.of('one').watch(() => {});
  void pods
    .lookup(new AbortController().signal, false, lookupTimesFor(1_000))
    .then((answer) => ({ addresses } = answer));
  await clock.pass(999);
  t.strictSame(addresses, ['10.0.0.1']);
});

t.test("the answer has each pod's port for that ring", async (t) => {
  const lists = createPodLists(createFakeClock());
  const rings = [
    { cluster: 'two', port: 7946 },
    { cluster: 'one', port: 7947 },
  ];
  lists.take(new Map([['one', [member('one', '10.0.0.1'), { pod: { addresses: ['10.0.0.2'] }, rings }]]]));
  const { ports } = await lookUp(lists, 'one');
  t.equal(ports?.gossipPortAt('10.0.0.2', [7946]), 7947);
});

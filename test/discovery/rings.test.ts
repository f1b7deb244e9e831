import t from 'tap';
import { createRings } from '../../src/discovery/rings.ts';
import { podsOf, ringOfPods } from '../../src/policy/ring-pods.ts';
import { matches } from '../matches.ts';
import { createFakeClock, settle } from '../process/fake-clock.ts';

const member = (cluster: string, ...addresses: string[]) => ({ pod: { addresses }, rings: [{ cluster }] });
const { signal } = new AbortController();

t.test('answers like DNS, and knows who is gone', async (t) => {
  const clock = createFakeClock();
  const rings = createRings(clock);
  t.equal(ringOfPods(podsOf('one')), 'one');
  t.equal(ringOfPods('one.svc.cluster.local'), undefined);
  const first = t.rejects(
    rings.lookup(podsOf('one'), signal),
    /has not told yet/,
    'nothing is known: no answer, which cuts nobody',
  );
  await clock.pass(1_500);
  await first;
  rings.setProblem('no connection');
  await t.rejects(rings.lookup(podsOf('one'), signal), /no connection/);
  rings.setProblem(undefined);

  t.strictSame(
    rings.take([member('one', '10.0.0.2', 'fd00::2'), member('one', '10.0.0.1'), member('two', '10.0.0.3')]),
    ['one', 'two'],
  );
  t.strictSame(await rings.lookup(podsOf('one'), signal), {
    addresses: ['10.0.0.1', '10.0.0.2', 'fd00::2'],
    hosts: [['10.0.0.2', 'fd00::2']],
    isExact: true,
  });
  t.strictSame(
    rings.take([member('one', '10.0.0.1'), member('two', '10.0.0.3', '10.0.0.2')]),
    ['one', 'two'],
    'a recycled address',
  );
  t.strictSame((await rings.lookup(podsOf('one'), signal)).addresses, ['10.0.0.1']);
  t.strictSame(
    rings.take([member('two', '10.0.0.2', '10.0.0.3'), member('one', '10.0.0.1')]),
    [],
    'the order is no change',
  );
  t.strictSame(
    rings.take([{ pod: { addresses: ['10.0.0.1'] }, rings: undefined }]),
    ['one', 'two'],
    'of no known ring',
  );
  t.strictSame((await rings.lookup(podsOf('one'), signal)).addresses, []);
  rings.setProblem('no connection');
  const asOfMs = clock.now();
  await clock.pass(3_600_000);
  rings.setProblem('no answer');
  matches(
    t,
    await rings.lookup(podsOf('two'), signal),
    { addresses: [], problem: 'no answer', asOfMs },
    'what was known stays, and does not pass for fresh',
  );
});

t.test('a member whose address the API server does not know yet', async (t) => {
  const clock = createFakeClock();
  const rings = createRings(clock);
  rings.take([member('one', '10.0.0.1'), member('one')]);
  t.strictSame((await rings.lookup(podsOf('one'), signal, true)).addresses, ['10.0.0.1'], 'news is told at once');
  let answer: readonly string[] | undefined;
  const ask = () => {
    answer = undefined;
    return rings.lookup(podsOf('one'), signal).then(({ addresses }) => {
      answer = addresses;
    });
  };
  const asked = ask();
  await settle();
  t.equal(answer, undefined, 'it may come any moment');
  rings.take([member('one', '10.0.0.9'), member('one')]);
  await settle();
  t.equal(answer, undefined, 'news of another pod does not end the wait');
  rings.take([member('one', '10.0.0.1'), member('one', '10.0.0.2')]);
  await asked;
  t.strictSame(answer, ['10.0.0.1', '10.0.0.2']);

  rings.take([member('one', '10.0.0.1', '10.0.0.2'), member('one')]);
  void ask();
  await clock.pass(1_400);
  t.equal(answer, undefined);
  await clock.pass(100);
  t.strictSame(answer, ['10.0.0.1', '10.0.0.2'], 'but not for ever');
  t.equal(clock.planned(), 0);

  const controller = new AbortController();
  const ended = rings.lookup(podsOf('one'), controller.signal);
  controller.abort();
  await ended;
  t.equal(clock.planned(), 0, 'nor when nobody waits for it any more');
});

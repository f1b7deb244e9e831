import t from 'tap';
import { FAILING_MS, FailedExchanges } from '../../../src/control/health/failed-exchanges.ts';
import type { ExchangeResult } from '../../../src/proxy/contract.ts';

const START_MS = 1_000_000;

/** Two members, `a` and `b`. Each step is a time in seconds, a member, and what happened. */
function failingAfter(steps: readonly [number, string, ExchangeResult | 'heard' | 'dead' | 'renamed'][], laterMs = 0) {
  const exchanges = new FailedExchanges();
  const members = ['a', 'b'].map((name) => ({
    name,
    address: name,
    state: 'alive' as 'alive' | 'dead',
    lastHeardMs: 0,
  }));
  let nowMs = START_MS;
  for (const [seconds, address, event] of steps) {
    nowMs = START_MS + seconds * 1_000;
    const member = members.find((one) => one.address === address) as (typeof members)[number];
    if (event === 'heard') member.lastHeardMs = nowMs;
    else if (event === 'dead') member.state = 'dead';
    else if (event === 'renamed') member.name = 'successor';
    else exchanges.record({ peer: { address, port: 7946 }, result: event }, nowMs);
    exchanges.update(members, nowMs);
  }
  return exchanges.failing(nowMs + laterMs).map(({ name }) => name);
}

const twice = (failure: ExchangeResult): Parameters<typeof failingAfter>[0] => [
  [0, 'a', failure],
  [10, 'a', 'heard'],
  [30, 'a', failure],
];

t.test('every kind of failure counts if the member runs in between', async (t) => {
  for (const failure of ['stalled', 'reset', 'closed', 'rejected'] as const)
    t.strictSame(failingAfter(twice(failure)), ['a'], failure);
});

t.test('a member that is never heard counts as running if it stays alive for long', async (t) => {
  const rejectedAt = (...seconds: number[]) => failingAfter(seconds.map((second) => [second, 'a', 'rejected']));
  t.strictSame(rejectedAt(0, 30, 44, 45), []);
  t.strictSame(rejectedAt(0, 30, 45, 46), ['a']);
});

t.test('failures end with a success, with the member, or with time', async (t) => {
  t.strictSame(failingAfter([...twice('reset'), [40, 'b', 'completed']]), ['a'], 'not with another member');
  for (const event of ['completed', 'dead', 'renamed'] as const)
    t.strictSame(failingAfter([...twice('reset'), [40, 'a', event]]), [], event);
  t.strictSame(failingAfter(twice('reset'), FAILING_MS.reported + 1), []);
});

t.test('a restart and one slow moment are no lasting failure', async (t) => {
  t.strictSame(
    failingAfter([
      [0, 'a', 'reset'],
      [1, 'a', 'heard'],
      [30, 'a', 'reset'],
      [35, 'a', 'heard'],
    ]),
    [],
  );
  t.strictSame(
    failingAfter([
      [0, 'a', 'stalled'],
      [6, 'a', 'heard'],
      [10, 'a', 'stalled'],
      [12, 'b', 'stalled'],
    ]),
    [],
  );
});

t.test('consecutive stalls with different members count, but the resets of a rolling restart do not', async (t) => {
  t.strictSame(
    failingAfter([
      [0, 'a', 'stalled'],
      [30, 'b', 'stalled'],
    ]),
    ['a', 'b'],
  );
  t.strictSame(
    failingAfter([
      [0, 'a', 'stalled'],
      [15, 'b', 'completed'],
      [30, 'b', 'stalled'],
    ]),
    [],
  );
  t.strictSame(
    failingAfter([
      [0, 'a', 'reset'],
      [30, 'b', 'reset'],
    ]),
    [],
  );
});

import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import {
  describeMissedMembers,
  failedGateways,
  type RingResult,
} from '../../../src/commands/plugin/emergency/result.ts';
import { LANE_MAX_MS, SWEEP_LANES, sweep } from '../../../src/commands/plugin/emergency/sweep.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';

t.test('gateways that hang give up their lanes', async (t) => {
  const clock = createFakeClock();
  const ends: (() => void)[] = [];
  let isOver = false;
  const visit = () => new Promise<void>((resolve) => ends.push(resolve));
  const sweeping = sweep(Array(SWEEP_LANES + 1).fill(0), visit, clock).then(() => {
    isOver = true;
  });
  await nextTurn();
  t.equal(ends.length, SWEEP_LANES);
  await clock.pass(LANE_MAX_MS);
  await nextTurn();
  t.equal(ends.length, SWEEP_LANES + 1);
  ends.at(-1)?.();
  await nextTurn();
  t.notOk(isOver, 'it still waits for the slow ones');
  for (const end of ends) end();
  await sweeping;
});

type Outcome = readonly object[] | 'silent';

/** Each gateway was contacted directly, and has responded with these results of its fences. */
function resultOf(outcomes: readonly (readonly [state: object, Outcome])[], fleet?: object): RingResult {
  const changes = new Map();
  const errors = new Map();
  const gateways = outcomes.map(([state, fences]) => {
    const pod = { name: 'g', node: 'n', ...state } as Pod;
    if (fences === 'silent') errors.set(pod, 'timed out');
    else changes.set(pod, { rings: fences.length > 0 ? [{ name: 'ring' }] : [], fences });
    return pod;
  });
  return { ring: 'ring', gateways, reports: new Map(), changes, errors, fleet } as RingResult;
}

t.test('a node with two gateways', async (t) => {
  const lowered = [{ fence: 'a', stage: 'observe' }];
  const refused = [{ fence: 'a', stage: 'enforce', error: 'busy' }];
  const [ready, starting, leaving] = [{ ready: true }, { ready: false }, { ready: true, leaving: true }];
  const isChanged = (...outcomes: Parameters<typeof resultOf>[0]) => failedGateways(resultOf(outcomes)).size === 0;
  t.ok(isChanged([ready, lowered], [starting, 'silent']), 'the new one is silent');
  t.ok(isChanged([leaving, 'silent'], [ready, lowered]), 'the old one has stopped');
  t.notOk(isChanged([ready, 'silent'], [starting, lowered]), 'a ready one is silent');
  t.notOk(isChanged([ready, lowered], [starting, refused]), 'the new one refuses');
  t.notOk(isChanged([leaving, 'silent'], [starting, []]), 'the new one has no fences yet, and the old one is silent');
});

t.test('a missed member counts as changed once a gateway reports its name or address', async (t) => {
  const confirmations = ['a', undefined, 'c'].map((name, i) => {
    return { subject: 'member', isOk: false, name, address: `10.0.0.${i + 1}`, text: `${name}: timed out` };
  });
  const fences = [
    { member: 'a', stage: 'observe' },
    { member: null, addresses: ['10.0.0.2'], stage: 'accept' },
    { member: 'c', stage: 'enforce' },
  ];
  matches(t, describeMissedMembers(resultOf([[{}, fences]], { confirmations })), [/^member c: timed out/]);
});

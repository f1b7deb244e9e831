import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import {
  areOtherNodesUninvolved,
  failedNodes,
  type GatewayOutcome,
  stillMissed,
} from '../../../src/commands/plugin/emergency/outcome.ts';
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

t.test('a node with two gateways', async (t) => {
  const lowered: GatewayOutcome = { rings: [], fences: [{ fence: 'a', stage: 'observe' }] };
  const refused: GatewayOutcome = { rings: [], fences: [{ fence: 'a', stage: 'enforce', error: 'busy' }] };
  const empty: GatewayOutcome = { rings: [], fences: [] };
  const silent: GatewayOutcome = { why: 'timed out' };
  const [ready, starting, leaving] = [{ ready: true }, { ready: false }, { ready: true, leaving: true }];
  for (const [name, gateways, isChanged] of [
    [
      'the new one is silent',
      [
        [ready, lowered],
        [starting, silent],
      ],
      true,
    ],
    [
      'the old one has stopped',
      [
        [leaving, silent],
        [ready, lowered],
      ],
      true,
    ],
    [
      'a ready one is silent',
      [
        [ready, silent],
        [starting, lowered],
      ],
      false,
    ],
    [
      'the new one refuses',
      [
        [ready, lowered],
        [starting, refused],
      ],
      false,
    ],
    [
      'the new one has no fences yet, and the old one is silent',
      [
        [leaving, silent],
        [starting, empty],
      ],
      false,
    ],
  ] as const) {
    const outcomes = new Map(gateways.map(([state, outcome]) => [{ name: 'g', node: 'n', ...state } as Pod, outcome]));
    t.equal(failedNodes(outcomes).length === 0, isChanged, name);
  }
});

t.test('a missed member counts as changed once a gateway reports its name or address', async (t) => {
  const missed = ['a', undefined, 'c'].map((name, i) => ({ name, address: `10.0.0.${i + 1}`, text: 'x' }));
  const fences = [
    { member: 'a', stage: 'observe' },
    { member: null, addresses: ['10.0.0.2'], stage: 'accept' },
    { member: 'c', stage: 'enforce' },
  ] as const;
  matches(t, stillMissed(missed, [{ rings: [], fences }]), [{ name: 'c' }]);
});

t.test('a node that has not confirmed is excused only by a complete result, and only if it has no fence', async (t) => {
  const complete = { stdout: '', missed: [], isComplete: true };
  const onOneNode = (...outcomes: GatewayOutcome[]) =>
    new Map(outcomes.map((outcome) => [{ name: 'g', node: 'n', ready: true } as Pod, outcome]));
  const silent = { why: 'timed out' };
  t.equal(areOtherNodesUninvolved(complete, onOneNode(silent)), true);
  t.equal(
    areOtherNodesUninvolved(complete, onOneNode({ rings: [], fences: [{ stage: 'enforce', error: 'x' }] })),
    false,
  );
  t.equal(areOtherNodesUninvolved(complete, onOneNode(silent, { rings: [], fences: [{ stage: 'observe' }] })), false);
  t.equal(areOtherNodesUninvolved({ ...complete, isComplete: false }, onOneNode(silent)), false);
});

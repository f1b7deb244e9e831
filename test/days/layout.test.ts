import t from 'tap';
import { drawDay } from './draw.ts';
import { componentOf, firstSizeOf, idlePodsOf } from './layout.ts';

t.test("traces begins with every role of Tempo's chart", async (t) => {
  const indices = [...Array(firstSizeOf('traces')).keys(), ...idlePodsOf('traces')];
  t.strictSame(
    indices.map((index) => componentOf('traces', index)?.role),
    ['partition-owner', 'ingester', 'ingester', 'client', 'idle'],
  );
  t.strictSame([componentOf('logs', 0), idlePodsOf('logs')], [undefined, []]);
});

t.test('at the largest size that a day draws, the last pod still gossips', async (t) => {
  const sizes = drawDay('sizes', 100, ['scale'], ['traces']).flatMap((round) =>
    round.map(({ words }) => Number(words[0])),
  );
  t.equal(componentOf('traces', Math.max(...sizes) - 1)?.role, 'client');
});

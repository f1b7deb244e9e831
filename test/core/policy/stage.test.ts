import t from 'tap';
import { highestOf, isBelow, lowestOf } from '../../../src/core/policy/stage.ts';

t.test('stages compare in the order of a rollout, and missing ones do not count', async (t) => {
  t.strictSame(
    [isBelow('label', 'enforce'), isBelow('label', 'label'), isBelow('accept', 'observe')],
    [true, false, false],
  );
  const stages = ['label', undefined, 'enforce', 'observe'] as const;
  t.strictSame([lowestOf(stages), highestOf(stages)], ['observe', 'enforce']);
  t.strictSame([lowestOf([undefined]), highestOf([])], [undefined, undefined]);
});

import t from 'tap';
import { drawScene } from './draw.ts';
import { printScene, readScene, SHAPES } from './scene.ts';

t.test('a seed gives one scene, which a longer scene continues', async (t) => {
  const operations = drawScene('monday', 25).flat(2);
  t.strictSame([operations[0]?.kind, drawScene('monday', 25).slice(1).flat(2).length], ['cluster', 25]);
  t.strictSame(drawScene('monday', 50).flat(2).slice(0, operations.length), operations);
  t.not(printScene(drawScene('tuesday', 25)), printScene(drawScene('monday', 25)));
});

t.test('a long scene has every operation with a weight, and is read back as it was printed', async (t) => {
  const scene = drawScene('year', 1_000);
  const weighted = Object.entries(SHAPES).flatMap(([kind, { weight }]) => (weight > 0 ? kind : []));
  t.strictSame(
    [
      ...new Set(
        scene
          .slice(1)
          .flat(2)
          .map(({ kind }) => kind),
      ),
    ].sort(),
    weighted.sort(),
  );
  t.strictSame(readScene(printScene(scene)), scene);
});

t.test('an operation that is not modelled is refused', async (t) => {
  t.throws(() => readScene('switch-tls logs'), /"switch-tls" is none of the operations/);
  t.throws(() => readScene('roll logs then roll sealed'), /does not fit "roll traces\|logs\|agents"/);
});

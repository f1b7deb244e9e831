import t from 'tap';
import { drawDay, KINDS, printDay, readDay } from './draw.ts';

t.test('a seed gives one day, which a longer day continues', async (t) => {
  const day = drawDay('monday', 25);
  t.equal(day.flat().length, 25);
  t.strictSame(drawDay('monday', 50).flat().slice(0, 25), day.flat());
  t.not(printDay(drawDay('tuesday', 25)), printDay(day));
});

t.test('a long day has every operation, overlaps them, and is read back as it was printed', async (t) => {
  const day = drawDay('year', 1_000);
  t.strictSame([...new Set(day.flat().map(({ kind }) => kind))].sort(), [...KINDS].sort());
  t.ok(day.slice(0, -1).every(({ length }) => length >= 3));
  t.strictSame(readDay(printDay(day)), day);
});

t.test('a day can be kept to some operations and rings', async (t) => {
  t.equal(printDay(drawDay('monday', 2, ['roll', 'label'], ['agents'])), 'roll agents; roll agents');
  t.throws(() => drawDay('monday', 2, ['label'], ['agents']), /none of label can be done to agents/);
});

t.test('a day that cannot be played is refused with its cause', async (t) => {
  t.throws(() => readDay('roll logs;'), /"" is none of the operations scale, roll/);
  t.throws(() => readDay('label agents red'), /does not fit "label traces\|logs none\|red\|blue"/);
  t.throws(() => readDay('scale logs'), /does not fit/);
  for (const round of ['roll logs, scale logs 2', 'upgrade, lose-api', 'kill logs 0 pod, cut-power 1'])
    t.throws(() => readDay(round), RegExp(`cannot be in one round: ${round}`));
});

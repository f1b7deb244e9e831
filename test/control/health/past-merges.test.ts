/** How sightings of another ring become the list of merges that a user is shown. */
import t from 'tap';
import {
  joinMerges,
  MERGE_KEPT_MS,
  mergesKey,
  shiftMerge,
  UNNAMED_RING,
} from '../../../src/control/health/past-merges.ts';

const MINUTE_MS = 60_000;
const timeOf = (minute: number) => new Date(minute * MINUTE_MS).toISOString().replace('.000', '');
const merge = (ring: string, from: number, until: number) => ({ ring, from: timeOf(from), until: timeOf(until) });
const joined = (...all: ReturnType<typeof merge>[]) => joinMerges(all, 100 * MINUTE_MS);

t.test('sightings of one ring are one merge if at most five minutes lie between them', async (t) => {
  t.strictSame(joined(merge('a', 15, 20), merge('a', 0, 10), merge('a', 16, 17)), [merge('a', 0, 20)]);
  t.strictSame(joined(merge('a', 16, 20), merge('a', 0, 10)), [merge('a', 0, 10), merge('a', 16, 20)]);
});

t.test('a merge with an unnamed ring is shown only if no named merge explains it', async (t) => {
  const [a, b, unnamed] = [merge('a', 0, 10), merge('b', 50, 60), merge(UNNAMED_RING, 30, 31)];
  t.strictSame(joined(a, b, merge(UNNAMED_RING, 5, 6)), [a, b]);
  t.strictSame(joined(a, b, unnamed), [a, unnamed, b]);
});

t.test('every process lists simultaneous merges in the same order', async (t) => {
  const [a, b] = [merge('a', 0, 1), merge('b', 0, 1)];
  t.strictSame(
    [joined(a, b), joined(b, a)],
    [
      [a, b],
      [a, b],
    ],
  );
});

t.test('a merge is forgotten after a day, and one that ends before it begins is ignored', async (t) => {
  t.equal(joinMerges([merge('a', 0, 0)], 23 * 60 * MINUTE_MS).length, 1);
  t.strictSame(joinMerges([merge('a', 0, 0)], MERGE_KEPT_MS), []);
  t.strictSame(joined(merge('a', 2, 1)), []);
});

t.test('a correction of the clock moves a merge with it', async (t) => {
  t.strictSame(shiftMerge(merge('a', 5, 6), MINUTE_MS), merge('a', 6, 7));
});

t.test('a lasting merge counts as changed only once a minute', async (t) => {
  t.equal(mergesKey([merge('a', 0, 1)]), mergesKey([merge('a', 0, 1.5)]));
  t.not(mergesKey([merge('a', 0, 1)]), mergesKey([merge('a', 0, 2)]));
});

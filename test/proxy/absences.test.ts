import t from 'tap';
import { createRecentAbsences } from '../../src/proxy/absences.ts';

const START_MS = 1_800_000_000_000.25;

t.test('the parts of one absence count once, and each counts for an hour', async (t) => {
  const absences = createRecentAbsences();
  const add = (endMs: number, ms: number) => absences.add({ endMs: START_MS + endMs, ms, passed: 5, dropped: 1 });
  add(0, 3_500);
  add(60_000, 10_000);
  add(70_000.5, 10_000.5);
  const endMs = START_MS + 70_000.5;
  t.strictSame(absences.recent(endMs), { count: 2, endMs, ms: 23_500.5, passed: 15, dropped: 3 });
  t.strictSame(absences.recent(START_MS + 3_601_000), { count: 1, endMs, ms: 20_000.5, passed: 10, dropped: 2 });
  t.strictSame(absences.recent(endMs + 3_601_000), { count: 0, endMs: 0, ms: 0, passed: 0, dropped: 0 });
});

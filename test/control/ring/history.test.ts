import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { openStateFile } from '../../../src/control/adoption/state-file.ts';
import { joinMerges, MERGE_KEPT_MS, MERGES_MAX, UNNAMED_RING } from '../../../src/control/health/past-merges.ts';
import { RingHistory } from '../../../src/control/ring/history.ts';
import { isoSeconds } from '../../../src/report/findings/words.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

const merge = (ring: string, from: number, until: number) => ({
  ring,
  from: isoSeconds(from * 1_000),
  until: isoSeconds(until * 1_000),
});

t.test('sightings of one merge are joined, and separate merges are not', async (t) => {
  const joined = (...all: ReturnType<typeof merge>[]) => joinMerges(all, 3_600_000);
  t.strictSame(joined(merge('a', 200, 260), merge('a', 10, 20), merge('a', 15, 16)), [merge('a', 10, 260)]);
  t.strictSame(joined(merge('a', 900, 910), merge('a', 10, 20)), [merge('a', 10, 20), merge('a', 900, 910)]);
  t.strictSame(joined(merge('a', 10, 30), merge('b', 10, 20)), [merge('b', 10, 20), merge('a', 10, 30)]);
  t.strictSame(joined(merge(UNNAMED_RING, 5, 5), merge('a', 10, 20)), [merge('a', 10, 20)]);
  t.strictSame(joined({ ring: 'a', from: 'never', until: '' }), []);
  const many = Array.from({ length: MERGES_MAX + 1 }, (_, i) => merge(`ring-${i}`, i, i));
  t.strictSame(joined(...many), many.slice(1));
});

t.test('a merge survives a restart, and is forgotten a day after its end', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'history-'));
  t.teardown(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'state.json');
  const clock = createFakeClock();
  const seen = merge('tempo.dev', Math.floor(clock.wallNow() / 1_000) - 1, Math.floor(clock.wallNow() / 1_000));
  const afterStart = async (merges: readonly (typeof seen)[]) => {
    const stateFile = await openStateFile({ file, clock, onProblem: (why) => t.fail(String(why)) });
    const known = new RingHistory('tempo.prod', stateFile).recordMerges(merges, clock, clock.now());
    await stateFile.stop();
    return known;
  };
  await afterStart([seen]);
  await clock.pass(MERGE_KEPT_MS - 2_000);
  t.strictSame(await afterStart([]), [seen]);
  await clock.pass(2_000);
  t.strictSame(await afterStart([]), []);
  t.strictSame(JSON.parse(readFileSync(file, 'utf8')), { version: 2, fences: {} });
  writeFileSync(file, JSON.stringify({ version: 2, fences: {}, merges: { 'tempo.prod': [{ ...seen, from: '?' }] } }));
  t.strictSame(await afterStart([]), [], 'a corrupt record is skipped');
});

t.test('a drop or a delay is dated when its counter rises, and is remembered after its evidence is gone', async (t) => {
  const history = new RingHistory('tempo.prod', undefined);
  t.equal(history.recordInterference(0, 0, 1_000), 0);
  t.equal(history.recordInterference(0, 2, 2_000), 2_000);
  t.equal(history.recordInterference(0, 2, 3_000), 2_000, 'the counter has not risen');
  t.equal(history.recordInterference(3_500, 2, 4_000), 3_500, 'a rejection has its own time');
  t.equal(history.recordInterference(0, 2, 5_000), 3_500);
});

/**
 * Looks for false verdicts with real members. SEED names the seed, by default a new one, and COUNT the number of cases.
 * CASES replays printed cases, JOBS sets how many run at a time, and COMMIT names a commit to test.
 */
import { randomBytes } from 'node:crypto';
import t from 'tap';
import { say } from '../days/progress.ts';
import { requireApps, runBatch } from '../verdicts/batch.ts';
import { drawCases, readCases } from '../verdicts/draw.ts';

const { CASES, COMMIT, SEED = randomBytes(3).toString('hex'), COUNT = '60', JOBS = '8' } = process.env;
for (const [name, value] of Object.entries({ COUNT, JOBS }))
  if (!/^[1-9]\d{0,3}$/.test(value)) throw new Error(`${name} is "${value}", and must be from 1 to 9999`);
const cases = CASES === undefined ? drawCases(SEED, Number(COUNT)) : readCases(CASES);

t.test('verdicts agree with the apps', { skip: requireApps(cases) }, async (t) => {
  say(`${cases.length} cases of ${CASES === undefined ? `seed ${SEED}` : 'a replay'}`);
  await runBatch(t, cases, { jobs: Number(JOBS), waitsForLowLoad: true, commit: COMMIT });
});

/** Real members and the fence judge the same frames: a seeded sample of what test/long/differential.test.ts does. */
import t from 'tap';
import { requireTools } from '../lab/tools.ts';
import { compareWith } from './differential/differential.ts';

const skip = requireTools(['go']);

const FRAMES = 3_000;

for (const [i, release] of (['v0.7.0', 'v0.5.0', 'v0.3.1', 'dskit'] as const).entries()) {
  t.test(release, { skip }, (t) => compareWith(t, release, i * FRAMES, FRAMES));
}

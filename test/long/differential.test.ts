/**
 * Real members and the fence judge the same frames (test/interop/differential). The seeds are fixed, and are divided
 * into parts that take turns among the releases. By default, each release gets one part. `PARTS=all` runs all million
 * frames, `PARTS=3,4` runs only those parts, and `SEED=N` begins at another seed.
 */
import t from 'tap';
import { compareWith } from '../interop/differential/differential.ts';
import { requireTools } from '../lab/tools.ts';

const skip = requireTools(['go']);

const RELEASES = ['v0.7.0', 'dskit', 'v0.5.0', 'v0.3.1', 'v0.6.0'] as const;
const PART_FRAMES = 50_000;
const PART_COUNT = 20;

const { PARTS = [...RELEASES.keys()].join(), SEED = '1000000' } = process.env;

for (let part = 0; part < PART_COUNT; part++) {
  if (PARTS !== 'all' && !PARTS.split(',').includes(String(part))) continue;
  const release = RELEASES[part % RELEASES.length] as (typeof RELEASES)[number];
  const firstSeed = Number(SEED) + part * PART_FRAMES;
  t.test(`part ${part}: ${release}`, { skip }, (t) => compareWith(t, release, firstSeed, PART_FRAMES));
}

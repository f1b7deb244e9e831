/** Ordinary days on real nodes. SEEDS names the seeds, by default four new ones, and OPERATIONS the length of a day. DAY replays printed operations. */

import { randomBytes } from 'node:crypto';
import t from 'tap';
import { type Day, drawDay, readDay } from '../days/draw.ts';
import { playDay } from '../days/play.ts';
import { say } from '../days/progress.ts';
import { startPrometheus } from '../days/prometheus.ts';
import { startWorld } from '../days/world.ts';
import { requireNodes, requireTools } from '../lab/tools.ts';

const { DAY, SEEDS, OPERATIONS = '25' } = process.env;
if (!/^[1-9]\d{0,3}$/.test(OPERATIONS)) throw new Error(`OPERATIONS is "${OPERATIONS}", and must be from 1 to 9999`);
const newSeeds = Array.from({ length: DAY === undefined ? 4 : 0 }, () => randomBytes(3).toString('hex'));
const days = new Map<string, Day>(DAY === undefined ? [] : [['replay', readDay(DAY)]]);
for (const seed of SEEDS?.match(/[^\s,]+/g) ?? newSeeds) days.set(`seed ${seed}`, drawDay(seed, Number(OPERATIONS)));

t.test('ordinary days', { skip: requireNodes() || requireTools(['prometheus']) }, async (t) => {
  say(`the nodes start, for ${[...days.keys()].join(', ')}`);
  const world = await startWorld(t, [...days.values()]);
  const alertsSince = await startPrometheus(t, world);
  for (const [name, day] of days) await t.test(name, (t) => playDay(t, world, day, alertsSince));
});

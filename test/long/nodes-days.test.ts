/** One short, fixed day on real nodes. `npm run soak` draws others. */
import t from 'tap';
import { readDay } from '../days/draw.ts';
import { playDay } from '../days/play.ts';
import { startWorld } from '../days/world.ts';
import { requireNodes } from '../lab/tools.ts';

/** The encrypted ring is opened, so that it has to climb from `observe` with its key from a Secret. */
const DAY = readDay(`
  switch-tls logs, recycle traces 0 knocking, lower agents accept pod, lower sealed observe fleet, rotate-key sealed gateways-first, stage traces enforce spec;
  lose-image 2, kill agents 1 pod, kill traces 1 pod`);

t.test('a fixed day', { skip: requireNodes() }, async (t) => playDay(t, await startWorld(t, [DAY]), DAY));

/** The cells of the recycled address that merged fastest without a fence's question; test/long/recycled.test.ts has them all. */
import t from 'tap';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { type Cell, recycle, showMerge } from './recycled.ts';

const CELLS: readonly Cell[] = [
  { stage: 'accept', other: 'plain', transport: 'dskit' },
  { stage: 'label', other: 'open', transport: 'native' },
  { stage: 'enforce', other: 'skip', transport: 'dskit' },
  { stage: 'accept', other: 'own', transport: 'native' },
];

const skip = requireTools([...LAB_TOOLS, 'go']);
t.setTimeout(600_000);
t.jobs = CELLS.length + 2;

for (const [i, cell] of CELLS.entries()) {
  const { stage, other, transport } = cell;
  t.test(`${stage}, ${transport}: the address of a dead member goes to ${other}`, { skip }, (t) =>
    recycle(t, `rc${i}`, cell),
  );
}

t.test('a fence that was frozen while a member joined still notices that its address is reused', { skip }, (t) =>
  recycle(t, 'rcj', { stage: 'accept', other: 'plain', transport: 'dskit', missesJoin: true }),
);

t.test('observe: the rings merge, and the log says so at once', { skip }, (t) => showMerge(t, 'rcm'));

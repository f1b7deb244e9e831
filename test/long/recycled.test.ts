/** Every stage and every way in which the ring that gets a dead member's address may speak, on both transports; IPv6 for some. */
import t from 'tap';
import { type Cell, OTHER_RINGS, recycle } from '../interop/recycled.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';

/** Labs beside each other: each has five members and three fences. */
const JOBS = 3;

const skip = requireTools([...LAB_TOOLS, 'go']);
t.setTimeout(3_000_000);
t.jobs = JOBS;

const cells = (['accept', 'label', 'enforce'] as const).flatMap((stage) =>
  ([...OTHER_RINGS, 'own'] as const).flatMap((other): Cell[] => {
    const native: Cell = { stage, other, transport: 'native', family: stage === 'label' ? 'ipv4' : 'ipv6' };
    // Native members that skip the check take no labelled stream at all.
    return [{ stage, other, transport: 'dskit' }, ...(other === 'skip' ? [] : [native])];
  }),
);
for (const stage of ['label', 'enforce'] as const)
  cells.push({ stage, other: 'plain', transport: 'native', isStalled: true });
for (const [i, cell] of cells.entries()) {
  const { stage, other, transport, family = 'ipv4', isStalled } = cell;
  const when = isStalled ? ' while a fence is frozen' : '';
  t.test(`${stage}, ${transport} on ${family}: the address of a dead member goes to ${other}${when}`, { skip }, (t) =>
    recycle(t, `rl${i}`, cell),
  );
}

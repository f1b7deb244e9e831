/** What the overview advises after the kernel fallback has handled gossip. */
import t from 'tap';
import { aboutAbsences } from '../../../../src/report/admin/overview/fences.ts';
import { changed } from '../../../control/fence/state-kit.ts';
import { lacks, matches } from '../../../matches.ts';
import { heldSidecar } from '../held.ts';

t.test('long downtime points to restarts and resource limits, unless gossip cannot reach the fence', async (t) => {
  const { fences } = heldSidecar({ ms: 125_000 });
  matches(t, aboutAbsences(fences)?.text, /check the memory and CPU limits/);
  const blocked = fences.map((fence) => changed(fence, { path: { isBlocked: () => true } }));
  const text = aboutAbsences(blocked)?.text ?? '';
  matches(t, text, /^Gossip cannot pass through a fence\. Meanwhile the kernel fallback forwarded 1,?204/);
  lacks(t, text, 'CPU');
});

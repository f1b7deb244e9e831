import t from 'tap';
import { readRingLabels } from '../../../src/modes/gateway/ring-labels.ts';

t.test("only valid cluster labels are taken from a GossipRing's status", async (t) => {
  const valid = { label: 'a', secondLabel: 'b', isLabelShared: true, needsListing: true, installation: 'uid' };
  t.strictSame(readRingLabels(valid), valid);
  for (const invalid of [
    { label: '', secondLabel: 'x'.repeat(256), isLabelShared: false },
    { label: 1, needsListing: true },
    { needsListing: false, installation: 'uid' },
  ])
    t.strictSame(readRingLabels(invalid), {});
});

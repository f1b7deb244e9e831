import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import { knownAddresses } from '../../../src/control/fence/known-addresses.ts';

const row = (address: string, parts: Partial<Evidence>) =>
  ({ address, admitted: true, ownMs: 0, ...parts }) as Evidence;
const foreignLabel = Uint8Array.of(1);

t.test('the kernel passes living members, and no listed address that is known to be foreign', async (t) => {
  const evidence = [
    row('member', { state: 'alive' }),
    row('labelled', { state: 'suspect', admitted: false, ownMs: 5 }),
    row('outsider', { state: 'alive', admitted: false }),
    row('listed', {}),
    row('buried', { state: 'dead', foreignLabel }),
    row('member', { state: 'dead', foreignLabel }),
    row('knocked', {}),
    row('unlabelled', { unlabelled: { count: 1, sinceMs: 1, lastMs: 1 } }),
  ];
  const records = ['knocked', 'member', 'passer-by'].map((address) => ({ address, lastOwnMs: 1, lastForeignMs: 2 }));
  const members = ['labelled', 'member'];
  t.strictSame(knownAddresses(evidence, records, 'accept'), { members, foreign: ['buried', 'knocked'] });
  t.strictSame(knownAddresses(evidence, records, 'enforce').foreign, ['buried', 'knocked', 'unlabelled']);
});

t.test('a member with a foreign label is blocked even if it seems to be one of our pods', async (t) => {
  const evidence = [row('pod', { state: 'alive', foreignLabel, mayBeOwnPod: true })];
  t.strictSame(knownAddresses(evidence, [], 'accept'), { members: [], foreign: ['pod'] });
});

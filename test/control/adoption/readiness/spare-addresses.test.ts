import t from 'tap';
import { spareAddresses } from '../../../../src/control/adoption/readiness/spare-addresses.ts';

const [A4, A6, B4, B6, C4, C6] = ['10.0.0.1', 'fd00::1', '10.0.0.2', 'fd00::2', '10.0.0.3', 'fd00::3'] as const;

/** Our own host is A. */
function spare(listed: string[], living: string[], change: Partial<Parameters<typeof spareAddresses>[0]> = {}) {
  const members = living.map((address) => ({ address, state: 'alive' as const, outside: undefined }));
  return [...spareAddresses({ listed, members, hosts: [], local: new Set([A4, A6]), before: new Set(), ...change })];
}

t.test('in DNS, the family in which nobody gossips is spare', async (t) => {
  t.strictSame(spare([A4, A6, B4, B6], [A4]), [A6, B6]);
  t.strictSame(spare([A4, A6, B4, B6], [A6, B6]), [A4, B4]);
  t.strictSame(spare([A4, A6, B6], [A4, B4]), [A6, B6], 'the A record comes later');
});

t.test('an address that may be the only one of a member is not spare', async (t) => {
  t.strictSame(spare([A6, B6], [A4]), [], 'one family is listed');
  t.strictSame(spare([A4, B6], [A4]), [], 'our own host is listed once');
  t.strictSame(spare([A4, A6, B6, C4], [A4, B6]), [], 'members gossip in both families');
  t.strictSame(spare([A4, A6, B4, B6], []), [], 'no member is known');
  t.strictSame(spare([A4, A6, B4, B6, C6], [A4, B4], { before: new Set([A6, B6]) }), [A6, B6], 'a surplus');
  const members = [
    { address: A4, state: 'alive', outside: undefined },
    { address: C6, state: 'dead', outside: undefined },
  ] as const;
  t.strictSame(spare([A4, A6, B4, C6], [], { members }), [A6], 'gossip had a member there');
});

t.test('a pod counts at the address that gossip names, or else in the family of the ring', async (t) => {
  const hosts = [
    [B4, B6],
    [C6, C4],
  ];
  t.strictSame(spare(hosts.flat(), [A4, B6], { hosts }), [B4, C4]);
  t.strictSame(spare(hosts.flat(), [], { hosts }), [B6, C4], 'at its first address while no member is known');
  t.strictSame(spare(hosts.flat(), [A6], { hosts }), [B4, C4]);
});

import t from 'tap';
import {
  type RememberedAddress,
  type RememberSources,
  sameMembers,
  updateRemembered,
} from '../../../../src/control/adoption/readiness/remembered.ts';
import { dnsRow, NOW_MS, row, WINDOW_MS } from './evidence-rows.ts';

const A = '10.0.0.1';
const OLD_MS = NOW_MS - 60_000;

const known = (change: Partial<RememberedAddress> = {}): RememberedAddress => ({
  address: A,
  atMs: OLD_MS,
  ownMs: 0,
  sharedMs: 0,
  members: [{ name: 'm-1', port: 7946 }],
  ...change,
});

/** What is remembered now that `before` was. */
function after(before: readonly RememberedAddress[], change: Partial<RememberSources> = {}): RememberedAddress[] {
  const ring = {
    nowMs: NOW_MS,
    windowMs: WINDOW_MS,
    before: new Map(before.map((one) => [one.address, one])),
    evidence: [],
    isCertain: () => true,
    isShared: () => false,
    ownMs: () => 0,
    holderOf: () => undefined,
    ...change,
  };
  return [...updateRemembered(ring).values()];
}

t.test('of many names at one address the living are kept, and nothing of what is no address', async (t) => {
  const dead = Array.from({ length: 5 }, (_, i) => row({ name: `old-${i}`, state: 'dead' }));
  const [kept, ...others] = after([], { evidence: [...dead, row(), row({ address: '0x0a' })] });
  t.strictSame([kept?.members[0], kept?.members.length, others], [{ name: 'm-1', port: 7946 }, 4, []]);
});

t.test('members of ours where the rules name them, by name and port', async (t) => {
  t.strictSame(after([], { evidence: [row()] }), [known({ atMs: NOW_MS })]);
  t.strictSame(after([], { evidence: [dnsRow({ address: A })] }), [known({ atMs: NOW_MS, members: [] })]);
  const several = Array.from({ length: 6 }, (_, i) => row({ name: `m-${i}`, port: 8000 + i }));
  t.equal(after([], { evidence: several })[0]?.members.length, 4, 'bounded');
});

t.test('nobody of another cluster, who left, or whom neither rules nor label prove', async (t) => {
  const rows = [row({ foreignLabel: Buffer.from('red') }), row({ state: 'left' }), row({ admitted: false })];
  for (const one of rows) t.strictSame(after([], { evidence: [one] }), []);
  const proven = after([], { evidence: [row({ admitted: false })], ownMs: () => OLD_MS });
  t.strictSame(proven, [known({ ownMs: OLD_MS })], 'as old as its label');
});

t.test('what only memory admits does not get younger by it, and is forgotten after the window', async (t) => {
  const evidence = [row()];
  t.strictSame(after([known()], { evidence, isCertain: () => false }), [known()]);
  t.strictSame(after([known()], { evidence }), [known({ atMs: NOW_MS })], 'until DNS says it');
  t.strictSame(after([known()]), [known()], 'gossip has not named it yet');
  t.strictSame(after([known()], { evidence: [dnsRow({ address: A })] }), [known({ atMs: NOW_MS })]);
  t.equal(after([known({ atMs: NOW_MS - WINDOW_MS })]).length, 1);
  t.equal(after([known({ atMs: NOW_MS - WINDOW_MS - 1 })]).length, 0);
});

t.test('a label that something speaks against is none; a shared address stays one for its time', async (t) => {
  t.equal(after([known({ ownMs: OLD_MS })])[0]?.ownMs, 0);
  t.equal(after([known({ sharedMs: OLD_MS })])[0]?.sharedMs, OLD_MS);
  t.equal(after([known({ sharedMs: OLD_MS })], { isShared: () => true })[0]?.sharedMs, NOW_MS);
});

t.test('whether members came or went', async (t) => {
  const map = (...rows: readonly RememberedAddress[]) => new Map(rows.map((one) => [one.address, one]));
  t.equal(sameMembers(map(known()), map(known({ atMs: NOW_MS, ownMs: NOW_MS }))), true);
  const others = [
    map(),
    map(known({ address: '10.0.0.2' })),
    map(known({ members: [] })),
    map(known({ members: [{ name: 'm-2', port: 7946 }] })),
    map(known({ members: [{ name: 'm-1', port: 7947 }] })),
  ];
  for (const other of others) t.equal(sameMembers(map(known()), other), false);
});

t.test('an address keeps its pod until it has another owner', async (t) => {
  const [old, next] = [{ uid: 'old' }, { uid: 'next' }];
  const podAfter = (change: Partial<RememberSources>) => after([known({ pod: old })], change)[0]?.pod;
  t.strictSame(podAfter({ evidence: [row({ admitted: false })] }), old, 'also long after the pod was deleted');
  t.strictSame(podAfter({ evidence: [row()], holderOf: () => next }), next);
  t.equal(podAfter({ evidence: [row()] }), undefined, 'the address is allowed, but no pod has it');
  const byAddress = (pod: { uid: string }) => new Map([[A, known({ pod })]]);
  t.strictSame(
    [sameMembers(byAddress(old), byAddress(old)), sameMembers(byAddress(old), byAddress(next))],
    [true, false],
  );
});

/** The bytes on both sides of a fence whose ring changes its label, or shares it with another ring. */
import t from 'tap';
import type { Direction, PolicySettings } from '../../src/core/policy/decide.ts';
import { droppable } from '../../src/proxy/flood/guard.ts';
import { CARRIERS, type Carrier, framed, MESSAGE } from './cases.ts';
import { exchange, FOREIGN, makeContext, OWN, PEER, type TestContext, throughGate } from './harness.ts';

const SECOND = Buffer.from('a-second-label-of-another-length');
const VERIFIES = { sends: 'own', takes: 'own', wire: 'own' } as const;
const frame = (carrier: Carrier, label: Buffer) =>
  framed(carrier, Buffer.concat([Buffer.from([244, label.length]), label, MESSAGE]));

async function through(made: TestContext, carrier: Carrier, direction: Direction, label: Buffer) {
  if (carrier === 'udp') return throughGate(made.context, frame(carrier, label), direction, PEER);
  return (await exchange(made, [frame(carrier, label)], [], { direction })).request;
}

const fenceWith = (policy: Partial<PolicySettings>, cidrs?: Parameters<typeof makeContext>[1]) =>
  makeContext({ ...VERIFIES, shield: false, ...policy }, cidrs);

for (const carrier of CARRIERS) {
  t.test(`${carrier}: while the label changes, the app gets both labels as its own`, async (t) => {
    const before = fenceWith({ appLabel: SECOND, secondLabel: SECOND });
    const after = fenceWith({ secondLabel: SECOND });
    for (const label of [OWN, SECOND]) {
      t.strictSame(await through(before, carrier, 'inbound', label), frame(carrier, SECOND));
      t.strictSame(await through(after, carrier, 'inbound', label), frame(carrier, OWN));
    }
    t.strictSame(await through(before, carrier, 'outbound', SECOND), frame(carrier, OWN));
    t.equal(await through(after, carrier, 'outbound', SECOND), undefined, 'it does not count for outbound frames');
    t.equal(await through(after, carrier, 'inbound', FOREIGN), undefined);
    t.equal(await through(fenceWith({}), carrier, 'inbound', SECOND), undefined, 'afterwards it is foreign');
  });

  t.test(`${carrier}: a shared label admits nobody`, async (t) => {
    const elsewhere = [{ address: '10.0.0.0', prefix: 8, family: 'ipv4' }] as const;
    const shared = fenceWith({ isLabelShared: true }, elsewhere);
    t.strictSame(await through(fenceWith({}, elsewhere), carrier, 'inbound', OWN), frame(carrier, OWN));
    for (const direction of ['inbound', 'outbound'] as const) {
      t.equal(await through(shared, carrier, direction, OWN), undefined, direction);
      t.equal(shared.rejections.at(-1)?.reason, 'peer_not_admitted');
      t.strictSame(await through(fenceWith({ isLabelShared: true }), carrier, direction, OWN), frame(carrier, OWN));
    }
  });
}

t.test('the flood guard drops nothing while two labels count', async (t) => {
  t.strictSame(droppable(fenceWith({}).rules(), [], false), { kind: 'all' });
  t.equal(droppable(fenceWith({ secondLabel: SECOND }).rules(), [], false), undefined);
});

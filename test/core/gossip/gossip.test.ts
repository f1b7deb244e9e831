import t from 'tap';
import { type AppDemands, addressText, asAppTreats, tupleKey } from '../../../src/core/gossip/gossip.ts';
import { decodeText } from '../../../src/core/protocol/codec/text.ts';
import { frame } from './frames.ts';

t.test('addresses as gossip has them', async (t) => {
  t.equal(addressText(Uint8Array.of(10, 0, 0, 1)), '10.0.0.1');
  t.equal(addressText(Uint8Array.of(0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, 10, 0, 0, 1)), '10.0.0.1', 'IPv4-mapped');
  t.equal(addressText(Uint8Array.of(0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1)), 'fd00::1');
  t.equal(addressText(new Uint8Array(0)), '0x');
  t.equal(addressText(Uint8Array.of(1, 2, 3)), '0x010203');
  t.equal(addressText(new Uint8Array(5_000)), `0x${'00'.repeat(16)}`, 'bounded');
});

t.test('no two tuples have one key', async (t) => {
  const tuples = [
    { name: 'a', address: '10.0.0.1', port: 1 },
    { name: '1 a', address: '10.0.0.1', port: 1 },
    { name: 'a', address: '10.0.0.1', port: 11 },
    { name: decodeText(Uint8Array.of(0x61, 0xff)), address: '10.0.0.1', port: 1 },
    { name: decodeText(Uint8Array.of(0x61, 0xfe)), address: '10.0.0.1', port: 1 },
    { name: '', address: '10.0.0.1', port: 1 },
  ];
  t.equal(new Set(tuples.map(tupleKey)).size, tuples.length);
});

t.test("a stranger's frame that the app itself refuses is no gossip of the ring", async (t) => {
  const counts = (
    change: Parameters<typeof frame>[0],
    demands: Partial<AppDemands>,
    { isEncrypted = false, isAdmitted = false } = {},
  ) =>
    !asAppTreats(
      frame({ labelState: 'none', ...change }),
      isEncrypted,
      { label: false, noLabel: false, encryption: false, ...demands },
      () => isAdmitted,
    ).rejected;
  t.equal(counts({}, {}), true);
  t.equal(counts({}, { encryption: true }, { isEncrypted: true }), true);
  t.equal(counts({ labelState: 'own' }, { label: true }), true);
  t.equal(counts({}, { noLabel: true }), true);
  t.equal(counts({ labelState: 'own' }, { noLabel: true }), false);
  t.equal(counts({ labelState: 'own' }, { noLabel: true }, { isAdmitted: true }), true);
  for (const demands of [{ label: true }, { encryption: true }]) {
    t.equal(counts({}, demands), false);
    t.equal(counts({}, demands, { isAdmitted: true }), true, 'members differ during a rollout');
    t.equal(counts({ answer: true }, demands), true, "the app's answer");
    t.equal(counts({ direction: 'outbound' }, demands), true, "the app's request");
  }
});

/** The order of the tests. test/netns/host.test.ts has the tests themselves, behind a real firewall and on a real bridge. */
import t from 'tap';
import { LEASE_MS } from '../../../../src/proxy/transparent/hold/messages.ts';
import {
  DELIVERY_TEST_MS,
  FAILED_TEST_MS,
  TESTED_MAX,
  watchDelivery,
} from '../../../../src/proxy/transparent/kernel/delivery.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';

/** A test that fails takes `failedTestMs`. */
function watch(members: string[], failedTestMs = 0) {
  const clock = createFakeClock();
  const peers: { address: string; lastSentMs: number }[] = [];
  const host = { members, peers, blocked: /^$/, blockage: undefined as string | undefined };
  const tested: string[] = [];
  const stop = watchDelivery({
    clock,
    members: () => host.members,
    peers: () => host.peers,
    async test(member) {
      tested.push(member);
      if (member === 'self') throw new Error('it is this host');
      if (!host.blocked.test(member)) return undefined;
      if (failedTestMs > 0) await new Promise<void>((resolve) => clock.after(failedTestMs, resolve));
      return `${member} is blocked`;
    },
    onResult(blockage) {
      host.blockage = blockage;
    },
  });
  /** Who was tested in the next round, and the result. */
  const next = async () => {
    await clock.pass(DELIVERY_TEST_MS);
    return [tested.splice(0).join(' '), host.blockage];
  };
  return { clock, host, next, stop };
}

t.test('gossip is blocked only while it passes for no member', async (t) => {
  const { host, next, stop } = watch(['self', 'a', 'b']);
  t.strictSame(await next(), ['self a b', undefined]);
  t.strictSame(await next(), ['a', undefined], 'one test a round while all is well');
  host.blocked = /a/;
  t.strictSame(await next(), ['a self a b', undefined], 'a rule about one address changes nothing');
  t.strictSame(await next(), ['b', undefined]);
  host.blocked = /a|b/;
  t.strictSame(await next(), ['b self a b', 'a is blocked']);
  host.members = ['self'];
  t.strictSame(await next(), ['self', 'a is blocked'], 'a test that could not be made shows no change');
  host.members = ['c'];
  t.strictSame(await next(), ['c', undefined]);
  stop();
  t.strictSame(await next(), ['', undefined]);
});

t.test("the kernel fallback takes over within Consul's probe interval", async (t) => {
  const { clock, host, next } = watch(['a', 'b'], FAILED_TEST_MS);
  await next();
  host.blocked = /a|b/;
  await clock.pass(1_000 - LEASE_MS);
  t.equal(host.blockage, 'a is blocked', 'the blockage is found early enough for the lease to expire');
});

t.test('while no member is known, the addresses that the app sends to are tested', async (t) => {
  const { host, next } = watch([]);
  host.blocked = /a|stranger/;
  host.peers.push({ address: 'stranger', lastSentMs: 0 });
  t.strictSame(await next(), ['', undefined], 'an address that only sends to the app is not tested');
  host.peers.push({ address: 'a', lastSentMs: 1 }, { address: 'a', lastSentMs: 2 });
  t.strictSame(await next(), ['a', 'a is blocked']);
  host.members = ['b'];
  t.strictSame(await next(), ['b', undefined], 'the members replace those addresses');
});

t.test('in a large ring the members take turns, until one passes', async (t) => {
  const { host, next } = watch([...Array.from({ length: 2 * TESTED_MAX - 1 }, (_, i) => `m${i}`), 'last']);
  host.blocked = /^m/;
  t.strictSame(await next(), ['m0 m1 m2 m3 m4 m5 m6 m7', 'm0 is blocked']);
  t.strictSame(await next(), ['m8 m9 m10 m11 m12 m13 m14 last', undefined]);
  t.strictSame(await next(), ['last', undefined]);
});

/** The order of the tests. test/netns/host.test.ts has the tests themselves, behind a real firewall and on a real bridge. */
import t from 'tap';
import { DELIVERY_TEST_MS, watchDelivery } from '../../../../src/proxy/transparent/kernel/delivery.ts';
import { createFakeClock } from '../../../process/fake-clock.ts';

t.test('members are tested in turn, and a blocked one until it passes or has left', async (t) => {
  const clock = createFakeClock();
  const host = { members: ['a', 'b', 'self'], blocked: '', blockage: undefined as string | undefined };
  const tested: string[] = [];
  const stop = watchDelivery({
    clock,
    members: () => host.members,
    async test(member) {
      tested.push(member);
      if (member === 'self') throw new Error('it is this host');
      return member === host.blocked ? `${member} is blocked` : undefined;
    },
    onResult(blockage) {
      host.blockage = blockage;
    },
  });
  const after = async (tests: number) => {
    await clock.pass(tests * DELIVERY_TEST_MS);
    return [tested.splice(0).join(' '), host.blockage];
  };
  t.strictSame(await after(3), ['a b self', undefined]);
  host.blocked = 'b';
  t.strictSame(await after(4), ['a b b b', 'b is blocked']);
  host.members = [];
  t.strictSame(await after(2), ['', 'b is blocked'], 'without members nothing shows that the host has changed');
  host.members = ['self'];
  t.strictSame(await after(1), ['self', 'b is blocked'], 'nor does a test that could not be made');
  host.members = ['a'];
  t.strictSame(await after(1), ['a', undefined]);
  stop();
  t.strictSame(await after(2), ['', undefined]);
});

/** test/long/stalled-successor.test.ts runs this with two real gateways. */
import t from 'tap';
import {
  SHARED_CHECK_MS,
  SharedPortWatch,
  STALLED_CHECKS,
  trackOtherSockets,
  YIELD_MS,
} from '../../../../src/proxy/transparent/hold/shared-ports.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';

function scene(isShared: readonly boolean[]) {
  const clock = createFakeClock();
  const watch = new SharedPortWatch(clock);
  const ports = isShared.map((shared) => {
    const port = { isShared: shared, backlog: [] as number[], isYielding: false, queries: 0 };
    const remove = watch.add({
      isShared: () => ++port.queries > 0 && port.isShared,
      backlogged: () => port.backlog,
      setYielding: (isYielding) => Object.assign(port, { isYielding }),
    });
    return Object.assign(port, { remove });
  });
  const [first] = ports as [(typeof ports)[number]];
  const check = (times: number) => clock.pass(times * SHARED_CHECK_MS);
  return { clock, ports, first, check, yielding: () => ports.map(({ isYielding }) => isYielding) };
}

t.test('a backlog that lasts makes all shared ports yield, for a while', async (t) => {
  const { clock, first, check, yielding } = scene([true, true, false]);
  for (const backlog of [[1], [1], [2], [1], [1]]) {
    first.backlog = backlog;
    await check(1);
  }
  t.strictSame(yielding(), [false, false, false], 'busy sockets are read between the checks');
  await check(1);
  first.backlog = [];
  await clock.pass(YIELD_MS - SHARED_CHECK_MS);
  t.strictSame(yielding(), [true, true, false]);
  await check(1);
  t.strictSame(yielding(), [false, false, false]);
});

t.test('the lease is renewed again as soon as the other gateway has gone', async (t) => {
  const { first, check } = scene([true]);
  first.backlog = [1];
  await check(STALLED_CHECKS);
  t.equal(first.isYielding, true);
  first.isShared = false;
  await check(1);
  t.equal(first.isYielding, false);
});

t.test('without a second gateway, one port is queried at a time, and a backlog changes nothing', async (t) => {
  const { ports, first, check } = scene([false, false, false]);
  first.backlog = [1];
  await check(6);
  for (const { remove } of ports) remove();
  await check(6);
  t.strictSame([ports.map(({ queries }) => queries), first.isYielding], [[2, 2, 2], false]);
});

t.test("only the other gateway's sockets count, whether it opened them earlier or later", async (t) => {
  const inodes = [1];
  const onOpened = trackOtherSockets(() => inodes.map((inode) => ({ inode, hasBacklog: true })));
  inodes.push(2);
  const backlogged = onOpened();
  inodes.push(3);
  t.strictSame(backlogged(), [1, 3]);
});

import t from 'tap';
import { JOINS_MAX } from '../../../src/core/gossip/indirect-joins.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { foreignFrame, row, START_MS } from './frames.ts';
import { APP, appJoins, BALANCER, ONE, pushPull } from './joins.ts';

function start() {
  const [identity, isLocal] = [{ cidrs: [], names: [] }, (address: string) => address === '10.0.0.100'];
  const ring = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false, isLocal });
  return { ring, ways: () => ring.indirectJoins.all().map(({ direction, address }) => `${direction} ${address}`) };
}

t.test("the app's join through a balancer is kept until the app starts without it", async (t) => {
  const { ring, ways } = start();
  appJoins(ring, BALANCER, START_MS);
  appJoins(ring, '10.0.0.1', START_MS + 10);
  t.strictSame(ways(), [`outbound ${BALANCER}`], 'one start dials several addresses');
  pushPull(ring, '10.0.0.1', [APP, ONE], { direction: 'outbound', atMs: START_MS + 20_000 });
  t.equal(ways().length, 1, 'a periodic rejoin is no start');
  appJoins(ring, '10.0.0.1', START_MS + 30_000);
  t.strictSame(ways(), []);
  appJoins(ring, BALANCER, START_MS + 40_000);
  t.equal(ways().length, 1);
  pushPull(ring, '10.0.0.1', [APP], { answer: true, atMs: START_MS + 50_000 }, false);
  t.strictSame(ways(), [], 'it has started, and joined nobody');
});

t.test("a member's join is kept until it joins another way, and a knock is not kept", async (t) => {
  const { ring, ways } = start();
  pushPull(ring, BALANCER, [ONE], { rejected: true });
  pushPull(ring, BALANCER, [row('x', 'alive', '10.9.0.1')], { labelState: 'foreign', label: foreignFrame().label });
  pushPull(ring, BALANCER, [ONE], {}, false);
  t.strictSame(ways(), []);
  pushPull(ring, BALANCER, [ONE]);
  for (const address of [BALANCER, '10.0.0.2']) pushPull(ring, address, [row('two', 'alive', '10.0.0.2')]);
  t.strictSame(ways(), [`inbound ${BALANCER}`]);
  pushPull(ring, '10.0.0.1', [ONE]);
  t.strictSame(ways(), []);
});

t.test("no number of peers displaces the app's own join", async (t) => {
  const { ring, ways } = start();
  appJoins(ring, BALANCER, START_MS);
  for (let i = 0; i < 100; i++) pushPull(ring, `10.8.0.${i}`, [row(`x-${i}`, 'alive', `10.9.0.${i}`)]);
  t.ok(ways().length <= JOINS_MAX);
  t.ok(ways().includes(`outbound ${BALANCER}`));
});

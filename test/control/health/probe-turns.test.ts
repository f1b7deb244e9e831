/** Probes of failing members take turns, and never revive a failure that has ended meanwhile. */
import t from 'tap';
import {
  APP_RETRIES_WITHIN_MS,
  FailureProbes,
  SMALL_EXCHANGE_BYTES,
} from '../../../src/control/health/failure-probes.ts';
import type { PingResult, ProbeTarget } from '../../../src/control/probe/prober.ts';
import { PeerHistory } from '../../../src/core/gossip/history/peer-history.ts';
import { settle } from '../../base/process/fake-clock.ts';

const START_MS = 1_000_000;
const ABSENT: PingResult = { outcome: 'silent', because: 'absent' };
const peerOf = (host: number) => ({ address: `10.0.0.${host}`, port: 7946 });

function setUp(respond: () => PingResult | Promise<PingResult>) {
  const history = new PeerHistory();
  const world = { nowMs: START_MS, pings: [] as ProbeTarget[] };
  const stream = async (target: ProbeTarget) => {
    world.pings.push(target);
    return respond();
  };
  const probes = new FailureProbes({
    clock: { now: () => world.nowMs },
    history,
    isFenceDown: async () => false,
    round: () => ({ packet: undefined, stream, close() {} }),
  });
  /** Ticks once `ms` have passed, in which every member has shown signs of life. */
  const tickAfter = (ms: number) => {
    for (const endMs = world.nowMs + ms; world.nowMs < endMs;) {
      world.nowMs += 1_000;
      const alive = { port: 7946, state: 'alive', stateSinceMs: 0, incarnation: 1, lastHeardMs: world.nowMs } as const;
      history.review(world.nowMs, {
        memberAt: ({ address }) => ({ ...alive, name: address, address }),
        isExpected: () => true,
      });
    }
    return probes.tick();
  };
  return { history, world, tickAfter };
}

t.test('eight members are pinged at a time, and those that were left out come first', async (t) => {
  const { history, world, tickAfter } = setUp(() => ({ outcome: 'unable' }));
  for (let host = 1; host <= 10; host++) history.fail('dial', peerOf(host), START_MS, { cause: 'timeout' });
  await tickAfter(1_000);
  t.equal(world.pings.length, 8);
  await tickAfter(10_000);
  t.equal(new Set(world.pings.map(({ address }) => address)).size, 10);
});

t.test('a slow ping is not repeated, and does not count once the app has connected', async (t) => {
  const { promise, resolve } = Promise.withResolvers<PingResult>();
  const { history, world, tickAfter } = setUp(() => promise);
  history.fail('dial', peerOf(1), START_MS, { cause: 'timeout' });
  void tickAfter(1_000);
  void tickAfter(10_000);
  history.succeed('dial', peerOf(1), world.nowMs);
  resolve(ABSENT);
  await settle();
  t.strictSame([world.pings.length, history.all('dial')], [1, []]);
});

t.test('a small exchange is repeated with one small ping, for as long as the app may retry it', async (t) => {
  const { history, world, tickAfter } = setUp(() => ABSENT);
  history.fail('exchange', peerOf(1), START_MS, { result: 'stalled', bytes: SMALL_EXCHANGE_BYTES });
  await tickAfter(1_000);
  await tickAfter(APP_RETRIES_WITHIN_MS - 1_000);
  t.strictSame(
    world.pings.map(({ paddedBytes }) => paddedBytes),
    [undefined],
  );
});

import t from 'tap';
import type { Fence } from '../../../../src/control/fence/fence.ts';
import {
  gossipFamilies,
  TEST_INTERVAL_MS,
  TEST_RETRY_MS,
  watchRules,
} from '../../../../src/modes/gateway/guard/rules-watch.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { bytesOf } from '../../../control/fence/mock-network.ts';
import { MockPod } from '../../../control/fence/mock-pod.ts';

/** Watches a fence whose proofs have these results, and pass afterwards. */
function setUp(...results: (string | Error | undefined)[]) {
  const clock = createFakeClock();
  const world = { stage: 'observe', origin: 'default', peerStages: [] as string[], proofs: 0 };
  const lines: string[] = [];
  const proveRules = async () => {
    const result = results[world.proofs++];
    if (result instanceof Error) throw result;
    return result;
  };
  const machine = { stage: () => world.stage, origin: () => world.origin };
  const adoption = { machine, peerStages: async () => world.peerStages };
  const context = { now: clock.now, peers: { records: () => [] } };
  const fence = { config: { name: 'a' }, path: { proveRules }, adoption, context };
  const watch = watchRules([fence as unknown as Fence], [4], clock, { info: (_, line) => void lines.push(line) });
  return { clock, world, lines, watch };
}

t.test('three failures in a row count, at observe only', async (t) => {
  const { clock, world, watch } = setUp('lost', 'lost', 'lost');
  await clock.pass(TEST_RETRY_MS);
  t.equal(watch.whyBroken(), undefined);
  await clock.pass(TEST_RETRY_MS);
  t.equal(watch.whyBroken(), 'lost');
  world.stage = 'accept';
  t.equal(watch.whyBroken(), undefined);
  await clock.pass(3 * TEST_INTERVAL_MS);
  t.equal(world.proofs, 3);
  world.stage = 'observe';
  await clock.pass(TEST_INTERVAL_MS);
  t.equal(world.proofs, 4, 'a step down is proved too');
  watch.stop();
  t.equal(clock.planned(), 0);
});

t.test('a proof that passes, or cannot be made, ends the row', async (t) => {
  const busy = new Error('socket: EMFILE');
  const { clock, world, lines, watch } = setUp('lost', 'lost', undefined, 'lost', 'lost', busy, busy, busy, 'lost');
  while (world.proofs < 10) {
    await clock.pass(TEST_RETRY_MS);
    if (watch.whyBroken() !== undefined) t.fail(`broken after ${world.proofs} proofs`);
  }
  t.strictSame(lines, ['the nftables rules cannot be tested now: socket: EMFILE']);
});

t.test("the stage of the peers' fences counts, unless observe is configured", async (t) => {
  for (const [origin, peerStages, why] of [
    ['default', ['observe', 'accept'], undefined],
    ['state_file', ['enforce'], undefined],
    ['default', ['observe'], 'lost'],
    ['config', ['accept'], 'lost'],
  ] as const) {
    const { clock, world, watch } = setUp('lost', 'lost', 'lost');
    Object.assign(world, { origin, peerStages });
    await clock.pass(2 * TEST_RETRY_MS);
    t.equal(watch.whyBroken(), why, `${origin}, peers at ${peerStages}`);
  }
});

t.test("the rules are tested in the IP families of the app's peers, and not of unknown senders", async (t) => {
  const pod = new MockPod(t);
  pod.listed.add('10.0.0.2');
  const fence = await pod.startFence();
  const { peers, now } = fence.context;
  peers.learn(bytesOf('fd00::9'), 'none', now());
  t.strictSame(gossipFamilies([fence], [4]), [4]);
  peers.learn(bytesOf('10.0.0.2'), 'none', now());
  t.strictSame(gossipFamilies([fence], [6]), [4]);
  peers.sent(bytesOf('fd00::2'), 7946, now());
  t.strictSame(gossipFamilies([fence], []).toSorted(), [4, 6]);
});

t.test('a watch that stops during a test plans no other', async (t) => {
  const { clock, lines, watch } = setUp(new Error('the namespace is closed'));
  watch.stop();
  await clock.pass(0);
  t.strictSame([clock.planned(), lines], [0, []]);
});

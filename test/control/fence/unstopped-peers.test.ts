/** Which rejected peers could reach the app if only its own cluster label protected it. */
import t, { type Test } from 'tap';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import { PING_INTERVAL_MS, WATCH_MIN_MS } from '../../../src/control/fence/unstopped-peers.ts';
import type { Rejection } from '../../../src/proxy/contract.ts';
import { APP_ADDRESS, GOSSIP_PORT } from './mock-network.ts';
import { MockPod } from './mock-pod.ts';

const PEER = '10.9.0.1';
const LISTED = '10.0.0.2';

/** The app sets the cluster label `blue`, and has shown that it verifies labels. */
async function verifyingApp(t: Test, settings: object = {}, env: Partial<FenceEnv> = {}) {
  const pod = new MockPod(t);
  pod.app.labels = ['blue'];
  pod.listed.add(LISTED);
  const fence = await pod.startFence(pod.config(settings), env);
  const peers = fence.unstoppedPeers;
  const beforeVerification = peers.addresses();
  await pod.finish(fence.appLabel.verifyLabel(Buffer.from('blue'), { address: APP_ADDRESS, transport: 'native' }));
  const reject = (address: string, change: Partial<Rejection> = {}) =>
    fence.rejections.note({
      atMs: pod.clock.now(),
      direction: 'inbound',
      transport: 'native',
      kind: 'stream',
      peer: { address, port: GOSSIP_PORT },
      labelState: 'own',
      reason: 'peer_not_admitted',
      label: Buffer.from('blue'),
      bytes: 10,
      ...change,
    });
  return { pod, fence, peers, reject, beforeVerification };
}

t.test("a sender counts if the fence deliberately rejected it although it had the app's label", async (t) => {
  const { pod, fence, peers, reject, beforeVerification } = await verifyingApp(t);
  t.strictSame([beforeVerification, peers.addresses()], [undefined, []]);
  reject('10.9.0.2', { label: Buffer.from('red'), labelState: 'foreign', reason: 'label_foreign' });
  reject('10.9.0.3', { reason: 'idle_timeout' });
  reject('10.9.0.4', { wouldRejectAt: 'enforce' });
  reject('10.9.0.5', { atMs: pod.clock.now() - fence.config.memory.windowMs - 1 });
  reject(LISTED);
  t.strictSame(peers.addresses(), []);
  reject(PEER);
  reject(PEER, { kind: 'packet' });
  reject('10.9.0.6', { reason: 'shield_bomb' });
  t.strictSame(peers.addresses(), [PEER, '10.9.0.6']);
});

t.test("a rejected destination counts if it accepts the app's label, and is unknown until it is pinged", async (t) => {
  for (const [labels, expected] of [
    [['blue'], [PEER]],
    [['red'], []],
    [undefined, []],
  ] as const) {
    const { pod, peers, reject } = await verifyingApp(t);
    if (labels !== undefined) pod.network.addMember('other', PEER, labels);
    reject(PEER, { direction: 'outbound' });
    t.equal(peers.addresses(), undefined);
    await pod.finish(peers.tick());
    t.strictSame(peers.addresses(), expected, `the destination accepts ${labels ?? 'no connection'}`);
  }
});

t.test('a destination that does not respond is never ruled out', async (t) => {
  const { pod, peers, reject } = await verifyingApp(t);
  pod.network.addMember('other', PEER, ['blue']);
  pod.network.stalls = () => true;
  reject(PEER, { direction: 'outbound' });
  await pod.finish(peers.tick());
  t.equal(peers.addresses(), undefined);
});

t.test('a destination is pinged again while it counts, and afterwards only if the app dials it again', async (t) => {
  const { pod, peers, reject } = await verifyingApp(t);
  const other = pod.network.addMember('other', PEER, ['blue']);
  const after = async (ms: number) => {
    await pod.pass(ms);
    await pod.finish(peers.tick());
    return peers.addresses();
  };
  reject(PEER, { direction: 'outbound' });
  t.strictSame(await after(0), [PEER]);
  other.labels = ['red'];
  t.strictSame([await after(1_000), await after(PING_INTERVAL_MS)], [[PEER], []]);
  other.labels = ['blue'];
  t.strictSame(await after(PING_INTERVAL_MS), []);
  reject(PEER, { direction: 'outbound' });
  t.strictSame(await after(0), [PEER]);
});

t.test('a fence that starts beside a running app rules nobody out at first, unless it only observes', async (t) => {
  const { pod, peers } = await verifyingApp(t, {}, { foundRunning: true });
  t.equal(peers.addresses(), undefined);
  await pod.pass(WATCH_MIN_MS);
  t.strictSame(peers.addresses(), []);
  const observing = await verifyingApp(t, { stage: 'observe' }, { foundRunning: true });
  t.strictSame(observing.peers.addresses(), []);
});

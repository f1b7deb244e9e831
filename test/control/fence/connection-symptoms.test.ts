/** Which failed connections and rejections a running fence reports as symptoms. */
import t, { type Test } from 'tap';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import type { ExchangeResult } from '../../../src/core/gossip/history/kinds.ts';
import { MESSAGE_TYPE } from '../../../src/core/protocol/message-type.ts';
import { noteStreamOfApp } from '../../../src/proxy/app.ts';
import { addressBytes, appFrame, frame, ping, row } from '../../core/gossip/frames.ts';
import { APP, pushPull } from '../../core/gossip/joins.ts';
import { matches } from '../../matches.ts';
import { rejection } from '../telemetry/helpers.ts';
import { APP_ADDRESS, GOSSIP_PORT } from './mock-network.ts';
import { gossipOf, MockPod, pathOf } from './mock-pod.ts';

const PEER = { address: '10.0.0.2', port: GOSSIP_PORT };

/** DNS lists `b-2`, which the app has not joined. */
async function startRing(t: Test, env: Partial<FenceEnv> = {}, settings: object = {}) {
  const pod = new MockPod(t);
  const peer = pod.addPeer('b-2', PEER.address);
  const fence = await pod.startFence(pod.config({ stage: 'observe', ...settings }), env);
  pod.showAppTable(fence);
  /** Calls `act` every 5 s. */
  const after = async (seconds: number, act = () => {}) => {
    for (let passed = 0; passed < seconds; passed += 5) {
      act();
      await pod.clock.pass(5_000);
    }
    return fence.symptoms.read();
  };
  const join = () => {
    pod.app.meet(peer);
    pod.showAppTable(fence);
  };
  const exchange = (result: ExchangeResult, peer = PEER, bytes = 1_000) =>
    fence.context.onExchange?.({ peer, result, bytes });
  return { pod, fence, after, join, exchange };
}

const podOf = (change: object): Partial<FenceEnv> => ({
  podAt: () => ({ name: 'b-2', rings: ['blue'], isReady: true, ...change }),
});

t.test('a failed join is reported after a while, until the app has joined or stopped', async (t) => {
  for (const end of ['joined', 'stopped', 'is the only member'] as const) {
    const { pod, fence, after, join, exchange } = await startRing(t);
    exchange('stalled');
    exchange('stalled', { ...PEER, address: APP_ADDRESS });
    t.strictSame((await after(40)).failedJoins, []);
    matches(t, await after(15), { failedJoins: [{ address: PEER.address, result: 'stalled' }], failingPeers: [] });
    if (end === 'joined') join();
    else if (end === 'stopped') pathOf(fence).isAppListening = false;
    else pod.listed.delete(PEER.address);
    t.strictSame((await after(20)).failedJoins, [], `the app ${end}`);
  }
});

t.test('a peer that is listed later gets its own time to join', async (t) => {
  const { pod, after, exchange } = await startRing(t);
  exchange('stalled');
  await after(15);
  pod.listed.delete(PEER.address);
  await after(60);
  pod.listed.add(PEER.address);
  t.equal((await after(30)).failedJoins.length, 0);
  t.equal((await after(45)).failedJoins.length, 1);
});

t.test('a completed connection is a failed join only if the peer sent no member table', async (t) => {
  const { pod, fence, after, exchange } = await startRing(t, {}, { admit: { cidrs: ['10.0.0.0/8'] } });
  exchange('completed');
  t.strictSame((await after(55)).failedJoins, []);
  pushPull(gossipOf(fence), PEER.address, [APP], { direction: 'outbound', atMs: pod.clock.now() });
  matches(t, fence.symptoms.read().failedJoins, [{ result: 'completed' }]);
  pod.app.rows[1] = row('b-2', 'left', PEER.address);
  pod.showAppTable(fence);
  t.strictSame(fence.symptoms.read().failedJoins, [], 'the peer has left the ring');
});

t.test('connections that keep failing with a member are reported, unless its pod is terminating', async (t) => {
  for (const [env, expected] of [
    [podOf({}), [{ name: 'b-2', result: 'stalled' }]],
    [podOf({ isTerminating: true }), []],
  ] as const) {
    const { after, join, exchange } = await startRing(t, env);
    join();
    await after(5);
    matches(t, await after(60, () => exchange('stalled')), { failingPeers: expected, failedJoins: [] });
  }
});

t.test('a completed push/pull clears failed ones, but a completed ping does not', async (t) => {
  const { after, join, exchange } = await startRing(t);
  join();
  await after(5);
  await after(60, () => exchange('reset'));
  exchange('completed', PEER, 150);
  t.equal((await after(5)).failingPeers.length, 1);
  exchange('completed');
  t.equal((await after(5)).failingPeers.length, 0);
});

t.test('a listed member is absent only if its pod is ready and the app is up', async (t) => {
  for (const [change, isAppListening, count] of [
    [{}, true, 1],
    [{ isTerminating: true }, true, 0],
    [{}, false, 0],
  ] as const) {
    const { fence, after } = await startRing(t, podOf(change));
    pathOf(fence).isAppListening = isAppListening;
    t.equal((await after(10)).absent.length, count);
  }
});

t.test('pings that keep being retried over TCP are reported for members only', async (t) => {
  const { pod, fence, after, join } = await startRing(t);
  join();
  const { retriedPings } = await after(60, () => {
    for (const peer of [PEER, { ...PEER, address: '10.0.0.3' }])
      gossipOf(fence).message(appFrame({ kind: 'stream', peer, atMs: pod.clock.now() }), ping('', pod.app.name));
  });
  matches(t, retriedPings, [{ name: 'b-2', address: PEER.address }]);
});

t.test('pings that keep being relayed through other members are reported, and each probe counts once', async (t) => {
  const { pod, fence, after, join } = await startRing(t);
  join();
  const request = {
    ...ping('b-2'),
    type: 'indirectPing',
    Target: addressBytes(PEER.address),
    Port: PEER.port,
  } as const;
  const probe = () => {
    for (let relay = 0; relay < 3; relay++)
      gossipOf(fence).message(appFrame({ atMs: pod.clock.now() }), { ...request, Nack: true });
  };
  for (let probes = 1; probes <= 8; probes++) {
    probe();
    t.equal((await after(10)).retriedPings.length, probes < 8 ? 0 : 1, `after ${probes}`);
  }
});

t.test("at a gateway, a blocked peer's pod decides whether it is a member", async (t) => {
  for (const [change, address, expected] of [
    [{}, PEER.address, [true]],
    [{ rings: ['red'] }, PEER.address, [false]],
    [{ isTerminating: true }, PEER.address, []],
    [{}, APP_ADDRESS, []],
  ] as const) {
    const { pod, fence, after } = await startRing(t, podOf(change), { stage: 'enforce' });
    const join = { address, text: '', labelState: 'none', reason: 'label_missing' } as const;
    const { blocked } = await after(55, () => fence.context.onRejection(rejection({ ...join, atMs: pod.clock.now() })));
    t.strictSame(
      blocked.map(({ isMember }) => isMember),
      expected,
      `${address} ${JSON.stringify(change)}`,
    );
  }
});

t.test("a running member that cannot be dialled is unreachable, unless its pod's fence is down", async (t) => {
  for (const [env, hasFence, count] of [
    [podOf({}), true, 1],
    [podOf({}), false, 0],
    [podOf({ whySkipped: 'it has opted out' }), false, 1],
    [{}, false, 1],
  ] as const) {
    const { pod, fence, join } = await startRing(t, env);
    join();
    pod.network.members.delete(PEER.address);
    if (!hasFence) pod.network.fences.delete(PEER.address);
    fence.context.onFailedDial?.({ peer: PEER, cause: 'ECONNREFUSED' });
    for (let seconds = 0; seconds < 45; seconds += 5) {
      await pod.pass(5_000);
      gossipOf(fence).frame(frame({ peer: PEER, atMs: pod.clock.now() }), undefined);
    }
    t.equal(fence.symptoms.read().unreachable.length, count, `fence: ${hasFence}`);
  }
});

t.test('with unreadable gossip, a join has failed if the app hears nothing but refusals', async (t) => {
  const { pod, fence, after, exchange } = await startRing(t, {}, { admit: { cidrs: ['10.0.0.0/8'] } });
  const hearMember = () =>
    gossipOf(fence).frame(frame({ peer: { ...PEER, address: '10.0.0.3' }, atMs: pod.clock.now() }), undefined);
  const refuse = () => {
    const source = frame({ kind: 'stream', direction: 'outbound', answer: true, peer: PEER, atMs: pod.clock.now() });
    gossipOf(fence).frame(source, undefined);
    gossipOf(fence).message(source, { type: 'err', Error: 'encryption is not configured' });
    exchange('completed');
  };
  noteStreamOfApp(fence.context, Uint8Array.of(MESSAGE_TYPE.encrypt));
  exchange('stalled');
  t.strictSame((await after(55)).failedJoins, [], 'a member that is down does not show that the app is alone');
  refuse();
  const peerError = { from: 'app', text: 'encryption is not configured' };
  matches(t, (await after(5)).failedJoins, [{ address: PEER.address, peerError }]);
  t.strictSame((await after(60, hearMember)).failedJoins, [], 'the app has joined');
  refuse();
  t.strictSame(fence.symptoms.read().failedJoins, [], 'a later refusal, as from a recycled address');
  t.strictSame((await after(60, hearMember)).failedJoins, []);
});

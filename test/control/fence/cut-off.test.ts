/** Which members a running fence reports as cut off. */
import t, { type Test } from 'tap';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import type { Rejection } from '../../../src/proxy/contract.ts';
import { frame, row, suspect } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { rejection } from '../telemetry/helpers.ts';
import { APP_ADDRESS, bytesOf, GOSSIP_PORT } from './mock-network.ts';
import { gossipOf, MockPod } from './mock-pod.ts';

const PEER = '10.0.0.2';
const BALANCER = '10.9.0.1';
const UNLABELLED = { text: '', labelState: 'none', reason: 'label_missing' } as const;
/** Long enough to confirm a cut-off without proof. */
const CONFIRMED_MS = 48_000;

async function startRing(t: Test, settings: object = {}, env: Partial<FenceEnv> = {}, pod = new MockPod(t)) {
  pod.listed.add(PEER);
  const peer = pod.network.addMember('b-2', PEER, ['']);
  const fence = await pod.startFence(pod.config(settings), env);
  /** Calls `act` every 3 s. Returns each cut-off as `ADDRESS CAUSE`. */
  const after = async (ms: number, act = () => {}) => {
    for (let passedMs = 0; passedMs < ms; passedMs += 3_000) {
      act();
      await pod.pass(3_000);
    }
    return fence.adoption.cutOffs().map(({ address, cause }) => `${address} ${cause.code}`);
  };
  const reject = (change: Partial<Rejection> & { address?: string; text?: string }) =>
    fence.context.onRejection(rejection({ atMs: pod.clock.now(), address: PEER, ...change }));
  const sendUnlabelled = () => fence.context.peers.unlabelled(bytesOf(PEER), pod.clock.now());
  return { pod, peer, fence, after, reject, sendUnlabelled };
}

t.test('a listed member without a fence is cut off, until it accepts the label and has joined', async (t) => {
  const { pod, peer, fence, after } = await startRing(t);
  pod.showAppTable(fence);
  t.strictSame(await after(CONFIRMED_MS), [`${PEER} unfenced`]);
  t.ok(fence.adoption.lastCutOffMs() > 0);
  pod.addPeer('b-2', PEER).meet(pod.app);
  pod.app.meet(peer);
  pod.showAppTable(fence);
  t.strictSame(await after(12_000), []);
});

t.test('an alive member is examined only while it is suspected, or sends gossip without the label', async (t) => {
  for (const [sign, stage, expected] of [
    ['none', 'label', []],
    ['unlabelled gossip', 'label', [`${PEER} unfenced`]],
    ['old unlabelled gossip', 'label', []],
    ['a suspicion', 'label', [`${PEER} unfenced`]],
    ['unlabelled gossip', 'accept', []],
  ] as const) {
    const { pod, peer, fence, after, sendUnlabelled } = await startRing(t, { stage });
    pod.app.meet(peer);
    pod.showAppTable(fence);
    if (sign === 'old unlabelled gossip') sendUnlabelled();
    const cutOffs = await after(CONFIRMED_MS, () => {
      if (sign === 'unlabelled gossip') sendUnlabelled();
      if (sign !== 'a suspicion') return;
      pod.app.rows[1] = row('b-2', 'suspect', PEER);
      gossipOf(fence).message(frame({ atMs: pod.clock.now(), labelState: 'own' }), suspect('b-2'));
    });
    t.strictSame(cutOffs, expected, `${sign} at ${stage}`);
  }
});

t.test('fences that are two stages apart cut each other off, unless one is still starting', async (t) => {
  for (const starting of [false, true]) {
    const { pod, fence, after } = await startRing(t);
    pod.app.meet(pod.addPeer('b-2', PEER, { stage: 'observe', starting }));
    pod.showAppTable(fence);
    t.strictSame(await after(CONFIRMED_MS), starting ? [] : [`${PEER} stages_apart`]);
  }
});

t.test("at a gateway, a member is ours only if its pod is the ring's, and it is named after that pod", async (t) => {
  for (const [name, rings, expected] of [
    ['b-2', ['blue'], [`${PEER} unfenced`]],
    ['b-3', ['blue'], []],
    ['b-2', ['red'], []],
  ] as const) {
    const podAt = (address: string) => (address === APP_ADDRESS ? { name: 'app', rings: ['blue'] } : { name, rings });
    const { pod, fence, after } = await startRing(t, {}, { podAt });
    pod.showAppTable(fence);
    t.strictSame(await after(CONFIRMED_MS), expected, `the pod ${name} of ${rings}`);
  }
});

t.test('a member stays watched after DNS has dropped it, if it had a fence and has not left', async (t) => {
  for (const [state, hadFence, isReported] of [
    ['dead', true, true],
    ['left', true, false],
    ['dead', false, false],
  ] as const) {
    const { pod, peer, fence, after } = await startRing(t, { admit: { dns: ['ring.test'], cidrs: ['10.0.0.0/24'] } });
    if (hadFence) pod.addPeer('b-2', PEER);
    pod.app.meet(peer);
    pod.showAppTable(fence);
    await after(15_000);
    pod.listed.delete(PEER);
    pod.network.fences.delete(PEER);
    pod.network.addMember('b-2', PEER, ['']);
    pod.app.rows[1] = row('b-2', state, PEER);
    pod.showAppTable(fence);
    t.strictSame(await after(CONFIRMED_MS), isReported ? [`${PEER} unfenced`] : [], `${state}, fence: ${hadFence}`);
  }
});

t.test('an app that can join only through a load balancer is itself cut off', async (t) => {
  const { pod, fence, after, reject } = await startRing(t);
  pod.listed.delete(PEER);
  pod.network.addMember('b-2', BALANCER, ['blue']);
  pod.showAppTable(fence);
  await after(CONFIRMED_MS, () =>
    reject({ ...UNLABELLED, address: BALANCER, direction: 'outbound', reason: 'peer_not_admitted' }),
  );
  matches(t, fence.adoption.cutOffs(), [{ address: BALANCER, isApp: true, cause: { reason: 'peer_not_admitted' } }]);
});

t.test('a rejected join cuts nobody off if the app does not listen', async (t) => {
  const pod = new MockPod(t);
  pod.preparePath = (path) => Object.assign(path, { isAppListening: false, isPortClosedNow: () => true });
  const { after, reject, peer } = await startRing(t, {}, {}, pod);
  t.strictSame(await after(CONFIRMED_MS, () => reject(UNLABELLED)), []);
  t.notOk(peer.received.includes('push/pull'));
});

t.test('without inspection, a member counts as alive again once gossip passes with the label', async (t) => {
  const { pod, fence, after, reject } = await startRing(t, { limits: { inspectBytesPerSecond: 0 } });
  const { peers } = fence.context;
  const send = () => peers.sent(bytesOf(PEER), GOSSIP_PORT, pod.clock.now());
  t.strictSame(await after(CONFIRMED_MS, () => reject(UNLABELLED)), [`${PEER} unfenced`]);
  pod.addPeer('b-2', PEER);
  t.strictSame(await after(30_000, send), [`${PEER} join_lost`], 'it has not sent the label yet');
  peers.learn(bytesOf(PEER), 'own', pod.clock.now());
  t.strictSame(await after(15_000, send), []);
});

t.test('the join of a listed member that failed without the label is kept for a retry', async (t) => {
  for (const [stage, state, isUnlabelled, isKept] of [
    ['label', 'dead', true, true],
    ['label', 'suspect', true, true],
    ['label', 'alive', true, false],
    ['label', 'dead', false, false],
    ['accept', 'dead', true, false],
  ] as const) {
    const { pod, fence, after, sendUnlabelled } = await startRing(t, { stage });
    for (const now of ['alive', state] as const) {
      pod.app.rows[1] = row('b-2', now, PEER);
      pod.showAppTable(fence);
    }
    if (isUnlabelled) sendUnlabelled();
    await after(6_000);
    t.equal(gossipOf(fence).openJoins.all(pod.clock.now()).length, Number(isKept), `${stage} ${state} ${isUnlabelled}`);
  }
});

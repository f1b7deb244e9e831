/** What a fence sends to an address whose member may be cut off, and what it concludes from the responses. */
import t, { type Test } from 'tap';
import { examine } from '../../../src/control/fence/cut-off-probes.ts';
import type { AddressFacts, ExaminationResult } from '../../../src/control/identity/cut-off/cut-off-cause.ts';
import { frame, ping, row } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { APP_ADDRESS, GOSSIP_PORT, hex } from './mock-network.ts';
import { fenceOfPeer, gossipOf, MockPod } from './mock-pod.ts';

const PEER = '10.0.0.2';
const REJECTED = { reason: 'label_missing', direction: 'inbound', firstMs: 0, lastMs: 1 } as const;

/** DNS lists `b-2`, which has no fence and no label. */
async function suspect(t: Test, settings: object = {}) {
  const pod = new MockPod(t);
  pod.listed.add(PEER);
  const peer = pod.network.addMember('b-2', PEER, ['']);
  const fence = await pod.startFence(pod.config(settings));
  pod.showAppTable(fence);
  const probe = (change: Partial<AddressFacts> = {}, lastRead?: ExaminationResult['unfencedTable']) => {
    const facts: AddressFacts = {
      address: PEER,
      stage: fence.adoption.machine.stage(),
      isListed: true,
      isAdmitted: true,
      isSelectedPod: false,
      hasAliveMember: false,
      isAppIsolated: false,
      refusal: undefined,
      hasLostJoin: false,
      isVetoed: false,
      guarded: undefined,
      podName: undefined,
      areNamedAsPods: false,
      ...change,
    };
    peer.received.length = 0;
    return pod.finish(examine(fence, fence.adoption, facts, lastRead));
  };
  return { pod, peer, fence, probe };
}

t.test('a member that responds only without the label is cut off, and learns no name from the probes', async (t) => {
  const { peer, probe } = await suspect(t);
  const unfencedTable = { writer: 'b-2', hasUnknownMembers: false, endsAt: 'accept' } as const;
  t.strictSame(await probe(), { fence: 'none', reply: 'rebuffs', unfencedTable });
  t.strictSame(peer.received, ['ping', 'ping', 'push/pull']);
  t.strictSame(await probe({}, unfencedTable), { fence: 'none', reply: 'rebuffs', unfencedTable });
  t.strictSame(peer.received, ['ping', 'ping'], 'a cached table is not read again');
});

t.test('only an alive or suspect member outside the allowlist counts as unknown', async (t) => {
  const { peer, probe } = await suspect(t);
  const hasUnknown = async (...other: Parameters<typeof row>) => {
    peer.rows[1] = row(...other);
    return (await probe()).unfencedTable?.hasUnknownMembers;
  };
  t.equal(await hasUnknown('red-1', 'alive', '10.9.0.1'), true);
  t.equal(await hasUnknown('red-1', 'suspect', '10.9.0.1'), true);
  t.equal(await hasUnknown('red-1', 'dead', '10.9.0.1'), false);
  t.equal(await hasUnknown('app', 'alive', APP_ADDRESS), false);
});

t.test('an address that may be foreign gets no gossip', async (t) => {
  const { pod, peer, probe } = await suspect(t);
  t.strictSame(await probe({ isAdmitted: false, refusal: REJECTED }), { fence: 'none' });
  t.strictSame(await probe({ isAdmitted: false, isAppIsolated: true, refusal: REJECTED }), { fence: 'none' });
  const dialled = { isAdmitted: false, refusal: { ...REJECTED, direction: 'outbound' } } as const;
  t.strictSame(await probe(dialled), { fence: 'none' });
  matches(t, await probe({ ...dialled, isAppIsolated: true }), { reply: 'rebuffs' }, 'unless an isolated app dials it');
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { cluster: 'red', label: hex('red') })]);
  t.strictSame([await probe({ refusal: REJECTED }), peer.received], [{ fence: 'foreign' }, []]);
});

t.test('at observe, a member is probed only if there is a reason to blame a fence', async (t) => {
  const { probe } = await suspect(t, { stage: 'observe' });
  t.strictSame(await probe(), { fence: 'none' });
  t.strictSame(await probe({ isSelectedPod: true }), { fence: 'none', reply: 'answers' });
  const stale = { writer: 'earlier', hasUnknownMembers: false, endsAt: 'accept' } as const;
  matches(t, await probe({ hasLostJoin: true }, stale), { reply: 'answers', unfencedTable: { writer: 'b-2' } });
});

t.test("a rejected member that responds to the ring's label is recognised by that", async (t) => {
  for (const stage of ['accept', 'enforce']) {
    const { peer, probe } = await suspect(t, { stage });
    peer.labels = ['blue'];
    matches(t, await probe({ refusal: REJECTED }), { takesLabel: true }, stage);
    peer.labels = ['red'];
    matches(t, await probe({ refusal: REJECTED }), { reply: 'rebuffs', takesLabel: false }, stage);
  }
});

t.test('a refused connection means no member, and a timeout counts only if other members respond', async (t) => {
  const { pod, fence, probe } = await suspect(t);
  pod.network.members.delete(PEER);
  t.strictSame(await probe(), { fence: 'none', reply: 'absent' });
  pod.network.silent.add(`${PEER}:${GOSSIP_PORT}`);
  t.strictSame(await probe(), { fence: 'none', reply: 'hangs' }, 'there is no other member to compare with');
  pod.app.meet(pod.addPeer('b-3', '10.0.0.3'));
  pod.showAppTable(fence);
  t.equal((await probe()).reply, 'hangs');
  pod.network.silent.add(`10.0.0.3:${GOSSIP_PORT}`);
  t.equal((await probe()).reply, 'absent', 'this pod cannot connect to anyone');
  pod.network.fences.delete('10.0.0.3');
  t.equal((await probe()).reply, 'hangs', 'a member whose fence is down proves nothing');
});

t.test("the peer's fence explains a gap between the stages, and its own rejections", async (t) => {
  const { pod, peer, probe } = await suspect(t);
  peer.labels = ['blue'];
  const causeWith = async (change: Parameters<typeof fenceOfPeer>[1]) => {
    pod.network.fences.set(PEER, [fenceOfPeer('b-2', change)]);
    return (await probe()).reportedCause;
  };
  const cause = { code: 'stages_apart', lower: 'observe', higher: 'enforce' };
  t.strictSame(await causeWith({ stage: 'observe' }), { cause, isApp: false });
  t.strictSame(peer.received, ['ping']);
  t.equal(await causeWith({ stage: 'observe', starting: true }), undefined);
  t.equal(await causeWith({ stage: 'label' }), undefined);
  t.strictSame(peer.received, [], 'a fenced member that nothing rejects is not pinged');
  const refusal = { address: APP_ADDRESS, reason: 'peer_not_admitted', isApp: false } as const;
  matches(t, await causeWith({ refusals: [refusal] }), {
    cause: { code: 'refused', reason: 'peer_not_admitted', address: APP_ADDRESS, isReportedByPeer: true },
    isApp: true,
  });
  matches(t, await causeWith({ refusals: [{ ...refusal, address: '10.0.0.7', isApp: true }] }), { isApp: false });
  t.equal(await causeWith({ refusals: [{ ...refusal, address: '10.0.0.7' }] }), undefined, 'about a third member');
});

t.test('a fenced pod whose gossip bypasses its fence is probed like a member without one', async (t) => {
  const { pod, probe } = await suspect(t);
  pod.network.fences.set(PEER, [fenceOfPeer('b-2')]);
  matches(t, await probe({ refusal: REJECTED }), { fence: 'ours', unfencedTable: { writer: 'b-2' } });
  t.strictSame((await probe({ refusal: { ...REJECTED, reason: 'label_foreign' } })).unfencedTable, undefined);
});

t.test('the second address of an alive member is not a member that is cut off', async (t) => {
  const { pod, fence, probe } = await suspect(t);
  pod.app.meet(pod.addPeer('b-3', '10.0.0.3'));
  pod.showAppTable(fence);
  pod.network.fences.set(PEER, [fenceOfPeer('b-3')]);
  matches(t, await probe({ refusal: REJECTED }), { member: 'b-3', reply: 'absent' });
});

t.test('labelled pings among lasting rejections reveal one of our fences behind a load balancer', async (t) => {
  const { pod, fence, probe } = await suspect(t);
  const nowMs = pod.clock.now();
  const refusal = { ...REJECTED, reason: 'peer_not_admitted', firstMs: nowMs - 20_000, lastMs: nowMs } as const;
  const fenceWith = async (change: Partial<AddressFacts>) =>
    (await probe({ isAdmitted: false, refusal, ...change })).fence;
  t.equal(await fenceWith({}), 'none', 'before any labelled ping');
  const source = { atMs: nowMs, peer: { address: PEER, port: 40_000 }, kind: 'stream' } as const;
  gossipOf(fence).message(frame({ ...source, labelState: 'own', label: Buffer.from('blue') }), ping(''));
  t.equal(await fenceWith({}), 'ours');
  t.equal(await fenceWith({ refusal: { ...refusal, firstMs: nowMs - 1_000 } }), 'none', 'the rejections are new');
  t.equal(await fenceWith({ refusal: { ...refusal, direction: 'outbound' } }), 'none');
  t.equal(await fenceWith({ hasAliveMember: true }), 'none');
  await pod.pass(21_000);
  t.equal(await fenceWith({}), 'none', 'the rejections have stopped');
});

t.test('a fence reports a listed member that it cuts off, until that member gets a fence', async (t) => {
  const { pod, peer, fence } = await suspect(t);
  t.strictSame(fence.adoption.cutOffs(), []);
  await pod.pass(60_000);
  const cause = { code: 'unfenced', endsAt: 'accept' };
  matches(t, fence.adoption.cutOffs(), [{ name: 'b-2', address: PEER, isApp: false, cause }]);
  peer.labels = ['blue'];
  pod.network.fences.set(PEER, [fenceOfPeer('b-2')]);
  pod.app.meet(peer);
  pod.showAppTable(fence);
  await pod.pass(30_000);
  t.strictSame(fence.adoption.cutOffs(), []);
});

t.test("a fence of the ring's name in another installation is foreign, unless its address is listed", async (t) => {
  const pod = new MockPod(t);
  pod.addPeer('b-2', PEER, { installation: 'theirs' });
  for (const [address, installation] of [
    ['10.9.0.1', 'theirs'],
    ['10.9.0.2', 'ours'],
  ] as const)
    pod.network.fences.set(address, [fenceOfPeer('b-9', { installation })]);
  const fence = await pod.startFence({ ...pod.config(), installation: 'ours', needsListing: true });
  const fenceAt = async (address: string) =>
    (await pod.finish(examine(fence, fence.adoption, { address, stage: 'enforce' } as AddressFacts, undefined))).fence;
  t.strictSame(
    [await fenceAt(PEER), await fenceAt('10.9.0.1'), await fenceAt('10.9.0.2')],
    ['ours', 'foreign', 'ours'],
  );
});

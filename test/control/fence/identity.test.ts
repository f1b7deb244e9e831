/** Whom a fence allows, after it has looked up the sender or the destination of a queued frame. */
import t from 'tap';
import type { Fence } from '../../../src/control/fence/fence.ts';
import { NO_LEADER } from '../../../src/control/fence/leader.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import type { UnclearPeer } from '../../../src/proxy/contract.ts';
import { mockCluster } from '../../inputs/discovery/mock-cluster.ts';
import { ADMIN_PORT, hex } from './mock-network.ts';
import { fenceOfPeer, MockPod, pathOf } from './mock-pod.ts';

const PEER = '10.0.0.2';
const OF_POD = { installation: 'ours', podUid: 'uid-b-2', podNamespace: 'default', podName: 'b-2' };

/** Queues a frame, and waits until the fence releases it. */
async function lookUp(pod: MockPod, fence: Fence, peer: Partial<UnclearPeer> = {}): Promise<void> {
  const { released } = pathOf(fence);
  released.length = 0;
  fence.adoption.lookUpPeer({ address: PEER, reached: true, ...peer });
  for (let seconds = 0; seconds < 20 && !released.includes(PEER); seconds++) await pod.pass(1_000);
  if (!released.includes(PEER)) throw new Error('the frame is still queued');
}

/** The real data path records each peer that responds with the ring's label. */
function recordLabels(pod: MockPod, { context }: Fence): void {
  pod.network.onLabelledDatagram = (address) =>
    context.peers.learn(parseAddress(address) as Uint8Array, 'own', context.now());
}

const allows = (fence: Fence): boolean => fence.context.admission().admits(PEER);

t.test('a member that DNS has listed since the last refresh is allowed at its first frame', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence();
  await pod.pass(2_000);
  pod.listed.add(PEER);
  t.equal(allows(fence), false);
  await lookUp(pod, fence);
  t.equal(allows(fence), true);
});

t.test("an unlisted peer is allowed only if it has the ring's label or one of the ring's fences", async (t) => {
  const allowsPeer = async (labels: readonly string[], fenceOf?: string) => {
    const pod = new MockPod(t);
    const fence = await pod.startFence();
    pod.network.addMember('b-2', PEER, labels);
    recordLabels(pod, fence);
    if (fenceOf !== undefined)
      pod.network.fences.set(PEER, [fenceOfPeer('b-2', { cluster: fenceOf, label: hex(fenceOf) })]);
    await lookUp(pod, fence);
    return allows(fence);
  };
  t.equal(await allowsPeer(['blue']), true);
  t.equal(await allowsPeer([''], 'blue'), true);
  t.equal(await allowsPeer(['']), false);
  t.equal(await allowsPeer(['red'], 'red'), false);
});

t.test('a label that another ring shares proves nothing', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence({ ...pod.config(), isLabelShared: true });
  pod.network.addMember('copy-1', PEER, ['blue']);
  recordLabels(pod, fence);
  await lookUp(pod, fence);
  t.equal(allows(fence), false);
});

t.test('the label proves nothing in a ring whose members must be on the allowlist', async (t) => {
  // In listen mode, as for a member on another port, the fence itself reads the label of a response.
  const app = { address: '127.0.0.1:7947', transport: 'native', sends: 'own', takes: 'own' };
  const allowsPeer = async (needsListing: boolean) => {
    const pod = new MockPod(t);
    const config = pod.config({ transparent: undefined, listen: '0.0.0.0:7946', app });
    const fence = await pod.startFence({ ...config, needsListing });
    pod.network.addMember('copy-1', PEER, ['blue']);
    await lookUp(pod, fence);
    return allows(fence);
  };
  t.strictSame([await allowsPeer(false), await allowsPeer(true)], [true, false]);
});

t.test('the fence of a deleted pod does not get its address allowed', async (t) => {
  const believes = async (source: 'admin API' | 'roster', isDeleted: boolean) => {
    const pod = new MockPod(t);
    const cluster = mockCluster(pod.clock);
    cluster.put('b-2', []);
    if (isDeleted) cluster.delete('b-2');
    const fences = [fenceOfPeer('b-2', OF_POD)];
    if (source === 'admin API') pod.network.fences.set(PEER, fences);
    else
      pod.leader.fencesAt = (address) =>
        address === PEER ? { outcome: 'fences', fences } : NO_LEADER.fencesAt(address);
    const config = { ...pod.config(), installation: 'ours', needsListing: true };
    const fence = await pod.startFence(config, { podRecords: cluster.records });
    const isOurs = await pod.finish(fence.adoption.identity.probeOwnership(PEER));
    await lookUp(pod, fence);
    return { isAllowed: allows(fence), isOurs };
  };
  for (const source of ['admin API', 'roster'] as const) {
    t.strictSame(await believes(source, false), { isAllowed: true, isOurs: true }, `${source}, running`);
    t.strictSame(await believes(source, true), { isAllowed: false, isOurs: false }, `${source}, deleted`);
  }
});

t.test("before the app's frame goes to an address, the fence checks that its member is still there", async (t) => {
  const hasNewOwner = async (nameNow: string, stage = 'accept') => {
    const pod = new MockPod(t);
    const fence = await pod.startFence(pod.config({ stage }));
    pod.app.meet(pod.network.addMember('b-2', PEER, ['']));
    pod.showAppTable(fence);
    pod.network.addMember(nameNow, PEER, ['']);
    await lookUp(pod, fence, { reached: true, mayHaveLeft: true });
    return fence.context.admission().hasNewOwner(PEER);
  };
  t.equal(await hasNewOwner('b-2'), false);
  t.equal(await hasNewOwner('red-1'), true);
  t.equal(await hasNewOwner('red-1', 'observe'), false, 'observe changes nothing');
});

t.test("a fence that has seen no gossip yet reads the app's table to find the expected member", async (t) => {
  const pod = new MockPod(t);
  const config = pod.config({ stage: 'accept' });
  const fence = await pod.startFence(config, { foundRunning: true });
  pod.app.meet(pod.network.addMember('b-2', PEER, ['']));
  pod.network.addMember('red-1', PEER, ['']);
  await lookUp(pod, fence, { reached: true, mayHaveLeft: true });
  t.equal(fence.context.admission().hasNewOwner(PEER), true);
});

t.test('frames stay queued until the last lookup of their address has ended', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence();
  pod.network.silent.add(PEER);
  fence.adoption.lookUpPeer({ address: PEER, reached: true });
  fence.adoption.lookUpPeer({ address: PEER, reached: true, mayHaveLeft: true });
  await pod.pass(250);
  t.strictSame(pathOf(fence).released, []);
  await pod.pass(15_000);
  t.strictSame(pathOf(fence).released, [PEER]);
});

t.test('without an admin port, no fence is queried', async (t) => {
  const pod = new MockPod(t);
  pod.addPeer('b-3', '10.0.0.3');
  const fence = await pod.startFence(pod.config(), { adminPort: 0 });
  await lookUp(pod, fence);
  await pod.pass(15_000);
  t.strictSame(
    pod.network.contacted.filter((to) => to.endsWith(':0') || to.endsWith(`:${ADMIN_PORT}`)),
    [],
  );
});

t.test('a fence that has stopped has no timers left, and contacts nobody', async (t) => {
  const pod = new MockPod(t);
  pod.app.meet(pod.addPeer('b-3', '10.0.0.3'));
  const fence = await pod.startFence(pod.config({ stage: 'auto' }), { podRecords: mockCluster(pod.clock).records });
  pod.showAppTable(fence);
  await pod.pass(15_000);
  t.not(pod.network.contacted.length, 0);
  await fence.stop();
  t.equal(pathOf(fence).state, 'stopped');
  pod.network.contacted.length = 0;
  t.equal(await pod.finish(fence.adoption.identity.probeOwnership('10.0.0.3')), false);
  t.equal(pod.clock.planned(), 0);
  t.strictSame(pod.network.contacted, []);
});

t.test("a fence that has stopped leaves no ping socket, which would keep the pod's namespace alive", async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence();
  pod.network.addMember('b-2', PEER, ['blue']);
  await lookUp(pod, fence);
  t.not(pod.network.openDatagramSockets.size, 0);
  await fence.stop();
  t.equal(pod.network.openDatagramSockets.size, 0);
});

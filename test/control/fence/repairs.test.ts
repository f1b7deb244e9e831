/** A fence reconnects its app with members of its own ring, and with nobody else. */
import t, { type Test } from 'tap';
import { NO_LEADER } from '../../../src/control/fence/leader.ts';
import { row } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { hex } from './mock-network.ts';
import { fenceOfPeer, gossipOf, MockPod } from './mock-pod.ts';

const PEER = '10.0.0.2';

/** The app and `b-2` are both listed, and do not know each other. */
async function splitRing(t: Test, settings: object = {}) {
  const pod = new MockPod(t);
  const peer = pod.addPeer('b-2', PEER);
  const fence = await pod.startFence(pod.config(settings));
  pod.showAppTable(fence);
  return {
    pod,
    peer,
    fence,
    rejoin: () => pod.finish(fence.adoption.rejoin()),
    tables: () => [pod.app.names(), peer.names()],
    noteFailedJoin: () => gossipOf(fence).openJoins.renew(PEER, pod.clock.now(), 'native'),
  };
}

const APART = [['app'], ['b-2']];
const JOINED = [
  ['app', 'b-2'],
  ['app', 'b-2'],
];

t.test('a rejoin connects the halves of a split ring, and logs the result', async (t) => {
  const { pod, rejoin, tables } = await splitRing(t);
  t.strictSame(await rejoin(), [{ name: 'b-2', address: PEER, outcome: 'joined', why: undefined }]);
  t.strictSame(tables(), JOINED);
  t.strictSame(pod.lines.slice(-1), [`warn rejoin of b-2 ${PEER}: joined`]);
  t.strictSame(await rejoin(), [], 'nobody is missing now');
});

t.test('a rejoin is refused if the fences are more than one stage apart', async (t) => {
  const { pod, rejoin, tables } = await splitRing(t);
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { stage: 'accept' })]);
  matches(t, await rejoin(), [{ outcome: 'refused', why: /is at accept and the local fence is at enforce/ }]);
  t.strictSame(tables(), APART);
  matches(t, pod.lines.at(-1), /^warn rejoin of b-2 .*: refused: that member's fence is at accept/);
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { stage: 'label' })]);
  matches(t, await rejoin(), [{ outcome: 'joined' }]);
});

t.test('the stage of a fence that is still starting is no obstacle', async (t) => {
  const { pod, rejoin } = await splitRing(t);
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { stage: 'observe', starting: true })]);
  matches(t, await rejoin(), [{ outcome: 'joined' }]);
});

t.test('a listed address is not enough for a rejoin: its member must prove that it is ours', async (t) => {
  const { pod, peer, rejoin, tables } = await splitRing(t, { stage: 'accept' });
  peer.labels = [''];
  pod.network.fences.delete(PEER);
  matches(t, await rejoin(), [{ outcome: 'refused' }]);
  pod.leader.fencesAt = () => ({ outcome: 'fences', fences: [fenceOfPeer('earlier-pod', { stage: 'accept' })] });
  matches(t, await rejoin(), [{ outcome: 'refused' }], 'the fence of another member proves nothing');
  t.strictSame(tables(), APART);
  pod.leader.fencesAt = (address) =>
    address === PEER
      ? { outcome: 'fences', fences: [fenceOfPeer('b-2', { stage: 'accept' })] }
      : NO_LEADER.fencesAt(address);
  matches(t, await rejoin(), [{ outcome: 'joined' }]);
});

t.test('a rejoin does not bring in a member that is not on the allowlist', async (t) => {
  const { pod, peer, rejoin } = await splitRing(t);
  peer.meet(pod.network.addMember('red-1', '10.9.0.1', ['blue']));
  matches(t, await rejoin(), [{ outcome: 'refused', why: /red-1/ }]);
  t.strictSame(pod.app.names(), ['app']);
});

t.test('a rejoin says why it cannot be tried', async (t) => {
  const refusalWith = async (settings: object, isDnsUp = true) => {
    const pod = new MockPod(t);
    pod.isDnsUp = isDnsUp;
    pod.addPeer('b-2', PEER);
    return (await pod.startFence(pod.config(settings))).adoption.rejoin();
  };
  matches(t, await refusalWith({ admit: { cidrs: ['10.0.0.0/8'] } }), /no list of expected members/);
  matches(t, await refusalWith({}, false), /still waiting for the list/);
  matches(t, await refusalWith({ app: {} }), /has not seen any gossip from its app/);
  const listen = { transparent: undefined, listen: '10.0.0.100:7946', app: { address: '10.0.0.100:7947' } };
  matches(t, await refusalWith({ ...listen, stage: 'accept' }), /requires transparent mode/);
});

t.test('a fence that has stopped sends nothing for a rejoin', async (t) => {
  const { pod, fence, rejoin } = await splitRing(t);
  await fence.stop();
  pod.network.contacted.length = 0;
  matches(t, await rejoin(), /did not respond/);
  t.strictSame(pod.network.contacted, []);
});

t.test('a failed join with a listed member of the ring is retried once', async (t) => {
  const { pod, fence, tables, noteFailedJoin } = await splitRing(t);
  noteFailedJoin();
  await pod.pass(10_000);
  t.strictSame(tables(), JOINED);
  t.strictSame(gossipOf(fence).openJoins.all(pod.clock.now()), []);
  t.equal(pod.lines.filter((line) => line.startsWith(`info retried a join with b-2 ${PEER}`)).length, 1);
});

t.test('a failed join is not retried at observe, or after the fence has stopped', async (t) => {
  const observing = await splitRing(t, { stage: 'observe' });
  observing.peer.labels = ['', 'blue'];
  const stopped = await splitRing(t);
  await stopped.fence.stop();
  for (const { pod, tables, noteFailedJoin } of [observing, stopped]) {
    noteFailedJoin();
    await pod.pass(6_000);
    t.strictSame(tables(), APART);
  }
});

t.test('a failed join is not retried with a member of another ring at a listed address', async (t) => {
  const { pod, peer, tables, noteFailedJoin } = await splitRing(t, { stage: 'accept' });
  peer.labels = [''];
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { cluster: 'red', label: hex('red'), stage: 'observe' })]);
  noteFailedJoin();
  await pod.pass(10_000);
  t.strictSame(tables(), APART);
});

t.test('a vetoed join is reported, and retried when the foreign member is gone', async (t) => {
  const { pod, peer, fence, tables, noteFailedJoin } = await splitRing(t);
  peer.meet(pod.network.addMember('red-1', '10.9.0.1', ['']));
  noteFailedJoin();
  await pod.pass(6_000);
  matches(t, fence.adoption.vetoedJoins(), [{ address: PEER, veto: { code: 'not_admitted', name: 'red-1' } }]);
  t.strictSame(pod.app.names(), ['app']);
  peer.rows.pop();
  await pod.pass(20_000);
  t.strictSame([tables(), fence.adoption.vetoedJoins()], [JOINED, []]);
});

/** As `splitRing`, but the app has had `b-2` as a member, and now lists it in the given state. */
async function partitionedRing(t: Test, state: 'dead' | 'left', settings: object = {}) {
  const pod = new MockPod(t);
  const peer = pod.addPeer('b-2', PEER, settings);
  pod.app.rows.push(row('b-2', state, PEER));
  const fence = await pod.startFence(pod.config(settings));
  pod.showAppTable(fence);
  return { pod, peer, fence };
}

t.test('a running member that was declared dead is reconnected, once it counts as split off', async (t) => {
  const { pod, peer } = await partitionedRing(t, 'dead');
  await pod.pass(14_000);
  t.strictSame(peer.names(), ['b-2'], 'memberlist may still recover by itself');
  await pod.pass(16_000);
  t.strictSame(peer.names(), ['app', 'b-2']);
});

t.test('no member is reconnected at observe, after it has left, or if the app never had it', async (t) => {
  const observing = await partitionedRing(t, 'dead', { stage: 'observe' });
  observing.peer.labels = ['', 'blue'];
  for (const { pod, peer } of [observing, await partitionedRing(t, 'left'), await splitRing(t)]) {
    await pod.pass(40_000);
    t.strictSame(peer.names(), ['b-2']);
  }
});

t.test("another ring's member with the name and address of a dead member is not reconnected", async (t) => {
  const { pod, peer } = await partitionedRing(t, 'dead', { stage: 'accept' });
  peer.labels = [''];
  pod.network.fences.delete(PEER);
  await pod.pass(40_000);
  t.strictSame(peer.names(), ['b-2']);
});

t.test('a member that has met another ring during a partition stays reported as split off', async (t) => {
  const { pod, peer, fence } = await partitionedRing(t, 'dead');
  peer.meet(pod.network.addMember('red-1', '10.9.0.1', ['']));
  await pod.pass(40_000);
  t.strictSame([peer.names(), fence.adoption.vetoedJoins()], [['b-2', 'red-1'], []]);
  matches(t, fence.adoption.missing(), [{ address: PEER, isApart: true }]);
});

t.test('a survivor that has met a member at an allowed but unlisted address is not reconnected', async (t) => {
  const admit = { dns: ['ring.test'], cidrs: ['10.0.0.0/8'] };
  const { pod, peer } = await partitionedRing(t, 'dead', { admit });
  peer.meet(pod.network.addMember('red-1', '10.9.0.1', ['']));
  await pod.pass(40_000);
  t.strictSame(peer.names(), ['b-2', 'red-1']);
  peer.rows.pop();
  await pod.pass(60_000);
  t.strictSame(peer.names(), ['app', 'b-2']);
});

t.test('a fence retries the failed joins of the fence that it replaces', async (t) => {
  const pod = new MockPod(t);
  pod.addPeer('b-2', PEER);
  const openJoins = [{ address: PEER, atMs: pod.clock.now(), transport: 'native' as const }];
  await pod.startFence(pod.config(), { starts: new Map([['blue', { openJoins }]]) });
  await pod.pass(6_000);
  t.strictSame(pod.app.names(), ['app', 'b-2']);
});

t.test('a member that a higher stage has cut off is brought back, even at observe', async (t) => {
  const { pod, peer, fence, tables } = await splitRing(t);
  peer.labels = [''];
  pod.network.fences.delete(PEER);
  gossipOf(fence).openJoins.renew(PEER, pod.clock.now(), 'native');
  await pod.pass(60_000);
  matches(t, fence.adoption.cutOffs(), [{ name: 'b-2', cause: { code: 'unfenced' } }]);
  t.strictSame(tables(), APART);
  await pod.finish(fence.adoption.machine.request({ stage: 'observe', force: true, origin: 'api', by: 'a user' }));
  await pod.pass(30_000);
  t.strictSame(tables(), JOINED);
});

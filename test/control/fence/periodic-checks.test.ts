/** What a running fence notices, logs and repairs by itself as time passes. */
import t from 'tap';
import type { StateFile } from '../../../src/control/adoption/state-file.ts';
import { NO_RING, type RingMemory } from '../../../src/control/adoption/state-format.ts';
import type { Fence } from '../../../src/control/fence/fence.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import { PodDirectory } from '../../../src/core/gossip/merge/pod-directory.ts';
import { createPodLists } from '../../../src/inputs/discovery/pod-lists.ts';
import { row } from '../../core/gossip/frames.ts';
import { pushPull } from '../../core/gossip/joins.ts';
import { mockCluster } from '../../inputs/discovery/mock-cluster.ts';
import { including, matches } from '../../matches.ts';
import { podOf, tempoPod } from '../../modes/gateway/pods.ts';
import { APP_ADDRESS, bytesOf, GOSSIP_PORT } from './mock-network.ts';
import { fenceOfPeer, gossipOf, MockPod, pathOf } from './mock-pod.ts';

const PEER = '10.0.0.2';
const FOREIGN = '10.9.0.1';

function stateFileWith(stored: { ring: RingMemory }): StateFile {
  const stateFile: Partial<StateFile> = {
    stageOf: () => undefined,
    manualStepOf: () => undefined,
    basisOf: () => undefined,
    ringOf: () => stored.ring,
    save: async () => {},
    saveRing: async (_name, _label, ring) => void Object.assign(stored, { ring }),
  };
  return stateFile as StateFile;
}

/** The pod `red-0` of the ring `red` runs at FOREIGN. */
function podsOfOtherRing(): PodDirectory {
  const pods = new PodDirectory();
  const addresses = [{ address: FOREIGN, isPrevious: false, sinceMs: 0 }];
  const other = { namespace: 'other', name: 'red-0', rings: ['red'], isSelected: true, services: [], addresses };
  pods.apply({ changed: [{ ...other, listing: 'placed' }], forgotten: [] });
  return pods;
}

t.test('auto advances a ring whose members are all fenced, and logs each change', async (t) => {
  const pod = new MockPod(t);
  pod.app.meet(pod.addPeer('b-2', PEER, { stage: 'accept' }));
  const fence = await pod.startFence(pod.config({ stage: 'auto', limits: { settle: '5s' } }));
  await pod.finish(fence.adoption.machine.begin('accept', 'peers', 'a peer'));
  pod.showAppTable(fence);
  await pod.pass(30_000);
  t.equal(fence.adoption.machine.stage(), 'label');
  matches(t, pod.lines, including(/^info auto is waiting to enter label/));
  matches(t, pod.lines, including(/^warn stage advanced from accept to label by auto/));
});

t.test("an app that seemed to have no peers takes its ring's stage once it dials a member", async (t) => {
  const pod = new MockPod(t);
  const admit = { dns: ['ring.test'], cidrs: ['10.0.0.0/24'] };
  const fence = await pod.startFence(
    pod.config({ stage: 'auto', admit, limits: { settle: '5s' }, memory: { window: '30s' } }),
  );
  const { machine } = fence.adoption;
  for (let seconds = 0; seconds < 180 && !machine.advancedAsSingleMember(); seconds += 5) await pod.pass(5_000);
  t.ok(machine.advancedAsSingleMember());
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { stage: 'enforce' })]);
  fence.context.peers.sent(bytesOf(PEER), GOSSIP_PORT, pod.clock.now());
  await pod.pass(6_000);
  t.strictSame([machine.stage(), machine.origin()], ['enforce', 'peers']);
});

t.test("an idle pod's fence follows its ring, and logs when the app becomes idle or active", async (t) => {
  const pod = new MockPod(t);
  pod.preparePath = (path) => Object.assign(path, { isAppListening: false });
  pod.addPeer('b-2', PEER, { stage: 'label' });
  const fence = await pod.startFence(pod.config({ stage: undefined }));
  await pod.pass(45_000);
  t.strictSame([fence.adoption.machine.stage(), fence.adoption.unusedPort.isIdle()], ['label', true]);
  pathOf(fence).isAppListening = true;
  await pod.pass(30_000);
  t.notOk(fence.adoption.unusedPort.isIdle());
  matches(
    t,
    pod.lines.filter((line) => line.startsWith('info the app')),
    [/counts as idle/, /no longer idle/],
  );
});

t.test('a ready app that hears from no listed peer is isolated', async (t) => {
  for (const [hasPeer, isReady, isIsolated] of [
    [true, true, true],
    [false, true, false],
    [true, false, false],
  ]) {
    const pod = new MockPod(t);
    if (hasPeer) pod.listed.add(PEER);
    const fence = await pod.startFence(pod.config({ stage: 'observe' }));
    pathOf(fence).notReady = async () => ({ path: [], app: isReady ? [] : ['the app is down'] });
    await pod.clock.pass(100_000);
    t.equal(fence.adoption.loneApp.isIsolated(), isIsolated, `a peer: ${hasPeer}, ready: ${isReady}`);
  }
});

t.test('silence while the kernel fallback forwards the gossip does not show that the app is isolated', async (t) => {
  const pod = new MockPod(t);
  pod.listed.add(PEER);
  const fence = await pod.startFence(pod.config({ stage: 'observe' }));
  const endMs = pod.clock.now() + 100_000;
  const absences = () => ({ count: 1, endMs: Math.min(endMs, pod.clock.now()), ms: 100_000, passed: 100, dropped: 0 });
  Object.assign(pathOf(fence), { absences });
  await pod.clock.pass(160_000);
  t.notOk(fence.adoption.loneApp.isIsolated());
  await pod.clock.pass(20_000);
  t.ok(fence.adoption.loneApp.isIsolated(), 'the silence has continued since');
});

t.test('a listed member that responds but is not in the ring is reported as split off', async (t) => {
  const pod = new MockPod(t);
  pod.listed.add(PEER);
  pod.network.addMember('b-2', PEER, ['blue']);
  const fence = await pod.startFence();
  t.strictSame(fence.adoption.missing(), [], "the app's table is not known yet");
  pod.showAppTable(fence);
  await pod.pass(24_000);
  matches(t, fence.adoption.missing(), [{ address: PEER, isApart: true }]);
});

t.test('a member that stops sending the label, and a destination that has left DNS, are logged', async (t) => {
  const pod = new MockPod(t);
  pod.app.meet(pod.addPeer('b-2', PEER));
  const fence = await pod.startFence(pod.config({ stage: 'label' }));
  const { peers } = fence.context;
  pod.showAppTable(fence);
  peers.learn(bytesOf(PEER), 'own', pod.clock.now());
  await pod.pass(3_000);
  pod.listed.delete(PEER);
  pod.network.members.delete(PEER);
  for (let seconds = 0; seconds < 45; seconds += 3) {
    peers.learn(bytesOf(PEER), 'none', pod.clock.now());
    peers.unlabelled(bytesOf(PEER), pod.clock.now());
    peers.sent(bytesOf(PEER), GOSSIP_PORT, pod.clock.now());
    await pod.pass(3_000);
  }
  matches(t, pod.lines, including(/^warn LABEL LOST/));
  matches(t, pod.lines, including(/^info STALE DESTINATION/));
  t.ok(fence.adoption.evidence.lastLabelLossMs() > 0);
});

t.test("addresses without DSCP marks are reported, except the app's own", async (t) => {
  const pod = new MockPod(t);
  pod.preparePath = (path) => Object.assign(path, { unmarked: () => [APP_ADDRESS, PEER] });
  const fence = await pod.startFence();
  t.strictSame(fence.adoption.evidence.situation().marks?.unmarked, new Set([PEER]));
});

t.test('proofs of the label and shared addresses survive a restart, for one memory window', async (t) => {
  const pod = new MockPod(t);
  const atMs = pod.clock.now() - 1_000;
  const addresses = [
    { address: PEER, atMs, ownMs: atMs, sharedMs: 0, members: [] },
    { address: FOREIGN, atMs, ownMs: 0, sharedMs: atMs, members: [] },
  ];
  const stateFile = stateFileWith({ ring: { ...NO_RING, addresses } });
  const { context } = await pod.startFence(pod.config({ memory: { window: '30s' } }), { stateFile });
  const proven = [PEER, FOREIGN].filter((address) => context.peers.recall(bytesOf(address), context.now()).proven);
  const shared = () => [PEER, FOREIGN].filter(context.admission().shared);
  t.strictSame([proven, shared()], [[PEER], [FOREIGN]]);
  await pod.clock.pass(30_000);
  t.strictSame(shared(), []);
});

t.test('a member is stored with the time of its last label', async (t) => {
  const pod = new MockPod(t);
  pod.app.meet(pod.addPeer('b-2', PEER));
  const stored = { ring: NO_RING };
  const fence = await pod.startFence(pod.config({ stage: 'observe' }), { stateFile: stateFileWith(stored) });
  const ownMs = pod.clock.now();
  fence.context.peers.learn(bytesOf(PEER), 'own', ownMs);
  pod.showAppTable(fence);
  await pod.pass(15_000);
  matches(t, stored.ring.addresses, [{ address: PEER, ownMs, sharedMs: 0 }]);
});

t.test("a gateway strips a member that proves to be another ring's pod, but not at observe", async (t) => {
  for (const [stage, isAtAddress, isStripped] of [
    ['accept', true, true],
    ['accept', false, false],
    ['observe', true, false],
  ] as const) {
    const pod = new MockPod(t);
    const pods = podsOfOtherRing();
    const foreign = pod.network.addMember('01J', FOREIGN, ['']);
    pod.app.meet(foreign);
    const fence = await pod.startFence(pod.config({ stage }), { pods, podHasAddress: async () => isAtAddress });
    let updates = 0;
    pathOf(fence).payloadRulesChanged = () => void updates++;
    pod.showAppTable(fence);
    await pod.pass(9_000);
    const gossip = gossipOf(fence);
    t.equal(
      gossip.isOtherPod({ name: '01J', address: FOREIGN, port: GOSSIP_PORT }, pod.clock.now()),
      isStripped,
      stage,
    );
    if (!isStripped) continue;
    matches(t, gossip.lastMet, { name: '01J' });
    t.ok(updates > 0, 'the data path gets the new rules');
  }
});

t.test('merge warnings reach the log after their grace period', async (t) => {
  const pod = new MockPod(t);
  const warned = new Set<string>();
  const findings: typeof pod.env.sink.findings = (_fence, { warnings }, nowMs) => {
    for (const { name } of warnings(nowMs)) warned.add(name);
  };
  const config = pod.config({ stage: 'observe', admit: { cidrs: ['10.0.0.0/24'] } });
  const fence = await pod.startFence(config, { sink: { ...pod.env.sink, findings } });
  pod.app.rows.push(row('b-2', 'alive', PEER), row('red-1', 'alive', FOREIGN));
  for (let passedMs = 0; passedMs <= config.graceMs + 10_000; passedMs += 10_000) {
    pod.showAppTable(fence);
    await pod.clock.pass(10_000);
  }
  t.strictSame([...warned], ['red-1']);
});

t.test('an app that ignores a join is probed for its label', async (t) => {
  const pod = new MockPod(t);
  pod.app.labels = ['blue'];
  pod.leader.appLabelsAt = () => [Buffer.from('blue')];
  const fence = await pod.startFence();
  pushPull(gossipOf(fence), PEER, [row('b-2', 'alive', PEER)], { labelState: 'own', atMs: pod.clock.now() });
  await pod.pass(6_000);
  t.equal(fence.labelModes.sends, 'own');
});

t.test('without the API server, a gateway asks the fences of unlisted peers for their pods', async (t) => {
  const foundWhile = async (problem: string | undefined) => {
    const pod = new MockPod(t);
    const cluster = mockCluster(pod.clock);
    cluster.put('b-2', ['10.0.0.50']);
    const podLists = createPodLists(pod.clock);
    podLists.take(new Map([['blue', [{ pod: { ...podOf(tempoPod()), addresses: [APP_ADDRESS] }, rings: [] }]]]));
    podLists.setProblem(problem);
    Object.assign(pod, { rings: new Rings<Fence>({ clock: pod.clock, pods: podLists }) });
    pod.network.fences.set(PEER, [fenceOfPeer('b-2', { podUid: 'uid-b-2' })]);
    const found = new Set<string>();
    const config = { ...pod.config(), sources: [{ kind: 'pods', name: 'blue' }] } as const;
    const fence = await pod.startFence(config, {
      podRecords: cluster.records,
      onPodFound: (uid, at) => found.add(`${uid} ${at}`),
    });
    gossipOf(fence).openJoins.renew(PEER, pod.clock.now(), 'native');
    await pod.pass(6_000);
    return [...found];
  };
  t.strictSame([await foundWhile('the API server is down'), await foundWhile(undefined)], [[`uid-b-2 ${PEER}`], []]);
});

t.test("a peer's response with the label is recorded as its proof", async (t) => {
  const pod = new MockPod(t);
  const peer = pod.addPeer('b-2', PEER, { stage: 'accept' });
  const fence = await pod.startFence(
    pod.config({ stage: 'accept', transparent: { port: 7000, peerPorts: [GOSSIP_PORT] } }),
  );
  pod.app.meet(peer);
  pod.showAppTable(fence);
  await pod.pass(24_000);
  t.ok(fence.context.peers.recall(bytesOf(PEER), pod.clock.now()).proven);
});

t.test("a gateway marks another ring's member as left in the app, once it has been seen in gossip", async (t) => {
  const pod = new MockPod(t);
  const pods = podsOfOtherRing();
  pod.app.rows.push(row('red-0', 'alive', FOREIGN));
  const fence = await pod.startFence(pod.config({ stage: 'accept' }), { pods });
  pushPull(gossipOf(fence), PEER, pod.app.rows, { direction: 'outbound', atMs: pod.clock.now() });
  await pod.pass(30_000);
  matches(t, pod.lines, including(/^warn the app listed members of another ring, .*: red-0$/));
});

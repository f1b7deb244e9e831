/** What a gateway takes from the leader: the list of each ring's fences, and the stage changes. */
import t, { type Test } from 'tap';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import type { LocalPod } from '../../../src/modes/gateway/guard/pod-reconciler.ts';
import { Follower, ROSTER_TTL_MS } from '../../../src/modes/leader/follower.ts';
import { type NodeReport, type ReportRequest, reportSchema } from '../../../src/modes/leader/messages.ts';
import { FORMER_NODE_KEPT_MS } from '../../../src/modes/leader/stage/former-nodes.ts';
import type { RingStatus } from '../../../src/modes/leader/status/status.ts';
import { wish } from '../../control/adoption/stages.ts';
import { bytesOf, hex } from '../../control/fence/mock-network.ts';
import { gossipOf, MockPod } from '../../control/fence/mock-pod.ts';
import { foreignFrame, row } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../../report/admin/gateway-state.ts';
import { podOf, tempoPod } from '../gateway/pods.ts';

const PEER = '10.0.0.2';
const FENCE = { addresses: [PEER], label: hex('blue'), member: 'b-2', stage: 'accept' as const, starting: false };
const DNS_REFRESH_MS = 30_000;
const GATEWAYS = [{ node: 'n2', address: '192.0.2.2' }];
const ROSTER = { ring: 'blue', digest: 'one', roster: { fences: [FENCE], gateways: GATEWAYS } };

async function follow(t: Test, config: Partial<FenceConfig> = {}, env: Partial<FenceEnv> = {}) {
  const pod = new MockPod(t);
  const fence = await pod.startFence({ ...pod.config({ stage: 'accept' }), ...config }, env);
  const cluster = {
    hasLeader: true,
    isNew: false,
    status: undefined as Partial<RingStatus> | undefined,
    pods: [] as LocalPod[],
    queried: [] as string[],
  };
  const follower = new Follower({
    clock: pod.clock,
    node: 'n1',
    notReady: () => [],
    rings: () => pod.rings.list(),
    emptyRings: () => pod.rings.listEmpty(),
    gateway: () => gatewayState({}),
    localPods: () => cluster.pods,
    isPlacedHere: async ({ address }) => address === PEER,
    async queryGateway(address) {
      cluster.queried.push(address);
      return 'nobody responds';
    },
    statusOf: () => cluster.status as RingStatus | undefined,
    hasLeader: () => cluster.hasLeader,
    isNew: () => cluster.isNew,
  });
  const ask = async (request: Partial<ReportRequest>): Promise<NodeReport> => {
    const { body } = await follower.handleReportRequest(
      JSON.stringify({ nonce: 'n', rosters: [], ...request }),
      'token',
    );
    return reportSchema.parse(JSON.parse(body));
  };
  const report = async () => (await ask({})).rings[0];
  return { pod, fence, cluster, follower, ask, report, leader: follower.leaderOf('blue') };
}

t.test("a ring's list of fences expires unless the leader confirms that same list", async (t) => {
  const { pod, ask, leader } = await follow(t);
  t.equal((await ask({ rosters: [ROSTER] })).rings[0]?.roster, 'one');
  t.strictSame(
    [leader.fencesAt(PEER), leader.fencesAt('10.0.0.3')],
    [{ outcome: 'fences', fences: [FENCE] }, undefined],
  );
  const firstMs = pod.clock.now();
  await pod.clock.pass(ROSTER_TTL_MS);
  await ask({ rosters: [{ ring: 'blue', digest: 'one' }] });
  t.equal(leader.gatheredMs(), firstMs, 'the leader sends what it collected in its previous round');
  await pod.clock.pass(ROSTER_TTL_MS);
  await ask({ rosters: [] });
  await ask({ rosters: [{ ring: 'blue', digest: 'another' }] });
  t.not(leader.fencesAt(PEER), undefined);
  await pod.clock.pass(1);
  t.equal(leader.fencesAt(PEER), undefined);
  t.strictSame(leader.gateways(), GATEWAYS, 'the gateways stay known, for emergency commands');
});

t.test("the list suggests the labels of a peer's app, and of the joins that the peer has rejected", async (t) => {
  const { ask, leader } = await follow(t);
  const fences = [{ ...FENCE, appLabel: hex('theirs'), refusedLabels: [hex('ours')] }, FENCE];
  await ask({ rosters: [{ ...ROSTER, roster: { fences, gateways: [] } }] });
  t.strictSame(leader.appLabelsAt(PEER).map(String), ['theirs', 'ours']);
});

t.test('the GossipRing controls a stage only while there is a leader, unless it records a manual change', async (t) => {
  const { cluster, leader } = await follow(t);
  const controls = () => [leader.controlsStage(), leader.controlsStage('label'), leader.controlsStage('accept')];
  t.strictSame(controls(), [false, false, false]);
  cluster.status = { goal: 'label', stages: ['observe', 'accept'] };
  t.strictSame(controls(), [true, true, false], "a pod's own stage counts unless it is the ring's target");
  t.strictSame(
    [leader.stages(), leader.targetStage(), leader.lastKnownStage()],
    [['observe', 'accept'], 'label', 'observe'],
  );
  cluster.hasLeader = false;
  t.strictSame(controls(), [false, false, false]);
  t.strictSame([leader.stages(), leader.targetStage(), leader.lastKnownStage()], [[], undefined, 'observe']);
  cluster.status = { raisedTo: 'label' };
  t.strictSame(controls(), [true, false, false]);
  cluster.status = { heldAt: 'observe' };
  t.strictSame(controls(), [true, true, true]);
});

t.test("a --fleet command is reported for a limited time after the ring's last fence has gone", async (t) => {
  const { pod, fence, ask } = await follow(t);
  const request = { ...wish('observe'), force: true, fleet: { sequence: 1, atMs: 1 } };
  await pod.rings.of(fence.config).requestStage(request);
  pod.rings.remove(fence);
  matches(t, (await ask({})).manualSteps, [{ ring: 'blue', kind: 'down', stage: 'observe' }]);
  await pod.clock.pass(FORMER_NODE_KEPT_MS);
  t.strictSame((await ask({})).manualSteps, []);
});

t.test('a gateway answers for its pods, and rejects a request that it cannot parse', async (t) => {
  const { follower, ask } = await follow(t);
  const pod = { namespace: 'default', name: 'b-2', address: PEER };
  matches(t, await ask({ pod }), { hasPod: true, rings: [] });
  matches(t, await ask({ pod: { ...pod, address: '10.0.0.3' } }), { hasPod: false });
  t.equal(follower.lastRequestMs(), 0, 'such a question does not come from the leader');
  t.equal((await follower.handleReportRequest('{', 'token')).status, 400);
  t.equal((await follower.handlePodRequest('{}', 'token')).status, 400);
  matches(t, await ask({ isForMember: true }), { node: '', rings: [] }, 'a request that a tenant has captured');
  const { body } = await follower.handlePodRequest('{"nonce":"n","rosters":[]}', 'token');
  matches(t, JSON.parse(body), { node: '', rings: [] }, "the leader cannot take it for a node's report");
});

t.test("a fence takes the leader's step, unless that passes its own stage", async (t) => {
  const up = { step: { from: 'accept', to: 'label' } } as const;
  const down = { step: { from: 'accept', to: 'observe' } } as const;
  const missed = { manualStep: { kind: 'down', stage: 'observe', sequence: 1, atMs: 1 } } as const;
  for (const [status, ownStage, expected] of [
    [{}, undefined, 'accept'],
    [missed, undefined, 'observe'],
    [down, undefined, 'observe'],
    [down, 'accept', 'accept'],
    [up, 'accept', 'accept'],
  ] as const) {
    const { pod, fence, cluster, follower } = await follow(t, ownStage && { ownStage });
    pod.showAppTable(fence);
    cluster.status = status;
    follower.applySteps();
    await pod.pass(250);
    t.equal(fence.adoption.machine.stage(), expected, `${JSON.stringify(status)} at ${ownStage}`);
  }
});

t.test('a gateway that has not heard from the leader asks its peers for commands every three seconds', async (t) => {
  const { pod, cluster, follower, ask } = await follow(t);
  cluster.pods = [{ pod: { ...podOf(tempoPod()), addresses: [...pod.listed] }, plan: { fences: [] } } as never];
  pod.listed.add(PEER);
  await pod.pass(DNS_REFRESH_MS);
  await ask({ rosters: [ROSTER] });
  for (let seconds = 0; seconds < 15; seconds++) {
    follower.applySteps();
    await pod.clock.pass(1_000);
  }
  t.strictSame(cluster.queried, [PEER, PEER]);
});

t.test('a report says which pods wait for a fence, and in which rings no pod gossips', async (t) => {
  const { fence, cluster, ask } = await follow(t);
  const localPod = (
    name: string,
    ring: string,
    change: Partial<LocalPod>,
    fences = [{ ...fence.config, cluster: ring }],
  ) => ({ pod: podOf(tempoPod({ name })), plan: { fences, rings: [{ cluster: ring }] }, ...change }) as LocalPod;
  cluster.pods = [
    localPod('fenced', 'blue', {}),
    localPod('meshed', 'blue', { why: 'is in a mesh', isPortTaken: true }),
    localPod('old-kernel', 'red', { why: 'has no fence', kernelProblem: 'no nftables' }),
    localPod('cache', 'red', { why: 'does not gossip', hasNoListener: true }, []),
    localPod('single', 'green', { why: 'does not gossip', hasNoListener: true }, []),
  ];
  const { waiting, idleRings } = await ask({});
  t.strictSame(waiting, [
    { rings: ['blue'], text: 'default/meshed is in a mesh', isPortTaken: true },
    { rings: ['red'], text: 'default/old-kernel has no fence', kernelProblem: 'no nftables' },
  ]);
  t.strictSame(idleRings, ['green']);
});

t.test('a report lists the members outside the allowlist, and the stages of fences without a gateway', async (t) => {
  const { pod, fence, ask, report } = await follow(t);
  matches(t, await report(), {
    unadmitted: undefined,
    outsideMembers: undefined,
    fences: [{ isSafe: false, hasKeys: false }],
  });
  pod.app.meet(
    pod.addPeer('b-2', PEER, { stage: 'accept' }),
    pod.addPeer('sidecar', '10.0.0.3', { stage: 'label' }),
    pod.addPeer('starting', '10.0.0.4', { stage: 'enforce', starting: true }),
    pod.network.addMember('outside', '10.9.0.1', ['']),
  );
  pod.app.rows.push(row('gone', 'dead', '10.9.0.2'));
  Object.assign(pod.leader, {
    fencesAt: (address: string) => (address === PEER ? { outcome: 'fences', fences: [FENCE] } : undefined),
  });
  await pod.pass(DNS_REFRESH_MS);
  pod.showAppTable(fence);
  await pod.pass(24_000);
  matches(t, (await ask({})).rings, [
    {
      unadmitted: ['10.9.0.1'],
      outsiders: ['10.9.0.1'],
      outsideMembers: ['10.9.0.1'],
      otherStages: ['label'],
      next: { to: 'label' },
    },
  ]);
  fence.path.appUp = () => false;
  matches(
    t,
    await report(),
    { unadmitted: ['10.9.0.1'], outsiders: ['10.9.0.1'], otherStages: ['label'] },
    'the leader still considers these members while the member table is outdated',
  );
});

t.test("a fence of the ring's own gateways is not reported as a sidecar while the roster lacks it", async (t) => {
  const { pod, fence, report } = await follow(t, { installation: 'here' });
  const meet = async (name: string, address: string, answer: Parameters<typeof pod.addPeer>[2]) => {
    pod.app.meet(pod.addPeer(name, address, answer));
    await pod.pass(DNS_REFRESH_MS);
    pod.showAppTable(fence);
    await pod.pass(24_000);
    return report();
  };
  matches(t, await meet('b-2', PEER, { stage: 'enforce', podUid: 'uid-2', installation: 'here' }), {
    otherStages: ['enforce'],
    externalStage: undefined,
  });
  matches(t, await meet('sidecar', '10.0.0.3', { stage: 'accept' }), { externalStage: 'accept' });
  matches(t, await meet('remote', '10.0.0.4', { stage: 'label', podUid: 'uid-4', installation: 'elsewhere' }), {
    externalStage: 'label',
  });
});

t.test('a report says whether the next stage is safe, and who has set the stage', async (t) => {
  const { pod, fence, report } = await follow(t);
  const { machine } = fence.adoption;
  pod.app.meet(pod.addPeer('b-2', PEER, { stage: 'accept' }));
  await pod.pass(DNS_REFRESH_MS);
  pod.showAppTable(fence);
  await pod.pass(24_000);
  const plain = { isHeldLocally: undefined, isRaisedByAnnotation: undefined, needsFreshAnswers: undefined };
  matches(t, await report(), {
    next: { isUnsafe: false },
    fences: [{ ...plain, isSafe: true, isAppAlone: undefined }],
  });
  for (const [request, expected] of [
    [wish('label', { origin: 'config' }), { isRaisedByAnnotation: true }],
    [wish('accept'), { isHeld: true, isHeldLocally: true }],
    [wish('observe', { fleet: { sequence: 1, atMs: 1 } }), { isHeld: true }],
  ] as const) {
    await machine.request({ ...request, force: true });
    matches(t, await report(), {
      fences: [{ isHeldLocally: undefined, isRaisedByAnnotation: undefined, ...expected }],
    });
  }
});

t.test("a report has the labels of allowed peers' rejected joins", async (t) => {
  const { pod, fence, report } = await follow(t, { secondLabel: Buffer.from('next') });
  matches(t, await report(), { fences: [{ refusedLabels: undefined, secondLabel: hex('next') }] });
  pod.listed.add(PEER);
  await pod.pass(DNS_REFRESH_MS);
  for (const [label, address] of [
    ['mine', PEER],
    ['theirs', '10.9.0.1'],
  ] as const)
    gossipOf(fence).openJoins.frame(foreignFrame(label, { atMs: pod.clock.now(), peer: { address, port: 7946 } }));
  matches(t, await report(), { fences: [{ refusedLabels: [hex('mine')] }] });
});

t.test('a new ring has no outside members if its apps started behind their fences', async (t) => {
  for (const [isNew, foundRunning, expected] of [
    [true, false, []],
    [true, true, [PEER]],
    [false, false, [PEER]],
  ] as const) {
    const { pod, fence, cluster, report } = await follow(t, {}, { foundRunning });
    cluster.isNew = isNew;
    fence.context.peers.learn(bytesOf(PEER), 'own', pod.clock.now());
    matches(t, await report(), { outsideMembers: expected, needsListing: undefined });
  }
  matches(t, await (await follow(t, { needsListing: true })).report(), { needsListing: true });
});

/** What a gateway takes from the leader: the list of each ring's fences, and the stage changes. */
import t, { type Test } from 'tap';
import { Follower, ROSTER_TTL_MS } from '../../../src/modes/leader/follower.ts';
import { type NodeReport, type ReportRequest, reportSchema } from '../../../src/modes/leader/messages.ts';
import type { RingStatus } from '../../../src/modes/leader/status.ts';
import { hex } from '../../control/fence/mock-network.ts';
import { MockPod } from '../../control/fence/mock-pod.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../../report/admin/gateway-state.ts';

const PEER = '10.0.0.2';
const FENCE = { addresses: [PEER], label: hex('blue'), member: 'b-2', stage: 'accept' as const, starting: false };
const GATEWAYS = [{ node: 'n2', address: '192.0.2.2' }];
const ROSTER = { ring: 'blue', digest: 'one', roster: { fences: [FENCE], gateways: GATEWAYS } };

async function follow(t: Test) {
  const pod = new MockPod(t);
  const fence = await pod.startFence(pod.config({ stage: 'accept' }));
  const cluster = { hasLeader: true, status: undefined as Partial<RingStatus> | undefined };
  const follower = new Follower({
    clock: pod.clock,
    node: 'n1',
    notReady: () => [],
    rings: () => pod.rings.list(),
    gateway: () => gatewayState({}),
    localPods: () => [],
    isPlacedHere: async ({ address }) => address === PEER,
    queryGateway: async () => 'nobody responds',
    statusOf: () => cluster.status as RingStatus | undefined,
    hasLeader: () => cluster.hasLeader,
    isNew: () => false,
  });
  const ask = async (request: Partial<ReportRequest>): Promise<NodeReport> => {
    const { body } = await follower.handleReportRequest(
      JSON.stringify({ nonce: 'n', rosters: [], ...request }),
      'token',
    );
    return reportSchema.parse(JSON.parse(body));
  };
  return { pod, fence, cluster, follower, ask, leader: follower.leaderOf('blue') };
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

t.test('a gateway answers for its pods, and rejects a request that it cannot parse', async (t) => {
  const { follower, ask } = await follow(t);
  const pod = { namespace: 'default', name: 'b-2', address: PEER };
  matches(t, await ask({ pod }), { hasPod: true, rings: [] });
  matches(t, await ask({ pod: { ...pod, address: '10.0.0.3' } }), { hasPod: false });
  t.equal(follower.lastRequestMs(), 0, 'such a question does not come from the leader');
  t.equal((await follower.handleReportRequest('{', 'token')).status, 400);
  t.equal((await follower.handlePodRequest('{}', 'token')).status, 400);
  const { body } = await follower.handlePodRequest('{"nonce":"n","rosters":[]}', 'token');
  matches(t, JSON.parse(body), { node: '', rings: [] }, "the leader cannot take it for a node's report");
});

/** What a gateway reads from the GossipRings, and what it does when it gains or loses the Lease. */
import t, { type Test } from 'tap';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import { planPod } from '../../../src/modes/gateway/plan.ts';
import { Coordination } from '../../../src/modes/leader/coordination.ts';
import { MockPod } from '../../control/fence/mock-pod.ts';
import { MockApi } from '../../inputs/kubernetes/mock-api.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../../report/admin/gateway-state.ts';
import { gatewayPod, podOf, tempoPod } from '../gateway/pods.ts';
import { ISOLATED } from './reports.ts';

const SETTINGS = gatewaySchema(fenceSchema.shape).parse({ cluster: 'blue' });
const leaseOf = (holderIdentity: string) => ({
  metadata: { uid: 'lease', resourceVersion: '1' },
  spec: { holderIdentity },
});

function ringOf(name: string, status: object = {}, metadata: object = {}) {
  const common = { installation: 'lease', release: 'ringfence', observedGeneration: 1, conditions: [] };
  return {
    metadata: { uid: name, namespace: 'default', name, generation: 1, ...metadata },
    status: { ...common, ring: name, stages: ['accept'], findings: ISOLATED, ...status },
  };
}

async function coordinate(t: Test, holder = 'other', pod = new MockPod(t)) {
  const api = new MockApi();
  api.put('leases', leaseOf(holder));
  api.send = async (_method, path, body) =>
    path.includes('/leases') ? { ...(body as object), ...leaseOf('gateway') } : body;
  const member = { pod: podOf(tempoPod()), namespaceAnnotations: {} };
  const plan = planPod(member, SETTINGS);
  const seen = { notifications: 0, queried: [] as string[] };
  const coordination = new Coordination({
    api,
    clock: pod.clock,
    log: pod.log,
    token: 'a-token-of-sixteen-characters',
    node: 'n',
    notReady: () => [],
    isPlacedHere: async () => false,
    async queryGateway(address) {
      seen.queried.push(address);
      return 'nobody responds';
    },
    gateway: () => gatewayState({}),
    rings: () => pod.rings.list(),
    emptyRings: () => [],
    localPods: () => [],
    members: () => [{ ...member, plan, rings: plan.rings }],
    lastReload: () => ({ successful: true, successMs: 0, problem: undefined }),
    settings: () => SETTINGS,
    installation: { namespace: 'ringfence', release: 'ringfence', pod: 'gateway' },
    offReason: () => undefined,
    onSettings: () => void seen.notifications++,
  });
  const before = [coordination.isListing(), coordination.ringNames(), coordination.follower.leaderOf('blue').isNew()];
  coordination.start();
  t.teardown(() => coordination.stop());
  const put = async (...rings: object[]) => {
    for (const ring of rings) api.put('gossiprings', ring);
    await pod.pass(250);
  };
  await put();
  return { pod, api, coordination, seen, before, put };
}

t.test('a ring is known by its stages, also without pods, and is new until it has some', async (t) => {
  const { coordination, before, put } = await coordinate(t);
  t.strictSame(before, [true, undefined, false], 'nothing is known before the GossipRings are listed');
  await put(
    ringOf('blue'),
    ringOf('new', { stages: [] }),
    ringOf('scaled-down', { ring: undefined, stages: ['label'] }),
  );
  t.strictSame([coordination.isListing(), coordination.ringNames()?.toSorted()], [false, ['blue', 'scaled-down']]);
  const leaders = ['blue', 'new', 'scaled-down'].map((name) => coordination.follower.leaderOf(name));
  t.strictSame(
    leaders.map((leader) => [leader.isNew(), leader.lastKnownStage()]),
    [
      [false, 'accept'],
      [true, undefined],
      [true, 'label'],
    ],
  );
});

t.test("the oldest GossipRing's accepted settings apply, and only a change is announced", async (t) => {
  const { coordination, seen, put } = await coordinate(t);
  const accepted = { settings: { stage: 'label' }, label: 'mine' };
  const copy = { uid: 'copy', namespace: 'other', creationTimestamp: '2027' };
  await put(
    ringOf('blue', accepted, { creationTimestamp: '2026' }),
    ringOf('blue', { stages: ['observe'], label: 'x' }, copy),
    ringOf('plain'),
  );
  t.strictSame(coordination.ringSettings(), { blue: { stage: 'label', label: 'mine' } });
  t.equal(coordination.follower.leaderOf('blue').lastKnownStage(), 'accept');
  seen.notifications = 0;
  await put(ringOf('plain', { members: 7 }));
  t.equal(seen.notifications, 0);
});

t.test('a running ring keeps its cluster label if its GossipRing is deleted, and follows its steps', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence({ ...pod.config({ stage: 'accept' }), label: Buffer.from('mine') });
  const { api, coordination, put } = await coordinate(t, 'other', pod);
  const ring = ringOf('blue', { step: { from: 'accept', to: 'observe' } });
  await put(ring);
  t.strictSame([fence.adoption.machine.stage(), coordination.ringSettings()], ['observe', {}]);
  matches(t, coordination.cluster(), { rings: [{ isOutdated: true }] }, 'the status lacks the new stage');
  await pod.pass(30_000);
  api.put('leases', {
    ...leaseOf('other'),
    metadata: { uid: 'lease', resourceVersion: '3' },
    spec: { holderIdentity: 'third' },
  });
  await put();
  matches(t, coordination.cluster(), { rings: [{ isOutdated: undefined }] });
  api.delete('gossiprings', ring);
  await put();
  matches(t, coordination.ringSettings(), { blue: { label: 'mine' } });
});

t.test("the apps' records come only from this Helm release, and say whether their ring has left observe", async (t) => {
  const { coordination, put } = await coordinate(t);
  const observing = { stages: ['observe'] };
  await put(
    ringOf('a', { ...observing, namings: { a: 'app', unknown: 'of-a-later-release' } }),
    ringOf('b', { ...observing, namings: { b: 'table' }, step: { from: 'observe', to: 'accept' } }),
    ringOf('c', { namings: { c: 'app' }, release: 'another' }),
  );
  t.strictSame(
    coordination.appRecords().toSorted((a, b) => a.id.localeCompare(b.id)),
    [
      { id: 'a', naming: 'app', isAdvanced: false },
      { id: 'b', naming: 'table', isAdvanced: true },
    ],
  );
});

t.test("the cluster's rings are listed by name, with their target stage and progress", async (t) => {
  const { coordination, put } = await coordinate(t);
  const conditions = (active: string) =>
    ['Ready', 'Reconciling', 'Stalled'].map((type) => ({
      type,
      status: [active, 'Ready'].includes(type) ? 'True' : 'False',
      reason: '',
      message: type,
      observedGeneration: 1,
      lastTransitionTime: '',
    }));
  await put(
    ringOf('b', { goal: 'label', conditions: conditions('Reconciling') }),
    ringOf('a', { goal: 'label', goalSource: 'spec', conditions: conditions('Stalled') }),
    ringOf('c', { conditions: conditions('') }),
    ringOf('d', { findings: undefined }),
  );
  matches(t, coordination.cluster(), {
    rings: [
      { id: 'a', goal: 'label (spec)', progress: 'Stalled', isStalled: true },
      { id: 'b', goal: 'label', progress: 'Reconciling', isStalled: false },
      { id: 'c', goal: undefined, progress: undefined, isStalled: false },
    ],
  });
});

t.test('the leader queries running gateways, sooner after a new spec, and stops when it loses the Lease', async (t) => {
  const { pod, api, coordination, seen, put } = await coordinate(t, '');
  const at = (podIP: string | undefined, phase = 'Running') =>
    gatewayPod('node-1', { status: { phase, podIP, podIPs: [] } });
  for (const gateway of [at('192.0.2.1'), at('192.0.2.2', 'Failed'), at(undefined)]) api.put('pods', gateway);
  await pod.pass(3_000);
  t.strictSame(seen.queried, ['192.0.2.1']);
  await put(ringOf('blue'));
  t.equal(seen.queried.length, 1);
  await put(ringOf('blue', {}, { generation: 2 }));
  await put();
  t.equal(seen.queried.length, 2);
  api.send = async () => Promise.reject(new Error('the API server is down'));
  api.put('leases', leaseOf('other'));
  await pod.pass(2_000);
  seen.queried.length = 0;
  await pod.pass(10_000);
  t.strictSame(
    [seen.queried, [...api.watches].map(({ resource }) => resource).sort()],
    [[], ['gossiprings', 'leases']],
  );
  matches(
    t,
    pod.lines.filter((line) => line.includes('the leader')),
    [/is now the leader/, /is no longer the leader/],
  );
  await coordination.stop();
  t.equal(api.watches.size, 0);
});

t.test('a renewed confirmation is not announced, so no gateway plans again or rewrites its pod file', async (t) => {
  const { seen, put } = await coordinate(t);
  await put(ringOf('blue', { confirmedAt: '2026-01-01T00:00:00Z' }));
  seen.notifications = 0;
  await put(ringOf('blue', { confirmedAt: '2026-01-01T00:05:00Z' }));
  t.equal(seen.notifications, 0);
});

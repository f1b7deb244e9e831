/** When the leader writes to the API server, and what it does if a write fails. */
import t from 'tap';
import type { GatewayFile } from '../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { type RingObject, readRingObject } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { planPod } from '../../../src/modes/gateway/plan.ts';
import { Leader } from '../../../src/modes/leader/leader.ts';
import type { NodeReport, ReportedFence, ReportRequest } from '../../../src/modes/leader/messages.ts';
import { CONFIRM_PERIOD_MS, periodOf } from '../../../src/modes/leader/status/confirmation.ts';
import { digestOf, readStatus } from '../../../src/modes/leader/status/status.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { recordingLog } from '../../control/fence/mock-pod.ts';
import { including, matches } from '../../matches.ts';
import { podOf, tempoPod } from '../gateway/pods.ts';
import { reportedFence, reportedRing } from './reports.ts';

const SETTINGS = parseConfig('gateway: { cluster: tempo }', 'g.yaml', {}).gateway as GatewayFile;
const ROUND_MS = 5_000;

/** A leader of one node, on which one pod of the ring `tempo` runs. */
function lead(change: Partial<Pod> = {}) {
  const clock = createFakeClock();
  const known = { pod: { ...podOf(tempoPod()), node: 'n1', ...change }, namespaceAnnotations: {} };
  const plan = planPod(known, SETTINGS);
  const fence = reportedFence(known.pod.addresses[0] as string, { name: `default/${known.pod.name}` });
  const cluster = {
    isLeader: true,
    arePodsKnown: true,
    object: undefined as RingObject | undefined,
    report: { node: 'n1', rings: [reportedRing([fence])], waiting: [] } as NodeReport | string,
    /** Fails each write of a status. */
    error: undefined as Error | undefined,
    /** Whether the CRD is of a release without `confirmedAt`. */
    isCrdOld: false,
    writes: [] as string[],
    rosters: [] as ReportRequest['rosters'][],
    lines: [] as string[],
    /** Each query of the node waits for this. */
    delay: undefined as Promise<void> | undefined,
  };
  const send: WritableApi['send'] = async (method, path, body) => {
    cluster.writes.push(`${method} ${path.split('/').at(-1)}`);
    if (path.endsWith('/events')) return {};
    if (method === 'PUT' && cluster.error !== undefined) throw cluster.error;
    const metadata = { uid: 'u', namespace: 'default', name: 'tempo', generation: 1 };
    const stored = { spec: cluster.object?.spec, ...JSON.parse(JSON.stringify(body)), metadata };
    if (cluster.isCrdOld) delete stored.status?.confirmedAt;
    cluster.object = readRingObject(stored);
    return stored;
  };
  const leader = new Leader({
    api: { send } as WritableApi,
    clock,
    log: recordingLog(cluster.lines),
    settings: () => SETTINGS,
    identity: 'gateway',
    installation: 'ours',
    release: 'ringfence',
    namespace: 'ringfence',
    async queryGateway(_address, rosters) {
      cluster.rosters.push(rosters);
      await cluster.delay;
      return cluster.report;
    },
    isLeader: () => cluster.isLeader,
    pods: () => (cluster.arePodsKnown ? [{ ...known, plan, rings: plan.rings }] : undefined),
    objects: () => (cluster.object === undefined ? [] : [cluster.object]),
    gateways: () => [{ ...known.pod, addresses: ['192.0.2.1'] }],
    gatewayProblems: () => [],
    webhook: () => undefined,
  });
  leader.requestRound();
  const writesDuring = async (ms: number): Promise<string[]> => {
    await clock.pass(0);
    for (let passedMs = 0; passedMs < ms; passedMs += 250) await clock.pass(250);
    return cluster.writes.splice(0);
  };
  const status = () => readStatus(cluster.object?.status ?? {});
  return { clock, leader, cluster, fence, writesDuring, status };
}

t.test('a ring gets a GossipRing, which is written again only if something changes', async (t) => {
  const { cluster, writesDuring, status } = lead();
  t.strictSame((await writesDuring(ROUND_MS)).slice(0, 2), ['POST gossiprings', 'PUT status']);
  matches(t, status(), { ring: 'tempo', installation: 'ours', members: 1, fenced: 1, stage: 'observe' });
  t.strictSame(await writesDuring(3 * ROUND_MS), []);
  cluster.report = 'connection refused';
  matches(t, await writesDuring(5 * ROUND_MS), including('PUT status'));
  t.equal(status()?.silentNodes?.length, 1);
});

t.test(
  'an unchanged status is confirmed once per period, without an Event, even if the CRD prunes the time',
  async (t) => {
    for (const isCrdOld of [false, true]) {
      const { clock, cluster, writesDuring, status } = lead();
      cluster.isCrdOld = isCrdOld;
      await writesDuring(2 * ROUND_MS);
      const first = status();
      t.strictSame(await writesDuring(2 * CONFIRM_PERIOD_MS), ['PUT status', 'PUT status']);
      t.strictSame({ ...status(), confirmedAt: '' }, { ...first, confirmedAt: '' });
      t.equal(clock.wallNow() - Date.parse(status()?.confirmedAt ?? '') <= CONFIRM_PERIOD_MS, !isCrdOld);
    }
  },
);

t.test('a status is not confirmed with a stale list of pods, or with a report from an earlier round', async (t) => {
  const { clock, cluster, writesDuring, status } = lead();
  await writesDuring(2 * ROUND_MS);
  const confirmedAt = status()?.confirmedAt;
  while (periodOf('u', clock.wallNow() + 1_000) === periodOf('u', clock.wallNow())) await clock.pass(1_000);
  cluster.report = 'connection refused';
  await writesDuring(1.5 * ROUND_MS);
  t.equal(status()?.confirmedAt, confirmedAt);
  await writesDuring(3 * ROUND_MS);
  t.equal(status()?.silentNodes?.length, 1);
  t.not(status()?.confirmedAt, confirmedAt, 'that the node is unresponsive is a current fact');
  cluster.arePodsKnown = false;
  t.strictSame(await writesDuring(2 * CONFIRM_PERIOD_MS), []);
});

t.test('the renewals of many rings are spread over the period', async (t) => {
  const uids = Array.from({ length: 300 }, (_, i) => `uid-${i}`);
  for (let atMs = 0; atMs < CONFIRM_PERIOD_MS; atMs += ROUND_MS)
    t.ok(uids.filter((uid) => periodOf(uid, atMs) !== periodOf(uid, atMs + ROUND_MS)).length < 15);
});

t.test('each node is told which fences the ring has, and a silent node has none', async (t) => {
  const { cluster, fence, writesDuring } = lead();
  await writesDuring(2_000);
  matches(t, cluster.rosters.slice(0, 2), [
    [],
    [{ ring: 'tempo', roster: { fences: [{ addresses: fence.addresses }] } }],
  ]);
  cluster.report = 'connection refused';
  await writesDuring(2 * ROUND_MS);
  matches(t, cluster.rosters.at(-1), [{ roster: { fences: [], gateways: [{ node: 'n1', address: '192.0.2.1' }] } }]);
});

t.test('nothing is written without the Lease, without a current list of pods, or after the term', async (t) => {
  const withoutLease = lead();
  withoutLease.cluster.isLeader = false;
  const withoutPods = lead();
  withoutPods.cluster.arePodsKnown = false;
  const stopped = lead();
  stopped.leader.stop();
  stopped.leader.requestRound();
  for (const { writesDuring, cluster } of [withoutLease, withoutPods, stopped])
    t.strictSame([await writesDuring(2 * ROUND_MS), cluster.lines], [[], []]);
  t.equal(stopped.clock.planned(), 0);
});

t.test('a conflict is retried at once and in silence, and any other failure after a pause', async (t) => {
  const { cluster, writesDuring } = lead();
  cluster.error = new ApiError('conflict', { status: 409 });
  t.ok((await writesDuring(1_000)).length > 3);
  t.strictSame(cluster.lines, []);
  cluster.error = new ApiError('etcd is down', { status: 500 });
  t.strictSame(await writesDuring(25_000), ['PUT status']);
  t.strictSame(cluster.lines, ['warn cannot update the GossipRing default/tempo: etcd is down']);
  cluster.error = undefined;
  matches(t, await writesDuring(15_000), including('PUT status'));
});

t.test("a missing RBAC permission is the leader's problem, and one namespace's admission policy is not", async (t) => {
  const { leader, cluster, writesDuring } = lead();
  const problemAfter = async (error: Error | undefined) => {
    cluster.error = error;
    await writesDuring(40_000);
    return leader.problem();
  };
  const forbidden = new ApiError('cannot update resource "gossiprings/status"', { status: 403 });
  t.equal(await problemAfter(new ApiError('denied by a policy', { status: 403 })), undefined);
  t.equal(await problemAfter(forbidden), forbidden.message);
  t.equal(await problemAfter(undefined), undefined);
});

t.test('the fence of a pod in another namespace does not count for the ring, whatever name it claims', async (t) => {
  const { cluster, fence, writesDuring, status } = lead();
  const other = reportedFence('10.9.0.1', { name: 'elsewhere/pod', stage: 'enforce' });
  cluster.report = { node: 'n1', rings: [reportedRing([fence, other])], waiting: [] };
  await writesDuring(ROUND_MS);
  t.strictSame(status()?.stages, ['observe']);
});

t.test('a new warning is logged, and recorded as an Event', async (t) => {
  const { cluster, writesDuring } = lead();
  const waiting = { rings: ['tempo'], text: 'default/tempo-0 has no fence', kernelProblem: 'a module is missing' };
  cluster.report = { node: 'n1', rings: [], waiting: [waiting] };
  t.strictSame(await writesDuring(3 * ROUND_MS), ['POST gossiprings', 'PUT status', 'POST events']);
  matches(t, cluster.lines, [/^warn tempo: .*a module is missing/]);
});

t.test(
  'a message with a new meaning is written at once, and one with new numbers only every five minutes',
  async (t) => {
    const { cluster, fence, writesDuring, status } = lead();
    const objectWith = (key: string, text: string) => {
      const next = {
        to: 'accept' as const,
        isUnsafe: true,
        against: [text],
        againstTotal: 1,
        objections: [{ key, cuts: true }],
      };
      cluster.report = { node: 'n1', rings: [reportedRing([{ ...fence, isSafe: false }], { next })], waiting: [] };
    };
    const shownAfter = async (ms: number) => {
      await writesDuring(ms);
      return status()?.next?.against;
    };
    objectWith('a', 'a was rejected once');
    t.strictSame(await shownAfter(2 * ROUND_MS), ['a was rejected once']);
    objectWith('b', 'b was rejected once');
    t.strictSame(await shownAfter(2 * ROUND_MS), ['b was rejected once']);
    objectWith('b', 'b was rejected twice');
    t.strictSame(await shownAfter(2 * ROUND_MS), ['b was rejected once']);
    t.strictSame(await shownAfter(300_000), ['b was rejected twice']);
  },
);

t.test('rounds are five seconds apart at rest, and one second while the ring is about to change', async (t) => {
  const roundsIn20Seconds = async (spec: Record<string, unknown>, change: Partial<ReportedFence>) => {
    const { cluster, fence, writesDuring } = lead();
    await writesDuring(ROUND_MS);
    cluster.object = { ...(cluster.object as RingObject), spec };
    cluster.report = {
      node: 'n1',
      rings: [reportedRing([{ ...fence, ...change }], { settings: digestOf(spec) })],
      waiting: [],
    };
    await writesDuring(2 * ROUND_MS);
    cluster.rosters.length = 0;
    await writesDuring(20_000);
    return cluster.rosters.length;
  };
  t.equal(await roundsIn20Seconds({}, {}), 4);
  t.equal(await roundsIn20Seconds({ stage: 'accept' }, { isSafe: false }), 4, 'the next stage is not safe');
  t.equal(await roundsIn20Seconds({ stage: 'auto' }, { settleMs: 60_000 }), 20, 'it is settling');
  t.equal(await roundsIn20Seconds({ stage: 'accept' }, {}), 20, 'the fences have yet to take the step');
});

t.test('a requested round follows the running one, and never overlaps it', async (t) => {
  const { leader, cluster, writesDuring } = lead();
  await writesDuring(2 * ROUND_MS);
  let respond = () => {};
  Object.assign(cluster, { rosters: [], delay: new Promise<void>((resolve) => (respond = resolve)) });
  for (const _ of [1, 2]) {
    leader.requestRound();
    await writesDuring(500);
  }
  t.equal(cluster.rosters.length, 1);
  respond();
  await writesDuring(4_000);
  t.equal(cluster.rosters.length, 2);
  await writesDuring(3 * ROUND_MS);
  t.equal(cluster.rosters.length, 5, 'the usual pace returns');
});

t.test('the status counts the pods that would start unfenced, and names a pod that waits in this ring', async (t) => {
  const { cluster, writesDuring, status } = lead();
  const waiting = [
    { rings: ['loki'], text: 'default/a is in another ring' },
    { rings: ['tempo'], text: 'other/b is in another namespace' },
    { rings: ['tempo'], text: 'default/c has no address' },
  ];
  cluster.report = { ...(cluster.report as NodeReport), waiting };
  await writesDuring(ROUND_MS);
  matches(t, status(), { startUnfenced: 1, handovers: undefined, next: { against: ['default/c has no address'] } });
  const awaiting = lead({ awaitsFence: true });
  await awaiting.writesDuring(ROUND_MS);
  t.equal(awaiting.status()?.startUnfenced, 0);
});

t.test('a pod that is stuck on the init container is named in the status, and lowers no stage', async (t) => {
  const { cluster, fence, writesDuring, status } = lead({
    awaitsFence: true,
    fenceWait: { state: 'stuck', reason: 'ImagePullBackOff' },
  });
  cluster.report = { node: 'n1', rings: [reportedRing([{ ...fence, stage: 'enforce' }])], waiting: [] };
  await writesDuring(2 * ROUND_MS);
  t.equal(status()?.waitingPods, undefined, 'a short wait is normal');
  await writesDuring(4 * ROUND_MS);
  matches(t, status(), {
    stage: 'enforce',
    verdict: 'PodsWaiting',
    startUnfenced: 0,
    waitingPods: [{ pod: fence.name, node: 'n1', gateway: 'Running', stuck: 'ImagePullBackOff' }],
    signals: including({ name: 'coverage', state: 'bad', findings: ['pods_waiting'] }),
  });
  t.equal(status()?.step, undefined);
  t.strictSame(await writesDuring(3 * ROUND_MS), [], 'the status is not rewritten');
});

t.test('a pod without the init container is named, which is a warning only above observe', async (t) => {
  const { cluster, fence, writesDuring, status } = lead();
  const codes = () => status()?.allFindings?.map(({ code }) => code) ?? [];
  await writesDuring(ROUND_MS);
  matches(t, status(), { startUnfenced: 1, startUnfencedPods: [fence.name] });
  t.notOk(codes().includes('start_unfenced'));
  cluster.report = { node: 'n1', rings: [reportedRing([{ ...fence, stage: 'enforce' }])], waiting: [] };
  await writesDuring(2 * ROUND_MS);
  matches(t, status(), {
    allFindings: including({ code: 'start_unfenced', level: 'warning' }),
    conditions: including({ type: 'Ready', status: 'True' }),
  });
});

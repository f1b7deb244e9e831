/** Every node runs a gateway, so each must ask the API server only for what it needs, and notice when that fails. */
import t, { type Test } from 'tap';
import { CONFIRM_INTERVAL_MS } from '../../../../src/inputs/discovery/pod-records.ts';
import { ApiError } from '../../../../src/inputs/kubernetes/api-error.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { DepartedPods } from '../../../../src/modes/gateway/watch/departed-pods.ts';
import { createMemberWatch } from '../../../../src/modes/gateway/watch/member-watch.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { MockApi } from '../../../inputs/kubernetes/mock-api.ts';
import { makePod, podOf, tempoPod } from '../pods.ts';

const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const member = (labels: object) => makePod('a', { 'app.kubernetes.io/instance': 'r', ...MEMBER, ...labels }, [], {});

async function watchMembers(t: Test, ...pods: object[]) {
  const [api, clock] = [new MockApi(), createFakeClock()];
  for (const pod of pods) api.put('pods', pod);
  const seen = { changes: 0 };
  const watch = createMemberWatch(
    { namespaces: [] },
    { api, clock, onChange: () => void seen.changes++, onProblem() {} },
  );
  t.teardown(() => watch.stop());
  watch.start();
  await clock.pass(1);
  return { api, clock, watch, seen };
}

t.test('siblings cost one more watch for app names and one for releases, and only if there are any', async (t) => {
  const watchesFor = async (...pods: object[]) => (await watchMembers(t, ...pods)).api.watches.size;
  const usual = await watchesFor();
  const named = member({ 'app.kubernetes.io/name': 'x' });
  t.equal(await watchesFor(tempoPod(), member({ 'app.kubernetes.io/name': '' })), usual);
  t.equal(await watchesFor(named), usual + 1);
  t.equal(await watchesFor(member({})), usual + 1);
  t.equal(await watchesFor(named, member({})), usual + 2);
  const notMember = makePod('a', { 'app.kubernetes.io/instance': 'r', gossip_ring_member: 'true' }, [], {});
  t.equal(await watchesFor(notMember), usual);
});

t.test('a change is reported once, and starts no watch after the stop', async (t) => {
  const { api, clock, watch, seen } = await watchMembers(t, member({}));
  seen.changes = 0;
  api.put('pods', tempoPod());
  await clock.pass(1);
  t.equal(seen.changes, 1);
  watch.stop();
  await clock.pass(1);
  t.equal(api.watches.size, 0);
});

t.test('the pods are as current as their oldest watch, and one refused watch is enough to say so', async (t) => {
  for (const [status, question] of [
    [403, 'isForbidden'],
    [404, 'isMissing'],
  ] as const) {
    const { api, clock, watch } = await watchMembers(t);
    const listedMs = watch.lastAnswerMs();
    const get = api.get.bind(api);
    const isRefused = ({ labelSelector }: { labelSelector?: string }) =>
      labelSelector === 'app.kubernetes.io/part-of=memberlist';
    const open = api.watch.bind(api);
    api.get = (path, query, take) =>
      isRefused(query) ? Promise.reject(new ApiError('no', { status })) : get(path, query, take);
    api.watch = (path, query, signal) =>
      isRefused(query) ? Promise.reject(new ApiError('no', { status })) : open(path, query, signal);
    for (const one of api.watches) if (isRefused(one.query)) one.send(new ApiError('no', { status }));
    await clock.pass(30_000);
    api.put('pods', makePod('a', { gossip_ring_member: 'true' }, [], {}));
    await clock.pass(1);
    t.equal(watch[question](), true);
    t.ok(watch.lastAnswerMs() < listedMs + 30_000);
  }
});

const LOCAL: Pod = { ...podOf(tempoPod()), addresses: ['10.0.0.1', 'fd00::1'] };
const REMOTE: Pod = { ...LOCAL, uid: 'remote', node: 'node-2', addresses: ['10.0.0.2', 'fd00::2'] };

/** Each request stays open until the test fails it. The node has fences only for the first of each pod's two rings. */
function departures(t: Test, cached: readonly Pod[] = []) {
  const clock = createFakeClock();
  const seen = { requests: [] as (() => void)[], changes: 0 };
  const record = { ...LOCAL, rings: ['blue', 'green'], placedMs: 0, state: 'watched' } as const;
  const departed = new DepartedPods(
    {
      node: 'node-1',
      podRecords: {
        get: () => record,
        read: () => new Promise((resolve) => seen.requests.push(() => resolve(undefined))),
      },
      namespaces: { find: (addresses) => (addresses.includes('10.0.0.1') ? 'netns' : undefined) },
      hasFences: (ring) => ring === 'blue',
      watch: { covers: () => true, lastAnswerMs: () => 0 },
      clock,
      log: { info() {} },
      onChange: () => void seen.changes++,
    },
    cached,
  );
  t.teardown(() => departed.stop());
  const deliver = (...pods: Pod[]) =>
    departed
      .addTo(pods)
      ?.list()
      .map(({ uid }) => uid);
  const failRequests = () => {
    for (const fail of seen.requests.splice(0)) fail();
    return clock.pass(CONFIRM_INTERVAL_MS);
  };
  return { departed, seen, deliver, failRequests };
}

t.test('a pod that has only changed, or that a restarted gateway need not ask about, is not requested', async (t) => {
  const { seen, deliver } = departures(t, [
    { ...LOCAL, addresses: [] },
    REMOTE,
    { ...LOCAL, uid: 'leaving', addresses: [], leaving: true },
  ]);
  t.strictSame(deliver(LOCAL), [LOCAL.uid]);
  t.strictSame(deliver({ ...LOCAL, ready: true }), [LOCAL.uid]);
  t.equal(seen.requests.length, 0);
});

t.test('a departed pod is kept for one ring with fences here, until any of its addresses is reassigned', async (t) => {
  const { deliver } = departures(t);
  deliver(REMOTE);
  t.strictSame(deliver(), ['remote']);
  t.strictSame(deliver({ ...REMOTE, uid: 'new', addresses: ['10.0.0.2', 'fd00::9'] }), ['new']);
});

t.test(
  'a local pod is found by the address that the gateway knows, and a failed request changes nothing',
  async (t) => {
    const { seen, deliver, failRequests } = departures(t);
    deliver({ ...LOCAL, addresses: [] });
    deliver();
    await failRequests();
    t.strictSame([deliver(), seen.changes, seen.requests.length], [[LOCAL.uid], 0, 1]);
  },
);

t.test('requests end when the pod returns, or when the gateway stops', async (t) => {
  const { departed, seen, deliver, failRequests } = departures(t);
  deliver(LOCAL);
  deliver();
  deliver(LOCAL);
  await failRequests();
  t.equal(seen.requests.length, 0);
  departed.stop();
  t.strictSame([deliver(), seen.requests.length], [[LOCAL.uid], 0]);
});

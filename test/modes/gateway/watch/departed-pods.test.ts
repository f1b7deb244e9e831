/** Which pods a gateway keeps after they have left its watches, and for how long. */
import t, { type Test } from 'tap';
import { CONFIRM_INTERVAL_MS, PodRecords } from '../../../../src/inputs/discovery/pod-records.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { hasMemberLabel } from '../../../../src/modes/gateway/members/known-apps.ts';
import { DESELECTED_AFTER_MS, DepartedPods } from '../../../../src/modes/gateway/watch/departed-pods.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { recordingLog } from '../../../control/fence/mock-pod.ts';
import { MockApi } from '../../../inputs/kubernetes/mock-api.ts';
import { matches } from '../../../matches.ts';
import { podOf, tempoPod } from '../pods.ts';

const LOCAL = tempoPod({ name: 'local' });
const REMOTE = tempoPod({ name: 'remote', spec: { nodeName: 'node-2' } });
const DOWN = new Error('connection refused');
const LONG_MS = 600_000;

function withMetadata(object: object, changes: object): object {
  const { metadata } = object as { readonly metadata: object };
  return { ...object, metadata: { ...metadata, ...changes } };
}

const unlabelled = (object: object): object => withMetadata(object, { labels: {} });

/** The watch has delivered `watched`, and the API server has the objects that the test stores in `api`. */
function setUp(t: Test, watched: readonly Pod[], cached: readonly Pod[] = []) {
  const clock = createFakeClock();
  const api = new MockApi();
  const podRecords = new PodRecords(api, clock);
  podRecords.update({ added: watched.map((pod) => ({ pod, rings: [{ cluster: 'blue' }] })), removed: [] });
  const world = {
    watched,
    netns: 'first' as string | undefined,
    fencedRing: 'blue',
    watchAnswerMs: 0,
    lines: [] as string[],
    pods: undefined as readonly Pod[] | undefined,
  };
  const refresh = () => {
    world.pods = departed.addTo(world.watched)?.list();
  };
  const departed: DepartedPods = new DepartedPods(
    {
      node: 'node-1',
      podRecords,
      namespaces: { find: () => world.netns },
      hasFences: (ring) => ring === world.fencedRing,
      watch: { covers: hasMemberLabel, lastAnswerMs: () => world.watchAnswerMs },
      clock,
      log: recordingLog(world.lines),
      onChange: refresh,
    },
    cached,
  );
  t.teardown(() => departed.stop());
  const names = () => world.pods?.map(({ name }) => name);
  return {
    api,
    clock,
    world,
    departed,
    /** Sets the pods in the watch, and returns the names of the gateway's pods before any response can arrive. */
    deliver(...pods: readonly Pod[]) {
      world.watched = pods;
      refresh();
      return names();
    },
    /** Returns the names of the gateway's pods after `ms`. */
    async after(ms: number) {
      await clock.pass(0);
      await clock.pass(ms);
      return names();
    },
  };
}

/** The pods have just left the watch. `prepare` sets up the API server first. */
function afterDeparture(t: Test, objects: readonly object[], prepare = (_api: MockApi) => {}) {
  const pods = objects.map(podOf);
  const it = setUp(t, pods);
  prepare(it.api);
  it.deliver(...pods);
  it.deliver();
  return it;
}

t.test('a deleted pod is dropped at the first response, also if a new pod has its name', async (t) => {
  const { world, after } = afterDeparture(t, [LOCAL, REMOTE], (api) => api.put('pods', tempoPod({ name: 'local' })));
  t.equal(world.pods?.length, 2);
  t.strictSame([await after(0), world.lines], [[], []]);
});

t.test('a pod that the watches should deliver is kept until they do, and follows its changes', async (t) => {
  const { api, clock, world, deliver, after } = afterDeparture(t, [LOCAL], (api) => api.put('pods', LOCAL));
  t.strictSame(await after(LONG_MS), ['local']);
  api.put('pods', withMetadata(LOCAL, { annotations: { 'ringfence.dev/fence': 'off' } }));
  await after(CONFIRM_INTERVAL_MS);
  matches(t, world.pods, [{ annotations: { fence: 'off' } }]);
  t.strictSame(deliver(podOf(LOCAL)), ['local']);
  api.delete('pods', LOCAL);
  t.strictSame([await after(LONG_MS), clock.planned()], [['local'], 0], 'it is no longer requested');
});

t.test('a pod without its labels is kept with them for some seconds, counted from their last removal', async (t) => {
  const { api, world, after } = afterDeparture(t, [LOCAL], (api) => api.put('pods', unlabelled(LOCAL)));
  await after(CONFIRM_INTERVAL_MS);
  t.strictSame(world.pods, [podOf(LOCAL)]);
  matches(t, world.lines, [/default\/local is no longer selected/]);
  api.put('pods', LOCAL);
  await after(CONFIRM_INTERVAL_MS);
  api.put('pods', unlabelled(LOCAL));
  t.strictSame(await after(CONFIRM_INTERVAL_MS + DESELECTED_AFTER_MS - 1), ['local']);
  t.strictSame(await after(1), []);
});

t.test('without a response, a local pod is kept as long as it has its network namespace', async (t) => {
  for (const netns of [undefined, 'of the next owner of its address']) {
    const { world, deliver, after } = afterDeparture(t, [LOCAL], (api) => api.fail('pods', DOWN));
    t.strictSame(await after(LONG_MS), ['local']);
    matches(t, world.lines, [/default\/local has left the pod watch, and keeps any fence/]);
    world.netns = netns;
    t.strictSame(deliver(), []);
  }
});

t.test("without a response, another node's pod is kept only if it was found, and the watches are silent", async (t) => {
  t.strictSame(await afterDeparture(t, [REMOTE], (api) => api.fail('pods', DOWN)).after(0), []);

  const { api, clock, world, after } = afterDeparture(t, [REMOTE], (api) => api.put('pods', unlabelled(REMOTE)));
  await after(1);
  world.watchAnswerMs = clock.wallNow();
  api.fail('pods', DOWN);
  t.strictSame(await after(LONG_MS), ['remote']);
  world.watchAnswerMs = clock.wallNow();
  t.strictSame([await after(CONFIRM_INTERVAL_MS), world.lines], [[], []]);
});

t.test("another node's pod is dropped as soon as a running pod is listed at its address", async (t) => {
  const { deliver } = afterDeparture(t, [REMOTE]);
  const heir = { ...podOf(REMOTE), uid: 'heir', name: 'heir' };
  t.strictSame(deliver({ ...heir, finished: true }), ['remote', 'heir']);
  t.strictSame(deliver({ ...heir, hostNetwork: true }), ['remote', 'heir'], 'pods with hostNetwork share an address');
  t.strictSame(deliver({ ...heir, addresses: ['10.9.0.1'] }), ['remote', 'heir']);
  t.strictSame(deliver(heir), ['heir']);
});

t.test('pods that have ended, or belong to no ring of this node, are dropped at once', async (t) => {
  const pods = [{ ...podOf(LOCAL), leaving: true }, { ...podOf(tempoPod()), finished: true }, podOf(REMOTE)];
  const { world, deliver } = setUp(t, pods);
  world.fencedRing = 'green';
  deliver(...pods);
  t.strictSame(deliver(), []);
});

t.test("a starting gateway first requests its node's cached pods that the list lacks", async (t) => {
  const deleted = tempoPod({ name: 'deleted' });
  const { api, deliver, after } = setUp(t, [], [LOCAL, REMOTE, deleted].map(podOf));
  for (const object of [LOCAL, REMOTE]) api.put('pods', unlabelled(object));
  t.equal(deliver(), undefined);
  t.strictSame(await after(0), ['local']);
  t.strictSame(await after(DESELECTED_AFTER_MS), []);

  const unanswered = setUp(t, [], [podOf(LOCAL)]);
  unanswered.api.fail('pods', DOWN);
  unanswered.deliver();
  t.strictSame(await unanswered.after(0), ['local'], 'a failed request does not block the start');
});

t.test('a cached pod is ignored if the settings now exclude it, or if another pod has its address', async (t) => {
  t.strictSame(setUp(t, [], [podOf(unlabelled(LOCAL))]).deliver(), []);
  t.strictSame(setUp(t, [], [podOf(LOCAL)]).deliver({ ...podOf(LOCAL), uid: 'heir', name: 'heir' }), ['heir']);
});

t.test('stopping ends the requests, and keeps the pods', async (t) => {
  const { api, departed, deliver, after } = afterDeparture(t, [LOCAL], (api) => api.put('pods', LOCAL));
  await after(0);
  departed.stop();
  api.delete('pods', LOCAL);
  await after(LONG_MS);
  t.strictSame(deliver(), ['local']);
});

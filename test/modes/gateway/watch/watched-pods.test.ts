/** Which pods and settings a gateway gets from the API server. */
import t, { type Test } from 'tap';
import { ApiError } from '../../../../src/inputs/kubernetes/api-error.ts';
import { AppNamings } from '../../../../src/modes/gateway/members/app-namings.ts';
import { createClusterWatch } from '../../../../src/modes/gateway/watch/cluster-watch.ts';
import {
  createMemberWatch,
  listMembers,
  SIBLING_VALUES_MAX,
} from '../../../../src/modes/gateway/watch/member-watch.ts';
import { createPodHistory } from '../../../../src/modes/gateway/watch/pod-history.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { recordingLog } from '../../../control/fence/mock-pod.ts';
import { MockApi } from '../../../inputs/kubernetes/mock-api.ts';
import { matches } from '../../../matches.ts';
import { emptyNode } from '../mock-node.ts';
import { alertmanagerPod, makePod, tempoPod } from '../pods.ts';

const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const API_WAIT_MS = 5_000;
const ofApp = (name: string, app: string, labels = {}) =>
  makePod(name, { 'app.kubernetes.io/name': app, 'app.kubernetes.io/instance': 'r', ...labels }, [], {});
const namesOf = (pods: Iterable<{ readonly name: string }> = []) => Array.from(pods, ({ name }) => name).sort();

function apiWith(...pods: readonly object[]): MockApi {
  const api = new MockApi();
  for (const pod of pods) api.put('pods', pod);
  return api;
}

async function watchCluster(t: Test, api: MockApi, change: Partial<Parameters<typeof createClusterWatch>[0]> = {}) {
  const clock = createFakeClock();
  const seen = { lines: [] as string[], problems: [] as unknown[], changes: 0 };
  const cluster = await createClusterWatch({
    api,
    clock,
    log: recordingLog(seen.lines),
    settings: { namespaces: [], ports: [7946] },
    appNamings: new AppNamings(),
    history: createPodHistory(clock),
    local: emptyNode(api, clock),
    file: undefined,
    onChange: () => void seen.changes++,
    onPodsChange() {},
    onProblem: (why) => void seen.problems.push(why),
    ...change,
  });
  t.teardown(() => cluster.stop());
  cluster.start();
  await clock.pass(1);
  return { cluster, clock, seen };
}

t.test('a single list finds members, known apps and siblings, or only what a selector matches', async (t) => {
  const api = apiWith(ofApp('a', 'x', MEMBER), ofApp('b', 'x'), ofApp('c', 'y'), alertmanagerPod({ name: 'd' }));
  t.strictSame(namesOf(await listMembers(api, { namespaces: [] })), ['a', 'b', 'd']);
  t.strictSame(namesOf(await listMembers(api, { namespaces: [], selector: ['app.kubernetes.io/name=y'] })), ['c']);
});

t.test('the siblings of an app over the limit are watched once another app is gone', async (t) => {
  const members = Array.from({ length: SIBLING_VALUES_MAX }, (_, i) => ofApp('member', `app-${i}`, MEMBER));
  const api = apiWith(ofApp('member', 'last', MEMBER), ofApp('sibling', 'last'), ...members);
  const clock = createFakeClock();
  const watch = createMemberWatch({ namespaces: [] }, { api, clock, onChange() {}, onProblem() {} });
  t.teardown(() => watch.stop());
  watch.start();
  await clock.pass(1);
  t.notOk(namesOf(watch.pods()).includes('sibling'));
  api.delete('pods', members[0] as object);
  await clock.pass(1);
  t.ok(namesOf(watch.pods()).includes('sibling'));
});

t.test('no fence starts before it is known whether Ringfence is off, for up to five seconds', async (t) => {
  let isOff: boolean | undefined;
  const { cluster, clock, seen } = await watchCluster(t, apiWith(tempoPod()), { isOff: () => isOff });
  t.equal(cluster.snapshot(), undefined);
  const { changes } = seen;
  await clock.pass(API_WAIT_MS);
  matches(t, cluster.snapshot(), { isOff: undefined });
  t.equal(seen.changes, changes + 1);
  isOff = true;
  matches(t, cluster.snapshot(), { isOff: true });
  const on = await watchCluster(t, apiWith(tempoPod()), { isOff: () => false });
  matches(t, on.cluster.snapshot(), { isOff: undefined });
});

t.test("the snapshot has the GossipRings' settings once they are listed", async (t) => {
  let isListing = true;
  const gossipRings = {
    isListing: () => isListing,
    ringSettings: () => ({ tempo: { stage: 'label' } }),
    ringNames: () => ['tempo'],
    outsideMembersByRing: () => new Map(),
    appRecords: () => [],
  };
  const { cluster } = await watchCluster(t, apiWith(), { gossipRings });
  t.equal(cluster.snapshot(), undefined);
  isListing = false;
  matches(t, cluster.snapshot(), { specs: { tempo: { stage: 'label' } }, ringNames: ['tempo'] });
});

t.test('the pods are current only while both they and the namespaces are watched', async (t) => {
  for (const resource of ['pods', 'namespaces']) {
    const api = apiWith();
    api.hanging.add(resource);
    const { cluster } = await watchCluster(t, api);
    t.strictSame([cluster.isCurrent(), cluster.snapshot()], [false, undefined], `without the ${resource}`);
  }
  const api = apiWith();
  const { cluster, clock, seen } = await watchCluster(t, api);
  t.equal(cluster.isCurrent(), true);
  api.fail('pods', new ApiError('down'));
  await clock.pass(20_000);
  t.equal(cluster.isCurrent(), false);
  api.recover();
  await clock.pass(60_000);
  t.equal(cluster.isCurrent(), true);
  matches(t, seen, { problems: [/down/, undefined], lines: [/^warn .*down/, /^info .*recovered/] });
});

t.test('a failing Service watch is logged once, whatever its later errors are', async (t) => {
  const api = apiWith();
  api.fail('services', new ApiError('first'));
  const { clock, seen } = await watchCluster(t, api);
  await clock.pass(20_000);
  api.fail('services', new ApiError('second'));
  await clock.pass(60_000);
  api.recover();
  await clock.pass(60_000);
  matches(t, seen.lines, [/^warn watching Services: .*first.*ClusterIP/, 'info watching Services: recovered']);
});

t.test('the snapshot omits Services and EndpointSlices that cannot lead to gossip', async (t) => {
  const api = apiWith();
  const metadata = (name: string) => ({
    uid: name,
    name,
    namespace: 'a',
    labels: { 'kubernetes.io/service-name': name },
  });
  const endpoints = [{ targetRef: { kind: 'Pod', name: 'p' }, addresses: ['10.0.0.1'] }];
  for (const [name, clusterIP, port] of [
    ['gossip', '10.96.0.1', 7946],
    ['web', 'None', 80],
  ] as const) {
    api.put('services', { metadata: metadata(name), spec: { clusterIP, selector: { app: 'a' }, ports: [{ port }] } });
    api.put('endpointslices', { metadata: metadata(name), ports: [{ port }], endpoints });
  }
  const { cluster } = await watchCluster(t, api);
  matches(t, cluster.snapshot(), { services: [{ name: 'gossip' }], slices: [{ service: 'a/gossip' }] });
});

t.test('pods outside a new selector are watched once their ring is known to be above observe', async (t) => {
  const api = apiWith(tempoPod({ name: 'outside' }), ofApp('selected', 'x', { team: 'a' }));
  const appNamings = new AppNamings();
  const settings = { selector: ['team=a'], namespaces: [], ports: [7946] };
  const { cluster, clock } = await watchCluster(t, api, { settings, appNamings });
  t.strictSame(namesOf(cluster.snapshot()?.pods), ['selected']);
  appNamings.restore([{ id: 'default/tempo/tempo', naming: 'release', isAdvanced: true }]);
  cluster.notifyChanged();
  t.strictSame(namesOf(cluster.snapshot()?.pods), ['selected'], 'the known pods stay during the new list');
  await clock.pass(1);
  cluster.notifyChanged();
  t.strictSame(namesOf(cluster.snapshot()?.pods), ['outside', 'selected']);
  await cluster.stop();
  await clock.pass(1);
  t.equal(api.watches.size, 0);
});

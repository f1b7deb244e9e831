/** Which ring a pod gets when its labels, the app's record, other rings' allowlists and other gateways disagree. */
import t from 'tap';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import {
  AppNamings,
  type AppRecord,
  membersByApp,
  namingOf,
} from '../../../../src/modes/gateway/members/app-namings.ts';
import { LiveSelection } from '../../../../src/modes/gateway/members/live-selection.ts';
import { type SelectionContext, selectPods } from '../../../../src/modes/gateway/members/selection.ts';
import { predictMovedPort, surveyPods, withNamespaces } from '../../../../src/modes/gateway/members/survey.ts';
import { type PodOrigin, planPod } from '../../../../src/modes/gateway/plan.ts';
import { matches } from '../../../matches.ts';
import { consulServerPod, makePod, podOf } from '../pods.ts';

const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const PART = { 'app.kubernetes.io/component': 'part' };

function pod(name: string, app: string, labels = {}, change: Partial<Pod> = {}, port?: [string, number]): Pod {
  const all = { 'app.kubernetes.io/name': app, 'app.kubernetes.io/instance': 'r', ...labels };
  return { ...podOf(makePod(name, all, port ? [port] : [], {})), ...change };
}
const member = (name: string, app = 'mimir', annotations = {}) => pod(name, app, MEMBER, { annotations });
/** Tempo deployed with jsonnet, which is in the latest revision of the table and has no release label. */
const jsonnet = (name: string, labels = {}) =>
  podOf(makePod(name, { 'tempo-gossip-member': 'true', ...labels }, [], {}));

function rulesOf(text: string, context: SelectionContext = {}) {
  const settings = parseConfig(`gateway: { ${text} }`, 'g.yaml', {}).gateway as GatewayFile;
  const plan = (pod: Pod, origin: PodOrigin) => {
    const plan = planPod({ pod, origin, namespaceAnnotations: {} }, settings);
    return { pod, origin, plan, rings: plan.rings };
  };
  return { ...context, settings, plan };
}

function select(pods: readonly Pod[], text = '', context: SelectionContext = {}) {
  const { settings, plan } = rulesOf(text);
  return selectPods(pods, settings, plan, context);
}

/** `POD RINGS` for each selected pod. */
const linesOf = (rows: ReturnType<typeof select>) =>
  rows.map(({ pod, rings }) => `${pod.name} ${rings?.map(({ cluster }) => cluster).join() || 'none'}`).sort();
const rings = (...args: Parameters<typeof select>) => linesOf(select(...args));
const recorded = (naming: AppRecord['naming'], isAdvanced: boolean): SelectionContext => ({
  appNamings: { get: (id = '') => ({ id, naming, isAdvanced }) },
});

t.test('a pod needs to match only one of several selectors', async (t) => {
  t.strictSame(rings([pod('a', 'x', { team: 'a' }), pod('b', 'y')], 'selector: [team=a, team=b]'), ['a r.default']);
});

t.test('two apps of one release get separate rings, unless a user has named the rings', async (t) => {
  const loki = member('l', 'loki');
  t.strictSame(rings([loki, member('t', 'tempo')]), ['l loki.r.default', 't r.default']);
  t.strictSame(rings([loki, member('t', 'tempo', { cluster: 'x' })]), ['l r.default', 't x']);
  const partly = [loki, member('t', 'tempo', { cluster: 'x' }), member('u', 'tempo')];
  t.strictSame(rings(partly), ['l loki.r.default', 't x', 'u r.default']);
  matches(t, select([loki, member('t', 'tempo')], 'cluster: both'), [{ origin: {} }, { origin: {} }]);
  t.strictSame(rings([member('g', 'grafana-loki'), member('t', 'tempo')]), ['g r.default', 't r.default']);
  t.strictSame(rings([member('p', 'pyroscope'), member('t', 'tempo')]), ['p pyroscope.r.default', 't r.default']);
});

t.test('an app keeps the default ring name if one of its pods has a sidecar, or while it has no member', async (t) => {
  const sidecar = pod('s', 'loki', MEMBER, { containers: [{ name: 'ringfence', ports: [] }] });
  const tempo = member('t', 'tempo');
  t.strictSame(rings([sidecar, member('l', 'loki'), tempo]), ['l r.default', 's r.default', 't tempo.r.default']);
  const appNamings = new AppNamings();
  appNamings.restore([{ id: 'default/r/loki', naming: 'release', isAdvanced: false }]);
  t.strictSame(rings([pod('l', 'loki'), tempo], '', { appNamings }), ['t tempo.r.default']);
});

t.test('an explicit name replaces that of a known app only while the ring is at observe', async (t) => {
  const pods = [member('a', 'tempo')];
  t.strictSame(rings(pods, '', recorded('table', false)), ['a tempo.r.default']);
  t.strictSame(rings(pods, 'cluster: x', recorded('table', false)), ['a x']);
  t.strictSame(rings(pods, 'cluster: x', recorded('table', true)), ['a tempo.r.default']);
});

t.test("the table names a member's ring only if the member has no release and no selector is set", async (t) => {
  t.strictSame(rings([jsonnet('a', MEMBER)]), ['a tempo.gossip-ring.default']);
  t.strictSame(rings([jsonnet('a', MEMBER)], 'selector: tempo-gossip-member'), ['a none']);
  t.strictSame(rings([member('a', 'tempo')], 'cluster: "{team}"'), ['a none']);
});

t.test('an app that an older gateway does not know gets no fences on any node', async (t) => {
  const older = { otherGateways: { ofEarlierRevision: 'ringfence/old' } };
  const suspended = { rings: [], plan: { fences: [], suspendedRings: [{ cluster: 'tempo.gossip-ring.default' }] } };
  matches(t, select([jsonnet('a')], '', older), [suspended]);
  matches(t, select([jsonnet('a', MEMBER)], '', older), [suspended], 'also with the member label');
  t.strictSame(rings([pod('a', 'tempo')], '', older), ['a tempo.r.default'], 'an app of the first revision');
  const bitnami = pod('a', 'grafana-loki', MEMBER, {}, ['http-memberlist', 7946]);
  t.strictSame(rings([bitnami], '', { ...older, ...recorded('table', true) }), ['a grafana-loki.r.default']);
  const mixed = [pod('a', 'alertmanager', {}, {}, ['clusterpeer-tcp', 9094]), pod('b', 'alertmanager')];
  t.strictSame(rings(mixed, '', older), ['a alertmanager.r.default', 'b alertmanager.r.default']);
});

t.test('a known app is left to another installation, unless it is labelled or above observe', async (t) => {
  const other = { otherGateways: { ofOtherInstallation: 'other/gateway' } };
  const plan = { skipped: { why: /other\/gateway/, isMisconfigured: false }, suspendedRings: undefined };
  matches(t, select([pod('a', 'tempo')], '', other), [{ rings: [], plan }]);
  t.strictSame(rings([pod('a', 'tempo')], '', { ...other, ...recorded('table', true) }), ['a tempo.r.default']);
  t.strictSame(rings([jsonnet('a', MEMBER)], '', other), ['a tempo.gossip-ring.default']);
});

const WIDE = 'rings: [{ ring: "r.*", admit: { cidrs: [10.9.0.0/16] } }]';
const COVERED = pod('a', 'tempo', {}, { namespace: 'b', addresses: ['fd00::1', '10.9.0.1'] });

t.test("a known app within another ring's allowlist is skipped, unless it has had fences", async (t) => {
  const ofApp = (context: SelectionContext) => select([member('m'), COVERED], WIDE, context).at(-1);
  matches(t, ofApp({ ringNames: ['other'] }), { rings: [], plan: { skipped: { why: /the ring r\.default/ } } });
  const doubted = { rings: [{ cluster: 'tempo.r.b' }], origin: { doubt: /the ring r\.default/ } };
  matches(t, ofApp({ ringNames: ['tempo.r.b'] }), doubted);
  const appNamings = new AppNamings();
  appNamings.restore([{ id: 'b/r/tempo', naming: 'table', isAdvanced: false }]);
  matches(t, ofApp({ appNamings }), doubted);
  matches(t, select([COVERED], WIDE), [{ rings: [{ cluster: 'tempo.r.b' }], origin: { doubt: undefined } }]);
});

t.test('an allowlisted DNS name may cover the pods in the namespace of each ring that uses it', async (t) => {
  const members = ['x', 'y'].map((namespace) => pod('m', 'mimir', MEMBER, { namespace }));
  const apps = ['x', 'y', 'z', 'join'].map((namespace) =>
    pod(namespace, 'tempo', { 'app.kubernetes.io/instance': 't' }, { namespace }),
  );
  t.strictSame(rings([...members, ...apps], 'rings: [{ ring: "r.*", admit: { dns: [join] } }]'), [
    'join tempo.t.join',
    'm r.x',
    'm r.y',
    'x none',
    'y none',
    'z tempo.t.z',
  ]);
});

t.test("a running gateway applies one release's allowlist to the others as the release comes and goes", async (t) => {
  const [live, rules, ofOtherRing] = [
    new LiveSelection<ReturnType<typeof select>[number]>(),
    rulesOf(WIDE),
    member('m'),
  ];
  const after = (...pods: Pod[]) => {
    live.update(pods, rules, false);
    return linesOf(live.members());
  };
  t.strictSame(after(COVERED), ['a tempo.r.b']);
  t.strictSame(after(COVERED, ofOtherRing), ['a none', 'm r.default']);
  t.strictSame(after(COVERED), ['a tempo.r.b']);
  const members = live.members();
  after(COVERED);
  t.equal(live.members(), members, 'without a change, the list is reused');
});

t.test('gateways agree on the order of the members, whichever pod they see first', async (t) => {
  const live = new LiveSelection<ReturnType<typeof select>[number]>();
  live.update([member('b'), member('c'), member('a')], rulesOf(''), false);
  t.strictSame(
    live.members().map(({ pod }) => pod.name),
    ['a', 'b', 'c'],
  );
});

t.test('the other pods of an app stay in its ring without a member only above observe', async (t) => {
  const pods = [pod('a', 'mimir', {}, {}, ['memberlist', 7000]), pod('b', 'mimir')];
  matches(t, select(pods, '', recorded('release', true)), [{ rings: [{ port: 7000 }] }, { rings: [{ port: 7000 }] }]);
  t.strictSame(rings(pods, '', recorded('release', false)), []);
  t.strictSame(rings(pods, '', recorded('table', true)), [], 'the table no longer describes these pods');
  const withMember = [member('m', 'mimir', { cluster: 'x' }), pod('b', 'mimir')];
  t.strictSame(rings(withMember, '', recorded('release', true)), ['b x', 'm x']);
});

t.test("an unlabelled pod shares its app's rings only if that is unambiguous", async (t) => {
  const sibling = (change: Partial<Pod> = {}) => pod('s', 'mimir', PART, change);
  const named = (cluster: string) => sibling({ annotations: { cluster } });
  const ringOf = (...pods: Pod[]) => rings(pods).find((line) => line.startsWith('s '));
  t.equal(ringOf(member('a'), named('r.default')), 's r.default');
  t.equal(ringOf(member('a'), named('x')), undefined);
  t.equal(ringOf(member('a', 'mimir', { cluster: 'x-{port}' }), named('x-{port}')), 's x-7946');
  t.equal(ringOf(member('a', 'mimir', { cluster: 'x' }), member('b', 'mimir', { cluster: 'y' }), sibling()), undefined);
  t.equal(ringOf(member('a', 'mimir', { 'extra-ports': '9094' }), sibling()), 's r.default');
  const twoRings = member('a', 'mimir', { cluster: 'x-{port}', port: '8302,8301' });
  t.equal(ringOf(twoRings, sibling()), 's x-8301,x-8302');
  t.equal(ringOf(twoRings, named('x-8301')), 's x-8301,x-8302');
  t.equal(ringOf(twoRings, sibling({ httpPorts: [8301] })), undefined);
});

t.test('an app gets a record once one of its pods has an address, and loses it with its last pod', async (t) => {
  const [namings, { settings }] = [new AppNamings(), rulesOf('')];
  const after = (pods: readonly Pod[], context: SelectionContext = {}) => {
    namings.update(membersByApp(select(pods, '', context)), new Map(), settings);
    return namings.list();
  };
  const pending = pod('a', 'mimir', MEMBER, { addresses: [] });
  t.strictSame(after([pending]), []);
  matches(t, after([pending, member('b')]), [{ naming: 'release', isAdvanced: false, ofSiblings: undefined }]);
  matches(t, after([member('b'), pod('s', 'mimir')]), [{ ofSiblings: { siblingOf: [{ cluster: 'r.default' }] } }]);
  t.strictSame(after([pod('a', 'mimir', MEMBER, { finished: true })]), []);
  t.strictSame(after([pod('a', 'tempo')], { otherGateways: { ofOtherInstallation: 'other' } }), [], 'a skipped app');
  namings.setFromGossipRings([{ id: 'default/r/tempo', naming: 'release', isAdvanced: true }]);
  matches(t, after([pod('a', 'tempo')]), [{ naming: 'table', isAdvanced: false }], 'a renamed ring starts anew');
});

t.test('one member is enough to tell how its ring was named', async (t) => {
  const plain = select([member('a')]);
  t.equal(namingOf([...plain, ...select([pod('b', 'tempo')])]), 'table');
  t.equal(namingOf([...plain, { pod: member('b'), origin: { hasAppName: true }, rings: [] }]), 'app');
});

t.test('of several records for an app, the one that keeps its fences wins', async (t) => {
  const namings = new AppNamings();
  const idle: AppRecord = { id: 'a', naming: 'release', isAdvanced: false };
  const bySelector = { ...idle, isAdvanced: true, isBySelector: true };
  const discovered = { ...idle, isAdvanced: true };
  namings.setFromGossipRings([bySelector, idle]);
  t.equal(namings.get('a'), bySelector);
  t.notOk(namings.needsDiscoveryWatch());
  namings.setFromGossipRings([discovered, bySelector, { ...idle, id: 'b-primary' }]);
  t.equal(namings.get('a'), discovered);
  t.ok(namings.needsDiscoveryWatch());
  t.equal(namings.get('b')?.id, 'b-primary', "0.4.0 recorded a rollout controller's copy");
});

function survey(pods: readonly Pod[], text = '', node?: string) {
  const namespaces = [{ uid: 'off', name: 'off', labels: {}, annotations: { fence: 'off' } }];
  return surveyPods(withNamespaces(pods, namespaces), rulesOf(text).settings, node);
}

t.test("a dry run covers one node, and follows the namespaces' annotations", async (t) => {
  const pods = [
    member('a'),
    pod('b', 'mimir', MEMBER, { node: 'node-2' }),
    pod('c', 'mimir', MEMBER, { namespace: 'off' }),
  ];
  matches(t, survey(pods, '', 'node-1').rings, [
    { members: [{ pod: { name: 'a' }, fence: { cluster: 'r.default' } }] },
    { members: [{ pod: { name: 'c' }, fence: undefined }] },
  ]);
});

t.test('a dry run names the gossip ports that a fenced pod leaves open', async (t) => {
  const consul = podOf(consulServerPod());
  matches(t, survey([consul]).rings, [{ members: [{ unfencedPorts: [{ port: 8302, isWan: true }] }] }]);
  matches(t, survey([{ ...consul, namespace: 'off' }]).rings, [{ members: [{ unfencedPorts: [] }] }]);
  matches(t, survey([{ ...consul, annotations: { 'extra-ports': '8302' } }]).rings, [
    { members: [{ fence: { mode: { port: 8301 } }, unfencedPorts: [] }] },
    { members: [{ fence: { mode: { port: 8302 } } }] },
  ]);
});

t.test('a dry run predicts a wrong port only for a pod that gets a fence', async (t) => {
  const isMoved = (namespace: string) =>
    survey([pod('a', 'mimir', MEMBER, { namespace, bindPort: 7000 })]).rings[0]?.members.some(predictMovedPort);
  t.equal(isMoved('default'), true);
  t.equal(isMoved('off'), false);
});

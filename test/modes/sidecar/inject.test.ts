/** What a pod gets, and why it gets nothing. */
import { deepStrictEqual } from 'node:assert';
import * as fc from 'fast-check';
import t from 'tap';
import { jsonPatch } from '../../../src/modes/sidecar/changes.ts';
import { injectPod } from '../../../src/modes/sidecar/inject.ts';
import { withoutSidecar } from '../../../src/modes/sidecar/pod-parts.ts';
import type { InjectionContext } from '../../../src/modes/sidecar/target.ts';
import { including, lacks, matches } from '../../matches.ts';
import { PROPERTY } from '../../property.ts';
import { APP, applyPatch, configOf, type Json, LABELS, member, OPTIONS } from './pods.ts';

/** The patched pod. Also checks that a second injection does nothing, and that the way back leads to `pod`. */
function injected(pod: Json, options: object = {}, around: InjectionContext = {}): Json {
  const result = injectPod(pod, { ...OPTIONS, ...options }, around);
  if (result.kind !== 'patched') throw new Error(JSON.stringify(result));
  const patched = applyPatch(pod, jsonPatch(pod, result.pod));
  deepStrictEqual(injectPod(patched, OPTIONS), { kind: 'already-injected' });
  deepStrictEqual(applyPatch(patched, jsonPatch(patched, withoutSidecar(patched))), pod);
  return patched;
}

const names = (list: Json[]): string[] => list.map(({ name }) => name);
const fenceOf = (annotations: object, spec: object = {}) => configOf(injected(member(annotations, spec))).fences[0];
const withPorts = (ports: Record<string, number>) => ({
  containers: [{ ...APP, ports: Object.entries(ports).map(([name, containerPort]) => ({ name, containerPort })) }],
});
const level = (name: string) => ({ namespaceLabels: { 'pod-security.kubernetes.io/enforce': name } });

t.test('a patch leads from any value to any other', async () => {
  const { value } = fc.letrec((tie) => ({
    value: fc.oneof(
      { maxDepth: 3 },
      fc.constantFrom(null, 1, 2),
      fc.array(tie('value'), { maxLength: 4 }),
      fc.dictionary(fc.constantFrom('a/b', '~1', 'c'), tie('value'), { noNullPrototype: true }),
    ),
  }));
  await fc.assert(
    fc.property(value, value, (a, b) => deepStrictEqual(applyPatch(a, jsonPatch(a, b)), b)),
    PROPERTY,
  );
});

t.test(
  'the fence starts after ordinary init containers and before other sidecars, with rights of its own',
  async (t) => {
    const initContainers = [{ name: 'chown' }, { name: 'agent', restartPolicy: 'Always' }];
    const { spec } = injected(member({}, { initContainers, securityContext: { runAsNonRoot: true, runAsUser: 1000 } }));
    t.strictSame(names(spec.initContainers), ['chown', 'ringfence-rules', 'ringfence', 'agent']);
    t.strictSame(spec.containers, [APP]);
    const [, rules, fence] = spec.initContainers;
    matches(t, rules.securityContext, { runAsUser: 0, runAsNonRoot: false });
    t.strictSame(fence.securityContext.capabilities, { drop: ['ALL'], add: ['NET_RAW'] });
    matches(t, fence, { restartPolicy: 'Always', startupProbe: { httpGet: { path: '/startupz' } } });
    lacks(t, JSON.stringify(fence), '/readyz');
  },
);

t.test('a plain container comes first and holds the app back; kubectl still takes the app', async (t) => {
  const { spec, metadata } = injected(member({ 'admin-port': '9000' }), { plainContainer: true });
  t.strictSame(names(spec.containers), ['ringfence', 'app']);
  matches(t, spec.containers[0].lifecycle.postStart.exec.command.join(' '), /await .*:9000$/);
  t.equal(metadata.annotations['kubectl.kubernetes.io/default-container'], 'app');
  const job = injectPod(member({}, { restartPolicy: 'OnFailure' }), { ...OPTIONS, plainContainer: true });
  matches(t, job, { kind: 'unfit', why: /would never finish/ });
});

t.test('netAdmin adds NET_ADMIN to a transparent fence, and changes nothing else', async (t) => {
  const expected = injected(member());
  expected.spec.initContainers[1].securityContext.capabilities.add = ['NET_ADMIN', 'NET_RAW'];
  t.strictSame(injected(member(), { netAdmin: true }), expected);
  const listening = member({ port: '7946', 'app-port': '7947' });
  t.strictSame(injected(listening, { netAdmin: true }), injected(listening), 'listen mode marks no sockets');
});

t.test('by default the fence has no stage, keeps the one it gets, and leaves whenDown out', async (t) => {
  const pod = injected(member(), {}, { namespace: 'elsewhere' });
  const { fences, stateFile, admin } = configOf(pod);
  matches(t, fences[0], {
    cluster: 'tempo.traces',
    stage: undefined,
    transparent: { port: 7946, whenDown: undefined },
  });
  t.equal(stateFile, `${pod.spec.initContainers[1].volumeMounts[1].mountPath}/state.json`);
  t.equal(admin.address, '[::]:9746');
  t.equal(fenceOf({ 'dscp-marks': 'off' })?.transparent?.dscpMarks, false);
  t.equal(fenceOf({ stage: 'auto', 'when-down': 'open' })?.transparent?.whenDown, 'open');
});

t.test("the fence makes way for the app's user, ports and time to stop", async (t) => {
  const pod = injected(member({}, { securityContext: { runAsUser: 7946 }, ...withPorts({ other: 17946 }) }));
  t.equal(pod.spec.initContainers[1].securityContext.runAsUser, 7947);
  matches(t, configOf(pod).fences[0]?.transparent, { uid: 7947, proxyPort: 17947 });
  const drains = [0, 1_200, 4_800].map(
    (seconds) => fenceOf({}, { terminationGracePeriodSeconds: seconds })?.limits.drainGrace,
  );
  t.strictSame(drains, [0, 1_198_000, 3_600_000]);
  const shared = injected(member({}, { resources: { limits: { memory: '300Mi' } } }));
  t.strictSame(shared.spec.initContainers[1].resources, { requests: {}, limits: {} });
});

t.test('each gossip port gets a fence', async (t) => {
  const pod = injected(member({ cluster: 'consul.{namespace}:{port}' }, withPorts({ serflan: 8301, serfwan: 8302 })));
  t.strictSame(
    configOf(pod).fences.map(({ cluster }) => cluster),
    ['consul.traces:8301', 'consul.traces:8302'],
  );
});

t.test('admission follows the annotations, and only admit.pods brings a token', async (t) => {
  const admit = fenceOf({
    'admit-dns': '{app.kubernetes.io/instance}-ring.{namespace}.svc, b',
    'admit-cidrs': 'fd00::/8',
  })?.admit;
  matches(t, admit, { dns: ['tempo-ring.traces.svc', 'b'], cidrs: ['fd00::/8'], pods: undefined });
  const pod = injected(member({ 'admit-pods': 'on' }, { automountServiceAccountToken: false }));
  t.strictSame(configOf(pod).fences[0]?.admit.pods?.selector, [
    'app.kubernetes.io/instance=tempo,app.kubernetes.io/part-of=memberlist',
  ]);
  t.ok(names(pod.spec.initContainers[1].volumeMounts).includes('ringfence-account'));
  lacks(t, JSON.stringify(injected(member({ 'admit-pods': 'off' }), { admitPods: true })), 'serviceAccountToken');
  matches(t, injectPod(member(), OPTIONS), { warnings: [/has no allowlist/] });
});

t.test('listen mode needs no rights, on either address family', async (t) => {
  const pod = injected(member({ 'app-port': '7947' }, withPorts({ gossip: 7947 })), {}, level('restricted'));
  t.strictSame(names(pod.spec.initContainers), ['ringfence']);
  matches(t, pod.spec.initContainers[0].securityContext, {
    allowPrivilegeEscalation: false,
    capabilities: { add: undefined },
  });
  matches(t, configOf(pod, { POD_IP: '10.0.0.1' }).fences[0], {
    listen: '10.0.0.1:7946',
    app: { address: '10.0.0.1:7947' },
  });
  t.equal(configOf(pod, { POD_IP: 'fd00::1' }).fences[0]?.listen, '[fd00::1]:7946');
});

t.test('a ConfigMap replaces the generated file, and Secrets bring certificates and the token', async (t) => {
  const pod = member({ 'config-map': 'mine', stage: 'auto' });
  t.strictSame(injected(pod).spec.volumes[0].configMap, { name: 'mine' });
  matches(t, injectPod(pod, OPTIONS), { warnings: [/ignores ringfence.dev\/stage$/] });
  const tls = injected(member({ transport: 'dskit-tls', secret: 'certs', 'token-secret': 'token' }));
  matches(t, configOf(tls, { RINGFENCE_TOKEN: 'word' }), {
    fences: [{ tls: { caFile: '/etc/ringfence-secret/ca.crt' } }],
    admin: { writeToken: 'word' },
  });
});

t.test('any label reaches the fence as it was written, and never the arguments or the environment', async () => {
  const unit = fc.constantFrom(
    '$(HOME)',
    '$',
    '"',
    "'",
    '\n',
    ' ',
    '#',
    ': ',
    '\\',
    'on',
    '0644',
    'é',
    '\u2028',
    '{namespace}',
  );
  const usual = injected(member({ cluster: 'ring' })).spec;
  const property = fc.property(fc.string({ unit, minLength: 1 }), (cluster) => {
    const pod = injected(member({ cluster }));
    deepStrictEqual(configOf(pod).fences[0]?.cluster, cluster.replaceAll('{namespace}', 'traces'));
    deepStrictEqual(pod.spec, usual);
  });
  await fc.assert(property, PROPERTY);
});

t.test("only a sidecar whose ring nobody has named may take its app's label", async (t) => {
  const takes = (annotations: object, around?: InjectionContext) =>
    JSON.stringify(injected(member(annotations), {}, around).spec).includes('RINGFENCE_TAKE_APP_LABEL');
  t.equal(takes({}), true);
  t.equal(takes({ cluster: 'logs.{namespace}' }), false);
  t.equal(takes({}, { namespaceAnnotations: { cluster: 'ring' } }), false);
  t.equal(takes({ 'config-map': 'mine' }), false);
});

t.test('who is a member', async (t) => {
  const kind = (pod: Json, around: InjectionContext = {}) => injectPod(pod, OPTIONS, around).kind;
  const unlabelled = (annotations: object, spec = {}) => member({ cluster: 'ring', ...annotations }, spec, {});
  t.equal(kind(unlabelled({})), 'no-member');
  t.equal(kind(unlabelled({}), { members: 'listing' }), 'patched');
  t.equal(kind(unlabelled({}, withPorts({})), { namespaceAnnotations: { inject: 'enabled' } }), 'no-member');
  t.equal(kind(unlabelled({ inject: 'enabled' }, withPorts({}))), 'patched');
  t.equal(kind(member({ inject: 'disabled' }), { members: 'all' }), 'opted-out');
  t.equal(kind(member({ fence: 'off' })), 'opted-out');
  t.equal(kind(member({ fence: 'off', inject: 'enabled' })), 'patched');
  t.equal(
    kind(member({ 'sidecar.istio.io/inject': 'false' }), { namespaceLabels: { 'istio.io/rev': 'a' } }),
    'patched',
  );
});

t.test('a member that cannot have a sidecar is told why, and the way out', async (t) => {
  const cases: [Json, RegExp, InjectionContext?][] = [
    [member({}, { hostNetwork: true }), /turn hostNetwork off/],
    [member({}, { os: { name: 'windows' } }), /needs Linux/],
    [member({ 'sidecar.istio.io/status': '{}' }), /Istio.*adding 7946 .*excludeInboundPorts/],
    [member({ 'linkerd.io/inject': 'enabled' }), /Linkerd.*skip-outbound-ports/],
    [member(), /Istio/, { namespaceLabels: { 'istio-injection': 'enabled' } }],
    [
      member(),
      /Istio ambient.*Keep the pod in the mesh/,
      { namespaceLabels: { 'istio.io/dataplane-mode': 'ambient' } },
    ],
    [member(), /baseline.*ReplicaSet.*listen mode.*cannot advance beyond accept/, level('baseline')],
    [member({ 'app-port': '7947', stage: 'enforce' }), /cut off above accept/],
    [member({ 'app-port': '7946' }), /move the app to an unused port/],
    [member({}, withPorts({ web: 9746 })), /9746 for its container app.*admin-port/],
    [member({ fence: 'on' }), /asks a gateway to protect it/],
    [member({}, { containers: [APP, { name: 'ringfence' }] }), /was not injected/],
    [member({}, { volumes: [{ name: 'ringfence-state' }] }), /rename it/],
    [member({ uid: '5' }, { securityContext: { runAsUser: 5 } }), /would bypass the fence/],
    [member({}, withPorts({ serflan: 8301, serfwan: 8302 })), /add \{port\} to ringfence.dev\/cluster/],
    [member({ inject: 'on' }, {}, {}), /lacks the pod label app.kubernetes.io\/instance/],
    [member({ stage: 'strict' }), /stage must be one of/],
    [member({ inject: true }, {}, {}), /in quotes/],
    [member({ 'admit-dns': '10.0.0.1' }), /is an address/],
    [member({ 'admit-dns': '{zone}.ring' }), /lacks a pod label/],
    [member({ cluster: 'ring', 'admit-pods': 'on' }), /set a selector/],
    [member({ 'admit-pods': `a in (\${RINGFENCE_TOKEN:-x})` }), /treat as a variable/],
    [member({}, {}, { ...LABELS, 'app.kubernetes.io/instance': `\${HOME:-x}` }), /treat as a variable/],
    [member({ transport: 'dskit-tls' }), /ringfence.dev\/secret/],
    [member({ 'memory-request': '1Gi' }), /above the memory limit.*512Mi/],
    [member({}, { volumes: { name: 'data' } }), /spec.volumes must be a list/],
    [null, /has no containers/, { members: 'all' }],
  ];
  for (const [pod, why, around] of cases)
    matches(t, injectPod(pod, OPTIONS, around), { kind: 'unfit', why }, why.source);
});

t.test('a pod in listen mode is told what its app must do, and how far its fence can advance', async (t) => {
  const resultOf = (annotations: object) => injectPod(member({ 'app-port': '7947', ...annotations }), OPTIONS);
  const mustBind = 'The app must bind port 7947 and advertise 7946';
  matches(t, resultOf({}), { warnings: including(new RegExp(`cannot advance beyond accept. ${mustBind}`)) });
  matches(t, resultOf({ sends: 'own' }), { warnings: including(new RegExp(`inbound gossip only. ${mustBind}`)) });
  matches(t, resultOf({ 'app-port': '7947,7948' }), { why: /one per ring/ });
});

t.test('a pod with a hostPort is warned unless its allowlist has networks', async (t) => {
  const containers = [{ ...APP, ports: [{ ...APP.ports[0], hostPort: 7946 }] }];
  const isWarned = (annotations: object) =>
    JSON.stringify(injectPod(member(annotations, { containers }), OPTIONS)).includes('has a hostPort');
  t.strictSame([{ 'admit-dns': 'ring.test' }, { 'admit-cidrs': '10.0.0.0/8' }, {}].map(isWarned), [true, false, false]);
});

t.test('a pod without the member label is injected only if its namespace or the installation opts in', async (t) => {
  const pod = member({}, {}, { 'app.kubernetes.io/instance': 'shop' });
  const contexts: InjectionContext[] = [{}, { members: 'listing' }, { namespaceAnnotations: { inject: 'enabled' } }];
  t.strictSame(
    contexts.map((context) => injectPod(pod, OPTIONS, context).kind === 'patched'),
    [false, true, true],
  );
});

t.test('a port that the arguments contradict is not guessed', async (t) => {
  const env = [{ name: 'PORT', value: '7947' }];
  for (const args of [
    ['-memberlist.bind-port=7947'],
    ['-memberlist.bind-port=$(PORT)'],
    ['--cluster.listen-address=[$(POD_IP)]:7947'],
    ['agent', '-node=a', '-bind', '0.0.0.0:7947'],
    ['/bin/sh', '-c', 'exec consul agent -bind=0.0.0.0 -serf-lan-port=7947'],
  ]) {
    const spec = { containers: [{ name: 'app', args, env }] };
    matches(t, injectPod(member({}, spec), OPTIONS), { kind: 'unfit', why: /ringfence.dev\/port: "7947"/ }, `${args}`);
    t.equal(fenceOf({ port: '7947' }, spec)?.transparent?.port, 7947);
  }
  const helper = { name: 'alertmanager', args: ['--cluster.listen-address=:9094'] };
  t.equal(fenceOf({}, { containers: [APP, helper] })?.transparent?.port, 7946, "another container's flag");
  for (const args of [['-memberlist.bind-port=7946'], ['agent', '-bind=fd00::1'], ['--bind=:8080']])
    t.equal(fenceOf({}, { containers: [{ ...APP, args }] })?.transparent?.port, 7946, `${args}`);
});

t.test('an Alertmanager gets a fence on its default port only if it uses that port', async (t) => {
  const labels = { 'app.kubernetes.io/name': 'alertmanager', 'app.kubernetes.io/instance': 'alerts' };
  const kindWith = (...args: string[]) =>
    injectPod(member({}, { containers: [{ name: 'app', args }] }, labels), OPTIONS, { members: 'listing' }).kind;
  t.equal(kindWith(), 'patched');
  t.equal(kindWith('--cluster.listen-address=:9095'), 'unfit');
  t.equal(kindWith('--cluster.listen-address=', '--log.level=info'), 'no-member');
});

t.test("a copy's allowlist selects its original", async (t) => {
  const labels = { 'app.kubernetes.io/name': 'alertmanager-primary', 'app.kubernetes.io/instance': 'alerts' };
  const pod = injected(member({}, withPorts({}), labels), { admitPods: true }, { members: 'listing' });
  t.strictSame(configOf(pod).fences[0]?.admit?.pods?.selector, [
    'app.kubernetes.io/instance=alerts,app.kubernetes.io/name=alertmanager',
  ]);
});

/** What the webhook decides about a pod, and how it finds the pod's namespace. */
import t from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { KubernetesApi } from '../../../src/inputs/kubernetes/api.ts';
import type { Namespace } from '../../../src/inputs/kubernetes/namespace-watch.ts';
import { matchesSelector } from '../../../src/inputs/kubernetes/selector.ts';
import { jsonPatch, withValue } from '../../../src/modes/sidecar/changes.ts';
import { injectPod, type Patched } from '../../../src/modes/sidecar/inject.ts';
import { decideInjection, type Policy } from '../../../src/modes/webhook/decide.ts';
import { createNamespaceLookup, NAMESPACE_TIMEOUT_MS } from '../../../src/modes/webhook/namespaces.ts';
import { type NewPod, readReview, reviewResponse } from '../../../src/modes/webhook/review.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { lacks, matches } from '../../matches.ts';
import { APP, INJECT, member, reviewOf, SKIPPED } from './pods.ts';

const POLICY: Policy = { image: 'ringfence:1', unfit: 'skip' };
const TRACES: Namespace = { uid: 'u', name: 'traces', labels: { [INJECT]: 'enabled' }, annotations: {} };
const INJECTED = injectPod(member(), POLICY, { namespace: 'traces' }) as Patched;

function decideOn(object: unknown, namespace: Partial<Namespace> = {}, policy: Partial<Policy> = {}) {
  const { pod } = readReview(reviewOf(object)) as { pod: NewPod };
  return decideInjection(pod, { ...TRACES, ...namespace }, { ...POLICY, ...policy });
}

t.test("the patch is the injector's, and a second review changes nothing", async (t) => {
  t.strictSame(decideOn(member()).patch, jsonPatch(member(), INJECTED.pod));
  t.strictSame(decideOn(INJECTED.pod, {}, { image: 'ringfence:2' }), { outcome: 'present' });
});

t.test('opting in and out', async (t) => {
  const release = { 'app.kubernetes.io/instance': 'consul' };
  const web = member(undefined, { hostNetwork: true, containers: [{ name: 'web' }] }, release);
  t.equal(decideOn(member(), { labels: {} }).outcome, 'ignored');
  t.equal(decideOn(member(), { labels: { [INJECT]: 'disabled' } }).outcome, 'ignored');
  t.equal(decideOn(member({ [INJECT]: 'enabled' }), { labels: {} }).outcome, 'injected');
  t.equal(decideOn(member({ [INJECT]: 'disabled' })).outcome, 'ignored');
  t.equal(decideOn(member(undefined, {}, release)).outcome, 'injected', 'a gossip port is enough');
  t.equal(decideOn(web, {}, { unfit: 'deny' }).outcome, 'ignored', 'only members are denied');
});

t.test('an unfit member is skipped or denied, with its reason', async (t) => {
  const beside = (container: object) => member(undefined, { containers: [APP, container] });
  const cases: [RegExp, unknown, Partial<Namespace>?][] = [
    [/hostNetwork/, member(undefined, { hostNetwork: true })],
    [/Istio/, withValue(member(), ['metadata', 'labels', 'sidecar.istio.io/inject'], 'true')],
    [/Linkerd/, member(), { mesh: { 'linkerd.io/inject': 'enabled' } }],
    [/port 9746/, beside({ name: 'exporter', ports: [{ containerPort: 9746 }] })],
    [/on its namespace: ringfence.dev\/stage/, member(), { annotations: { stage: 'on\n\x1b[2J' } }],
  ];
  for (const [words, pod, namespace] of cases) {
    const skipped = decideOn(pod, namespace);
    const { why, patch } = skipped;
    matches(t, why, words);
    matches(t, why, /^the pod [ -~]+$/);
    t.strictSame(patch, [{ op: 'add', path: '/metadata/annotations', value: { [SKIPPED]: why } }]);
    matches(t, reviewResponse('u', skipped), { response: { uid: 'u', allowed: true, warnings: [words] } });
    const denied = reviewResponse('u', decideOn(pod, namespace, { unfit: 'deny' }));
    matches(t, denied, { response: { uid: 'u', allowed: false, status: { code: 403, message: why } } });
  }
});

t.test('a skipped member says when that cuts it off', async (t) => {
  const why = (annotations: Record<string, string>) => decideOn(member({}, { hostNetwork: true }), { annotations }).why;
  matches(t, why({ stage: 'enforce' }), /^the pod IS CUT OFF.*at enforce.*hostNetwork/);
  lacks(t, why({ stage: 'accept' }), /CUT OFF/);
});

t.test('a copy of a skipped pod loses the reason when it gets a sidecar', async (t) => {
  const removals = decideOn(member({ [SKIPPED]: 'once' })).patch?.filter(({ op }) => op === 'remove');
  t.strictSame(removals, [{ op: 'remove', path: '/metadata/annotations/ringfence.dev~1skipped' }]);
});

t.test('a mesh that came after the sidecar', async (t) => {
  const meshed = withValue(INJECTED.pod, ['metadata', 'annotations', 'linkerd.io/proxy-version'], 'edge');
  const mesh = { 'config.linkerd.io/skip-inbound-ports': '7946', 'config.linkerd.io/skip-outbound-ports': '7946' };
  matches(t, decideOn(meshed, { mesh }), { outcome: 'present' }, 'the mesh leaves the port alone');
  matches(t, decideOn(meshed, {}, { unfit: 'deny' }), { outcome: 'denied', why: /Linkerd/ });
});

t.test('beside a gateway', async (t) => {
  const beside = (gateway: object, annotations?: object) =>
    decideOn(member(annotations), {}, { gateway: parseConfig(JSON.stringify({ gateway }), 'file', {}).gateway });
  matches(t, beside({}), { outcome: 'skipped', why: /protected by the gateway/ });
  t.equal(beside({}, { [INJECT]: 'enabled' }).outcome, 'injected');
  t.equal(beside({ namespaces: ['logs'] }).outcome, 'injected');
  t.equal(beside({ selector: 'app=loki' }).outcome, 'injected');
  t.equal(beside({ ports: ['serf'] }).outcome, 'injected', 'the gateway finds no port to guard');
  const renaming = { cluster: 'eu.{namespace}' };
  matches(t, beside(renaming, { [INJECT]: 'enabled' }), { outcome: 'skipped', why: /cluster: eu.traces$/ });
  t.equal(beside(renaming, { [INJECT]: 'enabled', 'ringfence.dev/cluster': 'eu.traces' }).outcome, 'injected');
});

t.test("the gateway's label selectors", async (t) => {
  const labels = { app: 'tempo', domain: 'eu', empty: '' };
  const fitting = [
    'domain',
    '!tier',
    'app==tempo',
    ' app = tempo , tier!=x',
    'empty=',
    'app in (loki, tempo),domain',
    'tier notin (a,b)',
  ];
  const others = [
    'constructor',
    '!app',
    'app=temp',
    'app!=tempo',
    'tier=',
    'domain,app in (loki)',
    'app notin (a,tempo)',
  ];
  t.strictSame(
    [...fitting, ...others].filter((one) => matchesSelector(one, labels)),
    fitting,
  );
});

t.test('only the creation of a pod is reviewed', async (t) => {
  for (const other of [{ operation: 'UPDATE' }, { kind: { group: 'apps', kind: 'Deployment' } }]) {
    t.strictSame(readReview(reviewOf(member(), other)), { uid: 'review-1', isDryRun: false, pod: undefined });
  }
});

t.test('a body that is no review is refused with its cause', async (t) => {
  matches(t, readReview('{"password'), /^the body is not JSON$/);
  matches(t, readReview('null'), /not an AdmissionReview of admission.k8s.io\/v1$/);
  matches(t, readReview(reviewOf(member()).replace('io/v1', 'io/v1beta1')), /apiVersion is missing or invalid/);
  matches(t, readReview(reviewOf(member(), { namespace: 'a,b' })), /request.namespace is missing or invalid/);
  matches(t, readReview(reviewOf(null)), /needs request.namespace and request.object/);
});

t.test('a silent API server does not hold a review', async (t) => {
  const clock = createFakeClock();
  const get: KubernetesApi['get'] = (_path, _query, _take, signal) =>
    new Promise((_, reject) => signal?.addEventListener('abort', () => reject(signal.reason)));
  const namespaces = createNamespaceLookup({ api: { get } as KubernetesApi, clock, onProblem() {} });
  const refused = t.rejects(
    namespaces.find('traces', () => true),
    /namespace traces within 3 s/,
  );
  await clock.pass(NAMESPACE_TIMEOUT_MS);
  await refused;
});

const PORTLESS = { containers: [{ name: 'app', image: 'quay.example:5000/cortexproject/cortex:v1@sha256:ab' }] };
const named = (name: string) => ({ 'app.kubernetes.io/name': name, 'app.kubernetes.io/instance': 'r' });

t.test('a known app gets a sidecar that starts at observe, and is never denied', async (t) => {
  const weaviate = (spec = {}) =>
    member(undefined, { ...PORTLESS, ...spec }, { app: 'weaviate', 'app.kubernetes.io/name': 'weaviate' });
  const annotations = { stage: 'enforce', cluster: 'tempo', wire: 'own' };
  const { outcome, patch } = decideOn(weaviate(), { annotations });
  t.equal(outcome, 'injected');
  matches(
    t,
    JSON.stringify(patch),
    /cluster: weaviate\.\$\{NAMESPACE\}\\n +stage: auto\\n +transparent:\\n +port: 7000/,
  );
  t.equal(decideOn(weaviate({ hostNetwork: true }), {}, { unfit: 'deny' }).outcome, 'skipped');
});

t.test('a known app keeps its sidecar beside a gateway that knows the app too', async (t) => {
  const containers = [{ name: 'app', image: 'app', ports: [{ name: 'clusterpeer-tcp', containerPort: 9094 }] }];
  const { gateway } = parseConfig('gateway: {}', 'file', {});
  const { outcome, warnings } = decideOn(member(undefined, { containers }, named('alertmanager')), {}, { gateway });
  t.equal(outcome, 'injected');
  matches(t, warnings?.at(-1), /annotate the pod with ringfence\.dev\/cluster: alertmanager\.r\.traces$/);
});

t.test('a pod that runs a known app and is left out is warned of', async (t) => {
  matches(t, decideOn(member(undefined, PORTLESS, named('cortex'))), {
    outcome: 'ignored',
    warnings: [/^the pod gets no fence, but runs cortex: if it gossips, annotate it/],
  });
  t.equal(decideOn(member(undefined, PORTLESS, named('loki'))).warnings, undefined, 'another image');
});

t.test('a pod with a list in place of its annotations is skipped, and keeps the reason', async (t) => {
  const { outcome, why, patch } = decideOn(member([], { hostNetwork: true }));
  t.equal(outcome, 'skipped');
  t.strictSame(patch, [{ op: 'replace', path: '/metadata/annotations', value: { [SKIPPED]: why } }]);
});

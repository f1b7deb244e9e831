/** Which new pods get the init container that waits for the gateway. */
import t from 'tap';
import { valueAt } from '../../../src/inputs/config/file/fields.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { RingObject } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { readLimitRange } from '../../../src/inputs/kubernetes/limit-range.ts';
import { type AwaitContext, awaitGatewayPatch } from '../../../src/modes/webhook/await-gateway.ts';
import { type NewPod, readReview } from '../../../src/modes/webhook/review.ts';
import { including, matches } from '../../matches.ts';
import { APP, member, reviewOf } from './pods.ts';

const CONTAINER = { name: 'ringfence-await', image: 'ringfence:1' };

interface Cluster extends Partial<Pick<AwaitContext, 'mode' | 'gossipRings' | 'limitRanges'>> {
  readonly settings?: object;
  readonly imagePullSecrets?: readonly string[];
}

function patchOf(object: unknown, annotations = {}, cluster: Cluster = {}) {
  const { mode = 'always', gossipRings = [], settings = {}, imagePullSecrets = [], limitRanges } = cluster;
  const { pod } = readReview(reviewOf(object)) as { pod: NewPod };
  const { gateway } = parseConfig(JSON.stringify({ gateway: settings }), 'g.yaml', {});
  return awaitGatewayPatch(
    pod,
    { mode, gossipRings, limitRanges, namespace: { uid: 'u', name: 'traces', labels: {}, annotations } },
    { image: 'ringfence:1', awaitService: 'ringfence-await.ringfence.svc', imagePullSecrets, gateway },
  );
}

t.test('a member waits before anything else of it starts', async (t) => {
  matches(t, patchOf(member()), including({ op: 'add', path: '/spec/initContainers', value: [CONTAINER] }));
  const withInit = member(undefined, { initContainers: [{ name: 'migrate' }] });
  matches(t, patchOf(withInit), including({ op: 'add', path: '/spec/initContainers/0', value: CONTAINER }));
});

t.test('the pod gets no volume or annotation, which could block a drain', async (t) => {
  t.strictSame(
    patchOf(member()).map(({ path }) => path),
    ['/spec/initContainers'],
  );
});

const RELEASE = { 'app.kubernetes.io/name': 'mine', 'app.kubernetes.io/instance': 'a' };
const MEMBER = member(undefined, {}, { ...RELEASE, 'app.kubernetes.io/part-of': 'memberlist' });

function gossipRing(status: object, change: Partial<RingObject> = {}): RingObject {
  const metadata = { uid: 'u', namespace: 'traces', name: 'a.traces', version: '1', generation: 1, created: '' };
  const required = { observedGeneration: 1, installation: 'i', conditions: [] };
  return { ...metadata, spec: {}, status: { ...required, stages: ['observe'], ...status }, ...change };
}

const waits = (cluster: Cluster, pod: unknown = MEMBER, annotations = {}): boolean =>
  patchOf(pod, annotations, { mode: 'auto', ...cluster }).length > 0;

t.test('with auto, a pod waits only if its ring filters gossip or is configured to', async (t) => {
  const inRing = (...given: Parameters<typeof gossipRing>) => waits({ gossipRings: [gossipRing(...given)] });
  t.equal(waits({}), false, 'a new ring');
  t.equal(inRing({}), false, 'observe');
  t.equal(inRing({ stages: ['observe', 'accept'] }), true);
  t.equal(inRing({ step: { from: 'observe', to: 'accept' } }), true);
  t.equal(inRing({ goal: 'accept' }), true);
  t.equal(inRing({}, { spec: { stage: 'auto' }, status: {} }), true, 'a spec that the leader has not seen');
  t.equal(waits({ settings: { stage: 'auto' } }), true);
  t.equal(waits({ settings: { stage: 'auto' }, gossipRings: [gossipRing({})] }), true);
  t.equal(waits({ settings: { stage: 'auto', rings: [{ ring: 'a.traces', stage: 'observe' }] } }), false);
  t.equal(waits({}, MEMBER, { stage: 'enforce' }), true, "the namespace's annotation");
});

t.test('with auto, a ring that a user keeps at observe adds nothing', async (t) => {
  const settings = { stage: 'auto' };
  t.equal(waits({ settings, gossipRings: [gossipRing({}, { spec: { stage: 'observe' } })] }), false);
  t.equal(waits({ settings, gossipRings: [gossipRing({ heldAt: 'observe' }, { spec: { stage: 'auto' } })] }), false);
});

t.test("a GossipRing counts if it is in the pod's namespace, or lists that namespace", async (t) => {
  const elsewhere = (status: object) => [gossipRing({ stages: ['enforce'], ...status }, { namespace: 'other' })];
  t.equal(waits({ gossipRings: elsewhere({}) }), false);
  t.equal(waits({ gossipRings: elsewhere({ namespaces: ['other', 'traces'] }) }), true);
});

t.test('a ring that is not named as its pods imply is found by its app', async (t) => {
  const ring = gossipRing({ stages: ['enforce'], namings: { 'traces/a/mine': 'app' } }, { name: 'mine.a.traces' });
  t.equal(waits({ gossipRings: [ring] }), true);
});

t.test('a sibling waits like the members of its release', async (t) => {
  const sibling = (labels: object = {}) =>
    member(undefined, { containers: [{ name: 'querier' }] }, { ...RELEASE, ...labels });
  const ringAt = (stage: string, naming = 'release') => [
    gossipRing({ stages: [stage], namings: { 'traces/a/mine': naming } }),
  ];
  const gossipRings = ringAt('enforce');
  t.equal(waits({ gossipRings }, sibling()), true);
  t.equal(waits({ gossipRings: ringAt('observe') }, sibling()), false);
  t.equal(waits({ gossipRings: ringAt('observe'), mode: 'always' }, sibling()), true);
  t.equal(waits({ gossipRings: ringAt('enforce', 'table') }, sibling()), false, 'the table finds all members');
  t.equal(waits({ gossipRings }, sibling({ 'app.kubernetes.io/name': 'postgres' })), false, 'another app');
  t.equal(waits({ gossipRings }, sibling({ 'app.kubernetes.io/component': 'canary' })), false);
  t.equal(waits({ gossipRings, settings: { selector: 'a=b' } }, sibling()), false, 'a selector has no siblings');
  const settings = { stage: 'auto' };
  t.equal(waits({ settings }, sibling({ 'app.kubernetes.io/name': 'cortex' })), true, 'a new release of a known chart');
  t.equal(waits({ settings }, sibling()), false, 'a release without members');
});

t.test("with auto, a pod waits only if it has all of the image's pull secrets", async (t) => {
  const cluster = { settings: { stage: 'auto' }, imagePullSecrets: ['a', 'b'] };
  const having = (...names: string[]) => member(undefined, { imagePullSecrets: names.map((name) => ({ name })) });
  t.strictSame(
    [having(), having('a'), having('b', 'c', 'a')].map((pod) => waits(cluster, pod)),
    [false, false, true],
  );
  t.equal(waits({ ...cluster, mode: 'always' }, having()), true, "with true, the chart's condition decides");
});

t.test('a pod that no gateway will guard does not wait', async (t) => {
  t.strictSame(patchOf(member(undefined, {}, { app: 'web' })), [], 'no member');
  t.strictSame(patchOf(member(undefined, { hostNetwork: true })), [], "on the node's network");
  t.strictSame(patchOf(member(), { fence: 'off' }), [], 'left alone by its namespace');
  t.strictSame(patchOf(member(undefined, { containers: [APP, { name: 'ringfence' }] })), [], 'with a sidecar');
  t.strictSame(patchOf(member(undefined, { initContainers: [CONTAINER] })), [], 'a copy of a pod that waits');
});

const addedTo = (spec: object, ...path: readonly string[]): unknown =>
  valueAt(
    patchOf(member(undefined, spec)).find((one) => one.path === '/spec/initContainers'),
    ['value', 0, ...path],
  );

t.test('a pod that can run only where there are no gateways does not wait', async (t) => {
  const requiring = (...values: string[][]): object => {
    const nodeSelectorTerms = values.map((some) => ({
      matchExpressions: [{ key: 'kubernetes.io/os', operator: 'In', values: some }],
    }));
    return { affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } } };
  };
  const specs = [
    { os: { name: 'windows' } },
    { schedulerName: 'fargate-scheduler' },
    { nodeSelector: { type: 'virtual-kubelet' } },
    requiring(['windows']),
  ];
  for (const spec of specs) t.equal(addedTo(spec), undefined, JSON.stringify(spec));
  t.ok(addedTo(requiring(['windows'], ['linux'])));
  t.ok(addedTo(requiring(['windows', 'linux'])));
});

t.test("only a pod that may be out of every gateway's reach has a timeout", async (t) => {
  const hasTimeout = (spec: object): boolean => /^limit=10m$/m.test(String(addedTo(spec, 'command', '2')));
  t.equal(hasTimeout({}), false);
  t.equal(hasTimeout({ tolerations: [{ operator: 'Exists' }] }), false);
  t.equal(hasTimeout({ tolerations: [{ key: 'virtual-kubelet.io/provider', operator: 'Exists' }] }), true);
  t.equal(hasTimeout({ runtimeClassName: 'gvisor' }), true);
});

t.test('the container requests little, as far as the QoS class and the LimitRanges allow', async (t) => {
  const resourcesFor = (resources: object, limit: object = {}, namespace = 'traces'): unknown => {
    const range = readLimitRange({
      metadata: { uid: 'u', namespace },
      spec: { limits: [{ type: 'Container', ...limit }] },
    });
    const [added] = patchOf(
      member(undefined, { containers: [{ ...APP, resources }] }),
      {},
      { limitRanges: range && [range] },
    );
    return valueAt(added, ['value', 0, 'resources']);
  };
  const [large, larger] = [
    { cpu: '2', memory: '4Gi' },
    { cpu: '4', memory: '8Gi' },
  ];
  const burstable = { requests: large, limits: larger };
  const small = { requests: { cpu: '10m', memory: '32Mi' }, limits: larger };
  const guaranteed = (amounts: object): object => ({ requests: amounts, limits: amounts });
  t.strictSame(resourcesFor({}), { requests: {}, limits: {} }, 'BestEffort');
  t.strictSame(resourcesFor(burstable), small);
  t.strictSame(resourcesFor(guaranteed(large)), guaranteed({ cpu: '200m', memory: '128Mi' }));
  const tiny = guaranteed({ cpu: '50m', memory: '100Mi' });
  t.strictSame(resourcesFor(tiny), tiny, 'never more than the app');
  const min = { cpu: '500m', memory: '64Mi' };
  t.strictSame(resourcesFor(burstable, { min }), { requests: min, limits: larger });
  t.strictSame(resourcesFor(guaranteed(large), { min }), guaranteed({ cpu: '500m', memory: '128Mi' }));
  t.strictSame(resourcesFor(burstable, { min }, 'other'), small, "another namespace's");
  t.strictSame(resourcesFor(burstable, { min, type: 'Pod' }), small, 'the totals of the pod do not change');
  t.strictSame(resourcesFor(burstable, { maxLimitRequestRatio: { cpu: '2' } }), {
    requests: { cpu: '2', memory: '32Mi' },
    limits: larger,
  });
});

const limitedTo = (memory: string): object => ({ resources: { limits: { memory } } });

t.test(
  'without the LimitRanges, it has the amounts of a container with enough memory, but not its devices',
  async (t) => {
    const [requests, limits] = [{ cpu: '10m' }, { memory: '1Gi', 'ephemeral-storage': '1G' }];
    const app = { ...APP, resources: { requests, limits: { ...limits, 'example.org/gpu': '1' } } };
    t.strictSame(addedTo({ containers: [limitedTo('20Mi'), app] }, 'resources'), { requests, limits });
    t.strictSame(addedTo({}, 'resources'), { requests: {}, limits: {} }, 'a BestEffort pod stays one');
    const fits = (memory: string): boolean => addedTo({ containers: [{ ...APP, ...limitedTo(memory) }] }) !== undefined;
    const enough = ['96Mi', '100M', '100000k', '1e9', '1288490188800m', '0'];
    t.strictSame([...enough, '95Mi', '96M', '64000000', '53687091200m'].filter(fits), enough);
    t.equal(addedTo(limitedTo('64Mi')), undefined, 'the limit of the whole pod counts too');
  },
);

t.test("the container has the app's user, unless that is root", async (t) => {
  const contextOf = (ofPod: object, ofApp: object): unknown[] =>
    ['runAsUser', 'seccompProfile'].map((key) =>
      addedTo({ securityContext: ofPod, containers: [{ ...APP, securityContext: ofApp }] }, 'securityContext', key),
    );
  const seccompProfile = { type: 'RuntimeDefault' };
  t.strictSame(contextOf({ seccompProfile }, { runAsUser: 1_000_660_000 }), [1_000_660_000, seccompProfile]);
  t.strictSame(contextOf({ runAsUser: 10_001 }, {}), [10_001, undefined]);
  t.strictSame(contextOf({ runAsUser: 0 }, {}), [7946, undefined]);
});

t.test('the container uses the image on the node, because the pod may lack the secret to pull it', async (t) => {
  t.equal(addedTo({}, 'imagePullPolicy'), 'IfNotPresent');
});

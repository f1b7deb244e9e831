import { readFileSync } from 'node:fs';
import t from 'tap';
import { renderCrd } from '../../../scripts/crd.ts';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import { objectNameOf, type RingObject } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { type Pod, readPod } from '../../../src/inputs/kubernetes/pod.ts';
import { planPod } from '../../../src/modes/gateway/plan.ts';
import {
  acceptSpec,
  appNameOf,
  configuredStagesOf,
  type ListedRing,
  labelFactsOf,
  listRings,
  membersOfRing,
  namingsOf,
  selectedAddresses,
  siblingNodesOf,
} from '../../../src/modes/leader/gossip-rings.ts';
import { podDigestsOf } from '../../../src/modes/leader/status/pod-digests.ts';
import { digestOf } from '../../../src/modes/leader/status/status.ts';
import { matches } from '../../matches.ts';
import { lokiPod, podOf, tempoPod } from '../gateway/pods.ts';
import { reportedFence, reportedRing } from './reports.ts';

const GATEWAY = gatewaySchema(fenceSchema.shape).parse({ cluster: 'tempo', stage: 'observe' });

function member(namespace: string, nodeName: string, annotations = {}, namespaceAnnotations = {}) {
  const pod = readPod({
    metadata: {
      uid: nodeName,
      namespace,
      name: `on-${nodeName}`,
      annotations,
      labels: { 'app.kubernetes.io/name': 'tempo' },
    },
    spec: { nodeName, containers: [{ name: 'app' }] },
    status: { podIP: '10.0.0.1' },
  }) as Pod;
  const plan = planPod({ pod, namespaceAnnotations }, GATEWAY);
  return { pod, namespaceAnnotations, plan, rings: plan.rings };
}

const object = (namespace: string, created: string, spec = {}, status = {}): RingObject => ({
  ...{ uid: namespace, namespace, name: 'tempo', version: '1', generation: 1, created, spec, status },
});

t.test('the CRD is what npm run docs makes', async (t) => {
  t.equal(readFileSync(new URL('../../../deploy/chart/files/crd.yaml', import.meta.url), 'utf8'), renderCrd());
});

t.test('every ring has an object name of its own that Kubernetes takes', async (t) => {
  t.equal(objectNameOf('tempo.prod'), 'tempo.prod');
  const names = ['prod/Alerts', 'prod/alerts', '../..', '<b>ü\n', 'x'.repeat(255), 'a..b', '-'].map(objectNameOf);
  t.equal(new Set(names).size, names.length);
  for (const name of names) matches(t, name, /^(?:[a-z0-9]+-){0,25}[0-9a-f]{16}$/);
});

t.test('an object counts only in a namespace with pods of the ring, and the oldest first', async (t) => {
  const pods = [member('b', 'n1'), member('c', 'n2'), member('c', 'n3', { 'ringfence.dev/fence': 'off' })];
  const [made] = listRings(pods, [object('a', '2001')]) as [ListedRing];
  t.strictSame([made.namespace, made.object, made.nodes, appNameOf(made)], ['c', undefined, ['n1', 'n2'], 'tempo']);
  t.equal(listRings(pods, [object('a', '2001'), object('c', '2003'), object('b', '2002')])[0]?.namespace, 'b');
  t.equal(
    listRings(pods, [object('b', '2001'), object('a', '2002', {}, { ring: 'tempo' })])[0]?.namespace,
    'a',
    'once chosen, it stays',
  );
});

t.test('a wrong spec leaves the ring with the last one that was accepted', async (t) => {
  const [ring] = listRings([member('a', 'n1')], []) as [ListedRing];
  const status = { observedGeneration: 1, installation: 'a', conditions: [], settings: { quarantine: true } };
  const accept = (spec: object) => acceptSpec(object('a', '', spec, status), ring, GATEWAY);
  t.strictSame(accept({ stage: 'label' }), {
    rawSpec: { stage: 'label' },
    spec: { stage: 'label' },
    specError: undefined,
  });
  const kept = { rawSpec: status.settings, spec: status.settings };
  matches(t, accept({ admit: { cidrs: ['10.0.0.0/99\n'] } }), {
    ...kept,
    specError: /^spec\.admit\.cidrs\[0\] [ -~]+$/,
  });
  matches(t, accept({ encryption: { keyFiles: ['/etc/shadow'] } }), { ...kept, specError: /unknown key/ });
  matches(t, accept({ wire: 'own' }), { ...kept, specError: /^it conflicts with the settings of a\/on-n1: stage / });
  const pending = { ...ring, pods: ring.pods.map((one) => ({ ...one, pod: { ...one.pod, addresses: [] } })) };
  matches(
    t,
    acceptSpec(object('a', '', { wire: 'own' }), pending, GATEWAY),
    { specError: /^it conflicts with the settings of/ },
    'also before it runs',
  );
  const plan = planPod(member('a', 'n1'), GATEWAY, () => ({ wire: 'own' }));
  matches(
    t,
    plan,
    { fences: [{ labelModes: { wire: 'none' } }], warnings: [/^ignores its GossipRing's spec/] },
    'a later pod keeps a fence',
  );
});

t.test("a spec outranks the namespace's annotations, and its stage those of the pod too", async (t) => {
  const known = member(
    'a',
    'n1',
    { 'ringfence.dev/stage': 'accept', 'ringfence.dev/quarantine': 'off' },
    { 'dscp-marks': 'off' },
  );
  const spec = { stage: 'enforce', quarantine: true, transparent: { dscpMarks: true } } as const;
  const plan = planPod(known, GATEWAY, () => spec);
  matches(t, plan, {
    isStageAnnotated: false,
    fences: [{ stage: undefined, auto: false, quarantine: false, mode: { dscpMarks: true } }],
  });
  t.equal(planPod(known, GATEWAY, () => ({ stage: 'auto' })).fences[0]?.auto, false);
});

t.test('a node with only siblings is asked, and a sibling counts once it has a fence', async (t) => {
  const sibling = (node: string) => ({ ...member('a', node), origin: { siblingOf: [] } });
  const [ring] = listRings([member('a', 'n1'), sibling('n2'), sibling('n3')], []);
  if (ring === undefined) throw new TypeError('there is no ring');
  t.strictSame([ring.nodes, siblingNodesOf(ring)], [['n1'], ['n2', 'n3']]);
  t.equal(membersOfRing(ring, []).length, 1);
  t.equal(membersOfRing(ring, [{ name: 'a/on-n1' }, { name: 'a/on-n3:7946' }]).length, 2);
});

t.test('the apps of an umbrella release leave their common ring once all its fences are at observe', async (t) => {
  const labels = { 'app.kubernetes.io/instance': 'r' };
  const node = {
    node: 'n',
    waiting: [],
    isFresh: true,
    whyUnresponsive: undefined,
    report: reportedRing([reportedFence('a')]),
  };
  const namings = (nodes: Parameters<typeof namingsOf>[2], status: Parameters<typeof namingsOf>[3], written = {}) => {
    const gateway = gatewaySchema(fenceSchema.shape).parse(written);
    const pods = [lokiPod({ labels }), tempoPod({ labels })].map((object) => {
      const known = { pod: podOf(object), namespaceAnnotations: {} };
      const plan = planPod(known, gateway);
      return { ...known, plan, rings: plan.rings };
    });
    return namingsOf(listRings(pods, [])[0] as ListedRing, gateway, nodes, status);
  };
  const together = { 'default/r/loki': 'release', 'default/r/tempo': 'release' };
  t.strictSame(namings([node], { stages: ['observe'] }), { ...together, 'default/r/loki': 'app' });
  t.strictSame(namings([node], { stages: ['observe', 'accept'] }), together);
  t.strictSame(namings([node], { stages: ['observe'], step: { from: 'observe', to: 'accept' } }), together);
  t.strictSame(namings([node, { ...node, isFresh: false }], { stages: ['observe'] }), together);
  t.strictSame(namings([{ ...node, report: undefined }], { stages: ['observe'] }), together);
  t.strictSame(namings([node], { stages: ['observe'] }, { cluster: 'prod' }), together);
  t.strictSame(namings([node], { stages: ['observe'], heldAt: 'observe' }), together);
  t.strictSame(namings([node], { stages: ['observe'], settings: { quarantine: true } }), together);
  t.strictSame(namings([node], { stages: ['observe'] }, { rings: [{ ring: 'r.default' }] }), together);
  t.equal(namings([node], { stages: ['observe'] }, { rings: [{ ring: '*.default' }] })?.['default/r/loki'], 'app');
  t.strictSame(namings([node], { stages: ['observe'] }, { selector: 'a' }), {
    'default/r/loki': 'selector',
    'default/r/tempo': 'selector',
  });
});

t.test('a ring is ruled from where its members run, or last ran', async (t) => {
  const running = (namespace: string) => {
    const one = member(namespace, namespace);
    return { ...one, pod: { ...one.pod, running: true } };
  };
  const ruling = (namespace: string, namespaces: string[]) =>
    object(namespace, '2001', { stage: 'accept' }, { ring: 'tempo', namespaces });
  const ringOf = (...given: Parameters<typeof listRings>) => listRings(...given)[0] as ListedRing;
  const moved = ringOf([member('a', 'n1'), running('b')], [ruling('a', [])]);
  t.strictSame([moved.namespace, moved.object, moved.pods.length, moved.handovers], ['b', undefined, 1, 1]);
  for (const status of [{ namespaces: ['b'] }, {}]) {
    const resting = object('b', '2002', {}, { ...status, stages: ['enforce'] });
    t.strictSame(listRings([member('a', 'n1')], [object('a', '2001'), resting]), [], 'it is scaled to zero');
    t.equal(ringOf([member('b', 'n1')], [object('a', '2001'), resting]).object, resting, 'and comes back');
  }
  const spanning = ruling('a', ['a', 'b']);
  t.strictSame(ringOf([running('a'), running('b')], [spanning]).namespaces, ['a', 'b']);
  const duplicate = object('b', '2002', { stage: 'observe' }, { observedGeneration: 1 });
  const inRollout = ringOf([running('b')], [spanning, duplicate]);
  t.equal(inRollout.object, spanning);
  matches(t, acceptSpec(spanning, inRollout, GATEWAY), {
    specError: /no member runs in this namespace, so set the spec on the GossipRing in b/,
  });
  t.equal(ringOf([running('b')], [spanning, { ...duplicate, generation: 2 }]).namespace, 'b');
});

t.test("a ring's pods supply its configured stages, and say whether a user has named it", async (t) => {
  const ringOf = (...members: ReturnType<typeof member>[]) => listRings(members, [])[0] as ListedRing;
  const annotated = ringOf(member('a', 'n1', { 'ringfence.dev/stage': 'label', 'ringfence.dev/cluster': 'named' }));
  matches(t, configuredStagesOf(annotated), [{ stage: 'label', source: 'pod annotation' }]);
  t.strictSame(labelFactsOf(annotated), { ring: 'named', hasExplicitName: true });
  const { pod } = member('a', 'n1');
  const plan = planPod({ pod, namespaceAnnotations: {} }, gatewaySchema(fenceSchema.shape).parse({}));
  matches(
    t,
    labelFactsOf({
      ...annotated,
      ring: plan.rings?.[0]?.cluster ?? '',
      pods: [{ pod, namespaceAnnotations: {}, plan, rings: plan.rings }],
    }),
    { hasExplicitName: false },
  );
});

t.test('only the pods of a ring that no known app has claimed count as selected', async (t) => {
  const selected = member('a', 'n1');
  const others = [
    { ...selected, rings: [] },
    { ...selected, origin: { app: {} as never } },
  ];
  t.strictSame([[...selectedAddresses([selected])], [...selectedAddresses(others)]], [['10.0.0.1'], []]);
});

t.test('digests ignore the order of keys, and pods that are not running or are terminating', async (t) => {
  t.equal(digestOf({ b: 1, a: { d: null, c: 2 } }), digestOf({ a: { c: 2, d: null }, b: 1 }));
  t.not(digestOf(['a']), digestOf({ 0: 'a' }));
  const pod = podOf(tempoPod());
  const others = [
    { ...pod, uid: 'pending', running: false },
    { ...pod, uid: 'leaving', leaving: true },
  ];
  t.strictSame(podDigestsOf([pod, ...others].map((one) => ({ pod: one }))), [digestOf([pod.uid])]);
});

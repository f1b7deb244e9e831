/** Which pods a gateway finds without a setting, in which ring, and at which stage. */
import t from 'tap';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import { surveyPods } from '../../../../src/modes/gateway/members/survey.ts';
import { matches } from '../../../matches.ts';
import {
  alertmanagerPod,
  consulClientPod,
  consulServerPod,
  lokiPod,
  makePod,
  mimirPod,
  podOf,
  tempoPod,
} from '../pods.ts';

function survey(pods: readonly object[], settings = '', namespaceAnnotations = {}) {
  const { gateway } = parseConfig(`gateway: { ${settings} }`, 'g.yaml', {});
  if (gateway === undefined) throw new TypeError('the file has no gateway');
  return surveyPods(
    pods.map((pod) => ({ pod: podOf(pod), namespaceAnnotations })),
    gateway,
  );
}

/** `RING: POD:PORT …`, with a question mark behind a sibling. */
const ringsOf = (...args: Parameters<typeof survey>) =>
  survey(...args).rings.map(({ cluster, members, siblings }) => {
    const names = [...members, ...siblings].map(
      ({ pod, port, origin }) => `${pod.name}:${port}${origin.siblingOf ? '?' : ''}`,
    );
    return `${cluster}: ${names.join(' ')}`;
  });

const fenceOf = (...args: Parameters<typeof survey>) => survey(...args).rings[0]?.members[0]?.fence;

const of = (name: string, release: string, more = {}) => ({
  'app.kubernetes.io/name': name,
  'app.kubernetes.io/instance': release,
  ...more,
});
const pod = (name: string, labels: Record<string, string>, port?: readonly [string, number], parts = {}) =>
  makePod(name, labels, [['http', 8080], ...(port ? [port] : [])], parts);

const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const PART = { 'app.kubernetes.io/component': 'part' };
const LOKI_STACK = of('lokistack', 'logs', { 'loki.grafana.com/gossip': 'true' });
const TEMPO_STACK = of('tempo', 'traces', { 'tempo-gossip-member': 'true', ...PART });
const TEMPO_JSONNET = { app: 'ingester', 'tempo-gossip-member': 'true' };
const bitnami = (name: string, app: string, labels = {}) =>
  pod(name, of(`grafana-${app}`, 'r', { [`${app}-gossip-member`]: 'true', ...labels }), ['http-memberlist', 7946]);

const APPS: Readonly<Record<string, readonly [pods: readonly object[], ring: string]>> = {
  'tempo-distributed': [
    [tempoPod({ name: 'a' }), pod('cache', of('tempo', 'tempo', PART))],
    'tempo.default: a:7946 cache:7946?',
  ],
  'tempo, one binary': [[pod('a', of('tempo', 'traces'))], 'tempo.traces.default: a:7946'],
  loki: [[lokiPod({ name: 'a' })], 'loki.default: a:7946'],
  'mimir-distributed': [
    [mimirPod({ name: 'a' }), pod('frontend', of('mimir', 'mimir'))],
    'mimir.default: a:7946 frontend:7946?',
  ],
  cortex: [
    [pod('a', of('cortex', 'c', MEMBER), ['gossip', 7946]), pod('querier', of('cortex', 'c'))],
    'c.default: a:7946 querier:7946?',
  ],
  pyroscope: [
    [pod('a', of('pyroscope', 'p'), ['memberlist', 7946]), pod('nginx', of('pyroscope', 'p'))],
    'pyroscope.p.default: a:7946 nginx:7946?',
  ],
  'Alertmanager of the operator': [[alertmanagerPod({ name: 'a' })], 'alertmanager.main.default: a:9094'],
  alertmanager: [[pod('a', of('alertmanager', 'm'), ['clusterpeer-tcp', 9094])], 'alertmanager.m.default: a:9094'],
  consul: [
    [
      consulServerPod({ name: 'a' }),
      consulClientPod({ name: 'b' }),
      pod('injector', { app: 'consul', release: 'consul' }),
    ],
    'consul.consul.default: a:8301 b:8301',
  ],
  weaviate: [[pod('a', { app: 'weaviate', 'app.kubernetes.io/name': 'weaviate' })], 'weaviate.default: a:7000'],
  'loki-operator': [
    [pod('a', LOKI_STACK, ['gossip-ring', 7946]), pod('compactor', LOKI_STACK)],
    'lokistack.logs.default: a:7946 compactor:7946?',
  ],
  'tempo-operator': [
    [pod('a', TEMPO_STACK, ['http-memberlist', 7946]), pod('frontend', TEMPO_STACK)],
    'tempo.traces.default: a:7946 frontend:7946?',
  ],
  "Mimir's jsonnet": [[pod('a', { gossip_ring_member: 'true' }, ['gossip-ring', 7946])], 'gossip-ring.default: a:7946'],
  "Loki's jsonnet": [
    [pod('a', { loki_gossip_member: 'true' }, ['gossip-ring', 7946])],
    'loki.gossip-ring.default: a:7946',
  ],
  "Tempo's jsonnet": [
    [pod('a', TEMPO_JSONNET), pod('frontend', { app: 'query-frontend' })],
    'tempo.gossip-ring.default: a:7946',
  ],
  "Bitnami's Loki": [
    [bitnami('a', 'loki'), pod('index-gateway', of('grafana-loki', 'r', { 'loki-gossip-member': 'true' }))],
    'grafana-loki.r.default: a:7946 index-gateway:7946?',
  ],
  "Bitnami's Mimir": [
    [bitnami('a', 'mimir'), pod('frontend', of('grafana-mimir', 'r'), ['http-memberlist', 7946])],
    'grafana-mimir.r.default: a:7946 frontend:7946',
  ],
  "Bitnami's Tempo": [[bitnami('a', 'tempo')], 'grafana-tempo.r.default: a:7946'],
  vmalertmanager: [[pod('a', of('vmalertmanager', 'vm'), ['mesh-tcp', 9094])], 'vmalertmanager.vm.default: a:9094'],
  'alertmanager with one replica': [[pod('a', of('alertmanager', 'm'))], 'alertmanager.m.default: a:9094'],
};

t.test('every known app is one ring, with nothing typed', async (t) => {
  for (const [app, [pods, ring]] of Object.entries(APPS)) {
    t.strictSame(ringsOf(pods), [ring], app);
    t.strictSame(survey(pods).others, [], app);
  }
});

t.test('a written selector takes the pods that it fits, under the names that they had', async (t) => {
  const pods = [alertmanagerPod({ name: 'a' })];
  t.strictSame(ringsOf(pods, 'selector: alertmanager'), ['main.default: a:9094']);
  matches(t, fenceOf(pods, 'selector: alertmanager, stage: enforce'), { stage: 'enforce', auto: false });
});

t.test('pods that were selected before their row was added keep their ring and their stage', async (t) => {
  const labelled = [bitnami('a', 'loki', MEMBER), bitnami('b', 'tempo', MEMBER)];
  t.strictSame(ringsOf(labelled), ['r.default: a:7946 b:7946']);
  const cases: readonly (readonly [pod: object, settings: string, cluster: string])[] = [
    [bitnami('a', 'tempo', MEMBER), '', 'r.default'],
    [bitnami('a', 'mimir'), 'selector: mimir-gossip-member,', 'r.default'],
    [pod('a', TEMPO_JSONNET), 'selector: tempo-gossip-member, cluster: traces,', 'traces'],
    [pod('a', { ...TEMPO_JSONNET, ...MEMBER }), 'cluster: traces,', 'traces'],
  ];
  for (const [one, settings, cluster] of cases)
    matches(t, fenceOf([one], `${settings} stage: enforce`), { cluster, stage: 'enforce' }, settings);
});

t.test('a sibling has the release, the namespace and the name of a member', async (t) => {
  const shop = of('shop', 'r');
  const pods = [
    pod('a', { ...shop, ...MEMBER }, undefined, { annotations: { 'ringfence.dev/cluster': 'mine' } }),
    pod('yes', shop),
    pod('yes-too', shop, undefined, { annotations: { 'ringfence.dev/cluster': 'mine' } }),
    pod('release', of('shop', 'other')),
    pod('name', of('cart', 'r')),
    pod('namespace', shop, undefined, { namespace: 'other' }),
    pod('host', shop, undefined, { spec: { hostNetwork: true } }),
    pod('ring', shop, undefined, { annotations: { 'ringfence.dev/cluster': 'other' } }),
    pod('finished', shop, undefined, { status: { phase: 'Succeeded' } }),
  ];
  t.strictSame(ringsOf(pods), ['mine: a:7946 yes:7946? yes-too:7946?']);
  const second = pod('b', { ...shop, ...MEMBER });
  t.strictSame(
    ringsOf([...pods, second]),
    ['mine: a:7946', 'r.default: b:7946 yes:7946?'],
    'of the ring whose members name none',
  );
});

t.test('a known app stays in the ring of its pods that have the label, and out of a ring of sidecars', async (t) => {
  t.strictSame(ringsOf([alertmanagerPod({ name: 'a', labels: MEMBER }), alertmanagerPod({ name: 'b' })]), [
    'main.default: a:9094 b:9094?',
  ]);
  const spec = { initContainers: [{ name: 'ringfence', restartPolicy: 'Always' }] };
  t.strictSame(ringsOf([alertmanagerPod({ spec })]), []);
});

t.test('a known app never gets the name or the port that is written for another ring', async (t) => {
  const labels = { 'app.kubernetes.io/instance': 'stack' };
  const pods = [
    tempoPod({ name: 't', labels }),
    alertmanagerPod({ name: 'a', labels: { ...labels, alertmanager: 'stack' } }),
  ];
  const own = 'alertmanager.stack.default: a:9094';
  t.strictSame(ringsOf(pods), [own, 'stack.default: t:7946']);
  t.strictSame(ringsOf(pods, 'cluster: prod, ports: [7946]'), [own, 'prod: t:7946']);
  t.strictSame(ringsOf(pods, 'rings: [{ ring: "*.default", cluster: prod }]'), [own, 'prod: t:7946']);
  t.strictSame(ringsOf(pods, '', { cluster: 'prod', port: '7000' }), [own, 'prod: t:7000']);
  t.equal(ringsOf(pods, 'rings: [{ ring: alertmanager.stack.default, cluster: a }]')[0], 'a: a:9094');
  t.equal(ringsOf([alertmanagerPod({ name: 'a', annotations: { 'ringfence.dev/cluster': 'b' } })])[0], 'b: a:9094');
});

t.test('a known app starts at observe whatever is configured, and advances up to that', async (t) => {
  const pods = [alertmanagerPod()];
  const advancing = { stage: undefined, birthStage: undefined, floor: 'observe' };
  matches(t, fenceOf(pods, 'stage: enforce'), { ...advancing, goal: 'enforce' });
  matches(t, fenceOf(pods, 'stage: accept'), { ...advancing, goal: 'accept' });
  matches(t, fenceOf(pods, '', { stage: 'label' }), { ...advancing, goal: 'label' });
  matches(t, fenceOf(pods, 'stage: observe'), { stage: 'observe', auto: false });
  matches(t, fenceOf(pods), { stage: undefined, auto: false });
  const translated = 'stage: enforce, wire: own, app: { sends: none, takes: none }';
  matches(t, fenceOf(pods, translated), advancing);
  matches(t, fenceOf([tempoPod()], translated), { stage: 'enforce', auto: false, floor: 'accept' });
});

t.test('a port that the kubelet probes by HTTP gets no fence', async (t) => {
  const ports = [{ name: 'http-metrics', containerPort: 12_345 }];
  for (const readinessProbe of [{ httpGet: { port: 12_345 } }, { httpGet: { port: 'http-metrics' } }]) {
    const alloy = pod('a', of('alloy', 'r'), undefined, {
      spec: { containers: [{ name: 'a', ports, readinessProbe }] },
    });
    const { rings, others } = survey([alloy], 'selector: app.kubernetes.io/name=alloy, ports: [12345], stage: enforce');
    t.strictSame(rings, []);
    matches(t, others, [
      { plan: { fences: [], skipped: { why: /^serves HTTP on port 12345, according to its probes/ } } },
    ]);
  }
  const containers = [{ name: 'a', readinessProbe: { tcpSocket: { port: 7946 } } }];
  t.strictSame(ringsOf([tempoPod({ name: 'a', spec: { containers } })]), ['tempo.default: a:7946']);
});

t.test('a member with a ring of its own takes no sibling out of theirs', async (t) => {
  const labels = of('cortex', 'c');
  const member = (name: string, parts = {}) => pod(name, { ...labels, ...MEMBER }, ['gossip', 7946], parts);
  const canary = member('canary', { annotations: { 'ringfence.dev/cluster': 'canary' } });
  t.strictSame(ringsOf([member('ingester'), canary, pod('querier', labels)]), [
    'c.default: ingester:7946 querier:7946?',
    'canary: canary:7946',
  ]);
});

t.test('a written selector also counts for the pods that an earlier gateway has stored', async (t) => {
  t.strictSame(ringsOf([pod('stored', of('pyroscope', 'p'), ['memberlist', 7946])], 'selector: app=other'), []);
});

t.test('a pod with the label that lacks the label of its release is in the ring of its row', async (t) => {
  const pods = [pod('a', { app: 'weaviate', 'app.kubernetes.io/name': 'weaviate', ...MEMBER })];
  t.strictSame(ringsOf(pods), ['weaviate.default: a:7000']);
  t.strictSame(ringsOf(pods, 'cluster: mine'), ['mine: a:7946']);
});

t.test('a known app that another ring may admit gets no ring of its own', async (t) => {
  const jsonnet = (name: string, podIP: string, annotations = {}) =>
    pod(name, { gossip_ring_member: 'true' }, ['gossip-ring', 7946], { annotations, status: { podIP, podIPs: [] } });
  const pods = [mimirPod({ name: 'm' }), jsonnet('a', '10.9.0.1'), jsonnet('b', '10.8.0.1')];
  for (const admit of ['cidrs: [10.9.0.0/16]', 'dns: [gossip-ring.default]']) {
    const settings = `rings: [{ ring: mimir.default, admit: { ${admit} } }]`;
    t.strictSame(ringsOf(pods, settings), ['mimir.default: m:7946']);
    const skipped = {
      plan: {
        fences: [],
        skipped: { why: /^may be a member of the ring mimir.default, because that ring's allowlist/ },
      },
    };
    matches(t, survey(pods, settings).others, [skipped, skipped]);
  }
  t.equal(ringsOf(pods, 'admit: { cidrs: [192.0.2.0/24] }').length, 2, 'other addresses');
  const everybody = 'admit: { cidrs: [10.0.0.0/8] }';
  t.equal(ringsOf([mimirPod(), alertmanagerPod()], everybody).length, 2, 'another port');
  const named = jsonnet('a', '10.9.0.1', { 'ringfence.dev/cluster': 'mimir.default' });
  t.strictSame(ringsOf([mimirPod({ name: 'm' }), named], everybody), ['mimir.default: a:7946 m:7946']);
});

t.test('the known apps of an umbrella release are a ring each, unless their ring has a written name', async (t) => {
  const member = (name: string, parts = {}) => pod(name, of(name, 'r', { ...MEMBER, ...PART }), undefined, parts);
  const pods = [member('loki'), member('tempo'), member('mimir'), pod('frontend', of('mimir', 'r'))];
  t.strictSame(ringsOf(pods), [
    'loki.r.default: loki:7946',
    'mimir.r.default: mimir:7946 frontend:7946?',
    'r.default: tempo:7946',
  ]);
  matches(t, fenceOf(pods, 'stage: enforce'), { stage: undefined, goal: 'enforce' }, 'a new name starts at observe');
  const two = pods.slice(0, 2);
  t.strictSame(ringsOf(two, 'selector: app.kubernetes.io/part-of=memberlist'), ['r.default: loki:7946 tempo:7946']);
  t.strictSame(ringsOf(two, 'cluster: prod'), ['prod: loki:7946 tempo:7946']);
  t.strictSame(ringsOf(two, 'rings: [{ ring: r.default, cluster: prod }]'), ['prod: loki:7946 tempo:7946']);
  matches(t, fenceOf(two, 'stage: enforce', { cluster: 'prod' }), { cluster: 'prod', stage: 'enforce' });
  const named = member('tempo', { annotations: { 'ringfence.dev/cluster': 'traces' } });
  t.strictSame(ringsOf([member('loki'), named]), ['r.default: loki:7946', 'traces: tempo:7946']);
  t.equal(ringsOf([member('loki'), member('loki-read')]).length, 1, 'an unknown name is no other app');
  t.equal(ringsOf([member('cortex'), member('mimir')]).length, 1, 'Mimir replaces Cortex');
});

t.test("admit.dns keeps a known app from a ring only in the member's namespace, or in one that it names", async (t) => {
  const app = pod('a', { gossip_ring_member: 'true' }, ['gossip-ring', 7946], { namespace: 'metrics' });
  const hasRing = (namespace: string, name: string) => {
    const members = ['first', namespace].map((namespace) => mimirPod({ namespace }));
    return ringsOf([...members, app], `admit: { dns: [${name}] }`).includes('gossip-ring.metrics: a:7946');
  };
  t.equal(hasRing('tenant', 'peers.tenant.svc'), true);
  t.equal(hasRing('tenant', 'peers.metrics.svc'), false);
  t.equal(hasRing('metrics', 'peers'), false);
});

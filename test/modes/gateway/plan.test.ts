import t from 'tap';
import type { GatewayFile } from '../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { type PodOrigin, planPod } from '../../../src/modes/gateway/plan.ts';
import { matches } from '../../matches.ts';
import {
  alertmanagerPod,
  consulClientPod,
  consulServerPod,
  legacyMimirPod,
  lokiPod,
  mimirPod,
  podOf,
  tempoPod,
} from './pods.ts';

function gateway(settings = ''): GatewayFile {
  const { gateway: parsed } = parseConfig(`gateway: { ${settings} }`, 'g.yaml', {});
  if (parsed === undefined) throw new TypeError('the file has no gateway');
  return parsed;
}

const plan = (pod: object, settings = '', namespaceAnnotations = {}) =>
  planPod({ pod: podOf(pod), namespaceAnnotations }, gateway(settings));

/** What its fences guard: `NAME LABEL PORT`. */
const guarded = (pod: object, settings = '') =>
  plan(pod, settings).fences.map(
    ({ name, cluster, mode }) => `${name} ${cluster} ${mode.kind === 'transparent' ? mode.port : ''}`,
  );

/** Settings for the chart of Consul, which has labels of its own. */
const CONSUL = 'selector: app=consul, cluster: "{release}.{namespace}:{port}"';

t.test('pods of the charts get a fence for each of their rings', async (t) => {
  const namespace = 'traces';
  t.strictSame(guarded(tempoPod({ namespace })), ['traces/tempo-ingester-0 tempo.traces 7946']);
  t.strictSame(guarded(lokiPod()), ['default/loki-backend-0 loki.default 7946']);
  t.strictSame(guarded(mimirPod()), ['default/mimir-ingester-zone-a-0 mimir.default 7946']);
  t.strictSame(guarded(alertmanagerPod()), ['default/alertmanager-main-0 main.default 9094']);
  t.strictSame(guarded(legacyMimirPod(), 'cluster: "{release}.{namespace}"'), [
    'default/gem-ingester-0 gem.default 7946',
  ]);
  t.strictSame(guarded(consulClientPod(), CONSUL), ['default/consul-client-x7k2p consul.default:8301 8301']);
  t.strictSame(guarded(consulServerPod(), CONSUL), [
    'default/consul-server-0:8301 consul.default:8301 8301',
    'default/consul-server-0:8302 consul.default:8302 8302',
  ]);
});

t.test('fences of one pod have a proxy port each, which no container lists', async (t) => {
  const containers = [{ name: 'a', ports: [8301, 8302, 17_947].map((containerPort) => ({ containerPort })) }];
  const { fences } = plan(consulServerPod({ spec: { containers } }), `${CONSUL}, ports: [8301, 8302]`);
  matches(t, fences, [{ mode: { proxyPort: 17_946 } }, { mode: { proxyPort: 17_948 } }]);
});

t.test('a port that no container lists is taken by its number', async (t) => {
  const bare = { spec: { containers: [{ name: 'tempo' }] } };
  t.strictSame(guarded(tempoPod(bare)), ['default/tempo-ingester-0 tempo.default 7946']);
  matches(t, plan(tempoPod(bare), 'ports: [gossip]'), {
    rings: undefined,
    skipped: { why: /^declares no port that matches gateway\.ports/, isMisconfigured: true },
  });
});

t.test('settings: those of the ring before those of all, the last entry first; annotations before both', async (t) => {
  const settings =
    'stage: auto, shield: false, limits: { idle: 5m }, ' +
    'rings: [{ ring: "tempo.*", stage: accept, limits: { header: 1s } }, { ring: tempo.traces, stage: label, cluster: "{app.kubernetes.io/name}-{namespace}" }]';
  matches(t, plan(lokiPod(), settings).fences, [{ auto: true, stage: undefined, shield: false }]);
  const [fence] = plan(tempoPod({ namespace: 'traces' }), settings).fences;
  matches(t, fence, { cluster: 'tempo-traces', auto: false, stage: 'label', shield: false });
  matches(t, fence?.streams.limits, { idleTimeoutMs: 300_000, headerTimeoutMs: 1_000, connectTimeoutMs: 5_000 });

  const annotated = { annotations: { 'ringfence.dev/stage': 'enforce', 'ringfence.dev/shield': 'on' } };
  const namespaceAnnotations = {
    stage: 'observe',
    'when-down': 'open',
    cluster: 'all.{namespace}',
    port: '7946, 9094',
  };
  const both = plan(tempoPod(annotated), settings, namespaceAnnotations);
  matches(t, both.skipped, {
    why: /two rings with the same name \(all\.default\), on ports 7946 and 9094: add \{port\}/,
  });
  matches(t, plan(tempoPod(annotated), settings, { ...namespaceAnnotations, port: '9094' }).fences, [
    { cluster: 'all.default', stage: 'enforce', shield: true, mode: { port: 9094, whenDown: 'open' } },
  ]);
});

t.test('a pod without a fence: why, whose mistake that is, and whether its addresses belong to a ring', async (t) => {
  const rings = [{ port: 7946, cluster: 'tempo.default' }];
  const spec = (more: object) => ({ spec: { containers: [{ name: 'tempo' }], ...more } });
  const sidecar = (name: string) => spec({ initContainers: [{ name, restartPolicy: 'Always' }] });
  const annotation = (name: string, value: string) => ({ annotations: { [`ringfence.dev/${name}`]: value } });
  const cases: readonly (readonly [object, RegExp, boolean, unknown])[] = [
    [{ status: { phase: 'Succeeded' } }, /^has finished$/, false, []],
    [{ status: { podIP: undefined, podIPs: undefined } }, /^has no address yet$/, false, rings],
    [spec({ hostNetwork: true }), /^uses hostNetwork/, false, rings],
    [sidecar('ringfence'), /^already has a fence in a sidecar$/, false, rings],

    [
      annotation('fence', 'off'),
      /^has opted out: the pod has the annotation ringfence\.dev\/fence: off$/,
      false,
      rings,
    ],
    [annotation('fence', 'no'), /ringfence\.dev\/fence must be one of on, off, true, false, not "no"$/, true, rings],
    [annotation('sends', 'x'), /ringfence\.dev\/sends must be one of none, own, not "x"$/, true, rings],
    [annotation('port', '0'), /^has an invalid annotation: ringfence\.dev\/port must be 1 to 65535/, true, undefined],
    [annotation('cluster', '{'), /ringfence\.dev\/cluster must be text with/, true, undefined],
    [
      { labels: { 'app.kubernetes.io/instance': '' } },
      /^lacks the pod label app\.kubernetes\.io\/instance, .* template \{app.*\} needs: set the ring's name with ringfence\.dev\/cluster$/,
      true,
      undefined,
    ],
  ];
  for (const [parts, why, isMisconfigured, expected] of cases) {
    const found = plan(tempoPod(parts));
    matches(t, found, { fences: [], skipped: { why, isMisconfigured }, rings: expected }, why.source);
    t.equal(found.rings?.length, (expected as unknown[] | undefined)?.length, why.source);
  }
  matches(t, plan(tempoPod(), '', { fence: 'off' }).skipped, { why: /^has opted out: its namespace has/ });
});

t.test('a wrong annotation that need not be guessed costs a pod no fence: its ring may have climbed', async (t) => {
  const annotations = { 'ringfence.dev/stage': 'enforec', 'ringfence.dev/stge': 'x' };
  const { fences, skipped, warnings } = plan(tempoPod({ annotations }), 'stage: enforce', { shield: 'maybe' });
  t.equal(skipped, undefined);
  matches(t, fences, [{ stage: undefined, auto: false, shield: true }], 'the stage is that of its ring');
  matches(t, warnings, [
    /^has an invalid annotation on its namespace: ringfence\.dev\/shield must be one of/,
    /^has an invalid annotation: ringfence\.dev\/stage must be one of observe, .* not "enforec"$/,
    /^has an invalid annotation: ringfence\.dev\/stge is unknown; valid annotations: fence, cluster/,
  ]);
});

t.test('an annotation of the pod stands in for a wrong one of its namespace', async (t) => {
  const annotations = { 'ringfence.dev/fence': 'on' };
  matches(t, plan(tempoPod({ annotations }), '', { fence: 'off' }), { skipped: undefined });
  matches(t, plan(tempoPod({ annotations }), '', { fence: 'maybe' }), { skipped: undefined, warnings: [] });
});

t.test('settings that exclude each other are named', async (t) => {
  const annotations = { 'ringfence.dev/stage': 'observe', 'ringfence.dev/sends': 'own' };
  matches(t, plan(tempoPod({ annotations })).skipped, {
    why: /^has conflicting settings: stage observe is not possible: .*app.sends: own/,
    isMisconfigured: true,
  });
  const rings = 'rings: [{ ring: "*:8302", transparent: { peerPorts: [8301] } }]';
  matches(t, plan(consulServerPod(), `${CONSUL}, ${rings}`).skipped, {
    why: /transparent\.peerPorts 8301 is already used by the fence default\/consul-server-0:8301/,
  });
});

t.test('a label of a name that every object has is missing all the same', async (t) => {
  matches(t, plan(tempoPod(), 'cluster: "{constructor}"').skipped, { why: /^lacks the pod label constructor/ });
});

t.test('a pod with a suspicious label gets its fence under that label, and a warning', async (t) => {
  const { fences, warnings } = plan(tempoPod(), '', { cluster: 'tempo.$NAMESPACE' });
  t.equal(fences[0]?.cluster, 'tempo.$NAMESPACE');
  matches(t, warnings, [/^has a SUSPICIOUS LABEL .* meant 'tempo.{namespace}'/]);
});

t.test('a written stage is only the goal of a pod in a mesh, which an upgrade may give its first fence', async (t) => {
  const meshed = tempoPod({ annotations: { 'sidecar.istio.io/status': '{}' } });
  const starts = plan(meshed, 'stage: enforce').fences.map(({ stage, goal }) => [stage, goal]);
  t.strictSame(starts, [[undefined, 'enforce']]);
});

interface Birth {
  spec?: { stage: 'observe' | 'auto' };
  pod?: object;
  origin?: PodOrigin;
  isCoordinated?: boolean;
}

t.test('a new ring starts at its configured stage, and at accept with auto', async (t) => {
  const birthStage = (stage: string, { spec, pod = tempoPod(), origin = {}, isCoordinated = true }: Birth = {}) =>
    planPod(
      { pod: podOf(pod), namespaceAnnotations: {}, origin },
      gateway(stage && `stage: ${stage}`),
      () => spec,
      isCoordinated,
    ).fences[0]?.birthStage;
  const stages = ['', 'observe', 'auto', 'enforce'];
  t.strictSame(
    stages.map((stage) => birthStage(stage)),
    [undefined, 'observe', 'accept', 'enforce'],
  );
  t.strictSame(
    stages.map((stage) => birthStage(stage, { pod: alertmanagerPod(), origin: { hasAppName: true } })),
    [undefined, 'observe', 'accept', 'accept'],
    'a known app',
  );
  t.equal(birthStage('auto', { spec: { stage: 'observe' } }), 'observe', 'the spec overrides the values');
  t.equal(birthStage('observe', { spec: { stage: 'auto' } }), 'accept');
  t.equal(birthStage('auto', { isCoordinated: false }), undefined, 'without GossipRings, no ring is known to be new');
});

/** The plan of a pod that is refused, turned off, annotated, or in conflict with its GossipRing. */
import t from 'tap';
import type { GatewayFile } from '../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { parseAnnotations } from '../../../src/modes/gateway/members/annotations.ts';
import { knownAppOf } from '../../../src/modes/gateway/members/known-apps.ts';
import type { Membership } from '../../../src/modes/gateway/members/membership.ts';
import { PORTS_PER_POD_MAX, RingLimits } from '../../../src/modes/gateway/members/ring-limits.ts';
import { forecastPod, type PodFacts, planPod, type SpecOf } from '../../../src/modes/gateway/plan.ts';
import { configuredStageOf } from '../../../src/modes/gateway/stage/configured-stage.ts';
import { fenceStarts, type PodStartFacts } from '../../../src/modes/gateway/stage/fence-starts.ts';
import { matches } from '../../matches.ts';
import { alertmanagerPod, podOf, tempoPod } from './pods.ts';

const settings = (text = '') => parseConfig(`gateway: { ${text} }`, 'g.yaml', {}).gateway as GatewayFile;
const facts = (annotations = {}): PodFacts => ({
  pod: { ...podOf(tempoPod()), annotations },
  namespaceAnnotations: {},
});
const plan = (known: PodFacts, text = '', spec?: ReturnType<SpecOf>) =>
  planPod(known, settings(text), () => spec, true);

t.test('while Ringfence is off, a pod stays a member and loses its fence', async (t) => {
  const expected = { rings: [{ cluster: 'tempo.default' }], fences: [], skipped: { isMisconfigured: false } };
  matches(t, plan({ ...facts(), isOff: true }), expected);
});

t.test('a pod with too many ports keeps the fences of existing rings', async (t) => {
  const ports = Array.from({ length: PORTS_PER_POD_MAX }, (_, i) => 8000 + i);
  const known = facts({ cluster: 'r-{port}', port: ports.join(), 'extra-ports': '9094' });
  matches(t, plan(known), { rings: [], skipped: { why: /at most 16 gossip ports/, isMisconfigured: false } });
  matches(t, planPod(known, settings(), undefined, true, new RingLimits(new Map(), ['r-8000'])), {
    fences: [{ cluster: 'r-8000' }],
    warnings: [/at most 16 gossip ports/],
  });
});

t.test("of a spec that conflicts with the pod's settings, only the stage applies", async (t) => {
  const spec = { stage: 'accept', quarantine: true, shield: false } as const;
  matches(t, plan(facts(), '', { shield: false }), {
    fences: [{ shield: false }],
    specConflict: undefined,
    warnings: [],
  });
  matches(t, plan(facts(), 'quarantine: false, limits: { inspectBytesPerSecond: 0 }', spec), {
    fences: [{ shield: true, birthStage: 'accept' }],
    specConflict: /./,
    warnings: [/^ignores its GossipRing's spec/],
  });
});

t.test("a change of the ring's cluster label replaces its fences", async (t) => {
  t.not(plan(facts(), '', { label: 'a' }).fixedSettings, plan(facts(), '', { label: 'b' }).fixedSettings);
  t.equal(plan(facts(), '', { label: 'tempo.default' }).fixedSettings, plan(facts()).fixedSettings);
});

t.test('a ring on an extra port is never born above accept', async (t) => {
  const { fences } = plan(facts({ 'extra-ports': '9094' }), 'stage: enforce');
  matches(t, fences, [{ birthStage: 'enforce' }, { birthStage: 'accept' }]);
});

t.test("a known app's ring name does not count as explicit", async (t) => {
  const pod = podOf(alertmanagerPod());
  const app = knownAppOf(pod);
  matches(t, app && plan({ ...facts(), pod, origin: { app } }).rings, [{ hasExplicitName: undefined }]);
});

t.test('the last entry of gateway.rings that has a stage sets it', async (t) => {
  const gateway = settings('rings: [{ ring: "*", stage: accept }, { ring: "*", shield: false }]');
  const [ring] = planPod(facts(), gateway).rings as [Membership];
  t.strictSame(configuredStageOf(facts().pod, parseAnnotations({}, {}), ring, gateway), {
    stage: 'accept',
    source: 'gateway.rings',
  });
});

t.test("only a pod's annotation gives its fence a stage of its own", async (t) => {
  matches(t, plan(facts({ stage: 'auto' })), { isStageAnnotated: true, fences: [{ ownStage: 'enforce' }] });
  const ofNamespace = { ...facts(), namespaceAnnotations: { stage: 'auto' } };
  matches(t, plan(ofNamespace), { isStageAnnotated: false, fences: [{ ownStage: undefined }] });
  matches(t, planPod(facts(), settings('stage: label')), { isStageAnnotated: false, fences: [{ ownStage: 'label' }] });
});

t.test('a new fence requests an annotated stage instead of starting at it', async (t) => {
  const { fences } = plan(facts({ stage: 'enforce' }));
  const start = (isStageAnnotated: boolean) => {
    const pod = { previousFences: [], isStageAnnotated, ringAge: () => 'old' } as unknown as PodStartFacts;
    const { configs, starts } = fenceStarts(fences, pod);
    return { first: configs[0]?.stage, requested: starts.get('tempo.default')?.pod?.annotatedStage };
  };
  t.strictSame(start(true), { first: undefined, requested: 'enforce' });
  t.strictSame(start(false), { first: 'enforce', requested: undefined });
});

t.test('a forecast skips a pod whose gossip a service mesh intercepts', async (t) => {
  const forecast = (spec: Record<string, unknown>) => {
    const pod = podOf(tempoPod({ annotations: { 'linkerd.io/inject': 'enabled' }, spec }));
    return forecastPod({ pod, namespaceAnnotations: {} }, settings());
  };
  matches(t, forecast({}), { fences: [], skipped: { why: /Linkerd/, isMisconfigured: false } });
  matches(t, forecast({ hostNetwork: true }), { skipped: { why: /^uses hostNetwork/ } });
});

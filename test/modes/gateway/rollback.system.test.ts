/** The upgrade from 0.1.0 and the rollback to it, for the rings that it does not know. Where the test needs that release, it runs its source. */
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import t, { type Test } from 'tap';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { type RingObject, readRingObject } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { AppNamings } from '../../../src/modes/gateway/app-namings.ts';
import { hasMemberLabel } from '../../../src/modes/gateway/known-apps.ts';
import { openPodFile } from '../../../src/modes/gateway/pod-file.ts';
import { Leader } from '../../../src/modes/leader/leader.ts';
import type { RingStatus } from '../../../src/modes/leader/status.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { RELEASE_0_1, requireRelease, unpackRelease } from '../../lab/dist.ts';
import { matches } from '../../matches.ts';
import { setUp } from './mock-gateway.ts';
import { alertmanagerPod, bitnamiTempoPod, cortexAlertmanagerPod, makePod, podOf } from './pods.ts';

const OLDER = { ofEarlierRevision: 'ringfence/old' };
const MEMBER = { 'app.kubernetes.io/part-of': 'memberlist' };
const JSONNET = { 'tempo-gossip-member': 'true' };

const PODS: readonly Pod[] = [
  alertmanagerPod({ name: 'alertmanager' }),
  bitnamiTempoPod({ name: 'bitnami' }),
  makePod(
    'bitnami-sibling',
    { 'app.kubernetes.io/name': 'grafana-tempo', 'app.kubernetes.io/instance': 'traces' },
    [],
    {},
  ),
  cortexAlertmanagerPod({ name: 'cortex', annotations: { 'ringfence.dev/extra-ports': '9094' } }),
  makePod('jsonnet', JSONNET, [], {}),
  makePod('jsonnet-labelled', { ...JSONNET, ...MEMBER }, [], {}),
  bitnamiTempoPod({ name: 'selected', labels: { ...MEMBER, 'app.kubernetes.io/instance': 'old' } }),
].map(podOf);

/** The fences that 0.1.0 gives these pods too, as `POD RING`. */
const OLD_FENCES = ['alertmanager alertmanager.main.default', 'cortex metrics.default', 'selected old.default'];
const NEW_FENCES = [
  'bitnami grafana-tempo.traces.default',
  'bitnami-sibling grafana-tempo.traces.default',
  'cortex:9094 port-9094.metrics.default',
  'jsonnet tempo.gossip-ring.default',
  'jsonnet-labelled tempo.gossip-ring.default',
];
const ALL_FENCES = [...OLD_FENCES, ...NEW_FENCES].sort();

const textsOf = (fences: readonly { name: string; cluster: string }[]) =>
  fences.map(({ name, cluster }) => `${name.replace('default/', '')} ${cluster}`).sort();

/** A running gateway whose fences start at `stage`. */
function start(t: Test, stage: Stage) {
  const played = setUp(t, 'stage: enforce', new AppNamings());
  const { world, spaces, gateway, clock, fences } = played;
  world.stage = stage;
  for (const { name, addresses } of PODS) {
    spaces.set(name, addresses.join());
    world.listening.add(`${name} 7946`).add(`${name} 9094`);
  }
  gateway.start();
  const fencesBeside = async (otherGateways: typeof world.otherGateways) => {
    await played.after(() => Object.assign(world, { pods: PODS, otherGateways }));
    await clock.pass(2_000);
    return textsOf([...fences].map(({ config }) => config));
  };
  return { ...played, fencesBeside };
}

t.test('during the upgrade the old rings keep their fences, and the new ones start at observe after it', async (t) => {
  const { fencesBeside, fences, states, view } = start(t, 'observe');
  t.strictSame(await fencesBeside(OLDER), OLD_FENCES);
  matches(
    t,
    states().filter((one) => one.startsWith('default/bitnami ')),
    [/while the gateway ringfence\/old runs an earlier release/],
  );
  matches(
    t,
    view.pods().flatMap(({ faults }) => faults),
    [/^has no fence on port 9094 while the gateway ringfence\/old/],
  );
  t.strictSame(view.unfencedPorts(), [], 'it does not ask for an annotation that is there');
  t.strictSame(await fencesBeside({}), ALL_FENCES);
  for (const { config } of fences)
    if (NEW_FENCES.includes(textsOf([config]).join()))
      matches(t, config, { stage: undefined, birthStage: undefined }, config.name);
});

t.test('when a rollback begins, the new rings lose all their rules at once, and no other ring does', async (t) => {
  const { fencesBeside, done, kept } = start(t, 'enforce');
  t.strictSame(await fencesBeside({}), ALL_FENCES);
  t.strictSame(await fencesBeside(OLDER), OLD_FENCES);
  t.strictSame(done.filter((what) => !what.startsWith('refresh')).sort(), [
    'leave cortex',
    'open cortex metrics.default',
    'remove bitnami',
    'remove bitnami-sibling',
    'remove jsonnet',
    'remove jsonnet-labelled',
  ]);
  t.equal(
    kept.get('default/traces/grafana-tempo'),
    undefined,
    'so the next upgrade takes no stage from the state file',
  );
  t.strictSame(await fencesBeside({}), ALL_FENCES);
});

t.test('the GossipRing of such a ring forgets its stage, unlike that of a ring that is scaled to zero', async (t) => {
  const { fencesBeside, gateway } = start(t, 'enforce');
  await fencesBeside(OLDER);
  const names = ['grafana-tempo.traces.default', 'port-9094.metrics.default', 'empty.default'];
  const status = { installation: 'i', observedGeneration: 1, conditions: [], stages: ['enforce'] };
  const objects = names.map(
    (name) =>
      readRingObject({ metadata: { uid: name, namespace: 'default', name, generation: 1 }, status }) as RingObject,
  );
  const written = new Map<string, RingStatus>();
  const send: WritableApi['send'] = async (method, _, body) => {
    const object = body as { metadata: { name: string }; status: RingStatus };
    if (method === 'PUT') written.set(object.metadata.name, object.status);
    return { metadata: { ...object.metadata, uid: 'new', namespace: 'default' } };
  };
  const clock = createFakeClock();
  const leader = new Leader({
    api: { send } as WritableApi,
    clock,
    log: { info() {}, warn() {} },
    settings: () => gatewaySchema(fenceSchema.shape).parse({}),
    identity: 'gateway',
    installation: 'i',
    release: 'ringfence',
    queryGateway: async () => 'nobody answers',
    isLeader: () => true,
    pods: gateway.members,
    objects: () => objects,
    gateways: () => [],
    gatewayProblems: () => [],
  });
  t.teardown(() => leader.stop());
  leader.requestRound();
  await clock.pass(2_000);
  matches(
    t,
    names.map((name) => written.get(name)),
    [
      { verdict: 'NoPods', stages: undefined },
      { verdict: 'NoPods', stages: undefined },
      { verdict: 'NoPods', stages: ['enforce'] },
    ],
  );
});

t.test("0.1.0 reads today's pod file, and today's reads its", { skip: requireRelease(RELEASE_0_1) }, async (t) => {
  const dir = t.testdir();
  unpackRelease(RELEASE_0_1, dir, ['src', 'package.json']);
  const load = (name: string) => import(pathToFileURL(join(dir, 'src/modes/gateway', name)).href);
  const [podFile, selection, plan] = await Promise.all(['pod-file.ts', 'selection.ts', 'plan.ts'].map(load));

  // The gateway of this node was down when the rollback began, so its file still has the new rings at enforce.
  const { fencesBeside, kept } = start(t, 'enforce');
  await fencesBeside({});
  const cluster = { pods: PODS, annotations: new Map(), kept: kept.list() };
  const options = {
    file: join(dir, 'state.json.pods'),
    clock: createFakeClock(1_800_000_000_000),
    snapshot: () => cluster,
    // 0.1.0 takes its wall clock as an option, and has another name for `snapshot`.
    wallNow: () => 1_800_000_000_000,
    known: () => cluster,
    isSelected: hasMemberLabel,
    onProblem: (why: string | undefined) => t.equal(why, undefined),
  };
  const rewrite = async (open: typeof openPodFile) => {
    const file = await open(options);
    // 0.1.0 calls this method `changed`.
    (file.scheduleWrite ?? Reflect.get(file, 'changed'))();
    await file.stop();
    return file.atStart;
  };
  await rewrite(openPodFile);
  const names = PODS.map(({ name }) => name);
  const readByOld = await rewrite(podFile.openPodFile);
  t.strictSame(
    readByOld?.pods.map(({ name }) => name),
    names,
    'it knows every pod that may have rules left',
  );
  t.strictSame(
    (await rewrite(openPodFile))?.pods.map(({ name }) => name),
    names,
  );

  // The old release's watches list no pod of Bitnami's charts, unless it has the members' label.
  const listed = PODS.filter(({ name }) => !name.startsWith('bitnami'));
  const settings = gatewaySchema(fenceSchema.shape).parse({});
  const planPod = (pod: Pod, origin: object) => {
    const planned = plan.planPod({ pod, ofNamespace: {}, origin }, settings);
    return { pod, origin, plan: planned, rings: planned.rings };
  };
  const planned: { plan: { fences: [] } }[] = selection.selectPods(listed, settings, planPod, { kept });
  t.strictSame(textsOf(planned.flatMap(({ plan }) => plan.fences)), OLD_FENCES, 'it agrees on the other rings');
});

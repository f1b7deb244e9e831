import t from 'tap';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { type RingObject, readRingObject } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { Leader } from '../../../src/modes/leader/leader.ts';
import type { RingStatus } from '../../../src/modes/leader/status/status.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { ALL_FENCES, NEW_FENCES, OLD_FENCES, start, textsOf } from './rollback-kit.ts';

const OLDER = { ofEarlierRevision: 'ringfence/old' };

t.test('during the upgrade the old rings keep their fences, and the new ones start at observe after it', async (t) => {
  const { fencesBeside, fences, states } = start(t, 'observe');
  t.strictSame(await fencesBeside(OLDER), OLD_FENCES);
  matches(
    t,
    states().filter((one) => one.startsWith('default/bitnami ')),
    [/while the gateway ringfence\/old runs an earlier release/],
  );
  t.strictSame(await fencesBeside({}), ALL_FENCES);
  for (const { config } of fences)
    if (NEW_FENCES.includes(textsOf([config]).join()))
      matches(t, config, { stage: undefined, birthStage: undefined }, config.name);
});

t.test('when a rollback begins, the new rings lose all their rules at once, and no other ring does', async (t) => {
  const { fencesBeside, done, kept, world } = start(t, 'enforce');
  t.strictSame(await fencesBeside({}), ALL_FENCES);
  t.strictSame(await fencesBeside(OLDER), OLD_FENCES);
  t.strictSame(done.filter((what) => !what.startsWith('refresh')).sort(), [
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
  t.equal(world.start?.pod?.wasNotAdvanced, true);
});

t.test('the GossipRing of such a ring forgets its stage, unlike that of a ring that is scaled to zero', async (t) => {
  const { fencesBeside, gateway } = start(t, 'enforce');
  await fencesBeside(OLDER);
  const names = ['grafana-tempo.traces.default', 'empty.default'];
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
    namespace: 'ringfence',
    queryGateway: async () => 'nobody answers',
    isLeader: () => true,
    pods: gateway.members,
    objects: () => objects,
    gateways: () => [],
    gatewayProblems: () => [],
    webhook: () => undefined,
  });
  t.teardown(() => leader.stop());
  leader.requestRound();
  await clock.pass(2_000);
  matches(
    t,
    names.map((name) => written.get(name)),
    [
      { verdict: 'NoPods', stages: undefined },
      { verdict: 'NoPods', stages: ['enforce'] },
    ],
  );
});

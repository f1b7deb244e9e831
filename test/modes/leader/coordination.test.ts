/** Which of the rings' objects a gateway takes the rings' names from. */
import t from 'tap';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { Coordination } from '../../../src/modes/leader/coordination.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';

const unused = (): never => {
  throw new Error('a gateway that does not lead has no use for this');
};

const ringOf = (name: string, installation: string, naming: string) => ({
  metadata: { uid: name, namespace: 'default', name, generation: 1 },
  status: {
    ...{ ring: name, installation, release: 'ours', observedGeneration: 1, conditions: [] },
    ...{ stages: ['enforce'], namings: { [name]: naming } },
    findings: { kind: 'own', head: '', text: '', short: '' },
  },
});

t.test('the objects of an uninstalled installation count only until the Lease is known', async (t) => {
  const clock = createFakeClock();
  let listLease = () => {};
  const leaseListed = new Promise<void>((resolve) => (listLease = resolve));
  const api: WritableApi = {
    async get(path, _, take) {
      if (path.endsWith('/leases')) {
        await leaseListed;
        take({ metadata: { uid: 'present', resourceVersion: '1' }, spec: { holderIdentity: 'other' } });
      } else for (const ring of [ringOf('old', 'former', 'release'), ringOf('new', 'present', 'selector')]) take(ring);
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) }),
    send: unused,
  };
  let told: readonly string[] = [];
  const coordination: Coordination = new Coordination({
    notReady: () => [],
    isPlacedHere: async () => false,
    ...{
      api,
      clock,
      node: 'n',
      token: 'a-token-of-sixteen-characters',
      log: { info() {}, warn() {} },
      queryGateway: unused,
      gateway: unused,
    },
    ...{ rings: () => [], localPods: () => [], members: () => undefined },
    lastReload: unused,
    settings: () => gatewaySchema(fenceSchema.shape).parse({}),
    installation: { namespace: 'ringfence', release: 'ours', pod: 'gateway' },
    onSettings: () => (told = coordination.appRecords().map(({ id }) => id)),
  });
  coordination.start();
  await clock.pass(1);
  t.strictSame(told.toSorted(), ['new', 'old']);
  listLease();
  await clock.pass(1);
  await clock.pass(2_000);
  t.strictSame(told, ['new']);
  t.strictSame(coordination.appRecords(), [{ id: 'new', naming: 'release', isAdvanced: true, isBySelector: true }]);
  matches(t, coordination.cluster(), { rings: [{ id: 'new', object: { namespace: 'default', name: 'new' } }] });
  await coordination.stop();
});

/** When a gateway leads, and which GossipRings it takes the rings' names from. */
import t from 'tap';
import { fenceSchema } from '../../../src/inputs/config/fence-schema.ts';
import { gatewaySchema } from '../../../src/inputs/config/gateway-schema.ts';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { Coordination } from '../../../src/modes/leader/coordination.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { recordingLog } from '../../control/fence/mock-pod.ts';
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
    ...{ rings: () => [], emptyRings: () => [], localPods: () => [], members: () => undefined },
    lastReload: unused,
    settings: () => gatewaySchema(fenceSchema.shape).parse({}),
    installation: { namespace: 'ringfence', release: 'ours', pod: 'gateway' },
    offReason: () => undefined,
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

/** A gateway beside a free Lease. By default it has all that a leader needs. */
async function startCandidate({ token = 'a-token-of-sixteen-characters', knowsPods = true, hasCrd = true }) {
  const clock = createFakeClock();
  const lines: string[] = [];
  const holders: string[] = [];
  const lease = { metadata: { uid: 'lease', resourceVersion: '1' }, spec: { holderIdentity: '' } };
  const api: WritableApi = {
    async get(path, _, take) {
      if (path.endsWith('/gossiprings') && !hasCrd) throw new ApiError('not found', { status: 404 });
      if (path.endsWith('/leases')) take(lease);
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) }),
    async send(method, _path, body) {
      if (method !== 'PATCH') return {};
      const { spec } = body as typeof lease;
      holders.push(spec.holderIdentity);
      return { metadata: { uid: 'lease', resourceVersion: `${holders.length + 1}` }, spec };
    },
  };
  const coordination = new Coordination({
    api,
    clock,
    token,
    node: 'n',
    log: recordingLog(lines),
    notReady: () => [],
    isPlacedHere: async () => false,
    queryGateway: unused,
    gateway: unused,
    rings: () => [],
    emptyRings: () => [],
    localPods: () => [],
    members: () => (knowsPods ? [] : undefined),
    lastReload: () => ({ successful: true, successMs: 0, problem: undefined }),
    settings: () => gatewaySchema(fenceSchema.shape).parse({}),
    installation: { namespace: 'ringfence', release: 'ours', pod: 'gateway' },
    offReason: () => undefined,
    onSettings() {},
  });
  coordination.start();
  await clock.pass(3_000);
  return { clock, coordination, holders, lines };
}

t.test('a gateway takes the Lease only if it has a token, the list of pods and the GossipRings', async (t) => {
  for (const lack of [{ token: '' }, { knowsPods: false }, { hasCrd: false }])
    t.strictSame((await startCandidate(lack)).holders, [], JSON.stringify(lack));
  const { coordination, holders, lines } = await startCandidate({});
  t.strictSame(holders, ['gateway']);
  matches(t, coordination.cluster(), { leader: 'gateway', isLeader: true });
  matches(t, lines, [/^info this gateway is now the leader/]);
});

t.test('a leader that stops releases the Lease, ends its work, and reports no more', async (t) => {
  const { clock, coordination, holders, lines } = await startCandidate({});
  await coordination.stop();
  t.strictSame([holders, lines.at(-1)], [['gateway', ''], 'info this gateway is no longer the leader']);
  t.strictSame(coordination.cluster(), { why: 'this gateway has retired' });
  t.equal((await coordination.handleReportRequest('{"nonce":"n","rosters":[]}', 'token')).status, 503);
  await clock.pass(60_000);
  t.strictSame([holders.length, clock.planned()], [2, 0]);
});

t.test('a gateway says why there is no leader, and keeps its cached specs for a while without the CRD', async (t) => {
  matches(t, (await startCandidate({ token: '' })).coordination.cluster(), { why: /no write token/ });
  const { clock, coordination } = await startCandidate({ hasCrd: false });
  matches(t, coordination.cluster(), { why: /CRD .* is not installed/ });
  t.equal(coordination.ringSettings(), undefined, 'the API server may still be starting');
  await clock.pass(120_000);
  t.strictSame(coordination.ringSettings(), {});
});

/** What a gateway knows of the cluster while the API server is slow, down or denies access, and what it logs. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { AppNamings } from '../../../src/modes/gateway/members/app-namings.ts';
import { createClusterWatch, type GossipRingView } from '../../../src/modes/gateway/watch/cluster-watch.ts';
import { createPodHistory } from '../../../src/modes/gateway/watch/pod-history.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { recordingLog } from '../../control/fence/mock-pod.ts';
import { MockApi } from '../../inputs/kubernetes/mock-api.ts';
import { including, matches } from '../../matches.ts';
import { emptyNode } from './mock-node.ts';
import { lokiPod, podOf, tempoPod } from './pods.ts';

const DOWN = new ApiError('connection refused');
const FORBIDDEN = new ApiError('forbidden', { status: 403 });
const IDS = { namespace: 'default', addresses: ['10.9.9.9'] };
const CACHED = {
  pods: [podOf(lokiPod({ name: 'cached' }))],
  services: [{ ...IDS, uid: 's', name: 'cached', selector: { app: 'loki' }, ports: [{ port: 7946, target: 7946 }] }],
  slices: [{ uid: 'e', service: 'default/cached', pods: [{ ...IDS, name: 'behind-a-service' }] }],
  previous: [{ ...IDS, name: 'moved' }],
  specs: { cached: { stage: 'accept' } },
  ringNames: ['cached'],
};
const NO_RINGS: GossipRingView = {
  isListing: () => false,
  ringSettings: () => undefined,
  ringNames: () => undefined,
  outsideMembersByRing: () => new Map(),
  appRecords: () => [],
};

async function watchCluster(t: Test, prepare = (_api: MockApi) => {}, gossipRings = NO_RINGS) {
  const clock = createFakeClock();
  const api = new MockApi();
  api.put('pods', tempoPod({ name: 'listed' }));
  prepare(api);
  const text = JSON.stringify({ version: 1, atMs: clock.wallNow(), annotations: {}, ...CACHED });
  const directory = mkdtempSync(join(tmpdir(), 'ringfence-pods-'));
  const file = join(directory, 'pods');
  writeFileSync(file, text);
  const seen = {
    lines: [] as string[],
    problem: undefined as string | undefined,
    pods: undefined as string[] | undefined,
  };
  const history = createPodHistory(clock);
  const appNamings = new AppNamings();
  const onChange = (): void =>
    queueMicrotask(() => {
      const pods = cluster.snapshot()?.pods;
      Object.assign(seen, { pods: pods && Array.from(pods, ({ name }) => name) });
    });
  const cluster = await createClusterWatch({
    api,
    clock,
    file,
    history,
    appNamings,
    gossipRings,
    log: recordingLog(seen.lines),
    settings: { selector: undefined, namespaces: [], ports: [7946] },
    installation: { namespace: 'ringfence', release: 'ours' },
    local: emptyNode(api, clock),
    onChange,
    onPodsChange: onChange,
    onProblem: (problem) => Object.assign(seen, { problem }),
  });
  cluster.start();
  t.teardown(async () => {
    await cluster.stop();
    rmSync(directory, { recursive: true });
  });
  /** Events take several turns of the microtask queue to arrive. */
  const pass = async (ms: number) => {
    for (const stepMs of [ms, 0, 0]) await clock.pass(stepMs);
  };
  await pass(0);
  return { api, clock, pass, cluster, seen, file, history, appNamings };
}

t.test('changes are reported and cached, and a stopped watch leaves nothing running', async (t) => {
  const { api, clock, pass, cluster, seen, file } = await watchCluster(t);
  t.strictSame([seen.pods, cluster.isCurrent()], [['listed'], true]);
  api.put('pods', tempoPod({ name: 'new' }));
  await pass(0);
  t.strictSame(seen.pods, ['listed', 'new']);
  await cluster.stop();
  await pass(0);
  t.strictSame([api.watches.size, clock.planned(), seen.lines], [0, 0, []]);
  matches(t, JSON.parse(readFileSync(file, 'utf8')).pods, [{ name: 'listed' }, { name: 'new' }]);
});

t.test('an outage is logged once, and the last list stays in use', async (t) => {
  const { api, pass, cluster, seen } = await watchCluster(t);
  await pass(5_000);
  api.fail('pods', DOWN);
  await pass(60_000);
  t.strictSame([seen.pods, seen.problem, cluster.isCurrent()], [['listed'], DOWN.message, false]);
  api.recover();
  await pass(60_000);
  t.strictSame([seen.problem, cluster.isCurrent()], [undefined, true]);
  t.strictSame(
    seen.lines.filter((line) => line.includes('the API server:')),
    [`warn the API server: ${DOWN.message}`, 'info the API server: recovered'],
  );
});

t.test('the cache is used after five seconds if the pods or namespaces cannot be listed', async (t) => {
  for (const resource of ['pods', 'namespaces']) {
    const { api, pass, cluster, seen, history } = await watchCluster(t, (api) => api.fail(resource, DOWN));
    t.strictSame([seen.pods, cluster.isCurrent()], [undefined, false], resource);
    await pass(5_000);
    t.strictSame([seen.pods, seen.problem !== undefined], [['cached'], true]);
    matches(t, seen.lines, including(/using the 1 pods that the previous gateway cached/));
    t.strictSame(
      ['cached', 'behind-a-service', 'moved'].map((name) => history.directory.named(name).length),
      [1, 1, 1],
    );
    api.recover();
    await pass(60_000);
    t.strictSame([seen.pods, seen.problem], [['listed'], undefined]);
  }
});

t.test('the GossipRings are awaited for five seconds, and their cached specs count until they are known', async (t) => {
  const rings = { ...NO_RINGS, isListing: () => true };
  const { pass, cluster, seen, appNamings } = await watchCluster(t, undefined, rings);
  t.equal(seen.pods, undefined);
  await pass(5_000);
  t.strictSame([seen.pods, seen.lines], [['listed'], []]);
  matches(t, cluster.snapshot(), { specs: CACHED.specs, ringNames: ['cached'] });
  const record = { id: 'default/tempo/tempo', naming: 'app', isAdvanced: true } as const;
  Object.assign(rings, { ringSettings: () => ({}), ringNames: () => ['listed'], appRecords: () => [record] });
  cluster.notifyChanged();
  matches(t, cluster.snapshot(), { specs: {}, ringNames: ['listed'] });
  matches(t, appNamings.get(record.id), record);
});

t.test('cached Services count while the API server is down, but not if it denies access', async (t) => {
  for (const [error, count] of [
    [DOWN, 1],
    [FORBIDDEN, 0],
  ] as const) {
    const { api, pass, cluster, seen } = await watchCluster(t, (api) => {
      for (const resource of ['services', 'endpointslices']) api.fail(resource, error);
    });
    t.strictSame([cluster.snapshot()?.services?.length, cluster.snapshot()?.slices?.length], [count, count]);
    api.fail('services', new ApiError('another reason'));
    await pass(60_000);
    const spec = { clusterIP: '10.96.0.1', selector: { app: 'tempo' }, ports: [{ port: 7946 }] };
    api.put('services', { metadata: { uid: 'a', namespace: 'default', name: 'gossip' }, spec });
    api.put('services', { metadata: { uid: 'b', namespace: 'default', name: 'headless' }, spec: {} });
    api.recover();
    await pass(600_000);
    matches(t, cluster.snapshot()?.services, [{ name: 'gossip' }]);
    matches(
      t,
      seen.lines.filter((line) => line.includes('Services')),
      [/^warn .* join through a ClusterIP/, /recovered$/],
    );
  }
});

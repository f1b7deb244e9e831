/** What a gateway takes over from the one before it, and which other gateways it sees. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import type { KubernetesApi } from '../../../../src/inputs/kubernetes/api.ts';
import { ApiError } from '../../../../src/inputs/kubernetes/api-error.ts';
import { matchesSelector } from '../../../../src/inputs/kubernetes/selector.ts';
import { REVISION_LABEL } from '../../../../src/modes/gateway/installation/other-gateways.ts';
import { AppNamings } from '../../../../src/modes/gateway/members/app-namings.ts';
import { TABLE_REVISION } from '../../../../src/modes/gateway/members/known-apps.ts';
import { createClusterWatch } from '../../../../src/modes/gateway/watch/cluster-watch.ts';
import { createPodHistory } from '../../../../src/modes/gateway/watch/pod-history.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { emptyNode } from '../mock-node.ts';
import { alertmanagerPod, makePod, podOf, tempoPod } from '../pods.ts';

/** Starts beside an API server that has `pods` and nothing else. `stored` is what the pod file has. A list of gateways awaits `ofGateways` first, and every list `ofAll`. */
async function open(
  t: Test,
  pods: readonly object[],
  stored = {},
  selector?: string[],
  ofGateways = async () => {},
  ofAll?: Promise<void>,
) {
  const problems: (string | undefined)[] = [];
  const changes = { count: 0 };
  const clock = createFakeClock();
  const api: KubernetesApi = {
    async get(path, { labelSelector = '' }, take) {
      if (ofAll !== undefined) await ofAll;
      if (labelSelector.includes('name=ringfence')) await ofGateways();
      for (const one of path.endsWith('/pods') ? pods : []) {
        const { namespace, labels } = podOf(one);
        const isThere = path === '/api/v1/pods' || path.includes(`/${namespace}/`);
        if (isThere && matchesSelector(labelSelector, labels)) take(one);
      }
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) }),
  };
  const text = JSON.stringify({ version: 1, atMs: clock.wallNow(), pods: [], annotations: {}, ...stored });
  const kept = new AppNamings();
  const cluster = await createClusterWatch({
    ...{ api, clock, appNamings: kept, history: createPodHistory(clock), log: { info() {}, warn() {} } },
    settings: { selector, namespaces: [], ports: [7946] },
    installation: { namespace: 'ringfence', release: 'ours' },
    local: emptyNode(api, clock),
    file: join(t.testdir({ pods: text }), 'pods'),
    onChange: () => void changes.count++,
    onPodsChange: () => void changes.count++,
    onProblem: (why) => void problems.push(why),
  });
  cluster.start();
  await clock.pass(1);
  return { cluster, clock, kept, changes, problems };
}

async function start(...args: Parameters<typeof open>) {
  const { cluster, clock, kept } = await open(...args);
  const first = cluster.snapshot();
  await clock.pass(1);
  const known = cluster.snapshot();
  await cluster.stop();
  return { first, known, kept };
}

t.test("an earlier release has named the rings of its file's pods by their release", async (t) => {
  const { kept } = await start(t, [], { pods: [podOf(tempoPod())] });
  t.strictSame(kept.list(), [{ id: 'default/tempo/tempo', naming: 'release', isAdvanced: false }]);
});

for (const isAdvanced of [false, true]) {
  t.test(`a selector needs the pods outside of it only for a ring that has advanced: ${isAdvanced}`, async (t) => {
    const kept = [{ id: 'default/main/alertmanager', naming: 'table', isAdvanced }];
    const { first, known } = await start(t, [alertmanagerPod()], { kept }, ['other']);
    t.equal(first === undefined, isAdvanced, 'nothing is known before they are');
    t.equal(known && [...known.pods].length, Number(isAdvanced));
  });
}

t.test(
  'gateways of another installation count anywhere, and those of an earlier release only in its own',
  async (t) => {
    const gateway = (name: string, namespace: string, release: string, more = {}) => {
      const labels = { 'app.kubernetes.io/name': 'ringfence', 'app.kubernetes.io/instance': release, ...more };
      const spec = { containers: [{ securityContext: { capabilities: { add: ['SYS_ADMIN'] } } }] };
      return makePod(name, { ...labels, 'pod-template-generation': '1' }, [], { namespace, spec });
    };
    const pods = [
      gateway('new', 'ringfence', 'ours', { [REVISION_LABEL]: `${TABLE_REVISION}` }),
      gateway('next', 'ringfence', 'ours', { [REVISION_LABEL]: `${TABLE_REVISION + 1}` }),
      gateway('copy', 'tenant', 'ours'),
      { ...gateway('old', 'ringfence', 'ours'), status: { phase: 'Pending' } },
      makePod('bare', { 'app.kubernetes.io/name': 'ringfence', 'app.kubernetes.io/instance': 'theirs' }, [], {}),
      makePod('unnamed', { 'app.kubernetes.io/name': 'ringfence', 'pod-template-generation': '1' }, [], {}),
      { ...gateway('pending', 'tenant', 'theirs'), status: { phase: 'Pending' } },
      { ...gateway('unprivileged', 'tenant', 'theirs'), spec: {} },
      gateway('second', 'elsewhere', 'theirs'),
    ];
    t.strictSame((await start(t, pods)).known?.otherGateways, {
      ofOtherInstallation: 'elsewhere/second',
      ofEarlierRevision: 'ringfence/old',
    });
  },
);

t.test('a refused list of gateways is an answer, also when the API server is unreachable later', async (t) => {
  let error = new ApiError('forbidden', { status: 403 });
  let answer = () => {};
  const answered = new Promise<void>((resolve) => (answer = resolve));
  const { cluster, clock, changes } = await open(t, [tempoPod()], {}, undefined, async () => {
    await answered;
    throw error;
  });
  const before = changes.count;
  answer();
  await clock.pass(1);
  t.ok(changes.count > before, 'the gateway looks again');
  t.equal([...(cluster.snapshot()?.pods ?? [])].length, 1);
  error = new ApiError('unreachable');
  await clock.pass(60_000);
  t.equal([...(cluster.snapshot()?.pods ?? [])].length, 1, "the file's pods are not used again");
  await cluster.stop();
});

t.test('a gateway waits only some seconds for the list of gateways', async (t) => {
  const never = () => new Promise<never>(() => {});
  const { cluster, clock, changes } = await open(t, [tempoPod()], { atMs: 0 }, undefined, never);
  t.equal(cluster.snapshot(), undefined);
  const before = changes.count;
  await clock.pass(5_000);
  t.ok(changes.count > before, 'the gateway looks again');
  t.equal([...(cluster.snapshot()?.pods ?? [])].length, 1);
  await cluster.stop();
});

t.test("the use of the file's pods is a problem until the API server answers", async (t) => {
  let answer = (): void => {};
  const answered = new Promise<void>((resolve) => (answer = resolve));
  const stored = { pods: [podOf(tempoPod())] };
  const { cluster, clock, problems } = await open(t, [], stored, undefined, undefined, answered);
  await clock.pass(5_000);
  t.equal([...(cluster.snapshot()?.pods ?? [])].length, 1);
  t.equal(problems.at(-1), 'the API server has not responded yet');
  answer();
  await clock.pass(1);
  t.equal(problems.at(-1), undefined);
  await cluster.stop();
});

t.test('a discarded pod file is not written again when the gateway ends', async (t) => {
  const { cluster } = await open(t, [tempoPod()]);
  await cluster.discardFile();
  cluster.notifyChanged();
  await cluster.stop();
  t.strictSame(readdirSync(t.testdirName), []);
});

t.test('listed EndpointSlices replace those of the pod file', async (t) => {
  const pods = [{ namespace: 'default', name: 'gone', addresses: ['10.0.0.9'] }];
  const { known } = await start(t, [], { slices: [{ uid: 's', service: 'default/tempo', pods }] });
  t.strictSame(known?.slices, []);
});

/** When a gateway is ready, beside a played node and the admin API of the gateway that it replaces. */

import { writeFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../../src/base/process/clock.ts';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { KubernetesApi } from '../../../../src/inputs/kubernetes/api.ts';
import type { LocalPod } from '../../../../src/modes/gateway/guard/pod-reconciler.ts';
import { type PreviousGateway, queryPredecessors } from '../../../../src/modes/gateway/installation/predecessors.ts';
import { createReadinessProbe, INITIAL_FENCE_WAIT_MS } from '../../../../src/modes/gateway/installation/readiness.ts';
import { startAdmin } from '../../../../src/report/admin/server.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { gatewayState } from '../../../report/admin/gateway-state.ts';
import { adminFence, processOf } from '../../../report/admin/helpers.ts';

const local = (name: string, why?: string, plan: object = { fences: [{}] }) =>
  ({ pod: { namespace: 'ns', name }, plan, why }) as LocalPod;
const old = (...pods: string[]): PreviousGateway[] => [{ name: 'old', fencedPods: new Set(pods) }];

const OPTIONS = {
  clock: SYSTEM_CLOCK,
  node: 'n',
  installation: { namespace: 'ringfence', release: 'r', pod: 'r-own00' },
  addresses: { readPods: async () => [] },
  namespaces: { find: () => undefined },
};

/** A gateway whose time for the first fences is over. */
async function open(t: Test, pods: LocalPod[], others: PreviousGateway[], written = '', namespacesFault?: string) {
  const clock = createFakeClock();
  const world = { isKnown: false, isClusterCurrent: true, pods: [local('first', 'is getting its fence')], others };
  const warnings: string[] = [];
  const probe = createReadinessProbe({
    clock,
    namespacesProblem: namespacesFault,
    log: { warn: (_, line) => void warnings.push(line) },
    settings: parseConfig(`gateway: { ${written} }`, 'g.yaml', {}).gateway as GatewayFile,
    apiServer: () => ({ isKnown: world.isKnown, lastAnswerMs: 0, problem: 'refused' }),
    isClusterCurrent: () => world.isClusterCurrent,
    pods: () => world.pods,
    predecessors: async () => world.others,
  });
  t.strictSame(await probe(), ['the API server has not listed the pods yet: refused']);
  world.isKnown = true;
  t.strictSame(await probe(), ['ns/first is getting its fence']);
  await clock.pass(INITIAL_FENCE_WAIT_MS);
  world.pods = pods;
  return { probe, world, warnings };
}

t.test('a pod that nobody guards keeps no gateway unready', async (t) => {
  for (const others of [[], old('ns/a')]) {
    const { probe } = await open(t, [local('a'), local('b', 'fails')], others);
    t.strictSame(await probe(), []);
  }
  t.strictSame(await (await open(t, [local('b', 'fails')], old())).probe(), [], 'nor as the only pod');
});

t.test('a gateway on a busy node is not ready while it is still opening fences', async (t) => {
  const opening: LocalPod = { ...local('b', 'is getting its fence'), isOpening: true };
  const { probe, world } = await open(t, [local('a'), opening, local('c', 'fails')], []);
  t.strictSame(await probe(), ['ns/b is getting its fence']);
  world.pods = [local('a'), local('b'), local('c', 'fails')];
  t.strictSame(await probe(), []);
});

t.test('a pod that no gateway could fence does not delay readiness', async (t) => {
  const unfenceable: LocalPod = { ...local('a', 'has rules that block gossip', { fences: [] }), isOpening: true };
  t.strictSame(await (await open(t, [unfenceable], [])).probe(), []);
});

t.test('an update waits for the pods of the old gateway', async (t) => {
  const skipped = (name: string, isMisconfigured: boolean) =>
    local(name, 'is skipped', { fences: [], skipped: { isMisconfigured } });
  const pods = [local('a', 'fails'), skipped('mistaken', true), skipped('opted-out', false)];
  const { probe, world, warnings } = await open(t, pods, old('ns/a', 'ns/mistaken', 'ns/opted-out'));
  await probe();
  matches(t, await probe(), [
    'old protects ns/a, but this gateway has no fence for it: fails',
    /^old protects ns\/mistaken/,
  ]);
  matches(t, warnings, [/^this gateway is not ready: old protects ns\/a/]);
  world.others = [{ name: 'old', fencedPods: 'it is silent' }];
  matches(t, await probe(), [/^old may be protecting ns\/a \(it is silent\)/, /mistaken/]);
  world.pods = [local('a')];
  t.strictSame(await probe(), []);
  world.pods = pods;
  t.strictSame(await probe(), [], 'it stays ready, or the next update would end it at once');
});

t.test("the gateway's own faults", async (t) => {
  const file = `${t.testdir()}/key`;
  const written = `rings: [{ ring: a, encryption: { keyFiles: [${JSON.stringify(file)}] } }]`;
  const reasons = async (pods: LocalPod[], others: PreviousGateway[]) =>
    (await open(t, pods, others, written, 'wrong netnsDir')).probe();
  const both = ['wrong netnsDir', `encryption.keyFiles: ${file}: no such file`];
  t.strictSame(await reasons([], old()), both, 'stop an update also on a node without members');
  t.strictSame(await reasons([local('a', 'fails')], []), both, 'fail an install that fences nothing');
  t.strictSame(await reasons([local('a', 'fails'), local('b')], []), [], 'leave the only gateway of other pods ready');
  const { probe } = await open(t, [], old(), written);
  t.equal((await probe()).length, 1);
  writeFileSync(file, 'ab'.repeat(16));
  t.strictSame(await probe(), [], 'a key may come late');
});

t.test('the other gateways of the node are asked for their pods', async (t) => {
  const fences = ['ns/a', 'ns/b:8301'].map((name) => adminFence({ config: { name } }));
  const admin = await startAdmin(processOf(...fences), { address: { address: '127.0.0.1', port: 0 }, writeToken: '' });
  t.teardown(admin.stop);
  const pod = (name: string, ready: string, more = {}) => ({
    metadata: { name, uid: name, namespace: 'ringfence', ...more },
    status: { phase: 'Running', podIP: '127.0.0.1', conditions: [{ type: 'Ready', status: ready }] },
  });
  const pods = [
    pod('r-own00', 'False'),
    pod('ready', 'True'),
    pod('unready', 'False'),
    pod('leaving', 'True', { deletionTimestamp: '2026-01-01T00:00:00Z' }),
  ];
  const list: KubernetesApi['get'] = async (_path, _query, take) => {
    for (const one of pods) take(one);
    return { metadata: { resourceVersion: '1' }, items: [] };
  };
  const ask = (get = list) =>
    queryPredecessors({
      ...OPTIONS,
      api: { get } as KubernetesApi,
      adminPort: admin.address.port,
      writeToken: '',
      isClusterCurrent: true,
    });
  const guards = new Set(['ns/a', 'ns/b']);
  t.strictSame(await ask(), [
    { name: 'the gateway ready', fencedPods: guards },
    { name: 'the gateway unready', fencedPods: guards },
  ]);
  await admin.stop();
  matches(
    t,
    await ask(),
    [{ name: 'the gateway ready', fencedPods: /does not respond/ }],
    'one that has crashed guards nothing',
  );
  matches(t, await ask(() => Promise.reject(new Error('refused'))), [{ fencedPods: /cannot be listed: refused/ }]);
});

t.test('a gateway without the API server replaces only a gateway that has lost it too', async (t) => {
  const fencedPods = new Set(['ns/a']);
  const { probe, world } = await open(t, [local('a')], [{ name: 'old', fencedPods, hasApiServer: true }]);
  world.isClusterCurrent = false;
  t.strictSame(await probe(), ['this gateway cannot reach the API server, and old can: refused']);
  world.others = [{ name: 'old', fencedPods: 'it does not respond' }];
  matches(t, await probe(), [/old does not say whether it can/]);
  world.others = [{ name: 'old', fencedPods, hasApiServer: false }];
  t.strictSame(await probe(), []);

  const alone = await open(t, [local('a')], []);
  alone.world.isClusterCurrent = false;
  t.strictSame(await alone.probe(), [], 'after a reboot, there is no other gateway');
});

t.test('without the API server, the other gateways are found in the CNI results', async (t) => {
  let apiServer = { isKnown: true, lastAnswerMs: 1, problem: undefined as string | undefined };
  const state = {
    ...processOf(adminFence({ config: { name: 'ns/a' } })),
    gateway: gatewayState({ apiServer: () => apiServer }),
  };
  const admin = await startAdmin(state, { address: { address: '127.0.0.1', port: 0 }, writeToken: '' });
  t.teardown(admin.stop);
  const result = (namespace: string, name: string, address = '127.0.0.1') => ({
    uid: name,
    namespace,
    name,
    addresses: [address],
  });
  const results = [
    result('ringfence', 'r-own00'),
    result('ringfence', 'r-old00'),
    result('ringfence', 'r-gone0', '127.0.0.2'),
    result('ringfence', 'r-remover-abcde'),
    result('other', 'r-other'),
  ];
  const ask = () =>
    queryPredecessors({
      ...OPTIONS,
      api: {} as KubernetesApi,
      adminPort: admin.address.port,
      writeToken: '',
      isClusterCurrent: false,
      addresses: { readPods: async () => results },
      namespaces: { find: (addresses) => (addresses.includes('127.0.0.1') ? 'file' : undefined) },
    });
  t.strictSame(await ask(), [{ name: 'the gateway r-old00', fencedPods: new Set(['ns/a']), hasApiServer: true }]);
  apiServer = { ...apiServer, problem: 'refused' };
  matches(t, await ask(), [{ hasApiServer: false }]);
  apiServer = { isKnown: true, lastAnswerMs: 0, problem: undefined };
  matches(t, await ask(), [{ hasApiServer: false }], 'it still uses its cached pods');
  results.length = 0;
  matches(t, await ask(), [{ fencedPods: /cannot be listed: .*CNI results/ }], 'without results, nothing is known');
});

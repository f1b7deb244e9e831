/** The Lease through installs, upgrades and rollbacks, with real Helm on a real API server. */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { createApi } from '../../../src/inputs/kubernetes/api.ts';
import { Election } from '../../../src/inputs/kubernetes/election.ts';
import { requireTools } from '../../lab/tools.ts';
import { startApiServer } from './api-server.ts';
import { waitUntil } from './nodes/cluster.ts';
import { LEASE_PATH, PATHS } from './played-cluster.ts';
import { CHART, helm, type KubernetesObject } from './tools.ts';

const skip = requireTools(['go', 'k8s.io modules']);
const DAEMON_SET = '/apis/apps/v1/namespaces/ringfence/daemonsets/ringfence';
const NODES = ['n1', 'n2'];

t.test('an installation', { skip }, async (t) => {
  const server = await startApiServer(t);
  const folder = t.testdir();
  const env = { HOME: folder, KUBECONFIG: server.kubeconfig, HELM_MAX_HISTORY: '0' };
  const run = async (command: string, ...args: readonly string[]) =>
    (await promisify(execFile)(helm(), [command, 'ringfence', '-n', 'ringfence', ...args], { env })).stdout;
  const get = (path: string) => server.call('GET', path) as Promise<KubernetesObject>;
  const until = (what: string, holds: () => Promise<boolean>) =>
    waitUntil(what, async () => ((await holds()) ? [] : ['no']));
  const leaseUid = async () => (await get(LEASE_PATH)).metadata.uid;
  await server.call('POST', '/api/v1/namespaces', { metadata: { name: 'ringfence' } });

  await run('install', CHART);

  await t.test('without a Lease gets one from its gateways, which outlives upgrades and ends with it', async (t) => {
    await server.call('DELETE', LEASE_PATH);
    for (const name of NODES)
      await server.call('POST', '/api/v1/nodes', { metadata: { name, labels: { 'kubernetes.io/os': 'linux' } } });
    const pods = async (): Promise<KubernetesObject[]> =>
      (await get('/api/v1/namespaces/ringfence/pods?labelSelector=app.kubernetes.io/name=ringfence')).items;
    await until('each node has a pod', async () => (await pods()).length === NODES.length);
    const { status } = (await server.call('POST', `${PATHS.ServiceAccount}/ringfence/token`, {})) as KubernetesObject;
    const account = {
      server: server.settings.server,
      caFile: server.settings.caFile,
      tokenFile: join(folder, 'token'),
    };
    writeFileSync(account.tokenFile, status.token);
    const same = {
      clock: SYSTEM_CLOCK,
      namespace: 'ringfence',
      name: 'ringfence',
      mayLead: () => true,
      problem: () => undefined,
    };
    const elections = (await pods()).map(
      ({ metadata }) => new Election({ ...same, api: createApi(account, SYSTEM_CLOCK), identity: metadata.name }),
    );
    t.teardown(() => Promise.all(elections.map((one) => one.stop(AbortSignal.timeout(1_000)))));
    for (const one of elections) one.start();
    await until('one of them leads', async () => elections.filter((one) => one.isLeader()).length === 1);

    const uid = await leaseUid();
    await run('upgrade', CHART, '--set', 'image.tag=next');
    await run('rollback', '1');
    await run('upgrade', CHART, '--server-side=false');
    t.equal(await leaseUid(), uid);

    // Argo CD deletes only what it has applied.
    await server.call('DELETE', DAEMON_SET);
    await until('the Lease has gone', async () => (await get(PATHS.Lease)).items.length === 0);
    await run('uninstall', '--no-hooks');
    await run('install', CHART);
    t.not(await leaseUid(), uid, 'a new installation has another');
  });
});

t.test('if every node has a taint, the webhook tolerates the lasting ones', { skip }, async (t) => {
  const server = await startApiServer(t);
  const env = { HOME: t.testdir(), KUBECONFIG: server.kubeconfig };
  const toleratedKeys = async (): Promise<readonly string[]> => {
    await promisify(execFile)(helm(), ['upgrade', '--install', 'ringfence', CHART, '-n', 'default'], { env });
    const path = '/apis/apps/v1/namespaces/default/deployments/ringfence-webhook';
    const { spec } = (await server.call('GET', path)) as KubernetesObject;
    return spec.template.spec.tolerations.map(({ key }: KubernetesObject) => key);
  };
  const taints = ['dedicated', 'node.kubernetes.io/unschedulable'].map((key) => ({ key, effect: 'NoSchedule' }));
  await server.call('POST', '/api/v1/nodes', { metadata: { name: 'tainted' }, spec: { taints } });
  const whileTainted = await toleratedKeys();
  await server.call('POST', '/api/v1/nodes', { metadata: { name: 'free' } });
  t.strictSame(whileTainted, [...(await toleratedKeys()), 'dedicated']);
});

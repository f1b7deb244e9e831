/** The default of `webhook.awaitGateway` through installs and upgrades, with real Helm on a real API server. */
import { execFile, execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import t from 'tap';
import { requireRelease } from '../../lab/dist.ts';
import { requireTools } from '../../lab/tools.ts';
import { lacks, matches } from '../../matches.ts';
import { startApiServer } from './api-server.ts';
import { CHART, helm, type KubernetesObject, renderChart } from './tools.ts';

/** The last release in which the wait was off by default. */
const OFF_BY_DEFAULT = '581d2bf7';
const skip = requireTools(['go', 'k8s.io modules']) || requireRelease(OFF_BY_DEFAULT);
const REGISTRATIONS = '/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations';
const MODES: Readonly<Record<string, string>> = { '/await-gateway': 'true', '/await-gateway/auto': 'auto' };
const NOTICE = /NEW PODS DO NOT WAIT/;

function modeOf(registration: KubernetesObject): string | undefined {
  const entry = registration?.webhooks.find(({ name }: KubernetesObject) => name === 'await-gateway.ringfence.dev');
  return entry === undefined ? 'false' : MODES[entry.clientConfig.service.path];
}

t.test('a chart that is rendered without a cluster has only the value that it is given', { skip }, async (t) => {
  const rendered = (webhook: object, ...flags: string[]) =>
    modeOf(renderChart({ webhook }, ...flags).find('MutatingWebhookConfiguration'));
  t.equal(rendered({}), 'false');
  t.equal(rendered({}, '--is-upgrade'), 'false');
  t.equal(rendered({ enabled: true }), 'false');
  t.equal(renderChart({}).find('Deployment'), undefined);
  for (const awaitGateway of [true, false, 'auto']) t.equal(rendered({ awaitGateway }), `${awaitGateway}`);
});

t.test(
  'only a webhook that was asked for requests capacity, and is ready only with the API server',
  { skip },
  async (t) => {
    const containerOf = (webhook: object) =>
      renderChart({ webhook }).find('Deployment').spec.template.spec.containers[0];
    const limits = { memory: '512Mi' };
    matches(t, containerOf({ awaitGateway: 'auto' }), {
      resources: { requests: { cpu: '0', memory: '0' }, limits },
      readinessProbe: { httpGet: { path: '/healthz' } },
    });
    matches(t, containerOf({ awaitGateway: 'auto', enabled: true, resources: { requests: { cpu: '1' } } }), {
      resources: { requests: { cpu: '1', memory: '96Mi' }, limits },
      readinessProbe: { httpGet: { path: '/readyz' } },
    });
  },
);

t.test('in a cluster', { skip }, async (t) => {
  const server = await startApiServer(t);
  const folder = t.testdir();
  const env = { HOME: folder, KUBECONFIG: server.kubeconfig };
  const run = async (command: string, ...args: readonly string[]) =>
    (await promisify(execFile)(helm(), [command, 'ringfence', '-n', 'ringfence', ...args], { env })).stdout;
  const mode = async () => modeOf(((await server.call('GET', REGISTRATIONS)) as KubernetesObject).items[0]);
  const reinstall = async (...args: readonly string[]) => {
    await run('uninstall', '--no-hooks', '--ignore-not-found');
    return run('install', ...args);
  };
  await server.call('POST', '/api/v1/namespaces', { metadata: { name: 'ringfence' } });

  await t.test('a new installation has auto, and upgrades keep what the release has', async (t) => {
    lacks(t, await run('install', CHART), NOTICE);
    t.equal(await mode(), 'auto');
    await run('upgrade', CHART, '--reuse-values', '--set', 'gateway.stage=auto');
    t.equal(await mode(), 'auto', 'with --reuse-values');
    await run('upgrade', CHART, '--reset-values');
    t.equal(await mode(), 'auto', 'with --reset-values');
    for (const value of ['true', 'false']) {
      await run('upgrade', CHART, '--set', `webhook.awaitGateway=${value}`);
      t.equal(await mode(), value);
      await run('upgrade', CHART, '--reset-values');
      t.equal(await mode(), value, `${value} stays after it is unset`);
    }
  });

  await t.test(`an upgrade from ${OFF_BY_DEFAULT} changes nothing, and says how to turn the wait on`, async (t) => {
    execFileSync('tar', ['-x', '-C', folder], {
      input: execFileSync('git', ['archive', OFF_BY_DEFAULT, 'deploy/chart']),
    });
    const released = join(folder, 'deploy', 'chart');
    await reinstall(released, '--set', 'webhook.awaitGateway=true');
    await run('upgrade', CHART, '--reuse-values');
    t.equal(await mode(), 'true');
    await reinstall(released);
    let notes = '';
    for (const flag of ['--reuse-values', '--reset-then-reuse-values', '--reset-values']) {
      await run('rollback', '1');
      notes = await run('upgrade', CHART, flag);
      t.equal(await mode(), 'false', flag);
    }
    await run('upgrade', CHART, ...(/--reuse-values --set webhook\.\S+/.exec(notes)?.[0].split(' ') ?? []));
    t.equal(await mode(), 'auto');
    await reinstall(CHART);
    await run('upgrade', released, '--reuse-values');
    t.equal(await mode(), 'false', 'the earlier chart accepts the values of a new installation');
  });

  await t.test('if the webhook cannot work, the installation succeeds and says why', async (t) => {
    matches(t, await reinstall(CHART, '--set', 'rbac.create=false'), /DO NOT WAIT.*\n.*RBAC permissions/);
    t.equal(await mode(), 'false');
    matches(t, await reinstall(CHART, '--set', 'image.pullPolicy=Never'), /DO NOT WAIT.*\n.*pullPolicy=Never/);
    const taints = [{ key: 'dedicated', effect: 'NoSchedule' }];
    await server.call('POST', '/api/v1/nodes', { metadata: { name: 'n1' }, spec: { taints } });
    matches(t, await reinstall(CHART), /DO NOT WAIT.*\n.*webhook\.tolerations/);
    t.equal(await mode(), 'false');
    await reinstall(CHART, '--set', 'webhook.tolerations[0].key=dedicated,webhook.tolerations[0].operator=Exists');
    t.equal(await mode(), 'auto');
    await server.call('POST', '/api/v1/nodes', { metadata: { name: 'n2' } });
    await reinstall(CHART);
    t.equal(await mode(), 'auto', 'one node without a taint is enough');
  });
});

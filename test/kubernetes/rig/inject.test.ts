/** `ringfence inject` as Helm's post-renderer, on the real API server. */
import { execFileSync } from 'node:child_process';
import { cpSync } from 'node:fs';
import t from 'tap';
import { stringify } from 'yaml';
import { DIST, eventually } from '../../commands/cli/fence-process.ts';
import { requireTools } from '../../lab/tools.ts';
import { lacks } from '../../matches.ts';
import { type Json, objectsOf, rewrite } from '../../modes/sidecar/pods.ts';
import { startApiServer } from './api-server.ts';
import { helm } from './tools.ts';

t.test('Helm installs injected charts', { skip: requireTools(['go', 'k8s.io modules']) }, async (t) => {
  const folder = t.testdir({
    chart: { 'Chart.yaml': 'apiVersion: v2\nname: rings\nversion: 1.0.0\n' },
    ringfence: t.fixture('symlink', DIST),
  });
  cpSync('test/fixtures/charts', `${folder}/chart/templates`, { recursive: true });
  cpSync('deploy/helm-plugin', `${folder}/plugin`, { recursive: true });
  const server = await startApiServer(t);
  const call = (method: string, path: string, body?: unknown): Promise<Json> => server.call(method, path, body);
  const env = { PATH: `${folder}:${process.env['PATH']}`, HOME: folder, KUBECONFIG: server.kubeconfig };
  const run = (...args: string[]) => execFileSync(helm(), args, { env, stdio: 'pipe' });
  run('plugin', 'install', `${folder}/plugin`);
  run('install', 'rings', `${folder}/chart`, '--post-renderer', 'ringfence', '--post-renderer-args', '--image=fence:1');

  const pods: Json[] = await eventually('a pod of each workload', async () => {
    const { items } = await call('GET', '/api/v1/namespaces/default/pods');
    return items.length === 7 && items;
  });
  t.strictSame(
    pods.filter(({ spec }) => spec.initContainers?.[1].image === 'fence:1').map(({ metadata }) => metadata.labels.app),
    ['alertmanager-main', 'loki-ingester', 'mimir-ingester', 'tempo-distributor'],
  );

  const mayWatch = async (namespace: string): Promise<boolean> => {
    const spec = {
      user: 'system:serviceaccount:default:default',
      resourceAttributes: { namespace, verb: 'watch', resource: 'pods' },
    };
    return (await call('POST', '/apis/authorization.k8s.io/v1/subjectaccessreviews', { spec })).status.allowed;
  };
  await eventually('a RoleBinding without a namespace takes effect', () => mayWatch('default'));
  t.equal(await mayWatch('kube-system'), false);

  const path = '/apis/apps/v1/namespaces/default/statefulsets/mimir-ingester';
  const change = async (options: object): Promise<Json> => {
    const live = stringify(await call('GET', path), { sortMapEntries: true, indentSeq: false });
    const [changed] = objectsOf(rewrite(live, options).text);
    // The controller writes the status meanwhile.
    delete changed.metadata.resourceVersion;
    return call('PUT', path, changed);
  };
  t.equal(
    (await change({ image: 'fence:1' })).metadata.generation,
    1,
    'a second run over the live object restarts no pod',
  );
  t.equal((await change({ image: 'fence:2' })).spec.template.spec.initContainers[1].image, 'fence:2');
  lacks(t, JSON.stringify((await change({ uninject: true })).spec), 'ringfence');
});

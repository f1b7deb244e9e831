/** The two ways in which a user gets sidecars. */
import { execFile, execFileSync } from 'node:child_process';
import { promisify } from 'node:util';
import type { Test } from 'tap';
import { DIST } from '../../../commands/cli/fence-process.ts';
import { INJECT, member } from '../../../modes/webhook/pods.ts';
import { until } from '../../../netns/transparent-kit.ts';
import { CHART, helm } from '../tools.ts';
import { openReplicas } from '../webhook-replicas.ts';
import { type Cluster, FENCE_IMAGE } from './cluster.ts';

/** Applies `manifest` in `namespace`, so that its pods get a sidecar. */
export type Injector = (t: Test, cluster: Cluster, namespace: string, manifest: string) => Promise<void>;

export function byCommand(...flags: readonly string[]): Injector {
  const args = [DIST, 'inject', '--image', FENCE_IMAGE, ...flags];
  return (_t, cluster, namespace, input) =>
    cluster.apply(namespace, execFileSync(process.execPath, args, { input, encoding: 'utf8', stdio: 'pipe' }));
}

/** Installs the chart, so it serves one ring of a cluster. */
export const byWebhook: Injector = async (t, { server, lab, apply }, namespace, manifest) => {
  const [repository, tag] = FENCE_IMAGE.split(':');
  const values = `gateway.enabled=false,webhook.enabled=true,image.repository=${repository},image.tag=${tag}`;
  const install = ['install', 'ringfence', CHART, '-n', 'ringfence', '--create-namespace', '--set', values];
  await promisify(execFile)(helm(), install, { env: { HOME: lab.directory('helm'), KUBECONFIG: server.kubeconfig } });
  const path = `/api/v1/namespaces/${namespace}`;
  await server.call('PATCH', path, { metadata: { labels: { [INJECT]: 'enabled' } } });
  await (await openReplicas(t, server, lab.directory('webhook'))).start();
  const tryPod = () => server.call('POST', `${path}/pods?dryRun=All`, member()).then(JSON.stringify, String);
  await until('the API server calls the webhook', async () => (await tryPod()).includes(FENCE_IMAGE));
  await apply(namespace, manifest);
};

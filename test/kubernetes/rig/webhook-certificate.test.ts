/** The webhook's own certificates on a real API server: through re-syncs, an upgrade, a rollback and an uninstall. */
import { execFile, execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import t, { type Test } from 'tap';
import { parseAllDocuments } from 'yaml';
import { offServiceOf, servicesPathOf } from '../../../src/inputs/kubernetes/off-switch.ts';
import { buildRelease, RELEASED, requireRelease, unpackRelease } from '../../lab/dist.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { containing, lacks, matches } from '../../matches.ts';
import { member } from '../../modes/webhook/pods.ts';
import { until } from '../../netns/transparent-kit.ts';
import { startApiServer } from './api-server.ts';
import { CHART, helm, type KubernetesObject, kustomize } from './tools.ts';
import { openReplicas, type Replica, type Replicas } from './webhook-replicas.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'k8s.io modules']);
const REGISTRATIONS = '/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations';
const REGISTRATION = `${REGISTRATIONS}/ringfence-webhook`;
const CLUSTER_SCOPED = /^(Namespace|PriorityClass|CustomResourceDefinition|ClusterRole.*|Mutating.*)$/;

async function startCluster(t: Test) {
  const server = await startApiServer(t);
  const folder = t.testdir();
  const env = { HOME: folder, KUBECONFIG: server.kubeconfig, HELM_MAX_HISTORY: '0' };
  const get = (path: string): Promise<KubernetesObject> => server.call('GET', path);
  const waitOfNewPod = async (): Promise<KubernetesObject> => {
    const pod: KubernetesObject = await server.call('POST', '/api/v1/namespaces/default/pods?dryRun=All', member());
    return pod.spec.initContainers?.[0];
  };
  /** The common names in each entry's caBundle, which must be the same for all entries. */
  const trusted = async (): Promise<string> => {
    const entries: KubernetesObject[] = (await get(REGISTRATION)).webhooks;
    const names = entries.map(({ clientConfig }) => {
      const blocks = atob(clientConfig.caBundle ?? '').match(/-----BEGIN[^-]*-----[^-]+-----END[^-]*-----/g) ?? [];
      return blocks
        .map((block) => new X509Certificate(block).subject.split('CN=')[1])
        .sort()
        .join(' ');
    });
    return [...new Set(names)].join(' / ');
  };
  await until('the default ServiceAccount', () =>
    waitOfNewPod().then(
      () => true,
      () => false,
    ),
  );
  return {
    server,
    folder,
    get,
    waitOfNewPod,
    trusted,
    untilTrusted: (names: string) => until(`the caBundle has ${names}`, async () => (await trusted()) === names),
    untilPodsWait: () => until('pods wait', async () => (await waitOfNewPod()) !== undefined),
    run: async (command: string, ...args: readonly string[]): Promise<string> =>
      (await promisify(execFile)(helm(), [command, 'ringfence', '-n', 'ringfence', ...args], { env })).stdout,
    /** Creates pods while `work` runs, each over a new connection. Every pod must wait. */
    async withoutGap(t: Test, replicas: Replicas, work: () => Promise<unknown>): Promise<void> {
      let isDone = false;
      const waits: boolean[] = [];
      const create = async () => {
        while (!isDone || waits.length < 4) {
          replicas.disconnect();
          await sleep(50);
          waits.push((await waitOfNewPod()) !== undefined);
        }
      };
      await Promise.all([create(), work().finally(() => (isDone = true))]);
      t.equal(waits.filter(Boolean).length, waits.length, `all of ${waits.length} pods wait`);
    },
  };
}

t.test('installed by Helm', { skip }, async (t) => {
  const { server, folder, get, run, trusted, untilTrusted, untilPodsWait, waitOfNewPod, withoutGap } =
    await startCluster(t);
  await run('install', CHART, '--create-namespace');
  const replicas = await openReplicas(t, server, join(folder, 'run'));
  const [first] = await Promise.all([replicas.start(), replicas.start()]);

  await t.test('replicas that start together are both trusted as soon as they are ready', async (t) => {
    t.equal(await trusted(), 'replica-1 replica-2');
    await withoutGap(t, replicas, async () => {});
    lacks(t, first.lines().join('\n'), /"level":"(warn|error)"/);
  });

  await t.test('upgrades and rollbacks leave the bundle alone', async (t) => {
    const bundle = async () => (await get(REGISTRATION)).webhooks[0].clientConfig.caBundle;
    const before = await bundle();
    await withoutGap(t, replicas, async () => {
      await run('upgrade', CHART);
      await run('upgrade', CHART, '--server-side=false');
      await run('upgrade', CHART, '--server-side=true', '--reuse-values');
      await run('rollback', '1');
    });
    t.equal(await bundle(), before);
    lacks(t, JSON.stringify((await get(REGISTRATION)).metadata.managedFields), 'caBundle', 'nobody owns the field');
  });

  await t.test("with the chart's RBAC permissions, no pod waits while Ringfence is off", async () => {
    const installation = { namespace: 'ringfence', release: 'ringfence' };
    await server.call('POST', servicesPathOf(installation), offServiceOf(installation));
    await until('pods do not wait', async () => (await waitOfNewPod()) === undefined);
    await server.call('DELETE', `${servicesPathOf(installation)}/ringfence-off`);
    await untilPodsWait();
  });

  await t.test('entries come and go', async (t) => {
    await run('upgrade', CHART, '--set', 'webhook.enabled=true');
    await untilTrusted('replica-1 replica-2');
    t.equal((await get(REGISTRATION)).webhooks.length, 4);
    await run('upgrade', CHART, '--reset-values');
    t.equal((await get(REGISTRATION)).webhooks.length, 2);
  });

  await t.test('a replaced, corrupted or recreated registration is repaired, and then stays unchanged', async (t) => {
    const { webhooks, ...live } = await get(REGISTRATION);
    const { name, labels, annotations } = live.metadata;
    const withBundle = (caBundle?: string) => ({
      metadata: { name, labels, annotations },
      webhooks: webhooks.map((one: KubernetesObject) => ({ ...one, clientConfig: { ...one.clientConfig, caBundle } })),
    });
    await server.call('PATCH', REGISTRATION, withBundle());
    await untilTrusted('replica-1 replica-2');
    await server.call('PATCH', REGISTRATION, withBundle(btoa('not a certificate')));
    await untilTrusted('replica-1 replica-2');
    await server.call('DELETE', REGISTRATION);
    await run('upgrade', CHART);
    await untilTrusted('replica-1 replica-2');
    await untilPodsWait();
    await sleep(1_000);
    const { resourceVersion } = (await get(REGISTRATION)).metadata;
    await sleep(2_000);
    t.equal((await get(REGISTRATION)).metadata.resourceVersion, resourceVersion);
  });

  await t.test("a deleted replica's certificate is removed", async (t) => {
    await withoutGap(t, replicas, async () => {
      await first.remove();
      await replicas.start();
    });
    t.equal(await trusted(), 'replica-2 replica-3');
  });

  await t.test('the webhook may change no other registration, and read no Secret', async (t) => {
    const may = async (resourceAttributes: object) => {
      const spec = { user: 'system:serviceaccount:ringfence:ringfence-webhook', resourceAttributes };
      const path = '/apis/authorization.k8s.io/v1/subjectaccessreviews';
      return ((await server.call('POST', path, { spec })) as KubernetesObject).status.allowed;
    };
    const patch = { verb: 'patch', group: 'admissionregistration.k8s.io', resource: 'mutatingwebhookconfigurations' };
    t.equal(await may({ ...patch, name: 'ringfence-webhook' }), true);
    t.equal(await may({ ...patch, name: 'other' }), false);
    t.equal(await may({ verb: 'list', resource: 'secrets', namespace: 'ringfence' }), false);
  });

  await t.test('a dry run adds no init container', async (t) => {
    await run('upgrade', CHART, '--set', 'gateway.stage=observe');
    await replicas.syncFiles();
    await until('the replicas have loaded the stage', async () => (await waitOfNewPod()) === undefined);
    t.ok(await get(REGISTRATION));
  });

  await t.test('an uninstall leaves nothing behind, although replicas still run', async (t) => {
    await run('uninstall', '--no-hooks');
    await sleep(1_000);
    for (const path of [REGISTRATIONS, '/api/v1/namespaces/ringfence/secrets', '/api/v1/namespaces/ringfence/services'])
      t.strictSame((await get(path)).items, [], path);
  });
});

for (const apply of ['--server-side=true', '--server-side=false']) {
  t.test(
    `the upgrade from the last release and back, with ${apply}`,
    { skip: skip || requireRelease(RELEASED) },
    async (t) => {
      const { server, folder, get, run, trusted, untilTrusted, untilPodsWait, withoutGap } = await startCluster(t);
      const released = buildRelease(RELEASED);
      t.teardown(released.remove);
      unpackRelease(RELEASED, folder, ['deploy/chart']);
      await run('install', join(folder, 'deploy', 'chart'), '--create-namespace', '--set', 'gateway.stage=auto', apply);
      const replicas = await openReplicas(t, server, join(folder, 'run'));
      const old = await replicas.start(released.entry);
      await untilPodsWait();

      const current: Replica[] = [];
      await withoutGap(t, replicas, async () => {
        await run('upgrade', CHART, '--reuse-values');
        current.push(await replicas.start());
        t.equal(await trusted(), 'replica-2 ringfence-webhook-ca');
        await old.remove();
      });
      await t.rejects(get('/api/v1/namespaces/ringfence/secrets/ringfence-webhook-tls'), /not found/);
      current.push(await replicas.start());
      t.equal(await trusted(), 'replica-2 replica-3', 'the old CA is removed');
      await run('upgrade', CHART, '--reuse-values');
      await untilTrusted('replica-2 replica-3');

      await run('rollback', '1');
      await replicas.start(released.entry);
      await Promise.all(current.map((one) => one.remove()));
      await withoutGap(t, replicas, async () => {});
    },
  );
}

t.test('installed by kustomize, with another image and namespace', { skip }, async (t) => {
  const { server, folder, untilTrusted, waitOfNewPod, withoutGap } = await startCluster(t);
  const overlay = join(folder, 'overlay');
  mkdirSync(overlay);
  cpSync(join(CHART, '..', 'kustomize'), join(overlay, 'base'), { recursive: true });
  const images = [{ name: 'ringfence', newName: 'registry.example/fence', newTag: 'next' }];
  writeFileSync(
    join(overlay, 'kustomization.yaml'),
    JSON.stringify({ resources: ['base'], namespace: 'fences', images }),
  );
  const text = execFileSync(kustomize(), ['build', overlay], { encoding: 'utf8' });
  const apply = async () => {
    for (const object of parseAllDocuments(text).map((one) => one.toJS())) {
      const { apiVersion, kind, metadata } = object;
      const api = apiVersion === 'v1' ? '/api/v1' : `/apis/${apiVersion}`;
      const scope = CLUSTER_SCOPED.test(kind) ? '' : '/namespaces/fences';
      const plural = `${kind.toLowerCase()}${kind.endsWith('s') ? 'es' : 's'}`;
      const path = `${api}${scope}/${plural}/${metadata.name}?fieldManager=kubectl&fieldValidation=Strict`;
      await server.call('PATCH', path, object, 'application/apply-patch+yaml');
    }
  };
  await apply();
  const replicas = await openReplicas(t, server, join(folder, 'run'), 'fences');
  await replicas.start();
  await untilTrusted('replica-1');
  await withoutGap(t, replicas, apply);
  const container = await waitOfNewPod();
  t.equal(container.image, 'registry.example/fence:next');
  matches(t, JSON.stringify(container), containing('ringfence-await.fences.svc'));
});

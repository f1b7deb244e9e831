/** The webhook as Helm installs it, called by a real API server for the pods of real controllers. */
import { execFile, execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import t, { type Test } from 'tap';
import { reviewResponse } from '../../../src/modes/webhook/review.ts';
import { DIST } from '../../commands/cli/fence-process.ts';
import { createAuthority } from '../../lab/certificates.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { containing, lacks, matches } from '../../matches.ts';
import { APP, INJECT, MEMBER_LABELS, member, SKIPPED } from '../../modes/webhook/pods.ts';
import { until } from '../../netns/transparent-kit.ts';
import { type ApiServer, startApiServer } from './api-server.ts';
import { CHART, helm, type KubernetesObject, renderChart } from './tools.ts';
import { openReplicas } from './webhook-replicas.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'k8s.io modules']);
const REGISTRATIONS = '/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations';
const SECRETS = '/api/v1/namespaces/ringfence/secrets';
const DEPLOYMENT = '/apis/apps/v1/namespaces/ringfence/deployments/ringfence-webhook';
const LEVEL = 'pod-security.kubernetes.io/enforce';
const OPTED_IN = { [INJECT]: 'enabled' };
const FENCED = 'ringfence-rules ringfence app';
const DOWN = /failed calling webhook .*inject.ringfence.dev/;

const containersOf = ({ spec }: KubernetesObject): string =>
  [...(spec.initContainers ?? []), ...spec.containers].map(({ name }) => name).join(' ');

/** What a user does with kubectl. */
function clientOf(server: ApiServer) {
  const call = (method: string, path: string, body?: unknown): Promise<KubernetesObject> =>
    server.call(method, path, body);
  const list = async (namespace: string, what: string): Promise<KubernetesObject[]> =>
    (await call('GET', `/api/v1/namespaces/${namespace}/${what}`)).items;
  const first = async (namespace: string, what: string, fits = (_: KubernetesObject) => true) => {
    await until(`${what} in ${namespace}`, async () => (await list(namespace, what)).some(fits));
    return (await list(namespace, what)).find(fits);
  };
  const create = (namespace: string, pod: unknown, query = '') =>
    call('POST', `/api/v1/namespaces/${namespace}/pods${query}`, pod);
  return {
    call,
    list,
    create,
    /** The containers that a dry run gives the pod, or why it is refused. */
    tryPod: (namespace: string, pod: unknown) => create(namespace, pod, '?dryRun=All').then(containersOf, String),
    podOf: (namespace: string, name: string) => first(namespace, `pods?labelSelector=app=${name}`),
    async refusalOf(namespace: string, name: string): Promise<string> {
      const events = 'events?fieldSelector=reason=FailedCreate,involvedObject.kind=ReplicaSet';
      return (await first(namespace, events, (event) => event.involvedObject.name.startsWith(name))).message;
    },
    async addNamespace(name: string, labels: object, annotations: object = {}) {
      await call('POST', '/api/v1/namespaces', { metadata: { name, labels, annotations } });
      await first(name, 'serviceaccounts');
    },
    apply: (namespace: string, object: KubernetesObject) =>
      call('POST', `/apis/${object.apiVersion}/namespaces/${namespace}/${object.kind.toLowerCase()}s`, object),
  };
}

function workload(name: string, kind = 'Deployment') {
  const isJob = kind === 'Job';
  const template = member(undefined, isJob ? { restartPolicy: 'Never' } : {}, { ...MEMBER_LABELS, app: name });
  const spec = isJob ? { template } : { template, selector: { matchLabels: { app: name } } };
  return { apiVersion: isJob ? 'batch/v1' : 'apps/v1', kind, metadata: { name }, spec };
}

/** The workload after `ringfence inject`. */
function piped(object: object): KubernetesObject {
  const options = { input: JSON.stringify(object), encoding: 'utf8', stdio: 'pipe' } as const;
  const args = ['inject', '--image', 'piped:1', '--set', 'admit-dns=gossip-ring.traces.svc'];
  return JSON.parse(execFileSync(process.execPath, [DIST, ...args], options));
}

/** Registers a webhook that runs after ours, and adds the container that a pod's label `later` names. */
async function startLaterWebhook(t: Test, server: ApiServer): Promise<void> {
  const authority = createAuthority(t.testdir(), 'ca');
  const later = createServer(authority.issue('later', ['127.0.0.1']), async (request, response) => {
    const { uid, object } = ((await json(request)) as KubernetesObject).request;
    const value = { name: object.metadata.labels.later, image: APP.image };
    const ofIstio = { op: 'add', path: '/metadata/annotations/sidecar.istio.io~1status', value: '{}' } as const;
    const answer = reviewResponse(uid, {
      outcome: 'injected',
      patch: [{ op: 'add', path: '/spec/containers/-', value }, ...(value.name === 'istio-proxy' ? [ofIstio] : [])],
    });
    response.setHeader('content-type', 'application/json').end(JSON.stringify(answer));
  });
  await once(later.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => later.close().closeAllConnections());
  const webhook = {
    name: 'later.ringfence.test',
    admissionReviewVersions: ['v1'],
    sideEffects: 'None',
    clientConfig: { url: `https://127.0.0.1:${(later.address() as AddressInfo).port}`, caBundle: btoa(authority.cert) },
    objectSelector: { matchExpressions: [{ key: 'later', operator: 'Exists' }] },
    rules: [{ apiGroups: [''], apiVersions: ['v1'], operations: ['CREATE'], resources: ['pods'] }],
  };
  // Webhooks run in the order of these names.
  await server.call('POST', REGISTRATIONS, { metadata: { name: 'z-later' }, webhooks: [webhook] });
}

t.test('the objects for cert-manager fit together', { skip }, async (t) => {
  const render = (issuerRef: object) =>
    renderChart({ webhook: { enabled: true, certManager: { enabled: true, issuerRef } } });
  const { find } = render({});
  const { metadata, webhooks } = find('MutatingWebhookConfiguration');
  const { service, caBundle } = webhooks[0].clientConfig;
  const { spec } = find('Certificate', metadata.annotations['cert-manager.io/inject-ca-from'].split('/')[1]);
  t.equal(caBundle, undefined);
  t.strictSame(spec.dnsNames, [`${service.name}.${service.namespace}.svc`]);
  t.equal(find('Deployment').spec.template.spec.volumes[0].secret.secretName, spec.secretName);
  const ca = find('Certificate', 'ringfence-webhook-ca').spec;
  t.equal(find('Issuer', spec.issuerRef.name).spec.ca.secretName, ca.secretName);
  t.ok(find('Issuer', ca.issuerRef.name).spec.selfSigned);
  const company = render({ name: 'company', kind: 'ClusterIssuer' });
  t.strictSame(company.find('Certificate').spec.issuerRef, { name: 'company', kind: 'ClusterIssuer' });
  t.equal(company.find('Issuer'), undefined);
});

t.test('the webhook on an API server', { skip }, async (t) => {
  const server = await startApiServer(t);
  const { call, list, create, tryPod, podOf, refusalOf, addNamespace, apply } = clientOf(server);
  const folder = t.testdir();
  const env = { PATH: process.env['PATH'], HOME: folder, KUBECONFIG: server.kubeconfig };
  const runHelm = (...args: readonly string[]) => promisify(execFile)(helm(), [...args, '-n', 'ringfence'], { env });
  const upgrade = (values: string) =>
    runHelm('upgrade', 'ringfence', CHART, '--reuse-values', '--force-conflicts', '--set', values);

  /** Creates pods while `work` runs; each must get its sidecar. */
  const whileCreating = async (t: Test, work: () => Promise<void>, beforeEach = () => {}) => {
    let isDone = false;
    const results: string[] = [];
    const creating = async () => {
      while (!isDone) {
        beforeEach();
        await sleep(100);
        results.push(await create('traces', member()).then(containersOf, String));
      }
    };
    const end = () => {
      isDone = true;
    };
    await Promise.all([creating(), work().finally(end)]);
    t.strictSame([...new Set(results)], [FENCED], `all of ${results.length} pods have their sidecar`);
  };

  await call('POST', '/api/v1/nodes', { metadata: { name: 'n1' } });
  await call('PATCH', '/api/v1/namespaces/kube-system', { metadata: { labels: OPTED_IN } });
  await addNamespace('ringfence', { ...OPTED_IN, [LEVEL]: 'restricted' });
  await addNamespace('traces', OPTED_IN, { 'ringfence.dev/admit-dns': 'gossip-ring.traces.svc' });
  const values = 'gateway.enabled=false,webhook.enabled=true,image.tag=next,log.level=debug';
  const installed = await runHelm('install', 'ringfence', CHART, '--set', values);
  const replicas = await openReplicas(t, server, join(folder, 'run'));

  await t.test('it installs without a gateway, under Pod Security restricted', async (t) => {
    lacks(t, installed.stdout, /gateway/i);
    t.equal(installed.stderr, '');
    t.strictSame((await call('GET', '/apis/apps/v1/daemonsets')).items, []);
    const { spec } = await call('GET', '/apis/policy/v1/namespaces/ringfence/poddisruptionbudgets/ringfence-webhook');
    await until('two replicas', async () => (await list('ringfence', 'pods')).length === 2);
    const [service] = await list('ringfence', 'services');
    for (const { metadata } of await list('ringfence', 'pods')) {
      matches(t, metadata.labels, spec.selector.matchLabels);
      matches(t, metadata.labels, service.spec.selector);
    }
  });

  await t.test('while it is down, only pods that opted in wait', async (t) => {
    await until('the registration', async () => DOWN.test(await tryPod('traces', member())));
    matches(t, await tryPod('default', member(OPTED_IN)), DOWN);
    t.equal(await tryPod('default', member()), 'app');
    t.equal(await tryPod('traces', member({ [INJECT]: 'disabled' })), 'app');
    t.equal(await tryPod('kube-system', member(OPTED_IN)), 'app');
    const [{ metadata, spec }] = await list('ringfence', 'pods');
    t.equal(await tryPod('ringfence', member(undefined, spec, metadata.labels)), 'webhook');
    await apply('traces', workload('waiting'));
    matches(t, await refusalOf('traces', 'waiting'), DOWN);
  });

  let replica = await replicas.start();

  await t.test('the pods of controllers arrive with their sidecar', async (t) => {
    t.equal(containersOf(await podOf('traces', 'waiting')), FENCED, 'also the one that waited');
    for (const kind of ['Deployment', 'StatefulSet', 'DaemonSet', 'Job']) {
      await apply('traces', workload(kind.toLowerCase(), kind));
      const pod = await podOf('traces', kind.toLowerCase());
      t.equal(containersOf(pod), FENCED, kind);
      matches(t, pod.spec.initContainers[1], { image: 'ringfence:next', restartPolicy: 'Always' });
      matches(t, pod.metadata.annotations['ringfence.dev/config'], containing('gossip-ring.traces.svc'));
    }
  });

  await t.test('opting in and out, in dry runs', async (t) => {
    t.equal(await tryPod('default', member(OPTED_IN)), FENCED);
    t.equal(await tryPod('default', member()), 'app');
    t.equal(await tryPod('traces', member({ [INJECT]: 'disabled' })), 'app');
    t.equal(await tryPod('traces', member(undefined, { containers: [{ ...APP, ports: [] }] }, {})), 'app');
    t.strictSame(await list('default', 'pods'), []);
    const misspelled = await create('default', member({ [INJECT]: 'enable' }));
    matches(t, misspelled.metadata.annotations[SKIPPED], /invalid annotation: ringfence.dev\/inject/);
  });

  await t.test('a sidecar from ringfence inject stays as it is', async (t) => {
    await apply('traces', piped(workload('piped')));
    const pod = await podOf('traces', 'piped');
    t.equal(containersOf(pod), FENCED);
    t.equal(pod.spec.initContainers[1].image, 'piped:1');
  });

  await t.test('reinvocation', async (t) => {
    await startLaterWebhook(t, server);
    const followedBy = (later: string) => member(undefined, {}, { ...MEMBER_LABELS, later });
    await until('the later webhook', async () => (await tryPod('default', followedBy('logs'))) === 'app logs');
    const from = replica.mark();
    t.equal(containersOf(await create('traces', followedBy('logs'))), `${FENCED} logs`);
    await replica.waitFor(/present traces\/tempo-/, undefined, from);
    const meshed = await create('traces', followedBy('istio-proxy'));
    t.equal(containersOf(meshed), 'app istio-proxy');
    matches(t, meshed.metadata.annotations[SKIPPED], /Istio/);
  });

  for (const level of ['baseline', 'restricted']) {
    await t.test(`Pod Security ${level}`, async (t) => {
      await addNamespace(level, { ...OPTED_IN, [LEVEL]: level });
      await apply(level, workload('skipped'));
      const pod = await podOf(level, 'skipped');
      t.equal(containersOf(pod), 'app');
      matches(t, pod.metadata.annotations[SKIPPED], new RegExp(`Pod Security ${level}.*listen mode.*accept`));
      t.equal(await tryPod(level, member({ 'ringfence.dev/app-port': '7947' })), 'ringfence app', 'listen mode');
      await apply(level, piped(workload('piped')));
      matches(t, await refusalOf(level, 'piped'), /violates PodSecurity.*NET_ADMIN/);
    });
  }

  await t.test('a replica is replaced while pods are created', (t) =>
    whileCreating(t, async () => {
      const old = replica;
      replica = await replicas.start();
      await old.remove();
      t.equal(await old.exited(), 0);
    }),
  );

  await t.test("a denial has its reason in the ReplicaSet's event", async (t) => {
    await upgrade('webhook.unfit=deny');
    await replica.remove();
    replica = await replicas.start();
    await apply('baseline', workload('denied'));
    matches(t, await refusalOf('baseline', 'denied'), /denied the request: the pod is under Pod Security baseline/);
    t.strictSame(await list('baseline', 'pods?labelSelector=app=denied'), []);
  });

  await t.test("a switch to cert-manager's files, which are then replaced while pods are created", async (t) => {
    const authority = createAuthority(t.testdir(), 'ca');
    const issue = (name: string) => {
      const { cert, key } = authority.issue(name, ['ringfence-webhook.ringfence.svc']);
      return { metadata: { name: 'ringfence-webhook-issued' }, stringData: { 'tls.crt': cert, 'tls.key': key } };
    };
    await call('POST', SECRETS, issue('first'));
    // This server lacks cert-manager's CRDs, so the test replaces only the Deployment, and stands in for the CA injector.
    const rendered = renderChart(
      { gateway: { enabled: false }, webhook: { enabled: true, certManager: { enabled: true } } },
      '-n',
      'ringfence',
    );
    const before = await call('GET', DEPLOYMENT);
    await call('PATCH', DEPLOYMENT, { spec: rendered.find('Deployment').spec });
    await replica.remove();
    const { webhooks } = await call('GET', `${REGISTRATIONS}/ringfence-webhook`);
    for (const { clientConfig } of webhooks) clientConfig.caBundle = btoa(authority.cert);
    await call('PATCH', `${REGISTRATIONS}/ringfence-webhook`, { webhooks });
    replica = await replicas.start();
    await whileCreating(
      t,
      async () => {
        await call('PATCH', `${SECRETS}/ringfence-webhook-issued`, issue('second'));
        await replicas.syncFiles('tls.crt');
        await replica.waitFor(/still using the last valid certificate/);
        await replicas.syncFiles();
        await replica.waitFor(/loaded new certificates/);
      },
      replicas.disconnect,
    );
    await call('PATCH', DEPLOYMENT, { spec: before.spec });
  });

  await t.test('down with failurePolicy Ignore: pods start without a fence', async (t) => {
    await replica.kill();
    matches(t, await tryPod('traces', member()), DOWN);
    await upgrade(
      'webhook.failurePolicy=Ignore,webhook.unfit=skip,webhook.plainContainer=true,webhook.netAdmin=true,webhook.admitPods=true,gateway.enabled=true',
    );
    await apply('traces', workload('unfenced'));
    t.equal(containersOf(await podOf('traces', 'unfenced')), 'app');
  });

  await t.test('beside a gateway, as a plain container that has NET_ADMIN and admits pods', async (t) => {
    await replicas.start();
    matches(t, (await create('traces', member())).metadata.annotations[SKIPPED], /protected by the gateway/);
    const { spec, metadata } = await create('default', member(OPTED_IN));
    t.equal(spec.containers[0].name, 'ringfence');
    t.strictSame(spec.containers[0].securityContext.capabilities.add, ['NET_ADMIN', 'NET_RAW']);
    matches(t, metadata.annotations['ringfence.dev/config'], /pods:\s+selector/);
    await t.rejects(upgrade('gateway.enabled=false'), /leave their nftables rules/);
  });
});

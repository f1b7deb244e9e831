/** The webhook's listeners on loopback, with a mock API server. process.system.test.ts tests signals and floods. */
import { EventEmitter, once } from 'node:events';
import type { IncomingMessage } from 'node:http';
import { type RequestOptions, request } from 'node:https';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import t, { type Test } from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import type { KubernetesApi } from '../../../src/inputs/kubernetes/api.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { openCertificateFiles } from '../../../src/modes/webhook/certificate-files.ts';
import type { Policy } from '../../../src/modes/webhook/decide.ts';
import { REVIEW_MAX_BYTES } from '../../../src/modes/webhook/server.ts';
import { startWebhook } from '../../../src/modes/webhook/webhook.ts';
import { recordingLog } from '../../control/fence/mock-pod.ts';
import { createAuthority } from '../../lab/certificates.ts';
import { containing, including, matches } from '../../matches.ts';
import { until } from '../../proxy/sockets.ts';
import { INJECT, member, reviewOf } from './pods.ts';

const LOOPBACK = { address: '127.0.0.1', port: 0 };
const SERVICES = '/api/v1/namespaces/ops/services';
const SILENT = { [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) };
const PATCHED = { status: 200, response: { uid: 'review-1', allowed: true, patchType: 'JSONPatch' } };

async function start(t: Test, gateway?: Policy['gateway'], services?: KubernetesApi) {
  const authority = createAuthority(t.testdir(), 'ca');
  const namespace = { uid: 'u', name: 'traces', labels: {}, annotations: {} };
  let listNamespaces = (): void => {};
  const mayList = new Promise<void>((resolve) => {
    listNamespaces = resolve;
  });
  const api: KubernetesApi = {
    async get(path, query, take) {
      if (services !== undefined && path === SERVICES) return services.get(path, query, take);
      const { fieldSelector = '' } = query;
      if (fieldSelector === '') await mayList;
      if (!fieldSelector.includes('missing')) take({ metadata: namespace });
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async (path, ...rest) =>
      services !== undefined && path === SERVICES ? services.watch(path, ...rest) : SILENT,
  };
  const lines: string[] = [];
  const log = recordingLog(lines);
  const { certFile, keyFile } = authority.issue('served', ['127.0.0.1']);
  const awaitService = services && 'fence-await.ops.svc';
  const webhook = await startWebhook({
    certificates: await openCertificateFiles(certFile, keyFile, log),
    listen: LOOPBACK,
    adminAddress: LOOPBACK,
    policy: () => ({
      image: 'ringfence:1',
      unfit: 'skip',
      gateway,
      awaitService,
      awaitTimeout: '10m',
      imagePullSecrets: [],
    }),
    api,
    log,
  });
  t.teardown(() => webhook.stop());
  const post = async (body: string, options: RequestOptions = {}) => {
    const usual = { method: 'POST', agent: false, ca: authority.cert, headers: { connection: 'keep-alive' } };
    const sent = request(`https://127.0.0.1:${webhook.address.port}/inject?timeout=10s`, { ...usual, ...options });
    const [response] = (await once(sent.end(body), 'response')) as [IncomingMessage];
    const { statusCode: status, headers } = response;
    return { status, connection: headers.connection, ...JSON.parse(await text(response)) };
  };
  const admin = async (path: string): Promise<string> => {
    const response = await fetch(`http://127.0.0.1:${webhook.adminAddress.port}${path}`);
    return `${response.status} ${await response.text()}`;
  };
  return { webhook, namespace, listNamespaces, lines, post, admin };
}

t.test('the webhook is ready from the first list of namespaces until it drains', async (t) => {
  const { webhook, listNamespaces, post, admin } = await start(t);
  t.equal(await admin('/healthz'), '200 ok\n');
  t.equal(await admin('/readyz'), '503 the namespaces have not been listed yet\n');
  listNamespaces();
  t.equal(await admin('/readyz'), '200 ok\n');
  const review = reviewOf(member({ [INJECT]: 'enabled' }));
  matches(t, await post(review), { ...PATCHED, connection: 'keep-alive' });
  webhook.drain();
  t.equal(await admin('/readyz'), '503 stopping\n');
  matches(t, await post(review), { ...PATCHED, connection: 'close' });
  await webhook.stop();
  await t.rejects(admin('/healthz'));
  await t.rejects(post(review));
});

t.test('reviews are logged and counted, dry runs are not, and a new label counts at once', async (t) => {
  const { namespace, listNamespaces, lines, post, admin } = await start(t);
  listNamespaces();
  t.strictSame((await post(reviewOf(member()))).response, { uid: 'review-1', allowed: true });
  namespace.labels = { [INJECT]: 'enabled' };
  matches(t, await post(reviewOf(member())), PATCHED);
  matches(t, await post(reviewOf(member(), { dryRun: true })), PATCHED);
  await post(reviewOf(member(undefined, { hostNetwork: true })));
  matches(
    t,
    lines.filter((line) => /^\w+ (ignored|injected|skipped) /.test(line)),
    [
      /^debug ignored traces\/tempo-\*/,
      'info injected traces/tempo-*',
      /^warn skipped traces\/tempo-\*: .*hostNetwork/,
    ],
  );
  const metrics = await admin('/metrics');
  for (const outcome of ['ignored', 'injected', 'skipped'])
    matches(t, metrics, containing(`ringfence_webhook_reviews_total{outcome="${outcome}"} 1\n`));
  matches(t, metrics, /webhook_certificate_expires.* 1$/m, 'the certificate is valid for only two days');
});

t.test('with gateways, the app of a member waits for its fence', async (t) => {
  const { listNamespaces, lines, post } = await start(t, parseConfig('gateway: {}', 'g.yaml', {}).gateway);
  listNamespaces();
  const path = '/await-gateway';
  matches(t, await post(reviewOf(member()), { path }), PATCHED);
  matches(t, await post(reviewOf(member(), { dryRun: true }), { path }), PATCHED);
  const other = await post(reviewOf(member(undefined, {}, { app: 'web' })), { path });
  t.strictSame(other.response, { uid: 'review-1', allowed: true });
  t.strictSame(
    lines.filter((line) => line.includes('traces/')),
    ['info the app of traces/tempo-* will wait for its fence'],
  );
});

t.test('with auto, a member of a ring at observe gets nothing', async (t) => {
  const { listNamespaces, post } = await start(t, parseConfig('gateway: {}', 'g.yaml', {}).gateway);
  listNamespaces();
  const path = '/await-gateway/auto';
  t.strictSame((await post(reviewOf(member()), { path })).response, { uid: 'review-1', allowed: true });
  matches(t, await post(reviewOf(member({ 'ringfence.dev/stage': 'accept' })), { path }), PATCHED);
});

t.test('while Ringfence is off, no pod waits, but sidecars are injected', async (t) => {
  const object = { metadata: { name: 'fence-off', uid: 'off' } };
  const steps = new EventEmitter();
  const { listNamespaces, post, admin } = await start(t, parseConfig('gateway: {}', 'g.yaml', {}).gateway, {
    async get(_path, _query, take) {
      await once(steps, 'list');
      take(object);
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async () => ({
      async *[Symbol.asyncIterator]() {
        await once(steps, 'delete');
        yield { type: 'DELETED', object } as const;
        await once(steps, 'never');
      },
    }),
  });
  listNamespaces();
  t.equal(await admin('/readyz'), '503 the off switch has not been read yet\n');
  steps.emit('list');
  t.equal(await admin('/readyz'), '200 ok\n');
  const review = reviewOf(member({ 'ringfence.dev/stage': 'accept' }));
  for (const path of ['/await-gateway', '/await-gateway/auto'])
    t.strictSame((await post(review, { path })).response, { uid: 'review-1', allowed: true });
  matches(t, await post(reviewOf(member({ [INJECT]: 'enabled' }))), PATCHED);
  steps.emit('delete');
  matches(t, await post(review, { path: '/await-gateway' }), PATCHED);
});

t.test('a webhook that may not read the off switch is ready, and makes pods wait', async (t) => {
  const forbid = () => Promise.reject(new ApiError('forbidden', { status: 403 }));
  const { gateway } = parseConfig('gateway: {}', 'g.yaml', {});
  const { listNamespaces, post, admin } = await start(t, gateway, { get: forbid, watch: forbid });
  listNamespaces();
  t.equal(await admin('/readyz'), '200 ok\n');
  matches(t, await post(reviewOf(member()), { path: '/await-gateway' }), PATCHED);
});

t.test('a request that cannot be decided gets an error status, and is counted', async (t) => {
  const { lines, post, admin } = await start(t);
  matches(t, await post('{'), { status: 400, error: 'the body is not JSON' });
  matches(t, await post('{}', { path: '/mutate' }), { status: 404, error: containing('POST /inject') });
  matches(t, await post('', { headers: { 'content-length': REVIEW_MAX_BYTES + 1 } }), { status: 413 });
  matches(t, await post(reviewOf(member(), { namespace: 'missing' })), { status: 500, error: /does not exist/ });
  matches(t, lines, including('fault review_failed'));
  matches(t, await admin('/metrics'), /^ringfence_webhook_failures_total 4$/m);
});

t.test('a failed TLS handshake is logged, but a TCP health check is not', async (t) => {
  const { webhook, lines, admin } = await start(t);
  await once(connect(webhook.address.port, '127.0.0.1').end().resume(), 'close');
  connect(webhook.address.port, '127.0.0.1')
    .on('error', () => {})
    .end('GET / HTTP/1.1\r\n\r\n')
    .resume();
  await until('the failure', () => lines.includes('fault review_failed'));
  const metrics = await admin('/metrics');
  matches(t, metrics, /^ringfence_webhook_failures_total 1$/m);
  matches(t, metrics, /^process_cpu_seconds_total /m);
});

t.test("a pod's warnings are logged", async (t) => {
  const { listNamespaces, lines, post } = await start(t);
  listNamespaces();
  await post(reviewOf(member({ [INJECT]: 'enabled', 'ringfence.io/stage': 'auto' })));
  matches(t, lines, including(/^warn traces\/tempo-\*: .*has no effect/));
});

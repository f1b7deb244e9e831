/** `ringfence webhook` as a process, beside an API server whose watch never reports. The real one is in test/kubernetes/rig. */
import { once } from 'node:events';
import { copyFileSync, writeFileSync } from 'node:fs';
import { type ClientRequest, createServer, type IncomingMessage } from 'node:http';
import { type RequestOptions, request } from 'node:https';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import t from 'tap';
import { BODIES_MAX_BYTES, REVIEW_MAX_BYTES, WEBHOOK_CONNECTIONS_MAX } from '../../../src/modes/webhook/server.ts';
import { eventually, freePort, ringfence, start } from '../../commands/cli/fence-process.ts';
import { createAuthority } from '../../lab/certificates.ts';
import { containing, matches } from '../../matches.ts';
import { dial } from '../../proxy/sockets.ts';
import { INJECT, MEMBER_LABELS, member, reviewOf } from './pods.ts';

const folder = t.testdir();
const [oldCa, newCa] = [createAuthority(folder, 'old-ca'), createAuthority(folder, 'new-ca')];
const [served, next] = [oldCa.issue('served', ['127.0.0.1']), newCa.issue('next', ['127.0.0.1'])];
const [apiPort, port, adminPort] = [await freePort(), await freePort(), await freePort()];

const traces = { uid: 'u', name: 'traces', labels: {}, annotations: {} };
let apiStatus = 403;
const api = createServer(({ url = '' }, response) => {
  if (url.includes('watch=true')) return response.flushHeaders();
  const items = url.includes('missing') ? [] : [{ metadata: traces }];
  response.writeHead(apiStatus).end(JSON.stringify({ metadata: { resourceVersion: '1' }, items }));
}).listen(apiPort, '127.0.0.1');

const ARGS = [
  ...['webhook', '--cert-file', served.certFile, '--key-file', served.keyFile],
  ...['--listen', `127.0.0.1:${port}`, '--admin-address', `127.0.0.1:${adminPort}`],
];
const API = ['--api-server', `http://127.0.0.1:${apiPort}`];
const gatewayConfig = join(folder, 'gateway.yaml');
writeFileSync(gatewayConfig, 'gateway: { selector: waits }');
const webhook = start([...ARGS, ...API, '--gateway-config', gatewayConfig, '--await-timeout', '7m']);
t.teardown(() => {
  webhook.child.kill('SIGKILL');
  api.close().closeAllConnections();
});

const logged = (words: RegExp) => eventually(`${words}`, async () => words.test(webhook.output()), webhook.output);

async function admin(path: string): Promise<string> {
  const response = await fetch(`http://127.0.0.1:${adminPort}${path}`);
  return `${response.status} ${await response.text()}`;
}

function open(options: RequestOptions = {}): ClientRequest {
  const usual = { method: 'POST', agent: false, ca: [oldCa.cert, newCa.cert] };
  return request(`https://127.0.0.1:${port}/inject?timeout=10s`, { ...usual, ...options }).on('error', () => {});
}

async function answerTo(sent: ClientRequest) {
  const [response] = (await once(sent, 'response')) as [IncomingMessage];
  return { status: response.statusCode, connection: response.headers.connection, ...JSON.parse(await text(response)) };
}

const REVIEW = reviewOf(member({ [INJECT]: 'enabled' }));
const PATCHED = { status: 200, response: { uid: 'review-1', allowed: true, patchType: 'JSONPatch' } };
const post = (body: string, options?: RequestOptions) => answerTo(open(options).end(body));

/** Resolves once the webhook waits for the body. */
async function announce(bytes: number): Promise<ClientRequest> {
  const sent = open({ headers: { 'content-length': bytes, expect: '100-continue', connection: 'keep-alive' } });
  await once(sent, 'continue');
  return sent;
}

t.test('it is not ready, and guesses nothing, until it may read namespaces', async (t) => {
  await logged(/namespaces: .* 403/);
  t.equal(await admin('/healthz'), '200 ok\n');
  matches(t, await admin('/readyz'), /^503 .*ClusterRole must allow/);
  matches(t, await post(REVIEW), { status: 500, error: /ClusterRole must allow/ });
  matches(t, await post(REVIEW, { path: '/await-gateway' }), { status: 503, error: /cannot list namespaces/ });
  apiStatus = 200;
  await eventually('ready', async () => (await admin('/readyz')) === '200 ok\n');
  matches(t, await post(reviewOf(member(), { namespace: 'missing' })), {
    status: 500,
    error: /namespace missing does not exist/,
  });
});

t.test("a stage in the gateways' settings applies without a restart", async (t) => {
  const review = reviewOf(member(undefined, {}, { ...MEMBER_LABELS, waits: 'yes' }));
  const patch = async () => atob((await post(review, { path: '/await-gateway/auto' })).response.patch ?? '');
  t.equal(await patch(), '');
  writeFileSync(gatewayConfig, 'gateway: { selector: waits, stage: auto }');
  await logged(/the configuration was reloaded/);
  matches(t, await patch(), /limit=7m/);
});

t.test('a label counts before the watch reports it; reviews are logged and counted, dry runs are not', async (t) => {
  t.strictSame((await post(reviewOf(member()))).response, { uid: 'review-1', allowed: true });
  traces.labels = { [INJECT]: 'enabled' };
  const answer = await post(reviewOf(member()));
  matches(t, answer, PATCHED);
  t.strictSame(await post(reviewOf(member(), { dryRun: true })), answer);
  traces.annotations = { 'linkerd.io/inject': 'enabled' };
  await post(reviewOf(member()));
  await logged(/"warn".*skipped traces\/tempo-\*: the pod .*Linkerd/);
  const metrics = await admin('/metrics');
  for (const outcome of ['ignored', 'injected', 'skipped'])
    matches(t, metrics, containing(`_total{outcome="${outcome}"} 1\n`));
  matches(t, metrics, containing('ringfence_webhook_failures_total 3\n'));
});

t.test('bad requests and bounds', async (t) => {
  matches(t, await post('{'), { status: 400, error: 'the body is not JSON' });
  matches(t, await post(REVIEW, { path: '/mutate' }), { status: 404, error: containing('POST /inject') });
  matches(t, await post(REVIEW.padEnd(REVIEW_MAX_BYTES)), PATCHED);
  matches(t, await post('', { headers: { 'content-length': REVIEW_MAX_BYTES + 1 } }), { status: 413 });
  const chunked = open();
  chunked.write(REVIEW.padEnd(REVIEW_MAX_BYTES + 1));
  matches(t, await answerTo(chunked), { status: 413 });
  const length = BODIES_MAX_BYTES / REVIEW_MAX_BYTES;
  const slow = await Promise.all(Array.from({ length }, () => announce(REVIEW_MAX_BYTES)));
  matches(t, await post(REVIEW), PATCHED, 'slow requests make room');
  await eventually('one of them is closed', async () => slow.filter((sent) => sent.destroyed).length === 1);
  for (const sent of slow) sent.destroy();
});

t.test('idle connections shut out no review', async (t) => {
  const idle: Socket[] = [];
  t.teardown(() => idle.forEach((socket) => void socket.destroy()));
  while (idle.length < WEBHOOK_CONNECTIONS_MAX) idle.push((await dial(port)).socket);
  matches(t, await post(REVIEW), PATCHED);
});

t.test('a start that cannot work says why', async (t) => {
  const cases = [
    [[], 64, /the API server's address is unknown outside a pod: .* --api-server/],
    [['--api-server', 'localhost'], 64, /--api-server must be an https URL/],
    [[...API, '--listen', '9443'], 64, /--listen must be an IP address and a port/],
    [[...API, '--key-file', next.keyFile], 78, /next.key: it does not match the certificate/],
    [API, 1, /the webhook cannot listen on .* in use/],
  ] as const;
  for (const [more, code, stderr] of cases) {
    matches(t, await ringfence([...ARGS, ...more], { KUBERNETES_SERVICE_HOST: '' }), { code, stderr });
  }
});

t.test('half of a rotation keeps the old pair', async (t) => {
  copyFileSync(next.certFile, served.certFile);
  await logged(/still using the last valid certificate/);
  matches(t, await post(REVIEW, { ca: oldCa.cert }), PATCHED);
  copyFileSync(next.keyFile, served.keyFile);
  await logged(/loaded new certificates/);
  matches(t, await post(REVIEW, { ca: newCa.cert }), PATCHED);
});

t.test('after a signal it is not ready, and finishes what it has begun', async (t) => {
  webhook.child.kill('SIGTERM');
  await logged(/SIGTERM/);
  t.equal(await admin('/readyz'), '503 stopping\n');
  const last = await announce(REVIEW.length);
  await eventually('the ports are closed', () =>
    admin('/healthz').then(
      () => false,
      () => true,
    ),
  );
  matches(t, await answerTo(last.end(REVIEW)), { ...PATCHED, connection: 'close' });
  matches(t, await webhook.finished, { code: 0, stderr: /^$/ });
});

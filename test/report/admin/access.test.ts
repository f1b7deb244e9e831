/** Who may read from a gateway, and what our own clients send to it. */

import { createHmac } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import t, { type Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { callAdmin, whyUnanswered } from '../../../src/commands/cli/client/admin.ts';
import { followEvents } from '../../../src/commands/cli/client/events.ts';
import { BRIEF_ADOPTION_PATH } from '../../../src/control/api/peer-fence.ts';
import { createGatewayClient } from '../../../src/modes/leader/collect-reports.ts';
import { SIGNED_LIFE_MS, signBody, signRequest } from '../../../src/report/admin/auth.ts';
import { type AdminRequest, type AdminResponse, json } from '../../../src/report/admin/http.ts';
import { route } from '../../../src/report/admin/routes.ts';
import { readBody, startAdmin } from '../../../src/report/admin/server.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { lacks, matches } from '../../matches.ts';
import { gatewayState } from './gateway-state.ts';
import { adminFence, processOf, request } from './helpers.ts';

const TOKEN = 'the-write-token';
const [GATEWAY, OTHER_GATEWAY, TENANT] = ['10.0.0.2', '10.0.0.3', '10.0.0.7'];
const FROM_TENANT = { remoteAddress: TENANT, localAddress: GATEWAY };
const STATUS = '/api/v1/status';
const JSON_HEADERS = { 'content-type': 'application/json' };

function gatewayOf(fence = adminFence()): ProcessState {
  const isOwnGateway = async (address: string) => address === OTHER_GATEWAY;
  return { ...processOf(fence), gateway: gatewayState(), isOwnGateway, retire: async () => [] };
}

function signed(unsigned: AdminRequest, audience?: string, atMs = Date.now()): AdminRequest {
  const authorization = signRequest(TOKEN, { ...unsigned, audience }, atMs);
  return { ...unsigned, headers: { ...unsigned.headers, authorization } };
}

const statusOf = async (asked: AdminRequest, view = gatewayOf(), token = TOKEN) =>
  (await route(view, asked, token)).status;

t.test('a tenant gets only the probes and the metrics of a gateway', async (t) => {
  const { body } = await route(gatewayOf(), request('/'), TOKEN);
  const paths = [...body.matchAll(/^GET +(\S+)/gm)].map(([, path = '']) => path);
  const answered: string[] = [];
  for (const path of [...paths, BRIEF_ADOPTION_PATH]) {
    for (const method of ['GET', 'HEAD']) {
      const response = await route(gatewayOf(), request(path, { ...FROM_TENANT, method }), TOKEN);
      if (response.status === 403) matches(t, JSON.parse(response.body), { code: 'token_required' }, path);
      else if (method === 'GET' || !answered.includes(path)) answered.push(path);
    }
  }
  t.ok(paths.includes(STATUS));
  t.strictSame(answered, ['/healthz', '/startupz', '/readyz', '/metrics']);
  t.equal(await statusOf(request(STATUS, FROM_TENANT), processOf()), 200, 'a sidecar has only one tenant');
  t.equal(await statusOf(request(STATUS, FROM_TENANT), gatewayOf(), ''), 403, 'also if no token is configured');
});

t.test('who else may read from a gateway', async (t) => {
  const read = request(STATUS, FROM_TENANT);
  const sending = (authorization: string, change = {}) => ({ ...read, headers: { authorization }, ...change });
  const cases: readonly [string, AdminRequest, number][] = [
    ['a port-forward', request(STATUS), 200],
    ['a port-forward with a stale token', sending('Bearer stale', { remoteAddress: '::1' }), 200],
    ["a client behind a mesh's sidecar", { ...read, remoteAddress: '127.0.0.6' }, 403],
    ['another gateway', { ...read, remoteAddress: OTHER_GATEWAY }, 200],
    ['another gateway with a stale token', sending('Bearer stale', { remoteAddress: OTHER_GATEWAY }), 200],
    ['the bearer token', sending(`Bearer ${TOKEN}`), 200],
    ['a wrong bearer token', sending('Bearer wrong'), 403],
    ['a signature', signed(read), 200],
    ['a signature for this gateway', signed(read, GATEWAY), 200],
    ['a signature that the tenant has received', signed(read, TENANT), 403],
    ['an old signature', signed(read, GATEWAY, Date.now() - 2 * SIGNED_LIFE_MS), 403],
    ['a signature for another path', { ...signed(read), path: '/api/v1/peers' }, 403],
    ['a signature of only the body', sending(signBody(TOKEN, '', Date.now())), 403],
  ];
  for (const [name, asked, status] of cases) t.equal(await statusOf(asked), status, name);
});

t.test('a signature covers the method, the path, the query and the body', async (t) => {
  const post = { ...FROM_TENANT, method: 'POST', headers: JSON_HEADERS, body: '{}' };
  const retire = signed(request('/api/v1/retire', post));
  t.equal(await statusOf(retire), 200);
  const others = [
    { method: 'GET' },
    { path: '/api/v1/rejoin' },
    { query: new URLSearchParams('a=1') },
    { body: ' {}' },
  ];
  for (const other of others)
    t.equal(
      await statusOf({ ...retire, headers: signed({ ...retire, ...other }).headers }),
      403,
      Object.keys(other).join(),
    );
  const fromGateway = request('/api/v1/retire', { ...post, remoteAddress: OTHER_GATEWAY });
  t.equal(await statusOf(fromGateway), 403, "a gateway's address authorises no write");
});

t.test("a member's address describes only that pod", async (t) => {
  const [member, refused] = ['10.0.0.20', '10.0.0.21'];
  const base = adminFence();
  const fence = adminFence({
    context: { admission: () => ({ ...base.context.admission(), admits: (address: string) => address === member }) },
    adoption: {
      machine: { ...base.adoption.machine, waitsFor: () => `the member at ${member}` },
      cutOffs: () => [{ address: refused, isApp: false, cause: { code: 'refused', reason: 'label_missing' } }] as never,
    },
  });
  const ask = (path: string, remoteAddress: string) =>
    route(processOf(fence), request(path, { remoteAddress, isAtMember: true }), TOKEN);
  for (const client of [TENANT, '127.0.0.1']) {
    const { status, body } = await ask(BRIEF_ADOPTION_PATH, client);
    matches(t, [status, JSON.parse(body)], [200, { fences: [{ stage: 'accept' }] }]);
    lacks(t, body, '10.0.0.2');
    t.equal((await ask('/api/v1/adoption', client)).status, 403);
  }
  for (const client of [member, refused])
    matches(t, JSON.parse((await ask(BRIEF_ADOPTION_PATH, client)).body), {
      fences: [{ refusals: [{ address: refused }] }],
    });
});

t.test('the server tells the routes where a request has arrived, and a command signs for that address', async (t) => {
  const options = { address: { address: '127.0.0.1', port: 0 }, writeToken: TOKEN, isForPeers: true };
  const { address, stop } = await startAdmin(processOf(), options);
  t.teardown(stop);
  const call = { admin: `http://127.0.0.1:${address.port}`, path: '/api/v1/adoption', isDiscovered: true };
  matches(t, await callAdmin(call).catch(whyUnanswered), /requires the write token/);
  matches(t, await callAdmin({ ...call, token: TOKEN }), { fences: [{ members: [] }] });
});

/** Serves `answer` on loopback, to which every request seems to come from a tenant. Its clock is `aheadMs` ahead. */
async function serve(t: Test, answer: (asked: AdminRequest) => AdminResponse | Promise<AdminResponse>, aheadMs = 0) {
  const received: AdminRequest[] = [];
  const server = createServer(async (incoming, response) => {
    const { method = '', url = '', headers } = incoming;
    const wallMs = Date.now() + aheadMs;
    const body = (await readBody(incoming, 4_096)) ?? '';
    const sent = { authorization: headers.authorization, 'content-type': headers['content-type'] };
    const asked = request(url, { ...FROM_TENANT, method, headers: sent, body, wallMs });
    received.push(asked);
    const answered = await answer(asked);
    response.writeHead(answered.status, { date: new Date(wallMs).toUTCString() }).end(answered.body);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { port, admin: `http://127.0.0.1:${port}`, received };
}

const LOWER = { path: '/api/v1/stage?fleet=1&sequence=2', body: { stage: 'observe', force: true }, token: TOKEN };

t.test('our clients sign, and never send the token', async (t) => {
  const fence = adminFence();
  const { admin, received } = await serve(t, (asked) => route(gatewayOf(fence), asked, TOKEN));
  const token = { valid: () => ['a-newer-token', TOKEN] };
  matches(
    t,
    await callAdmin({ admin, token, path: '/api/v1/adoption?fence=traces&recheck=false' }).catch(whyUnanswered),
    {
      version: '1.2.3',
    },
  );
  await callAdmin({ ...LOWER, admin, token });
  t.equal(fence.stage(), 'observe');
  const watch = (flags: object) => followEvents({ admin, ...flags }, new AbortController().signal).next();
  await t.rejects(watch({ token }), /HTTP 404/, 'it is authorised, but this server has no event stream');
  for (const { headers } of received) matches(t, headers.authorization, /^Ringfence-Request \d+ [0-9a-f]{64}$/);
  await t.rejects(watch({}), /requires the write token/);
});

t.test('whoever has a discovered address cannot read from a gateway with the signature', async (t) => {
  const { admin, received } = await serve(t, () => json<object>(200, {}));
  await callAdmin({ admin, token: TOKEN, path: STATUS, isDiscovered: true });
  t.strictSame(await Promise.all(received.map((asked) => statusOf(asked))), [403]);
});

t.test("a command adopts the server's time, but only at the address that the user gave", async (t) => {
  for (const aheadMs of [-3_600_000, 3_600_000]) {
    const { admin } = await serve(t, (asked) => route(gatewayOf(), asked, TOKEN), aheadMs);
    matches(t, await callAdmin({ ...LOWER, admin }), { fences: [{ stage: 'observe' }] });
    matches(t, await callAdmin({ ...LOWER, admin, isDiscovered: true }).catch(whyUnanswered), /the clocks differ/);
  }
});

t.test('writes work in both directions with 0.4.0', async (t) => {
  const headerOf = (atMs: unknown, body: string) =>
    `Ringfence ${atMs} ${createHmac('sha256', TOKEN).update(`stage ${atMs}\n${body}`).digest('hex')}`;
  const { admin, port } = await serve(t, ({ headers: { authorization = '' }, body }) =>
    authorization === headerOf(authorization.split(' ')[1], body)
      ? json<object>(200, { isAccepted: true })
      : json<object>(403, { error: 'wrong token', code: 'wrong_token' }),
  );
  t.strictSame(await callAdmin({ ...LOWER, admin }), { isAccepted: true });
  const report = await createGatewayClient(port, TOKEN, SYSTEM_CLOCK)('127.0.0.1', []);
  matches(t, report, /is not signed with the write token/, 'the request was accepted, and the mock signs no report');

  const body = JSON.stringify(LOWER.body);
  const headers = { ...JSON_HEADERS, authorization: headerOf(Date.now(), body) };
  t.equal(await statusOf(request(LOWER.path, { ...FROM_TENANT, method: 'POST', headers, body })), 200);
});

/** The admin server on a socket: bounds, broken requests, a busy port. */

import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import t from 'tap';
import { denyWrite } from '../../../src/report/admin/auth.ts';
import { json, REPORT_PATH } from '../../../src/report/admin/http.ts';
import {
  ADMIN_CONNECTIONS_MAX,
  AdminStartError,
  BODY_MAX_BYTES,
  QUESTIONS_MAX,
  startAdmin,
} from '../../../src/report/admin/server.ts';
import { lacks, matches, rejects } from '../../matches.ts';
import { requireLoopbackRange } from '../../platform.ts';
import { dial, PATIENCE_MS, until } from '../../proxy/sockets.ts';
import { adminFence, processOf } from './helpers.ts';

const ANY = { address: { address: '127.0.0.1', port: 0 }, writeToken: '' };

async function start(t: Pick<typeof import('tap').t, 'teardown'>, fence = adminFence(), more: object = {}) {
  const server = await startAdmin(processOf(fence), { ...ANY, ...more });
  t.teardown(() => server.stop());
  return { port: server.address.port, url: `http://127.0.0.1:${server.address.port}`, server, fence };
}

/** What the server answers to raw bytes, until it closes or PATIENCE_MS have passed. */
function raw(port: number, bytes: string, end = true): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(port, '127.0.0.1');
    let got = '';
    const timer = setTimeout(() => {
      socket.destroy();
      reject(new Error(`still open, with ${JSON.stringify(got)}`));
    }, PATIENCE_MS);
    socket.on('data', (chunk) => {
      got += chunk.toString('latin1');
    });
    socket.on('error', () => {});
    socket.on('close', () => {
      clearTimeout(timer);
      resolve(got);
    });
    if (end) socket.end(bytes, 'latin1');
    else socket.write(bytes, 'latin1');
  });
}

t.test('answers over HTTP', async (t) => {
  const { url, fence } = await start(t);
  const health = await fetch(`${url}/healthz`);
  t.equal(await health.text(), 'ok\n');
  t.equal(health.headers.get('x-content-type-options'), 'nosniff');
  t.equal(health.headers.get('access-control-allow-origin'), null, 'no page of another origin may read');
  const head = await fetch(`${url}/healthz`, { method: 'HEAD' });
  t.strictSame([head.status, head.headers.get('content-length'), await head.text()], [200, '3', '']);
  const change = await fetch(`${url}/api/v1/stage`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: '{"stage":"label"}',
  });
  t.equal(change.status, 200);
  t.equal(fence.stage(), 'label');
  t.equal((await fetch(`${url}/api/v1/rejections?fence=none`)).status, 404);
});

t.test('a request for events that waits behind another takes no place of a listener', async (t) => {
  const { port } = await start(t);
  const requests =
    'GET /api/v1/overview HTTP/1.1\r\nhost: a\r\n\r\nGET /api/v1/events HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n';
  matches(t, await raw(port, requests, false), /^HTTP\/1.1 200 .*HTTP\/1.1 400 .*cannot be pipelined/s);
});

t.test('a body that is too long is cut off', async (t) => {
  const { url, port, fence } = await start(t);
  const post = (body: string) =>
    fetch(`${url}/api/v1/stage`, { method: 'POST', headers: { 'content-type': 'application/json' }, body });
  t.equal((await post('x'.repeat(BODY_MAX_BYTES))).status, 400, 'the longest is read');
  t.equal((await post('x'.repeat(BODY_MAX_BYTES + 1))).status, 413);
  const endless = `POST /api/v1/stage HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: 999999999\r\n\r\n${'x'.repeat(BODY_MAX_BYTES * 4)}`;
  matches(t, await raw(port, endless, false), /^HTTP\/1\.1 413 /);
  t.equal(fence.stage(), 'accept');
});

t.test('broken requests end, and the server goes on', async (t) => {
  const { url, port } = await start(t);
  matches(t, await raw(port, 'hello\r\n\r\n'), /^HTTP\/1\.1 400 /);
  matches(t, await raw(port, '\xf4\x04blue\x06'), /^HTTP\/1\.1 400 /, 'gossip is no HTTP');
  matches(t, await raw(port, `GET / HTTP/1.1\r\nHost: a\r\nX: ${'x'.repeat(20_000)}\r\n\r\n`), /^HTTP\/1\.1 431 /);
  matches(t, await raw(port, 'GET http://evil/ HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n'), /^HTTP\/1\.1 400 /);
  t.equal(await raw(port, ''), '');
  t.equal((await fetch(`${url}/healthz`)).status, 200);
});

t.test('a header that does not end is a 408', async (t) => {
  const { port } = await start(t, adminFence(), { headersTimeoutMs: 100 });
  matches(t, await raw(port, 'GET / HTTP/1.1\r\nHost: a\r\n', false), /^HTTP\/1\.1 408 /);
});

t.test('a route that fails is a 500 without its reason', async (t) => {
  const broken = adminFence({
    context: {
      now: () => {
        throw new Error('secret path /x');
      },
    },
  });
  const { url } = await start(t, broken);
  const answer = await fetch(`${url}/api/v1/status`);
  t.equal(answer.status, 500);
  lacks(t, await answer.text(), /secret/);
});

t.test('a busy port is one clear line', async (t) => {
  const { port } = await start(t);
  await rejects(t, startAdmin(processOf(), { ...ANY, address: { address: '127.0.0.1', port } }), {
    constructor: AdminStartError,
    message: `the admin API cannot listen on 127.0.0.1:${port}: the port is in use (EADDRINUSE)`,
  });
  await rejects(t, startAdmin(processOf(), { ...ANY, address: { address: '192.0.2.1', port: 9746 } }), {
    message: 'the admin API cannot listen on 192.0.2.1:9746: this host does not have that address (EADDRNOTAVAIL)',
  });
});

const MANY_ADDRESSES = { skip: requireLoopbackRange() };
const JSON_POST = { method: 'POST', headers: { 'content-type': 'application/json' } };

/** Opens a connection from an address that no other `client` has. The server closes it at the end of the test. */
async function sit(port: number, client: number): Promise<Socket> {
  const socket = connect({ port, host: '127.0.0.1', localAddress: `127.0.1.${client + 1}` });
  await once(socket, 'connect');
  return socket.on('error', () => {}).resume();
}

t.test('idle connections from many addresses do not shut out a probe', MANY_ADDRESSES, async (t) => {
  const { port, url } = await start(t);
  const idle: Socket[] = [];
  while (idle.length < ADMIN_CONNECTIONS_MAX) idle.push(await sit(port, idle.length));
  t.equal((await fetch(`${url}/healthz`)).status, 200);
  await until('the oldest connection is closed', () => idle[0]?.destroyed === true);
  t.equal(idle[0]?.bytesRead, 0, 'it was evicted, and got no 408');
});

t.test("slow questions do not shut out the leader's", MANY_ADDRESSES, async (t) => {
  const server = await startAdmin({ ...processOf(), report: async (body) => json<number>(200, body.length) }, ANY);
  t.teardown(() => server.stop());
  const { port } = server.address;
  for (let client = 0; client < QUESTIONS_MAX; client++) {
    const socket = await sit(port, client);
    socket.write(`POST ${REPORT_PATH} HTTP/1.1\r\nHost: a\r\nContent-Length: 99999\r\nExpect: 100-continue\r\n\r\n`);
    await once(socket, 'data');
  }
  const answer = await fetch(`http://127.0.0.1:${port}${REPORT_PATH}`, { ...JSON_POST, body: 'x'.repeat(500_000) });
  t.equal(await answer.json(), 500_000);
});

t.test("a client behind a mesh's sidecar needs the token", async (t) => {
  const refusalOf = (remoteAddress: string, authorization?: string): number | undefined => {
    const headers = { 'content-type': 'application/json', host: 'localhost', authorization };
    const request = { method: 'POST', path: '/', query: new URLSearchParams(), body: '', headers, remoteAddress };
    return denyWrite({ ...request, wallMs: 0 }, 'secret')?.status;
  };
  for (const address of ['127.0.0.6', '::ffff:127.0.0.6', '::6'])
    t.strictSame([refusalOf(address), refusalOf(address, 'Bearer secret')], [403, undefined], address);
  t.equal(refusalOf('127.0.0.60'), undefined);
});

t.test('a local command writes at any loopback address of the server', MANY_ADDRESSES, async (t) => {
  for (const address of ['127.0.0.2', '127.0.0.6']) {
    const { port, fence } = await start(t, adminFence(), { address: { address, port: 0 } });
    await fetch(`http://${address}:${port}/api/v1/stage`, { ...JSON_POST, body: '{"stage":"label"}' });
    t.equal(fence.stage(), 'label', address);
  }
});

t.test('stopping ends idle connections', async (t) => {
  const { port, server } = await start(t);
  const client = await dial(port);
  t.teardown(() => client.socket.destroy());
  client.socket.write('GET /healthz HTTP/1.1\r\nHost: a\r\n\r\n');
  await until('the answer', () => client.received().toString().endsWith('ok\n'));
  t.equal(client.ending(), 'open');
  await server.stop();
  t.not(await client.ended(), 'open');
});

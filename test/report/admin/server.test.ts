/** The admin server on a socket: bounds, broken requests, a busy port. */

import { connect, type Socket } from 'node:net';
import t from 'tap';
import {
  AdminStartError,
  BODY_MAX_BYTES,
  CONNECTIONS_PER_CLIENT_MAX,
  startAdmin,
} from '../../../src/report/admin/server.ts';
import { eventually } from '../../commands/cli/fence-process.ts';
import { lacks, matches, rejects } from '../../matches.ts';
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

t.test('one client that sits on connections does not keep another out', async (t) => {
  const { port } = await start(t);
  const sitters: Socket[] = [];
  t.teardown(() => sitters.forEach((socket) => void socket.destroy()));
  let refused = 0;
  for (let i = 0; i < 200; i++) {
    const socket = connect({ port, host: '127.0.0.1' });
    socket.on('error', () => {});
    socket.on('close', () => refused++);
    sitters.push(socket);
  }
  const ask = (localAddress: string) =>
    new Promise<string>((resolve) => {
      const socket = connect({ port, host: '127.0.0.1', localAddress });
      let got = '';
      socket.on('data', (chunk) => {
        got += chunk.toString('latin1');
      });
      socket.on('error', () => {});
      socket.on('close', () => resolve(got));
      socket.setTimeout(PATIENCE_MS, () => socket.destroy());
      socket.write('GET /healthz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n');
    });
  // Connections are taken in the order of their arrival: this one comes after all of those.
  t.equal(await ask('127.0.0.1'), '', 'the sitter gets no more');
  await until('all others are closed', () => refused >= 200 - CONNECTIONS_PER_CLIENT_MAX);
  if (process.platform === 'linux') matches(t, await ask('127.0.0.2'), /200 OK/, 'another address is served');
  for (const socket of sitters) socket.destroy();
  await eventually('so is the sitter once it has left', async () => /200 OK/.test(await ask('127.0.0.1')));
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

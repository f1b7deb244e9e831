import { once } from 'node:events';
import { fstatSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { endianness } from 'node:os';
import t from 'tap';
import { createClosedPortTest, listenersOn } from '../../../src/proxy/transparent/listeners.ts';
import { loadSyscalls } from '../../../src/proxy/transparent/syscalls.ts';
import { requireIpv6Loopback, requireLinux } from '../../platform.ts';

const skip = requireLinux() || requireIpv6Loopback() || (endianness() !== 'LE' && 'needs a little-endian CPU');

t.test('the kernel tells who listens', { skip }, async (t) => {
  const calls = await loadSyscalls();
  for (const host of ['127.0.0.1', '::1']) {
    const server = createServer();
    await new Promise<void>((resolve) => server.listen(0, host, resolve));
    const { port } = server.address() as AddressInfo;
    const { ino: inode } = fstatSync((server as unknown as { _handle: { fd: number } })._handle.fd);
    const expected = { address: host, port, uid: process.getuid?.(), inode, isFull: false };
    t.strictSame(listenersOn(calls, port), [expected], host);
    await new Promise((resolve) => server.close(resolve));
    t.strictSame(listenersOn(calls, port), []);
  }
  const refusing = {
    ...calls,
    netlink: () => {
      throw new Error('EPROTONOSUPPORT');
    },
  };
  t.equal(listenersOn(refusing, 1), undefined, 'a kernel without that');
  t.equal(listenersOn({ ...calls, recv: () => -1 }, 1), undefined);
});

t.test('a closed port is noticed, and an open one costs one lookup', { skip }, async (t) => {
  const calls = await loadSyscalls();
  let queries = 0;
  const netlink = (protocol: number) => {
    queries++;
    return calls.netlink(protocol);
  };
  for (const host of ['127.0.0.1', '0.0.0.0', '::1', '::', '::ffff:127.0.0.1']) {
    const server = createServer();
    await once(server.listen(0, host), 'listening');
    const isClosed = createClosedPortTest({ ...calls, netlink }, (server.address() as AddressInfo).port);
    t.equal(isClosed(), false, host);
    queries = 0;
    t.strictSame([isClosed(), queries], [false, 1], host);
    await once(server.close(), 'close');
    t.equal(isClosed(), true, host);
  }
});

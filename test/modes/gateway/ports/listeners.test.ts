/** Which ports a pod uses. The test's own network namespace stands for the pod's, on a kernel without tcp_diag. */
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import t from 'tap';
import { listensIn, readSocketsIn } from '../../../../src/modes/gateway/ports/listeners.ts';
import type { Syscalls } from '../../../../src/proxy/transparent/syscalls.ts';
import { requireLinux } from '../../../platform.ts';

const NAMESPACE = '/proc/self/ns/net';
const CALLS = {
  enterNamespace() {},
  netlink() {
    throw new Error('EPROTONOSUPPORT');
  },
} as unknown as Syscalls;

t.test("a pod's listeners are read from /proc", { skip: requireLinux() }, async (t) => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  t.equal(listensIn(CALLS, NAMESPACE, port), true);
  t.equal(readSocketsIn(CALLS, NAMESPACE)?.tcpListeners.includes(port), false, 'no peer can reach this listener');
  await once(server.close(), 'close');
  t.equal(listensIn(CALLS, NAMESPACE, 0), false);
});

t.test('nothing is known about a pod whose namespace is gone', async (t) => {
  t.strictSame(
    [listensIn(CALLS, '/no/such/file', 7946), readSocketsIn(CALLS, '/no/such/file')],
    [undefined, undefined],
  );
});

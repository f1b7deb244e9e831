import { once } from 'node:events';
import { createServer } from 'node:net';
import t from 'tap';
import { OWN_NETWORK } from '../../../src/proxy/network.ts';
import type { TransparentOptions } from '../../../src/proxy/transparent/options.ts';
import { listenersIn } from '../../../src/proxy/transparent/socket-tables.ts';
import type { LinuxEngine } from '../../../src/proxy/transparent/thread/engine.ts';
import { createTransparentPath } from '../../../src/proxy/transparent/transparent.ts';
import { requireLinux } from '../../platform.ts';
import { makeContext } from '../harness.ts';
import { startRecorder, until } from '../sockets.ts';

t.test('the app is found in the socket tables of the kernel', async (t) => {
  const head = '  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode';
  const row = (local: string, state: string, uid: number) =>
    `   0: ${local} 00000000:0000 ${state} 00000000:00000000 00:00000000 00000000 ${uid}        0 4711 1 0 100 0 0 10 0`;
  const v6 = '00000000000000000000000001000000:1F0A';
  const found = (...rows: string[]) => listenersIn([head, ...rows].join('\n'), 7946);
  t.strictSame(found(row('0200090A:1F0A', '0A', 0), row(v6, '0A', 65_534)), [
    { address: '10.9.0.2', port: 7946, uid: 0, inode: 4711 },
    { address: '::1', port: 7946, uid: 65_534, inode: 4711 },
  ]);
  t.strictSame(found(row('00000000:1F0A', '01', 0)), [], 'a connection is no listener');
  t.strictSame(found(row('00000000:1F0B', '0A', 0)), [], 'another port');
  t.strictSame(found('garbage', ''), []);
});

const skip = requireLinux();

t.test("an app that starts during a check is not said to have the fence's uid", { skip }, async (t) => {
  const { port, close } = await startRecorder();
  await close();
  const app = createServer();
  // This process is the app too, so the fence takes itself for another user.
  const uid = (process.getuid?.() ?? 0) + 1;
  t.capture(process as { getuid(): number }, 'getuid', () => uid);
  const none = () => undefined;
  const selfTest = async () => {
    await until('a look for the app', () => path.appUp() === false);
    await once(app.listen(port, '127.0.0.1'), 'listening');
    return new Map();
  };
  const engine = { open: () => ({ ready: none, stop: none, selfTest }) } as unknown as LinuxEngine;
  const options = { port, uid, network: { ...OWN_NETWORK }, streams: {}, worker: { rules: none, payload: none } };
  const path = createTransparentPath(makeContext().context, options as unknown as TransparentOptions, engine);
  t.teardown(() => Promise.all([path.stop(), app.close()]));
  await path.start();
  t.strictSame(await path.notReady(), { path: [], app: [] });
});

/** Bulk that nobody reads moves inside the kernel. Whatever the kernel does with it, the bytes arrive whole, or the stream is reset. */
import t, { type Test } from 'tap';
import type { Syscalls } from '../../../../src/proxy/transparent/syscalls.ts';
import { RawIo } from '../../../../src/proxy/transparent/tcp/raw-socket.ts';
import { requireLinux, skipFileIf } from '../../../platform.ts';
import { MESSAGE } from '../../cases.ts';
import { fenceTo, makeContext, useEngine } from '../../harness.ts';
import { dial, sendAll, startRecorder, until } from '../../sockets.ts';
import { rawEngine, turnedLoop } from './raw-kit.ts';

await skipFileIf(requireLinux());

const turned = await turnedLoop();
t.teardown(() => turned.close());
const BULK = Buffer.concat([MESSAGE, Buffer.from(Uint32Array.from({ length: 1_000_000 }, (_, i) => i).buffer)]);

async function relayed(t: Test, change: (calls: Syscalls) => Partial<Syscalls> = () => ({})) {
  const calls = { ...turned.calls, ...change(turned.calls) };
  const spliced = { bytes: 0 };
  const splice: Syscalls['splice'] = (...args) => {
    const bytes = calls.splice(...args);
    spliced.bytes += Math.max(0, bytes);
    return bytes;
  };
  useEngine(rawEngine({ ...turned, io: new RawIo(turned.loop, { ...calls, splice }) }));
  const made = makeContext({ stage: 'accept', shield: false });
  const { target, fence } = await fenceTo(t, made, startRecorder());
  const counted = () => made.reading().bytes.reduce((sum, { value }) => sum + value, 0);
  return { target, dialler: await dial(fence.port), spliced, counted };
}

const KERNELS: Record<string, [moves: boolean, change?: Parameters<typeof relayed>[1]]> = {
  'takes all': [true],
  'takes half of each move': [
    true,
    (calls) => {
      const pipe = calls.pipe();
      return {
        pipe: () => pipe,
        splice: (from, to, size) => calls.splice(from, to, from === pipe?.readFd ? (size + 1) >> 1 : size),
      };
    },
  ],
  'has no descriptor for a pipe': [false, () => ({ pipe: () => undefined })],
  'refuses to splice': [false, (calls) => ({ splice: (from, _to, size) => calls.splice(from, from, size) })],
};

for (const [what, [moves, change]] of Object.entries(KERNELS)) {
  t.test(`the kernel ${what}`, async (t) => {
    const { target, dialler, spliced, counted } = await relayed(t, change);
    await sendAll(dialler, [BULK]);
    await until('the connection', () => target.connections.length === 1);
    t.equal(await target.connections[0]?.ended(), 'fin');
    t.ok(target.connections[0]?.received().equals(BULK));
    t.equal(counted(), BULK.length);
    t.equal(spliced.bytes > 0, moves);
  });
}

t.test('a reset in the middle of it never looks like an end', async (t) => {
  const { target, dialler, spliced } = await relayed(t);
  dialler.socket.write(BULK);
  await until('all bytes', () => target.connections[0]?.received().length === BULK.length);
  dialler.socket.resetAndDestroy();
  t.equal(await target.connections[0]?.ended(), 'reset');
  t.ok(spliced.bytes > 0);
});

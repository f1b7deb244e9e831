/**
 * The flood guard on the sockets of a listen fence, in this machine's kernel: who gets through, and that every packet
 * is accounted for.
 */
import t from 'tap';
import { parseCidr } from '../../../src/core/policy/admission.ts';
import type { DropReason } from '../../../src/core/policy/counters.ts';
import { requireLinux, requireLoopbackRange } from '../../platform.ts';
import { MESSAGE, marked } from '../cases.ts';
import { dropped, makeContext, rejected } from '../harness.ts';
import { type Datagrams, startPath, startUdp } from '../listen/kit.ts';
import { until } from '../sockets.ts';

const PER_SECOND = 200;
const ADMITTED = '127.0.0.1';
const OUTSIDER = '127.0.0.9';
const MANY = 500;
/** Sent at once: a full receive buffer is not what is tested here. */
const AT_ONCE = 20;

const skip = requireLinux() || requireLoopbackRange();

async function guarded(host: string) {
  const cidrs = [parseCidr(ADMITTED) as NonNullable<ReturnType<typeof parseCidr>>];
  const made = makeContext({ stage: 'accept' }, cidrs);
  const app = await startUdp();
  const flood = { packetsPerSecond: PER_SECOND, rules: made.rules, counterBuffer: made.counterBuffer };
  const { path, port } = await startPath(made, { host, app: { address: '127.0.0.1', port: app.port }, flood });
  const send = (from: Datagrams, bytes: Buffer) =>
    new Promise<void>((resolve) => from.socket.send(bytes, port, '127.0.0.1', () => resolve()));
  const rejections = () => Object.values(rejected(made.reading())).reduce((sum, value) => sum + value, 0);
  const drops = (reason: DropReason) => dropped(made.reading())[reason] ?? 0;
  return { made, app, path, send, rejections, drops };
}

// On every address: each has a socket of its own, and the guard is on all of them.
for (const host of ['127.0.0.1', '0.0.0.0', '::']) {
  t.test(`a flood at a fence on ${host}`, { skip }, async (t) => {
    const { made, app, path, send, rejections, drops } = await guarded(host);
    const [member, outsider] = await Promise.all([startUdp(ADMITTED), startUdp(OUTSIDER)]);
    t.equal(path.floodGuard(), false);
    let foreign = 0;
    await until('the guard', () => {
      for (let i = 0; i < AT_ONCE; i++) void send(outsider, marked('foreign', MESSAGE));
      foreign += AT_ONCE;
      return path.floodGuard() === true;
    });
    const counted = () => rejections() + drops('kernel_filter') + drops('socket_overflow');
    await until('those before it', () => counted() === foreign);
    t.strictSame(
      made.faults.map(({ code }) => code).filter((code) => code.startsWith('flood')),
      ['flood_guard_on'],
    );
    const before = rejections();
    for (let i = 0; i < MANY; i++) {
      await send(outsider, marked('foreign', MESSAGE));
      await send(outsider, MESSAGE);
      if (i % 10 === 0) await send(outsider, marked('own', MESSAGE));
      if (i % 10 === 0) await send(member, MESSAGE);
    }
    await until('what may pass', () => app.got.length === 2 * (MANY / 10));
    await until('the rest', () => counted() >= foreign + 2 * MANY);
    t.equal(counted(), foreign + 2 * MANY, 'each is counted once');
    t.ok(rejections() - before < MANY / 10, `${rejections() - before} of ${2 * MANY} came through the sampling hole`);

    made.setStage('observe');
    await path.rulesChanged();
    t.equal(path.floodGuard(), false);
    app.got.length = 0;
    for (let i = 0; i < AT_ONCE; i++) await send(outsider, marked('foreign', MESSAGE));
    await until('all of them at the app', () => app.got.length === AT_ONCE);
    await path.stop();
    for (const { socket } of [app, member, outsider]) socket.close();
  });
}

t.test('without a limit there is no guard', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const flood = { packetsPerSecond: 0, rules: made.rules, counterBuffer: made.counterBuffer };
  const { path } = await startPath(made, { app: { address: '127.0.0.1', port: 9 }, flood });
  t.equal(path.floodGuard(), undefined);
  await path.rulesChanged();
  await path.stop();
});

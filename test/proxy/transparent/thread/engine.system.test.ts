/**
 * Streams of a fence as the engine's thread sees it, over raw sockets, and what the main thread gets to know of them: what inspection reads,
 * seals and the ring's key, reports, answers to what it was asked.
 */

import { pbkdf2 } from 'node:crypto';
import { closeSync, fstatSync, mkdtempSync, openSync, readdirSync, readlinkSync, rmSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { Test } from 'tap';
import t from 'tap';
import { PodDirectory } from '../../../../src/core/gossip/merge/pod-directory.ts';
import { peerTableBytes } from '../../../../src/core/gossip/peers.ts';
import { NO_ADMISSION_RULES } from '../../../../src/core/policy/admission.ts';
import { readCounters } from '../../../../src/core/policy/counters.ts';
import { createKeyring, sealStream } from '../../../../src/core/protocol/encryption.ts';
import { appSeals, keyOfRing, shareAppSeals } from '../../../../src/proxy/app.ts';
import type { Rejection, WorkerOptions } from '../../../../src/proxy/contract.ts';
import { createInspectionQueues } from '../../../../src/proxy/inspection/inspection.ts';
import { createQueueReader } from '../../../../src/proxy/inspection/queue.ts';
import { OWN_NETWORK } from '../../../../src/proxy/network.ts';
import { EPOLLIN, loadSyscalls } from '../../../../src/proxy/transparent/syscalls.ts';
import { startThread } from '../../../../src/proxy/transparent/thread/engine.ts';
import { Loop } from '../../../../src/proxy/transparent/thread/loop.ts';
import {
  clockFrom,
  createSharedMemory,
  type FromFence,
  monotonicMs,
  SharedFenceStatus,
  STATUS,
} from '../../../../src/proxy/transparent/thread/messages.ts';
import { createWorkerFence } from '../../../../src/proxy/transparent/thread/worker-fence.ts';
import { engineEvents, fenceStart } from '../../../../src/proxy/transparent/transparent.ts';
import { createDatagramBatches } from '../../../../src/proxy/transparent/udp/batch.ts';
import { matches } from '../../../matches.ts';
import { marked } from '../../cases.ts';
import { makeContext, OWN, rejected, withInside } from '../../harness.ts';
import { createRecorder, type RecordedStream } from '../../inspection/kit.ts';
import { LIMITS } from '../../limits.ts';
import { HARMFUL, pushPull } from '../../messages.ts';
import { dial, type Recorded, sendAll, startRecorder, until } from '../../sockets.ts';
import { rawEngine, turnedLoop } from '../tcp/raw-kit.ts';

const NO_BYTES = new Uint8Array(0);
const ADMITTED = {
  ...NO_ADMISSION_RULES,
  cidrs: [{ address: '127.0.0.0', prefix: 8, family: 'ipv4' }] as const,
};
/** The loop of the engine, in this thread. */
const turned = await turnedLoop();
const thread = { ...turned, batches: createDatagramBatches(turned.calls) };
t.teardown(() => turned.close());

interface Stand {
  readonly stage?: 'observe' | 'accept' | 'enforce';
  readonly keys?: readonly Uint8Array[];
  /** The stage is not known at first. */
  readonly starting?: boolean;
  onConnection?(recorded: Recorded): void;
}

/** A fence as the engine's thread has it, what the main thread has of it, and an app behind it. */
async function open(
  t: Pick<Test, 'teardown'>,
  { stage = 'accept', keys = [], starting = false, onConnection }: Stand = {},
) {
  const keyring = keys.length > 0 ? createKeyring(keys) : undefined;
  const made = withInside(makeContext({ stage }), { keyring: () => keyring, reseal: () => true });
  const app = await startRecorder(onConnection);
  t.teardown(() => app.close());
  const rings = createInspectionQueues();
  const peers = { peers: 64, windowMs: 600_000, foreignMs: 10_000 };
  let rules = { policy: made.context.snapshot().settings, admission: ADMITTED, starting };
  const worker: WorkerOptions = {
    label: OWN,
    peersBuffer: new SharedArrayBuffer(peerTableBytes(peers.peers)),
    peers,
    rules: () => rules,
    ask: () => undefined,
    inspect: () => undefined,
    waits: { waitMs: 5_000, bytesMax: 1_000_000 },
    floodPacketsPerSecond: 0,
    payload: () => ({ keys, reseal: true, quarantine: undefined }),
    queues: rings,
  };
  const memory = createSharedMemory();
  const status = new SharedFenceStatus(memory);
  shareAppSeals(made.context, status.flag(STATUS.appSeals));
  const settings = { transport: 'native', rejectStreams: 'explain', limits: LIMITS } as const;
  const options = {
    port: 7946,
    proxyPort: 17_946,
    uid: 7946,
    tcpSource: 'peer',
    network: OWN_NETWORK,
    streams: settings,
    worker,
  } as const;
  const events = engineEvents(made.context, options, () => undefined);
  const post = (message: FromFence) => {
    if (message.type === 'rejection') events.onRejection(structuredClone(message.rejection));
    else if (message.type === 'ring_key') events.onRingKey(structuredClone(message.key));
  };
  const start = fenceStart(made.context, options, memory, [4]);
  const state = createWorkerFence(
    { ...thread, pods: new PodDirectory(), renewals: () => () => {} },
    start,
    post,
    () => undefined,
  );
  const { streams, port, close } = await rawEngine(turned).open({ ...made, context: state.context }, settings, {
    ...{ targetPort: app.port, timers: undefined },
    direction: () => 'inbound',
    onDial: () => undefined,
  });
  t.teardown(close);
  return {
    ...{ made, streams, port, app, keyring },
    own: inspect(rings.ownStreams),
    rejectedOnes: inspect(rings.rejectedStreams),
    reading: () => readCounters([memory.counterBuffer]),
    isUrgent: state.isUrgent,
    waiting: () => status.get(STATUS.waitingFrames),
    /** What the app got of the connection that brought bytes. */
    arrived: () => app.connections.find(({ chunks }) => chunks.length > 0),
    know() {
      rules = { ...rules, starting: false };
      state.takeRules(rules);
      state.answered(undefined, Number.POSITIVE_INFINITY);
    },
  };
}

/** Reads a ring of streams as inspection does. */
function inspect(ring: ArrayBufferLike) {
  const { streams, inspector } = createRecorder();
  const { inspectNext, skipped } = createQueueReader(ring, inspector);
  return {
    skipped,
    read(): readonly RecordedStream[] {
      while (inspectNext() !== undefined);
      return streams;
    },
  };
}

/** Whether a push/pull was told up to its user state of so many bytes at least, which is of no interest. */
function tellsTable(read: RecordedStream | undefined, message: Buffer, stateBytes: number): boolean {
  const length = read?.bytes.length ?? 0;
  return length >= message.length - stateBytes && read?.bytes.equals(message.subarray(0, length)) === true;
}

const answering = (answer: Uint8Array) => (recorded: Recorded) =>
  void recorded.socket.on('end', () => void sendAll(recorded, [answer]));

/** One exchange from a dialler that sends `request` and a FIN; resolves at the end of the answer. */
async function exchange(port: number, request: Uint8Array): Promise<Recorded> {
  const dialler = await dial(port);
  await sendAll(dialler, [request]);
  await dialler.ended();
  dialler.socket.destroy();
  return dialler;
}

t.test(
  'passed streams: of requests and answers all of interest reaches inspection, and the app is seen to write plainly',
  async (t) => {
    const request = pushPull(['one', 'two'], Buffer.alloc(600_000, 'r'));
    const answer = pushPull(['three'], Buffer.alloc(700_000, 'a'));
    const fence = await open(t, { onConnection: answering(answer) });
    t.equal(appSeals(fence.made.context), undefined, 'nothing is known yet');
    const dialler = await exchange(fence.port, marked('own', request));
    t.ok(dialler.received().equals(answer), 'the answer as it came');
    t.ok(fence.arrived()?.received().equals(request), 'the request without its label');
    await until('word that something waits', fence.isUrgent);
    const { read } = fence.own;
    await until('both ends', () => read().filter(({ complete }) => complete !== undefined).length === 2);
    const [first, second] = read();
    matches(t, first?.source, { answer: false, rejected: false, labelState: 'own', peer: { address: '127.0.0.1' } });
    matches(t, second?.source, { answer: true, rejected: false });
    t.ok(tellsTable(first, request, 600_000) && first?.complete, 'the request');
    t.ok(tellsTable(second, answer, 700_000) && second?.complete, 'the answer');
    t.equal(appSeals(fence.made.context), false);
    t.equal(fence.own.skipped('stream_cut_short'), 0);
  },
);

t.test('sealed streams: the app is seen to seal, and under which key', async (t) => {
  const keys = [Buffer.alloc(16, 1), Buffer.alloc(16, 2), Buffer.alloc(16, 3)];
  const others = createKeyring(keys);
  const plain = pushPull(['three']);
  const fence = await open(t, { keys, onConnection: answering(sealStream(others, plain, NO_BYTES, 1, 2)) });
  if (fence.keyring === undefined) throw new Error('no keys');
  t.equal(keyOfRing(fence.keyring), 0, 'the first one, while nothing is known');
  await exchange(fence.port, sealStream(others, pushPull(['one']), NO_BYTES, 1, 1));
  await until('the key', () => fence.keyring !== undefined && keyOfRing(fence.keyring) === 2);
  t.equal(appSeals(fence.made.context), true);
});

t.test('rejected streams: inspection reads what is drained of them, and the report arrives', async (t) => {
  const fence = await open(t, { stage: 'enforce' });
  const request = pushPull(['outsider'], Buffer.alloc(200_000, 'x'));
  await exchange(fence.port, marked('foreign', request));
  const { read } = fence.rejectedOnes;
  await until('its end', () => read()[0]?.complete !== undefined);
  matches(t, read()[0], { source: { rejected: true, labelState: 'foreign' }, complete: true });
  t.ok(tellsTable(read()[0], request, 200_000), 'all of interest');
  await until('the report', () => fence.made.rejections.length > 0);
  matches(t, fence.made.rejections, [
    { reason: 'label_foreign', direction: 'inbound', kind: 'stream', peer: { address: '127.0.0.1' } },
  ] as Partial<Rejection>[]);
  const [report] = fence.made.rejections;
  t.equal(report?.label.buffer.byteLength, report?.label.length, 'the label came alone');
  t.strictSame(rejected(fence.reading()), { 'inbound native stream label_foreign': 1 });
  t.equal(fence.arrived(), undefined, 'the app saw nothing');
});

t.test('a stream that breaks off, or that finds no room, is never told as whole', async (t) => {
  const fence = await open(t, { onConnection: answering(pushPull(['three'])) });
  const { read } = fence.own;
  // Sealed: only the whole of it is of use to who has the key.
  const sealed = Buffer.alloc(12_000_005, 'r');
  sealed[0] = 10;
  sealed.writeUInt32BE(12_000_000, 1);
  const request = marked('own', sealed);
  const broken = await dial(fence.port);
  broken.socket.write(request.subarray(0, 300_000));
  await until('a part of it', () => (fence.arrived()?.received().length ?? 0) > 200_000);
  broken.socket.resetAndDestroy();
  await until('the end of it', () => read()[0]?.complete !== undefined);
  t.equal(read()[0]?.complete, false, 'broken off');
  // Nobody reads along meanwhile: there is room for 8 MiB at most, less where the ring has just begun anew.
  await exchange(fence.port, request);
  const requests = () => read().filter(({ source }) => !source.answer);
  await until('the ends', () => requests().length === 2 && read().every(({ complete }) => complete !== undefined));
  const large = requests()[1];
  t.equal(large?.complete, false, 'no room');
  const told = large?.bytes.length ?? 0;
  t.ok(told > 100_000 && told < 8_400_000, `${told} bytes were told`);
  t.equal(fence.own.skipped('stream_cut_short'), 1);
  t.ok(
    fence.app.connections.some(({ received }) => received().length === request.length - OWN.length - 2),
    'the app got all of it',
  );
});

t.test('harm that is found beside an observed stream is reported later', async (t) => {
  const fence = await open(t, { stage: 'observe', onConnection: answering(NO_BYTES) });
  await exchange(fence.port, HARMFUL);
  t.ok(fence.arrived()?.received().equals(HARMFUL), 'it passed untouched');
  await until('the report', () => fence.made.rejections.length > 0);
  matches(t, fence.made.rejections, [{ reason: /^shield_/, wouldRejectAt: /./, kind: 'stream' }] as object[]);
  const would = fence.reading().wouldReject.filter(({ value }) => value > 0);
  t.ok(would.length > 0, 'and counted');
});

t.test('open streams are counted, and cut by a stop', async (t) => {
  const fence = await open(t);
  const diallers = await Promise.all([1, 2, 3].map(() => dial(fence.port)));
  for (const { socket } of diallers) socket.write(marked('own', pushPull(['one'])));
  await until('all of them', () => fence.streams.counts().inbound === 3);
  diallers[0]?.socket.resetAndDestroy();
  await until('one less', () => fence.streams.counts().inbound === 2);
  t.equal(fence.streams.stop(), 2);
  for (const dialler of diallers.slice(1)) t.equal(await dialler.ended(), 'reset');
});

t.test('a stream waits while the stage is not known, and goes on by the rules of then', async (t) => {
  const fence = await open(t, { starting: true, onConnection: answering(NO_BYTES) });
  const request = pushPull(['one']);
  const dialler = await dial(fence.port);
  const gone = await dial(fence.port);
  await sendAll(dialler, [marked('own', request)]);
  // Without a FIN: node never closes a socket that is reset while its FIN is on the way.
  gone.socket.write(marked('own', request));
  await until('both wait', () => fence.waiting() === 2);
  gone.socket.resetAndDestroy();
  t.equal(fence.arrived(), undefined);
  fence.know();
  t.equal(await dialler.ended(), 'fin');
  t.ok(fence.arrived()?.received().equals(request));
  await until('nothing waits', () => fence.waiting() === 0);
  await until('none is open', () => fence.streams.counts().inbound === 0);
});

// The engine's thread as the main thread holds it: what is left behind when it ends.

const eventfds = () =>
  readdirSync('/proc/self/fd').filter((fd) => {
    try {
      return readlinkSync(`/proc/self/fd/${fd}`).includes('[eventfd]');
    } catch {
      return false;
    }
  }).length;

t.test('it is woken through its own descriptor alone, however late the process is', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'ringfence-thread-'));
  t.teardown(() => rmSync(dir, { recursive: true }));
  const before = eventfds();
  const thread = startThread({ onMessage: () => undefined, onDeath: (why) => t.fail(why) });
  thread.keepAlive(true);
  t.equal(await thread.up, undefined);
  // Every thread of node's pool is busy for a while, as it is with names that do not resolve.
  const busy = Promise.all(
    Array.from({ length: 8 }, () => promisify(pbkdf2)('password', 'salt', 400_000, 64, 'sha512')),
  );
  await thread.stop();
  t.equal(eventfds(), before, 'which is closed after it');
  const files = Array.from({ length: 64 }, (_, i) => openSync(join(dir, `${i}`), 'w'));
  await busy;
  const written = files.map((file) => fstatSync(file).size).filter((bytes) => bytes > 0);
  t.strictSame(written, [], 'nothing is written to what was opened since');
  for (const file of files) closeSync(file);
});

const calls = await loadSyscalls();
/** What an eventfd takes: a u64. */
const ONE = Buffer.from(new BigUint64Array([1n]).buffer);

t.test('an event in hand for a descriptor that was closed is not told to the next one of its number', async (t) => {
  const loop = new Loop(calls);
  const fds = [calls.eventfd(), calls.eventfd()] as const;
  const told: string[] = [];
  for (const [i, fd] of fds.entries()) {
    const other = fds[1 - i] as number;
    const ready = () => {
      told.push('one of both');
      loop.unwatch(other);
      calls.close(other);
      t.equal(calls.eventfd(), other, 'the number again');
      loop.watch(other, EPOLLIN, { ready: () => void told.push('the next one') });
    };
    loop.watch(fd, EPOLLIN, { ready });
    writeSync(fd, ONE);
  }
  loop.turn(100);
  t.strictSame(told, ['one of both']);
  for (const fd of fds) calls.close(fd);
  loop.close();
});

t.test("another thread's clock agrees", async (t) => {
  const clock = clockFrom(1e12 - monotonicMs());
  const first = clock();
  t.ok(first >= 1e12 && first < 1e12 + 1_000);
  t.ok(clock() >= first);
});

/**
 * A large message must not keep its thread busy. The test measures no time, and does not trust the costs that the code
 * yields. It counts how often V8 runs each block of the source, and how many bytes go to native code.
 */
import crypto from 'node:crypto';
import { Session } from 'node:inspector';
import t from 'tap';
import type { Shape } from './yielding-scene.ts';

const session = new Session();
session.connect();
session.post('Profiler.enable');
// V8 counts blocks only in code that it compiles afterwards.
session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
const { createScene, largeMessage, OWN_COUNT, SMALL_PACKET } = await import('./yielding-scene.ts');

/** The messages have more than 300,000 bytes, so any pass over a whole one exceeds these limits. */
const LOOPS_MAX = 100_000;
const NATIVE_BYTES_MAX = 200_000;
const TURNS_MAX = 2_000;

let nativeBytes = 0;
for (const { prototype } of [Reflect.get(crypto, 'Cipheriv'), Reflect.get(crypto, 'Decipheriv'), crypto.Hash]) {
  const { update } = prototype;
  prototype.update = function (this: unknown, bytes: Uint8Array) {
    nativeBytes += bytes.length;
    return Reflect.apply(update, this, [bytes]);
  };
}
const { concat } = Buffer;
Buffer.concat = (parts, length) => {
  const joined = concat(parts, length);
  nativeBytes += joined.length;
  return joined;
};

/** Returns the work since the last call. */
function takeWork() {
  const work = { loops: 0, hottest: '', nativeBytes };
  nativeBytes = 0;
  session.post('Profiler.takePreciseCoverage', (_error, { result }) => {
    for (const { functions } of result.filter(({ url }) => /\/src\/|snappyjs/.test(url))) {
      for (const { functionName, ranges } of functions) {
        const loops = Math.max(...ranges.map(({ count }) => count));
        if (loops > work.loops) Object.assign(work, { loops, hottest: functionName });
      }
    }
  });
  return work;
}

/** Calls `turn` until it returns false. Returns the turns that did too much. */
function excessesOf(turn: () => boolean) {
  const turns: ReturnType<typeof takeWork>[] = [];
  takeWork();
  for (let goesOn = true; goesOn && turns.length < TURNS_MAX; turns.push(takeWork())) goesOn = turn();
  if (!turns.some(({ loops }) => loops > 1_000)) throw new Error('no work was counted');
  return turns.filter((work) => work.loops > LOOPS_MAX || work.nativeBytes > NATIVE_BYTES_MAX);
}

const SHAPES: readonly Shape[] = [
  { carrier: 'push/pull', compression: 'lzw', isEncrypted: true },
  { carrier: 'push/pull', compression: 'snappy', isEncrypted: false },
  { carrier: 'packet', compression: 'lzw', isEncrypted: true },
];

for (const shape of SHAPES) {
  t.test(`quarantine and inspection yield: ${JSON.stringify(shape)}`, async (t) => {
    const message = largeMessage(shape);
    const scene = createScene('accept', shape.isEncrypted);
    const hasAnswer = shape.compression === 'snappy';
    const { client, app } = scene.connect(message.request, hasAnswer ? message.body : undefined);
    const forward = () => {
      scene.turn();
      return !client.closed;
    };
    t.ok(message.body.length > 300_000);
    t.strictSame(excessesOf(forward), []);
    t.ok(message.isQuarantined(Buffer.concat(app.received), true));
    if (hasAnswer) t.ok(message.isQuarantined(Buffer.concat(client.received), false));
    t.strictSame(excessesOf(scene.inspect), []);
    t.equal(scene.instances(), OWN_COUNT + 1);
  });
}

t.test('the scan at observe yields, and does not delay the message', async (t) => {
  const message = largeMessage(SHAPES[0] as Shape);
  const scene = createScene('observe', true);
  const { app } = scene.connect(message.request);
  let turns = 0;
  let arrivedAfter = 0;
  const turn = () => {
    scene.turn();
    if (app.ending === undefined) arrivedAfter++;
    return ++turns < 70;
  };
  t.strictSame(excessesOf(turn), []);
  t.ok(arrivedAfter < 12);
  t.ok(Buffer.concat(app.received).equals(message.request));
});

t.test('large messages finish one after another, and a ping passes them all', async (t) => {
  const { request } = largeMessage({ carrier: 'push/pull', compression: 'lzw', isEncrypted: false });
  const scene = createScene('accept', false);
  const turnsUntil = (app: { readonly ending: unknown }) => {
    let turns = 0;
    for (; app.ending === undefined && turns < TURNS_MAX; turns++) scene.turn();
    return turns;
  };
  const [first, second] = [scene.connect(request), scene.connect(request)];
  for (let i = 0; i < 100; i++) scene.turn();
  t.ok(turnsUntil(scene.connect(SMALL_PACKET).app) <= 2);
  t.equal(first.app.ending, undefined);
  turnsUntil(first.app);
  t.ok(turnsUntil(second.app) > 50, 'the second has waited');
  t.strictSame([first.app.ending, second.app.ending], ['fin', 'fin']);
});

t.test('work ends with its connection, or when the client must have timed out', async (t) => {
  const { request } = largeMessage({ carrier: 'push/pull', compression: 'lzw', isEncrypted: false });
  for (const end of ['reset', 'timeout']) {
    const scene = createScene('accept', false);
    const { client, app } = scene.connect(request);
    for (let i = 0; i < 80; i++) scene.turn();
    if (end === 'reset') client.destroy(new Error('ECONNRESET'));
    else scene.timers.pass(61_000);
    for (let i = 0; i < 500; i++) scene.turn();
    t.strictSame([app.received, scene.streams.counts().inbound], [[], 0], end);
    t.strictSame(
      scene.made.rejections.map(({ reason }) => reason),
      end === 'timeout' ? ['hold_timeout'] : [],
    );
  }
});

t.test('a reset reaches the client after a complete response, and instead of an incomplete one', async (t) => {
  const message = largeMessage({ carrier: 'push/pull', compression: 'lzw', isEncrypted: false });
  for (const isComplete of [true, false]) {
    const scene = createScene('accept', false);
    const answer = isComplete ? message.body : message.body.subarray(0, -1_000);
    const { client } = scene.connect(message.request, answer, 'reset');
    for (let i = 0; !client.closed && i < TURNS_MAX; i++) scene.turn();
    t.equal(client.ending, 'reset');
    if (isComplete) t.ok(message.isQuarantined(Buffer.concat(client.received), false));
    else t.strictSame(client.received, []);
  }
});

/** Streams that wait until a rule has seen what it needs: the shield, bounds of time, bytes and reservations. */

import { createHash } from 'node:crypto';
import t from 'tap';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../src/core/gossip/merge/quarantine.ts';
import type { Direction } from '../../../src/core/policy/decide.ts';
import { createKeyring, openSealedPacket, sealPacket } from '../../../src/core/protocol/encryption.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import { createStreams } from '../../../src/proxy/tcp/streams.ts';
import { matches } from '../../matches.ts';
import { requireLoopbackRange } from '../../platform.ts';
import { framed, marked } from '../cases.ts';
import {
  exchange,
  fenceTo,
  frames,
  handTimers,
  makeContext,
  OWN,
  rejected,
  type TestContext,
  withInside,
} from '../harness.ts';
import { LIMITS } from '../limits.ts';
import { bytewise, HARMFUL, HARMFUL_PACKED, pushPull } from '../messages.ts';
import { answerAtEnd, dial, sendAll, startRecorder, until } from '../sockets.ts';
import { Puppet } from './puppet.ts';

const STATE = Buffer.alloc(300_000, 'state');

t.test('a push/pull is dialled through once its rows are there, and its user state flows', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const { target, fence } = await fenceTo(t, made, startRecorder(answerAtEnd()));
  const dialler = await dial(fence.port);
  const message = pushPull(['one', 'two'], STATE);
  const rowsAt = message.length - STATE.length;
  dialler.socket.write(marked('own', message).subarray(0, 13 + rowsAt - 1));
  await until('it to be read', () => fence.taken() === 13 + rowsAt - 1);
  t.equal(fence.dials(), 0, 'the last row is not whole');
  t.strictSame(frames(made.reading()), {}, 'and nothing is counted yet');
  dialler.socket.write(message.subarray(rowsAt - 1, rowsAt + 10));
  await until('the app to have the rows', () => (target.connections[0]?.received().length ?? 0) === rowsAt + 10);
  dialler.socket.end(message.subarray(rowsAt + 10));
  await dialler.ended();
  t.ok(target.connections[0]?.received().equals(message));
  t.strictSame(frames(made.reading()), { 'inbound native stream own pass': 1 });
  const bytes = made.reading().bytes.reduce((sum, { value }) => sum + value, 0);
  t.equal(bytes, message.length + 13, 'every byte is counted once');
});

t.test('any chunking: what is clear comes out as it went in, what harms never does', async (t) => {
  for (const carrier of ['native', 'dskit-stream'] as const) {
    for (const message of [pushPull(['one', 'two', 'three']), HARMFUL, HARMFUL_PACKED]) {
      const harmless = message !== HARMFUL && message !== HARMFUL_PACKED;
      const made = makeContext({ stage: 'accept' });
      const { target, fence } = await fenceTo(t, made, startRecorder(answerAtEnd()));
      for (const mark of ['own', 'none'] as const) {
        const sent = framed(carrier, marked(mark, message));
        for (const chunks of [[sent], bytewise(sent)]) {
          const dialler = await dial(fence.port);
          await sendAll(dialler, chunks);
          t.equal(await dialler.ended(), 'fin');
          if (!harmless)
            matches(
              t,
              dialler.received().toString('latin1'),
              /ringfence: the stream is not let through \(shield_bad_version\)/,
            );
        }
      }
      t.equal(target.connections.length, harmless ? 4 : 0);
      for (const connection of target.connections) {
        t.ok(connection.received().equals(framed(carrier, message)));
      }
      const transport = carrier === 'native' ? 'native' : 'dskit';
      t.strictSame(rejected(made.reading()), harmless ? {} : { [`inbound ${transport} stream shield_bad_version`]: 4 });
      t.equal(made.rejections.length, harmless ? 0 : 4);
    }
  }
});

t.test('the shield is for the app: what the app sends is not looked into, and nothing is at observe', async (t) => {
  const cases = [
    { direction: 'outbound', stage: 'accept', shield: true },
    { direction: 'inbound', stage: 'observe', shield: true },
    { direction: 'inbound', stage: 'accept', shield: false },
  ] as const;
  for (const { direction, stage, shield } of cases) {
    const made = makeContext({ stage, shield });
    const { target, fence } = await fenceTo(t, made, startRecorder(answerAtEnd()), { direction });
    const dialler = await dial(fence.port);
    await sendAll(dialler, [HARMFUL]);
    await dialler.ended();
    t.ok(target.connections[0]?.received().equals(HARMFUL), `${direction} ${stage}`);
    t.strictSame(rejected(made.reading()), {});
    const would = made
      .reading()
      .wouldReject.filter(({ value, reason }) => value > 0 && reason === 'shield_bad_version');
    t.strictSame(
      would.map((entry) => entry.stage),
      stage === 'observe' ? ['accept', 'label'] : [],
      'observe counts what later stages would do; enforce would reject it for its label',
    );
    if (stage === 'observe') matches(t, made.rejections, [{ reason: 'shield_bad_version', wouldRejectAt: 'accept' }]);
    else t.strictSame(made.rejections, []);
  }
});

t.test('an exploit in an answer never reaches the app that dialled', async (t) => {
  for (const chunks of [[HARMFUL], bytewise(HARMFUL), bytewise(HARMFUL_PACKED)]) {
    const made = makeContext({ stage: 'accept' });
    const answering = startRecorder((recorded) => recorded.socket.once('data', () => void sendAll(recorded, chunks)));
    const { target, fence } = await fenceTo(t, made, answering, { direction: 'outbound' });
    const app = await dial(fence.port);
    await sendAll(app, [pushPull(['me'])], false);
    t.equal(await app.ended(), 'reset');
    t.equal(app.received().length, 0);
    t.equal(await target.connections[0]?.ended(), 'reset');
    t.strictSame(rejected(made.reading()), { 'outbound native stream shield_bad_version': 1 });
    t.strictSame(frames(made.reading()), { 'outbound native stream none pass': 1 });
    matches(t, made.rejections, [{ reason: 'shield_bad_version', direction: 'outbound' }]);
  }
});

t.test('an answer that is clear flows, in any chunking, and keeps its half-closes', async (t) => {
  const answer = pushPull(['you', 'others'], STATE);
  for (const chunks of [[answer], [answer.subarray(0, 9), answer.subarray(9, 50), answer.subarray(50)]]) {
    const got = await exchange(makeContext({ stage: 'accept' }), [pushPull(['me'])], chunks, { direction: 'outbound' });
    t.equal(got.ending, 'fin');
    t.ok(got.answer.equals(answer));
  }
});

t.test('what ends before it is whole passes as it is, FIN and all: it harms nobody', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const cut = pushPull(['one', 'two']).subarray(0, 40);
  const { request, answer, ending } = await exchange(made, [cut], ['bye']);
  t.equal(ending, 'fin');
  t.equal(answer.toString(), 'bye');
  t.ok(request?.equals(cut));
});

t.test('a dialler that goes away while it is held is counted, and nobody is dialled', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const { fence } = await fenceTo(t, made, startRecorder());
  const dialler = await dial(fence.port);
  dialler.socket.write(pushPull(['one', 'two']).subarray(0, 40));
  await until('it to be read', () => fence.taken() === 40);
  dialler.socket.resetAndDestroy();
  await fence.idle();
  t.strictSame(frames(made.reading()), { 'inbound native stream none pass': 1 });
  t.equal(fence.dials(), 0);
});

t.test('time: a slow sender passes within the bound, a slower one is reset', async (t) => {
  const message = pushPull(['one', 'two', 'three']);
  for (const passes of [true, false]) {
    const made = makeContext({ stage: 'accept' });
    const timers = handTimers();
    const { fence } = await fenceTo(t, made, startRecorder(answerAtEnd()), { timers });
    const dialler = await dial(fence.port);
    for (let sent = 30; sent <= 90; sent += 30) {
      dialler.socket.write(message.subarray(sent - 30, sent));
      await until('a piece to be read', () => fence.taken() === sent);
      timers.pass(LIMITS.holdTimeoutMs / 3 - 1);
    }
    t.strictSame([fence.dials(), dialler.ending()], [0, 'open']);
    if (!passes) timers.pass(3);
    else dialler.socket.end(message.subarray(90));
    t.equal(await dialler.ended(), passes ? 'fin' : 'reset');
    t.equal(fence.dials(), passes ? 1 : 0);
    t.strictSame(rejected(made.reading()), passes ? {} : { 'inbound native stream hold_timeout': 1 });
    if (!passes) matches(t, made.rejections, [{ reason: 'hold_timeout', labelState: 'none', bytes: 90 }]);
  }
});

t.test('bytes: what is larger than the fence holds is rejected, and says so', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const { fence } = await fenceTo(t, made, startRecorder(), { limits: { holdBytes: 1_000 } });
  const names = Array.from({ length: 60 }, (_, i) => `member-${i}`);
  const dialler = await dial(fence.port);
  dialler.socket.write(pushPull(names).subarray(0, 900));
  await until('as much as may be held', () => fence.taken() === 900);
  dialler.socket.end(pushPull(names).subarray(900, 2_000));
  t.equal(await dialler.ended(), 'fin');
  matches(t, dialler.received().toString('latin1'), /not let through \(hold_limit\)/);
  t.strictSame(rejected(made.reading()), { 'inbound native stream hold_limit': 1 });
  t.equal(fence.dials(), 0);
});

t.test('bytes of all: others wait for room, then pass; without room they end in time', async (t) => {
  const slow = pushPull(['one', 'two']).subarray(0, 60);
  const names = Array.from({ length: 3_000 }, (_, i) => `member-${i}`);
  const table = pushPull(names);
  const made = makeContext({ stage: 'accept' });
  const timers = handTimers();
  const limits = { holdBytes: 400_000, holdBytesTotal: 400_050 };
  const { target, fence } = await fenceTo(t, made, startRecorder(answerAtEnd()), { limits, timers });
  const first = await dial(fence.port);
  first.socket.write(slow);
  await until('the first to be held', () => fence.taken() === slow.length);
  const second = await dial(fence.port);
  second.socket.end(table);
  await until('the second to be held', () => fence.taken() > slow.length);
  t.equal(fence.dials(), 0, 'the second waits for room');
  first.socket.resetAndDestroy();
  t.equal(await second.ended(), 'fin');
  t.ok(target.connections[0]?.received().equals(table), 'and passes whole once there is some');
  await fence.idle();
  const before = fence.taken();
  const third = await dial(fence.port);
  third.socket.write(slow);
  await until('the third to be held', () => fence.taken() === before + slow.length);
  timers.pass(LIMITS.holdTimeoutMs / 2);
  const fourth = await dial(fence.port);
  fourth.socket.end(table);
  await until('the fourth to be held', () => fence.taken() > before + slow.length);
  timers.pass(LIMITS.holdTimeoutMs / 2);
  t.equal(await third.ended(), 'reset', 'who blocks the rest does so no longer than its own time');
  t.equal(await fourth.ended(), 'fin');
  t.strictSame(rejected(made.reading()), { 'inbound native stream hold_timeout': 1 });
});

t.test('bytes of all: of a stream that finds no room not one more piece is read', async (t) => {
  const limits = { ...LIMITS, holdBytes: 1_000, holdBytesTotal: 1_001 };
  const streams = createStreams(makeContext({ stage: 'accept' }).context, {
    transport: 'auto',
    rejectStreams: 'explain',
    limits,
  });
  const [first, second] = [new Puppet(), new Puppet()];
  for (const socket of [first, second]) {
    const peer = { address: '127.0.0.1', port: 40_000 };
    streams.accept(socket, { direction: 'inbound', peer, dial: () => new Puppet() });
    socket.owner?.onData(socket, pushPull(['one', 'two']).subarray(0, 60));
  }
  t.strictSame([first.flowing, second.flowing], [true, false], 'one goes on, so that there will be room');
  first.close();
  t.ok(second.flowing);
  second.close();
});

t.test('reservations: further ones wait, then are rejected; the directions have budgets of their own', async (t) => {
  let direction: Direction = 'inbound';
  const made = makeContext({ stage: 'accept' });
  const timers = handTimers();
  const limits = { announcedBytes: 400_000, holdTimeoutMs: LIMITS.idleTimeoutMs - 1 };
  const { target, fence } = await fenceTo(t, made, startRecorder(), {
    direction: () => direction,
    limits,
    timers,
  });
  const message = pushPull(['one'], STATE);
  const first = await dial(fence.port);
  first.socket.write(message.subarray(0, 2_000));
  await until('the first to pass', () => fence.dials() === 1);
  const second = await dial(fence.port);
  second.socket.end(message);
  await until('the second to be held', () => fence.taken() > 2_000);
  t.equal(fence.dials(), 1, 'the second waits');
  first.socket.resetAndDestroy();
  await until('the second to pass', () => fence.dials() === 2);
  await until('its bytes', () => target.connections[1]?.received().length === message.length);
  const before = fence.taken();
  const third = await dial(fence.port);
  third.socket.end(message);
  await until('the third to be held', () => fence.taken() > before);
  timers.pass(limits.holdTimeoutMs);
  t.equal(await third.ended(), 'fin');
  matches(t, third.received().toString('latin1'), /shield_memory/);
  t.strictSame(rejected(made.reading()), { 'inbound native stream shield_memory': 1 });
  const huge = await dial(fence.port);
  huge.socket.end(pushPull(['one'], Buffer.alloc(500_000)));
  t.equal(await huge.ended(), 'fin', 'what can never fit is told at once');
  direction = 'outbound';
  const own = await dial(fence.port);
  own.socket.end(message);
  await until('the app to be dialled through', () => fence.dials() === 3);
  second.socket.destroy();
  own.socket.destroy();
});

t.test(
  'a peer that reserves or holds all it can keeps no other waiting',
  { skip: requireLoopbackRange() },
  async (t) => {
    const message = pushPull(['one'], STATE);
    const rows = pushPull(Array.from({ length: 500 }, (_, i) => `member-${i}`));
    const cases = [
      { limits: { announcedBytes: 1_300_000 }, greedy: message.subarray(0, 2_000) },
      { limits: { holdBytes: 100_000, holdBytesTotal: 200_000 }, greedy: rows.subarray(0, 20_000) },
    ];
    for (const { limits, greedy } of cases) {
      const made = makeContext({ stage: 'accept' });
      const { target, fence } = await fenceTo(t, made, startRecorder(answerAtEnd()), { limits, timers: handTimers() });
      const busy = await Promise.all(Array.from({ length: 12 }, () => dial(fence.port, '127.0.0.2')));
      for (const { socket } of busy) {
        const before = fence.taken();
        socket.write(greedy);
        await until('it to be held', () => fence.taken() > before);
      }
      const other = await dial(fence.port);
      await sendAll(other, [message]);
      t.equal(await other.ended(), 'fin', 'no time has passed for the others');
      t.strictSame(rejected(made.reading()), {});
      t.ok(target.connections.some((connection) => connection.received().equals(message)));
      for (const { socket } of busy) socket.destroy();
    }
  },
);

t.test('a stage that changes while a stream is held is the one that decides', async (t) => {
  for (const stage of ['enforce', 'observe'] as const) {
    const made = makeContext({ stage: 'accept' });
    const { target, fence } = await fenceTo(t, made, startRecorder(answerAtEnd()));
    const dialler = await dial(fence.port);
    dialler.socket.write(HARMFUL.subarray(0, 40));
    await until('it to be held', () => fence.taken() === 40);
    made.setStage(stage);
    dialler.socket.end(HARMFUL.subarray(40));
    t.equal(await dialler.ended(), 'fin');
    t.strictSame(rejected(made.reading()), stage === 'observe' ? {} : { 'inbound native stream label_missing': 1 });
    t.equal(fence.dials(), stage === 'observe' ? 1 : 0);
    if (stage === 'observe') t.ok(target.connections[0]?.received().equals(HARMFUL));
  }
});

t.test('a stop cuts what is held', async (t) => {
  const { fence } = await fenceTo(t, makeContext({ stage: 'accept' }), startRecorder());
  const dialler = await dial(fence.port);
  dialler.socket.write(pushPull(['one', 'two']).subarray(0, 40));
  await until('it to be held', () => fence.taken() === 40);
  t.equal(fence.streams.stop(), 1);
  t.equal(await dialler.ended(), 'reset');
  await fence.idle();
});

// dskit packet connections that are held: shield, keys, quarantine, and the digest that what goes on must have.

const KEYS = createKeyring([Buffer.alloc(16, 3)]);
const DIGEST_BYTES = 16;

function alive(Node: string, Vsn = Uint8Array.of(1, 5, 2, 0, 0, 0)): Buffer {
  const Addr = Uint8Array.of(10, 0, 0, 7);
  return Buffer.from(
    encodeMessage({ type: 'alive', Incarnation: 3, Node, Addr, Port: 7946, Meta: new Uint8Array(0), Vsn }),
  );
}

/** What the app got of one connection; undefined when it was not dialled. */
async function through(made: TestContext, chunks: readonly Uint8Array[]): Promise<Buffer | undefined> {
  return (await exchange(made, chunks)).request;
}

/** The packet of a connection, and whether its digest is right. */
function packetOf(connection: Buffer | undefined): { packet: Buffer; right: boolean } {
  const bytes = connection ?? Buffer.alloc(0);
  const packet = bytes.subarray(2 + (bytes[1] ?? 0), -DIGEST_BYTES);
  return { packet, right: createHash('md5').update(packet).digest().equals(bytes.subarray(-DIGEST_BYTES)) };
}

t.test('a packet waits for its FIN, and passes as it came but for the label', async (t) => {
  for (const mark of ['own', 'none'] as const) {
    for (const split of [false, true]) {
      const sent = framed('dskit-packet', marked(mark, alive('friend')));
      const made = makeContext({ stage: 'accept' });
      const got = await through(made, split ? bytewise(sent) : [sent]);
      t.ok(got?.equals(framed('dskit-packet', alive('friend'))));
      t.strictSame(frames(made.reading()), { [`inbound dskit packet ${mark} pass`]: 1 });
    }
  }
});

t.test('a wrong digest stays wrong, whatever becomes of the packet', async (t) => {
  const sent = framed('dskit-packet', marked('own', alive('friend')));
  sent[sent.length - 1] = (sent.at(-1) ?? 0) ^ 1;
  const { packet, right } = packetOf(await through(makeContext({ stage: 'accept' }), [sent]));
  t.ok(packet.equals(alive('friend')));
  t.notOk(right);
});

t.test('a packet that harms is rejected, and never dialled through', async (t) => {
  const bad = framed('dskit-packet', marked('own', alive('friend', Uint8Array.of(1, 2))));
  for (const chunks of [[bad], bytewise(bad)]) {
    const made = makeContext({ stage: 'accept' });
    t.equal(await through(made, chunks), undefined);
    t.strictSame(rejected(made.reading()), { 'inbound dskit packet shield_bad_version': 1 });
  }
});

t.test('at observe it passes, and is counted for the later stages', async (t) => {
  const bad = framed('dskit-packet', marked('own', alive('friend', Uint8Array.of(1, 2))));
  const made = makeContext({ stage: 'observe' });
  t.ok((await through(made, bytewise(bad)))?.equals(bad));
  t.strictSame(rejected(made.reading()), {});
  matches(t, made.rejections, [{ reason: 'shield_bad_version', wouldRejectAt: 'accept', kind: 'packet' }]);
});

t.test('a connection that never ends is reset in time', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const { fence } = await fenceTo(t, made, startRecorder(), { limits: { holdTimeoutMs: 300 } });
  const dialler = await dial(fence.port);
  dialler.socket.write(framed('dskit-packet', marked('own', alive('friend'))));
  t.equal(await dialler.ended(), 'reset');
  t.strictSame(rejected(made.reading()), { 'inbound dskit packet hold_timeout': 1 });
  t.equal(fence.dials(), 0);
});

t.test("an encrypted packet comes out in the app's form, with a right digest", async (t) => {
  const sealed = Buffer.from(sealPacket(KEYS, alive('friend'), OWN, 1, 0));
  const made = withInside(makeContext({ stage: 'accept' }), { keyring: () => KEYS });
  const { packet, right } = packetOf(await through(made, [framed('dskit-packet', marked('own', sealed))]));
  const opened = openSealedPacket(KEYS, packet, OWN);
  t.ok(opened.ok && opened.value.form === 'empty');
  if (opened.ok) t.ok(Buffer.from(opened.value.plain).equals(alive('friend')));
  t.ok(right);
  const damaged = framed('dskit-packet', marked('own', sealed));
  damaged[damaged.length - 1] = (damaged.at(-1) ?? 0) ^ 1;
  t.notOk(packetOf(await through(made, [damaged])).right);
});

t.test('quarantine leaves nothing of a packet: nobody is dialled, and it is counted', async (t) => {
  const rules = { ...NO_QUARANTINE_RULES, foreign: [{ name: 'outsider', address: '10.0.0.7', port: 7946 }] };
  const quarantine = createQuarantine(rules);
  const made = withInside(makeContext({ stage: 'accept' }), { quarantine: () => quarantine });
  const sent = framed('dskit-packet', marked('own', alive('outsider')));
  t.equal(await through(made, [sent]), undefined);
  t.strictSame(rejected(made.reading()), {}, 'the frame itself was in order');
  const { stripped, dropped } = made.reading().quarantined;
  t.strictSame([stripped, dropped], [1, 0]);
  t.ok(
    (await through(made, [framed('dskit-packet', alive('friend'))]))?.equals(framed('dskit-packet', alive('friend'))),
  );
});

t.test('inspection is offered the packet once it is whole: passed, rejected, held or not', async (t) => {
  const foreign = framed('dskit-packet', marked('foreign', alive('outsider')));
  const own = framed('dskit-packet', marked('own', alive('friend')));
  const cases = [
    { stage: 'observe', sent: foreign, rejected: false, shield: true },
    { stage: 'accept', sent: foreign, rejected: true, shield: true },
    { stage: 'accept', sent: own, rejected: false, shield: true },
    { stage: 'accept', sent: own, rejected: false, shield: false },
  ] as const;
  for (const { stage, sent, shield, rejected: isRejected } of cases) {
    const seen: [boolean, string, string][] = [];
    const made = withInside(makeContext({ stage, shield }), {
      room: () => true,
      packet: ({ rejected: was, labelState }, memory, at, end) =>
        void seen.push([was, labelState, Buffer.from(memory.subarray(at, end)).toString('hex')]),
    });
    await through(made, bytewise(sent));
    await until('the offer', () => seen.length > 0);
    const body = sent === foreign ? alive('outsider') : alive('friend');
    t.strictSame(
      seen,
      [[isRejected, sent === foreign ? 'foreign' : 'own', body.toString('hex')]],
      `${stage} shield ${shield}`,
    );
  }
});

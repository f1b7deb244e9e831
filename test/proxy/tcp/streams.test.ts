import { connect, createServer } from 'node:net';
import t from 'tap';
import type { Direction } from '../../../src/core/policy/decide.ts';
import { createStreams } from '../../../src/proxy/tcp/streams.ts';
import { freePort } from '../../commands/cli/fence-process.ts';
import { lacks, matches } from '../../matches.ts';
import { requireLoopbackRange } from '../../platform.ts';
import { framed, MESSAGE, marked, type PathCase, pathCases } from '../cases.ts';
import { dropped, fenceTo, frames, handTimers, makeContext, received, rejected, startFence } from '../harness.ts';
import { LIMITS } from '../limits.ts';
import { pushPull } from '../messages.ts';
import { answerAtEnd, dial, type Recorded, sendAll, startRecorder, until } from '../sockets.ts';
import { Puppet } from './puppet.ts';

const OUTSIDERS = [{ address: '10.0.0.0', prefix: 8, family: 'ipv4' } as const];

const TCP_CASES = pathCases(['native', 'dskit-stream', 'dskit-packet'], ['inbound', 'outbound']);

function transportOf({ carrier }: PathCase): string {
  return carrier === 'native' ? 'native stream' : carrier === 'dskit-stream' ? 'dskit stream' : 'dskit packet';
}

t.test('every stage, label state, transport and direction', async (t) => {
  for (const row of TCP_CASES) {
    await t.test(row.name, async (t) => {
      const made = makeContext({ stage: row.stage }, row.admitted ? undefined : OUTSIDERS);
      const target = await startRecorder(({ socket }) => socket.on('end', () => socket.end('answer')));
      const fence = await startFence(made, target.port, { direction: row.direction });
      const dialler = await dial(fence.port);
      await sendAll(dialler, [row.sent]);
      await dialler.ended();
      if (row.delivered !== undefined) {
        await received(target);
        t.equal(target.connections.length, 1);
        t.strictSame(target.connections[0]?.received().toString('hex'), row.delivered.toString('hex'));
        t.equal(await target.connections[0]?.ended(), 'fin');
        // dskit never answers a packet.
        if (row.carrier !== 'dskit-packet') t.equal(dialler.received().toString(), 'answer', 'the answer is raw');
        t.strictSame(rejected(made.reading()), {});
      } else {
        t.equal(fence.dials(), 0);
        t.equal(target.connections.length, 0, 'not even a connection');
        t.strictSame(rejected(made.reading()), { [`${row.direction} ${transportOf(row)} ${row.reason}`]: 1 });
        t.equal(made.rejections[0]?.reason, row.reason);
        t.equal(dialler.received()[0], row.carrier === 'dskit-packet' ? undefined : 13, 'streams are told why');
      }
      dialler.socket.destroy();
      await until('the stream to be forgotten', () => {
        const { inbound, outbound } = fence.streams.counts();
        return inbound + outbound === 0;
      });
      await fence.close();
      await target.close();
    });
  }
});

// When a stream counts as over: once both of its sockets have closed, in either order, and once only.

const PEER = { address: '127.0.0.1', port: 40_000 };

function engine(streams: number) {
  const settings = { transport: 'auto', rejectStreams: 'explain', limits: { ...LIMITS, streams } } as const;
  const { context } = makeContext({ stage: 'observe' });
  return createStreams(context, settings);
}

t.test('a stream is over when both of its sockets have closed', async (t) => {
  for (const downstreamFirst of [true, false]) {
    const streams = engine(1);
    const [downstream, upstream] = [new Puppet(), new Puppet()];
    let closes = 0;
    const onClosed = (): void => void closes++;
    streams.accept(downstream, { direction: 'inbound', peer: PEER, dial: () => upstream, onClosed });
    const [first, last] = downstreamFirst ? [downstream, upstream] : [upstream, downstream];
    first.close();
    t.ok(last.destroyed, 'the other is taken along');
    t.equal(streams.counts().inbound, 1, 'which still counts');
    t.equal(closes, 0);
    last.close();
    t.equal(streams.counts().inbound, 0);
    t.equal(closes, 1);
  }
});

t.test('a side that closes in good order, having ended, leaves the other to what it still has to write', async (t) => {
  const streams = engine(1);
  const [downstream, upstream] = [new Puppet(), new Puppet()];
  streams.accept(downstream, { direction: 'inbound', peer: PEER, dial: () => upstream });
  downstream.readableEnded = true;
  downstream.close();
  t.notOk(upstream.destroyed);
  t.equal(streams.counts().inbound, 1);
  upstream.close();
  t.equal(streams.counts().inbound, 0);
});

t.test('one that is refused, or gone already, is over at once', async (t) => {
  const streams = engine(0);
  let closes = 0;
  const stream = { direction: 'inbound', peer: PEER, dial: () => new Puppet(), onClosed: () => void closes++ } as const;
  const refused = new Puppet();
  streams.accept(refused, stream);
  t.ok(refused.destroyed);
  t.equal(closes, 1);
  streams.accept(new Puppet().destroy(), stream);
  t.equal(closes, 2);
  t.strictSame(streams.counts(), { inbound: 0, outbound: 0 });
});

// Hostile, slow and idle streams, limits, and an app that is not there.

t.test('slow loris: a header that does not end in time', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const timers = handTimers();
  const { fence } = await fenceTo(t, made, startRecorder(), { timers });
  const slow = [[244], [244, 10, 1], [2], [1, 14], [1, 3, 97, 98, 99, 6]];
  const diallers = await Promise.all(slow.map(() => dial(fence.port)));
  for (const [i, { socket }] of diallers.entries()) socket.write(Buffer.from(slow[i] ?? []));
  await until('their starts to be read', () => fence.taken() === slow.flat().length);
  timers.pass(LIMITS.headerTimeoutMs - 1);
  diallers[1]?.socket.write('x');
  await until('one that drips', () => fence.taken() === slow.flat().length + 1);
  t.ok(diallers.every((dialler) => dialler.ending() === 'open'));
  timers.pass(1);
  for (const dialler of diallers) t.equal(await dialler.ended(), 'reset');
  t.strictSame(rejected(made.reading()), {
    'inbound native stream header_timeout': 2,
    'inbound dskit stream header_timeout': 3,
  });
  t.equal(made.rejections.length, slow.length);
  t.equal(fence.dials(), 0);
});

t.test('a connection without a byte is a probe: neither frame nor rejection, and never dialled through', async (t) => {
  for (const how of ['fin', 'reset', 'silence'] as const) {
    const made = makeContext({ stage: 'enforce' });
    const timers = handTimers();
    const { fence } = await fenceTo(t, made, startRecorder(), { timers });
    const dialler = await dial(fence.port);
    await until('the accept', () => fence.streams.counts().inbound === 1);
    if (how === 'fin') dialler.socket.end();
    if (how === 'silence') timers.pass(LIMITS.headerTimeoutMs);
    if (how === 'reset') dialler.socket.resetAndDestroy();
    else t.equal(await dialler.ended(), 'fin', `${how}: closed quietly`);
    await fence.idle();
    t.strictSame(frames(made.reading()), {});
    t.strictSame(made.rejections, []);
    t.equal(fence.dials(), 0);
  }
});

t.test('a FIN or a reset in the middle of a header', async (t) => {
  for (const fin of [true, false]) {
    const made = makeContext({ stage: 'accept' });
    const { fence } = await fenceTo(t, made, startRecorder());
    for (const bytes of [[244], [244, 5, 97], [1], [1, 2, 97, 98]]) {
      const dialler = await dial(fence.port);
      await new Promise((resolve) => dialler.socket.write(Buffer.from(bytes), resolve));
      if (fin) dialler.socket.end();
      else dialler.socket.resetAndDestroy();
      await fence.idle();
      dialler.socket.destroy();
    }
    t.strictSame(rejected(made.reading()), {
      'inbound native stream label_truncated': 2,
      'inbound dskit packet dskit_truncated': 2,
    });
    t.equal(fence.dials(), 0);
  }
});

t.test('garbage and TLS are counted, reset, and go nowhere', async (t) => {
  const made = makeContext({ stage: 'accept' });
  const { fence } = await fenceTo(t, made, startRecorder());
  for (const bytes of ['GET / HTTP/1.1\r\n\r\n', '\xff\xff\xff\xff', '\x16\x03\x01\x02\x00\x01']) {
    const dialler = await dial(fence.port);
    dialler.socket.write(Buffer.from(bytes, 'latin1'));
    t.equal(await dialler.ended(), 'reset');
    t.equal(dialler.received().length, 0);
  }
  t.strictSame(rejected(made.reading()), {
    'inbound unknown stream stream_unknown_type': 2,
    'inbound tls stream tls_unterminated': 1,
  });
});

t.test('TLS that may pass passes untouched', async (t) => {
  const { target, fence } = await fenceTo(
    t,
    makeContext({ stage: 'enforce', unterminatedTls: 'pass' }),
    startRecorder(({ socket }) => socket.on('end', () => socket.end('hello'))),
  );
  const dialler = await dial(fence.port);
  const hello = Buffer.from([22, 3, 1, 0, 5, 244, 0, 1, 2, 3]);
  await sendAll(dialler, [hello]);
  await dialler.ended();
  t.ok(target.connections[0]?.received().equals(hello));
  t.equal(dialler.received().toString(), 'hello');
});

t.test('limits: streams in total, streams of one peer', { skip: requireLoopbackRange() }, async (t) => {
  const made = makeContext({ stage: 'enforce' });
  const { fence } = await fenceTo(t, made, startRecorder(), { limits: { streams: 3, streamsPerPeer: 2 } });
  const open = [await dial(fence.port), await dial(fence.port), await dial(fence.port, '127.0.0.2')];
  for (const { socket } of open) socket.write(marked('own', MESSAGE));
  await until('three pass', () => fence.dials() === 3);
  t.equal(await (await dial(fence.port)).ended(), 'reset', 'a third of the same peer');
  t.equal(await (await dial(fence.port, '127.0.0.3')).ended(), 'reset', 'a fourth of another');
  t.strictSame(rejected(made.reading()), {
    'inbound unknown stream peer_streams_limit': 1,
    'inbound unknown stream streams_limit': 1,
  });
  for (const { socket } of open) socket.resetAndDestroy();
  await until('room again', () => fence.streams.counts().inbound === 0);
  const again = await dial(fence.port);
  await until('one', () => fence.streams.counts().inbound === 1);
  t.equal(again.ending(), 'open');
  again.socket.destroy();
});

const MEMBER = '127.0.0.1';
const MEMBER_ALONE = [{ address: MEMBER, prefix: 32, family: 'ipv4' } as const];
const CROWD = 20;
const HALF_A_LABEL = marked('own', MESSAGE).subarray(0, 4);

/** What each connection of a crowd sends before it falls silent, and how many addresses the crowd has. Loopback is admitted, unless `cidrs` are given. */
const CROWDS = [
  { name: 'nothing', stage: 'enforce', sent: Buffer.of(), addresses: 2 },
  { name: 'half a label', stage: 'enforce', sent: HALF_A_LABEL, addresses: CROWD },
  { name: 'half a label', stage: 'observe', sent: HALF_A_LABEL, addresses: 2 },
  { name: 'half a table', stage: 'accept', sent: pushPull(['a']).subarray(0, 9), addresses: CROWD },
  { name: 'the own label', stage: 'enforce', sent: marked('own', MESSAGE), addresses: 2 },
  { name: 'gossip of outsiders', stage: 'observe', sent: MESSAGE, addresses: CROWD, cidrs: MEMBER_ALONE },
  { name: 'a foreign label', stage: 'enforce', sent: marked('foreign', MESSAGE), addresses: CROWD },
] as const;

for (const row of CROWDS) {
  t.test(
    `a member finds room in a crowd that sent ${row.name}, at ${row.stage}`,
    { skip: requireLoopbackRange() },
    async (t) => {
      const made = makeContext({ stage: row.stage }, 'cidrs' in row ? row.cidrs : undefined);
      const options = { limits: { streams: CROWD, streamsPerPeer: CROWD }, timers: handTimers() };
      const { fence } = await fenceTo(t, made, startRecorder(answerAtEnd(['answer'])), options);
      for (let i = 0; i < CROWD; i++) {
        const { socket } = await dial(fence.port, `127.0.1.${1 + (i % row.addresses)}`);
        socket.write(row.sent);
        t.teardown(() => void socket.destroy());
      }
      await until(
        'no room',
        () => fence.streams.counts().inbound === CROWD && fence.taken() === CROWD * row.sent.length,
      );
      made.rejections.length = 0;
      const member = await dial(fence.port, MEMBER);
      await sendAll(member, [marked('own', MESSAGE)]);
      await member.ended();
      t.equal(member.received().toString(), 'answer');
      t.strictSame(
        made.rejections.map(({ peer, reason }) => `${peer.address} ${reason}`),
        row.name === 'a foreign label' ? [] : ['127.0.1.1 streams_limit'],
        'the oldest went, and is counted once',
      );
    },
  );
}

t.test(
  'a crowd that keeps coming displaces itself, and not a member that is slow',
  { skip: requireLoopbackRange() },
  async (t) => {
    const made = makeContext({ stage: 'enforce' }, MEMBER_ALONE);
    const options = { limits: { streams: 3 }, timers: handTimers() };
    const { fence } = await fenceTo(t, made, startRecorder(answerAtEnd(['answer'])), options);
    const member = await dial(fence.port, MEMBER);
    for (let i = 1; i <= CROWD; i++) await dial(fence.port, `127.0.1.${i}`);
    await until('all but two went', () => made.rejections.length === CROWD - 2);
    t.equal(made.rejections[0]?.peer.address, '127.0.1.1');
    t.equal(fence.streams.counts().inbound, 3);
    await sendAll(member, [marked('own', MESSAGE)]);
    await member.ended();
    t.equal(member.received().toString(), 'answer');
  },
);

t.test(
  'a member finds room among half-open connections from its own address',
  { skip: requireLoopbackRange() },
  async (t) => {
    const made = makeContext({ stage: 'enforce' });
    const options = { limits: { streamsPerPeer: 2 }, timers: handTimers() };
    const { fence } = await fenceTo(t, made, startRecorder(answerAtEnd(['answer'])), options);
    for (const from of ['127.0.0.2', MEMBER, MEMBER]) await dial(fence.port, from);
    const member = await dial(fence.port, MEMBER);
    await sendAll(member, [marked('own', MESSAGE)]);
    await member.ended();
    t.equal(member.received().toString(), 'answer');
    matches(t, made.rejections, [{ reason: 'peer_streams_limit', peer: { address: MEMBER } }]);
  },
);

t.test('unknown peers that use up the inbound limits do not keep the app from dialling', async (t) => {
  let direction: Direction = 'inbound';
  const { fence } = await fenceTo(t, makeContext({ stage: 'enforce' }), startRecorder(), {
    direction: () => direction,
    limits: { streams: 2, streamsPerPeer: 2 },
  });
  const held = [await dial(fence.port), await dial(fence.port)];
  await until('two inbound', () => fence.streams.counts().inbound === 2);
  direction = 'outbound';
  const own = [await dial(fence.port), await dial(fence.port)];
  await until('two outbound', () => fence.streams.counts().outbound === 2);
  t.equal(await (await dial(fence.port)).ended(), 'reset', 'outbound has its own limit');
  t.strictSame(fence.streams.counts(), { inbound: 2, outbound: 2 });
  for (const { socket } of [...held, ...own]) socket.destroy();
});

t.test('an exchange that falls silent is reset on both sides; one that drips is not', async (t) => {
  for (const stage of ['observe', 'enforce'] as const) {
    const made = makeContext({ stage });
    const timers = handTimers();
    const { target, fence } = await fenceTo(t, made, startRecorder(), { timers });
    const dialler = await dial(fence.port);
    dialler.socket.write(marked('own', MESSAGE));
    await until('the start at the app', () => target.connections[0]?.received().includes(MESSAGE) === true);
    const app = target.connections[0] as Recorded;
    for (let i = 0; i < 5; i++) {
      timers.pass(LIMITS.idleTimeoutMs - 1);
      const [from, to] = i % 2 === 0 ? [dialler, app] : [app, dialler];
      const before = to.received().length;
      from.socket.write('.');
      await until('a drop of it', () => to.received().length > before);
    }
    t.strictSame([dialler.ending(), app.ending()], ['open', 'open']);
    timers.pass(LIMITS.idleTimeoutMs);
    t.equal(await dialler.ended(), 'reset');
    t.equal(await app.ended(), 'reset');
    t.strictSame(rejected(made.reading()), { 'inbound native stream idle_timeout': 1 });
    matches(t, made.rejections, [{ reason: 'idle_timeout', labelState: 'own' }]);
  }
});

t.test('a dskit packet of more than 10 MiB is reset and never ends with a FIN', async (t) => {
  for (const [mark, shield] of [
    ['own', true],
    ['none', true],
    ['own', false],
    ['none', false],
  ] as const) {
    const made = makeContext({ stage: 'accept', shield });
    const { target, fence } = await fenceTo(t, made, startRecorder());
    const dialler = await dial(fence.port);
    const sent = framed('dskit-packet', marked(mark, Buffer.concat([MESSAGE, Buffer.alloc(10 * 1024 * 1024)])));
    dialler.socket.end(sent);
    t.equal(await dialler.ended(), 'reset');
    t.equal(target.connections.length, shield ? 0 : 1, 'what is held never reaches the app');
    if (!shield) t.equal(await target.connections[0]?.ended(), 'reset');
    t.strictSame(rejected(made.reading()), { 'inbound dskit packet dskit_oversize': 1 });
  }
});

t.test('how a rejected stream is told so', async (t) => {
  const sent = marked('foreign', Buffer.concat([MESSAGE, Buffer.alloc(3 * 1024 * 1024, 'x')]));
  for (const rejectStreams of ['explain', 'reset', 'silent'] as const) {
    const timers = handTimers();
    const { fence } = await fenceTo(t, makeContext({ stage: 'enforce' }), startRecorder(), { rejectStreams, timers });
    const dialler = await dial(fence.port);
    dialler.socket.write(sent);
    if (rejectStreams !== 'reset') {
      await until('the dialler to have written all of its state', () => fence.taken() === sent.length);
      t.equal(fence.streams.counts().inbound, 1, 'it is closed by the dialler, or in time');
      timers.pass(LIMITS.rejectDrainMs);
    }
    t.equal(await dialler.ended(), rejectStreams === 'reset' ? 'reset' : 'fin', rejectStreams);
    await fence.idle();
    const answer = dialler.received().toString('latin1');
    if (rejectStreams === 'explain') {
      matches(t, answer, /^\r\x81\xa5Error\xda..ringfence: label "other\.traces" is not accepted here$/s);
      lacks(t, answer, /prod/, 'ours is not named');
    } else t.equal(answer, '');
  }
});

t.test('the explanation escapes and bounds the label, and names what is missing', async (t) => {
  const { fence } = await fenceTo(t, makeContext({ stage: 'enforce' }), startRecorder());
  const evil = Buffer.concat([Buffer.from([244, 255]), Buffer.alloc(255, '\n"\\\x1b'), MESSAGE]);
  const cases: [Buffer, RegExp][] = [
    [evil, /label "(\\x0a\\x22\\x5c\\x1b){8}…"/],
    [MESSAGE, /streams without a label are not accepted here/],
    [marked('label_double', MESSAGE), /malformed \(label_double\)/],
    [framed('dskit-stream', marked('foreign', MESSAGE)), /label "other\.traces" is not accepted/],
  ];
  for (const [sent, pattern] of cases) {
    const dialler = await dial(fence.port);
    await sendAll(dialler, [sent]);
    t.equal(await dialler.ended(), 'fin');
    matches(t, dialler.received().toString('utf8'), pattern);
  }
  const encrypted = await dial(fence.port);
  encrypted.socket.write(marked('foreign', Buffer.from([10, 0, 0, 0, 9, 1])));
  t.equal(await encrypted.ended(), 'reset', 'an encrypted stream is reset');
});

t.test('the app that dials an unknown peer is told so', async (t) => {
  const made = makeContext({ stage: 'label' }, [{ address: '10.0.0.0', prefix: 8, family: 'ipv4' }]);
  const { fence } = await fenceTo(t, made, startRecorder(), { direction: 'outbound' });
  const app = await dial(fence.port);
  await sendAll(app, [MESSAGE]);
  await app.ended();
  matches(t, app.received().toString('latin1'), /the peer that was dialled is not admitted/);
  t.equal(fence.dials(), 0);
});

t.test('draining a rejected stream is bounded in bytes and in time', async (t) => {
  const timers = handTimers();
  const { fence } = await fenceTo(t, makeContext({ stage: 'enforce' }), startRecorder(), {
    timers,
    limits: { rejectDrainBytes: 1024 * 1024 },
  });
  const endless = await dial(fence.port);
  endless.socket.write(marked('foreign', Buffer.alloc(32 * 1024 * 1024)));
  await until('the flood to be cut', () => endless.socket.destroyed);
  await fence.idle();
  const lazy = await dial(fence.port);
  lazy.socket.write(marked('foreign', MESSAGE));
  t.equal(await lazy.ended(), 'fin');
  timers.pass(LIMITS.rejectDrainMs - 1);
  t.equal(fence.streams.counts().inbound, 1, 'it may still write');
  timers.pass(1);
  await fence.idle();
  lazy.socket.destroy();
});

t.test('the app down, then up: reset, counted, and one fault for each change', async (t) => {
  const made = makeContext({ stage: 'enforce' });
  const port = await freePort();
  const fence = await startFence(made, port);
  t.equal(fence.streams.appUp(), undefined);
  for (let i = 0; i < 3; i++) {
    const dialler = await dial(fence.port);
    dialler.socket.write(marked('own', MESSAGE));
    t.equal(await dialler.ended(), 'reset');
  }
  t.equal(fence.streams.appUp(), false);
  t.strictSame(dropped(made.reading()), { app_unreachable: 3 });
  t.strictSame(
    made.faults.map(({ code }) => code),
    ['app_unreachable'],
  );
  const app = createServer((socket) => socket.on('end', () => socket.end()).resume()).listen(port, '127.0.0.1');
  await new Promise((resolve) => app.on('listening', resolve));
  const dialler = await dial(fence.port);
  await sendAll(dialler, [marked('own', MESSAGE)]);
  t.equal(await dialler.ended(), 'fin');
  t.equal(fence.streams.appUp(), true);
  t.strictSame(
    made.faults.map(({ code }) => code),
    ['app_unreachable', 'app_reachable'],
  );
  app.close();
  await fence.close();
});

t.test('a peer that takes no connection is no fault of ours', async (t) => {
  const made = makeContext({ stage: 'label' });
  const fence = await startFence(made, await freePort(), { direction: 'outbound' });
  const app = await dial(fence.port);
  app.socket.write(MESSAGE);
  t.equal(await app.ended(), 'reset');
  t.strictSame(dropped(made.reading()), { peer_unreachable: 1 });
  t.strictSame(made.faults, []);
  t.equal(fence.streams.appUp(), undefined);
  await fence.close();
});

t.test('stop resets what is open and says how many', async (t) => {
  const { target, fence } = await fenceTo(t, makeContext({ stage: 'enforce' }), startRecorder());
  const flowing = await dial(fence.port);
  flowing.socket.write(marked('own', MESSAGE));
  const half = connect({ port: fence.port, host: '127.0.0.1' });
  half.on('error', () => undefined);
  half.write(Buffer.from([244]));
  await until('both', () => fence.streams.counts().inbound === 2 && target.connections.length === 1);
  t.equal(fence.streams.stop(), 2);
  t.equal(await flowing.ended(), 'reset');
  t.equal(await target.connections[0]?.ended(), 'reset');
  await until('none', () => fence.streams.counts().inbound === 0);
  t.equal(fence.streams.stop(), 0);
});

t.test('a stage that tightens under an observed stream cuts it when its header says so', async (t) => {
  const made = makeContext({ stage: 'observe' });
  const { target, fence } = await fenceTo(t, made, startRecorder());
  const dialler = await dial(fence.port);
  await until('the dial', () => target.connections.length === 1);
  made.setStage('enforce');
  dialler.socket.write(marked('foreign', MESSAGE));
  t.equal(await dialler.ended(), 'reset');
  t.equal(target.connections[0]?.received().length, 0);
  t.strictSame(rejected(made.reading()), { 'inbound native stream label_foreign': 1 });
  t.ok(
    made.reading().bytes.every(({ value }) => value === 0),
    'bytes of a rejected frame are none of a passing one',
  );
});

t.test('observe counts every byte, also of a header that never ends', async (t) => {
  for (const how of ['fin', 'reset', 'silence'] as const) {
    const made = makeContext({ stage: 'observe' });
    const timers = handTimers();
    const { target, fence } = await fenceTo(t, made, startRecorder(), { timers });
    const dialler = await dial(fence.port);
    dialler.socket.write(Buffer.from([244, 5, 97]));
    await until('the bytes at the app', () => target.connections[0]?.received().length === 3);
    if (how === 'fin') dialler.socket.end();
    if (how === 'reset') dialler.socket.resetAndDestroy();
    if (how === 'silence') timers.pass(LIMITS.idleTimeoutMs);
    await until('the end at the app', () => target.connections[0]?.ending() !== 'open');
    target.connections[0]?.socket.destroy();
    await until('the stream to end', () => fence.streams.counts().inbound === 0);
    t.strictSame(frames(made.reading()), { 'inbound native stream malformed pass': 1 }, how);
    t.equal(
      made.reading().bytes.reduce((sum, { value }) => sum + value, 0),
      3,
      `${how}: its bytes`,
    );
    t.strictSame(rejected(made.reading()), how === 'silence' ? { 'inbound native stream idle_timeout': 1 } : {}, how);
    dialler.socket.destroy();
  }
});

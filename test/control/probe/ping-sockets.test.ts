/** How pings use their sockets, and what they conclude from a socket's failures. The sockets are mocks. */
import { EventEmitter } from 'node:events';
import { setImmediate } from 'node:timers/promises';
import t from 'tap';
import { LISTEN_MS, PACKET_WAIT_MS } from '../../../src/control/probe/packet-pings.ts';
import type { PingRound, ProbeTarget } from '../../../src/control/probe/prober.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import { encodeCompound } from '../../../src/core/protocol/packet.ts';
import { notePacketOfApp } from '../../../src/proxy/app.ts';
import type { Network } from '../../../src/proxy/network.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { ack, answered, LISTEN, pingerOf, pingIn, SILENT, UNABLE } from './ping-kit.ts';

const V4 = { name: 'm', address: '10.0.0.2', port: 7946 };
const V6 = { ...V4, address: 'fd00::2' };
const SUSPECT = encodeMessage({ type: 'suspect', Incarnation: 1, Node: 'a', From: 'b' });
const ABSENT = { ...SILENT, because: 'absent' };

class MockSocket extends EventEmitter {
  readonly from: string | undefined;
  readonly sent: Uint8Array[] = [];
  readonly closings: string[] = [];

  constructor(from: string | undefined) {
    super();
    this.from = from;
  }

  send = (bytes: Uint8Array) => void this.sent.push(bytes);
  write = this.send;
  close = () => void this.closings.push('closed');
  destroy = () => void this.closings.push('reset');
  destroySoon = this.close;
  ack = (i = 0) => ack(pingIn(this.sent[i] as Uint8Array).SeqNo);
}

function startRound(listenAddress = '10.0.0.1') {
  const clock = createFakeClock();
  const sockets: MockSocket[] = [];
  const open = (_to: unknown, from?: string) => sockets[sockets.push(new MockSocket(from)) - 1];
  const network = { datagrams: open, connect: open } as unknown as Network;
  const mode = { ...LISTEN, listen: { address: listenAddress, port: 7946 } };
  const relayed: ProbeTarget[] = [];
  const onBroadcasts = (member: ProbeTarget) => relayed.push(member);
  const { context, pinger } = pingerOf({ clock, network, mode, onBroadcasts });
  // A ping without a name is sent only once the app has shown that it does not encrypt.
  notePacketOfApp(context, ack(1));
  const round = pinger.round() as PingRound & { packet: PingRound['stream'] };
  const pass = async (ms: number) => {
    await clock.pass(ms);
    await setImmediate();
  };
  return { pinger, round, sockets, relayed, clock, pass, socket: (i: number) => sockets[i] as MockSocket };
}

t.test('a listen fence pings from its own address, unless that is a wildcard or of another IP family', async (t) => {
  for (const [listen, v4, v6] of [
    ['10.0.0.1', '10.0.0.1', undefined],
    ['fd00::1', undefined, 'fd00::1'],
    ['0.0.0.0', undefined, undefined],
    ['::', undefined, undefined],
  ] as const) {
    const { round, sockets } = startRound(listen);
    for (const ping of [round.packet, round.stream]) for (const target of [V4, V6]) void ping(target);
    t.strictSame(
      sockets.map(({ from }) => from),
      [v4, v6, v4, v6],
      listen,
    );
  }
});

t.test('a failed UDP socket ends only its own pings, and the next ping opens another', async (t) => {
  const { pinger, round, sockets, socket, clock } = startRound();
  const pings = [round.packet(V4), round.packet(V6)];
  for (const _ of [1, 2]) socket(0).emit('error', new Error('ENOBUFS'));
  socket(1).emit('message', socket(1).ack(), V6);
  pings.push(round.packet(V4));
  socket(2).emit('message', socket(2).ack(), V4);
  t.strictSame(await Promise.all(pings), [UNABLE, answered('none'), answered('none')]);
  pinger.stop();
  pinger.stop();
  t.strictSame([sockets.map(({ closings }) => closings), clock.planned()], [[['closed'], ['closed'], ['closed']], 0]);
});

t.test('two pings to one member each get their own response', async (t) => {
  const { round, socket, pass } = startRound();
  const pings = [round.packet(V4), round.packet(V4), round.packet(V4)];
  for (const i of [2, 0]) socket(0).emit('message', socket(0).ack(i), V4);
  await pass(PACKET_WAIT_MS);
  t.strictSame(await Promise.all(pings), [answered('none'), SILENT, answered('none')]);
});

t.test('a flood of other datagrams from the member is not searched for the response', async (t) => {
  const { round, socket, pass } = startRound();
  const ping = round.packet(V4);
  for (let i = 0; i < 8; i++) socket(0).emit('message', ack(0), V4);
  socket(0).emit('message', socket(0).ack(), V4);
  await pass(PACKET_WAIT_MS);
  t.strictSame(await ping, SILENT);
});

t.test('a response is relayed unless it is a bare ack', async (t) => {
  const withBroadcast = (bare: Uint8Array) => encodeCompound([bare, SUSPECT]);
  const encrypted = () => Buffer.alloc(60, 1);
  for (const [responseOf, expected, count] of [
    [withBroadcast, answered('none'), 1],
    [encrypted, SILENT, 1],
    [(bare: Uint8Array) => bare, answered('none'), 0],
  ] as const) {
    const { round, socket, relayed, pass } = startRound();
    const ping = round.packet(V4);
    socket(0).emit('message', responseOf(socket(0).ack()), V4);
    await pass(PACKET_WAIT_MS);
    t.strictSame([await ping, relayed.length], [expected, count]);
  }
});

t.test('broadcasts that arrive after the ping has ended are relayed', async (t) => {
  for (const isAckSent of [true, false]) {
    const { round, socket, relayed, pass } = startRound();
    const other = { ...V4, address: '10.0.0.3' };
    void round.packet(V4);
    if (isAckSent) socket(0).emit('message', socket(0).ack(), V4);
    await pass(LISTEN_MS);
    socket(0).emit('message', SUSPECT, other);
    void round.packet(other);
    socket(0).emit('message', SUSPECT, V4);
    t.strictSame(relayed, [V4], 'from the pinged member only');
    await pass(1);
    void round.packet(other);
    socket(0).emit('message', SUSPECT, V4);
    t.equal(relayed.length, 1, 'until it is forgotten');
  }
});

t.test('a late response to a ping without a name is not attributed to a named member', async (t) => {
  const { round, socket, relayed } = startRound();
  const unnamed = { ...V4, name: undefined };
  for (const target of [unnamed, V4]) void round.packet(target);
  socket(0).emit('message', SUSPECT, V4);
  t.strictSame(relayed, [unnamed]);
});

t.test('a connection is closed gracefully only after a response, and leaves no timer', async (t) => {
  for (const [event, expected, closing] of [
    ['data', answered(undefined), 'closed'],
    ['close', SILENT, 'reset'],
  ] as const) {
    const { round, socket, clock } = startRound();
    const ping = round.stream(V4, 1_000, 5_000);
    socket(0).emit('connect');
    socket(0).emit(event, socket(0).ack());
    socket(0).emit('end');
    t.strictSame([await ping, socket(0).closings, clock.planned()], [expected, [closing], 0]);
  }
});

t.test('a slow member gets more time only if it has accepted the connection', async (t) => {
  for (const [isAccepted, slowMs, expected, connections] of [
    [true, 5_000, answered(undefined), 1],
    [true, 0, { ...SILENT, because: 'timeout' }, 1],
    [false, 0, ABSENT, 1],
    [false, 5_000, ABSENT, 2],
  ] as const) {
    const { round, sockets, socket, pass } = startRound();
    const ping = round.stream(V4, 1_000, slowMs);
    if (isAccepted) socket(0).emit('connect');
    for (let passedMs = 0; passedMs < 3_000; passedMs += 200) await pass(200);
    if (isAccepted) socket(0).emit('data', socket(0).ack());
    t.strictSame([await ping, sockets.length], [expected, connections], `accepted: ${isAccepted}, ${slowMs} ms`);
  }
});

import { createSocket } from 'node:dgram';
import { Socket } from 'node:net';
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { PACKET_WAIT_MS } from '../../../src/control/probe/packet-pings.ts';
import { type PingerOptions, pingAs } from '../../../src/control/probe/ping.ts';
import { responseTimeout } from '../../../src/control/probe/ping-results.ts';
import { COUNTER_BYTES, createCounters, frameCells } from '../../../src/core/policy/counters.ts';
import { decide } from '../../../src/core/policy/decide.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { compressMessage } from '../../../src/core/protocol/codec/compression.ts';
import {
  createKeyring,
  openSealedPacket,
  openSealedStream,
  sealPacket,
  sealStream,
} from '../../../src/core/protocol/encryption.ts';
import { encodeLabelHeader } from '../../../src/core/protocol/label.ts';
import { encodeErrorFrame, encodeMessage, isFencePing } from '../../../src/core/protocol/messages.ts';
import { addCrc, encodeCompound } from '../../../src/core/protocol/packet.ts';
import type { Transport } from '../../../src/core/protocol/stream-header.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { noteStreamOfApp } from '../../../src/proxy/app.ts';
import { OWN_NETWORK } from '../../../src/proxy/network.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { addPacketLabel } from '../../core/protocol/wire-kit.ts';
import { matches } from '../../matches.ts';
import { FOREIGN, makeContext, OWN } from '../../proxy/harness.ts';
import {
  ack,
  answered,
  LABEL_MODES,
  LISTEN,
  member,
  OWN_HEADER,
  pingerOf,
  pingIn,
  roundOf,
  SILENT,
  TRANSPARENT,
  target,
  tcp,
  UNABLE,
  udp,
} from './ping-kit.ts';

const NONE = new Uint8Array(0);

t.test('a transparent fence', async (t) => {
  const port = await member(t, ({ SeqNo }) => [addPacketLabel(ack(SeqNo), OWN_HEADER)]);
  const other = await member(t, ({ SeqNo }) => [addPacketLabel(ack(SeqNo), OWN_HEADER)]);
  const { packet, context } = roundOf(t, { mode: TRANSPARENT(port) });
  t.strictSame(await packet(target(port)), answered(undefined), 'its own worker may have taken the label off');
  t.strictSame(await packet(target(other)), answered('own'), 'but not from another port');
  const home = parseAddress('127.0.0.1') as Uint8Array;
  t.equal(context.peers.expectsAnswer(home, port, context.now()), true, 'the worker knows that something was sent');
  t.equal(context.peers.expectsAnswer(home, other, context.now()), false, 'where it sees no answer it need not');
});

t.test('encrypted gossip', async (t) => {
  const twoKeys = () => createKeyring([Buffer.alloc(16, 1), Buffer.alloc(32, 2)]);
  const keyed = (keyring = twoKeys()) => {
    const { context } = makeContext();
    return { ...context, payload: { ...context.payload, keyring: () => keyring } };
  };
  const forms: Readonly<Record<string, readonly [Partial<PingerOptions>, Uint8Array]>> = {
    'an app that predates labels': [{}, NONE],
    'the same, sealed anew': [
      { config: { mode: LISTEN, labelModes: LABEL_MODES, encryption: { keyFiles: [], reseal: true } } },
      OWN,
    ],
    'an app with a label': [
      {
        config: {
          mode: LISTEN,
          labelModes: { ...LABEL_MODES, sends: 'own' },
          encryption: { keyFiles: [], reseal: false },
        },
      },
      OWN,
    ],
  };
  for (const [name, [more, aad]] of Object.entries(forms)) {
    const keyring = twoKeys();
    const opened: unknown[] = [];
    let lastBytes = 0;
    const body = (frame: Uint8Array) => frame.subarray(OWN_HEADER.length);
    const port = await udp(t, (frame, { port, address }, socket) => {
      const probe = openSealedPacket(keyring, body(frame), aad);
      if (!probe.ok) return;
      lastBytes = frame.length;
      opened.push([probe.value.form, probe.value.key]);
      const sealed = sealPacket(keyring, ack(pingIn(probe.value.plain).SeqNo), OWN, 0, 1);
      socket.send(addPacketLabel(sealed, OWN_HEADER), port, address);
    });
    const at = await tcp(t, (frame, socket) => {
      const probe = openSealedStream(keyring, body(frame), aad);
      if (!probe.ok) return;
      opened.push([probe.value.form, probe.value.key]);
      socket.end(sealStream(keyring, ack(pingIn(probe.value.plain).SeqNo), NONE, 1, 0));
    });
    const { packet, stream } = roundOf(t, { ...more, context: keyed(keyring) });
    const form = aad === OWN ? 'label' : 'empty';
    t.strictSame(await packet(target(port)), answered('own'), `${name}: by datagram`);
    t.strictSame(opened, [[form, 0]], 'sealed as what leaves the fence is, under the first key of the files');
    t.strictSame(await stream(target(at)), answered(undefined), `${name}: on a connection`);
    t.strictSame(opened[1], [form, 1], 'from then on under the key that a member sealed its answer with');
    await packet(target(port));
    t.strictSame(opened[2], [form, 0], 'the last one that did');
    t.strictSame(await packet({ ...target(port), paddedBytes: 1_454 }), answered('own'), 'padded inside the seal');
    t.equal(lastBytes, 1_454);
  }
  const bare = twoKeys();
  const old = await tcp(t, (frame, socket) => {
    const probe = openSealedStream(bare, frame, NONE);
    if (probe.ok) socket.end(sealStream(bare, ack(pingIn(probe.value.plain).SeqNo), NONE, 1, 0));
  });
  const resealing = { mode: LISTEN, labelModes: LABEL_MODES, encryption: { keyFiles: [], reseal: true } };
  const unlabelled = pingerOf({ config: resealing, context: keyed(bare) }).pinger.round('none');
  t.strictSame(await unlabelled?.stream(target(old)), answered(undefined), 'a bare member that predates labels');
  const plain = await member(t, ({ SeqNo }) => [ack(SeqNo)]);
  const inPlain = keyed();
  noteStreamOfApp(inPlain, Uint8Array.of(6));
  t.strictSame(
    await roundOf(t, { context: inPlain }).packet(target(plain)),
    answered('none'),
    'keys that the app does not use yet are not used',
  );
});

t.test('who cannot be asked', async (t) => {
  const { context, pinger } = pingerOf();
  const port = await member(t, ({ SeqNo }) => [ack(SeqNo)]);
  const unnamed = target(port, undefined);
  t.teardown(() => pinger.stop());
  const ask = () => pinger.round()?.packet?.({ ...unnamed, name: undefined });
  t.strictSame(await ask(), UNABLE, 'nobody without a name, while gossip may be encrypted');
  noteStreamOfApp(context, Uint8Array.of(6));
  t.strictSame(await ask(), answered('none'), 'the app writes plain frames');
  noteStreamOfApp(context, Uint8Array.of(10));
  t.equal(pinger.round(), undefined, 'encrypted, and no keys');
});

t.test('what the ring speaks, where the configuration leaves it open', async (t) => {
  const buffer = new ArrayBuffer(COUNTER_BYTES);
  const counters = createCounters(buffer);
  const { context } = makeContext({ stage: 'accept' });
  let nowMs = 0;
  const clock = { ...SYSTEM_CLOCK, now: () => nowMs };
  const { pinger } = pingerOf({ clock, context, streams: { transport: 'auto' }, counterBuffers: () => [buffer] });
  const spoken = () => {
    nowMs += 10_001;
    const round = pinger.round();
    return round === undefined ? undefined : round.packet === undefined ? 'dskit' : 'native';
  };
  const see = (transport: Transport, state: 'own' | 'foreign', times: number) => {
    const where = { direction: 'inbound', transport, kind: 'stream' } as const;
    const view = { admitted: true, proven: false, foreign: false };
    for (let i = 0; i < times; i++)
      counters.counted(frameCells(where, state, decide({ ...where, state }, view, context.snapshot())), 0);
  };
  t.equal(spoken(), undefined, 'nothing was seen');
  see('dskit', 'foreign', 9);
  see('tls', 'own', 9);
  t.equal(spoken(), undefined, 'what was rejected says nothing, nor what is inside TLS');
  see('native', 'own', 2);
  t.equal(spoken(), 'native');
  see('dskit', 'own', 3);
  t.equal(spoken(), 'dskit');
});

// Pings by datagram: what counts as an answer, and what does not. Real members: test/interop.

t.test('what is sent', async (t) => {
  const frames: Buffer[] = [];
  const port = await udp(t, (frame, from, socket) => {
    frames.push(frame);
    t.equal(from.address, '127.0.0.1');
    socket.send(ack(pingIn(frame).SeqNo), from.port, from.address);
  });
  const { packet } = roundOf(t);
  await packet(target(port));
  await packet(target(port));
  const [first, second] = frames as [Buffer, Buffer];
  t.strictSame([...first.subarray(0, OWN_HEADER.length)], [...OWN_HEADER]);
  t.ok(isFencePing(first.subarray(OWN_HEADER.length)));
  matches(t, pingIn(first), { Node: 'm', SourcePort: 0, SourceNode: '' });
  t.not(pingIn(first).SeqNo, pingIn(second).SeqNo, 'each has a number of its own');
});

t.test('what is an answer by datagram', { jobs: 8 }, async (t) => {
  const answers: Readonly<Record<string, [(seqNo: number) => Uint8Array[], object]>> = {
    'with the label': [(seqNo) => [addPacketLabel(ack(seqNo), OWN_HEADER)], answered('own')],
    without: [(seqNo) => [ack(seqNo)], answered('none')],
    'with a checksum': [(seqNo) => [addPacketLabel(addCrc(ack(seqNo)), OWN_HEADER)], answered('own')],
    packed: [(seqNo) => [compressMessage(ack(seqNo), 0)], answered('none')],
    'among gossip': [(seqNo) => [encodeCompound([Buffer.from([8, 1]), ack(seqNo)])], answered('none')],
    'after nonsense': [(seqNo) => [Buffer.from('f4'), Buffer.alloc(0), Buffer.from([7]), ack(seqNo)], answered('none')],
    'under another label': [(seqNo) => [addPacketLabel(ack(seqNo), encodeLabelHeader(FOREIGN))], SILENT],
    'with another number': [(seqNo) => [ack((seqNo + 1) % 2 ** 32)], SILENT],
    'not an ack': [(SeqNo) => [encodeMessage({ type: 'nackResp', SeqNo })], SILENT],
    'with a wrong checksum': [(seqNo) => [addCrc(ack(seqNo)).fill(0, 1, 5)], SILENT],
    'after too much': [(seqNo) => [...Array.from({ length: 8 }, () => Buffer.from([8])), ack(seqNo)], SILENT],
    nothing: [() => [], SILENT],
  };
  for (const [name, [made, expected]] of Object.entries(answers)) {
    void t.test(name, async (t) => {
      const port = await member(t, ({ SeqNo }) => made(SeqNo));
      const round = expected === SILENT ? roundOf(t, { clock: SYSTEM_CLOCK }) : roundOf(t);
      t.strictSame(await round.packet(target(port)), expected);
    });
  }
});

t.test("an answer counts after the fence has given it the app's label", async (t) => {
  const port = await member(t, ({ SeqNo }) => [addPacketLabel(ack(SeqNo), encodeLabelHeader(FOREIGN))]);
  const { context } = makeContext({ appLabel: FOREIGN });
  t.strictSame(await roundOf(t, { context }).packet(target(port)), answered('own'));
});

t.test('an answer from elsewhere is none', async (t) => {
  const other = createSocket('udp4');
  t.teardown(() => other.close());
  const port = await udp(t, (frame, from) => other.send(ack(pingIn(frame).SeqNo), from.port, from.address));
  t.strictSame(await roundOf(t, { clock: SYSTEM_CLOCK }).packet(target(port)), SILENT, 'another port');
});

t.test('an answer that comes too late is none, also in the next round', async (t) => {
  const late: (() => void)[] = [];
  const port = await udp(t, (frame, from, socket) => {
    late.push(() => socket.send(ack(pingIn(frame).SeqNo), from.port, from.address));
  });
  const first = roundOf(t, { clock: SYSTEM_CLOCK });
  t.strictSame(await first.packet(target(port)), SILENT);
  const again = first.packet(target(port));
  late[0]?.();
  t.strictSame(await again, SILENT, 'the answer to an earlier ping');
});

t.test('every round pings from the same port', async (t) => {
  const ports: number[] = [];
  const port = await udp(t, (frame, from, socket) => {
    ports.push(from.port);
    socket.send(ack(pingIn(frame).SeqNo), from.port, from.address);
  });
  const { pinger } = pingerOf();
  t.teardown(() => pinger.stop());
  for (const _ of [1, 2]) t.strictSame(await pinger.round()?.packet?.(target(port)), answered('none'));
  t.equal(ports[1], ports[0]);
});

t.test('what we cannot ask', async (t) => {
  const { packet, stream, stop } = roundOf(t);
  t.strictSame(await packet(target(0)), UNABLE, 'a port that is none');
  t.strictSame(await stream(target(0)), UNABLE);
  t.strictSame(
    await packet({ ...target(9), address: '255.255.255.255' }),
    UNABLE,
    'an address that we may not send to',
  );
  t.strictSame(await packet(target(9, 'n'.repeat(70_000))), UNABLE, 'a name that no datagram holds');
  const port = await udp(t, () => undefined);
  const pending = packet(target(port));
  stop();
  t.strictSame(await pending, UNABLE, 'a ping that was pending when the fence stopped');
  t.strictSame(await packet(target(port)), UNABLE, 'a later ping');
  const elsewhere = roundOf(t, {
    mode: { ...LISTEN, listen: { address: '192.0.2.1', port: 7946 } } as FenceConfig['mode'],
  });
  t.strictSame(await elsewhere.packet(target(port)), UNABLE, 'an address of ours that we do not have');
  t.strictSame(await elsewhere.packet(target(port)), UNABLE);
  t.strictSame(await elsewhere.stream(target(port)), UNABLE);
});

t.test('a process that was given no time takes nobody for silent', async (t) => {
  const port = await member(t, ({ SeqNo }) => [ack(SeqNo)]);
  const { packet } = roundOf(t, { clock: SYSTEM_CLOCK });
  await packet(target(port));
  const pending = packet(target(port));
  const endMs = performance.now() + PACKET_WAIT_MS + 500;
  while (performance.now() < endMs);
  t.strictSame(await pending, answered('none'), 'the answer comes after the time that it was given');
});

const SEALED = { ...SILENT, because: 'sealed' };

t.test('what is an answer on a connection', { jobs: 8 }, async (t) => {
  const bytewise = (bytes: Uint8Array, socket: Socket) => {
    let at = 0;
    const timer = setInterval(() => {
      if (at < bytes.length && !socket.destroyed) socket.setNoDelay(true).write(bytes.subarray(at, ++at));
      else clearInterval(timer);
    }, 2);
  };
  const answers: Readonly<Record<string, [(seqNo: number, socket: Socket) => void, object]>> = {
    'at once': [(seqNo, socket) => socket.end(ack(seqNo)), answered(undefined)],
    'byte by byte': [(seqNo, socket) => bytewise(ack(seqNo), socket), answered(undefined)],
    'packed, byte by byte': [(seqNo, socket) => bytewise(compressMessage(ack(seqNo), 0), socket), answered(undefined)],
    'another number': [(seqNo, socket) => socket.write(ack((seqNo + 1) % 2 ** 32)), SILENT],
    'an error frame': [(_seqNo, socket) => socket.write(encodeErrorFrame('no')), SILENT],
    'a label in front': [(seqNo, socket) => socket.write(addPacketLabel(ack(seqNo), OWN_HEADER)), SILENT],
    'sealed, and we have no key': [(_seqNo, socket) => socket.write(Buffer.from([10, 0, 0, 0, 40])), SEALED],
    'cut off': [(seqNo, socket) => socket.end(ack(seqNo).subarray(0, 5)), SILENT],
    'an end': [(_seqNo, socket) => socket.end(), SILENT],
    'a reset': [(_seqNo, socket) => socket.resetAndDestroy(), SILENT],
    'without end': [
      (_seqNo, socket) => socket.write(Buffer.concat([Buffer.from('0281da', 'hex'), Buffer.alloc(9_000, 0xff)])),
      SILENT,
    ],
    nothing: [() => undefined, { ...SILENT, because: 'timeout' }],
  };
  for (const [name, [made, expected]] of Object.entries(answers)) {
    void t.test(name, async (t) => {
      const port = await tcp(t, (frame, socket) => made(pingIn(frame).SeqNo, socket));
      // Whoever says something is known without the end of the wait.
      const round = name === 'nothing' ? roundOf(t, { clock: SYSTEM_CLOCK }) : roundOf(t);
      t.strictSame(await round.stream(target(port)), expected);
    });
  }
});

t.test('a member whose first two connections get no handshake is not taken for absent', async (t) => {
  const port = await tcp(t, (frame, socket) => socket.end(ack(pingIn(frame).SeqNo)));
  let dials = 0;
  const connect: typeof OWN_NETWORK.connect = (to) => (++dials <= 2 ? new Socket() : OWN_NETWORK.connect(to));
  const round = roundOf(t, { clock: SYSTEM_CLOCK, network: { ...OWN_NETWORK, connect } });
  t.strictSame(await round.stream(target(port), 10_000, 1_000), answered(undefined));
});

t.test('nobody listens', async (t) => {
  const port = await udp(t, () => undefined);
  t.strictSame(await roundOf(t).stream(target(port)), { ...SILENT, because: 'absent' });
});

const WAIT_MS = 1_000;

/** A wait on a clock whose timers can be made late, and what came of it. */
function stand() {
  const clock = createFakeClock();
  const skew = { ms: 0 };
  const over: boolean[] = [];
  const cancel = responseTimeout({ ...clock, now: () => clock.now() + skew.ms }, WAIT_MS, (heard) => over.push(heard));
  return { clock, skew, over, cancel };
}

const loopTurn = () => new Promise((resolve) => setImmediate(resolve));

t.test('a wait that ends in time', async (t) => {
  const { clock, over } = stand();
  await clock.pass(WAIT_MS - 1);
  await loopTurn();
  t.strictSame(over, []);
  await clock.pass(1);
  t.strictSame(over, [], 'what has arrived is read first');
  await loopTurn();
  t.strictSame(over, [true]);
  t.equal(clock.planned(), 0);
});

t.test('an answer meanwhile, also in the last moment', async (t) => {
  const early = stand();
  early.cancel();
  t.equal(early.clock.planned(), 0);
  const late = stand();
  await late.clock.pass(WAIT_MS);
  late.cancel();
  await loopTurn();
  t.strictSame([...early.over, ...late.over], []);
});

t.test('a timer that is late, or a clock that jumped, starts the wait anew', async (t) => {
  const { clock, skew, over } = stand();
  skew.ms = 3_600_000;
  await clock.pass(WAIT_MS);
  await loopTurn();
  t.strictSame(over, [], 'an hour that passed in no time is no silence');
  await clock.pass(WAIT_MS);
  await loopTurn();
  t.strictSame(over, [true], 'the wait after it is');
});

t.test(
  'a process that is late again and again says that it heard nothing, and not that nothing was said',
  async (t) => {
    const { clock, skew, over } = stand();
    for (let i = 0; i < 4; i++) {
      t.strictSame(over, []);
      skew.ms += 5_000;
      await clock.pass(WAIT_MS);
      await loopTurn();
    }
    t.strictSame(over, [false]);
    t.equal(clock.planned(), 0);
  },
);

t.test('an encrypted response counts once it is complete, and a wrong key is told apart from silence', async (t) => {
  const [keyring, otherKeys] = [createKeyring([Buffer.alloc(16, 1)]), createKeyring([Buffer.alloc(16, 2)])];
  const resultWith = (keys: typeof keyring, plainOf: (seqNo: number) => Uint8Array) => {
    const connect = (): Socket => {
      const socket = new Socket();
      socket.write = (request: Uint8Array): boolean => {
        const opened = openSealedStream(keyring, request, NONE);
        const response = sealStream(keys, plainOf(pingIn(opened.ok ? opened.value.plain : NONE).SeqNo), NONE, 1, 0);
        for (const byte of response) socket.emit('data', Buffer.of(byte));
        return true;
      };
      process.nextTick(() => socket.emit('connect'));
      return socket;
    };
    const how = { transport: 'native', labelMode: 'none', tls: undefined, localAddress: undefined } as const;
    const network = { ...OWN_NETWORK, connect };
    return pingAs(
      { ...how, clock: createFakeClock(), network, label: NONE, seal: { keyring, aad: NONE } },
      { address: '10.0.0.1', port: 7946 },
    );
  };
  t.strictSame(await resultWith(keyring, ack), answered(undefined));
  t.strictSame(await resultWith(otherKeys, ack), SEALED);
  t.strictSame(await resultWith(keyring, (seqNo) => ack(seqNo).subarray(0, 5)), SILENT);
});

/** What a packet gate reads from a packet, whom it asks about it, and what it passes to inspection. */
import t from 'tap';
import { SENDER_FRESH_MS } from '../../src/core/gossip/read-gossip.ts';
import type { Direction } from '../../src/core/policy/decide.ts';
import { parseAddress } from '../../src/core/protocol/address.ts';
import { createKeyring, sealPacket } from '../../src/core/protocol/encryption.ts';
import { encodeMessage, type Message } from '../../src/core/protocol/messages.ts';
import { encodeCompound } from '../../src/core/protocol/packet.ts';
import { CachedPeer, judge } from '../../src/proxy/judge.ts';
import { createPacketGate, passedPacket } from '../../src/proxy/packets.ts';
import {
  ASK_AGAIN_MS,
  canAsk,
  createTimedPendingFrames,
  type PendingFramesOptions,
  PendingFramesQueue,
  PRESENCE_VALID_MS,
  PROBE_WAIT_MS,
} from '../../src/proxy/pending-frames.ts';
import { addressBytes, alive, dead, ping } from '../core/gossip/frames.ts';
import { matches } from '../matches.ts';
import { marked } from './cases.ts';
import { FOREIGN, OWN, PEER } from './harness.ts';
import { GOSSIP } from './messages.ts';
import { type MockStreamsOptions, mockStreams } from './tcp/mock-streams.ts';

const bytesOf = (message: Message) => Buffer.from(encodeMessage(message));
const PING = bytesOf(ping('a'));
const BROADCAST = bytesOf(alive('a'));
const ERROR = bytesOf({ type: 'err', Error: 'no' });
const BROKEN = Buffer.of(BROADCAST[0] as number, 0xc1);
const CHECKS = { rules: { asksMembers: true } };
/** Packets lie behind each other in one buffer. */
const BEFORE = Buffer.alloc(7, 244);

function gateOf(
  direction: Direction,
  options: MockStreamsOptions = {},
  transport: 'native' | 'dskit' = 'native',
  isGossip = true,
) {
  const fence = mockStreams(options);
  const gate = createPacketGate(fence.context, direction, transport, { isGossip });
  const peer = new CachedPeer(PEER.address, PEER.port);
  /** Returns what is sent at once. */
  const send = (packet: Uint8Array, keep?: () => () => void, after: Uint8Array = BEFORE) =>
    gate.pass(Buffer.concat([BEFORE, packet, after]), BEFORE.length, packet.length, peer, fence.world.nowMs, keep)
      ? Buffer.from(passedPacket(gate))
      : undefined;
  return { ...fence, send };
}
const keep = () => () => {};

t.test("a packet's label is read from its own bytes, never from the packet behind it", async (t) => {
  const labelled = marked('own', PING);
  const { send, reasons } = gateOf('inbound');
  t.strictSame(send(labelled), PING);
  t.equal(send(labelled.subarray(0, 5), undefined, labelled.subarray(5)), undefined);
  t.equal(send(marked('label_double', PING)), undefined);
  t.strictSame(reasons(), ['label_truncated', 'label_double']);
});

t.test('inspection gets the label that a packet has carried', async (t) => {
  const { send, inspected } = gateOf('inbound');
  for (const mark of ['none', 'own', 'foreign'] as const) send(marked(mark, BROADCAST));
  matches(
    t,
    inspected,
    [new Uint8Array(0), OWN, FOREIGN].map((label) => ({ source: { label, answer: false }, chunks: [BROADCAST] })),
  );
});

t.test("a peer's user messages reach inspection only now and then, or if its label has changed", async (t) => {
  const { send, inspected, pass } = gateOf('inbound');
  const isInspected = (packet: Uint8Array) => {
    send(packet);
    return inspected.splice(0).length > 0;
  };
  t.strictSame([GOSSIP, GOSSIP, BROADCAST, marked('own', GOSSIP), marked('own', GOSSIP)].map(isInspected), [
    true,
    false,
    true,
    true,
    false,
  ]);
  pass(SENDER_FRESH_MS - 1);
  t.equal(isInspected(marked('own', GOSSIP)), false);
  pass(1);
  t.equal(isInspected(marked('own', GOSSIP)), true);
});

t.test('inspection gets nothing without room, and only rejections from a port without gossip', async (t) => {
  const sizes: number[] = [];
  const full = gateOf('inbound', { payload: { room: (_, bytes) => sizes.push(bytes) < 0 } });
  full.send(marked('own', BROADCAST));
  t.strictSame([sizes, full.inspected], [[BROADCAST.length], []]);
  const other = gateOf('inbound', {}, 'native', false);
  other.send(BROADCAST);
  other.send(marked('foreign', BROADCAST));
  matches(t, other.inspected, [{ source: { rejected: true } }]);
});

t.test("a member's address is checked for the app's broadcasts, and the result lasts a moment", async (t) => {
  const { send, asked, world, pass } = gateOf('outbound', CHECKS);
  world.canWait = false;
  const asks = (packet: Uint8Array) => {
    send(packet, keep);
    return asked.splice(0).length > 0;
  };
  t.equal(asks(bytesOf(dead('a', 1, 'b'))), false, 'an accusation cannot spread members');
  t.equal(asks(marked('foreign', BROADCAST)), false);
  t.equal(asks(BROADCAST), true);
  pass(PRESENCE_VALID_MS - 1);
  t.equal(asks(BROADCAST), false);
  pass(1);
  t.equal(asks(BROADCAST), true);
  const inbound = gateOf('inbound', CHECKS);
  t.strictSame([inbound.send(BROADCAST, keep), inbound.asked], [BROADCAST, []]);
});

t.test('a packet is urgent only if it has a probe, and the fence understands all of it', async (t) => {
  const isUrgent = (...parts: Uint8Array[]) => {
    const { send, asked } = gateOf('outbound', CHECKS);
    send(encodeCompound(parts), keep);
    return asked[0]?.isUrgent === true;
  };
  t.strictSame(
    [BROADCAST, ERROR, BROKEN].map((last) => isUrgent(PING, BROADCAST, last)),
    [true, false, false],
  );
});

t.test("an address's new owner gets only probes, and only from a packet that the fence understands", async (t) => {
  const rules = { newOwners: [PEER.address] };
  const { send, asked } = gateOf('outbound', { rules });
  t.strictSame(send(encodeCompound([PING, BROADCAST])), Buffer.from(encodeCompound([PING])));
  for (const last of [ERROR, BROKEN]) t.equal(send(encodeCompound([PING, last])), undefined);
  send(BROADCAST, keep);
  t.strictSame(asked, [{ address: PEER.address, reached: true }], 'the member may be back');
  const both = Buffer.from(encodeCompound([PING, BROADCAST]));
  t.strictSame(gateOf('inbound', { rules }).send(both), both);
});

t.test("a new owner of an address gets the fence's probe, but no other connection", async (t) => {
  const { context } = mockStreams({ rules: { newOwners: [PEER.address] } });
  const frame = {
    direction: 'outbound',
    transport: 'native',
    state: 'none',
    peer: PEER,
    label: new Uint8Array(0),
    bytes: 1,
    handshake: true,
  } as const;
  const verdictOn = (kind: 'stream' | 'packet', isProbe: boolean) =>
    judge(context, { ...frame, kind, isProbe: () => isProbe }).verdict;
  t.strictSame(
    [verdictOn('stream', true), verdictOn('stream', false), verdictOn('packet', true)],
    ['pass', 'reject', 'reject'],
  );
});

t.test("a datagram's sender may be forged, but not that of a packet over TCP", async (t) => {
  for (const [transport, reached] of [
    ['native', false],
    ['dskit', true],
  ] as const) {
    const { send, asked } = gateOf('inbound', { rules: { cidrs: [], byListing: true } }, transport);
    send(PING, keep);
    t.strictSame(asked, [{ address: PEER.address, reached }]);
  }
});

t.test('a packet that cannot be kept is judged at once, even while the fence is starting', async (t) => {
  const { send, world } = gateOf('inbound');
  world.isStarting = true;
  t.strictSame(send(PING), PING);
});

t.test('a rejected packet does not count as traffic to the peer', async (t) => {
  const { send, context, world } = gateOf('outbound');
  const wasSentTo = () => context.peers.sentTo(parseAddress(PEER.address) as Uint8Array, PEER.port, world.nowMs);
  send(marked('foreign', PING));
  t.equal(wasSentTo(), false);
  send(PING);
  t.equal(wasSentTo(), true);
});

t.test('a ping may ask for a response to its own sender, but not to a third party', async (t) => {
  const { send, reasons } = gateOf('inbound', { rules: { cidrs: [], byListing: true } });
  for (const address of [PEER.address, '127.0.0.2'])
    send(marked('own', bytesOf({ ...ping('a'), SourceAddr: addressBytes(address), SourcePort: 7946 })));
  t.strictSame(reasons(), ['shield_reflection']);
});

t.test("the app's ciphertext is encrypted again only if that is configured", async (t) => {
  const keyring = createKeyring([new Uint8Array(16)]);
  const sealed = Buffer.from(sealPacket(keyring, PING, new Uint8Array(0), 1, 0));
  const { send, reading } = gateOf('outbound', { policy: { stage: 'label' }, payload: { keyring: () => keyring } });
  t.strictSame(send(sealed), marked('own', sealed));
  t.strictSame(
    reading().sealed.filter(({ value }) => value > 0),
    [],
    'it is not even decrypted',
  );
});

function queueOptions(change: Partial<PendingFramesOptions> = {}) {
  const world = { nowMs: 1_000_000, questions: 0 };
  const options = {
    canAsk: () => true,
    starting: () => false,
    ask: () => void world.questions++,
    now: () => world.nowMs,
    waitMs: 2_000,
    bytesMax: 100,
    ...change,
  };
  return { world, options };
}
const UNKNOWN = { address: '10.0.0.1', reached: true };

t.test('a fence can ask about a peer if it has a source or pings its members', async (t) => {
  const can = (byListing: boolean, asksMembers: boolean) => canAsk({ byListing, asksMembers });
  t.strictSame([can(true, false), can(false, true), can(false, false)], [true, true, false]);
});

t.test('a look-up of a peer replaces neither a check of its address nor a question to the app', async (t) => {
  const { world, options } = queueOptions();
  const queue = new PendingFramesQueue(options);
  const appFrame = { label: OWN, transport: 'native', isFromPeer: true } as const;
  for (const peer of [UNKNOWN, { ...UNKNOWN, mayHaveLeft: true }, { ...UNKNOWN, appFrame }])
    queue.wait(peer, 0, () => {});
  t.equal(world.questions, 3);
});

t.test('a look-up that has timed out is repeated after its pause, which a late answer does not extend', async (t) => {
  for (const [peer, afterMs] of [
    [UNKNOWN, 2_000 + ASK_AGAIN_MS],
    [{ ...UNKNOWN, mayHaveLeft: true }, 10_000 + PRESENCE_VALID_MS],
  ] as const) {
    const { world, options } = queueOptions();
    const queue = new PendingFramesQueue(options);
    const waits = () => queue.wait(peer, 0, () => {});
    waits();
    world.nowMs += afterMs - 1;
    queue.answered();
    t.equal(waits(), false);
    world.nowMs += 1;
    t.equal(waits(), true);
  }
});

t.test('if frames never wait, an unanswered check blocks nothing', async (t) => {
  const queue = new PendingFramesQueue(queueOptions({ waitMs: 0 }).options);
  t.equal(
    queue.wait({ ...UNKNOWN, mayHaveLeft: true, isUrgent: true }, 0, () => {}),
    false,
  );
  t.equal(queue.isUnanswered(UNKNOWN.address), false);
});

t.test('the oldest look-up is forgotten in a flood', async (t) => {
  const { world, options } = queueOptions();
  const queue = new PendingFramesQueue(options);
  queue.wait({ ...UNKNOWN, mayHaveLeft: true }, 0, () => {});
  for (let i = 0; i < 4_096; i++) {
    if (i === 4_095) t.equal(queue.isUnanswered(UNKNOWN.address), true);
    world.nowMs += 100;
    queue.ask({ address: `fd00::${i}`, reached: true });
  }
  t.equal(queue.isUnanswered(UNKNOWN.address), false);
});

t.test('real senders do not use up the share of senders that may be forged', async (t) => {
  const queue = new PendingFramesQueue(queueOptions().options);
  queue.wait(UNKNOWN, 50, () => {});
  t.equal(
    queue.wait({ address: '10.0.0.2', reached: false }, 50, () => {}),
    true,
  );
});

t.test('one timer releases each frame at its own time, and stops with the last frame', async (t) => {
  const timers: { delayMs: number; fire(): void }[] = [];
  const { setTimeout, clearTimeout } = globalThis;
  const { world, options } = queueOptions();
  const frames = createTimedPendingFrames(options);
  const released: string[] = [];
  const fireLast = () => {
    world.nowMs += timers.at(-1)?.delayMs ?? 0;
    timers.at(-1)?.fire();
  };
  const record = (fire: () => void, delayMs: number) => timers.push({ delayMs, fire }) && { unref() {} };
  try {
    Object.assign(globalThis, { setTimeout: record, clearTimeout() {} });
    frames.wait(UNKNOWN, 101, () => released.push('too large'));
    frames.wait(UNKNOWN, 0, () => released.push('first'));
    frames.wait(UNKNOWN, 0, () => released.push('second'));
    frames.wait({ ...UNKNOWN, mayHaveLeft: true, isUrgent: true }, 0, () => released.push('ping'));
    fireLast();
    fireLast();
  } finally {
    Object.assign(globalThis, { setTimeout, clearTimeout });
  }
  t.strictSame(released, ['ping', 'first', 'second']);
  t.strictSame(
    timers.map(({ delayMs }) => delayMs),
    [2_000, PROBE_WAIT_MS, 2_000 - PROBE_WAIT_MS],
  );
});

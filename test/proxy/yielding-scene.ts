/** A fence with mock sockets, whose event loop a test turns. It quarantines one ingester of a large ring. */
import { createQuarantine, NO_QUARANTINE_RULES } from '../../src/core/gossip/merge/quarantine.ts';
import { createStreamInspection, inspectPacket, type OpenFrame } from '../../src/core/gossip/read-gossip.ts';
import { createGossipView } from '../../src/core/gossip/view.ts';
import type { Stage } from '../../src/core/policy/stage.ts';
import { COMPRESS_ALGORITHM, compressMessage } from '../../src/core/protocol/codec/compression.ts';
import * as encryption from '../../src/core/protocol/encryption.ts';
import { MESSAGE_TYPE } from '../../src/core/protocol/message-type.ts';
import { encodeMessage } from '../../src/core/protocol/messages.ts';
import { DSKIT_STREAM } from '../../src/core/protocol/stream-header.ts';
import { piecesOf } from '../../src/core/protocol/work.ts';
import { createInspectionQueue, createQueueReader, createQueueWriter } from '../../src/proxy/inspection/queue.ts';
import { createStreams } from '../../src/proxy/tcp/streams.ts';
import { dskitPacket } from '../commands/inspect/kit.ts';
import { ping } from '../core/gossip/frames.ts';
import { hashRingPair, ingesters, largePushPull } from '../core/gossip/large-state.ts';
import { otherPods, podAt } from '../core/gossip/merge/pods.ts';
import { EventLoop, PlayedSocket } from '../fuzz/played-socket.ts';
import { handTimers, makeContext, PEER, withInside } from './harness.ts';
import { LIMITS } from './limits.ts';

const NO_BYTES = new Uint8Array(0);
const READ_BYTES = 64 * 1024;
const KEYRING = encryption.createKeyring([Buffer.alloc(16, 7)]);
export const OWN_COUNT = 120;
const OWN = ingesters('tempo', 1, OWN_COUNT);
const FOREIGN = ingesters('loki', 2, 1);

export interface Shape {
  readonly carrier: 'push/pull' | 'packet';
  readonly compression: keyof typeof COMPRESS_ALGORITHM | 'none';
  readonly isEncrypted: boolean;
}

function plainOf(carrier: Shape['carrier'], members: typeof OWN): Uint8Array {
  if (carrier === 'push/pull') return largePushPull(members, 1);
  return Buffer.concat([Uint8Array.of(MESSAGE_TYPE.user), hashRingPair(members, 1)]);
}

/** Returns what is sent, and a check of what arrives. */
export function largeMessage({ carrier, compression, isEncrypted }: Shape) {
  const compress = (plain: Uint8Array) =>
    compression === 'none' ? plain : compressMessage(plain, COMPRESS_ALGORITHM[compression]);
  const isPacket = carrier === 'packet';
  const merged = compress(plainOf(carrier, [...FOREIGN, ...OWN]));
  const seal = isPacket ? encryption.sealPacket : encryption.sealStream;
  const body = isEncrypted ? seal(KEYRING, merged, NO_BYTES, 1, 0) : merged;
  const frame = (bytes: Uint8Array) =>
    isPacket ? dskitPacket('10.0.0.1:7946', Buffer.from(bytes)) : Buffer.concat([Uint8Array.of(DSKIT_STREAM), bytes]);
  return {
    body,
    request: frame(body),
    /** Whether the bytes are the same message without the foreign ingester. */
    isQuarantined(bytes: Buffer, isRequest: boolean): boolean {
      const expected = Buffer.from(compress(plainOf(carrier, OWN)));
      if (!isEncrypted) return bytes.equals(isRequest ? frame(expected) : expected);
      const sealed = isPacket ? bytes.subarray(2 + (bytes[1] ?? 0), -16) : bytes.subarray(Number(isRequest));
      const opened = (isPacket ? encryption.openSealedPacket : encryption.openSealedStream)(KEYRING, sealed, NO_BYTES);
      return opened.ok && expected.equals(opened.value.plain);
    },
  };
}

export const SMALL_PACKET = dskitPacket('10.0.0.1:7946', Buffer.from(encodeMessage(ping('app'))));

export function createScene(stage: Stage, hasKeys: boolean) {
  const loop = new EventLoop();
  const timers = handTimers();
  const gossip = createGossipView({
    startedMs: 0,
    identity: { cidrs: [], names: [] },
    graceMs: 0,
    proven: () => false,
  });
  const open: OpenFrame = ({ kind }, sealed) =>
    (kind === 'packet' ? encryption.openSealedPacketInSteps : encryption.openSealedStreamInSteps)(
      KEYRING,
      sealed,
      NO_BYTES,
    );
  const queue = createInspectionQueue(8 * 1024 * 1024);
  const inspection = createQueueReader(queue, {
    *packet(source, bytes) {
      yield* inspectPacket(gossip, source, bytes, open);
    },
    stream(source) {
      const stream = createStreamInspection(gossip, source, open);
      return {
        push: (chunk, atMs) => stream.push(chunk, atMs),
        *end(complete) {
          yield* stream.end(complete);
        },
      };
    },
  });
  const writer = createQueueWriter(queue, { streams: 8, now: () => 0 });
  const pods = otherPods(...FOREIGN.map(({ name, address }) => podAt(name, [address])));
  const quarantine = createQuarantine(NO_QUARANTINE_RULES, pods);
  const made = withInside(makeContext({ stage }), {
    keyring: () => (hasKeys ? KEYRING : undefined),
    quarantine: () => quarantine,
    room: () => true,
    packet: writer.packet,
    stream: writer.stream,
  });
  const settings = { transport: 'auto', rejectStreams: 'reset', limits: LIMITS } as const;
  const streams = createStreams(made.context, settings, undefined, timers);
  /** The bytes that are still to be read. Each socket gets one read per turn. */
  const inFlight = new Map<PlayedSocket, (Buffer | 'fin' | 'reset')[]>();
  const send = (socket: PlayedSocket, bytes: Uint8Array, end: 'fin' | 'reset' = 'fin') =>
    inFlight.set(socket, [...piecesOf(bytes, READ_BYTES).map((piece) => Buffer.from(piece)), end]);
  return {
    made,
    timers,
    streams,
    /** Opens a connection to the app, which responds with `answer`. */
    connect(request: Uint8Array, answer: Uint8Array = NO_BYTES, end?: 'reset') {
      const client = new PlayedSocket(loop, 'accepted', false);
      const app = new PlayedSocket(loop, 'dialled', false);
      const dial = () => {
        loop.defer(() => app.connect());
        send(app, answer, end);
        return app;
      };
      streams.accept(client, { direction: 'inbound', peer: PEER, dial });
      send(client, request);
      return { client, app };
    },
    turn(): void {
      for (const [socket, reads] of inFlight) for (const read of reads.splice(0, 1)) socket.arrive(read);
      loop.runUntilIdle();
      timers.pass(0);
      loop.runUntilIdle();
    },
    /** Does one slice of inspection. Returns false if nothing is left to inspect. */
    inspect: () => inspection.inspectNext() !== undefined,
    instances: () => gossip.instances(made.context.now()).instances.length,
  };
}

/** What the measures send: gossip packets of 200 bytes, dskit's packets of 300 bytes, and push/pulls with 10 MB of user state. */
import { createHash } from 'node:crypto';
import { encodeStruct } from '../src/core/protocol/codec/msgpack.ts';

import { encodeLabelHeader } from '../src/core/protocol/label.ts';
import { MESSAGE_TYPE } from '../src/core/protocol/message-type.ts';
import { encodeMessage } from '../src/core/protocol/messages.ts';
import { encodeCompound } from '../src/core/protocol/packet.ts';

export const LABEL = 'bench-ring';
export const FOREIGN_LABEL = 'other-ring';
const PACKET_BYTES = 200;
/** A number that takes its full width in MessagePack, so that the load can put its own there. */
const NUMBER = 0x7fffffff;

export interface Packet {
  /** The whole datagram, and what the app gets of it. */
  readonly labelled: Buffer;
  readonly body: Buffer;
  /** Where the 4 bytes of the number begin in the body. */
  readonly numberAt: number;
}

/** Whom a gossip packet names as its sender. */
const SOURCE = '10.77.0.101';

/**
 * A labelled ping, whose sequence number is the number; `broadcasts`: with an alive message behind it. 200 bytes with the header. What comes back from
 * the app must be without broadcasts: a fence lets none out to an address before the member there has answered to its name.
 */
export function gossipPacket({ label = LABEL, broadcasts = true } = {}): Packet {
  const header = encodeLabelHeader(Buffer.from(label));
  const Addr = Uint8Array.from(SOURCE.split('.').map(Number));
  const make = (name: string): Buffer => {
    const source = { SourceAddr: Addr, SourcePort: 7946, SourceNode: 'member-1' };
    const ping = encodeMessage({ type: 'ping', SeqNo: NUMBER, Node: broadcasts ? 'app' : name, ...source });
    if (!broadcasts) return Buffer.from(ping);
    const Vsn = Uint8Array.of(1, 5, 2, 2, 5, 4);
    const about = { Incarnation: 7, Node: name, Addr, Port: 7946, Meta: new Uint8Array(4), Vsn };
    return Buffer.from(encodeCompound([ping, encodeMessage({ type: 'alive', ...about })]));
  };
  const short = make('');
  const body = make('m'.repeat(PACKET_BYTES - header.length - short.length - nameLengthBytes(short, header)));
  if (header.length + body.length !== PACKET_BYTES) {
    throw new Error(`the packet has ${header.length + body.length} bytes`);
  }
  return { labelled: Buffer.concat([header, body]), body, numberAt: numberIn(body) };
}

/** A name of 32 bytes and more takes two further bytes for its length in memberlist's MessagePack. */
function nameLengthBytes(short: Buffer, header: Uint8Array): number {
  return PACKET_BYTES - header.length - short.length > 31 ? 2 : 0;
}

function numberIn(body: Buffer): number {
  const number = Buffer.alloc(4);
  number.writeUInt32BE(NUMBER);
  const at = body.indexOf(number);
  if (at < 0 || body.indexOf(number, at + 1) >= 0) throw new Error('the packet has no number, or several');
  return at;
}

const CONNECTION_BYTES = 300;
export const DIGEST_BYTES = 16;
/** So many different packets, sent in turn. */
const VARIANTS = 16;
export const BULK_BYTES = 10_000_000;

/** The same payloads as they are sent, and as they must arrive once the label is off. */
export interface Payloads {
  readonly labelled: readonly Buffer[];
  readonly stripped: readonly Buffer[];
  /** Where the label header begins in those that carry it. */
  readonly labelAt: number;
}

export const LABEL_HEADER = Buffer.from(encodeLabelHeader(Buffer.from(LABEL)));

/** dskit's packet connections: `1 len from packet md5(packet)`. */
export function dskitFraming(from: string): { readonly prefix: Buffer; connection(packet: Buffer): Buffer } {
  const prefix = Buffer.concat([Buffer.of(1, from.length), Buffer.from(from)]);
  return { prefix, connection: (packet) => Buffer.concat([prefix, packet, createHash('md5').update(packet).digest()]) };
}

/** Connections of 300 bytes with the label. Stripping the label takes another digest. */
export function dskitPackets(): Payloads {
  const { prefix, connection } = dskitFraming('127.0.1.1:7946');
  const room = CONNECTION_BYTES - prefix.length - LABEL_HEADER.length - DIGEST_BYTES;
  const bodies = Array.from({ length: VARIANTS }, (_, i) => packet(i, room));
  return {
    labelled: bodies.map((body) => connection(Buffer.concat([LABEL_HEADER, body]))),
    stripped: bodies.map(connection),
    labelAt: prefix.length,
  };
}

/** A connection of 300 bytes without a label, which a real member reads and ignores: an outdated broadcast about its sender, and an ack that nobody awaits. */
export function harmlessDskitPacket(name: string, address: string): Buffer {
  const { connection } = dskitFraming(`${address}:7946`);
  const alive = encodeMessage({
    type: 'alive',
    Incarnation: 0,
    Node: name,
    Addr: Uint8Array.from(address.split('.').map(Number)),
    Port: 7946,
    Meta: new Uint8Array(0),
    Vsn: Uint8Array.of(1, 5, 2, 0, 0, 0),
  });
  const make = (filler: number): Buffer => {
    const ack = encodeMessage({ type: 'ackResp', SeqNo: NUMBER, Payload: new Uint8Array(filler) });
    return connection(Buffer.from(encodeCompound([alive, ack])));
  };
  // From 32 bytes on, the filler's length takes the same number of bytes.
  return make(32 + CONNECTION_BYTES - make(32).length);
}

/** A broadcast and a user message that fills the packet. */
function packet(number: number, bytes: number): Buffer {
  const alive = encodeMessage({
    type: 'alive',
    Incarnation: number + 1,
    Node: `member-${number}`,
    Addr: Uint8Array.of(127, 0, 1, number + 1),
    Port: 7946,
    Meta: new Uint8Array(0),
    Vsn: Uint8Array.of(1, 5, 2, 2, 5, 4),
  });
  const compound = (user: number) => Buffer.from(encodeCompound([alive, Buffer.alloc(user, 8)]));
  const made = compound(bytes - compound(0).length);
  if (made.length !== bytes) throw new Error(`the packet has ${made.length} bytes, not ${bytes}`);
  return made;
}

/** The head of memberlist's own push/pull of one node; BULK_BYTES of user state follow. */
export function pushPulls(): Payloads {
  const head = pushPullHead();
  return { labelled: [Buffer.concat([LABEL_HEADER, head])], stripped: [head], labelAt: 0 };
}

/** memberlist net.go pushPullHeader, pushNodeState. */
export function pushPullHead(): Buffer {
  const header = encodeStruct(
    { Nodes: 1, UserStateLen: BULK_BYTES, Join: false },
    { fields: { Nodes: 'int', UserStateLen: 'int', Join: 'bool' } },
  );
  const node = encodeStruct(
    { Name: 'member-1', Addr: Uint8Array.of(127, 0, 1, 1), Port: 7946, Incarnation: 1, State: 0 },
    { fields: { Name: 'text', Addr: 'bytes', Port: 'u16', Incarnation: 'u32', State: 'int' } },
  );
  return Buffer.concat([Uint8Array.of(MESSAGE_TYPE.pushPull), header, node]);
}

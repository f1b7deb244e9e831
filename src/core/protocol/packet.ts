/**
 * The layers around the messages of a packet: a checksum outermost, then compress and compound messages in any nesting. Mirrors memberlist
 * net.go `ingestPacket` and `handleCommand`, which recurse without a bound; here depth, messages and decompressed bytes have one.
 */

import { crc32 } from 'node:zlib';
import { decompressMessage, expandedLeftAfter } from './codec/compression.ts';
import {
  COMPOUND_PART_MAX_BYTES,
  COMPOUND_PARTS_MAX,
  PACKET_DEPTH_MAX,
  PACKET_EXPANDED_MAX_BYTES,
  PACKET_MESSAGES_MAX,
} from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import { decodeMessage, type Message } from './messages.ts';
import { type CodecFailure, failed, type Parsed } from './reason.ts';

interface PacketContent {
  /** In the order of the packet. */
  readonly messages: readonly Message[];
  /** One for each part that cannot be read: memberlist handles the others. Offsets count from the start of the part. */
  readonly failures: readonly CodecFailure[];
  /** Compound parts that were announced and are missing. */
  readonly truncatedParts: number;
}

/** The content so far, and how much more may come. */
interface Decoding extends PacketContent {
  readonly messages: Message[];
  readonly failures: CodecFailure[];
  truncatedParts: number;
  expandedLeft: number;
  /** Messages and layers seen. */
  seen: number;
}

/**
 * Reads every message of `packet` (after its label, not encrypted). Never throws; byte fields are views of the packet's memory where possible.
 * `expandedMaxBytes` bounds what all compress layers together may decompress to; it can only lower PACKET_EXPANDED_MAX_BYTES.
 */
export function decodePacket(packet: Uint8Array, expandedMaxBytes = PACKET_EXPANDED_MAX_BYTES): PacketContent {
  const decoding: Decoding = {
    messages: [],
    failures: [],
    truncatedParts: 0,
    expandedLeft: Math.min(expandedMaxBytes, PACKET_EXPANDED_MAX_BYTES),
    seen: 0,
  };
  const body = removeCrc(packet);
  if (body.ok) decodePart(body.value, 0, decoding);
  else decoding.failures.push(body);
  return decoding;
}

function decodePart(part: Uint8Array, depth: number, decoding: Decoding): void {
  const { messages, failures } = decoding;
  // An empty part takes two bytes and adds a failure: the limit bounds that list too, and is reported once.
  if (decoding.seen === PACKET_MESSAGES_MAX) return;
  if (++decoding.seen === PACKET_MESSAGES_MAX) {
    failures.push(failed('messages_limit', 0));
    return;
  }
  const type = part[0];
  if (type !== MESSAGE_TYPE.compound && type !== MESSAGE_TYPE.compress) {
    const message = decodeMessage(part);
    if (message.ok) messages.push(message.value);
    else failures.push(message);
  } else if (depth === PACKET_DEPTH_MAX) {
    failures.push(failed('depth_limit', 0));
  } else if (type === MESSAGE_TYPE.compress) {
    const inner = decompressMessage(part, decoding.expandedLeft);
    decoding.expandedLeft = expandedLeftAfter(decoding.expandedLeft, inner);
    if (inner.ok) decodePart(inner.value, depth + 1, decoding);
    else failures.push(inner);
  } else {
    const compound = decodeCompound(part);
    if (!compound.ok) {
      failures.push(compound);
      return;
    }
    decoding.truncatedParts += compound.value.truncated;
    for (const inner of compound.value.parts) decodePart(inner, depth + 1, decoding);
  }
}

interface Compound {
  /** Views of the packet's memory. A part may be empty: memberlist before v0.2.4 crashes on one. */
  readonly parts: readonly Uint8Array[];
  /** Parts that were announced and are missing or cut short. */
  readonly truncated: number;
}

/**
 * Reads a compound message, `7 n8 len16[n8] part[n8]`, its type byte included. Never throws. Exactly as lenient as memberlist util.go
 * `decodeCompoundMessage`, because a parser that differs is a bypass: when a part is cut short, the whole parts before it count, and what
 * follows the last part is ignored.
 */
export function decodeCompound(message: Uint8Array): Parsed<Compound> {
  if (message[0] !== MESSAGE_TYPE.compound) return failed(message.length === 0 ? 'empty' : 'type_unexpected', 0);
  const count = message[1];
  if (count === undefined) return failed('truncated', 2);
  let at = 2 + 2 * count;
  if (message.length < at) return failed('truncated', at);
  const parts: Uint8Array[] = [];
  for (let i = 0; i < count; i++) {
    const size = ((message[2 + 2 * i] ?? 0) << 8) | (message[3 + 2 * i] ?? 0);
    if (message.length < at + size) break;
    parts.push(message.subarray(at, at + size));
    at += size;
  }
  return { ok: true, value: { parts, truncated: count - parts.length } };
}

/** Bytes of a compound message of these parts: what a sender counts against its packet size. */
export function compoundBytes(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, part) => sum + 2 + part.length, 2);
}

/** A compound message of 1 to 255 parts, a new buffer. Throws a RangeError for parts that it cannot hold: they are our own. */
export function encodeCompound(parts: readonly Uint8Array[]): Uint8Array {
  if (parts.length < 1 || parts.length > COMPOUND_PARTS_MAX) {
    throw new RangeError(`a compound has 1 to ${COMPOUND_PARTS_MAX} parts, not ${parts.length}`);
  }
  const out = new Uint8Array(compoundBytes(parts));
  out[0] = MESSAGE_TYPE.compound;
  out[1] = parts.length;
  let at = 2 + 2 * parts.length;
  for (const [i, part] of parts.entries()) {
    if (part.length > COMPOUND_PART_MAX_BYTES) throw new RangeError(`a part of ${part.length} bytes is too long`);
    out[2 + 2 * i] = part.length >> 8;
    out[3 + 2 * i] = part.length & 0xff;
    out.set(part, at);
    at += part.length;
  }
  return out;
}

/** Type byte and checksum. */
const CRC_HEADER_BYTES = 5;

/**
 * Checks the checksum in front of `packet` (after its label), `12 crc32-IEEE(4) rest`, and returns the rest, a view; `packet` itself when
 * it has none. memberlist net.go `ingestPacket` looks for it on the outermost layer only, and only when all five bytes are there.
 */
export function removeCrc(packet: Uint8Array): Parsed<Uint8Array> {
  if (packet[0] !== MESSAGE_TYPE.hasCrc || packet.length < CRC_HEADER_BYTES) return { ok: true, value: packet };
  const rest = packet.subarray(CRC_HEADER_BYTES);
  const expected = new DataView(packet.buffer, packet.byteOffset, packet.byteLength).getUint32(1);
  return crc32(rest) === expected ? { ok: true, value: rest } : failed('crc_mismatch', 1);
}

/** `message` behind its checksum, as memberlist net.go `rawSendMsgPacket` sends it to peers of protocol 5 and later; a new buffer. */
export function addCrc(message: Uint8Array): Uint8Array {
  const out = new Uint8Array(CRC_HEADER_BYTES + message.length);
  out[0] = MESSAGE_TYPE.hasCrc;
  new DataView(out.buffer).setUint32(1, crc32(message));
  out.set(message, CRC_HEADER_BYTES);
  return out;
}

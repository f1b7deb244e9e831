/**
 * Decodes the layers around a packet's messages: an outermost checksum, then compress and compound messages in any
 * nesting. Mirrors memberlist net.go `ingestPacket` and `handleCommand`. Unlike memberlist, it limits the depth, the
 * number of messages and the decompressed size.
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
import { atOnce, type Work } from './work.ts';

/** The cost of decoding one message, or one row of a push/pull (work.ts). */
export const MESSAGE_COST = 128;

export interface DecodedPacket {
  /** The messages, in the order in which they appear in the packet. */
  readonly messages: readonly Message[];
  /**
   * One failure for each unreadable part. As in memberlist, the other parts are still decoded. Offsets are relative to
   * the start of the part.
   */
  readonly failures: readonly CodecFailure[];
  /** The number of compound parts that were declared but are missing. */
  readonly truncatedParts: number;
}

/** The content decoded so far, and the remaining budgets. */
interface Decoding extends DecodedPacket {
  readonly messages: Message[];
  readonly failures: CodecFailure[];
  truncatedParts: number;
  expandedLeft: number;
  /** How many messages and wrapping layers the decoder has seen so far. */
  seen: number;
}

/**
 * Decodes every message in `packet`, which is the plaintext after the label. Byte fields are views of the packet's
 * memory where possible. `expandedMaxBytes` limits the total decompressed size, and can only lower
 * PACKET_EXPANDED_MAX_BYTES. Never throws.
 */
export function* decodePacketInSteps(
  packet: Uint8Array,
  expandedMaxBytes = PACKET_EXPANDED_MAX_BYTES,
): Work<DecodedPacket> {
  const decoding: Decoding = {
    messages: [],
    failures: [],
    truncatedParts: 0,
    expandedLeft: Math.min(expandedMaxBytes, PACKET_EXPANDED_MAX_BYTES),
    seen: 0,
  };
  const body = removeCrc(packet);
  if (body.ok) yield* decodePart(body.value, 0, decoding);
  else decoding.failures.push(body);
  return decoding;
}

export const decodePacket = atOnce(decodePacketInSteps);

function* decodePart(part: Uint8Array, depth: number, decoding: Decoding): Work {
  const { messages, failures } = decoding;
  // Every part counts towards PACKET_MESSAGES_MAX, even an unreadable one. Otherwise empty compound parts, at two bytes
  // each, could make `failures` very long. Reaching the limit is reported only once.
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
    yield MESSAGE_COST;
  } else if (depth === PACKET_DEPTH_MAX) {
    failures.push(failed('depth_limit', 0));
  } else if (type === MESSAGE_TYPE.compress) {
    const inner = yield* decompressMessage(part, decoding.expandedLeft);
    decoding.expandedLeft = expandedLeftAfter(decoding.expandedLeft, inner);
    if (inner.ok) yield* decodePart(inner.value, depth + 1, decoding);
    else failures.push(inner);
  } else {
    const compound = decodeCompound(part);
    if (!compound.ok) {
      failures.push(compound);
      return;
    }
    decoding.truncatedParts += compound.value.truncated;
    for (const inner of compound.value.parts) yield* decodePart(inner, depth + 1, decoding);
  }
}

interface Compound {
  /** Views of the packet's memory. A part may be empty. memberlist before v0.2.4 crashes on an empty part. */
  readonly parts: readonly Uint8Array[];
  /** The number of parts that were declared but are missing or truncated. */
  readonly truncated: number;
}

/**
 * Decodes a compound message, `7 n8 len16[n8] part[n8]`, including its type byte. It is exactly as lenient as
 * memberlist util.go `decodeCompoundMessage`, so that the fence sees every part that the app would read. If a part is
 * truncated, the complete parts before it still count. Any bytes after the last part are ignored. Never throws.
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

/** Returns the size of a compound message with these parts. */
export function compoundBytes(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, part) => sum + 2 + part.length, 2);
}

/**
 * Encodes a compound message of 1 to 255 parts into a new buffer. Throws a RangeError if the parts do not fit, which is
 * a programming error.
 */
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
export const CRC_HEADER_BYTES = 5;

/**
 * Verifies and removes the checksum of a packet's payload, `12 crc32-IEEE(4) rest`. Returns a view of the rest, or
 * `packet` itself if it has no checksum. memberlist net.go `ingestPacket` recognises a checksum only as the outermost
 * layer, and only if all five bytes are present.
 */
export function removeCrc(packet: Uint8Array): Parsed<Uint8Array> {
  if (packet[0] !== MESSAGE_TYPE.hasCrc || packet.length < CRC_HEADER_BYTES) return { ok: true, value: packet };
  const rest = packet.subarray(CRC_HEADER_BYTES);
  const expected = new DataView(packet.buffer, packet.byteOffset, packet.byteLength).getUint32(1);
  return crc32(rest) === expected ? { ok: true, value: rest } : failed('crc_mismatch', 1);
}

/**
 * Returns the type of a plaintext packet's outermost message, without verifying the checksum or allocating memory. The
 * packet is the range from `at` to `end`. Undefined if it has no message.
 */
export function peekMessageType(bytes: Uint8Array, at: number, end: number): number | undefined {
  const typeAt = bytes[at] === MESSAGE_TYPE.hasCrc ? at + CRC_HEADER_BYTES : at;
  return typeAt < end ? bytes[typeAt] : undefined;
}

/** Returns the checksum that precedes `message`, as in memberlist net.go `rawSendMsgPacket` from protocol 5 on. */
export function crcHeader(message: Uint8Array): Uint8Array {
  const header = new Uint8Array(CRC_HEADER_BYTES);
  header[0] = MESSAGE_TYPE.hasCrc;
  new DataView(header.buffer).setUint32(1, crc32(message));
  return header;
}

export function addCrc(message: Uint8Array): Uint8Array {
  return Buffer.concat([crcHeader(message), message]);
}

import { decodeStruct, encodeStruct } from '../../../src/core/protocol/codec/msgpack.ts';
import { encodeText } from '../../../src/core/protocol/codec/text.ts';
import type { NodeMeta } from '../../../src/core/protocol/dskit.ts';
import { encodeKvPair, encodeLength, type KvPair } from '../../../src/core/protocol/dskit-ring.ts';
import { NODE_META_ZONE_MAX_BYTES, USER_STATE_MAX_BYTES } from '../../../src/core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../../src/core/protocol/message-type.ts';
import { USER_HEADER } from '../../../src/core/protocol/messages.ts';
import { failed, type Parsed } from '../../../src/core/protocol/reason.ts';
import { finish } from '../../../src/core/protocol/work.ts';

/** `packet` behind `header` (from encodeLabelHeader), a new buffer. */
export function addPacketLabel(packet: Uint8Array, header: Uint8Array): Uint8Array {
  const out = new Uint8Array(header.length + packet.length);
  out.set(header);
  out.set(packet, header.length);
  return out;
}

/** The metadata as dskit writes it, a new buffer. Throws a RangeError for a zone of more than 16 bytes. */
export function encodeNodeMeta({ role, zone }: NodeMeta): Uint8Array {
  const bytes = encodeText(zone);
  if (bytes.length > NODE_META_ZONE_MAX_BYTES) throw new RangeError(`a zone of ${bytes.length} bytes is too long`);
  return Buffer.concat([Uint8Array.of(1, role === 'member' ? 1 : 2, bytes.length), bytes]);
}

/** The user state of a push/pull, a run of `len32 KeyValuePair`; a new buffer. */
export function encodeKvRun(pairs: readonly KvPair[]): Uint8Array {
  return Buffer.concat(pairs.map((pair) => finish(encodeKvPair(pair))).flatMap((pair) => [encodeLength(pair), pair]));
}

/** Reads a stream's user message, `8 msgpack{UserMsgLen} bytes`: the bytes, a view of the input's memory. Never throws. */
export function decodeUserStream(message: Uint8Array, maxBytes = USER_STATE_MAX_BYTES): Parsed<Uint8Array> {
  if (message.length === 0) return failed('truncated', 1);
  if (message[0] !== MESSAGE_TYPE.user) return failed('type_unexpected', 0);
  const header = decodeStruct(message, 1, USER_HEADER);
  if (!header.ok) return header;
  const { fields, end } = header.value;
  if (fields.UserMsgLen < 0 || fields.UserMsgLen > Math.min(maxBytes, USER_STATE_MAX_BYTES)) {
    return failed('user_bytes_limit', 1);
  }
  if (message.length < end + fields.UserMsgLen) return failed('truncated', end + fields.UserMsgLen);
  return { ok: true, value: message.subarray(end, end + fields.UserMsgLen) };
}

/** A user message for a stream, a new buffer. */
export function encodeUserStream(data: Uint8Array): Uint8Array {
  return Buffer.concat([
    Uint8Array.of(MESSAGE_TYPE.user),
    encodeStruct({ UserMsgLen: data.length }, USER_HEADER),
    data,
  ]);
}

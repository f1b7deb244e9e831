/** Tells gossip from other bytes where no port vouches for them. The decoders cannot: they are as lenient as memberlist, which takes `00 80` for a ping. */

import { isUtf8 } from 'node:buffer';
import { MESSAGE_TYPE } from '../../protocol/message-type.ts';
import { u16be } from './bytes.ts';

const CRC_HEADER_BYTES = 5;

/** A user message starts with a type of Serf's, or with the tag of protobuf's first field. */
const USER_START_MAX = 0x0a;

/** Whether `bytes` start as members write: with a label that is text, or with a message that is not encrypted. */
export function startsLikeGossip(bytes: Uint8Array): boolean {
  const [type, size = 0] = bytes;
  if (type !== MESSAGE_TYPE.hasLabel) return startsLikeBody(bytes);
  const label = bytes.subarray(2, 2 + size);
  const isText = label.length > 2 && isUtf8(label) && label.every((byte) => byte >= 0x09);
  return isText || size === 0 || startsLikeBody(bytes.subarray(2 + size));
}

/** The checksum is not checked: the packet may lack its end. */
export function withoutChecksum(bytes: Uint8Array): Uint8Array {
  return bytes[0] === MESSAGE_TYPE.hasCrc ? bytes.subarray(CRC_HEADER_BYTES) : bytes;
}

function startsLikeBody(bytes: Uint8Array): boolean {
  const body = withoutChecksum(bytes);
  const [type, parts = 0] = body;
  if (type !== MESSAGE_TYPE.compound) return startsLikeMessage(body);
  let size = 2 + 2 * parts;
  if (startsLikeMessage(body.subarray(size))) return true;
  for (let i = 0; i < parts; i++) size += u16be(body, 2 + 2 * i);
  return size === body.length;
}

/** After its type, a message is a small msgpack map whose first key is a short string with a capital. */
function startsLikeMessage([type = 0xff, map = 0xff, key = 0, letter = 0]: Uint8Array): boolean {
  if (type === MESSAGE_TYPE.user) return map <= USER_START_MAX;
  return type <= MESSAGE_TYPE.err && map >> 4 === 0x8 && key >> 4 === 0xa && letter >= 0x41 && letter <= 0x5a;
}

/**
 * Recognises gossip by its first bytes. This is needed when the port number does not show that the traffic is gossip.
 * The gossip decoders cannot be used for this, because they are as lenient as memberlist, which accepts `00 80` as a
 * ping.
 */

import { isUtf8 } from 'node:buffer';
import { MESSAGE_TYPE } from '../../../core/protocol/message-type.ts';
import { removeCrc } from '../../../core/protocol/packet.ts';
import { u16be } from './bytes.ts';

const CRC_HEADER_BYTES = 5;

/**
 * The protobuf tag for field 1 with a string value. dskit's and Alertmanager's messages store their key in that field.
 */
const KEY_TAG = 0x0a;

/** Whether `bytes` starts like a gossip packet, with either a text label or an unencrypted message. */
export function startsLikeGossip(bytes: Uint8Array): boolean {
  const [type, size = 0] = bytes;
  if (type !== MESSAGE_TYPE.hasLabel) return startsLikeBody(bytes);
  const label = bytes.subarray(2, 2 + size);
  const isText = label.length > 2 && isUtf8(label) && label.every((byte) => byte >= 0x09);
  return isText || size === 0 || startsLikeBody(bytes.subarray(2 + size));
}

/** Strips the CRC header without verifying it, because the packet may be truncated. */
export function withoutChecksum(bytes: Uint8Array): Uint8Array {
  return bytes[0] === MESSAGE_TYPE.hasCrc ? bytes.subarray(CRC_HEADER_BYTES) : bytes;
}

function startsLikeBody(bytes: Uint8Array): boolean {
  const body = withoutChecksum(bytes);
  if (body.length > 0 && body !== bytes && removeCrc(bytes).ok) return true;
  const [type, parts = 0] = body;
  if (type !== MESSAGE_TYPE.compound) return startsLikeMessage(body);
  let size = 2 + 2 * parts;
  if (startsLikeMessage(body.subarray(size))) return true;
  for (let i = 0; i < parts; i++) size += u16be(body, 2 + 2 * i);
  return size === body.length;
}

function startsLikeMessage(bytes: Uint8Array): boolean {
  const [type = 0xff, second] = bytes;
  if (type !== MESSAGE_TYPE.user) return type <= MESSAGE_TYPE.err && startsLikeStruct(bytes.subarray(1));
  // Serf puts its own type byte before the struct.
  return (
    startsLikeStruct(bytes.subarray(2)) ||
    (second === KEY_TAG && /^[\w/-]{3}/.test(String.fromCharCode(...bytes.subarray(3, 6))))
  );
}

/** In msgpack, a Go struct is a small map whose first key is a short string that starts with a capital letter. */
function startsLikeStruct([map = 0, key = 0, letter = 0]: Uint8Array): boolean {
  return map >> 4 === 0x8 && key >> 4 === 0xa && letter >= 0x41 && letter <= 0x5a;
}

/**
 * Serialises a FrameSource for the inspection queues (queue.ts). A serialised FrameSource starts at a multiple of 8,
 * and has this layout:
 * - f64 atMs
 * - one u8 each for direction, transport, kind, label state, flags, address length, label length and padding
 * - u16 port
 * - 6 bytes of padding
 * - the address as text
 * - the label
 *
 * The flags are 1 for a rejected frame and 2 for an answer.
 */

import type { FrameSource } from '../../core/gossip/gossip.ts';
import { DIRECTIONS, KINDS, LABEL_STATES } from '../../core/policy/decide.ts';
import { LABEL_MAX_BYTES } from '../../core/protocol/limits.ts';
import { TRANSPORTS } from '../../core/protocol/stream-header.ts';

const HEAD_BYTES = 24;
/** This is more than enough for an IPv6 address, which has at most 45 characters. */
const ADDRESS_MAX_CHARACTERS = 64;

export const SOURCE_MAX_BYTES = HEAD_BYTES + ADDRESS_MAX_CHARACTERS + LABEL_MAX_BYTES;

export function sourceBytes({ peer, label }: FrameSource): number {
  return HEAD_BYTES + Math.min(peer.address.length, ADDRESS_MAX_CHARACTERS) + Math.min(label.length, LABEL_MAX_BYTES);
}

/** Writes `source` at offset `at`, and returns the end offset. */
export function writeSource(block: Buffer, at: number, source: FrameSource): number {
  const { address, port } = source.peer;
  const addressBytes = Math.min(address.length, ADDRESS_MAX_CHARACTERS);
  const labelBytes = Math.min(source.label.length, LABEL_MAX_BYTES);
  block.writeDoubleLE(source.atMs, at);
  block[at + 8] = source.direction === 'inbound' ? 0 : 1;
  block[at + 9] = TRANSPORTS.indexOf(source.transport);
  block[at + 10] = source.kind === 'packet' ? 0 : 1;
  block[at + 11] = LABEL_STATES.indexOf(source.labelState);
  block[at + 12] = (source.rejected ? 1 : 0) | (source.answer ? 2 : 0);
  block[at + 13] = addressBytes;
  block[at + 14] = labelBytes;
  block[at + 16] = port & 0xff;
  block[at + 17] = (port >> 8) & 0xff;
  const labelAt = at + HEAD_BYTES + addressBytes;
  // Copy byte by byte, because a call into Node.js or V8 costs more for so few bytes.
  for (let i = 0; i < addressBytes; i++) block[at + HEAD_BYTES + i] = address.charCodeAt(i);
  for (let i = 0; i < labelBytes; i++) block[labelAt + i] = source.label[i] as number;
  return labelAt + labelBytes;
}

/** The result shares no memory with `block`. */
export function readSource(block: Buffer, at: number): { readonly source: FrameSource; readonly end: number } {
  const byte = (offset: number): number => block[at + offset] ?? 0;
  const labelAt = at + HEAD_BYTES + byte(13);
  const end = labelAt + byte(14);
  const flags = byte(12);
  const source: FrameSource = {
    atMs: block.readDoubleLE(at),
    direction: DIRECTIONS[byte(8)] ?? 'inbound',
    transport: TRANSPORTS[byte(9)] ?? 'unknown',
    kind: KINDS[byte(10)] ?? 'packet',
    peer: { address: block.toString('latin1', at + HEAD_BYTES, labelAt), port: block.readUInt16LE(at + 16) },
    labelState: LABEL_STATES[byte(11)] ?? 'malformed',
    label: new Uint8Array(block.subarray(labelAt, end)),
    rejected: (flags & 1) !== 0,
    answer: (flags & 2) !== 0,
  };
  return { source, end };
}

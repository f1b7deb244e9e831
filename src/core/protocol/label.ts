/**
 * The cluster label header at the start of a packet: the byte 244, one byte for the label's length, and then the label.
 * Streams have the same header (stream-header.ts).
 */
import { LABEL_HEADER_BYTES, LABEL_MAX_BYTES } from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import { failed, type MalformedReason, type Parsed } from './reason.ts';

interface PacketLabel {
  /** A view of the packet's memory; empty when there is no header. */
  readonly label: Uint8Array;
  /** Offset of the first byte after the header; 0 without one. */
  readonly bodyAt: number;
}

const NO_LABEL: Parsed<PacketLabel, MalformedReason> = { ok: true, value: { label: new Uint8Array(0), bodyAt: 0 } };

/**
 * Reads the label header of `packet` as memberlist does (label.go `RemoveLabelHeaderFromPacket`), without copying. An
 * empty packet has no label. A second header is malformed: memberlist refuses it later, in net.go `ingestPacket` and
 * `handleCommand`.
 */
export function peekPacketLabel(packet: Uint8Array): Parsed<PacketLabel, MalformedReason> {
  if (packet[0] !== MESSAGE_TYPE.hasLabel) return NO_LABEL;
  const size = packet[1];
  if (size === 0) return failed('label_empty', 1);
  const bodyAt = LABEL_HEADER_BYTES + (size ?? 0);
  if (size === undefined || packet.length < bodyAt) return failed('label_truncated', packet.length);
  if (packet[bodyAt] === MESSAGE_TYPE.hasLabel) return failed('label_double', bodyAt);
  return { ok: true, value: { label: packet.subarray(LABEL_HEADER_BYTES, bodyAt), bodyAt } };
}

/** Encodes the header for a label of 1 to 255 bytes, into a new buffer. Throws a RangeError for any other length. */
export function encodeLabelHeader(label: Uint8Array): Uint8Array {
  if (label.length < 1 || label.length > LABEL_MAX_BYTES) {
    throw new RangeError(`a label has 1 to ${LABEL_MAX_BYTES} bytes, not ${label.length}`);
  }
  const out = new Uint8Array(LABEL_HEADER_BYTES + label.length);
  out[0] = MESSAGE_TYPE.hasLabel;
  out[1] = label.length;
  out.set(label, LABEL_HEADER_BYTES);
  return out;
}

/** Whether two byte strings are equal. Labels are compared as bytes, never as text. */
export function sameBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a.length !== b.length) return false;
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false;
  return true;
}

/** The sizes needed to check whether a labelled datagram fits the MTU of its route. */
export interface DatagramSizes {
  /** The payload size without the label. */
  readonly bytes: number;
  readonly labelBytes: number;
  readonly mtu: number;
  /** The largest payload that fits into the MTU after the IP and UDP headers. */
  readonly roomBytes: number;
}

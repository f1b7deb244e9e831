/**
 * The frames inside Alertmanager's TLS connections (cluster/tls_connection.go):
 *
 *   len32 (little-endian) MemberlistMessage{1 version, 2 kind (0 STREAM, 1 PACKET), 3 from_addr, 4 msg}
 *
 * A connection carries any number of PACKET frames, each with a packet and its label header in `msg`, or one STREAM frame and then a native
 * stream.
 *
 * Alertmanager's `read` makes a new buffered reader for each frame, so it loses whatever shares a TLS record with the end of the frame before.
 * Whoever forwards frames therefore waits until one is written before writing the next: node:tls joins waiting writes into one record.
 */

import { encodeProto, ProtoReader } from './codec/protobuf.ts';
import { ALERTMANAGER_FRAME_MAX_BYTES } from './limits.ts';
import { type CodecFailure, failed, type MalformedReason } from './reason.ts';

const LENGTH_BYTES = 4;

/** tls_connection.go `version`: Alertmanager refuses any other. */
const VERSION = 'v0.1.0';
/** Indexed by the kind's number in a frame. */
const KINDS = ['stream', 'packet'] as const;

export interface AlertmanagerMessage {
  readonly kind: (typeof KINDS)[number];
  /** The sender's listen address as it wrote it, unverified; empty for a stream. */
  readonly from: string;
  /** A packet, its label header first, as a view; empty for a stream, whose `msg` Alertmanager ignores. */
  readonly msg: Uint8Array;
}

export interface AlertmanagerFrame extends AlertmanagerMessage {
  readonly ok: true;
  readonly done: true;
  /** Offset of `msg` in the bytes; `end` when it is empty. */
  readonly msgAt: number;
  /** Offset of the first byte after the frame. */
  readonly end: number;
}

/** A frame that is not complete. */
interface PartialFrame {
  readonly ok: true;
  readonly done: false;
  /** Do not try again with fewer bytes than these. */
  readonly needBytes: number;
}

/**
 * Reads the frame at the start of `bytes`. Never throws. A frame over ALERTMANAGER_FRAME_MAX_BYTES is refused by its length alone. A known field of
 * the wrong wire type is refused, as gogo/protobuf does in Alertmanager up to 0.31; the library of later releases skips it.
 */
export function decodeAlertmanagerFrame(
  bytes: Uint8Array,
): AlertmanagerFrame | PartialFrame | CodecFailure<MalformedReason> {
  if (bytes.length < LENGTH_BYTES) return { ok: true, done: false, needBytes: LENGTH_BYTES };
  const size = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength).getUint32(0, true);
  if (size > ALERTMANAGER_FRAME_MAX_BYTES) return failed('alertmanager_oversize', 0);
  const end = LENGTH_BYTES + size;
  if (bytes.length < end) return { ok: true, done: false, needBytes: end };
  const reader = new ProtoReader(bytes, LENGTH_BYTES, end);
  let version = '';
  let kindNumber = 0;
  let from = '';
  const nothing = bytes.subarray(end, end);
  let msg = nothing;
  let msgAt = end;
  while (reader.next()) {
    if (reader.field === 1) version = reader.text();
    else if (reader.field === 2) kindNumber = reader.int32();
    else if (reader.field === 3) from = reader.text();
    else if (reader.field === 4) {
      msg = reader.bytes();
      msgAt = reader.valueAt;
    }
  }
  const kind = KINDS[kindNumber];
  if (reader.failure !== undefined || version !== VERSION || kind === undefined) {
    return failed('alertmanager_malformed', reader.failure?.at ?? LENGTH_BYTES);
  }
  if (kind === 'packet' && msg.length > 0) return { ok: true, done: true, kind, from, msg, msgAt, end };
  return { ok: true, done: true, kind, from, msg: nothing, msgAt: end, end };
}

/**
 * A frame as Alertmanager writes it, a new buffer; `from` and `msg` are written for packets only. Throws a RangeError for a frame over
 * ALERTMANAGER_FRAME_MAX_BYTES.
 */
export function encodeAlertmanagerFrame({ kind, from, msg }: AlertmanagerMessage): Uint8Array {
  const isPacket = kind === 'packet';
  const body = encodeProto([
    [1, VERSION],
    ...(isPacket
      ? ([
          [2, 1],
          [3, from],
          [4, msg],
        ] as const)
      : []),
  ]);
  if (body.length > ALERTMANAGER_FRAME_MAX_BYTES) throw new RangeError(`a frame of ${body.length} bytes is too long`);
  const length = new Uint8Array(LENGTH_BYTES);
  new DataView(length.buffer).setUint32(0, body.length, true);
  return Buffer.concat([length, body]);
}

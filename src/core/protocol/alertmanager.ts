/**
 * The frames inside Alertmanager's TLS connections (cluster/tls_connection.go):
 *
 *   len32 (little-endian) MemberlistMessage{1 version, 2 kind (0 STREAM, 1 PACKET), 3 from_addr, 4 msg}
 *
 * A connection carries either any number of PACKET frames, or one STREAM frame followed by a native stream. The `msg`
 * of a PACKET frame is a packet with its label header.
 *
 * Alertmanager's `read` creates a new buffered reader for each frame, so it loses any bytes that follow a frame in the
 * same TLS record. node:tls joins pending writes into one record, so code that forwards frames must wait for each
 * write to finish before it starts the next.
 */

import { encodeProto, ProtoReader } from './codec/protobuf.ts';
import { ALERTMANAGER_FRAME_MAX_BYTES } from './limits.ts';
import { type CodecFailure, failed, type MalformedReason } from './reason.ts';

const LENGTH_BYTES = 4;

/** The `version` in tls_connection.go. Alertmanager refuses any other. */
const VERSION = 'v0.1.0';
/** Indexed by the kind's number in a frame. */
const KINDS = ['stream', 'packet'] as const;

export interface AlertmanagerMessage {
  readonly kind: (typeof KINDS)[number];
  /** The listen address that the sender claims, unverified. Empty for a stream. */
  readonly from: string;
  /**
   * A view of the packet, starting with its label header. Empty for a stream frame, because Alertmanager ignores the
   * `msg` field of such a frame.
   */
  readonly msg: Uint8Array;
}

export interface AlertmanagerFrame extends AlertmanagerMessage {
  readonly ok: true;
  readonly done: true;
  /** The offset of `msg` in the input. Equals `end` if `msg` is empty. */
  readonly msgAt: number;
  /** Offset of the first byte after the frame. */
  readonly end: number;
}

interface PartialFrame {
  readonly ok: true;
  readonly done: false;
  /** The minimum number of bytes needed before decoding is worth retrying. */
  readonly needBytes: number;
}

/**
 * Reads the frame at the start of `bytes`. Never throws. Refuses a frame as soon as its declared length exceeds
 * ALERTMANAGER_FRAME_MAX_BYTES. Also refuses a frame in which a known field has the wrong wire type. Alertmanager up to
 * 0.31 does the same, because it uses gogo/protobuf. Later Alertmanager releases skip such a field.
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
 * Encodes a frame as Alertmanager does, into a new buffer. `from` and `msg` are written only for packets. Throws a
 * RangeError for a frame over ALERTMANAGER_FRAME_MAX_BYTES.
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

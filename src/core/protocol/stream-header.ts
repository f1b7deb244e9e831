/**
 * The start of a TCP connection, read as it arrives: which transport it speaks, and its label.
 *
 *   native         [244 len8 label] message
 *   dskit stream   2 [244 len8 label] message
 *   dskit packet   1 len8 addr[len8] [244 len8 label] message … digest(16)
 *   alertmanager   STREAM frame [244 len8 label] message
 *   tls            22 …
 *
 * Mirrors memberlist label.go `RemoveLabelHeaderFromStream` and dskit tcp_transport.go `handleConnection`.
 */
import { decodeAlertmanagerFrame } from './alertmanager.ts';
import { DSKIT_DIGEST_BYTES, LABEL_HEADER_BYTES, LABEL_MAX_BYTES } from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import type { MalformedReason } from './reason.ts';

/**
 * The maximum number of bytes needed to decode a header. The sum starts with dskit's prefix: a type byte, an address
 * length and an address. It then adds the label header, the first byte of the message, and a digest. An Alertmanager
 * connection has a frame of up to ALERTMANAGER_FRAME_MAX_BYTES instead of dskit's prefix.
 */
export const STREAM_HEADER_MAX_BYTES = 1 + 1 + 255 + LABEL_HEADER_BYTES + LABEL_MAX_BYTES + 1 + DSKIT_DIGEST_BYTES;

/** Offsets count from the first byte of the connection. */
export interface StreamHeader {
  readonly transport: Transport;
  /** A dskit packet connection carries one packet; everything else is a stream. */
  readonly kind: 'packet' | 'stream';
  /** A copy of the label. Empty if there is no label, if the header is malformed, and for TLS. */
  readonly label: Uint8Array;
  /** Where the label header starts or would start: after the dskit prefix, or after Alertmanager's STREAM frame. */
  readonly labelAt: number;
  /** The offset at which the message starts, after the label header. Equals `labelAt` if there is no label header. */
  readonly bodyAt: number;
  readonly malformed: MalformedReason | undefined;
  /** The first byte of the message; undefined when the connection ended before it. */
  readonly messageType: number | undefined;
}

export type StreamHeaderState = { readonly done: false } | { readonly done: true; readonly header: StreamHeader };

const NEED_MORE: StreamHeaderState = { done: false };
const NO_BYTES = new Uint8Array(0);

/**
 * Decodes the header at the start of `bytes`, which must hold everything received so far. `ended` means that no more
 * bytes will come. The decoder waits for the first byte after a label, because a second label header is malformed.
 * Never throws.
 *
 * An Alertmanager connection that carries packets counts as malformed here. A caller that accepts such connections must
 * recognise them by their first frame (alertmanager.ts).
 */
export function decodeStreamHeader(bytes: Uint8Array, ended: boolean, setting: TransportSetting): StreamHeaderState {
  const first = bytes[0];
  if (first === undefined) return NEED_MORE;
  const transport = detectTransport(first, setting);
  if (transport === 'tls') return done(transport, 'stream', 0, undefined, first);
  if (transport === 'unknown') return done(transport, 'stream', 0, 'stream_unknown_type', first);
  if (transport === 'alertmanager') return decodeAlertmanagerStream(bytes, ended);
  if (transport === 'native') return decodeLabel(bytes, bytes.length, ended, transport, 'stream', 0);
  if (first === DSKIT_STREAM) return decodeLabel(bytes, bytes.length, ended, transport, 'stream', 1);
  return decodeDskitPacket(bytes, ended);
}

/**
 * Returns the unverified `ip:port` that the sender of a dskit packet advertises, decoded as Latin-1. Empty for other
 * connections.
 */
export function advertisedAddress({ transport, kind, labelAt }: StreamHeader, bytes: Uint8Array): string {
  if (transport !== 'dskit' || kind !== 'packet') return '';
  return Buffer.from(bytes.subarray(2, labelAt)).toString('latin1');
}

function decodeAlertmanagerStream(bytes: Uint8Array, ended: boolean): StreamHeaderState {
  const transport = 'alertmanager';
  const frame = decodeAlertmanagerFrame(bytes);
  if (!frame.ok) return done(transport, 'stream', 0, frame.reason, undefined);
  const malformed = 'alertmanager_malformed';
  if (!frame.done) return ended ? done(transport, 'stream', 0, malformed, undefined) : NEED_MORE;
  if (frame.kind === 'packet') return done(transport, 'packet', 0, malformed, undefined);
  return decodeLabel(bytes, bytes.length, ended, transport, 'stream', frame.end);
}

function decodeDskitPacket(bytes: Uint8Array, ended: boolean): StreamHeaderState {
  const addressBytes = bytes[1];
  const labelAt = 2 + (addressBytes ?? 0);
  // Wait until there are enough bytes for a digest, so that the digest is never read as a label. dskit also refuses a
  // packet connection that ends sooner ("not enough data received").
  if (addressBytes === undefined || bytes.length < labelAt + DSKIT_DIGEST_BYTES) {
    return ended ? done('dskit', 'packet', 0, 'dskit_truncated', undefined) : NEED_MORE;
  }
  // The last DSKIT_DIGEST_BYTES received so far may be the digest, so look for the label only before them.
  return decodeLabel(bytes, bytes.length - DSKIT_DIGEST_BYTES, ended, 'dskit', 'packet', labelAt);
}

/** Reads the label header that may start at `labelAt`; the message ends before `end`. */
function decodeLabel(
  bytes: Uint8Array,
  end: number,
  ended: boolean,
  transport: Transport,
  kind: StreamHeader['kind'],
  labelAt: number,
): StreamHeaderState {
  const first = labelAt < end ? bytes[labelAt] : undefined;
  if (first === undefined) return ended ? done(transport, kind, labelAt, undefined, undefined) : NEED_MORE;
  if (first !== MESSAGE_TYPE.hasLabel) return done(transport, kind, labelAt, undefined, first);
  const size = labelAt + 1 < end ? bytes[labelAt + 1] : undefined;
  if (size === 0) return done(transport, kind, labelAt, 'label_empty', undefined);
  const bodyAt = labelAt + LABEL_HEADER_BYTES + (size ?? 0);
  if (size === undefined || end < bodyAt) {
    return ended ? done(transport, kind, labelAt, 'label_truncated', undefined) : NEED_MORE;
  }
  const messageType = bodyAt < end ? bytes[bodyAt] : undefined;
  if (messageType === undefined && !ended) return NEED_MORE;
  if (messageType === MESSAGE_TYPE.hasLabel) return done(transport, kind, labelAt, 'label_double', undefined);
  if (transport === 'native' && startsOtherTransport(messageType)) {
    return done(transport, kind, labelAt, 'stream_unknown_type', undefined);
  }
  // Do not use `slice`: on a Buffer it returns a view, which would change with the caller's memory.
  const label = new Uint8Array(size);
  for (let i = 0; i < size; i++) label[i] = bytes[labelAt + LABEL_HEADER_BYTES + i] as number;
  return { done: true, header: { transport, kind, label, labelAt, bodyAt, malformed: undefined, messageType } };
}

/**
 * Whether a native stream would look like a dskit or TLS connection after the fence strips its label. If so, the app
 * would go on to read data that the fence never checked: either a second label or a packet. memberlist itself refuses
 * streams with these message types.
 */
function startsOtherTransport(messageType: number | undefined): boolean {
  return messageType === DSKIT_PACKET || messageType === DSKIT_STREAM || messageType === TLS_HANDSHAKE;
}

/** Builds the result for a header that has no label, or a malformed one. */
function done(
  transport: Transport,
  kind: StreamHeader['kind'],
  labelAt: number,
  malformed: MalformedReason | undefined,
  messageType: number | undefined,
): StreamHeaderState {
  const header = { transport, kind, label: NO_BYTES, labelAt, bodyAt: labelAt, malformed, messageType };
  return { done: true, header };
}

/**
 * The values of the metric label `transport`. `unknown` means that the connection's first byte matches no allowed
 * transport.
 */
export const TRANSPORTS = ['native', 'dskit', 'alertmanager', 'tls', 'unknown'] as const;
export type Transport = (typeof TRANSPORTS)[number];

/**
 * The protocol that a connection may use. On a TLS connection, this is the protocol inside TLS. These are the values of
 * `app.transport` without the suffix `-tls`.
 */
export const TRANSPORT_SETTINGS = ['auto', 'native', 'dskit', 'alertmanager'] as const;
export type TransportSetting = (typeof TRANSPORT_SETTINGS)[number];

/** dskit tcp_transport.go `packet` and `stream`. */
const DSKIT_PACKET = 1;
export const DSKIT_STREAM = 2;

/** TLS record type "handshake", the first byte of a ClientHello. */
const TLS_HANDSHAKE = 22;

/** What can start a native stream: a label header, or what memberlist's `handleConn` accepts. */
const NATIVE_FIRST_BYTES: ReadonlySet<number> = new Set([
  MESSAGE_TYPE.hasLabel,
  MESSAGE_TYPE.ping,
  MESSAGE_TYPE.pushPull,
  MESSAGE_TYPE.user,
  MESSAGE_TYPE.compress,
  MESSAGE_TYPE.encrypt,
]);

/** Returns the transport of a connection from its first byte, or `unknown` if `setting` rules that transport out. */
export function detectTransport(firstByte: number, setting: TransportSetting): Transport {
  // An Alertmanager frame starts with a length, so its first byte can be anything. `auto` therefore never detects
  // Alertmanager's transport, and the user must configure it.
  if (setting === 'alertmanager') return 'alertmanager';
  if (firstByte === TLS_HANDSHAKE) return 'tls';
  if (setting !== 'dskit' && NATIVE_FIRST_BYTES.has(firstByte)) return 'native';
  if (setting !== 'native' && (firstByte === DSKIT_PACKET || firstByte === DSKIT_STREAM)) return 'dskit';
  return 'unknown';
}

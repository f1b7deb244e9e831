/**
 * Decodes IPv4 and IPv6 headers, and reassembles fragmented datagrams. Checksums are not verified, because they are
 * rarely correct in captures of a host's own traffic.
 */

import { formatAddress } from '../../../core/protocol/address.ts';
import { u16be, u32be } from './bytes.ts';

export const PROTOCOL = { tcp: 6, udp: 17 } as const;

export interface IpPacket {
  readonly source: string;
  readonly destination: string;
  readonly protocol: number;
  /** A view of the captured payload, without link-layer padding. */
  readonly payload: Uint8Array;
  /** The number of payload bytes lost to the snapshot length. */
  readonly missing: number;
  /** The fragment's position in its datagram. Undefined if the datagram is not fragmented. */
  readonly fragment: Fragment | undefined;
}

interface Fragment {
  readonly id: number;
  /** The offset of the fragment's payload within the datagram's payload. */
  readonly offset: number;
  readonly more: boolean;
}

/** Why a packet cannot be decoded. `cut` means that the captured bytes end in the middle of the headers. */
type IpFault = 'cut' | 'ip_malformed';

const V4_HEADER_BYTES = 20;
const V6_HEADER_BYTES = 40;

/** The supported IPv6 extension headers. */
const EXTENSION = { hopByHop: 0, routing: 43, fragment: 44, authentication: 51, destination: 60 } as const;
const EXTENSIONS: ReadonlySet<number> = new Set(Object.values(EXTENSION));
const EXTENSION_MIN_BYTES = 8;

/**
 * The maximum number of extension headers that are decoded per packet. A normal packet has far fewer: RFC 8200 allows
 * one header of each type, and two Destination Options headers.
 */
const EXTENSIONS_MAX = 16;

/** Decodes the IP packet at offset `at`. Never throws: any input yields a packet or a fault. */
export function decodeIp(bytes: Uint8Array, at: number): IpPacket | IpFault {
  const first = bytes[at];
  if (first === undefined) return 'cut';
  if (first >> 4 === 4) return decodeV4(bytes, at, first);
  return first >> 4 === 6 ? decodeV6(bytes, at) : 'ip_malformed';
}

function decodeV4(bytes: Uint8Array, at: number, first: number): IpPacket | IpFault {
  if (bytes.length < at + V4_HEADER_BYTES) return 'cut';
  const headerBytes = (first & 0xf) * 4;
  // The length is 0 in a packet captured before segmentation offload.
  const total = u16be(bytes, at + 2) || bytes.length - at;
  if (headerBytes < V4_HEADER_BYTES || total < headerBytes) return 'ip_malformed';
  if (bytes.length < at + headerBytes) return 'cut';
  const flags = u16be(bytes, at + 6);
  const more = (flags & 0x2000) !== 0;
  const offset = (flags & 0x1fff) * 8;
  return {
    source: v4Text(bytes, at + 12),
    destination: v4Text(bytes, at + 16),
    protocol: bytes[at + 9] ?? 0,
    ...cutTo(bytes, at + headerBytes, total - headerBytes),
    fragment: more || offset > 0 ? { id: u16be(bytes, at + 4), offset, more } : undefined,
  };
}

function decodeV6(bytes: Uint8Array, at: number): IpPacket | IpFault {
  if (bytes.length < at + V6_HEADER_BYTES) return 'cut';
  const payloadBytes = u16be(bytes, at + 4);
  const end = payloadBytes === 0 ? bytes.length : at + V6_HEADER_BYTES + payloadBytes;
  let next = bytes[at + 6] ?? 0;
  let payloadAt = at + V6_HEADER_BYTES;
  let fragment: Fragment | undefined;
  for (let i = 0; i < EXTENSIONS_MAX && EXTENSIONS.has(next); i++) {
    if (end < payloadAt + EXTENSION_MIN_BYTES) return 'ip_malformed';
    if (bytes.length < payloadAt + EXTENSION_MIN_BYTES) return 'cut';
    const length = bytes[payloadAt + 1] ?? 0;
    let size = next === EXTENSION.authentication ? (length + 2) * 4 : (length + 1) * 8;
    if (next === EXTENSION.fragment) {
      size = EXTENSION_MIN_BYTES;
      const flags = u16be(bytes, payloadAt + 2);
      fragment = { id: u32be(bytes, payloadAt + 4), offset: flags & 0xfff8, more: (flags & 1) !== 0 };
    }
    next = bytes[payloadAt] ?? 0;
    payloadAt += size;
    // In any fragment but the first, everything after the fragment header is payload, even if `next` is an extension.
    if (fragment !== undefined && fragment.offset > 0) break;
  }
  if (payloadAt > end) return 'ip_malformed';
  if (payloadAt > bytes.length) return 'cut';
  // A datagram may have a fragment header and still be whole (RFC 6946).
  const isWhole = fragment !== undefined && !fragment.more && fragment.offset === 0;
  return {
    source: formatAddress(bytes, at + 8),
    destination: formatAddress(bytes, at + 24),
    protocol: next,
    ...cutTo(bytes, payloadAt, end - payloadAt),
    fragment: isWhole ? undefined : fragment,
  };
}

function cutTo(bytes: Uint8Array, at: number, size: number): Pick<IpPacket, 'payload' | 'missing'> {
  const payload = bytes.subarray(at, at + size);
  return { payload, missing: size - payload.length };
}

function v4Text(bytes: Uint8Array, at: number): string {
  return `${bytes[at]}.${bytes[at + 1]}.${bytes[at + 2]}.${bytes[at + 3]}`;
}

/** Limits on incomplete datagrams: their number, their total memory, and the reassembly timeout (RFC 8200: 60 s). */
export const FRAGMENTED_MAX = 1_024;
export const FRAGMENTED_TOTAL_MAX_BYTES = 16 * 1024 * 1024;
export const FRAGMENTED_TIMEOUT_MS = 60_000;

/**
 * The maximum number of fragments per datagram. A datagram has at most 65,535 bytes, and the smallest fragment carries
 * 48: the minimum packet size of 68 bytes (RFC 791) minus the IP header.
 */
export const FRAGMENTS_MAX = 1_366;

export const IP_PAYLOAD_MAX_BYTES = 65_535;

/** A datagram that is still missing fragments. */
interface Partial {
  /** Sorted by offset, without overlaps. */
  readonly pieces: { readonly offset: number; readonly bytes: Uint8Array }[];
  readonly startedMs: number;
  /**
   * The protocol number from the first fragment. Every IPv6 fragment has a protocol number, but those in later
   * fragments may be wrong.
   */
  protocol: number;
  bytes: number;
  /** The payload size, known once the last fragment has arrived. */
  total: number | undefined;
}

interface Reassembler {
  /**
   * Stores a copy of a fragment, and returns the datagram if it is now complete. `nowMs` is the capture's timestamp.
   */
  add(packet: IpPacket, fragment: Fragment, nowMs: number): IpPacket | undefined;
  /**
   * The number of datagrams discarded so far: expired, over a limit, overlapping, too long, or truncated by the
   * snapshot length.
   */
  lost(): number;
  waiting(): number;
}

/** Reassembles datagrams from fragments that arrive in any order. */
export function createReassembler(): Reassembler {
  const partials = new Map<string, Partial>();
  let heldBytes = 0;
  let lost = 0;

  const drop = (key: string, partial: Partial): void => {
    partials.delete(key);
    heldBytes -= partial.bytes;
  };
  const lose = (key: string, partial: Partial): undefined => {
    drop(key, partial);
    lost++;
    return undefined;
  };
  /** Evicts the oldest datagrams, which come first in the Map. */
  const makeRoom = (nowMs: number): void => {
    for (const [key, partial] of partials) {
      const old = nowMs - partial.startedMs > FRAGMENTED_TIMEOUT_MS;
      if (!old && partials.size < FRAGMENTED_MAX && heldBytes < FRAGMENTED_TOTAL_MAX_BYTES) return;
      lose(key, partial);
    }
  };
  const open = (key: string, packet: IpPacket, nowMs: number): Partial => {
    makeRoom(nowMs);
    const partial = { pieces: [], startedMs: nowMs, protocol: packet.protocol, bytes: 0, total: undefined };
    partials.set(key, partial);
    return partial;
  };

  return {
    lost: () => lost,
    waiting: () => partials.size,
    add(packet, fragment, nowMs) {
      const v4 = packet.source.includes('.');
      // In IPv4, the protocol number is part of what identifies a datagram (RFC 791). In IPv6 it is not (RFC 8200).
      const key = `${packet.source} ${packet.destination} ${fragment.id} ${v4 ? packet.protocol : ''}`;
      const partial = partials.get(key) ?? open(key, packet, nowMs);
      if (fragment.offset === 0) partial.protocol = packet.protocol;
      const addedBytes = packet.missing === 0 && insert(partial, fragment, packet.payload);
      if (addedBytes === false) return lose(key, partial);
      heldBytes += addedBytes;
      if (partial.total === undefined || partial.bytes < partial.total) return undefined;
      drop(key, partial);
      const payload = Buffer.concat(partial.pieces.map(({ bytes }) => bytes));
      return { ...packet, protocol: partial.protocol, payload, missing: 0, fragment: undefined };
    },
  };
}

/**
 * Inserts a fragment. Returns the number of new bytes, or false if the datagram must be discarded. In IPv6, a datagram
 * is discarded if its fragments overlap, unless they are duplicates (RFC 5722). This function applies the same rule to
 * IPv4, because no legitimate sender overlaps fragments.
 */
function insert(partial: Partial, { offset, more }: Fragment, payload: Uint8Array): number | false {
  const { pieces } = partial;
  const end = offset + payload.length;
  if (payload.length === 0 || end > IP_PAYLOAD_MAX_BYTES || pieces.length === FRAGMENTS_MAX) return false;
  let at = pieces.length;
  while (at > 0 && (pieces[at - 1]?.offset ?? 0) >= offset) at--;
  const before = pieces[at - 1];
  const after = pieces[at];
  if (before !== undefined && before.offset + before.bytes.length > offset) return false;
  if (after !== undefined && after.offset < end) {
    // Duplicate fragments come from the network, or from capturing on several interfaces.
    return after.offset === offset && after.bytes.length === payload.length ? 0 : false;
  }
  const last = pieces.at(-1);
  if (!more && (partial.total !== undefined || (last !== undefined && last.offset > offset))) return false;
  if (partial.total !== undefined && end > partial.total) return false;
  if (!more) partial.total = end;
  pieces.splice(at, 0, { offset, bytes: Uint8Array.from(payload) });
  partial.bytes += payload.length;
  return payload.length;
}

/**
 * Builds the IP and UDP headers of datagrams, so that a raw socket can send them from any address and port, whole or in
 * fragments:
 *
 *   IPv4  0x45 tos len16 id16 frag16 ttl 17 sum16 src[4] dst[4] · UDP sport dport len16 sum16 · payload
 *   IPv6  0x60… len16 next hop src[16] dst[16] [44: 17 0 offset16 id32] · UDP … · payload
 *
 * The headers are written in place, in front of the payload. DF is clear, so routers may fragment (RFC 791). Checksums
 * are summed over little-endian 16-bit words, which RFC 1071 allows.
 */
import { UDP_HEADER_BYTES } from '../../../core/protocol/limits.ts';
import type { Family } from '../syscalls.ts';

const IPV4_HEADER_BYTES = 20;
const IPV6_HEADER_BYTES = 40;
const FRAGMENT_HEADER_BYTES = 8;

const PROTOCOL_UDP = 17;
const NEXT_FRAGMENT = 44;
const MORE_FRAGMENTS_V4 = 0x2000;
const HOP_LIMIT = 64;
/** Constant words of the IP header. */
const VERSION_4 = 0x4500_0000;
const VERSION_6 = 0x6000_0000;
const HOPS_AND_UDP = (HOP_LIMIT << 8) | PROTOCOL_UDP;

/** The largest datagram that the 16-bit length fields of either family allow. */
const LENGTH_MAX = 65_535;
/** A smaller MTU from the kernel is raised to this value, so that each fragment has space for data. */
const MTU_MIN = 576;

/** The header fields that are the same for every datagram of a flow. */
export interface FlowHeaders {
  readonly family: Family;
  /** The source and destination addresses, as raw 32-bit words. */
  readonly addresses: Int32Array;
  /** Source port in the upper half, destination port in the lower. */
  readonly ports: number;
  /** The partial UDP checksum over the addresses, ports and protocol. */
  readonly udpSum: number;
  /** The partial IPv4 header checksum over all fields except length, identification and fragment offset. */
  readonly ipSum: number;
  /**
   * Whether packets of up to MTU_EVERYWHERE bytes are sent without a UDP checksum, and with a constant in the IPv4
   * Identification field.
   */
  readonly bare: boolean;
}

/** Every link supports this MTU: RFC 8200 requires it for IPv6, and no IPv4 link in use has less. */
export const MTU_EVERYWHERE = 1_280;

/**
 * Scratch space for a flow's two addresses, with a DataView for computing their checksum. All flows share it, because
 * creating a view of a small typed array moves the array off the V8 heap, which is costly during a flood of new flows.
 */
const ADDRESS_WORDS = new Int32Array(8);
const ADDRESSES = new DataView(ADDRESS_WORDS.buffer);

const BARE_ID = 1;
/** The IPv4 identification value that makes the kernel choose a real one for each packet. */
const KERNELS_ID = 0;

/**
 * Precomputes the header fields of a flow. `source` and `destination` have 16 bytes each, and the same family.
 *
 * `stays` is true if the datagrams stay on this host: the kernel verified them on arrival, and the fence delivers them
 * over the loopback interface. Over IPv4, such datagrams need no checksum (RFC 768). They are never fragmented, so they
 * need no unique value in the Identification field either (RFC 6864).
 *
 * Datagrams above MTU_EVERYWHERE always get a checksum and an identification. The kernel may still send them to another
 * host and fragment them, because of DNAT or an address that has just moved. Without a checksum, the receiver could
 * join fragments of different datagrams without noticing.
 */
export function createFlowHeaders(
  source: Uint8Array,
  sourcePort: number,
  destination: Uint8Array,
  destinationPort: number,
  family: Family,
  stays: boolean,
): FlowHeaders {
  const skip = family === 4 ? 12 : 0;
  const length = 16 - skip;
  for (let i = 0; i < length; i++) {
    ADDRESSES.setUint8(i, source[skip + i] as number);
    ADDRESSES.setUint8(length + i, destination[skip + i] as number);
  }
  const ends = sumWords(ADDRESSES, 0, 2 * length);
  return {
    family,
    addresses: ADDRESS_WORDS.slice(0, length / 2),
    ports: (sourcePort << 16) | destinationPort,
    udpSum: ends + swapped(sourcePort) + swapped(destinationPort) + swapped(PROTOCOL_UDP),
    ipSum: ends + swapped(VERSION_4 >>> 16) + swapped(HOPS_AND_UDP),
    bare: stays && family === 4,
  };
}

/** Whether a UDP payload of `bytes` can be sent at all. */
export function fitsDatagram(family: Family, bytes: number): boolean {
  return bytes + UDP_HEADER_BYTES + (family === 4 ? IPV4_HEADER_BYTES : 0) <= LENGTH_MAX;
}

/** Returns the size of the unfragmented IP packet for a payload of `bytes`. */
export function packetBytes(family: Family, bytes: number): number {
  return bytes + UDP_HEADER_BYTES + (family === 4 ? IPV4_HEADER_BYTES : IPV6_HEADER_BYTES);
}

/**
 * Writes the headers of an unfragmented packet in front of its payload (`bytes` at offset `at`), and returns the
 * packet's offset. There must be space for IPV6_HEADER_BYTES and UDP_HEADER_BYTES, and the payload must pass
 * `fitsDatagram`.
 */
export function writeHeaders(memory: DataView, at: number, bytes: number, flow: FlowHeaders): number {
  const bare = flow.bare && packetBytes(4, bytes) <= MTU_EVERYWHERE;
  writeUdp(memory, at, bytes, flow, bare);
  const datagramAt = at - UDP_HEADER_BYTES;
  const length = bytes + UDP_HEADER_BYTES;
  if (flow.family === 4) {
    writeIpv4(memory, datagramAt - IPV4_HEADER_BYTES, flow, length, bare ? BARE_ID : KERNELS_ID, 0);
    return datagramAt - IPV4_HEADER_BYTES;
  }
  writeIpv6(memory, datagramAt - IPV6_HEADER_BYTES, flow, length, PROTOCOL_UDP);
  return datagramAt - IPV6_HEADER_BYTES;
}

/**
 * Fragments a datagram, and calls `send` with each fragment. The payload starts at offset `at` of `memory`, and its
 * length is `bytes`. The payload must pass `fitsDatagram`, and have UDP_HEADER_BYTES of free space before it. Stops
 * when `send` returns false. Returns whether every fragment was sent.
 */
export type SendFragments = (
  memory: DataView,
  at: number,
  bytes: number,
  flow: FlowHeaders,
  mtu: number,
  /** The fragment is the first `length` bytes of `memory`, and is valid only until `send` returns. */
  send: (memory: Buffer, length: number) => boolean,
) => boolean;

/** The buffer for the fragment that is being sent. All fences of the thread share it. */
const piece = Buffer.alloc(IPV6_HEADER_BYTES + FRAGMENT_HEADER_BYTES + LENGTH_MAX + 1);
const view = new DataView(piece.buffer, piece.byteOffset, piece.length);

/**
 * The IP identification values count up from `firstId`. Pass a random number, so that they are not predictable after a
 * restart.
 */
export function createFragmenter(firstId: number): SendFragments {
  let id = firstId >>> 0;
  return (memory, at, bytes, flow, mtu, send) => {
    writeUdp(memory, at, bytes, flow, false);
    const datagramAt = memory.byteOffset + at - UDP_HEADER_BYTES;
    const datagram = new Uint8Array(memory.buffer, datagramAt, UDP_HEADER_BYTES + bytes);
    id = (id + 1) >>> 0;
    // Avoid 0, which would make the kernel choose a different identification for each fragment.
    const id16 = (id % 0xffff) + 1;
    const bodyAt = flow.family === 4 ? IPV4_HEADER_BYTES : IPV6_HEADER_BYTES + FRAGMENT_HEADER_BYTES;
    const room = (Math.max(mtu, MTU_MIN) - bodyAt) & ~7;
    for (let from = 0; from < datagram.length; from += room) {
      const size = Math.min(room, datagram.length - from);
      const more = from + size < datagram.length;
      piece.set(datagram.subarray(from, from + size), bodyAt);
      if (flow.family === 4) writeIpv4(view, 0, flow, size, id16, (from >> 3) | (more ? MORE_FRAGMENTS_V4 : 0));
      else writeFragment6(view, flow, size, id, from | (more ? 1 : 0));
      if (!send(piece, bodyAt + size)) return false;
    }
    return true;
  };
}

/** Writes the UDP header in front of the payload. */
function writeUdp(memory: DataView, at: number, bytes: number, { ports, udpSum }: FlowHeaders, bare: boolean): void {
  const length = UDP_HEADER_BYTES + bytes;
  memory.setUint32(at - 8, ports);
  memory.setUint16(at - 4, length);
  if (bare) {
    memory.setUint16(at - 2, 0);
    return;
  }
  // The length is summed twice: in the pseudo header and in the UDP header. A checksum of zero means "none", so a
  // computed zero is sent as 0xffff (RFC 768).
  const total = udpSum + 2 * swapped(length) + sumWords(memory, at, at + bytes);
  memory.setUint16(at - 2, fold(total) || 0xffff, true);
}

function writeIpv4(
  memory: DataView,
  at: number,
  flow: FlowHeaders,
  payload: number,
  id: number,
  fragment: number,
): void {
  const { addresses, ipSum } = flow;
  const length = IPV4_HEADER_BYTES + payload;
  memory.setUint32(at, VERSION_4 | length);
  memory.setUint32(at + 4, (id << 16) | fragment);
  memory.setUint16(at + 8, HOPS_AND_UDP);
  memory.setUint16(at + 10, fold(ipSum + swapped(length) + swapped(id) + swapped(fragment)), true);
  memory.setInt32(at + 12, addresses[0] as number, true);
  memory.setInt32(at + 16, addresses[1] as number, true);
}

function writeIpv6(memory: DataView, at: number, { addresses }: FlowHeaders, payload: number, next: number): void {
  memory.setUint32(at, VERSION_6);
  memory.setUint32(at + 4, (payload << 16) | (next << 8) | HOP_LIMIT);
  for (let k = 0; k < addresses.length; k++) memory.setInt32(at + 8 + 4 * k, addresses[k] as number, true);
}

function writeFragment6(memory: DataView, flow: FlowHeaders, payload: number, id: number, offsetAndMore: number): void {
  writeIpv6(memory, 0, flow, FRAGMENT_HEADER_BYTES + payload, NEXT_FRAGMENT);
  memory.setUint16(IPV6_HEADER_BYTES, PROTOCOL_UDP << 8);
  memory.setUint16(IPV6_HEADER_BYTES + 2, offsetAndMore);
  memory.setUint32(IPV6_HEADER_BYTES + 4, id);
}

/** Swaps the bytes of a 16-bit word, converting between network byte order and little-endian. */
export function swapped(word: number): number {
  return ((word & 0xff) << 8) | (word >> 8);
}

/**
 * Sums 16-bit words, two at a time. An odd last byte is padded with zero. The input is at most 64 KiB, so the sum stays
 * exact.
 */
function sumWords(memory: DataView, from: number, to: number): number {
  let sum = 0;
  let i = from;
  for (; i + 4 <= to; i += 4) {
    const word = memory.getInt32(i, true);
    sum += (word & 0xffff) + (word >>> 16);
  }
  if (i + 2 <= to) {
    sum += memory.getUint16(i, true);
    i += 2;
  }
  return i < to ? sum + memory.getUint8(i) : sum;
}

/** Returns the one's complement of the folded sum (RFC 1071), low byte first. `total` must be below 2 ** 32. */
function fold(total: number): number {
  const once = (total & 0xffff) + (total >>> 16);
  return ~((once & 0xffff) + (once >>> 16)) & 0xffff;
}

/**
 * Reads the pcap and pcapng capture formats, in either byte order. Based on the IETF drafts draft-ietf-opsawg-pcap and
 * draft-ietf-opsawg-pcapng.
 */

import { BIG_ENDIAN, type ByteOrder, type ChunkQueue, LITTLE_ENDIAN, u32be } from './bytes.ts';
import type { CaptureFailure, CaptureReason, FormatReader, OnFrame } from './format.ts';

// A pcap file has a 24-byte header, followed by records that each have a 16-byte header and the captured frame:
//
//   magic(4) major(2) minor(2) zone(4) accuracy(4) snaplen(4) network(4)
//   seconds(4) fraction(4) captured(4) on-the-wire(4) bytes[captured]

const HEADER_BYTES = 24;
const RECORD_HEADER_BYTES = 16;
const VERSION_MAJOR = 2;
const VERSION_MINOR = 4;

/** The longest record that libpcap accepts (`MAXIMUM_SNAPLEN`). */
export const RECORD_MAX_BYTES = 262_144;

/**
 * The lower bits of the file header's `network` field hold the link type. The upper bits give the length of a frame's
 * checksum.
 */
const LINK_TYPE_MASK = 0xffff;

interface Variant {
  readonly order: ByteOrder;
  readonly fractionsPerMs: number;
}

/**
 * The pcap variants, keyed by their magic number read as big-endian. The variant determines the byte order, and whether
 * timestamps have microsecond or nanosecond resolution.
 */
const VARIANTS: ReadonlyMap<number, Variant> = new Map([
  [0xa1b2c3d4, { order: BIG_ENDIAN, fractionsPerMs: 1e3 }],
  [0xd4c3b2a1, { order: LITTLE_ENDIAN, fractionsPerMs: 1e3 }],
  [0xa1b23c4d, { order: BIG_ENDIAN, fractionsPerMs: 1e6 }],
  [0x4d3cb2a1, { order: LITTLE_ENDIAN, fractionsPerMs: 1e6 }],
]);

export function isPcap(magic: Uint8Array): boolean {
  return VARIANTS.has(u32be(magic, 0));
}

/** Returns undefined unless `header` starts with a pcap magic number and the supported version. */
function variantOf(header: Uint8Array): Variant | undefined {
  const found = VARIANTS.get(u32be(header, 0));
  return found?.order.u16(header, 4) === VERSION_MAJOR && found.order.u16(header, 6) === VERSION_MINOR
    ? found
    : undefined;
}

export function createPcapReader(queue: ChunkQueue, onFrame: OnFrame): FormatReader {
  let variant: Variant | undefined;
  let linkType = 0;
  let frames = 0;

  const readHeader = (): boolean | CaptureFailure => {
    const header = queue.peek(HEADER_BYTES);
    if (header === undefined) return false;
    const found = variantOf(header);
    if (found === undefined) return { reason: 'version_unknown', at: queue.offset };
    variant = found;
    linkType = found.order.u32(header, 20) & LINK_TYPE_MASK;
    queue.skip(HEADER_BYTES);
    return true;
  };
  const readRecord = ({ order, fractionsPerMs }: Variant): boolean | CaptureFailure => {
    const header = queue.peek(RECORD_HEADER_BYTES);
    if (header === undefined) return false;
    // If several pcap files were concatenated, as by `cat gossip.pcap*`, another file header appears in place of a
    // record.
    if (variantOf(header) !== undefined) return readHeader();
    const captured = order.u32(header, 8);
    if (captured > RECORD_MAX_BYTES) {
      const isText = /^[\n\r -~]+$/.test(String.fromCharCode(...header));
      return { reason: isText ? 'log_in_pcap' : 'record_length', at: queue.offset };
    }
    const record = queue.peek(RECORD_HEADER_BYTES + captured);
    if (record === undefined) return false;
    const atMs = order.u32(record, 0) * 1e3 + order.u32(record, 4) / fractionsPerMs;
    // Some tools record a wire length that is smaller than the captured length.
    const wireBytes = Math.max(captured, order.u32(record, 12));
    onFrame({ number: ++frames, atMs, linkType, bytes: record.subarray(RECORD_HEADER_BYTES), wireBytes });
    queue.skip(RECORD_HEADER_BYTES + captured);
    return true;
  };

  return { step: () => (variant === undefined ? readHeader() : readRecord(variant)) };
}

// A pcapng file has sections of blocks. Each block is `type(4) length(4) body length(4)`, in its section's byte order:
//
//   section header     0x0a0d0d0a length magic(4: 1a2b3c4d) major(2) minor(2) section-length(8) options
//   interface          1 length link(2) reserved(2) snaplen(4) options
//   enhanced packet    6 length interface(4) time-high(4) time-low(4) captured(4) on-the-wire(4) bytes, padded to 4
//   packet (obsolete)  2 the same, with interface(2) drops(2)
//   simple packet      3 length on-the-wire(4) bytes, padded to 4; always interface 0, with no timestamp
//
// Other block types are skipped. The only options that are read are if_tsresol and if_tsoffset.

const BLOCK = { interface: 1, packet: 2, simple: 3, enhanced: 6, section: 0x0a0d0d0a } as const;
const OPTION = { end: 0, timeResolution: 9, timeOffset: 14 } as const;

/** The magic number of a big-endian and of a little-endian section, when read as big-endian. */
const MAGIC_BIG = 0x1a2b3c4d;
const MAGIC_LITTLE = 0x4d3c2b1a;

/** The shortest block: type, length and length again. */
const BLOCK_MIN_BYTES = 12;

/** The minimum size of each supported block type: its fixed fields, type and lengths. */
const MIN_BYTES: Readonly<Record<number, number>> = {
  [BLOCK.section]: 28,
  [BLOCK.interface]: 20,
  [BLOCK.packet]: 32,
  [BLOCK.simple]: 16,
  [BLOCK.enhanced]: 32,
};

/**
 * The size limit for blocks of supported types. Wireshark has the same limit. Blocks of unknown types may be longer,
 * because the reader skips them.
 */
const BLOCK_MAX_BYTES = 16 * 1024 * 1024;

/** The maximum number of interfaces per section. No host is known to have more. */
export const INTERFACES_MAX = 4_096;

interface Interface {
  readonly linkType: number;
  readonly snapBytes: number;
  readonly ticksPerMs: number;
  readonly offsetMs: number;
}

/** Whether a file that starts with `magic` is a pcapng file. This number is the same in both byte orders. */
export function isPcapng(magic: Uint8Array): boolean {
  return u32be(magic, 0) === BLOCK.section;
}

export function createPcapngReader(queue: ChunkQueue, onFrame: OnFrame): FormatReader {
  let order = BIG_ENDIAN;
  let interfaces: Interface[] = [];
  let skipBytes = 0;
  let frames = 0;

  const fail = (reason: CaptureReason): CaptureFailure => ({ reason, at: queue.offset });
  const emit = (from: Interface, atMs: number | undefined, bytes: Uint8Array, wireBytes: number) =>
    onFrame({ number: ++frames, atMs, linkType: from.linkType, bytes, wireBytes: Math.max(wireBytes, bytes.length) });

  const readPacket = (block: Uint8Array, id: number): CaptureReason | undefined => {
    const from = interfaces[id];
    if (from === undefined) return 'interface_unknown';
    const captured = order.u32(block, 20);
    if (captured > block.length - 32) return 'block_length';
    const ticks = order.u32(block, 12) * 2 ** 32 + order.u32(block, 16);
    const atMs = ticks / from.ticksPerMs + from.offsetMs;
    emit(from, atMs, block.subarray(28, 28 + captured), order.u32(block, 24));
    return undefined;
  };
  const readSimplePacket = (block: Uint8Array): CaptureReason | undefined => {
    const [from] = interfaces;
    if (from === undefined) return 'interface_unknown';
    const wireBytes = order.u32(block, 8);
    const room = block.length - 16;
    const captured = Math.min(wireBytes, from.snapBytes === 0 ? room : from.snapBytes, room);
    emit(from, undefined, block.subarray(12, 12 + captured), wireBytes);
    return undefined;
  };
  const readBlock = (type: number, block: Uint8Array): CaptureReason | undefined => {
    if (order.u32(block, block.length - 4) !== block.length) return 'block_length';
    if (type === BLOCK.section) interfaces = [];
    else if (type === BLOCK.enhanced) return readPacket(block, order.u32(block, 8));
    else if (type === BLOCK.packet) return readPacket(block, order.u16(block, 8));
    else if (type === BLOCK.simple) return readSimplePacket(block);
    else if (interfaces.length === INTERFACES_MAX) return 'interfaces_limit';
    else interfaces.push(readInterface(block, order));
    return undefined;
  };

  return {
    step() {
      if (skipBytes > 0) {
        skipBytes -= queue.skip(skipBytes);
        return skipBytes === 0;
      }
      const head = queue.peek(BLOCK_MIN_BYTES);
      if (head === undefined) return false;
      if (isPcapng(head)) {
        const magic = u32be(head, 8);
        if (magic !== MAGIC_BIG && magic !== MAGIC_LITTLE) return fail('byte_order');
        order = magic === MAGIC_BIG ? BIG_ENDIAN : LITTLE_ENDIAN;
      }
      const type = order.u32(head, 0);
      const length = order.u32(head, 4);
      const minBytes = MIN_BYTES[type];
      if (length % 4 !== 0 || length < (minBytes ?? BLOCK_MIN_BYTES)) return fail('block_length');
      if (minBytes === undefined) {
        skipBytes = length;
        return true;
      }
      if (length > BLOCK_MAX_BYTES) return fail('block_length');
      const block = queue.peek(length);
      if (block === undefined) return false;
      const reason = readBlock(type, block);
      if (reason !== undefined) return fail(reason);
      queue.skip(length);
      return true;
    },
  };
}

function readInterface(block: Uint8Array, order: ByteOrder): Interface {
  let ticksPerMs = 1e3;
  let offsetMs = 0;
  const end = block.length - 4;
  for (let at = 16; at + 4 <= end;) {
    const code = order.u16(block, at);
    const size = order.u16(block, at + 2);
    const value = at + 4;
    if (code === OPTION.end || value + size > end) break;
    if (code === OPTION.timeResolution && size === 1) ticksPerMs = ticksPerMsOf(block[value] ?? 0);
    if (code === OPTION.timeOffset && size === 8) offsetMs = signed64(block, value, order) * 1e3;
    at = value + Math.ceil(size / 4) * 4;
  }
  return { linkType: order.u16(block, 8), snapBytes: order.u32(block, 12), ticksPerMs, offsetMs };
}

/**
 * `resolution` is the value of the option if_tsresol. A value of n means that one tick lasts 10^-n seconds. If the top
 * bit is set, the other bits hold n, and one tick lasts 2^-n seconds.
 */
function ticksPerMsOf(resolution: number): number {
  const perSecond = resolution & 0x80 ? 2 ** (resolution & 0x7f) : 10 ** resolution;
  return perSecond / 1e3;
}

/** Reads a signed 64-bit number. It is exact for every realistic time offset. */
function signed64(bytes: Uint8Array, at: number, order: ByteOrder): number {
  const isBig = order === BIG_ENDIAN;
  return (order.u32(bytes, isBig ? at : at + 4) | 0) * 2 ** 32 + order.u32(bytes, isBig ? at + 4 : at);
}

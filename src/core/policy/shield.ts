/**
 * The shield finds exploits: frames that are known to crash or exhaust at least one release of memberlist. If
 * memberlist cannot parse an input and merely logs it, the shield allows that input.
 *
 * The shield reads the plaintext payload after the label. exploitInPacket scans a whole packet, and createStreamShield
 * scans a stream as it arrives. The responses on streams that the app dialled are scanned too. A push/pull is buffered
 * only until its header and member rows have been read. A compressed push/pull is buffered in full.
 */

import { ADDRESS_BYTES } from '../protocol/address.ts';
import { COMPRESS, COMPRESS_ALGORITHM, decompress } from '../protocol/codec/compression.ts';
import type { Schema } from '../protocol/codec/msgpack.ts';
import {
  bytesLength,
  integerAt,
  isList,
  rawStart,
  SCAN,
  type ScanPlan,
  scanPlan,
  scanStruct,
} from '../protocol/codec/msgpack-scan.ts';
import {
  DATAGRAM_EXPANDED_MAX_BYTES,
  DECOMPRESSED_MAX_BYTES,
  PACKET_DEPTH_MAX,
  PACKET_EXPANDED_MAX_BYTES,
  PACKET_MESSAGES_MAX,
  USER_STATE_MAX_BYTES,
} from '../protocol/limits.ts';
import { MESSAGE_TYPE } from '../protocol/message-type.ts';
import { MESSAGE_SCHEMAS, PUSH_PULL_NODE } from '../protocol/messages.ts';
import { CRC_HEADER_BYTES, MESSAGE_COST, removeCrc } from '../protocol/packet.ts';
import type { CodecReason } from '../protocol/reason.ts';
import { eludesDecoder } from '../protocol/spelling.ts';
import {
  createStreamReader,
  type StreamProgress,
  type StreamReader,
  type StreamVisitor,
} from '../protocol/stream-message.ts';
import { finish, type Work } from '../protocol/work.ts';
import type { ShieldReason } from './reason.ts';

/**
 * A ping or an indirect ping names addresses that the app will then probe or respond to. Returns whether the app may
 * send to such an `address` (16 bytes, valid only during the call). `port` is the port of the member to probe, or 0 for
 * a response.
 */
export type MayReach = (address: Uint8Array, port: number) => boolean;

/** The content of a compress message. `depth` counts the layers around it. */
interface CompressedLayer {
  readonly buf: Uint8Array;
  readonly algorithm: 0 | 1;
  readonly depth: number;
}

/** The state that is kept while one packet is scanned. Some fields describe only the current message. */
interface Scan {
  /** Undefined before the first scan. */
  mayReach: MayReach | undefined;
  datagram: boolean;
  expandedLeft: number;
  visitsLeft: number;
  /** The compressed layers that were found, but not scanned yet. */
  layers: CompressedLayer[] | undefined;
  exploit: ShieldReason | undefined;
  /** Says which check to apply to each field of the current message. Each entry is one of the constants in WATCH. */
  watches: Uint8Array;
  /** Whether the current alive message has a Vsn field. */
  versions: boolean;
  /** The offset of an indirect ping's Target field, or -1 if it is absent, and the value of its Port field. */
  targetAt: number;
  port: number;
  /** The range of a compress message's Buf field, and its Algo field, which is NaN if it is not a number. */
  bufAt: number;
  bufEnd: number;
  algorithm: number;
}

/**
 * Scans that run at once never overlap, so they all reuse this object. That avoids an allocation for every inbound
 * datagram.
 */
const SCANNING: Scan = {
  mayReach: undefined,
  datagram: true,
  expandedLeft: 0,
  visitsLeft: 0,
  layers: undefined,
  exploit: undefined,
  watches: new Uint8Array(0),
  versions: false,
  targetAt: -1,
  port: 0,
  bufAt: 0,
  bufEnd: 0,
  algorithm: COMPRESS_ALGORITHM.lzw,
};

/** Reusable buffers for the address passed to MayReach. A 4-byte address is written after the IPv4-mapped prefix. */
const ADDRESS = new Uint8Array(ADDRESS_BYTES);
const ADDRESS_IPV4 = Uint8Array.from({ length: ADDRESS_BYTES }, (_, i) => (i === 10 || i === 11 ? 0xff : 0));

/**
 * Returns the first exploit in the packet between `at` and `end` of `bytes`, or undefined if there is none. Never
 * throws. Do not call it for encrypted packets: their first byte looks like a ping's, and one in a hundred would be
 * mistaken for an exploit.
 *
 * The function parses as much of the packet as the most permissive memberlist release does, starting from net.go
 * `handleCommand`. It copies only what it has to decompress. Scanning a ping takes 0.15 microseconds, or 0.3
 * microseconds if the packet also holds an alive message.
 *
 * `datagram` is true if the packet came over UDP. Over UDP, every release ignores an empty packet, and releases before
 * v0.2.4 misread a compound message of 128 or more parts.
 */
export function exploitInPacket(
  bytes: Uint8Array,
  mayReach: MayReach,
  datagram: boolean,
  at = 0,
  end = bytes.length,
): ShieldReason | undefined {
  let exploit = scanUncompressed(bytes, mayReach, datagram, at, end, SCANNING);
  if (SCANNING.layers !== undefined) exploit ??= finish(scanLayers(SCANNING));
  SCANNING.layers = undefined;
  return unlessDamaged(exploit, bytes, at, end);
}

/** Like exploitInPacket, for a packet that came over TCP, and may be large. */
export function* exploitInLargePacket(bytes: Uint8Array, mayReach: MayReach): Work<ShieldReason | undefined> {
  const scan = { ...SCANNING };
  const exploit = scanUncompressed(bytes, mayReach, false, 0, bytes.length, scan) ?? (yield* scanLayers(scan));
  return unlessDamaged(exploit, bytes, 0, bytes.length);
}

/** Scans the messages outside of compressed layers. The work depends on their number, not on their size. */
function scanUncompressed(
  bytes: Uint8Array,
  mayReach: MayReach,
  datagram: boolean,
  at: number,
  end: number,
  scan: Scan,
): ShieldReason | undefined {
  if (at === end) return datagram ? undefined : 'shield_empty_message';
  scan.mayReach = mayReach;
  scan.datagram = datagram;
  scan.expandedLeft = datagram ? DATAGRAM_EXPANDED_MAX_BYTES : PACKET_EXPANDED_MAX_BYTES;
  scan.visitsLeft = PACKET_MESSAGES_MAX;
  const summed = bytes[at] === MESSAGE_TYPE.hasCrc && end - at >= CRC_HEADER_BYTES;
  return visit(bytes, summed ? at + CRC_HEADER_BYTES : at, end, 0, scan);
}

/** Decompresses and scans the layers that were found, and then those inside each. */
function* scanLayers(scan: Scan): Work<ShieldReason | undefined> {
  for (const { buf, algorithm, depth } of scan.layers ?? []) {
    const inner = yield* decompress(buf, algorithm, scan.expandedLeft);
    if (!inner.ok && inner.reason === 'expanded_limit') return 'shield_bomb';
    // A failed decompression can cost as much CPU as a successful one, and a packet may hold thousands of compressed
    // messages. So each failure halves the packet's remaining budget of decompressed bytes.
    scan.expandedLeft = inner.ok ? scan.expandedLeft - inner.value.length : scan.expandedLeft >>> 1;
    scan.layers = undefined;
    let exploit = inner.ok ? visit(inner.value, 0, inner.value.length, depth + 1, scan) : undefined;
    if (scan.layers !== undefined) exploit ??= yield* scanLayers(scan);
    if (exploit !== undefined) return exploit;
    yield MESSAGE_COST;
  }
  return undefined;
}

/**
 * memberlist drops a packet with a wrong checksum without reading it, so such a packet is harmless. Computing the
 * checksum takes time, so it is checked only after an exploit was found.
 */
function unlessDamaged(
  exploit: ShieldReason | undefined,
  bytes: Uint8Array,
  at: number,
  end: number,
): ShieldReason | undefined {
  return exploit !== undefined && removeCrc(bytes.subarray(at, end)).ok ? exploit : undefined;
}

function visit(bytes: Uint8Array, at: number, end: number, depth: number, scan: Scan): ShieldReason | undefined {
  if (at >= end) return 'shield_empty_message';
  if (--scan.visitsLeft < 0) return 'shield_bomb';
  const type = bytes[at] as number;
  if (type === MESSAGE_TYPE.compound || type === MESSAGE_TYPE.compress) {
    if (depth === PACKET_DEPTH_MAX) return 'shield_bomb';
    return type === MESSAGE_TYPE.compound
      ? visitCompound(bytes, at + 1, end, depth, scan)
      : visitCompress(bytes, at + 1, end, depth, scan);
  }
  const body = BODIES[type];
  if (body === undefined) return undefined;
  scan.versions = false;
  scan.targetAt = -1;
  scan.port = 0;
  scan.watches = body.watches;
  const code = scanStruct(bytes, at + 1, end, body.plan, visitField, scan);
  if (code === STOP) return scan.exploit;
  // The Target is checked last, because its Port may follow it in the message.
  if (code >= 0 && scan.targetAt >= 0 && visitAddress(bytes, scan.targetAt, scan.port, scan) === STOP)
    return scan.exploit;
  if (code < 0) return exploitInScan(code);
  if (type === MESSAGE_TYPE.alive && !scan.versions) return 'shield_bad_version';
  return eludesDecoder(bytes, at + 1, code, body.schema) ? 'shield_disguised' : undefined;
}

/** Follows memberlist util.go `decodeCompoundMessage`. */
function visitCompound(
  bytes: Uint8Array,
  at: number,
  end: number,
  depth: number,
  scan: Scan,
): ShieldReason | undefined {
  if (at >= end) return undefined;
  const count = bytes[at] as number;
  const table = at + 1;
  const partsAt = table + 2 * count;
  // Before v0.2.4, memberlist computes the size of the length table (`count * 2`) in one byte, so the size wraps at
  // 256. Those releases then check the wrong size and read the parts from `wrappedAt`. The scan must therefore also
  // check the parts at that offset.
  const wrappedAt = table + ((2 * count) & 0xff);
  if (partsAt > end) return wrappedAt !== partsAt && wrappedAt <= end ? 'shield_empty_message' : undefined;
  const exploit = visitParts(bytes, table, count, partsAt, end, depth, scan);
  if (exploit !== undefined || wrappedAt === partsAt || !scan.datagram) return exploit;
  return visitParts(bytes, table, count, wrappedAt, end, depth, scan);
}

function visitParts(
  bytes: Uint8Array,
  table: number,
  count: number,
  partsAt: number,
  end: number,
  depth: number,
  scan: Scan,
): ShieldReason | undefined {
  let at = partsAt;
  for (let i = table; i < table + 2 * count; i += 2) {
    const next = at + (((bytes[i] as number) << 8) | (bytes[i + 1] as number));
    if (next > end) return undefined;
    const exploit = visit(bytes, at, next, depth + 1, scan);
    if (exploit !== undefined) return exploit;
    at = next;
  }
  return undefined;
}

/** Follows memberlist util.go `decompressPayload`, including Snappy from Grafana's fork. */
function visitCompress(
  bytes: Uint8Array,
  at: number,
  end: number,
  depth: number,
  scan: Scan,
): ShieldReason | undefined {
  scan.bufAt = 0;
  scan.bufEnd = 0;
  scan.algorithm = COMPRESS_ALGORITHM.lzw;
  const code = scanStruct(bytes, at, end, COMPRESS_PLAN, visitCompressField, scan);
  if (code < 0) return code === STOP ? scan.exploit : exploitInScan(code);
  if (eludesDecoder(bytes, at, code, COMPRESS)) return 'shield_disguised';
  const { algorithm } = scan;
  if (algorithm !== COMPRESS_ALGORITHM.lzw && algorithm !== COMPRESS_ALGORITHM.snappy) return undefined;
  scan.layers ??= [];
  scan.layers.push({ buf: bytes.subarray(scan.bufAt, scan.bufEnd), algorithm, depth });
  return undefined;
}

/** A field check returns this to end the scan, and stores what it found in `scan.exploit`. */
const STOP = SCAN.lowest - 1;

function stop(exploit: ShieldReason | undefined, scan: Scan): number {
  scan.exploit = exploit;
  return exploit === undefined ? 0 : STOP;
}

const COMPRESS_PLAN = scanPlan(COMPRESS);

function visitCompressField(field: number, bytes: Uint8Array, at: number, end: number, scan: Scan): number {
  if (field === 0) scan.algorithm = integerAt(bytes, at);
  else if (isList(bytes[at])) return stop('shield_disguised', scan);
  else if (rawStart(bytes, at) >= 0) {
    scan.bufAt = rawStart(bytes, at);
    scan.bufEnd = end;
  }
  return 0;
}

/**
 * Checks an address that the app would send to. net.go `handlePing` responds to SourceAddr. `handleIndirectPing` probes
 * Target, and forwards the response to SourceAddr.
 */
function visitAddress(bytes: Uint8Array, at: number, port: number, scan: Scan): number {
  const size = bytesLength(bytes, at);
  // Go sends only to addresses that are 4 or 16 bytes long.
  if (size !== 4 && size !== 16) return 0;
  const start = rawStart(bytes, at);
  if (start < 0) return isList(bytes[at]) ? stop('shield_disguised', scan) : 0;
  const address = size === 4 ? ADDRESS_IPV4 : ADDRESS;
  for (let i = 0; i < size; i++) address[ADDRESS_BYTES - size + i] = bytes[start + i] as number;
  return stop(scan.mayReach?.(address, port) === true ? undefined : 'shield_reflection', scan);
}

function visitField(field: number, bytes: Uint8Array, at: number, end: number, scan: Scan): number {
  const watch = scan.watches[field];
  if (watch === WATCH.address) return visitAddress(bytes, at, 0, scan);
  if (watch === WATCH.incarnation) return stop(exploitInIncarnation(integerAt(bytes, at)), scan);
  if (watch === WATCH.target) scan.targetAt = at;
  else if (watch === WATCH.port) scan.port = integerAt(bytes, at);
  else {
    scan.versions = true;
    return stop(exploitInVersions(bytes, at, end, true), scan);
  }
  return 0;
}

/** Describes which fields of a message type are checked for exploits, and how. */
interface Body {
  readonly schema: Schema;
  readonly plan: ScanPlan;
  /** Says which check to apply to each field. Each entry is one of the constants in WATCH. */
  readonly watches: Uint8Array;
}

const WATCH = { nothing: 0, address: 1, versions: 2, incarnation: 3, target: 4, port: 5 } as const;

const WATCHED: Readonly<Record<string, number>> = {
  SourceAddr: WATCH.address,
  Vsn: WATCH.versions,
  Incarnation: WATCH.incarnation,
};

const WATCHED_OF_PROBES: Readonly<Record<string, number>> = { ...WATCHED, Target: WATCH.target, Port: WATCH.port };

function bodyOf(type: keyof typeof MESSAGE_SCHEMAS): Body {
  const schema = MESSAGE_SCHEMAS[type];
  const watched = type === 'indirectPing' ? WATCHED_OF_PROBES : WATCHED;
  return {
    schema,
    plan: scanPlan(schema, new Set(Object.keys(watched))),
    watches: Uint8Array.from(Object.keys(schema.fields), (name) => watched[name] ?? WATCH.nothing),
  };
}

/**
 * The checks for each message type, indexed by the type byte. Some types have no entry, because memberlist only logs
 * them or passes them to the app unparsed.
 */
const BODIES: readonly (Body | undefined)[] = Array.from({ length: 256 }, (_, byte) => {
  const type = (['ping', 'indirectPing', 'ackResp', 'nackResp', 'suspect', 'alive', 'dead'] as const).find(
    (name) => MESSAGE_TYPE[name] === byte,
  );
  return type === undefined ? undefined : bodyOf(type);
});

/**
 * Every memberlist release since v0.1.0 writes six version bytes, in alive messages and in push/pull rows (state.go
 * `BuildVsnArray`).
 */
const VERSION_BYTES = 6;

/**
 * The highest incarnation number that this exploit filter allows. A member refutes a suspect or dead message by
 * announcing a higher incarnation. Near 2^32 there is no higher number, so such a message would exclude the member
 * permanently. memberlist itself has no limit in any release up to v0.7.0.
 */
export const INCARNATION_MAX = 0xffff_ffff - 2 ** 16;

/**
 * Checks the list of versions at `at`, which must be a complete value. If the list is shorter than six bytes,
 * memberlist up to v0.6.0 reads past its end (state.go `aliveNode`, `verifyProtocol`). An empty list is harmful only if
 * it is in an alive message, memberlist is v0.1.3 or older, and the app sets an Alive delegate. If a push/pull row has
 * an empty list, `verifyProtocol` refuses the push/pull.
 */
function exploitInVersions(
  bytes: Uint8Array,
  at: number,
  end: number,
  emptyIsExploit: boolean,
): ShieldReason | undefined {
  if (isList(bytes[at])) return 'shield_disguised';
  const start = rawStart(bytes, at);
  const size = start < 0 ? 0 : end - start;
  return size >= VERSION_BYTES || (size === 0 && !emptyIsExploit) ? undefined : 'shield_bad_version';
}

function exploitInIncarnation(incarnation: number): ShieldReason | undefined {
  return incarnation > INCARNATION_MAX ? 'shield_bad_incarnation' : undefined;
}

/** Maps a scan's result (msgpack-scan.ts) to an exploit. A valid, truncated or unreadable struct is none. */
function exploitInScan(code: number): ShieldReason | undefined {
  if (code === SCAN.claim || code === SCAN.entries) return 'shield_bad_length';
  if (code === SCAN.depth) return 'shield_bomb';
  return code === SCAN.disguised ? 'shield_disguised' : undefined;
}

export interface StreamShieldLimits {
  /** The most members that a push/pull may announce. */
  readonly pushPullNodes: number;
  /** The maximum size of a user state or user message. */
  readonly userStateBytes: number;
  /** The maximum size of a compressed message after decompression. */
  readonly decompressedBytes: number;
}

export const DEFAULT_STREAM_SHIELD_LIMITS: StreamShieldLimits = {
  // This limit is ten times the size of the largest known rings. With it, one push/pull can make the app reserve at
  // most 7.3 MB, whereas memberlist itself allows 117 MB.
  pushPullNodes: 65_536,
  userStateBytes: USER_STATE_MAX_BYTES,
  decompressedBytes: DECOMPRESSED_MAX_BYTES,
};

export interface StreamShieldState {
  /** `hold` means that more input is needed. `clear` and `exploit` are final. */
  readonly state: 'hold' | 'clear' | 'exploit';
  readonly reason?: ShieldReason;
}

/**
 * Scans one message of a stream that uses memberlist's own TCP transport. The scan stops once the remaining bytes
 * cannot be harmful. User states and user messages need no scan, because their lengths are known.
 */
export interface StreamShield {
  push(chunk: Uint8Array): Work<StreamShieldState>;
  /** Signals the end of the input. A message does not count as an exploit merely because it is truncated. */
  end(): StreamShieldState;
  /**
   * How many bytes memberlist would allocate for the part of the message read so far. This covers a push/pull's member
   * list, the user state or user message, and decompression.
   */
  announcedBytes(): number;
}

/**
 * The size of memberlist's `pushNodeState` struct on a 64-bit machine. `readRemoteState` allocates this much for each
 * member that a push/pull header declares.
 */
const ROW_BYTES = 112;

const HOLD: StreamShieldState = Object.freeze({ state: 'hold' });
const CLEAR: StreamShieldState = Object.freeze({ state: 'clear' });

/**
 * Maps the parse failures that indicate an exploit to their reject reasons. Any other failure is harmless: memberlist
 * cannot parse such a message either, and only logs it.
 */
const EXPLOIT_OF_FAILURE: Partial<Record<CodecReason, ShieldReason>> = {
  empty: 'shield_empty_message',
  length_claim: 'shield_bad_length',
  entries_limit: 'shield_bad_length',
  nodes_limit: 'shield_bad_length',
  user_bytes_limit: 'shield_bad_length',
  depth_limit: 'shield_bomb',
  expanded_limit: 'shield_bomb',
  disguised: 'shield_disguised',
};

const ROW = scanPlan(PUSH_PULL_NODE);
const [INCARNATION, VSN] = ['Incarnation', 'Vsn'].map((name) => Object.keys(PUSH_PULL_NODE.fields).indexOf(name));

interface RowScan {
  exploit: ShieldReason | undefined;
}

/** The checks of a StreamShield, for a caller that reads the message itself. */
export interface StreamChecks extends Pick<StreamShield, 'announcedBytes'> {
  readonly visitor: StreamVisitor;
  /** Takes the reader's progress after each chunk. `isOver` means that no more bytes will come. */
  judge(progress: StreamProgress, isOver: boolean): StreamShieldState;
}

export function createShieldedReader(visitor: StreamVisitor, limits: StreamShieldLimits): StreamReader {
  return createStreamReader(visitor, { userBytes: limits.userStateBytes, expandedBytes: limits.decompressedBytes });
}

export function createStreamShield(limits: StreamShieldLimits = DEFAULT_STREAM_SHIELD_LIMITS): StreamShield {
  const { visitor, judge, announcedBytes } = createStreamChecks(limits);
  const reader = createShieldedReader(visitor, limits);
  let verdict = HOLD;
  return {
    *push(chunk) {
      if (verdict === HOLD) verdict = judge(yield* reader.push(chunk), false);
      return verdict;
    },
    end() {
      if (verdict === HOLD) verdict = judge(reader.end(), true);
      return verdict;
    },
    announcedBytes,
  };
}

export function createStreamChecks(limits: StreamShieldLimits): StreamChecks {
  let exploit: ShieldReason | undefined;
  let announced = 0;
  let copies = 1;
  const row: RowScan = { exploit: undefined };
  const visitor: StreamVisitor = {
    pushPull({ nodes, userStateBytes }) {
      announced += nodes * ROW_BYTES + userStateBytes * copies;
      if (nodes > limits.pushPullNodes) exploit ??= 'shield_push_pull_size';
    },
    userMessage(bytes) {
      announced += bytes * copies;
    },
    compressed(_algorithm, bytes) {
      // memberlist holds the compressed bytes, the decompressed bytes and the decoded values in memory at the same
      // time.
      announced += bytes;
      copies = 2;
    },
    row(bytes, at, end) {
      exploit ??= exploitInRow(row, bytes, at, end);
    },
  };
  return {
    visitor,
    judge({ state, failure }, isOver) {
      const reason = exploit ?? (failure === undefined ? undefined : EXPLOIT_OF_FAILURE[failure.reason]);
      if (reason !== undefined) return { state: 'exploit', reason };
      return state !== 'reading' || isOver ? CLEAR : HOLD;
    },
    announcedBytes: () => announced,
  };
}

function exploitInRow(row: RowScan, bytes: Uint8Array, at: number, end: number): ShieldReason | undefined {
  row.exploit = undefined;
  scanStruct(bytes, at, end, ROW, visitRowField, row);
  return row.exploit ?? (eludesDecoder(bytes, at, end, PUSH_PULL_NODE) ? 'shield_disguised' : undefined);
}

function visitRowField(field: number, bytes: Uint8Array, at: number, end: number, row: RowScan): number {
  if (field === VSN) row.exploit = exploitInVersions(bytes, at, end, false);
  else if (field === INCARNATION) row.exploit = exploitInIncarnation(integerAt(bytes, at));
  return row.exploit === undefined ? 0 : STOP;
}

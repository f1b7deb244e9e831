/**
 * Applies the rules of quarantine.ts to packets and streams. The input is the plaintext payload after the label. The
 * layers of a message are preserved: a compound gets a new count, a compressed message is recompressed with the same
 * algorithm, and a checksum is recomputed.
 *
 * Input that memberlist cannot parse is left unchanged, because memberlist ignores it. Input beyond the decoder's
 * limits is also left unchanged, because the exploit filter (policy/shield.ts) rejects it.
 */

import {
  compressAlgorithm,
  compressMessageInSteps,
  decompressMessage,
  expandedLeftAfter,
} from '../../protocol/codec/compression.ts';
import { decodeStruct, encodeStruct } from '../../protocol/codec/msgpack.ts';
import { decodeSnappy, encodeSnappy } from '../../protocol/codec/snappy.ts';
import {
  decodeKvPair,
  encodeKvPair,
  encodeLength,
  encodeTombstone,
  filterRingDesc,
  RING_CODEC,
} from '../../protocol/dskit-ring.ts';
import {
  PACKET_DEPTH_MAX,
  PACKET_EXPANDED_MAX_BYTES,
  PACKET_MESSAGES_MAX,
  PUSH_PULL_NODES_MAX,
} from '../../protocol/limits.ts';
import { MESSAGE_TYPE } from '../../protocol/message-type.ts';
import {
  decodeMessage,
  decompressStreamInSteps,
  type Message,
  NODE_STATE,
  PUSH_PULL_HEADER,
  PUSH_PULL_NODE,
} from '../../protocol/messages.ts';
import { crcHeader, decodeCompound, encodeCompound, MESSAGE_COST, removeCrc } from '../../protocol/packet.ts';
import { Scratch } from '../../protocol/scratch.ts';
import { join, type Work } from '../../protocol/work.ts';
import { type FrameSource, isFromPeer } from '../gossip.ts';
import { readsUserMessages } from '../read-gossip.ts';
import {
  type EntryFate,
  fateOfMessage,
  fateOfRow,
  type QuarantineSet,
  stripsInstance,
  TableWriter,
} from './quarantine.ts';

type FrameWay = Pick<FrameSource, 'direction' | 'transport' | 'answer'>;

interface QuarantinedPacket {
  /** The original packet if nothing was removed, otherwise a new buffer. Undefined if nothing is left. */
  readonly packet: Uint8Array | undefined;
  /** The number of foreign members' alive entries and dskit instances that were removed. */
  readonly stripped: number;
  /** The number of other messages that quarantine removed. These are not included in `stripped`. */
  readonly dropped: number;
}

interface Filtering extends KvFiltering {
  readonly part: PacketPart;
  dropped: number;
  visitsLeft: number;
}

/** Message types that no rule applies to, and that therefore need no decoding. */
const UNTOUCHED: ReadonlySet<number | undefined> = new Set([MESSAGE_TYPE.ackResp, MESSAGE_TYPE.nackResp]);

/**
 * The message types that must not reach a pod that has taken over a member's address. Alive and user messages would
 * reveal our ring to that pod. An indirect ping does not name its receiver, so the pod would obey it. The pod would
 * ping one of our members, and reply to the sender. Both of those packets would carry broadcasts from the pod's ring
 * into ours.
 */
export const FOR_MEMBERS_ONLY: ReadonlySet<number | undefined> = new Set([
  MESSAGE_TYPE.alive,
  MESSAGE_TYPE.user,
  MESSAGE_TYPE.indirectPing,
]);

/**
 * Which messages of a packet to keep. `broadcasts` keeps only alive messages, user messages and indirect pings
 * (FOR_MEMBERS_ONLY). `vital` keeps only the other types, such as pings, acks, and suspect and dead messages.
 */
export type PacketPart = 'all' | 'vital' | 'broadcasts';

/**
 * Applies quarantine to a packet. Also removes every message that is not in `part`, even if the message is about one of
 * our own members. Never throws.
 */
export function* quarantinePacket(
  packet: Uint8Array,
  set: QuarantineSet,
  way: FrameWay,
  part: PacketPart = 'all',
): Work<QuarantinedPacket> {
  const body = removeCrc(packet);
  if (!body.ok || UNTOUCHED.has(body.value[0])) return { packet, stripped: 0, dropped: 0 };
  const bounds = { visitsLeft: PACKET_MESSAGES_MAX, expandedLeft: PACKET_EXPANDED_MAX_BYTES };
  const filtering = { set, way, part, stripped: 0, dropped: 0, ...bounds };
  const kept = yield* visit(body.value, 0, filtering);
  const { stripped, dropped } = filtering;
  if (kept === body.value) return { packet, stripped, dropped };
  return {
    packet: kept === undefined || body.value === packet ? kept : yield* join([crcHeader(kept), kept]),
    stripped,
    dropped,
  };
}

/** Filters one message. Returns the same object if nothing was removed, or undefined if nothing is left. */
function* visit(command: Uint8Array, depth: number, filtering: Filtering): Work<Uint8Array | undefined> {
  if (filtering.visitsLeft-- <= 0) return command;
  const type = command[0];
  if (type === MESSAGE_TYPE.compound)
    return depth < PACKET_DEPTH_MAX ? yield* visitCompound(command, depth, filtering) : command;
  if (type === MESSAGE_TYPE.compress)
    return depth < PACKET_DEPTH_MAX ? yield* visitCompress(command, depth, filtering) : command;
  if (filtering.part === (FOR_MEMBERS_ONLY.has(type) ? 'vital' : 'broadcasts')) return undefined;
  if (UNTOUCHED.has(type)) return command;
  if (type === MESSAGE_TYPE.user) return yield* visitUser(command, filtering);
  const message = decodeMessage(command);
  if (!message.ok) return command;
  const fate = fateInPacket(message.value, filtering);
  if (fate === 'pass') return command;
  if (fate === 'strip') filtering.stripped++;
  else filtering.dropped++;
  return undefined;
}

function fateInPacket(message: Message, { set, way }: Filtering): EntryFate {
  if (message.type === 'dead' && set.isDeclaredLeft(message.Node)) return 'drop';
  if (message.type === 'alive' && !isFromPeer(way) && set.isWithheld(message.Addr)) return 'strip';
  return fateOfMessage(message, set);
}

function* visitUser(command: Uint8Array, filtering: Filtering): Work<Uint8Array> {
  if (!readsUserMessages(filtering.way)) return command;
  const pair = command.subarray(1);
  const left = yield* quarantinePair(pair, filtering);
  return left === pair ? command : yield* join([command.subarray(0, 1), left]);
}

function* visitCompound(command: Uint8Array, depth: number, filtering: Filtering): Work<Uint8Array | undefined> {
  const compound = decodeCompound(command);
  if (!compound.ok) return command;
  const { parts } = compound.value;
  const kept: Uint8Array[] = [];
  let changed = false;
  for (const part of parts) {
    const left = yield* visit(part, depth + 1, filtering);
    if (left !== part) changed = true;
    if (left !== undefined) kept.push(left);
    yield MESSAGE_COST;
  }
  if (!changed) return command;
  return kept.length === 0 ? undefined : encodeCompound(kept);
}

function* visitCompress(command: Uint8Array, depth: number, filtering: Filtering): Work<Uint8Array | undefined> {
  const inner = yield* decompressMessage(command, filtering.expandedLeft);
  filtering.expandedLeft = expandedLeftAfter(filtering.expandedLeft, inner);
  const algorithm = compressAlgorithm(command);
  if (!inner.ok || algorithm === undefined) return command;
  const left = yield* visit(inner.value, depth + 1, filtering);
  if (left === inner.value) return command;
  return left === undefined ? undefined : yield* compressMessageInSteps(left, algorithm);
}

export interface QuarantinedStream {
  /** The same buffer if nothing was removed. Undefined for a probe to or from a foreign member. */
  readonly message: Uint8Array | undefined;
  /** The number of foreign entries that were removed: alive members in the member list, and dskit instances. */
  readonly stripped: number;
  /** The number of pings and other member list rows that were removed. These are not included in `stripped`. */
  readonly dropped: number;
}

/**
 * Applies quarantine to the complete message of a stream. The message is either a push/pull, or a ping that memberlist
 * retries over TCP after UDP got no response. memberlist does not read any bytes after the message, and this function
 * keeps them. Never throws.
 */
export function* quarantinePushPull(
  message: Uint8Array,
  set: QuarantineSet,
  source: FrameSource,
  decompressedMax?: number,
): Work<QuarantinedStream> {
  const untouched = { message, stripped: 0, dropped: 0 };
  const opened = yield* decompressStreamInSteps(message, decompressedMax);
  if (!opened.ok) return untouched;
  const algorithm = opened.value.compressed ? compressAlgorithm(message) : undefined;
  return (yield* quarantineDecompressed(opened.value.message, algorithm, set, source)) ?? untouched;
}

/**
 * Like `quarantinePushPull`, for a message that has already been decompressed. A changed message is compressed again
 * with `algorithm`. Returns undefined if nothing was removed.
 */
export function* quarantineDecompressed(
  plain: Uint8Array,
  algorithm: 0 | 1 | undefined,
  set: QuarantineSet,
  source: FrameSource,
): Work<QuarantinedStream | undefined> {
  if (plain[0] === MESSAGE_TYPE.ping) return quarantinePing(plain, set);
  const table = plain[0] === MESSAGE_TYPE.pushPull ? yield* strippedTable(plain, set, source) : undefined;
  if (table === undefined) return undefined;
  const { bytes, stripped, dropped } = table;
  return {
    message: algorithm === undefined ? bytes : yield* compressMessageInSteps(bytes, algorithm),
    stripped,
    dropped,
  };
}

function quarantinePing(plain: Uint8Array, set: QuarantineSet): QuarantinedStream | undefined {
  const ping = decodeMessage(plain);
  const passes = !ping.ok || fateOfMessage(ping.value, set) === 'pass';
  return passes ? undefined : { message: undefined, stripped: 0, dropped: 1 };
}

/**
 * The position of a row in a push/pull's member list that quarantine may remove. The row either reports one of our
 * members as suspect, dead or left, or reports a foreign member as alive.
 */
interface RowAt {
  readonly at: number;
  readonly end: number;
  readonly isAccusation: boolean;
}

type StrippedTable = Omit<QuarantinedStream, 'message'> & { readonly bytes: Uint8Array };

/**
 * Applies quarantine to a push/pull. Returns undefined if nothing was removed, or if the message is incomplete. The
 * remaining rows of its member list keep their exact bytes.
 */
function* strippedTable(plain: Uint8Array, set: QuarantineSet, source: FrameSource): Work<StrippedTable | undefined> {
  const read = decodeStruct(plain, 1, PUSH_PULL_HEADER);
  if (!read.ok) return undefined;
  const { Nodes, UserStateLen, Join } = read.value.fields;
  if (Nodes < 0 || Nodes > PUSH_PULL_NODES_MAX || UserStateLen < 0) return undefined;
  const writer = new TableWriter(source, set);
  const ruledOut: RowAt[] = [];
  const withheld: RowAt[] = [];
  let hasPassingMember = false;
  let at = read.value.end;
  for (let i = 0; i < Nodes; i++) {
    const row = decodeStruct(plain, at, PUSH_PULL_NODE);
    if (!row.ok) return undefined;
    const { fields, end } = row.value;
    writer.read(fields);
    const fate = set.isDeclaredLeftRow(fields) ? 'strip' : fateOfRow(fields, set, false);
    if (fate !== 'pass') ruledOut.push({ at, end, isAccusation: fate === 'drop' });
    else if (fields.State === NODE_STATE.alive && !isFromPeer(source)) {
      if (set.isWithheld(fields.Addr)) withheld.push({ at, end, isAccusation: false });
      else hasPassingMember = true;
    }
    at = end;
    yield MESSAGE_COST;
  }
  // A table always lists its writer. If every member would be withheld, the app advertises an address that the fence
  // does not know, and its join would have no effect without that row.
  const doubted = hasPassingMember ? [...ruledOut, ...withheld].sort((a, b) => a.at - b.at) : ruledOut;
  const foreignAlive = doubted.filter(({ isAccusation }) => !isAccusation);
  const removed = writer.isForeignWriter() ? doubted : foreignAlive;
  const end = at + UserStateLen;
  if (plain.length < end) return undefined;
  const filtering = { set, way: source, stripped: 0, expandedLeft: PACKET_EXPANDED_MAX_BYTES };
  const userState = plain.subarray(at, end);
  const state = readsUserMessages(source) ? yield* quarantineState(userState, filtering) : userState;
  if (removed.length + filtering.stripped === 0) return undefined;
  const header = { Nodes: Nodes - removed.length, UserStateLen: state.length, Join };
  const head = encodeStruct(header, PUSH_PULL_HEADER);
  // The remaining rows are copied in contiguous runs, so that a table of thousands needs few subarrays.
  const starts = [read.value.end, ...removed.map((row) => row.end)];
  const rows = starts.map((start, i) => plain.subarray(start, removed[i]?.at ?? at));
  const bytes = yield* join([plain.subarray(0, 1), head, ...rows, state, plain.subarray(end)]);
  return { bytes, stripped: foreignAlive.length + filtering.stripped, dropped: removed.length - foreignAlive.length };
}

const LENGTH_BYTES = 4;

/** The state that is shared while quarantine filters the dskit key-value pairs of one packet or stream. */
interface KvFiltering {
  readonly set: QuarantineSet;
  readonly way: FrameWay;
  /** The number of foreign instances that quarantine removed or marked as LEFT. */
  stripped: number;
  /** The remaining decompression budget for hash rings, in bytes. */
  expandedLeft: number;
}

/**
 * Removes the foreign instances from a dskit key-value pair that holds a hash ring. Returns the same object if nothing
 * changed, or if dskit could not parse the pair.
 *
 * If the pair is going to our app, this function also adds a LEFT tombstone for each foreign instance that the app
 * already lists. The tombstone carries the timestamp of the instance's own last heartbeat, so a wrong wall clock on
 * this node does not affect it.
 *
 * Partition rings are never changed. Their owners have no address, and two clusters can use the same owner IDs and
 * partition numbers, so removing an entry could remove one of ours.
 */
function* quarantinePair(bytes: Uint8Array, filtering: KvFiltering): Work<Uint8Array> {
  const { set, way } = filtering;
  if (set.instances.isEmpty) return bytes;
  const pair = decodeKvPair(bytes);
  if (!pair.ok || pair.value.codec !== RING_CODEC) return bytes;
  using scratch = new Scratch();
  const desc = yield* decodeSnappy(pair.value.value, filtering.expandedLeft, scratch);
  if (!desc.ok) return bytes;
  filtering.expandedLeft -= desc.value.length;
  const byPeer = isFromPeer(way);
  let stripped = 0;
  const left = yield* filterRingDesc(desc.value, {
    mayDrop: set.instances.hasId,
    drops(instance) {
      const strips = stripsInstance(instance, set, byPeer);
      if (strips) stripped++;
      return strips;
    },
  });
  const held = byPeer ? set.held(pair.value.key) : [];
  if (left === undefined || stripped + held.length === 0) return bytes;
  filtering.stripped += stripped + held.length;
  // If an instance ID appears twice, dskit uses the last entry. So put the tombstones first: if one of our instances
  // has the same ID as a tombstone, our instance wins.
  const value = yield* encodeSnappy(yield* join([...held.map(encodeTombstone), left]));
  return yield* encodeKvPair({ ...pair.value, value });
}

/**
 * Applies quarantine to a push/pull's user state. The state is a sequence of dskit key-value pairs, each preceded by
 * its 32-bit length. Everything from the first incomplete pair onwards is left unchanged.
 */
function* quarantineState(state: Uint8Array, filtering: KvFiltering): Work<Uint8Array> {
  const view = new DataView(state.buffer, state.byteOffset, state.length);
  const parts: Uint8Array[] = [];
  let keptFrom = 0;
  for (let at = 0; at + LENGTH_BYTES <= state.length;) {
    const from = at + LENGTH_BYTES;
    const end = from + view.getUint32(at);
    if (end > state.length) break;
    const pair = state.subarray(from, end);
    const left = yield* quarantinePair(pair, filtering);
    if (left !== pair) {
      parts.push(state.subarray(keptFrom, at), encodeLength(left), left);
      keptFrom = end;
    }
    at = end;
    yield MESSAGE_COST;
  }
  return keptFrom === 0 ? state : yield* join([...parts, state.subarray(keptFrom)]);
}

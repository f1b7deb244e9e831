/**
 * A bounded queue of what waits to be inspected: a queue of bytes in shared memory, with one writer and one reader, each in any thread. The
 * writer never waits. A frame that finds no room is skipped and counted. It was forwarded before, so only information is lost. A stream is
 * read up to where the first of its bytes found no room, and then ends as incomplete.
 *
 * Layout, in 32-bit words: bytes written and bytes taken (both wrap at 2^32), a count for each of INSPECTION_SKIP_REASONS, where the
 * records begin (ORIGIN), unused words up to SLOTS_AT, a slot for each open stream (FREE, OPEN or SATISFIED). Then the records, each at a
 * multiple of 16: its size, its type with the stream's slot above the lowest byte, the length of its payload, ms since its stream was
 * opened; then a FrameSource (PACKET and STREAM_OPENED) and the payload. A record that would cross the end starts at the beginning, and
 * WRAP stands in its place.
 */
import type { FrameSource } from '../../core/gossip/gossip.ts';
import type { StreamTap } from '../contract.ts';
import { readSource, SOURCE_MAX_BYTES, sourceBytes, writeSource } from './frame-source.ts';

/**
 * Why a frame, or the rest of a stream, was forwarded without being inspected: the reasons of
 * `inspection_skipped_total`. Only append.
 */
export const INSPECTION_SKIP_REASONS = ['queue_full', 'frame_too_large', 'streams_limit', 'stream_cut_short'] as const;
type InspectionSkipReason = (typeof INSPECTION_SKIP_REASONS)[number];
export type InspectionSkipped = Readonly<Record<InspectionSkipReason, number>>;

/** Reads frames. Never throws, and may keep the bytes that it is given. */
export interface Inspector {
  packet(source: FrameSource, bytes: Uint8Array): void;
  /** Called when the first bytes of a stream are read. */
  stream(source: FrameSource): StreamInspector;
}

/** Reads one direction of a stream to its end. */
interface StreamInspector {
  /**
   * Takes the next bytes, and the time at which they passed, because frames are not read in their order of arrival. Returns false when the
   * rest is of no interest.
   */
  push(chunk: Uint8Array, atMs: number): boolean;
  end(complete: boolean): void;
}

const WRITTEN = 0;
const TAKEN = 1;
/** In the order of INSPECTION_SKIP_REASONS. */
const QUEUE_FULL = 2;
const FRAME_TOO_LARGE = 3;
const STREAMS_LIMIT = 4;
const STREAM_CUT_SHORT = 5;
/**
 * The value of WRITTEN that corresponds to the start of the memory. It changes only while the queue is empty, so it never changes under the
 * reader.
 */
const ORIGIN = 6;
const SLOTS_AT = 16;
/** Directions of streams that are inspected at once; memberlist itself takes at most 128 push/pulls. */
export const INSPECTED_STREAMS_MAX = 128;
const HEAD_BYTES = (SLOTS_AT + INSPECTED_STREAMS_MAX) * Int32Array.BYTES_PER_ELEMENT;

const FREE = 0;
const OPEN = 1;
/** The inspector wants no more of this stream: its bytes need not be written. */
const SATISFIED = 2;

const PACKET = 0;
const STREAM_OPENED = 1;
const STREAM_BYTES = 2;
const STREAM_COMPLETE = 3;
const STREAM_INCOMPLETE = 4;

/** The head of a record; records begin at its multiples. */
const RECORD_BYTES = 16;
const WRAP = 0xffff_ffff;
const AGE_MAX_MS = 0xffff_ffff;
/** Longer chunks of a stream become several records, because a record is inspected in one go. */
const CHUNK_MAX_BYTES = 16 * 1024;
/** The writer of an empty queue goes back to its beginning once it has written this much, so that a queue that is seldom full uses little memory. */
const RESTART_BYTES = 4 * 1024;
/** Up to this length, copying byte by byte is cheaper than making a view and calling `set`. */
const SMALL_BYTES = 512;
/** The share of the stream slots that one peer may use, so that a peer that keeps its streams open cannot hide what others say. */
const PEER_PART = 1 / 4;

const sizeOf = (contentBytes: number): number => (RECORD_BYTES + contentBytes + RECORD_BYTES - 1) & -RECORD_BYTES;

/**
 * Makes the memory of a queue with room for `capacity` bytes of records, a power of two. Memory is used only as far as
 * the queue was ever filled.
 */
export function createInspectionQueue(capacity: number): SharedArrayBuffer {
  return new SharedArrayBuffer(HEAD_BYTES + capacity);
}

/** The memory of a queue, for either end. */
function viewsOf(buffer: ArrayBufferLike) {
  const capacity = buffer.byteLength - HEAD_BYTES;
  if (capacity < 4 * CHUNK_MAX_BYTES || (capacity & (capacity - 1)) !== 0) {
    throw new RangeError('the capacity of an inspection queue is a power of two of at least 64 KiB');
  }
  const words = new Int32Array(buffer, 0, HEAD_BYTES / Int32Array.BYTES_PER_ELEMENT);
  return {
    capacity,
    words,
    records: Buffer.from(buffer, HEAD_BYTES),
    /** The same memory as 32-bit words, for the record headers. */
    heads: new Uint32Array(buffer, HEAD_BYTES),
    /** Converts a position, counted in bytes written, to an offset in `records`. */
    place: (position: number): number => (position - (words[ORIGIN] ?? 0)) & (capacity - 1),
  };
}

export interface QueueWriterOptions {
  /** How many streams may be open at once, until their end was read; at most INSPECTED_STREAMS_MAX. */
  readonly streams: number;
  /** The clock of the sources. */
  now(): number;
  /** Called after each record. */
  readonly onWritten?: (() => void) | undefined;
}

/** The writing end of a queue. A queue has one, in one thread. */
export function createQueueWriter(buffer: ArrayBufferLike, options: QueueWriterOptions) {
  const { capacity, words, records, heads, place } = viewsOf(buffer);
  const { streams, now, onWritten } = options;
  /** A larger record could find no room even in an empty queue, because it must not cross the end. */
  const recordMaxBytes = capacity / 2;
  /** The peer of each slot in use. */
  const peers = new Array<string | undefined>(streams).fill(undefined);
  /** Streams whose end is not written yet: room for it is kept free. */
  let unended = 0;
  let next = 0;

  /**
   * Only this thread writes the counts, so they need no locked addition: that would be the largest cost of a full queue.
   */
  const skip = (reason: number): void => {
    words[reason] = ((words[reason] ?? 0) + 1) | 0;
  };
  const waitingBytes = (): number => ((words[WRITTEN] ?? 0) - Atomics.load(words, TAKEN)) >>> 0;

  /** Returns how many bytes must stay unused before a record of `size`, or -1 if it has no room. */
  const gapFor = (size: number): number => {
    const used = waitingBytes();
    const written = words[WRITTEN] ?? 0;
    if (used === 0 && place(written) >= RESTART_BYTES) words[ORIGIN] = written;
    const free = capacity - used - unended * RECORD_BYTES - size;
    const toEnd = capacity - place(written);
    const gap = toEnd < size ? toEnd : 0;
    return gap <= free ? gap : -1;
  };
  /** The same for a packet, counted when it has no room. */
  const gapForPacket = (size: number): number => {
    const isTooLarge = size > recordMaxBytes;
    const gap = isTooLarge ? -1 : gapFor(size);
    if (gap < 0) skip(isTooLarge ? FRAME_TOO_LARGE : QUEUE_FULL);
    return gap;
  };
  /** Begins a record after `gap`; returns where its content goes. */
  const begin = (gap: number, size: number, type: number, payloadBytes: number, ageMs = 0): number => {
    const written = words[WRITTEN] ?? 0;
    if (gap > 0) heads[place(written) / 4] = WRAP;
    const at = place(written + gap);
    heads[at / 4] = size;
    heads[at / 4 + 1] = type;
    heads[at / 4 + 2] = payloadBytes;
    heads[at / 4 + 3] = ageMs;
    next = (written + gap + size) | 0;
    return at + RECORD_BYTES;
  };
  const copy = (from: Uint8Array, start: number, end: number, to: number): void => {
    if (end - start > SMALL_BYTES) records.set(from.subarray(start, end), to);
    else for (let i = start; i < end; i++) records[to + i - start] = from[i] as number;
  };
  /** Hands the record to the reader. */
  const finish = (): void => {
    Atomics.store(words, WRITTEN, next);
    onWritten?.();
  };

  /** Returns a free slot for a stream of `peer`, or -1 if all are taken or the peer has used its share. */
  const slotFor = (peer: string): number => {
    let free = -1;
    let ofPeer = 0;
    for (let slot = 0; slot < streams; slot++) {
      if (peers[slot] !== undefined && Atomics.load(words, SLOTS_AT + slot) === FREE) peers[slot] = undefined;
      if (peers[slot] === undefined) free = slot;
      else if (peers[slot] === peer) ofPeer++;
    }
    return ofPeer < streams * PEER_PART ? free : -1;
  };
  const tap = (slot: number, openedMs: number): StreamTap => {
    let isCut = false;
    let hasEnded = false;
    const append = (chunk: Uint8Array, from: number, to: number): void => {
      const size = sizeOf(to - from);
      const gap = gapFor(size);
      if (gap < 0) {
        isCut = true;
        skip(STREAM_CUT_SHORT);
        return;
      }
      const ageMs = Math.min(AGE_MAX_MS, Math.max(0, now() - openedMs));
      copy(chunk, from, to, begin(gap, size, STREAM_BYTES | (slot << 8), to - from, ageMs));
      finish();
    };
    return {
      push(chunk) {
        if (isCut || hasEnded || Atomics.load(words, SLOTS_AT + slot) === SATISFIED) return false;
        for (let from = 0; from < chunk.length && !isCut; from += CHUNK_MAX_BYTES) {
          append(chunk, from, Math.min(chunk.length, from + CHUNK_MAX_BYTES));
        }
        return !isCut;
      },
      end(complete) {
        if (hasEnded) return;
        hasEnded = true;
        unended--;
        const type = complete && !isCut ? STREAM_COMPLETE : STREAM_INCOMPLETE;
        begin(gapFor(RECORD_BYTES), RECORD_BYTES, type | (slot << 8), 0);
        finish();
      },
    };
  };

  return {
    waitingBytes,
    /** Whether a packet of `bytes` has room, however long its source is; if not, that is counted. */
    room: (bytes: number): boolean => gapForPacket(sizeOf(SOURCE_MAX_BYTES + bytes)) >= 0,
    /** Copies the bytes of `memory` from `at` to `end`. Returns false, and counts that, when they have no room. */
    packet(source: FrameSource, memory: Uint8Array, at: number, end: number): boolean {
      const size = sizeOf(sourceBytes(source) + end - at);
      const gap = gapForPacket(size);
      if (gap < 0) return false;
      copy(memory, at, end, writeSource(records, begin(gap, size, PACKET, end - at), source));
      finish();
      return true;
    },
    /** Opens one direction of a stream. Returns undefined, and counts that, when it has no slot or no room. */
    stream(source: FrameSource): StreamTap | undefined {
      const slot = slotFor(source.peer.address);
      if (slot < 0) {
        skip(STREAMS_LIMIT);
        return undefined;
      }
      const size = sizeOf(sourceBytes(source));
      unended++;
      const gap = gapFor(size);
      if (gap < 0) {
        unended--;
        skip(QUEUE_FULL);
        return undefined;
      }
      peers[slot] = source.peer.address;
      Atomics.store(words, SLOTS_AT + slot, OPEN);
      writeSource(records, begin(gap, size, STREAM_OPENED | (slot << 8), 0), source);
      finish();
      return tap(slot, source.atMs);
    },
  };
}

/** The reading end of a queue, which gives `inspector` copies of what it reads. A queue has one, in one thread. */
export function createQueueReader(buffer: ArrayBufferLike, inspector: Inspector) {
  const { capacity, words, records, heads, place } = viewsOf(buffer);
  /** By slot. */
  const streams: ({ readonly source: FrameSource; reader: StreamInspector | undefined } | undefined)[] = [];
  const copy = (from: number, bytes: number): Buffer => Buffer.from(records.subarray(from, from + bytes));

  /**
   * Inspects the record whose head is at `at`; returns the length of its payload, or undefined when there was nothing
   * to inspect.
   */
  const inspect = (at: number): number | undefined => {
    const type = heads[at / 4 + 1] ?? 0;
    const bytes = heads[at / 4 + 2] ?? 0;
    const slot = type >> 8;
    const contentAt = at + RECORD_BYTES;
    const stream = streams[slot];
    switch (type & 0xff) {
      case PACKET: {
        const { source, end } = readSource(records, contentAt);
        inspector.packet(source, copy(end, bytes));
        return bytes;
      }
      case STREAM_OPENED:
        streams[slot] = { source: readSource(records, contentAt).source, reader: undefined };
        return undefined;
      case STREAM_BYTES:
        if (stream === undefined || words[SLOTS_AT + slot] === SATISFIED) return undefined;
        stream.reader ??= inspector.stream(stream.source);
        if (!stream.reader.push(copy(contentAt, bytes), stream.source.atMs + (heads[at / 4 + 3] ?? 0))) {
          Atomics.store(words, SLOTS_AT + slot, SATISFIED);
        }
        return bytes;
      default:
        stream?.reader?.end((type & 0xff) === STREAM_COMPLETE);
        streams[slot] = undefined;
        Atomics.store(words, SLOTS_AT + slot, FREE);
        return 0;
    }
  };

  return {
    /** Whether the queue has a record. Every queue is polled all the time, so this is a plain read, which may be stale. */
    waiting: (): boolean => words[WRITTEN] !== words[TAKEN],
    /** Inspects the next packet, chunk or end of a stream. Returns its length; undefined: nothing waits. */
    inspectNext(): number | undefined {
      let bytes: number | undefined;
      while (bytes === undefined && Atomics.load(words, WRITTEN) !== words[TAKEN]) {
        let taken = words[TAKEN] ?? 0;
        if (heads[place(taken) / 4] === WRAP) taken += capacity - place(taken);
        const at = place(taken);
        bytes = inspect(at);
        Atomics.store(words, TAKEN, (taken + (heads[at / 4] ?? 0)) | 0);
      }
      return bytes;
    },
    /** How many frames the writer has skipped for `reason` since the start. */
    skipped: (reason: InspectionSkipReason): number =>
      Atomics.load(words, QUEUE_FULL + INSPECTION_SKIP_REASONS.indexOf(reason)) >>> 0,
  };
}

/**
 * A fixed-size queue of frames that wait for inspection. It is a ring buffer in shared memory with one writer and one
 * reader, each in any thread. The writer never blocks: a frame that does not fit is skipped and counted. The frame has
 * already been forwarded, so only information is lost. A stream is read up to the first bytes that did not fit, and
 * then ends as incomplete.
 *
 * The queue header consists of 32-bit words:
 * - bytes written and bytes read (both wrap at 2^32)
 * - one counter for each of INSPECTION_SKIP_REASONS
 * - the position at which the records begin (ORIGIN)
 * - unused words up to SLOTS_AT
 * - one slot for each open stream (FREE, OPEN or SATISFIED)
 *
 * The records follow, each at a multiple of 16. A record starts with four words: its size, its type (with the stream's
 * slot above the lowest byte), the length of its payload, and the milliseconds since its stream was opened. Then come a
 * FrameSource (for PACKET and STREAM_OPENED) and the payload. A record that would cross the end of the buffer starts at
 * the beginning instead, and a WRAP marker is written at its original position.
 */

import type { FrameSource } from '../../core/gossip/gossip.ts';
import { doSlice, type Work } from '../../core/protocol/work.ts';
import type { StreamTap } from '../contract.ts';
import { readSource, SOURCE_MAX_BYTES, sourceBytes, writeSource } from './frame-source.ts';

/**
 * Why a frame, or the rest of a stream, was forwarded without being inspected. These are the `reason` values of
 * `inspection_skipped_total`. Add new ones only at the end.
 */
export const INSPECTION_SKIP_REASONS = ['queue_full', 'frame_too_large', 'streams_limit', 'stream_cut_short'] as const;
type InspectionSkipReason = (typeof INSPECTION_SKIP_REASONS)[number];
export type InspectionSkipped = Readonly<Record<InspectionSkipReason, number>>;

/** Reads frames. It never throws, and may retain the bytes that it receives. */
export interface Inspector {
  packet(source: FrameSource, bytes: Uint8Array): Work;
  /** Called when the first bytes of a stream are read. */
  stream(source: FrameSource): StreamInspector;
}

/** Reads one direction of a stream to its end. */
interface StreamInspector {
  /**
   * Receives the next bytes, and the time at which the fence forwarded them. The time is needed because inspection does
   * not read frames in their order of arrival. Returns false if the inspector does not need the rest of the stream.
   */
  push(chunk: Uint8Array, atMs: number): Work<boolean>;
  end(complete: boolean): Work;
}

const WRITTEN = 0;
const TAKEN = 1;
/** The indexes of the skip counters in the queue header, in the order of INSPECTION_SKIP_REASONS. */
const QUEUE_FULL = 2;
const FRAME_TOO_LARGE = 3;
const STREAMS_LIMIT = 4;
const STREAM_CUT_SHORT = 5;
/**
 * The index of the ORIGIN word in the queue header. That word holds the write position (a value of WRITTEN) that
 * corresponds to the start of the buffer. The word changes only while the queue is empty, so it never changes while the
 * reader is using it.
 */
const ORIGIN = 6;
const SLOTS_AT = 16;
/**
 * The most stream directions that are inspected concurrently. memberlist itself accepts at most 128 concurrent
 * push/pulls.
 */
export const INSPECTED_STREAMS_MAX = 128;
const HEAD_BYTES = (SLOTS_AT + INSPECTED_STREAMS_MAX) * Int32Array.BYTES_PER_ELEMENT;

const FREE = 0;
const OPEN = 1;
/** A slot state: the inspector needs no more of this stream, so the writer can skip its remaining bytes. */
const SATISFIED = 2;

const PACKET = 0;
const STREAM_OPENED = 1;
const STREAM_BYTES = 2;
const STREAM_COMPLETE = 3;
const STREAM_INCOMPLETE = 4;

/** The size of a record header, and the alignment of records. */
const RECORD_BYTES = 16;
const WRAP = 0xffff_ffff;
const AGE_MAX_MS = 0xffff_ffff;
/** The most bytes of a stream that one record holds. A longer chunk is split into several records. */
const CHUNK_MAX_BYTES = 16 * 1024;
/**
 * When the queue is empty and the write position is at least this far into the buffer, the writer returns to the start
 * of the buffer. A queue that is rarely full therefore touches little memory.
 */
const RESTART_BYTES = 4 * 1024;
/** Up to this length, copying byte by byte is cheaper than making a view and calling `set`. */
const SMALL_BYTES = 512;
/**
 * The share of the stream slots that one peer may use, so that a peer that keeps its streams open cannot crowd out the
 * others.
 */
const PEER_PART = 1 / 4;

const sizeOf = (contentBytes: number): number => (RECORD_BYTES + contentBytes + RECORD_BYTES - 1) & -RECORD_BYTES;

/**
 * Allocates a queue for `capacity` bytes of records. `capacity` must be a power of two. The queue uses physical memory
 * only for the part of the buffer that has been written to.
 */
export function createInspectionQueue(capacity: number): SharedArrayBuffer {
  return new SharedArrayBuffer(HEAD_BYTES + capacity);
}

function viewsOf(buffer: ArrayBufferLike) {
  const capacity = buffer.byteLength - HEAD_BYTES;
  if (capacity < 4 * CHUNK_MAX_BYTES || (capacity & (capacity - 1)) !== 0) {
    throw new RangeError('the capacity of an inspection queue must be a power of two, and at least 64 KiB');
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
  /**
   * How many streams may be open at once, up to INSPECTED_STREAMS_MAX. A stream is open until the reader has read its
   * end.
   */
  readonly streams: number;
  /** Returns the current time, on the same clock as FrameSource.atMs. */
  now(): number;
  /** Called each time the writer has added a record to the queue. */
  readonly onWritten?: (() => void) | undefined;
}

/** Creates the writing end of a queue. A queue must have only one writer, in one thread. */
export function createQueueWriter(buffer: ArrayBufferLike, options: QueueWriterOptions) {
  const { capacity, words, records, heads, place } = viewsOf(buffer);
  const { streams, now, onWritten } = options;
  /**
   * A record must not cross the end of the buffer, so a record of more than half the capacity might not fit even into
   * an empty queue.
   */
  const recordMaxBytes = capacity / 2;
  /** The peer of each slot in use. */
  const peers = new Array<string | undefined>(streams).fill(undefined);
  /** The number of streams whose end record has not been written yet. Space is reserved for those records. */
  let unended = 0;
  let next = 0;

  /**
   * Only this thread writes the skip counters, so the addition need not be atomic. While the queue is full, an atomic
   * addition would be the writer's largest cost.
   */
  const skip = (reason: number): void => {
    words[reason] = ((words[reason] ?? 0) + 1) | 0;
  };
  const waitingBytes = (): number => ((words[WRITTEN] ?? 0) - Atomics.load(words, TAKEN)) >>> 0;

  /**
   * Returns how many bytes of the buffer the writer must leave unused before a record of `size`. Returns -1 if the
   * record does not fit.
   */
  const gapFor = (size: number): number => {
    const used = waitingBytes();
    const written = words[WRITTEN] ?? 0;
    if (used === 0 && place(written) >= RESTART_BYTES) words[ORIGIN] = written;
    const free = capacity - used - unended * RECORD_BYTES - size;
    const toEnd = capacity - place(written);
    const gap = toEnd < size ? toEnd : 0;
    return gap <= free ? gap : -1;
  };
  /** Like `gapFor`, but also counts a packet that does not fit as skipped. */
  const gapForPacket = (size: number): number => {
    const isTooLarge = size > recordMaxBytes;
    const gap = isTooLarge ? -1 : gapFor(size);
    if (gap < 0) skip(isTooLarge ? FRAME_TOO_LARGE : QUEUE_FULL);
    return gap;
  };
  /** Writes a record header after `gap`, and returns the offset for the record's content. */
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
  /** Publishes the record to the reader. */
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
    /**
     * Whether a packet of `bytes` fits, together with a FrameSource of the maximum size. If not, the packet is counted
     * as skipped.
     */
    room: (bytes: number): boolean => gapForPacket(sizeOf(SOURCE_MAX_BYTES + bytes)) >= 0,
    /** Copies the packet into the queue, or counts it as skipped and returns false. */
    packet(source: FrameSource, memory: Uint8Array, at: number, end: number): boolean {
      const size = sizeOf(sourceBytes(source) + end - at);
      const gap = gapForPacket(size);
      if (gap < 0) return false;
      copy(memory, at, end, writeSource(records, begin(gap, size, PACKET, end - at), source));
      finish();
      return true;
    },
    /** Starts queueing one direction of a stream, or counts it as skipped and returns undefined. */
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

/**
 * Creates the reading end of a queue, which passes copies of the records to `inspector`. A queue must have only one
 * reader, in one thread.
 */
export function createQueueReader(buffer: ArrayBufferLike, inspector: Inspector) {
  const { capacity, words, records, heads, place } = viewsOf(buffer);
  /** The open streams, indexed by slot. */
  const streams: ({ readonly source: FrameSource; reader: StreamInspector | undefined } | undefined)[] = [];
  const copy = (from: number, bytes: number): Buffer => Buffer.from(records.subarray(from, from + bytes));

  /**
   * Inspects the record at offset `at`. Returns the length of its payload, or undefined if there was nothing to
   * inspect.
   */
  function* inspect(at: number): Work<number | undefined> {
    const type = heads[at / 4 + 1] ?? 0;
    const bytes = heads[at / 4 + 2] ?? 0;
    const slot = type >> 8;
    const contentAt = at + RECORD_BYTES;
    const stream = streams[slot];
    switch (type & 0xff) {
      case PACKET: {
        const { source, end } = readSource(records, contentAt);
        yield* inspector.packet(source, copy(end, bytes));
        return bytes;
      }
      case STREAM_OPENED:
        streams[slot] = { source: readSource(records, contentAt).source, reader: undefined };
        return undefined;
      case STREAM_BYTES:
        if (stream === undefined || words[SLOTS_AT + slot] === SATISFIED) return undefined;
        stream.reader ??= inspector.stream(stream.source);
        if (!(yield* stream.reader.push(copy(contentAt, bytes), stream.source.atMs + (heads[at / 4 + 3] ?? 0)))) {
          Atomics.store(words, SLOTS_AT + slot, SATISFIED);
        }
        return bytes;
      default:
        if (stream?.reader !== undefined) yield* stream.reader.end((type & 0xff) === STREAM_COMPLETE);
        streams[slot] = undefined;
        Atomics.store(words, SLOTS_AT + slot, FREE);
        return 0;
    }
  }
  /** The inspection of the oldest record, if it has begun. The record stays in the queue until it has finished. */
  let unfinished: Work<number | undefined> | undefined;

  return {
    /**
     * Whether the queue has a record. Every queue is polled constantly, so this uses a cheap non-atomic read. The
     * result may be stale.
     */
    waiting: (): boolean => words[WRITTEN] !== words[TAKEN],
    isMidFrame: (): boolean => unfinished !== undefined,
    /**
     * Does one slice of the inspection of the next packet, chunk or end of a stream. Returns its length once it has
     * finished, 0 before that, and undefined if the queue is empty.
     */
    inspectNext(): number | undefined {
      let bytes: number | undefined;
      while (bytes === undefined && Atomics.load(words, WRITTEN) !== words[TAKEN]) {
        let taken = words[TAKEN] ?? 0;
        if (heads[place(taken) / 4] === WRAP) taken += capacity - place(taken);
        const at = place(taken);
        const work = unfinished ?? inspect(at);
        const slice = doSlice(work);
        unfinished = slice.done ? undefined : work;
        if (!slice.done) return 0;
        bytes = slice.value;
        Atomics.store(words, TAKEN, (taken + (heads[at / 4] ?? 0)) | 0);
      }
      return bytes;
    },
    /** Returns how many frames the writer has skipped for `reason` since startup. */
    skipped: (reason: InspectionSkipReason): number =>
      Atomics.load(words, QUEUE_FULL + INSPECTION_SKIP_REASONS.indexOf(reason)) >>> 0,
  };
}

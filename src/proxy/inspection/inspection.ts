/**
 * Inspection: reading the payload of a frame after it was forwarded or rejected, so nothing that is forwarded waits for it. Whatever thread
 * forwards copies frames into its inspection queues (queue.ts); the main thread reads them when it has time (scheduler.ts). Packets and
 * streams, passed and rejected, have a queue each, so that a flood of foreign frames cannot hide what the own members say, nor the other
 * way round.
 */
import { UDP_PAYLOAD_MAX_BYTES } from '../../core/protocol/limits.ts';
import type { InspectionQueues, PayloadAccess } from '../contract.ts';
import {
  createInspectionQueue,
  createQueueReader,
  createQueueWriter,
  INSPECTED_STREAMS_MAX,
  INSPECTION_SKIP_REASONS,
  type InspectionSkipped,
  type Inspector,
} from './queue.ts';
import type { InspectionScheduler } from './scheduler.ts';

/**
 * Holds more than a second of a busy member's packets. Older packets would be of less use, and a hundred fences that each receive more than
 * they can inspect fill their queues completely.
 */
const PACKET_QUEUE_BYTES = 256 * 1024;
/**
 * A push/pull with ten thousand members, or with several MB of dskit's keys, fits whole: it arrives faster than it is
 * read.
 */
const STREAM_QUEUE_BYTES = 8 * 1024 * 1024;
const REJECTED_STREAM_QUEUE_BYTES = 1024 * 1024;

/** Rejected streams that are inspected at once. */
export const INSPECTED_REJECTED_MAX = 64;

/**
 * The bytes of passed packets that may wait for the reader's regular run. Beyond that the reader is woken, and the rest of the queue holds
 * what arrives until it runs.
 */
const PATIENT_BYTES = (PACKET_QUEUE_BYTES / 8) * 3;

/** The queues of one thread of one fence. */
export function createInspectionQueues(): InspectionQueues {
  return {
    own: createInspectionQueue(PACKET_QUEUE_BYTES),
    rejected: createInspectionQueue(PACKET_QUEUE_BYTES),
    ownStreams: createInspectionQueue(STREAM_QUEUE_BYTES),
    rejectedStreams: createInspectionQueue(REJECTED_STREAM_QUEUE_BYTES),
  };
}

interface InspectionWriter extends Pick<PayloadAccess, 'room' | 'packet' | 'stream'> {
  /**
   * Whether the reader should be woken. That is so for streams, whose rest need not be written once the reader has enough, for rejected
   * frames, and when packets could fill their queue before the reader's regular run.
   */
  isUrgent(): boolean;
}

/**
 * The writing end of `queues`. `now`: the clock of the sources. `onWritten` is called whenever something was written.
 */
export function createInspectionWriter(
  queues: InspectionQueues,
  now: () => number,
  onWritten?: () => void,
): InspectionWriter {
  const write = (queue: SharedArrayBuffer, streams: number) => createQueueWriter(queue, { streams, now, onWritten });
  const own = write(queues.own, 0);
  const rejected = write(queues.rejected, 0);
  const ownStreams = write(queues.ownStreams, INSPECTED_STREAMS_MAX);
  const rejectedStreams = write(queues.rejectedStreams, INSPECTED_REJECTED_MAX);
  /** A packet that is longer than a datagram came by TCP and may be as large as a stream. */
  const queueFor = (isRejected: boolean, bytes: number) => {
    if (bytes > UDP_PAYLOAD_MAX_BYTES) return isRejected ? rejectedStreams : ownStreams;
    return isRejected ? rejected : own;
  };
  return {
    room: (isRejected, bytes) => queueFor(isRejected, bytes).room(bytes),
    packet: (source, memory, at, end) => void queueFor(source.rejected, end - at).packet(source, memory, at, end),
    stream: (source) => (source.rejected ? rejectedStreams : ownStreams).stream(source),
    isUrgent: () =>
      own.waitingBytes() > PATIENT_BYTES ||
      [rejected, ownStreams, rejectedStreams].some(({ waitingBytes }) => waitingBytes() > 0),
  };
}

interface InspectionOptions {
  readonly bytesPerSecond: number;
  readonly scheduler: InspectionScheduler;
  /** The clock of the sources. */
  now(): number;
  readonly inspector: Inspector;
  /** The queues that the engine's thread writes into. The main thread has queues of its own. */
  readonly threadQueues: InspectionQueues;
}

interface Inspection extends Pick<PayloadAccess, 'room' | 'packet' | 'stream'> {
  /** How many frames were skipped since the start. */
  skipped(): InspectionSkipped;
  /** Stops the inspection and discards the queued frames. */
  stop(): void;
}

/** Starts the inspection of one fence, in the main thread. */
export function createInspection(options: InspectionOptions): Inspection {
  const { scheduler, inspector, bytesPerSecond, now, threadQueues } = options;
  const queues = createInspectionQueues();
  const { room, packet, stream } = createInspectionWriter(queues, now, () => scheduler.wake());
  const readers = [queues, threadQueues].flatMap(({ own, rejected, ownStreams, rejectedStreams }) =>
    [own, rejected, ownStreams, rejectedStreams].map((queue) => createQueueReader(queue, inspector)),
  );
  const stop = scheduler.add({ queues: readers, bytesPerSecond });
  return {
    ...{ room, packet, stream, stop },
    skipped() {
      const skipped = { queue_full: 0, frame_too_large: 0, streams_limit: 0, stream_cut_short: 0 };
      for (const reason of INSPECTION_SKIP_REASONS)
        for (const queue of readers) skipped[reason] += queue.skipped(reason);
      return skipped;
    },
  };
}

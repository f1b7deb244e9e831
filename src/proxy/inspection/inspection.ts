/**
 * Inspection reads the payload of a frame after the frame was forwarded or rejected, so forwarding never waits for
 * inspection. The forwarding thread copies frames into its inspection queues (queue.ts), and the main thread reads the
 * queues when it has time (scheduler.ts). There are four queues: passed packets, rejected packets, passed streams and
 * rejected streams. So a flood of foreign frames cannot crowd out the ring's own gossip, or vice versa.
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
 * The size of a packet queue, enough for more than a second of a busy member's packets. A larger queue would only add
 * older, less useful packets. It would also cost real memory, because under overload each of a hundred fences fills its
 * queues completely.
 */
const PACKET_QUEUE_BYTES = 256 * 1024;
/**
 * The size of a stream queue. A push/pull arrives faster than it is inspected, so the whole push/pull must fit in the
 * queue. That must hold even with ten thousand members, or several MB of dskit's KV data.
 */
const STREAM_QUEUE_BYTES = 8 * 1024 * 1024;
const REJECTED_STREAM_QUEUE_BYTES = 1024 * 1024;

/** The most rejected streams that are inspected concurrently. */
export const INSPECTED_REJECTED_MAX = 64;

/**
 * How many bytes of passed packets may wait in the queue until the reader's next regular run. If more bytes are
 * waiting, the writer wakes the reader. The rest of the queue holds the packets that arrive before the reader runs.
 */
const PATIENT_BYTES = (PACKET_QUEUE_BYTES / 8) * 3;

/** Creates the queues for one thread of one fence. */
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
   * Whether the reader of the queues should be woken before its next scheduled run. That is the case if rejected frames
   * are queued, or if packets could fill their queue before that run. It is also the case if a stream is queued: the
   * sooner the reader has seen enough of a stream, the sooner the writer can stop copying it.
   */
  isUrgent(): boolean;
}

/**
 * Creates the writing end of `queues`. `now` must be the clock of FrameSource.atMs. `onWritten` is called after each
 * write.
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
  /**
   * Picks the queue for a packet. If a packet is too long for a UDP datagram, it must have arrived over TCP. Such a
   * packet may be as large as a stream, so it goes into the larger stream queue.
   */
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
  /** Returns the current time, on the same clock as FrameSource.atMs. */
  now(): number;
  readonly inspector: Inspector;
  /** The queues that the engine thread writes to. The main thread has its own. */
  readonly threadQueues: InspectionQueues;
}

interface Inspection extends Pick<PayloadAccess, 'room' | 'packet' | 'stream'> {
  /** Returns how many frames inspection has skipped since startup, for each reason, such as a full queue. */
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
    room,
    packet,
    stream,
    stop,
    skipped() {
      const skipped = { queue_full: 0, frame_too_large: 0, streams_limit: 0, stream_cut_short: 0 };
      for (const reason of INSPECTION_SKIP_REASONS)
        for (const queue of readers) skipped[reason] += queue.skipped(reason);
      return skipped;
    },
  };
}

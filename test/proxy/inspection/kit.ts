/** For tests of inspection: a clock that is moved by hand, sources of frames, and an inspector that records. */

import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import type { Inspector } from '../../../src/proxy/inspection/queue.ts';
import type { SchedulerHost } from '../../../src/proxy/inspection/scheduler.ts';

export interface ManualHost extends SchedulerHost {
  /**
   * Lets `ms` pass: work that was scheduled runs when it is due; what nobody spent counts as idle time, unless `busy`.
   */
  pass(ms: number, busy?: boolean): void;
  /** The same while others have the core. */
  starve(ms: number): void;
  /** Time that the caller's own work takes. */
  spend(ms: number): void;
}

export function manualHost(): ManualHost {
  let nowMs = 0;
  let idleMs = 0;
  let stolenMs = 0;
  let timers: { atMs: number; call: () => void }[] = [];
  return {
    now: () => nowMs,
    idleMs: () => idleMs,
    cpuMs: () => nowMs - idleMs - stolenMs,
    after(delayMs, call) {
      timers.push({ atMs: nowMs + delayMs, call });
    },
    spend(ms) {
      nowMs += ms;
    },
    starve(ms) {
      nowMs += ms;
      stolenMs += ms;
    },
    pass(ms, busy = false) {
      const endMs = nowMs + ms;
      for (;;) {
        timers.sort((a, b) => a.atMs - b.atMs);
        const due = timers[0];
        if (due === undefined || due.atMs > endMs) break;
        timers = timers.slice(1);
        if (due.atMs > nowMs) {
          if (!busy) idleMs += due.atMs - nowMs;
          nowMs = due.atMs;
        }
        due.call();
      }
      if (endMs > nowMs) {
        if (!busy) idleMs += endMs - nowMs;
        nowMs = endMs;
      }
    },
  };
}

export function source(change: Partial<FrameSource> = {}): FrameSource {
  return {
    atMs: 1_000.5,
    direction: 'inbound',
    transport: 'native',
    kind: 'packet',
    peer: { address: '10.0.0.9', port: 7946 },
    labelState: 'own',
    label: Buffer.from('blue'),
    rejected: false,
    answer: false,
    ...change,
  };
}

export interface RecordedStream {
  readonly source: FrameSource;
  readonly bytes: Buffer;
  /** When the last bytes passed. */
  atMs: number;
  complete: boolean | undefined;
}

/** Records what it is given; of each stream it wants the first `wants` bytes. */
export function createRecorder(wants = Number.POSITIVE_INFINITY) {
  const packets: { readonly source: FrameSource; readonly bytes: Buffer }[] = [];
  const streams: RecordedStream[] = [];
  const inspector: Inspector = {
    *packet(from, bytes) {
      yield bytes.length;
      if (bytes.buffer instanceof SharedArrayBuffer) throw new Error('not a copy');
      packets.push({ source: from, bytes: Buffer.from(bytes) });
    },
    stream(from) {
      const chunks: Buffer[] = [];
      let length = 0;
      const stream: RecordedStream = {
        source: from,
        get bytes() {
          return Buffer.concat(chunks);
        },
        atMs: 0,
        complete: undefined,
      };
      streams.push(stream);
      return {
        *push(chunk, atMs) {
          yield chunk.length;
          if (stream.complete !== undefined) throw new Error('bytes after the end');
          if (length >= wants) throw new Error('more than it wants');
          chunks.push(Buffer.from(chunk));
          length += chunk.length;
          stream.atMs = atMs;
          return length < wants;
        },
        *end(complete) {
          yield 0;
          if (stream.complete !== undefined) throw new Error('ended twice');
          stream.complete = complete;
        },
      };
    },
  };
  return { packets, streams, inspector };
}

/** The log, on standard output. Repeated rejections and faults are summarised, and text from the network is escaped. */

import { Utf8Stream } from 'node:fs';
import { type DestinationStream, type Logger, pino } from 'pino';
import type { Clock } from '../../../base/process/clock.ts';
import { styleOf, type Terminal } from '../../../base/terminal/style.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import { escapeBytes } from '../../../core/protocol/codec/text.ts';
import type { Fault, Rejection } from '../../../proxy/contract.ts';
import { dnsText, type PeerText } from '../peer-text.ts';
import { otelLine } from './otel.ts';
import type { LogLevel, LogRecord } from './record.ts';
import { textLine } from './text.ts';

const SUMMARY_INTERVAL_MS = 10_000;

/**
 * How much output is buffered if the reader of the log is slow. Output beyond this limit is dropped, because logging
 * must not delay gossip.
 */
const LOG_BUFFER_MAX_BYTES = 1024 * 1024;

/** How long `close` waits for a slow reader. A reader that has stalled must not keep the process from exiting. */
const FLUSH_MAX_MS = 2_000;

interface LogSettings {
  readonly level: LogLevel;
  readonly format: 'auto' | 'json' | 'text' | 'otel';
}

export interface Log {
  debug(fields: object, message: string): void;
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
  rejection(fence: string, rejection: Rejection): void;
  fault(fence: string, fault: Fault): void;
  setLevel(level: LogSettings['level']): void;
  /** Writes the pending summaries, and flushes the buffer. */
  close(): void;
}

export interface LogOptions extends LogSettings {
  readonly clock: Clock;
  /** Returns a fence's own cluster label, for use in the log lines about that fence's rejections. */
  ownLabel(fence: string): Uint8Array | undefined;
  /** Returns the function that describes a peer when one of this fence's rejections is logged. Defaults to dnsText. */
  readonly peerText?: (fence: string) => PeerText;
  /** The Kubernetes node of a gateway. */
  readonly nodeName?: string;
  /** If set, the log is written here instead of to standard output. */
  readonly destination?: Terminal;
  readonly summaryIntervalMs?: number;
}

/** Creates the log; `close` it before the process ends. */
export function createLog(options: LogOptions): Log {
  const { clock, summaryIntervalMs = SUMMARY_INTERVAL_MS } = options;
  let flushEndsMs: number | undefined;
  const retryEAGAIN = () => flushEndsMs === undefined || clock.now() < flushEndsMs;
  // pino's own stream is not used, because its last flush retries for ever on a full disk or a closed pipe.
  const stdout =
    options.destination === undefined
      ? new Utf8Stream({ fd: 1, sync: false, maxLength: LOG_BUFFER_MAX_BYTES, retryEAGAIN })
      : undefined;
  // If the reader has gone (EPIPE), the fence must keep running.
  stdout?.on('error', () => {});
  const sink = options.destination ?? (stdout as DestinationStream);
  const logger = pino(
    {
      level: options.level,
      base: null,
      timestamp: () => `,"time":"${new Date(clock.wallNow()).toISOString()}"`,
      formatters: { level: (level) => ({ level }) },
    },
    formatted(sink, options),
  );
  const sampler = createSampler();
  const faults = createFaultLog(logger);
  const { peerText = () => dnsText } = options;
  const write = (line: SampleLine) => writeSample(logger, line, options.ownLabel(line.fence), peerText(line.fence));
  const flush = () => {
    for (const line of sampler.flush()) write(line);
    faults.flush();
  };
  const flushAndRepeat = (): void => {
    cancelFlush = clock.after(summaryIntervalMs, flushAndRepeat);
    flush();
  };
  let cancelFlush = clock.after(summaryIntervalMs, flushAndRepeat);
  return {
    debug: (fields, message) => logger.debug(fields, message),
    info: (fields, message) => logger.info(fields, message),
    warn: (fields, message) => logger.warn(fields, message),
    error: (fields, message) => logger.error(fields, message),
    rejection(fence, rejection) {
      const line = sampler.note(fence, rejection);
      if (line !== undefined) write(line);
    },
    fault: (fence, fault) => faults.note(fence, fault),
    setLevel(level) {
      logger.level = level;
    },
    close() {
      cancelFlush();
      flush();
      flushEndsMs ??= clock.now() + FLUSH_MAX_MS;
      try {
        stdout?.flushSync();
      } catch {
        // The reader has gone or stalled, or the disk is full. There is nowhere left to report this.
      }
    },
  };
}

/** Returns a stream that converts pino's JSON lines to the configured format, and writes them to `sink`. */
function formatted(sink: DestinationStream, options: LogOptions): DestinationStream {
  const { format, nodeName, destination: out = process.stdout } = options;
  if (format === 'json' || (format === 'auto' && out.isTTY !== true)) return sink;
  return {
    write(line) {
      const record = JSON.parse(line) as LogRecord;
      sink.write(format === 'otel' ? otelLine(record, nodeName) : textLine(record, styleOf(out)));
    },
  };
}

function writeSample(logger: Logger, line: SampleLine, ownLabel: Uint8Array | undefined, peerText: PeerText): void {
  const { fence, rejection, reason, wouldRejectAt, count, first } = line;
  const stage = wouldRejectAt === undefined ? {} : { wouldRejectAt };
  const what = wouldRejectAt === undefined ? 'rejected' : 'allowed, but would be rejected at the next stage';
  if (rejection === undefined) {
    logger.warn({ fence, reason, ...stage, count }, `${what} (total for many peers)`);
    return;
  }
  const { peer, direction, transport, kind, labelState } = rejection;
  const who = peerText(rejection);
  logger.warn(
    {
      fence,
      peer: formatEndpoint(peer),
      direction,
      transport,
      kind,
      reason,
      ...stage,
      labelState,
      label: escapeBytes(rejection.label),
      ownLabel: escapeBytes(ownLabel ?? new Uint8Array(0)),
      count,
    },
    `${what}${first ? '' : ' (repeated since the last summary)'}${who === undefined ? '' : `: ${who}`}`,
  );
}

/**
 * The maximum number of distinct faults per interval. Faults are distinct if they differ in fence, code or `about`.
 * Each of those has few values, so the limit is not reached in practice.
 */
const FAULT_KEYS_MAX = 10_000;

interface FaultLog {
  note(fence: string, fault: Fault): void;
  /** Ends an interval: writes one line for each fault that repeated. */
  flush(): void;
}

/** Logs the first fault of each kind immediately, and summarises repeats in one line per interval. */
function createFaultLog(logger: Pick<Logger, 'warn'>): FaultLog {
  const faults = new Map<string, Fault & { readonly fence: string; readonly count: number }>();
  return {
    note(fence, { code, message, about = '' }) {
      const key = `${fence} ${code} ${about}`;
      const previous = faults.get(key);
      if (previous !== undefined) faults.set(key, { ...previous, message, count: previous.count + 1 });
      else if (faults.size < FAULT_KEYS_MAX) {
        faults.set(key, { fence, code, message, count: 0 });
        logger.warn({ fence, code }, message);
      }
    },
    flush() {
      for (const { fence, code, message, count } of faults.values()) {
        if (count > 0) logger.warn({ fence, code, count }, `${message} (${count} more since the last log line)`);
      }
      faults.clear();
    },
  };
}

/**
 * The maximum number of tracked combinations of fence, reason and peer. Rejections of further peers are aggregated by
 * fence and reason.
 */
export const SAMPLED_KEYS_MAX = 4_096;

/**
 * A peer's first rejection gets its own log line, and its later rejections get summary lines. This is the maximum
 * number of lines of each kind per interval. Further rejections are aggregated by fence and reason.
 */
export const SAMPLED_LINES_MAX = 100;

/**
 * The number of rejection lines that each fence may log per interval, even if other fences have used up
 * SAMPLED_LINES_MAX. Like that limit, it applies separately to first rejections and to summaries.
 */
const FENCE_LINES_MIN = 3;

/**
 * Creates the budget of log lines for one interval. The returned function takes one line from the budget for a fence,
 * and returns whether a line was available. Set `isFull` if the sampler cannot track any more peers. The fence then
 * gets only its guaranteed lines (FENCE_LINES_MIN).
 */
function createLineBudget(): (fence: string, isFull?: boolean) => boolean {
  const used = new Map<string, number>();
  let total = 0;
  return (fence, isFull = false) => {
    const own = used.get(fence) ?? 0;
    if ((isFull || total >= SAMPLED_LINES_MAX) && own >= FENCE_LINES_MIN) return false;
    used.set(fence, own + 1);
    total++;
    return true;
  };
}

interface SampleLine {
  readonly fence: string;
  /** The latest rejection. Undefined if the line aggregates many peers. */
  readonly rejection: Rejection | undefined;
  readonly reason: Rejection['reason'];
  readonly wouldRejectAt: Rejection['wouldRejectAt'] | undefined;
  /** The number of rejections since the previous line for the same fence, reason and peer. */
  readonly count: number;
  readonly first: boolean;
}

interface Entry {
  readonly fence: string;
  last: Rejection;
  /** The number of rejections that have not been logged yet. */
  pending: number;
}

interface Sampler {
  /** Returns a line to log immediately, if this is the first rejection for the fence, peer and reason. */
  note(fence: string, rejection: Rejection): SampleLine | undefined;
  /**
   * Ends an interval and returns its summaries. If a peer had no rejection during the interval, the sampler forgets the
   * peer, so the peer's next rejection is logged at once.
   */
  flush(): SampleLine[];
}

/**
 * Samples rejections for the log. The first rejection for each fence, peer and reason is logged immediately. Further
 * ones are summarised with a count at the end of each interval. Memory and lines are limited, because a sender can use
 * any number of addresses.
 */
export function createSampler(): Sampler {
  const entries = new Map<string, Entry>();
  let aggregated = new Map<string, SampleLine>();
  let takeFirstLine = createLineBudget();
  const aggregate = (fence: string, { reason, wouldRejectAt }: Rejection, count: number) => {
    const key = `${fence} ${reason} ${wouldRejectAt ?? ''}`;
    const total = (aggregated.get(key)?.count ?? 0) + count;
    aggregated.set(key, { fence, rejection: undefined, reason, wouldRejectAt, count: total, first: false });
  };
  return {
    note(fence, rejection) {
      const { reason, wouldRejectAt } = rejection;
      const key = `${fence} ${reason} ${wouldRejectAt ?? ''} ${rejection.peer.address}`;
      const entry = entries.get(key);
      if (entry !== undefined) {
        entry.last = rejection;
        entry.pending++;
        return undefined;
      }
      const isFull = entries.size >= SAMPLED_KEYS_MAX;
      if (!takeFirstLine(fence, isFull)) {
        aggregate(fence, rejection, 1);
        return undefined;
      }
      if (!isFull) entries.set(key, { fence, last: rejection, pending: 0 });
      return { fence, rejection, reason, wouldRejectAt, count: 1, first: true };
    },
    flush() {
      takeFirstLine = createLineBudget();
      const takeSummary = createLineBudget();
      for (const [key, { pending }] of entries) {
        if (pending === 0) entries.delete(key);
      }
      const busiestFirst = [...entries.values()].sort((a, b) => b.pending - a.pending);
      const lines: SampleLine[] = [];
      for (const entry of busiestFirst) {
        const { fence, last, pending } = entry;
        entry.pending = 0;
        if (takeSummary(fence)) {
          const { reason, wouldRejectAt } = last;
          lines.push({ fence, rejection: last, reason, wouldRejectAt, count: pending, first: false });
        } else aggregate(fence, last, pending);
      }
      const together = [...aggregated.values()];
      aggregated = new Map();
      return [...lines, ...together];
    },
  };
}

/**
 * Reassembles the TCP connections of a capture: determines which side dialled, and puts the bytes of both sides in
 * order. Connections that began before the capture are tracked too, but marked as `midway`.
 */

import { u16be, u32be } from './bytes.ts';

export interface CapturedEndpoint {
  readonly address: string;
  readonly port: number;
}

/** A position in the capture: a frame and its timestamp. */
export interface Moment {
  readonly number: number;
  readonly atMs: number | undefined;
}

export type Side = 'dialler' | 'answerer';

export interface CapturedConnection {
  readonly dialler: CapturedEndpoint;
  readonly answerer: CapturedEndpoint;
  /**
   * Whether the capture lacks the SYN. If so, the dialler is guessed from the ports, and the data may start in the
   * middle of a message.
   */
  readonly midway: boolean;
}

/** `cut`: the capture ended, or the connection was abandoned to limit memory use. */
export type ConnectionEnd = 'closed' | 'reset' | 'cut';

/** Receives the events of one connection. Bytes are views that are valid until the call returns. */
export interface ConnectionSink {
  data(side: Side, bytes: Uint8Array, moment: Moment): void;
  /** Reports that the capture lacks `missing` bytes at this point in the side's stream. */
  gap(side: Side, missing: number, moment: Moment): void;
  /** This side has sent its FIN, and all bytes before it were delivered. */
  finished(side: Side, moment: Moment): void;
  /** Called exactly once, after all other events. */
  end(how: ConnectionEnd, moment: Moment): void;
}

export interface TcpSegment {
  readonly source: CapturedEndpoint;
  readonly destination: CapturedEndpoint;
  readonly seq: number;
  readonly flags: number;
  /** A view of the captured payload. */
  readonly payload: Uint8Array;
  /**
   * The number of payload bytes that were not captured, because the packet exceeded the snapshot length (`tcpdump -s`).
   */
  readonly missing: number;
}

const HEADER_BYTES = 20;
const FLAG = { fin: 1, syn: 2, rst: 4, ack: 16 } as const;

/** Decodes the TCP segment in an IP payload. Returns undefined if its header is truncated or malformed. */
export function decodeTcp(bytes: Uint8Array, missing: number, from: string, to: string): TcpSegment | undefined {
  const headerBytes = ((bytes[12] ?? 0) >> 4) * 4;
  if (headerBytes < HEADER_BYTES || bytes.length < headerBytes) return undefined;
  return {
    source: { address: from, port: u16be(bytes, 0) },
    destination: { address: to, port: u16be(bytes, 2) },
    seq: u32be(bytes, 4) | 0,
    flags: bytes[13] ?? 0,
    payload: bytes.subarray(headerBytes),
    missing,
  };
}

/** The maximum number of tracked connections. Beyond it, the least recently active one is evicted. */
export const TCP_CONNECTIONS_MAX = 16_384;

/** The limit on buffered out-of-order bytes, across all connections. */
export const TCP_HELD_TOTAL_MAX_BYTES = 64 * 1024 * 1024;

interface TcpTable {
  segment(segment: TcpSegment, moment: Moment): void;
  end(moment: Moment): void;
  /** The number of connections that were abandoned to limit memory use. */
  evicted(): number;
}

interface Flow {
  readonly key: string;
  readonly connection: CapturedConnection;
  /** Opened at the first event, because a scan or a SYN flood fills the table with connections that have none. */
  sink: ConnectionSink | undefined;
  readonly sides: Record<Side, TcpSide>;
  /** The sides that have already been reported to the sink as finished. */
  readonly finished: Record<Side, boolean>;
  /** An ended flow stays in the table, so that its late segments do not open a new flow. */
  ended: boolean;
  moment: Moment;
}

/**
 * `open` is called for each connection, before its first event. `isGossipPort` is used to guess the dialler if the SYN
 * is missing.
 */
export function createTcpTable(
  open: (connection: CapturedConnection) => ConnectionSink,
  isGossipPort: (port: number) => boolean,
): TcpTable {
  // Ordered by latest segment, so the first flow is the least recently active.
  const flows = new Map<string, Flow>();
  let heldBytes = 0;
  let evicted = 0;

  const sinkOf = (flow: Flow): ConnectionSink => (flow.sink ??= open(flow.connection));
  const tellFinished = (flow: Flow): void => {
    for (const side of ['dialler', 'answerer'] as const) {
      if (flow.finished[side] || !flow.sides[side].isFinished()) continue;
      flow.finished[side] = true;
      sinkOf(flow).finished(side, flow.moment);
    }
  };
  const close = (flow: Flow, how: ConnectionEnd): void => {
    if (flow.ended) return;
    for (const side of Object.values(flow.sides)) {
      heldBytes -= side.heldBytes;
      side.flush();
    }
    flow.ended = true;
    tellFinished(flow);
    sinkOf(flow).end(how, flow.moment);
  };
  const makeRoom = (): void => {
    for (const flow of flows.values()) {
      if (flows.size < TCP_CONNECTIONS_MAX && heldBytes < TCP_HELD_TOTAL_MAX_BYTES) return;
      if (!flow.ended) evicted++;
      close(flow, 'cut');
      flows.delete(flow.key);
    }
  };
  const add = ({ source, destination, flags }: TcpSegment, moment: Moment): Flow => {
    makeRoom();
    const isSyn = (flags & FLAG.syn) !== 0;
    // The dialler sends the SYN, and the answerer sends the SYN-ACK. Without either, assume that the side with the
    // gossip port is the answerer.
    const sourceAnswers = isSyn
      ? (flags & FLAG.ack) !== 0
      : isGossipPort(source.port) && !isGossipPort(destination.port);
    const [dialler, answerer] = sourceAnswers ? [destination, source] : [source, destination];
    const createSide = (side: Side): TcpSide =>
      new TcpSide({
        data: (bytes) => sinkOf(flow).data(side, bytes, flow.moment),
        gap: (missing) => sinkOf(flow).gap(side, missing, flow.moment),
      });
    const flow: Flow = {
      key: keyOf(source, destination),
      connection: { dialler, answerer, midway: !isSyn },
      sink: undefined,
      sides: { dialler: createSide('dialler'), answerer: createSide('answerer') },
      finished: { dialler: false, answerer: false },
      ended: false,
      moment,
    };
    flows.set(flow.key, flow);
    return flow;
  };
  /** Returns the flow that a segment belongs to or opens. Returns undefined for an empty segment of an unknown flow. */
  const find = (segment: TcpSegment, moment: Moment): Flow | undefined => {
    const { source, destination, seq, flags, payload, missing } = segment;
    const flow = flows.get(keyOf(source, destination)) ?? flows.get(keyOf(destination, source));
    if (flow !== undefined) {
      const isDial = (flags & (FLAG.syn | FLAG.ack)) === FLAG.syn;
      const { initial } = flow.sides[sideOf(flow, source)];
      const isNew = isDial && (flow.ended || (initial !== undefined && initial !== ((seq + 1) | 0)));
      if (!isNew) return flow;
      close(flow, 'cut');
      flows.delete(flow.key);
    }
    const isEmpty = payload.length + missing === 0 && (flags & FLAG.syn) === 0;
    return isEmpty ? undefined : add(segment, moment);
  };

  return {
    segment(segment, moment) {
      const flow = find(segment, moment);
      if (flow === undefined || flow.ended) return;
      flow.moment = moment;
      flows.delete(flow.key);
      flows.set(flow.key, flow);
      const side = flow.sides[sideOf(flow, segment.source)];
      const before = side.heldBytes;
      takeSegment(side, segment);
      heldBytes += side.heldBytes - before;
      tellFinished(flow);
      if ((segment.flags & FLAG.rst) !== 0) close(flow, 'reset');
      else if (flow.finished.dialler && flow.finished.answerer) close(flow, 'closed');
      else if (heldBytes >= TCP_HELD_TOTAL_MAX_BYTES) makeRoom();
    },
    end(moment) {
      for (const flow of flows.values()) {
        flow.moment = moment;
        close(flow, 'cut');
      }
      flows.clear();
    },
    evicted: () => evicted,
  };
}

function keyOf(a: CapturedEndpoint, b: CapturedEndpoint): string {
  return `${a.address} ${a.port} ${b.address} ${b.port}`;
}

function sideOf({ connection: { dialler } }: Flow, from: CapturedEndpoint): Side {
  return dialler.port === from.port && dialler.address === from.address ? 'dialler' : 'answerer';
}

function takeSegment(side: TcpSide, { seq, flags, payload, missing }: TcpSegment): void {
  const dataSeq = (flags & FLAG.syn) === 0 ? seq : (seq + 1) | 0;
  if (side.initial === undefined) side.start(dataSeq);
  // The payload of a reset is not stream data, but at most a diagnostic message (RFC 9293).
  if ((flags & FLAG.rst) !== 0) return;
  const size = payload.length + missing;
  const isInWindow = size === 0 || side.segment(dataSeq, payload, missing);
  if (isInWindow && (flags & FLAG.fin) !== 0) side.finish((dataSeq + size) | 0);
}

/**
 * The maximum number of out-of-order bytes that are buffered for one direction of a connection until the missing bytes
 * arrive. The value is four times the default TCP receive window.
 */
export const TCP_HELD_MAX_BYTES = 1024 * 1024;

/**
 * The maximum number of out-of-order segments that one side buffers. It is enough for a receive window full of small
 * segments. The count is limited because each insertion scans the whole buffer.
 */
export const TCP_HELD_SEGMENTS_MAX = 1_024;

/** A segment this far from the expected sequence number is outside the window, and belongs to another connection. */
export const TCP_WINDOW_MAX_BYTES = 16 * 1024 * 1024;

/** Receives the bytes of one side in order, as views that are valid until the call returns. */
interface SideSink {
  data(bytes: Uint8Array): void;
  gap(missing: number): void;
}

interface HeldSegment {
  readonly seq: number;
  readonly bytes: Uint8Array;
  /** The number of bytes after `bytes` that were not captured, because the packet exceeded the snapshot length. */
  readonly missing: number;
}

/**
 * Puts the bytes from one side of a connection in order. If segments overlap or are retransmitted, the bytes that
 * arrived first are kept, as in Linux. Out-of-order segments are buffered up to a limit, and bytes that never arrive
 * are reported as a gap. Sequence numbers wrap around.
 */
export class TcpSide {
  /**
   * The sequence number of the first byte, or undefined before `start`. It distinguishes connections that reuse the
   * same ports.
   */
  initial: number | undefined;
  heldBytes = 0;
  readonly #held: HeldSegment[] = [];
  readonly #sink: SideSink;
  #next = 0;
  #finSeq: number | undefined;

  constructor(sink: SideSink) {
    this.#sink = sink;
  }

  /** Sets the sequence number of the first byte, which either follows the SYN or is the first one captured. */
  start(seq: number): void {
    this.initial = seq;
    this.#next = seq;
  }

  /**
   * Adds a segment. `bytes` is the captured payload, and `missing` is the number of further bytes that were not
   * captured. Returns false if the segment is outside the TCP window.
   */
  segment(seq: number, bytes: Uint8Array, missing: number): boolean {
    const distance = distanceTo(seq, this.#next);
    if (Math.abs(distance) > TCP_WINDOW_MAX_BYTES) return false;
    if (distance > 0) this.#hold({ seq, bytes: Uint8Array.from(bytes), missing });
    else {
      this.#give(seq, bytes, missing);
      this.#giveHeld();
    }
    return true;
  }

  finish(seq: number): void {
    this.#finSeq ??= seq;
  }

  /** Whether everything before the FIN was delivered. */
  isFinished(): boolean {
    return this.#finSeq !== undefined && distanceTo(this.#next, this.#finSeq) >= 0;
  }

  /** Delivers all buffered segments and the gaps between them. Call it when no more segments will arrive. */
  flush(): void {
    while (this.#held.length > 0) this.#skipGap();
    if (this.#finSeq !== undefined && !this.isFinished()) this.#skipTo(this.#finSeq);
  }

  /**
   * Delivers a segment, but skips any bytes that were already delivered. The segment must start at or before the next
   * expected byte.
   */
  #give(seq: number, bytes: Uint8Array, missing: number): void {
    const known = distanceTo(this.#next, seq);
    const size = bytes.length + missing;
    if (known >= size) return;
    if (known < bytes.length) this.#sink.data(known === 0 ? bytes : bytes.subarray(known));
    if (missing > 0) this.#sink.gap(Math.min(missing, size - known));
    this.#next = (seq + size) | 0;
  }

  #giveHeld(): void {
    for (;;) {
      const first = this.#held[0];
      if (first === undefined || distanceTo(first.seq, this.#next) > 0) return;
      this.#held.shift();
      this.heldBytes -= first.bytes.length;
      this.#give(first.seq, first.bytes, first.missing);
    }
  }

  #skipTo(seq: number): void {
    this.#sink.gap(distanceTo(seq, this.#next));
    this.#next = seq;
  }

  #skipGap(): void {
    const first = this.#held[0];
    if (first !== undefined) this.#skipTo(first.seq);
    this.#giveHeld();
  }

  #hold(segment: HeldSegment): void {
    const { seq, bytes, missing } = segment;
    let at = this.#held.length;
    while (at > 0 && distanceTo(this.#held[at - 1]?.seq ?? 0, seq) > 0) at--;
    const before = this.#held[at - 1];
    // A capture on several interfaces has each segment several times.
    const isRepeated =
      before?.seq === seq &&
      before.bytes.length >= bytes.length &&
      before.bytes.length + before.missing >= bytes.length + missing;
    if (isRepeated) return;
    this.#held.splice(at, 0, segment);
    this.heldBytes += bytes.length;
    while (this.heldBytes > TCP_HELD_MAX_BYTES || this.#held.length > TCP_HELD_SEGMENTS_MAX) this.#skipGap();
  }
}

/** Returns the signed distance from `from` to `seq`, allowing for wraparound. */
function distanceTo(seq: number, from: number): number {
  return (seq - from) | 0;
}

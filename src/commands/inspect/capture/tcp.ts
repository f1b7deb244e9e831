/**
 * The TCP connections of a capture: who dialled, and the bytes of both sides in order. A connection that began before the capture is
 * followed too, and marked: its first bytes may be the middle of something.
 */

import { u16be, u32be } from './bytes.ts';

export interface Endpoint {
  readonly address: string;
  readonly port: number;
}

/** When something was seen. */
export interface Moment {
  /** Number of the frame. */
  readonly number: number;
  readonly atMs: number | undefined;
}

export type Side = 'dialler' | 'answerer';

export interface Connection {
  readonly dialler: Endpoint;
  readonly answerer: Endpoint;
  /** The capture lacks the SYN: who dialled is guessed by the ports, and the first bytes may be the middle of something. */
  readonly midway: boolean;
}

/** `cut`: the capture ended, or the connection was abandoned to limit memory use. */
export type ConnectionEnd = 'closed' | 'reset' | 'cut';

/** Receives the events of one connection. Bytes are views that are valid until the call returns. */
export interface ConnectionSink {
  data(side: Side, bytes: Uint8Array, moment: Moment): void;
  /** The capture lacks `missing` bytes between those before and after this call. */
  gap(side: Side, missing: number, moment: Moment): void;
  /** This side has sent its FIN, and all bytes before it were delivered. */
  finished(side: Side, moment: Moment): void;
  /** Called once, last. */
  end(how: ConnectionEnd, moment: Moment): void;
}

export interface TcpSegment {
  readonly source: Endpoint;
  readonly destination: Endpoint;
  readonly seq: number;
  readonly flags: number;
  /** What was captured of the payload: a view. */
  readonly payload: Uint8Array;
  /** Bytes of the payload that a snapshot length left out. */
  readonly missing: number;
}

const HEADER_BYTES = 20;
const FLAG = { fin: 1, syn: 2, rst: 4, ack: 16 } as const;

/** Reads the segment in an IP payload; undefined when its header is cut or malformed. */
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

/** Connections that are followed at once; the one that was silent for the longest is evicted. */
export const TCP_CONNECTIONS_MAX = 16_384;

/** Bytes of all connections together that are held behind gaps. */
export const TCP_HELD_TOTAL_MAX_BYTES = 64 * 1024 * 1024;

interface TcpTable {
  segment(segment: TcpSegment, moment: Moment): void;
  /** The capture has ended. */
  end(moment: Moment): void;
  /** Connections that were abandoned to limit memory use. */
  evicted(): number;
}

interface Flow {
  readonly key: string;
  readonly sink: ConnectionSink;
  readonly sides: Record<Side, TcpSide>;
  readonly dialler: Endpoint;
  /** The sides whose end has been reported to the sink. */
  readonly finished: Set<Side>;
  /** An ended flow stays in the table, so that late segments of it open no new one. */
  ended: boolean;
  moment: Moment;
}

/** `open` is called for each connection; `isGossipPort` helps to guess who dialled when the SYN is missing. */
export function createTcpTable(
  open: (connection: Connection) => ConnectionSink,
  isGossipPort: (port: number) => boolean,
): TcpTable {
  // In the order of their last segments: the first one was silent for the longest.
  const flows = new Map<string, Flow>();
  let heldBytes = 0;
  let evicted = 0;

  const tellFinished = (flow: Flow): void => {
    for (const side of ['dialler', 'answerer'] as const) {
      if (flow.finished.has(side) || !flow.sides[side].isFinished()) continue;
      flow.finished.add(side);
      flow.sink.finished(side, flow.moment);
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
    flow.sink.end(how, flow.moment);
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
    // The sender of a SYN dials, that of a SYN-ACK answers. Without either, the side with the gossip port answers.
    const sourceAnswers = isSyn
      ? (flags & FLAG.ack) !== 0
      : isGossipPort(source.port) && !isGossipPort(destination.port);
    const [dialler, answerer] = sourceAnswers ? [destination, source] : [source, destination];
    const sink = open({ dialler, answerer, midway: !isSyn });
    const createSide = (side: Side): TcpSide =>
      new TcpSide({
        data: (bytes) => sink.data(side, bytes, flow.moment),
        gap: (missing) => sink.gap(side, missing, flow.moment),
      });
    const flow: Flow = {
      key: keyOf(source, destination),
      sink,
      sides: { dialler: createSide('dialler'), answerer: createSide('answerer') },
      dialler,
      finished: new Set(),
      ended: false,
      moment,
    };
    flows.set(flow.key, flow);
    return flow;
  };
  /** The flow that a segment belongs to or opens; undefined for a segment that says nothing. */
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
      else if (flow.finished.size === 2) close(flow, 'closed');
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

function keyOf(a: Endpoint, b: Endpoint): string {
  return `${a.address} ${a.port} ${b.address} ${b.port}`;
}

function sideOf({ dialler }: Flow, from: Endpoint): Side {
  return dialler.port === from.port && dialler.address === from.address ? 'dialler' : 'answerer';
}

function takeSegment(side: TcpSide, { seq, flags, payload, missing }: TcpSegment): void {
  const dataSeq = (flags & FLAG.syn) === 0 ? seq : (seq + 1) | 0;
  if (side.initial === undefined) side.start(dataSeq);
  // The payload of a reset is not stream data, but a diagnostic text at most (RFC 9293).
  if ((flags & FLAG.rst) !== 0) return;
  const size = payload.length + missing;
  const isInWindow = size === 0 || side.segment(dataSeq, payload, missing);
  if (isInWindow && (flags & FLAG.fin) !== 0) side.finish((dataSeq + size) | 0);
}

/** Bytes that one side holds behind a gap while the missing ones may still come: four default receive windows. */
export const TCP_HELD_MAX_BYTES = 1024 * 1024;

/** Segments that one side holds: a window of small ones. Each insertion walks over them. */
export const TCP_HELD_SEGMENTS_MAX = 1_024;

/** A segment this far away is outside the window: its sequence number is another connection's. */
export const TCP_WINDOW_MAX_BYTES = 16 * 1024 * 1024;

/** Gets the bytes of one side in order. They are views that are valid until the call returns. */
interface SideSink {
  data(bytes: Uint8Array): void;
  gap(missing: number): void;
}

interface HeldSegment {
  readonly seq: number;
  readonly bytes: Uint8Array;
  /** Bytes behind `bytes` that a snapshot length left out. */
  readonly missing: number;
}

/**
 * Puts the bytes of one side in order. Retransmissions and overlaps are dropped: the first bytes seen count, as in Linux. Segments that came
 * early are held, within bounds, and what never comes is a gap. Sequence numbers wrap.
 */
export class TcpSide {
  /** Sequence number of the first byte; undefined before `start`. A new connection of the same ports has another one. */
  initial: number | undefined;
  heldBytes = 0;
  readonly #held: HeldSegment[] = [];
  readonly #sink: SideSink;
  #next = 0;
  #finSeq: number | undefined;

  constructor(sink: SideSink) {
    this.#sink = sink;
  }

  /** The first byte has the sequence number `seq`: it follows a SYN, or is the first one seen of a connection. */
  start(seq: number): void {
    this.initial = seq;
    this.#next = seq;
  }

  /** Takes `bytes`, and `missing` bytes behind them that a snapshot length left out. False when they are outside the window. */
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

  /** A FIN with the sequence number `seq`. */
  finish(seq: number): void {
    this.#finSeq ??= seq;
  }

  /** Whether everything before the FIN was delivered. */
  isFinished(): boolean {
    return this.#finSeq !== undefined && distanceTo(this.#next, this.#finSeq) >= 0;
  }

  /** Nothing more will come: delivers the held segments, with their gaps. */
  flush(): void {
    while (this.#held.length > 0) this.#skipGap();
    if (this.#finSeq !== undefined && !this.isFinished()) this.#skipTo(this.#finSeq);
  }

  /** Delivers the new bytes of a segment that starts at or before the next expected byte. */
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

/** Signed distance from `from` to `seq` on the circle of sequence numbers. */
function distanceTo(seq: number, from: number): number {
  return (seq - from) | 0;
}

/**
 * Joins two sockets. Bytes go both ways with backpressure. A FIN is passed on as a FIN, after everything before it; an error or a reset is passed
 * on as a reset. The difference matters: a dskit reader delivers whatever a FIN ended (tcp_transport.go `handleConnection`), so an exchange that
 * broke off must never look complete.
 *
 * The sockets must leave the other half open after a half-close (`allowHalfOpen: true`). Each direction holds at most 128 KiB: reading stops when
 * 64 KiB wait to be written, and the last read may bring 64 KiB more.
 */
import type { RejectReason } from '../../core/policy/reason.ts';
import type { MalformedReason, Parsed } from '../../core/protocol/reason.ts';
import type { Timer, Timers } from '../timers.ts';
import { confirmFin, reset, type SocketOwner, type StreamSocket } from './socket.ts';

/** What the bytes of one direction go through. A flow may hold them back, so it writes to its sink by itself. */
export interface Flow {
  /** Takes bytes as they arrived. They must not change any more. */
  push(chunk: Uint8Array): void;
  /** The side that sent them has ended with a FIN. */
  end(): void;
  /** Whether all further bytes pass as they are. */
  isOpen?(): boolean;
}

/** The other side of the relay, as a flow sees it. */
export interface FlowSink {
  /** Calls `written` once the kernel has the bytes. Does nothing when that side is gone. */
  write(bytes: Uint8Array, written?: () => void): void;
  /** Sends a FIN, after every byte. */
  finish(): void;
  /** Resets both sides. */
  cut(reason: RejectReason): void;
  /** Stops, and continues, reading the side that the bytes come from. */
  pause(): void;
  resume(): void;
}

export type FlowOf = (sink: FlowSink) => Flow;

/** Passes bytes as they are. */
export const passing: FlowOf = (sink) => ({
  push: (chunk) => sink.write(chunk),
  end: () => sink.finish(),
  isOpen: () => true,
});

/** Changes the dialler's bytes as they pass, as DskitRewriter does. `push` returns what can go on; `end` returns what is left at the FIN. */
export interface Transform {
  push(chunk: Uint8Array): Parsed<readonly Uint8Array[], MalformedReason>;
  end(): Parsed<readonly Uint8Array[], MalformedReason>;
}

/** Passes bytes through a transform. If it refuses them, both sides are reset. */
export function transforming(transform: Transform): FlowOf {
  return (sink) => {
    const pass = (out: Parsed<readonly Uint8Array[], MalformedReason>): boolean => {
      if (out.ok) for (const bytes of out.value) sink.write(bytes);
      else sink.cut(out.reason);
      return out.ok;
    };
    return {
      push: (chunk) => void pass(transform.push(chunk)),
      end() {
        if (pass(transform.end())) sink.finish();
      },
    };
  };
}

/** The two sides of a relay, what their bytes go through, and what is called as they pass. */
export interface Relayed {
  /** The dialler's side. It may be paused, and may have ended already. */
  readonly downstream: StreamSocket;
  /** The side that was dialled; it may still be connecting. */
  readonly upstream: StreamSocket;
  /** The request is complete. That is certain, so the end of its socket needs no confirmation. */
  readonly requestEnded: boolean;
  /** What the rest of the request goes through, and the answer. */
  readonly request: FlowOf;
  readonly answer: FlowOf;
  readonly timers: Timers;
  /** Both sides are reset after this long without a byte either way. */
  readonly idleTimeoutMs: number;
  /** The kernel has all of the first bytes. */
  onFirstWritten(): void;
  /** Bytes arrived, and have not gone on yet. */
  onRequest(chunk: Uint8Array): void;
  onAnswer(chunk: Uint8Array): void;
  /** The same bytes have gone on, or are held. */
  afterRequest(chunk: Uint8Array): void;
  afterAnswer(chunk: Uint8Array): void;
  /** Whether the four above must still get the bytes of a direction. */
  isWatched(direction: 'request' | 'answer'): boolean;
  /** Bytes have gone on inside the kernel, unseen. */
  onMoved(bytes: number): void;
  /** The request, or the answer, ended with a FIN. */
  onRequestEnd(): void;
  onAnswerEnd(): void;
  /** A limit was reached and both sides were reset. */
  onCut(reason: RejectReason): void;
}

/**
 * Starts to pass bytes between the two sockets, until both have closed. The caller must hand all events of both sockets to the result. `first` is
 * what was read of the request before, as it is to be sent: already transformed, and counted by the caller.
 */
export function startRelay(first: readonly Uint8Array[], relayed: Relayed): SocketOwner {
  const relay = new Relay(relayed);
  relay.start(first);
  return relay;
}

/** A read of this length suggests that much more follows. */
const BULK_BYTES = 32 * 1024;

class Relay implements SocketOwner {
  readonly #relayed: Relayed;
  readonly #downstream: StreamSocket;
  readonly #request: RelayDirection;
  readonly #answer: RelayDirection;
  readonly #requestFlow: Flow;
  readonly #answerFlow: Flow;
  readonly #idle: Timer;

  constructor(relayed: Relayed) {
    const { downstream, upstream } = relayed;
    const cut = (reason: RejectReason): void => this.#cut(reason);
    this.#relayed = relayed;
    this.#downstream = downstream;
    this.#request = new RelayDirection(downstream, upstream, cut);
    this.#answer = new RelayDirection(upstream, downstream, cut);
    this.#idle = relayed.timers.set(relayed.idleTimeoutMs, () => cut('idle_timeout'));
    this.#requestFlow = relayed.request(this.#request);
    this.#answerFlow = relayed.answer(this.#answer);
  }

  start(first: readonly Uint8Array[]): void {
    const { downstream, requestEnded } = this.#relayed;
    // Resume before the first write, so that its backpressure can pause the dialler again.
    downstream.resume();
    const last = first.at(-1);
    for (const bytes of first) {
      this.#request.write(bytes, bytes === last ? () => this.#relayed.onFirstWritten() : undefined);
    }
    if (requestEnded) this.#endRequest();
    else if (downstream.readableEnded) this.onEnd(downstream);
  }

  onData(socket: StreamSocket, chunk: Buffer): void {
    const relayed = this.#relayed;
    if (socket === this.#downstream) {
      this.#notIdle(relayed.upstream);
      relayed.onRequest(chunk);
      this.#requestFlow.push(chunk);
      relayed.afterRequest(chunk);
    } else {
      this.#notIdle(relayed.downstream);
      relayed.onAnswer(chunk);
      this.#answerFlow.push(chunk);
      relayed.afterAnswer(chunk);
    }
    if (chunk.length >= BULK_BYTES) this.#moveInKernel(socket);
  }

  /** Leaves the rest of a direction to the kernel, once nobody holds, changes or reads it any more. */
  #moveInKernel(from: StreamSocket): void {
    const relayed = this.#relayed;
    const isRequest = from === this.#downstream;
    const flow = isRequest ? this.#requestFlow : this.#answerFlow;
    if (flow.isOpen?.() !== true || relayed.isWatched(isRequest ? 'request' : 'answer')) return;
    from.moveTo?.(isRequest ? relayed.upstream : relayed.downstream, (bytes) => {
      this.#idle.refresh();
      relayed.onMoved(bytes);
    });
  }

  onEnd(socket: StreamSocket): void {
    confirmFin(socket, () => (socket === this.#downstream ? this.#endRequest() : this.#endAnswer()));
  }

  onDrain(socket: StreamSocket): void {
    if (socket === this.#downstream) this.#answer.drained();
    else this.#request.drained();
  }

  onConnect(): void {}

  onError(socket: StreamSocket): void {
    if (socket === this.#downstream) this.#request.break();
    else this.#answer.break();
  }

  /** If one side closes before it has ended, the other is reset. After an error, `onError` has done that already. */
  onClose(socket: StreamSocket, hadError: boolean): void {
    const { downstream, upstream } = this.#relayed;
    const other = socket === downstream ? upstream : downstream;
    if (other.destroyed) this.#idle.clear();
    else if (!hadError && !socket.readableEnded) reset(other);
  }

  #endRequest(): void {
    this.#relayed.onRequestEnd();
    this.#requestFlow.end();
  }

  #endAnswer(): void {
    this.#answerFlow.end();
    this.#relayed.onAnswerEnd();
  }

  /** Bytes for a side that is gone do not count: otherwise a sender that never reads could keep its half open for ever. */
  #notIdle(to: StreamSocket): void {
    if (!to.destroyed) this.#idle.refresh();
  }

  #cut(reason: RejectReason): void {
    const { downstream, upstream } = this.#relayed;
    if (downstream.destroyed && upstream.destroyed) return;
    reset(upstream);
    reset(downstream);
    this.#relayed.onCut(reason);
  }
}

/** One direction of a relay: writes with backpressure, and ends the other side after the last byte. */
class RelayDirection implements FlowSink {
  readonly #from: StreamSocket;
  readonly #to: StreamSocket;
  readonly cut: (reason: RejectReason) => void;
  /** Writes that the kernel has not taken whole. */
  #unwritten = 0;
  #finished = false;
  #broken = false;

  constructor(from: StreamSocket, to: StreamSocket, cut: (reason: RejectReason) => void) {
    this.#from = from;
    this.#to = to;
    this.cut = cut;
  }

  write(chunk: Uint8Array, written?: () => void): void {
    if (chunk.length === 0 || this.#to.destroyed || this.#to.writableEnded) return;
    this.#unwritten++;
    const done = (): void => {
      this.#unwritten--;
      this.#settle();
      written?.();
    };
    if (!this.#to.write(chunk, done)) this.#from.pause();
  }

  /** The side that is written to takes bytes again. */
  drained(): void {
    if (!this.#from.destroyed) this.#from.resume();
  }

  /** Waits for every byte before it ends the socket: libuv could not reset it any more while its FIN is on the way (EINVAL). */
  finish(): void {
    this.#finished = true;
    this.#settle();
  }

  /** Resets the side that is written to, after what had arrived before. */
  break(): void {
    this.#broken = true;
    this.#settle();
  }

  pause(): void {
    this.#from.pause();
  }

  resume(): void {
    this.#from.resume();
  }

  #settle(): void {
    if (this.#to.destroyed || (this.#unwritten > 0 && !(this.#broken && this.#to.connecting))) return;
    if (this.#broken) reset(this.#to);
    else if (this.#finished && !this.#to.writableEnded) this.#to.end();
  }
}

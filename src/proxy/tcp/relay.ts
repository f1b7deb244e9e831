/**
 * Relays bytes between two sockets in both directions, with backpressure. A FIN is forwarded as a FIN, after all
 * preceding bytes. An error or a reset is forwarded as a reset. The difference matters: dskit treats any data that ends
 * in a FIN as a complete packet (tcp_transport.go `handleConnection`), so an aborted exchange must never look complete.
 *
 * The sockets must support half-close (`allowHalfOpen: true`). Each direction buffers at most 128 KiB: reading stops
 * when 64 KiB are waiting to be written, and the last read may add 64 KiB more.
 */
import type { RejectReason } from '../../core/policy/reason.ts';
import type { DskitChunks, DskitRewriter } from '../../core/protocol/dskit.ts';
import type { Timer, Timers } from '../timers.ts';
import { confirmFin, reset, type SocketOwner, type StreamSocket } from './socket.ts';

/**
 * Processes the bytes of one direction of a relay, and writes the result to its FlowSink. It may write later than it
 * receives, because it may buffer the bytes first.
 */
export interface RelayFlow {
  /** Receives the next bytes. The caller must not modify them afterwards. */
  push(chunk: Uint8Array): void;
  /** Signals that the sender has finished with a FIN. */
  end(): void;
  /** Signals that the sender has reset. Only a flow that may still forward buffered bytes needs this. */
  break?(): void;
  /** Whether all further bytes pass through unchanged. */
  isOpen?(): boolean;
}

/** Lets a RelayFlow write to the destination socket, and control the relay. */
export interface FlowSink {
  /** Writes the bytes, and calls `written` once the kernel has them. Does nothing if the destination is closed. */
  write(bytes: Uint8Array, written?: () => void): void;
  /** Sends a FIN after all pending bytes. */
  finish(): void;
  /** Resets the destination after all pending bytes. */
  break(): void;
  /** Resets both sides. */
  cut(reason: RejectReason): void;
  /** Pause and resume reading from the source socket. */
  pause(): void;
  resume(): void;
}

export type FlowOf = (sink: FlowSink) => RelayFlow;

export const passing: FlowOf = (sink) => ({
  push: (chunk) => sink.write(chunk),
  end: () => sink.finish(),
  isOpen: () => true,
});

/** Passes bytes through a transform. If the transform reports malformed input, both sockets of the relay are reset. */
export function transforming(transform: DskitRewriter): FlowOf {
  return (sink) => {
    const pass = (out: DskitChunks): boolean => {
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

export interface Relayed {
  /** The client's socket. It may be paused, and may have ended already. */
  readonly downstream: StreamSocket;
  /** The socket that the fence dialled. It may still be connecting. */
  readonly upstream: StreamSocket;
  /**
   * Whether the request is already known to be complete. If so, the relay need not check that the client sent a FIN
   * rather than a reset (`confirmFin`).
   */
  readonly requestEnded: boolean;
  /** The flows for the rest of the request, and for the response. */
  readonly request: FlowOf;
  readonly answer: FlowOf;
  readonly timers: Timers;
  /** Both sides are reset after this long without data in either direction. */
  readonly idleTimeoutMs: number;
  /** Called when the kernel has accepted all request bytes that were read before the relay started. */
  onFirstWritten(): void;
  /** Called when bytes arrive, before they are forwarded. */
  onRequest(chunk: Uint8Array): void;
  onAnswer(chunk: Uint8Array): void;
  /** Called after the bytes from `onRequest` or `onAnswer` were forwarded or buffered. */
  afterRequest(chunk: Uint8Array): void;
  afterAnswer(chunk: Uint8Array): void;
  /**
   * Whether `onRequest` and `afterRequest`, or `onAnswer` and `afterAnswer`, still need to see the bytes. If not, the
   * relay may let the kernel forward that direction.
   */
  isWatched(direction: 'request' | 'answer'): boolean;
  /** Called when bytes were forwarded inside the kernel, without being read. */
  onMoved(bytes: number): void;
  /** Called when the request or the response has ended with a FIN. */
  onRequestEnd(): void;
  onAnswerEnd(): void;
  /** Called when a limit was reached and both sides were reset. */
  onCut(reason: RejectReason): void;
}

/**
 * Starts relaying between the two sockets, until both have closed. The caller must forward all events of both sockets
 * to the returned owner. `first` is the part of the request that was already read. The caller must have transformed and
 * counted it.
 */
export function startRelay(first: readonly Uint8Array[], relayed: Relayed): SocketOwner {
  const relay = new Relay(relayed);
  relay.start(first);
  return relay;
}

/** A read of at least this length suggests a bulk transfer, so the relay tries to let the kernel forward the rest. */
const BULK_BYTES = 32 * 1024;

class Relay implements SocketOwner {
  readonly #relayed: Relayed;
  readonly #downstream: StreamSocket;
  readonly #request: RelayDirection;
  readonly #answer: RelayDirection;
  readonly #requestFlow: RelayFlow;
  readonly #answerFlow: RelayFlow;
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
    // Resume before the first write, so that backpressure from that write can pause the client again.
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

  /**
   * Lets the kernel forward the remaining bytes of one direction, once the fence no longer needs to buffer, modify or
   * read them.
   */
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
    if (socket === this.#downstream) this.#answer.resume();
    else this.#request.resume();
  }

  onConnect(): void {}

  onError(socket: StreamSocket): void {
    if (socket === this.#downstream) this.#request.break();
    else if (this.#answerFlow.break === undefined) this.#answer.break();
    else this.#answerFlow.break();
  }

  /**
   * If one socket closes before it has received a FIN, resets the other socket. If an error caused the close, `onError`
   * has already reset the other socket.
   */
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

  /**
   * Restarts the idle timer, unless the destination is closed. Without that exception, a sender that never reads could
   * keep its half of the connection open forever.
   */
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
  /** The number of writes that the kernel has not fully accepted yet. */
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

  /**
   * Ends the destination socket only after every byte is written, because libuv cannot reset a socket while its FIN is
   * pending (EINVAL).
   */
  finish(): void {
    this.#finished = true;
    this.#settle();
  }

  break(): void {
    this.#broken = true;
    this.#settle();
  }

  pause(): void {
    this.#from.pause();
  }

  resume(): void {
    if (!this.#from.destroyed) this.#from.resume();
  }

  #settle(): void {
    if (this.#to.destroyed || (this.#unwritten > 0 && !(this.#broken && this.#to.connecting))) return;
    if (this.#broken) reset(this.#to);
    else if (this.#finished && !this.#to.writableEnded) this.#to.end();
  }
}

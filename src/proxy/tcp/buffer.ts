/**
 * Buffers a stream until the fence has seen enough of it to check it. HeldRequest buffers a request before the other
 * side is dialled, and HeldAnswer buffers a response inside the relay. The time, the bytes per stream and the bytes of
 * all streams are limited. "Hold" in this file means buffering. It is unrelated to the kernel fallback
 * (transparent/hold).
 */
import type { PathLimits } from '../contract.ts';
import type { Timer, Timers } from '../timers.ts';
import { type AnnouncedClaim, type HoldClaim, type StreamBudgets, weightOf } from './budget.ts';
import type { FlowOf, FlowSink, RelayFlow } from './relay.ts';
import type { StreamScan } from './scan.ts';
import { confirmFin, type SocketOwner, type StreamSocket } from './socket.ts';

/** The reason why buffering was aborted. */
export type HoldRefusal = 'hold_timeout' | 'hold_limit' | 'shield_memory';

export interface BufferSettings {
  readonly scan: StreamScan;
  readonly timers: Timers;
  readonly limits: Pick<PathLimits, 'holdTimeoutMs' | 'holdBytes'>;
  readonly budgets: StreamBudgets;
  /** The remote member's address. The stream's memory counts towards this address's share of the budgets. */
  readonly peer: string;
}

/**
 * The memory that one buffered stream has reserved in the two budgets in budget.ts. One reservation covers the buffered
 * bytes, and is released once they have been written. The other covers the memory that the receiver allocates for the
 * message, and is released when the stream ends.
 */
export interface Held {
  /** Signals that the buffered bytes have been written. */
  written(): void;
  /** Signals that the stream has ended. */
  close(): void;
}

/** The base class of HeldRequest and HeldAnswer. Each instance makes one call, either to `ready` or to `refused`. */
export abstract class Hold implements Held {
  protected readonly settings: BufferSettings;
  /**
   * This stream's share of the buffer budget. It is created only when the first bytes arrive, because a response may
   * take a long time to start.
   */
  #claim: HoldClaim | undefined;
  #announced: AnnouncedClaim | undefined;
  #timer: Timer | undefined;
  #scanTimer: Timer | undefined;
  #bytes = 0;
  #waiting = false;
  /**
   * `scanning` means that reading is complete, but the scan has work left. `room` means that the stream is waiting for
   * capacity. The budget cannot yet cover the memory that the receiver will allocate for the message.
   */
  #state: 'reading' | 'scanning' | 'room' | 'settled' = 'reading';

  constructor(settings: BufferSettings) {
    this.settings = settings;
  }

  /** Pause and resume reading. */
  protected abstract pause(): void;
  protected abstract resume(): void;
  /**
   * Called once the stream has been scanned for exploits, whether or not one was found. If none was found, the budget
   * has by then reserved the memory that the receiver will allocate for the message.
   */
  protected abstract ready(): void;
  protected abstract refused(reason: HoldRefusal): void;

  protected take(chunk: Uint8Array): void {
    if (this.#state !== 'reading' || chunk.length === 0) return;
    const { scan, timers, limits, budgets, peer } = this.settings;
    this.#timer ??= timers.set(limits.holdTimeoutMs, () =>
      this.#refuse(this.#state === 'room' ? 'shield_memory' : 'hold_timeout'),
    );
    this.#bytes += chunk.length;
    this.#claim ??= budgets.held.claim(peer, () => this.#onRoom());
    const mayRead = this.#claim.take(weightOf(chunk));
    if (scan.push(chunk)) this.#done();
    else if (Math.max(this.#bytes, scan.needsBytes()) > limits.holdBytes) this.#refuse('hold_limit');
    else if (!mayRead) {
      this.#waiting = true;
      this.pause();
    }
  }

  protected ended(): void {
    if (this.#state !== 'reading') return;
    this.settings.scan.end();
    this.#done();
  }

  /** Whether reading is paused for the scan, or for capacity in a budget. */
  protected waiting(): boolean {
    return this.#waiting || this.#state === 'scanning' || this.#state === 'room';
  }

  protected settled(): boolean {
    return this.#state === 'settled';
  }

  written(): void {
    this.#claim?.release();
  }

  close(): void {
    this.#settle();
    this.#claim?.release();
    this.#announced?.release();
  }

  #onRoom(): void {
    this.#waiting = false;
    if (this.#state === 'reading') this.resume();
  }

  #done(): void {
    const { scan, timers, budgets, peer } = this.settings;
    if (scan.advance()) {
      this.#state = 'scanning';
      this.pause();
      this.#scanTimer = timers.set(0, () => this.#done());
      return;
    }
    const bytes = scan.exploit() === undefined ? scan.announcedBytes() : 0;
    this.#state = 'room';
    if (bytes === 0) {
      this.#ready();
      return;
    }
    this.pause();
    this.#announced = budgets.announced.claim(peer, bytes, () => this.#ready());
    if (this.#announced === undefined) this.#refuse('shield_memory');
  }

  #ready(): void {
    if (this.#state !== 'room') return;
    this.#settle();
    this.ready();
  }

  #refuse(reason: HoldRefusal): void {
    if (this.#state === 'settled') return;
    this.close();
    this.refused(reason);
  }

  #settle(): void {
    this.#state = 'settled';
    this.#timer?.clear();
    this.#scanTimer?.clear();
  }
}

/**
 * Receives the result of a HeldRequest. The HeldRequest makes exactly one call to this handler. That call may happen
 * before `start` returns.
 */
export interface HeldRequestHandler {
  /**
   * Called once the request has been scanned for exploits. The socket is paused at this point. The handler must close
   * `held` when the stream ends. `ended` is true if the whole request is known to have arrived.
   */
  requestHeld(held: Held, ended: boolean): void;
  requestRefused(reason: HoldRefusal): void;
  /** The client closed or reset the connection while its request was still being buffered. */
  requestGone(): void;
}

/**
 * Buffers a client's request until the fence has read enough to scan it for exploits. After calling `start`, the caller
 * must forward the socket's events to this object.
 */
export class HeldRequest extends Hold implements SocketOwner {
  readonly #socket: StreamSocket;
  readonly #handler: HeldRequestHandler;
  #ended = false;

  constructor(socket: StreamSocket, settings: BufferSettings, handler: HeldRequestHandler) {
    super(settings);
    this.#socket = socket;
    this.#handler = handler;
  }

  /** Starts buffering. `first` contains the bytes that were already read. */
  start(first: Uint8Array): void {
    this.take(first);
    if (this.settled()) return;
    if (this.#socket.readableEnded) this.onEnd();
    else if (!this.waiting()) this.#socket.resume();
  }

  onData(_socket: StreamSocket, chunk: Buffer): void {
    this.take(chunk);
  }

  onEnd(): void {
    if (this.settled()) return;
    if (this.settings.scan.isWhole()) this.#end();
    else confirmFin(this.#socket, () => this.#end());
  }

  onDrain(): void {}

  onConnect(): void {}

  onError(): void {}

  onClose(): void {
    if (this.settled()) return;
    this.close();
    this.#handler.requestGone();
  }

  protected pause(): void {
    this.#socket.pause();
  }

  protected resume(): void {
    this.#socket.resume();
  }

  protected ready(): void {
    this.#socket.pause();
    this.#handler.requestHeld(this, this.#ended);
  }

  protected refused(reason: HoldRefusal): void {
    this.#socket.pause();
    this.#handler.requestRefused(reason);
  }

  #end(): void {
    this.#ended = true;
    this.ended();
  }
}

/**
 * Returns a Flow that buffers a response and then forwards it. `release` returns the bytes to write in place of the
 * buffered ones, or undefined if it has aborted the stream. `onHeld` receives the stream's memory reservation. The
 * caller must close that reservation when the stream ends.
 */
export function holding(
  settings: BufferSettings,
  onHeld: (held: Held) => void,
  release: () => readonly Uint8Array[] | undefined,
): FlowOf {
  return (sink) => {
    const answer = new HeldAnswer(settings, sink, release);
    onHeld(answer);
    return answer;
  };
}

class HeldAnswer extends Hold implements RelayFlow {
  readonly #sink: FlowSink;
  /**
   * Returns the bytes to forward. This field is cleared after its only call. The closure may retain a lot of memory,
   * and would otherwise live as long as the stream.
   */
  #release: (() => readonly Uint8Array[] | undefined) | undefined;
  #flowing = false;
  #ended = false;

  constructor(settings: BufferSettings, sink: FlowSink, release: () => readonly Uint8Array[] | undefined) {
    super(settings);
    this.#sink = sink;
    this.#release = release;
  }

  push(chunk: Uint8Array): void {
    if (this.#flowing) this.#sink.write(chunk);
    else this.take(chunk);
  }

  isOpen(): boolean {
    return this.#flowing;
  }

  end(): void {
    this.#ended = true;
    if (this.#flowing) this.#sink.finish();
    else this.ended();
  }

  protected pause(): void {
    this.#sink.pause();
  }

  protected resume(): void {
    this.#sink.resume();
  }

  protected ready(): void {
    const out = this.#release?.();
    this.#release = undefined;
    if (out === undefined) return;
    this.#flowing = true;
    this.#sink.resume();
    for (const [i, bytes] of out.entries())
      this.#sink.write(bytes, i === out.length - 1 ? () => this.written() : undefined);
    if (this.#ended) this.#sink.finish();
  }

  protected refused(reason: HoldRefusal): void {
    this.#release = undefined;
    this.#sink.cut(reason);
  }
}

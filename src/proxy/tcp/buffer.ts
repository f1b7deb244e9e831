/**
 * Buffers a stream until the fence has seen enough of it to check it. HeldRequest buffers a request before the other
 * side is dialled, and HeldAnswer buffers a response inside the relay. The time, the bytes per stream and the bytes of
 * all streams are limited. "Hold" in this file means buffering. It is unrelated to the kernel fallback
 * (transparent/hold).
 */

import type { Work } from '../../core/protocol/work.ts';
import type { PathLimits } from '../contract.ts';
import type { Timer, Timers } from '../timers.ts';
import { WorkSequence } from '../work-queue.ts';
import { type AnnouncedClaim, type HoldClaim, type StreamBudgets, weightOf } from './budget.ts';
import type { FlowOf, FlowSink, RelayFlow } from './relay.ts';
import type { StreamScan } from './scan.ts';
import { confirmFin, type SocketOwner, type StreamSocket } from './socket.ts';

export type HoldRefusal = 'hold_timeout' | 'hold_limit' | 'shield_memory';

export interface BufferSettings {
  readonly scan: StreamScan;
  readonly timers: Timers;
  readonly limits: Pick<PathLimits, 'holdTimeoutMs' | 'holdBytes'>;
  readonly budgets: StreamBudgets;
  /** The remote member's address. The stream's memory counts towards this address's share of the budgets. */
  readonly peer: string;
}

function* noWork(): Work {}

/**
 * The memory that one buffered stream has reserved in the two budgets in budget.ts. One reservation covers the buffered
 * bytes, and is released once they have been written. The other covers the memory that the receiver allocates for the
 * message, and is released when the stream ends.
 */
export interface Held {
  written(): void;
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
  readonly #scanning: WorkSequence;
  #bytes = 0;
  /** Whether the buffer budget is full. */
  #waiting = false;
  #isPaused = false;
  /** `room` means that the budget cannot yet cover the memory that the receiver will allocate for the message. */
  #state: 'reading' | 'room' | 'settled' = 'reading';

  constructor(settings: BufferSettings) {
    this.settings = settings;
    this.#scanning = new WorkSequence(settings.timers);
  }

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
    this.#waiting = !this.#claim.take(weightOf(chunk));
    this.perform(scan.push(chunk), (isDone) => {
      if (isDone) this.#done();
      else if (Math.max(this.#bytes, scan.needsBytes()) > limits.holdBytes) this.#refuse('hold_limit');
    });
  }

  protected ended(): void {
    if (this.#state === 'reading') this.perform(this.settings.scan.end(), () => this.#done());
  }

  /** Does a part of the scan after the earlier parts. Reading is paused meanwhile. */
  protected perform<Result>(work: Work<Result>, onDone: (result: Result) => void): void {
    this.#scanning.add(work, (result) => {
      onDone(result);
      this.#pauseOrResume();
    });
    this.#pauseOrResume();
  }

  /** Calls `then` once the bytes that have arrived are scanned, unless they complete the message. */
  protected ifIncomplete(then: () => void): void {
    if (this.#state === 'reading') this.perform(noWork(), then);
  }

  /** Whether reading is paused for the scan, or for capacity in a budget. */
  protected waiting(): boolean {
    return this.#isPaused || this.#state === 'room';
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
    this.#pauseOrResume();
  }

  #pauseOrResume(): void {
    const mustPause = this.#waiting || this.#scanning.isBusy();
    if (this.#state !== 'reading' || mustPause === this.#isPaused) return;
    this.#isPaused = mustPause;
    if (mustPause) this.pause();
    else this.resume();
  }

  #done(): void {
    const { scan, budgets, peer } = this.settings;
    this.#scanning.cancel();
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
    this.#scanning.cancel();
  }
}

/**
 * Does the work that turns a scanned message into the bytes to forward. If that cannot finish at once, it gets the same
 * time limit as buffering, after which the client has timed out. The caller must then close the returned object when
 * the stream ends.
 */
export function releaseInTime<Result>(
  { timers, limits }: Pick<BufferSettings, 'timers' | 'limits'>,
  work: Work<Result>,
  onDone: (result: Result) => void,
  onTimeout: () => void,
): Held | undefined {
  const releasing = new WorkSequence(timers);
  let timer: Timer | undefined;
  releasing.add(work, (result) => {
    timer?.clear();
    onDone(result);
  });
  if (!releasing.isBusy()) return undefined;
  const close = (): void => {
    timer?.clear();
    releasing.cancel();
  };
  timer = timers.set(limits.holdTimeoutMs, () => {
    close();
    onTimeout();
  });
  return { close, written: () => undefined };
}

/** A HeldRequest makes exactly one call to its handler, possibly before `start` returns. */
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
    const confirm = (): void => confirmFin(this.#socket, () => this.#end());
    const check = this.#socket.endIsFin ? undefined : this.settings.scan.isWhole?.();
    if (check === undefined) confirm();
    else this.perform(check, (isWhole) => (isWhole ? this.#end() : confirm()));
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

type Release = (forward: (bytes: readonly Uint8Array[]) => void) => void;

/**
 * Returns a Flow that buffers a response and then forwards it. `release` passes the bytes to write in place of the
 * buffered ones to `forward`, unless it aborts the stream. `onHeld` receives the stream's memory reservation. The
 * caller must close that reservation when the stream ends.
 */
export function holding(settings: BufferSettings, onHeld: (held: Held) => void, release: Release): FlowOf {
  return (sink) => {
    const answer = new HeldAnswer(settings, sink, release);
    onHeld(answer);
    return answer;
  };
}

class HeldAnswer extends Hold implements RelayFlow {
  readonly #sink: FlowSink;
  /**
   * This field is cleared after its only call. The closure may retain a lot of memory, and would otherwise live as
   * long as the stream.
   */
  #release: Release | undefined;
  #flowing = false;
  #ended = false;
  #isBroken = false;

  constructor(settings: BufferSettings, sink: FlowSink, release: Release) {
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

  /** A complete response is still forwarded, even if the reset arrives while it is being scanned or rewritten. */
  break(): void {
    this.#isBroken = true;
    if (this.#flowing) this.#sink.break();
    else this.ifIncomplete(() => this.#sink.break());
  }

  protected pause(): void {
    this.#sink.pause();
  }

  protected resume(): void {
    this.#sink.resume();
  }

  protected ready(): void {
    this.#sink.pause();
    this.#release?.((out) => this.#forward(out));
    this.#release = undefined;
  }

  #forward(out: readonly Uint8Array[]): void {
    this.#flowing = true;
    this.#sink.resume();
    for (const [i, bytes] of out.entries())
      this.#sink.write(bytes, i === out.length - 1 ? () => this.written() : undefined);
    if (this.#isBroken) this.#sink.break();
    else if (this.#ended) this.#sink.finish();
  }

  protected refused(reason: HoldRefusal): void {
    this.#release = undefined;
    this.#sink.cut(reason);
  }
}

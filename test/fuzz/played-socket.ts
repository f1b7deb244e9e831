/** TCP connections without a kernel: the engine gets a StreamSocket, and a test plays its far end. */
import { ok } from 'node:assert';
import type { SocketOwner, StreamSocket } from '../../src/proxy/tcp/socket.ts';

/** More events than any exchange of a test needs. */
const EVENTS_MAX = 100_000;

/** Delivers events one at a time, never from within a socket's method. */
export class EventLoop {
  readonly #events: (() => void)[] = [];

  defer(event: () => void): void {
    this.#events.push(event);
  }

  runUntilIdle(): void {
    for (const [i, event] of this.#events.entries()) {
      ok(i < EVENTS_MAX, 'the engine never comes to rest');
      event();
    }
    this.#events.length = 0;
  }
}

type Written = (error?: Error | null) => void;

/** As with the sockets of the Linux engine, bytes that arrived before a reset are read first, and an end always means a FIN. */
export class PlayedSocket implements StreamSocket {
  owner: SocketOwner | undefined;
  readonly endIsFin = true;
  connecting: boolean;
  destroyed = false;
  closed = false;
  readableEnded = false;
  writableEnded = false;
  writableFinished = false;
  /** What the far end has got, and how the connection ended for it. */
  readonly received: Uint8Array[] = [];
  ending: 'fin' | 'reset' | undefined;
  readonly #loop: EventLoop;
  /** Every write of a slow socket reports backpressure. */
  readonly #isSlow: boolean;
  readonly #arrived: (Buffer | 'fin' | 'reset')[] = [];
  #unwritten: { readonly bytes: Uint8Array; readonly written: Written | undefined }[] = [];
  #isPaused: boolean;
  #isReset = false;

  constructor(loop: EventLoop, origin: 'accepted' | 'dialled', isSlow: boolean) {
    this.#loop = loop;
    this.#isSlow = isSlow;
    this.connecting = origin === 'dialled';
    this.#isPaused = origin === 'accepted';
  }

  /** The far end accepts the connection. */
  connect(): void {
    if (this.destroyed || !this.connecting) return;
    this.connecting = false;
    this.owner?.onConnect(this);
    this.#wake();
  }

  /** The far end sends. */
  arrive(what: Buffer | 'fin' | 'reset'): void {
    this.#isReset ||= what === 'reset';
    this.#arrived.push(typeof what === 'string' ? what : Buffer.from(what));
    this.#wake();
  }

  pause(): this {
    this.#isPaused = true;
    return this;
  }

  resume(): this {
    this.#isPaused = false;
    this.#wake();
    return this;
  }

  write(bytes: Uint8Array, written?: Written): boolean {
    ok(!this.writableEnded, 'nothing is written after the end');
    this.#unwritten.push({ bytes, written });
    this.#wake();
    return !this.#isSlow;
  }

  end(bytes?: Uint8Array): this {
    if (bytes !== undefined) this.write(bytes);
    this.writableEnded = true;
    this.#wake();
    return this;
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    if (!this.connecting) this.ending ??= 'fin';
    this.#loop.defer(() => {
      for (const { written } of this.#unwritten.splice(0)) written?.(new Error('the socket is closed'));
      if (error !== undefined) this.owner?.onError(this, error);
      this.closed = true;
      this.owner?.onClose(this, error !== undefined);
    });
    return this;
  }

  resetAndDestroy(): this {
    this.ending ??= 'reset';
    return this.destroy();
  }

  #wake(): void {
    this.#loop.defer(() => {
      if (!this.destroyed && !this.connecting) this.#read();
      if (!this.destroyed && !this.connecting) this.#flush();
      if (this.readableEnded && this.writableFinished) this.destroy();
    });
  }

  #read(): void {
    const [next] = this.#arrived;
    if (next === undefined || (this.#isPaused && next !== 'reset')) return;
    this.#arrived.shift();
    if (next === 'reset') this.destroy(new Error('ECONNRESET'));
    else if (next !== 'fin') this.owner?.onData(this, next);
    else {
      this.readableEnded = true;
      this.owner?.onEnd(this);
    }
    if (this.#arrived.length > 0) this.#wake();
  }

  #flush(): void {
    const writes = this.#unwritten;
    if (this.#isReset && writes.length > 0) {
      this.destroy(new Error('EPIPE'));
      return;
    }
    this.#unwritten = [];
    this.received.push(...writes.map(({ bytes }) => Buffer.from(bytes)));
    if (this.writableEnded) {
      this.writableFinished = true;
      this.ending ??= 'fin';
    }
    for (const { written } of writes) written?.();
    if (writes.length > 0 && this.#isSlow && !this.writableEnded && !this.destroyed) this.owner?.onDrain(this);
  }
}

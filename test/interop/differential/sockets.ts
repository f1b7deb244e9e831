/** Connections in memory for the stream engine, whose events come in one fixed order. */
import type { SocketOwner, StreamSocket } from '../../../src/proxy/tcp/socket.ts';
import type { Timers } from '../../../src/proxy/timers.ts';

/** Events that wait. An owner gets none while a method of its socket runs. */
export class Events {
  readonly #waiting: (() => void)[] = [];

  /** No time passes, so only timers of 0 ms fire. With those, the fence continues its work on a large message. */
  readonly timers: Timers = {
    set: (ms, fire) => {
      let isCleared = false;
      if (ms === 0) this.add(() => isCleared || fire());
      return {
        refresh() {},
        clear() {
          isCleared = true;
        },
      };
    },
  };

  add(event: () => void): void {
    this.#waiting.push(event);
  }

  /** Runs events until there is none. */
  run(): void {
    for (let event = this.#waiting.shift(); event !== undefined; event = this.#waiting.shift()) event();
  }
}

/** The fence's end of a connection. The test plays the other end. */
export class MemorySocket implements StreamSocket {
  owner: SocketOwner | undefined;
  destroyed = false;
  closed = false;
  readableEnded = false;
  writableEnded = false;
  writableFinished = false;
  readonly connecting = false;
  readonly endIsFin = true;
  readonly #events: Events;
  readonly #unread: (Buffer | 'fin')[] = [];
  readonly #written: Uint8Array[] = [];
  #isFlowing: boolean;

  /** A socket that was dialled reads at once, and one that was accepted waits for `resume`. */
  constructor(events: Events, origin: 'accepted' | 'dialled') {
    this.#events = events;
    this.#isFlowing = origin === 'dialled';
    if (origin === 'dialled') events.add(() => this.owner?.onConnect(this));
  }

  /** The other end sends these, and the fence handles them as far as it will. */
  receive(...arrivals: readonly (Buffer | 'fin')[]): void {
    this.#unread.push(...arrivals);
    this.#events.add(() => this.#read());
    this.#events.run();
  }

  written(): Buffer {
    return Buffer.concat(this.#written);
  }

  pause(): this {
    this.#isFlowing = false;
    return this;
  }

  resume(): this {
    this.#isFlowing = true;
    this.#events.add(() => this.#read());
    return this;
  }

  write(bytes: Uint8Array, written?: () => void): boolean {
    this.#written.push(bytes);
    if (written !== undefined) this.#events.add(written);
    return true;
  }

  end(bytes?: Uint8Array): this {
    if (bytes !== undefined) this.write(bytes);
    this.writableEnded = true;
    this.writableFinished = true;
    if (this.readableEnded) this.destroy();
    return this;
  }

  destroy(): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.#events.add(() => {
      this.closed = true;
      this.owner?.onClose(this, false);
    });
    return this;
  }

  resetAndDestroy(): this {
    return this.destroy();
  }

  #read(): void {
    const arrival = this.#isFlowing && !this.destroyed ? this.#unread.shift() : undefined;
    if (arrival === undefined) return;
    this.#events.add(() => this.#read());
    if (arrival !== 'fin') this.owner?.onData(this, arrival);
    else {
      this.readableEnded = true;
      this.owner?.onEnd(this);
      if (this.writableEnded) this.destroy();
    }
  }
}

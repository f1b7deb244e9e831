/**
 * Builds the overview once for all clients, and sends it to listeners as server-sent events. Without clients, it runs
 * no timer and caches nothing.
 */
import type { Writable } from 'node:stream';
import { type Clock, every } from '../../../base/process/clock.ts';
import { time } from '../http.ts';
import type { Overview, ServerTime } from './model.ts';

/**
 * The maximum number of clients that listen for server-sent events. It is a quarter of the server's connection limit
 * (server.ts), so these clients cannot use up all connections.
 */
export const LISTENERS_MAX = 32;
export const LISTENERS_PER_CLIENT_MAX = 16;

/** The interval between `time` events, which keep proxies from closing the stream. */
export const KEEPALIVE_MS = 5_000;

/** A listener that has not read an event for this long is dropped. Nothing more is queued for it in the meantime. */
export const STALLED_MS = 30_000;

/**
 * After the overview is built, it is cached for a while before the next build. These are the minimum and maximum
 * lengths of that pause.
 */
export const PAUSE_MS = { min: 1_000, max: 30_000 } as const;

/**
 * The pause between two builds of the overview is the duration of the last build multiplied by this factor. The web UI
 * therefore uses only a small share of the main thread, however many clients there are.
 */
export const PAUSE_PER_WORK = 30;

/**
 * The pause between two builds of the overview is long enough that each listener receives at most 100 kB per second.
 */
export const BYTES_PER_MS = 100;

interface Edition {
  readonly json: string;
  /** The encoded server-sent event, which all listeners share. */
  readonly event: Buffer;
}

interface Listener {
  readonly client: string;
  readonly out: Writable;
  /** The version of the overview that was last sent to this listener. */
  edition: Edition | undefined;
  writtenMs: number;
}

export class OverviewFeed {
  readonly #make: () => Promise<Overview>;
  readonly #clock: Clock;
  readonly #listeners = new Set<Listener>();
  /** The overview that is being built or is cached. Cleared at the end of the pause between two builds. */
  #current: Promise<Edition> | undefined;
  #last: Edition | undefined;
  #isExpired = false;
  #cancelPause = () => {};
  #stopHeartbeat = () => {};

  constructor(make: () => Promise<Overview>, clock: Clock) {
    this.#make = make;
    this.#clock = clock;
  }

  /**
   * Returns the overview as one line of JSON. The result may be cached, but only for the length of the pause between
   * two builds.
   */
  async json(): Promise<string> {
    if (this.#isExpired) await this.#discardEdition();
    return (await this.#edition()).json;
  }

  /**
   * Makes the next `json` call build a new overview instead of using the cached one. Call this method after a change
   * that a client expects to see immediately. Clients that listen for events still get the change only with the next
   * regular update.
   */
  expire(): void {
    this.#isExpired = true;
  }

  /** Whether the client at this address may listen. */
  hasCapacity(client: string): boolean {
    const ofClient = [...this.#listeners].filter((listener) => listener.client === client);
    return this.#listeners.size < LISTENERS_MAX && ofClient.length < LISTENERS_PER_CLIENT_MAX;
  }

  /** Writes events to `out` until it closes. Destroys `out` if the listener limit is reached. */
  listen(client: string, out: Writable): void {
    if (!this.hasCapacity(client)) {
      out.destroy();
      return;
    }
    const listener: Listener = { client, out, edition: undefined, writtenMs: 0 };
    if (this.#listeners.size === 0) this.#stopHeartbeat = every(this.#clock, KEEPALIVE_MS, () => this.#beat());
    this.#listeners.add(listener);
    out.once('close', () => this.#drop(listener));
    out.on('drain', () => this.#catchUp(listener));
    this.#write(listener, this.#timeEvent());
    void this.#publish();
  }

  async #discardEdition(): Promise<void> {
    const current = this.#current;
    await current?.catch(() => {});
    // Another request may have started a new build in the meantime.
    if (this.#current !== current) return;
    this.#cancelPause();
    this.#current = undefined;
  }

  #edition(): Promise<Edition> {
    this.#current ??= this.#makeEdition();
    return this.#current;
  }

  async #makeEdition(): Promise<Edition> {
    const startMs = this.#clock.now();
    this.#isExpired = false;
    try {
      const json = JSON.stringify(await this.#make());
      if (json !== this.#last?.json) this.#last = { json, event: Buffer.from(eventOf('overview', json)) };
      return this.#last;
    } finally {
      const forWorkMs = (this.#clock.now() - startMs) * PAUSE_PER_WORK;
      const forSizeMs = (this.#last?.event.length ?? 0) / BYTES_PER_MS;
      const pauseMs = Math.min(PAUSE_MS.max, Math.max(PAUSE_MS.min, forWorkMs, forSizeMs));
      this.#cancelPause = this.#clock.after(pauseMs, () => this.#endPause());
    }
  }

  #endPause(): void {
    this.#current = undefined;
    if (this.#listeners.size > 0) void this.#publish();
    else this.#last = undefined;
  }

  async #publish(): Promise<void> {
    try {
      await this.#edition();
      for (const listener of this.#listeners) this.#catchUp(listener);
    } catch {
      // Disconnect the listeners, so that the web UI does not show a stale overview as current.
      for (const listener of this.#listeners) this.#drop(listener);
    }
  }

  #catchUp(listener: Listener): void {
    if (this.#last === undefined || listener.edition === this.#last || listener.out.writableNeedDrain) return;
    listener.edition = this.#last;
    this.#write(listener, this.#last.event);
  }

  #beat(): void {
    for (const listener of this.#listeners) {
      if (!listener.out.writableNeedDrain) this.#write(listener, this.#timeEvent());
      else if (this.#clock.now() - listener.writtenMs >= STALLED_MS) this.#drop(listener);
    }
  }

  #write(listener: Listener, event: Buffer | string): void {
    listener.writtenMs = this.#clock.now();
    listener.out.write(event);
  }

  #drop(listener: Listener): void {
    if (!this.#listeners.delete(listener)) return;
    listener.out.destroy();
    if (this.#listeners.size === 0) this.#stopHeartbeat();
  }

  #timeEvent(): string {
    return eventOf('time', JSON.stringify({ now: time(this.#clock, this.#clock.now()) } satisfies ServerTime));
  }
}

function eventOf(name: 'time' | 'overview', json: string): string {
  return `event: ${name}\ndata: ${json}\n\n`;
}

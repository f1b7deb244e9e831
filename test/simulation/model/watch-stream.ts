/** The response to one watch request. It delivers its events in order, with delays that are independent of other watches. */

import { EventEmitter, on } from 'node:events';
import type { WatchEvent } from '../../../src/inputs/kubernetes/api.ts';
import type { SimulatedProcess } from './process.ts';

/** The longest delay of an event on a healthy watch. */
const USUAL_LAG_MS = 20;

/** The longest delay of an event in milliseconds, or `stalled` if no event arrives. */
export type WatchLag = number | 'stalled';

export class WatchStream {
  readonly #process: SimulatedProcess;
  readonly #onDelivery: (event: WatchEvent) => void;
  readonly #connection = new EventEmitter();
  readonly #received = on(this.#connection, 'event');
  /** Undefined marks the end of the response. */
  #inFlight: (WatchEvent | undefined)[] = [];
  #hasLostEvents = false;

  constructor(process: SimulatedProcess, onDelivery: (event: WatchEvent) => void) {
    this.#process = process;
    this.#onDelivery = onDelivery;
  }

  send(event: WatchEvent, lag: WatchLag = USUAL_LAG_MS): void {
    if (lag === 'stalled') this.#hasLostEvents = true;
    else if (!this.#hasLostEvents) this.#enqueue(event, lag);
  }

  /** Ends the response after the events that are in flight. */
  end(): void {
    this.#enqueue(undefined, USUAL_LAG_MS);
  }

  /** Ends the response at once, and loses the events that are in flight. The client receives `error`, if there is one. */
  abort(error?: Error): void {
    this.#inFlight = [];
    this.#process.after(0, () => this.#connection.emit('event', error));
  }

  async *events(): AsyncGenerator<WatchEvent> {
    for await (const [event] of this.#received) {
      if (event === undefined) return;
      if (event instanceof Error) throw event;
      this.#onDelivery(event);
      yield event;
    }
  }

  /** Each timer delivers the oldest event, so a short delay cannot change their order. */
  #enqueue(event: WatchEvent | undefined, lagMs: number): void {
    this.#inFlight.push(event);
    this.#process.after((lagMs * (1 + Math.random())) / 2, () => {
      if (this.#inFlight.length > 0) this.#connection.emit('event', this.#inFlight.shift());
    });
  }
}

/** Runs the events of all simulated processes in the order of virtual time, one at a time. */

import type { SimulatedProcess } from './process.ts';

export interface ScheduledEvent {
  readonly atMs: number;
  /** Events that are due at the same time run in the order in which they were scheduled. */
  readonly order: number;
  readonly process: SimulatedProcess;
  /** Undefined once the event is cancelled. */
  act: (() => void) | undefined;
}

/** Runs the pending `process.nextTick` callbacks and promise reactions. Node.js has no documented way to do that synchronously. */
const runMicrotasks = (process as unknown as { _tickCallback(): void })._tickCallback;

export class Scheduler {
  /** Virtual time since the start of the scene. */
  nowMs = 0;
  /**
   * The process whose event is running. An event includes all promise reactions that follow from it, so this is right as long as processes affect each
   * other only by scheduling events.
   */
  current: SimulatedProcess | undefined;
  #scheduled = 0;
  /** A binary min-heap. */
  readonly #events: ScheduledEvent[] = [];

  schedule(process: SimulatedProcess, delayMs: number, act: () => void): ScheduledEvent {
    const event = { atMs: this.nowMs + Math.max(0, delayMs), order: this.#scheduled++, process, act };
    const events = this.#events;
    let index = events.length;
    while (index > 0) {
      const parent = events[(index - 1) >> 1] as ScheduledEvent;
      if (!isEarlier(event, parent)) break;
      events[index] = parent;
      index = (index - 1) >> 1;
    }
    events[index] = event;
    return event;
  }

  /** Runs events until `isDone`. Call it from a macrotask, because microtasks cannot be run from within a microtask. */
  run(isDone: () => boolean, limitMs: number): void {
    while (!isDone()) {
      const event = this.#takeFirst();
      if (event === undefined || event.atMs > limitMs) throw new Error('the scene does not end');
      this.nowMs = event.atMs;
      if (event.act === undefined || !event.process.accepts(event)) continue;
      this.current = event.process;
      event.act();
      runMicrotasks();
    }
  }

  #takeFirst(): ScheduledEvent | undefined {
    const events = this.#events;
    const first = events[0];
    const last = events.pop();
    if (last === undefined || last === first) return first;
    let index = 0;
    for (let child = 1; child < events.length; child = 2 * index + 1) {
      const right = events[child + 1];
      if (right !== undefined && isEarlier(right, events[child] as ScheduledEvent)) child++;
      const next = events[child] as ScheduledEvent;
      if (!isEarlier(next, last)) break;
      events[index] = next;
      index = child;
    }
    events[index] = last;
    return first;
  }
}

function isEarlier(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.order < b.order);
}

/**
 * Timers for the code that forwards gossip. The main thread drives them with a Node.js timer. The engine thread blocks
 * in the kernel, so its loop (loop.ts) runs them itself.
 */
import { LinkedList, type Listed } from './collections.ts';

export interface Timer {
  /** Restarts the timer. Does nothing if it was cleared or has fired. */
  refresh(): void;
  /** Cancels the timer. Safe to call repeatedly, and after the timer has fired. */
  clear(): void;
}

export interface Timers {
  /** Calls `fire` once, after `ms` or a little later. */
  set(ms: number, fire: () => void): Timer;
}

export interface TimerQueue extends Timers {
  /** Returns when `run` must be called next, or undefined if no timer is set. */
  nextMs(): number | undefined;
  /** Fires the timers that are due. If one throws, the error propagates and that timer does not fire again. */
  run(nowMs: number): void;
}

/**
 * A timer of at least LONG_MS may fire up to SLACK_MS late. This slack lets many timers share one wake-up of the
 * thread. If traffic wakes the thread first, the timers need no wake-up of their own.
 */
const LONG_MS = 1_000;
const SLACK_MS = 250;

/**
 * The timers of one duration, in the order in which they expire. Setting or refreshing a timer appends it, so nothing
 * has to be sorted.
 */
class Row extends LinkedList<QueuedTimer> {
  readonly ms: number;

  constructor(ms: number) {
    super();
    this.ms = ms;
  }
}

class QueuedTimer implements Timer, Listed<QueuedTimer> {
  endMs: number;
  /** True while the timer is set. */
  linked = false;
  before: QueuedTimer | undefined;
  after: QueuedTimer | undefined;
  readonly #row: Row;
  readonly #now: () => number;
  readonly fire: () => void;

  constructor(row: Row, now: () => number, fire: () => void) {
    this.#row = row;
    this.#now = now;
    this.fire = fire;
    this.endMs = now() + row.ms;
    row.append(this);
  }

  refresh(): void {
    if (!this.linked) return;
    this.endMs = this.#now() + this.#row.ms;
    if (this.after === undefined) return;
    this.#row.remove(this);
    this.#row.append(this);
  }

  clear(): void {
    if (this.linked) this.#row.remove(this);
  }
}

/**
 * Creates a timer queue on a millisecond clock. Use it with only a few distinct durations: each gets its own list,
 * which is never freed.
 */
export function createTimerQueue(now: () => number): TimerQueue {
  const rows: Row[] = [];
  const rowOf = (ms: number): Row => {
    for (const row of rows) if (row.ms === ms) return row;
    const row = new Row(ms);
    rows.push(row);
    return row;
  };
  return {
    set: (ms, fire) => new QueuedTimer(rowOf(ms), now, fire),
    nextMs() {
      let next: number | undefined;
      for (const { first, ms } of rows) {
        if (first === undefined) continue;
        const latestMs = ms < LONG_MS ? first.endMs : first.endMs + SLACK_MS;
        if (next === undefined || latestMs < next) next = latestMs;
      }
      return next;
    },
    run(nowMs) {
      for (const row of rows) {
        // A callback may add a timer to this list. Stop at the current end, so that the new timer waits for the next
        // `run`.
        const end = row.last;
        for (let timer = row.first; timer !== undefined && timer.endMs <= nowMs; timer = row.first) {
          row.remove(timer);
          timer.fire();
          if (timer === end) break;
        }
      }
    },
  };
}

/**
 * Timers for the main thread. They share one Node.js timer, because many are set and few ever fire. They do not keep
 * the process alive, but the sockets that they belong to do.
 */
export const NODE_TIMERS: Timers = nodeTimers();

function nodeTimers(): Timers {
  const queue = createTimerQueue(() => performance.now());
  let waiting: NodeJS.Timeout | undefined;
  let dueMs = Number.POSITIVE_INFINITY;
  const wait = (): void => {
    const nextMs = queue.nextMs() ?? Number.POSITIVE_INFINITY;
    if (nextMs >= dueMs) return;
    clearTimeout(waiting);
    dueMs = nextMs;
    const delayMs = nextMs - performance.now();
    // A Node.js timer waits for at least a millisecond, which is longer than a slice of work takes (work-queue.ts).
    if (delayMs <= 0) setImmediate(check);
    else waiting = setTimeout(check, Math.max(1, delayMs)).unref();
  };
  const check = (): void => {
    dueMs = Number.POSITIVE_INFINITY;
    try {
      queue.run(performance.now());
    } finally {
      wait();
    }
  };
  return {
    set(ms, fire) {
      const timer = queue.set(ms, fire);
      wait();
      return timer;
    },
  };
}

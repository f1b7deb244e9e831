/**
 * The event loop of the engine thread: one epoll for the sockets of all fences, plus timers. The loop blocks in the
 * kernel, so Node.js timers, promises and sockets do not run in this thread. Code in this thread must use this loop
 * instead. A "turn" is one iteration of the loop.
 */
import { createTimerQueue } from '../../timers.ts';
import { EPOLL_DATA_AT, EPOLL_EVENT_BYTES, type Syscalls } from '../syscalls.ts';
import { STALL_MS } from './catch-up.ts';

/** The most events that one wait returns. */
const EVENTS_MAX = 256;
/** The size of an event and the offset of its data, in 32-bit words. */
const EVENT_WORDS = EPOLL_EVENT_BYTES / 4;
const DATA_WORD = EPOLL_DATA_AT / 4;
/** How many rounds of deferred calls run in one iteration of the loop. Each round may defer further calls. */
const DEFER_ROUNDS_MAX = 8;

export interface Watched {
  /**
   * Called when the descriptor is ready. `events` combines EPOLLIN, EPOLLOUT, EPOLLERR, EPOLLHUP and EPOLLRDHUP. Must
   * not throw.
   */
  ready(events: number): void;
}

export interface Deferred {
  /** Must not throw. */
  later(): void;
}

interface Entry {
  readonly watched: Watched;
  /**
   * Descriptor numbers are reused, and the loop may already have read an event for an earlier descriptor with this
   * number. The generation distinguishes the two.
   */
  readonly generation: number;
  events: number;
}

export class Loop {
  readonly timers = createTimerQueue(() => this.#nowMs);
  readonly #calls: Syscalls;
  readonly #epoll: number;
  readonly #entries: (Entry | undefined)[] = [];
  readonly #events = Buffer.from(new ArrayBuffer(EVENTS_MAX * EPOLL_EVENT_BYTES));
  readonly #words = new Int32Array(this.#events.buffer);
  readonly #eventsAt: number;
  #deferred: Deferred[] = [];
  #toNext: Deferred[] = [];
  #generation = 0;
  #nowMs = performance.now();
  /** When the current turn should have run its timers at the latest. */
  #dueMs = 0;

  /** Throws a SystemError. */
  constructor(calls: Syscalls) {
    this.#calls = calls;
    this.#epoll = calls.epollCreate();
    this.#eventsAt = calls.address(this.#events);
  }

  /** Returns the performance.now() time at which the current iteration of the loop read its events. */
  now(): number {
    return this.#nowMs;
  }

  /**
   * Watches `fd` for `events`, level-triggered unless EPOLLET is one of them. Call `unwatch` before `fd` is closed.
   * Throws a SystemError (no memory, too many watches).
   */
  watch(fd: number, events: number, watched: Watched): void {
    this.#generation = (this.#generation + 1) | 0;
    const generation = this.#generation;
    this.#calls.epollAdd(this.#epoll, fd, events, fd, generation);
    this.#entries[fd] = { watched, generation, events };
  }

  /** Changes the events that `fd` is watched for. With 0, only errors and hang-ups are reported. */
  change(fd: number, events: number): void {
    const entry = this.#entries[fd];
    if (entry === undefined || entry.events === events) return;
    entry.events = events;
    this.#calls.epollChange(this.#epoll, fd, events, fd, entry.generation);
  }

  /**
   * Stops reporting events for `fd`, including those that were already read. The caller must close `fd` now, which
   * removes it from epoll.
   */
  unwatch(fd: number): void {
    this.#entries[fd] = undefined;
  }

  /** Calls `deferred.later()` once, after the loop has handled its current events and before it blocks again. */
  defer(deferred: Deferred): void {
    this.#deferred.push(deferred);
  }

  /**
   * Calls `deferred.later()` at the end of the loop's next iteration, and keeps that iteration from blocking. If the
   * caller has just written to a peer, the peer may have responded by then.
   */
  deferToNext(deferred: Deferred): void {
    this.#toNext.push(deferred);
  }

  /**
   * Waits for events, at most `waitMs`. Then handles events, timers and deferred calls. After a stall, it calls
   * `catchUp` before it handles another event.
   */
  turn(waitMs: number, catchUp?: (stallMs: number) => void): void {
    const fromLast = this.#toNext;
    this.#toNext = [];
    const nextMs = this.timers.nextMs();
    const untilTimer = nextMs === undefined ? waitMs : Math.max(0, Math.ceil(nextMs - performance.now()));
    const timeoutMs = this.#deferred.length + fromLast.length > 0 ? 0 : Math.min(waitMs, untilTimer);
    const count = this.#calls.epollWait(this.#epoll, this.#eventsAt, EVENTS_MAX, timeoutMs);
    // The lease's renewal is one of the timers, so it is never later than the first of them.
    this.#dueMs = Math.min(nextMs ?? Number.POSITIVE_INFINITY, this.#nowMs + waitMs);
    const previousMs = this.#nowMs;
    this.#nowMs = performance.now();
    this.#checkForStall(this.#nowMs, previousMs, catchUp);
    for (let i = 0; i < count; i++) {
      // A stall can also begin while an event is handled.
      if (i > 0) this.#checkForStall(performance.now(), this.#nowMs, catchUp);
      const at = i * EVENT_WORDS;
      const entry = this.#entries[this.#words[at + DATA_WORD] as number];
      if (entry === undefined || entry.generation !== this.#words[at + DATA_WORD + 1]) continue;
      entry.watched.ready(this.#words[at] as number);
    }
    this.timers.run(this.#nowMs);
    for (let rounds = 0; rounds < DEFER_ROUNDS_MAX && this.#deferred.length > 0; rounds++) {
      const deferred = this.#deferred;
      this.#deferred = [];
      for (const one of deferred) one.later();
    }
    for (const one of fromLast) one.later();
  }

  #checkForStall(nowMs: number, sinceMs: number, catchUp: ((stallMs: number) => void) | undefined): void {
    if (catchUp === undefined || nowMs - this.#dueMs < STALL_MS) return;
    catchUp(nowMs - sinceMs);
    this.#nowMs = performance.now();
    this.#dueMs = this.#nowMs;
  }

  close(): void {
    this.#calls.close(this.#epoll);
  }
}

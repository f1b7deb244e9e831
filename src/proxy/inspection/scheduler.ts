/**
 * Schedules inspection in runs of a few milliseconds, so that inspection does not delay forwarding in the same thread.
 * One scheduler serves all fences of the process.
 *
 * Inspection has a time allowance that refills slowly under load, and faster while the thread is idle. The queues take
 * turns (deficit round robin), so a flood in one queue does not starve the others. A large frame may take several runs.
 * Its queue keeps the turn meanwhile, so that only one frame at a time is expanded in memory.
 */
import { monotonicNow, untilMultiple } from '../../base/process/clock.ts';

/** The share of the process's CPU time that inspection may always use. */
export const BUSY_SHARE = 0.04;
/**
 * Besides BUSY_SHARE, inspection may use some of the process's idle time. The process must be idle for more than the
 * fraction IDLE_FROM of the time. Inspection then gets IDLE_SHARE of the excess. For example, if the process is 80%
 * idle, inspection gets 0.6 * (80% - 50%) = 18% of the elapsed time.
 *
 * The threshold exists because a thread also looks idle while it waits for a core. On an overloaded machine, such a
 * thread may already be forwarding as fast as it can.
 */
const IDLE_SHARE = 0.6;
const IDLE_FROM = 0.5;

/**
 * The maximum duration of one run, which its last slice of work can exceed. This value also caps the unused time that
 * inspection can save up, so that an idle period does not build up credit for a flood.
 */
export const RUN_MS = 4;
export const CATCH_UP_RUN_MS = 50;
/** The interval between runs while frames are queued. */
const BUSY_INTERVAL_MS = 10;
/**
 * The interval between runs while the queues are empty. Other threads wake the scheduler only for urgent frames, so the
 * scheduler must poll their queues. Each poll evicts data from the CPU caches, which slows down the next datagrams on
 * this core. So a few long runs are better than many short ones.
 */
const IDLE_INTERVAL_MS = 1_000;
/**
 * The interval between runs while a fence has used up its byte budget. It lets the inspection of that fence continue
 * soon after the budget refills.
 */
const THROTTLED_INTERVAL_MS = 100;
/** How many bytes are read from one queue before the next queue's turn. */
const TURN_BYTES = 16 * 1024;
/**
 * Each frame counts as this many extra bytes in the byte budgets, because even the smallest frames take time to
 * inspect.
 */
const FRAME_BYTES = 64;

interface InspectionQueue {
  waiting(): boolean;
  /** Whether the inspection of a frame has begun, but not finished. */
  isMidFrame(): boolean;
  /** Does a slice of work. Returns the length of the frame that it finished, or undefined if the queue is empty. */
  inspectNext(): number | undefined;
}

export interface InspectedFence {
  readonly queues: readonly InspectionQueue[];
  readonly bytesPerSecond: number;
}

export interface SchedulerHost {
  /** Returns monotonic time in fractional milliseconds. */
  now(): number;
  /** Returns the total time that the thread's event loop has been idle. */
  idleMs(): number;
  /** Returns the total CPU time of the process, across all threads. */
  cpuMs(): number;
  /** Calls `call` once after the delay. It must not keep the process alive. */
  after(delayMs: number, call: () => void): void;
}

const THREAD_HOST: SchedulerHost = {
  now: monotonicNow,
  idleMs: () => performance.eventLoopUtilization().idle,
  cpuMs() {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1_000;
  },
  after(delayMs, call) {
    setTimeout(call, delayMs).unref();
  },
};

/** The bytes that a fence may inspect now. Negative after a large frame overdrew the budget. */
interface Budget {
  readonly bytesPerSecond: number;
  bytes: number;
}

interface Turns {
  readonly budget: Budget;
  readonly queue: InspectionQueue;
  /** Zero or negative. For example, -100 means that the queue's last turn read 100 bytes too many. */
  deficit: number;
}

export class InspectionScheduler {
  readonly #host: SchedulerHost;
  readonly #budgets = new Set<Budget>();
  #turns: Turns[] = [];
  /** The position of the round robin in `#turns`. */
  #next = 0;
  /** The time that inspection may use now. Negative if the last run overran. */
  #allowanceMs = 0;
  /** The readings of the SchedulerHost's clocks at the last run. */
  #last = { nowMs: 0, idleMs: 0, cpuMs: 0 };
  /**
   * The ID of the current timer. If a run is rescheduled to an earlier time, the ID changes, and the old timer does
   * nothing when it fires.
   */
  #scheduled = 0;
  #dueMs = Number.POSITIVE_INFINITY;

  constructor(host = THREAD_HOST) {
    this.#host = host;
  }

  /** Starts inspecting a fence's queues, and returns a function that stops it. */
  add({ queues, bytesPerSecond }: InspectedFence): () => void {
    if (this.#budgets.size === 0) this.#last = this.#clocks();
    const budget = { bytesPerSecond, bytes: bytesPerSecond };
    this.#budgets.add(budget);
    this.#turns.push(...queues.map((queue) => ({ budget, queue, deficit: 0 })));
    this.#schedule(BUSY_INTERVAL_MS);
    return () => {
      this.#budgets.delete(budget);
      this.#turns = this.#turns.filter((turns) => turns.budget !== budget);
    };
  }

  /** Call this when this thread has queued a frame, or another thread has queued an urgent one. */
  wake(): void {
    if (this.#budgets.size > 0) this.#schedule(BUSY_INTERVAL_MS);
  }

  /** Inspects the queued frames now, even if the time allowance is used up. Later runs pay the time back. */
  catchUp(): void {
    this.#run(CATCH_UP_RUN_MS);
  }

  #clocks() {
    return { nowMs: this.#host.now(), idleMs: this.#host.idleMs(), cpuMs: this.#host.cpuMs() };
  }

  #schedule(delayMs: number): void {
    const dueMs = this.#host.now() + delayMs;
    if (this.#dueMs <= dueMs) return;
    this.#dueMs = dueMs;
    const id = ++this.#scheduled;
    this.#host.after(delayMs, () => {
      if (id !== this.#scheduled) return;
      this.#dueMs = Number.POSITIVE_INFINITY;
      this.#run();
    });
  }

  #run(limitMs?: number): void {
    if (this.#budgets.size === 0) return;
    this.#earn();
    const startMs = this.#last.nowMs;
    const endMs = startMs + (limitMs ?? this.#allowanceMs);
    let nowMs = startMs;
    /** The number of consecutive queues that are empty or out of budget. */
    let resting = 0;
    while (resting < this.#turns.length && nowMs < endMs) {
      const isMidFrame = this.#turns[this.#next]?.queue.isMidFrame() === true;
      if (!isMidFrame) this.#next = (this.#next + 1) % this.#turns.length;
      const turns = this.#turns[this.#next] as Turns;
      if (isMidFrame || (turns.budget.bytes > 0 && turns.queue.waiting())) {
        resting = 0;
        nowMs = this.#turn(turns, nowMs, endMs);
      } else resting++;
    }
    this.#allowanceMs -= nowMs - startMs;
    if (resting < this.#turns.length) this.#schedule(BUSY_INTERVAL_MS);
    else if ([...this.#budgets].some(({ bytes }) => bytes <= 0)) this.#schedule(THROTTLED_INTERVAL_MS);
    else this.#schedule(untilMultiple(this.#host, IDLE_INTERVAL_MS));
  }

  #earn(): void {
    const last = this.#last;
    this.#last = this.#clocks();
    const passedMs = this.#last.nowMs - last.nowMs;
    // Base the allowance on CPU time, not on elapsed time. On an overloaded machine, the thread spends much of the
    // elapsed time waiting for a core. A small share of the elapsed time would then be a large share of the thread's
    // CPU time.
    const ranMs = Math.min(passedMs, this.#last.cpuMs - last.cpuMs);
    // This thread may share a core with another thread of the process that is forwarding. So count time as idle only if
    // the whole process was idle.
    const idleMs = Math.min(this.#last.idleMs - last.idleMs, passedMs - ranMs);
    const earnedMs = ranMs * BUSY_SHARE + Math.max(0, idleMs - passedMs * IDLE_FROM) * IDLE_SHARE;
    this.#allowanceMs = Math.min(RUN_MS, this.#allowanceMs + earnedMs);
    for (const budget of this.#budgets) {
      const { bytesPerSecond } = budget;
      budget.bytes = Math.min(bytesPerSecond, budget.bytes + (passedMs / 1_000) * bytesPerSecond);
    }
  }

  /**
   * Inspects frames from one queue, up to TURN_BYTES. If the queue's last turn read too many bytes, this turn reads
   * that many fewer. Stops at `endMs` at the latest. Returns the current time.
   */
  #turn(turns: Turns, startMs: number, endMs: number): number {
    let nowMs = startMs;
    // A turn that resumes a frame ends with that frame. Otherwise a queue of slow frames would never lose its turn.
    const isResumed = turns.queue.isMidFrame();
    let left = TURN_BYTES + turns.deficit;
    while (left > 0 && nowMs < endMs) {
      const bytes = turns.queue.inspectNext();
      if (bytes === undefined) break;
      const cost = turns.queue.isMidFrame() ? 0 : FRAME_BYTES + bytes;
      left -= cost;
      turns.budget.bytes -= cost;
      nowMs = this.#host.now();
      if (isResumed && cost > 0) break;
    }
    turns.deficit = Math.min(0, left);
    return nowMs;
  }
}

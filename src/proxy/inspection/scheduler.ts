/**
 * When frames are inspected: a few milliseconds at a time, so that forwarding in the same thread keeps its pace. One
 * scheduler serves every fence of the process. It may use a share of the thread's time, small under load and larger
 * while the thread is idle; what a frame takes beyond that is saved before the next. The queues take turns (deficit
 * round robin), so a flood in one keeps no other waiting.
 */

/** The share of the time that the process runs, whatever else it does. */
export const BUSY_SHARE = 0.04;
/**
 * The share of the time beyond IDLE_FROM of all time in which this thread was idle and no other of the process ran
 * instead. The kernel may wake the thread late, and that looks idle too: a thread that is idle for less may be
 * forwarding all that it can on a crowded machine.
 */
const IDLE_SHARE = 0.6;
const IDLE_FROM = 0.5;

/**
 * The longest run, ms, and the most that may be saved for one: idle time is no credit for a flood. A frame takes its
 * time whole.
 */
export const RUN_MS = 4;
/** Between runs while something waits, ms. */
const BUSY_INTERVAL_MS = 10;
/**
 * Between runs while nothing does, ms. Another thread calls only for what is urgent, so its queues are looked at. Each
 * look costs the datagrams that pass next on this core their warm caches, so few long runs are better than many short
 * ones.
 */
const IDLE_INTERVAL_MS = 500;
/** The same while a fence has used up its bytes, so that it goes on soon after it may. */
const THROTTLED_INTERVAL_MS = 100;
/** Bytes of one queue before the next has its turn. */
const TURN_BYTES = 16 * 1024;
/** Counted for each frame beside its bytes: the smallest take time too. */
const FRAME_BYTES = 64;

/** What waits to be inspected (queue.ts). */
interface InspectionQueue {
  waiting(): boolean;
  /**
   * Inspects the next frame, or the next piece of a stream, and returns its length; undefined: nothing waits. Never
   * throws.
   */
  inspectNext(): number | undefined;
}

/** The inspection of one fence. */
export interface InspectedFence {
  readonly queues: readonly InspectionQueue[];
  readonly bytesPerSecond: number;
}

/** The thread's clock and timers. */
export interface SchedulerHost {
  /** Monotonic, ms, with fractions. */
  now(): number;
  /** How long the thread's event loop has waited for something to happen since it started, ms. */
  idleMs(): number;
  /** How long the process has run on a core, ms, all its threads together. */
  cpuMs(): number;
  /** Calls back once; must not keep the process alive. */
  after(delayMs: number, call: () => void): void;
}

const THREAD_HOST: SchedulerHost = {
  now: () => performance.now(),
  idleMs: () => performance.eventLoopUtilization().idle,
  cpuMs() {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1_000;
  },
  after(delayMs, call) {
    setTimeout(call, delayMs).unref();
  },
};

/** Bytes that a fence may inspect now; below zero what a large frame took too much. */
interface Budget {
  readonly bytesPerSecond: number;
  bytes: number;
}

interface Turns {
  readonly budget: Budget;
  readonly queue: InspectionQueue;
  /** What the last turn took too much, as a number below zero. */
  deficit: number;
}

export class InspectionScheduler {
  readonly #host: SchedulerHost;
  readonly #budgets = new Set<Budget>();
  #turns: Turns[] = [];
  /** Whose turn is next. */
  #next = 0;
  /** The time that may be used now, ms; below zero what the last run took too much. */
  #allowanceMs = 0;
  /** The host's clocks at the last run. */
  #last = { nowMs: 0, idleMs: 0, cpuMs: 0 };
  /** Which of the scheduled calls counts: an earlier one replaces a later one. */
  #scheduled = 0;
  #dueMs = Number.POSITIVE_INFINITY;

  constructor(host = THREAD_HOST) {
    this.#host = host;
  }

  /** Inspects what waits in the queues of a fence from now on; the result ends that. */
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

  /** Runs soon: something was queued in this thread, or is urgent in another's queues. */
  wake(): void {
    if (this.#budgets.size > 0) this.#schedule(BUSY_INTERVAL_MS);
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

  #run(): void {
    if (this.#budgets.size === 0) return;
    this.#earn();
    const startMs = this.#last.nowMs;
    const endMs = startMs + this.#allowanceMs;
    let nowMs = startMs;
    /** Queues in a row of which nothing may be inspected. */
    let resting = 0;
    while (resting < this.#turns.length && nowMs < endMs) {
      this.#next = (this.#next + 1) % this.#turns.length;
      const turns = this.#turns[this.#next] as Turns;
      if (turns.budget.bytes > 0 && turns.queue.waiting()) {
        resting = 0;
        nowMs = this.#turn(turns, nowMs, endMs);
      } else resting++;
    }
    this.#allowanceMs -= nowMs - startMs;
    if (resting < this.#turns.length) this.#schedule(BUSY_INTERVAL_MS);
    else this.#schedule([...this.#budgets].some(({ bytes }) => bytes <= 0) ? THROTTLED_INTERVAL_MS : IDLE_INTERVAL_MS);
  }

  /** Adds the time and the bytes that may be used since the last run. */
  #earn(): void {
    const last = this.#last;
    this.#last = this.#clocks();
    const passedMs = this.#last.nowMs - last.nowMs;
    // On a crowded machine time passes while the thread waits for a core: a share of that would be a large part of what
    // it gets.
    const ranMs = Math.min(passedMs, this.#last.cpuMs - last.cpuMs);
    // While another thread of the process forwards, this thread's idle time does not count: they may have to share a
    // core.
    const idleMs = Math.min(this.#last.idleMs - last.idleMs, passedMs - ranMs);
    const earnedMs = ranMs * BUSY_SHARE + Math.max(0, idleMs - passedMs * IDLE_FROM) * IDLE_SHARE;
    this.#allowanceMs = Math.min(RUN_MS, this.#allowanceMs + earnedMs);
    for (const budget of this.#budgets) {
      const { bytesPerSecond } = budget;
      budget.bytes = Math.min(bytesPerSecond, budget.bytes + (passedMs / 1_000) * bytesPerSecond);
    }
  }

  /** Inspects TURN_BYTES of one queue, less its deficit, until `endMs`; returns the time. */
  #turn(turns: Turns, startMs: number, endMs: number): number {
    let nowMs = startMs;
    let left = TURN_BYTES + turns.deficit;
    while (left > 0 && nowMs < endMs) {
      const bytes = turns.queue.inspectNext();
      if (bytes === undefined) break;
      left -= FRAME_BYTES + bytes;
      turns.budget.bytes -= FRAME_BYTES + bytes;
      nowMs = this.#host.now();
    }
    turns.deficit = Math.min(0, left);
    return nowMs;
  }
}

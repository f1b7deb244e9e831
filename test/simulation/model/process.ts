/** A simulated process. It runs only through its events, so a killed one does nothing more, and a frozen one does nothing until it resumes. */

import type { Clock } from '../../../src/base/process/clock.ts';
import type { Disk } from './disk.ts';
import type { Host } from './network.ts';
import type { ScheduledEvent, Scheduler } from './scheduler.ts';

/** The true time at which every scene starts. */
const EPOCH_MS = Date.UTC(2030, 0, 1);

export interface Machine {
  /** How far its wall clock is ahead of the true time. */
  clockOffsetMs: number;
  readonly disk: Disk;
  /** Set while nothing passes between it and the other nodes. */
  readonly isPartitioned?: boolean;
}

export function canReach(from: Machine | undefined, to: Machine | undefined): boolean {
  return from === to || !(from?.isPartitioned || to?.isPartitioned);
}

export class SimulatedProcess {
  readonly scheduler: Scheduler;
  readonly machine: Machine;
  /** The network namespace that it runs in. */
  readonly host: Host | undefined;
  readonly clock: Clock;
  /** As in Node.js, the monotonic clock keeps the offset that the wall clock had when the process started. */
  readonly timeOriginMs: number;
  /** What it has written to standard output. */
  output = '';
  #state: 'running' | 'frozen' | 'dead' = 'running';
  #frozenMs = 0;
  #lastFreeze = { fromMs: 0, untilMs: 0 };
  /** The events that became due while it was frozen. */
  #postponed: ScheduledEvent[] = [];
  readonly #exitHandlers = new Set<() => void>();

  constructor(scheduler: Scheduler, machine: Machine, host?: Host) {
    this.scheduler = scheduler;
    this.machine = machine;
    this.host = host;
    this.timeOriginMs = EPOCH_MS + machine.clockOffsetMs;
    this.clock = {
      now: () => this.timeOriginMs + scheduler.nowMs,
      wallNow: () => Math.floor(EPOCH_MS + machine.clockOffsetMs + scheduler.nowMs),
      after: (delayMs, act) => {
        // A timer of Node.js waits for at least 1 ms.
        const event = this.after(Math.max(1, delayMs), act);
        return () => {
          event.act = undefined;
        };
      },
    };
  }

  get isRunning(): boolean {
    return this.#state === 'running';
  }

  get isDead(): boolean {
    return this.#state === 'dead';
  }

  after(delayMs: number, act: () => void): ScheduledEvent {
    return this.scheduler.schedule(this, delayMs, act);
  }

  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.after(delayMs, resolve));
  }

  /** Runs `work` in `other`, and settles in this process. Never settles if `other` dies first. */
  call<T>(other: SimulatedProcess, work: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      other.after(0, () =>
        work().then(
          (value) => this.after(0, () => resolve(value)),
          (error) => this.after(0, () => reject(error)),
        ),
      );
    });
  }

  /** Registers what the kernel cleans up when the process dies. The returned function cancels that. */
  onExit(cleanUp: () => void): () => void {
    this.#exitHandlers.add(cleanUp);
    return () => this.#exitHandlers.delete(cleanUp);
  }

  kill(): void {
    this.#state = 'dead';
    for (const cleanUp of this.#exitHandlers) cleanUp();
    this.#exitHandlers.clear();
  }

  /** The last freeze that has ended, by the process's clock. */
  get lastFreeze(): { readonly fromMs: number; readonly untilMs: number } {
    return this.#lastFreeze;
  }

  freeze(): void {
    if (!this.isRunning) return;
    this.#state = 'frozen';
    this.#frozenMs = this.clock.now();
  }

  resume(): void {
    if (this.#state !== 'frozen') return;
    this.#state = 'running';
    this.#lastFreeze = { fromMs: this.#frozenMs, untilMs: this.clock.now() };
    // An earlier event may cancel a later one, so `act` is read only when it is due.
    for (const event of this.#postponed) this.after(0, () => event.act?.());
    this.#postponed = [];
  }

  /** Whether an event that is due may run now. A frozen process keeps it for later. */
  accepts(event: ScheduledEvent): boolean {
    if (this.#state === 'frozen') this.#postponed.push(event);
    return this.#state === 'running';
  }
}

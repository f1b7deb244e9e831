/** A clock that moves when a test says so; promises settle between its steps. */
import { type Clock, SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';

export interface FakeClock extends Clock {
  /** Moves on by `ms`, and makes every call that falls due on the way, in order. */
  pass(ms: number): Promise<void>;
  /** Moves only the wall clock, as a correction by NTP does. A negative `ms` sets it back. */
  stepWall(ms: number): void;
  /** Calls that are planned. */
  planned(): number;
}

/** Lets what is resolved already run. */
export async function settle(): Promise<void> {
  // A tick that a microtask schedules runs once no microtask is left.
  await Promise.resolve();
  await new Promise((resolve) => process.nextTick(resolve));
}

/** The real clock, except that every timer fires after a few milliseconds. */
export const FAST_TIMERS: Clock = { ...SYSTEM_CLOCK, after: (_, act) => SYSTEM_CLOCK.after(10, act) };

/** A clock whose process started while the machine's time was wrong by `errorMs`. NTP has set the time to `wallMs` since. */
export function createCorrectedClock(wallMs: number, errorMs: number): FakeClock {
  const clock = createFakeClock(wallMs + errorMs);
  clock.stepWall(-errorMs);
  return clock;
}

export function createFakeClock(startMs = 1_800_000_000_000): FakeClock {
  let nowMs = startMs;
  let wallAheadMs = 0;
  let order = 0;
  const calls = new Map<number, { readonly atMs: number; readonly act: () => void }>();
  return {
    now: () => nowMs,
    wallNow: () => nowMs + wallAheadMs,
    stepWall(ms) {
      wallAheadMs += ms;
    },
    after(delayMs, act) {
      const id = order++;
      calls.set(id, { atMs: nowMs + Math.max(0, delayMs), act });
      return () => calls.delete(id);
    },
    planned: () => calls.size,
    async pass(ms) {
      const endMs = nowMs + ms;
      await settle();
      for (;;) {
        const [next] = [...calls].filter(([, { atMs }]) => atMs <= endMs).sort(([, a], [, b]) => a.atMs - b.atMs);
        if (next === undefined) break;
        calls.delete(next[0]);
        nowMs = Math.max(nowMs, next[1].atMs);
        next[1].act();
        await settle();
      }
      nowMs = endMs;
      await settle();
    },
  };
}

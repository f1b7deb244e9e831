/** Tells whether the machine withheld the CPU from processes for so long that the time-outs of their peers say nothing about them. */
import { readFileSync } from 'node:fs';

const SAMPLE_MS = 2_000;
/** How long a main thread may wait for a core between two samples, ms: a whole probe of memberlist in a LAN. */
const WAITED_MAX_MS = 1_000;

/** Runs `act`. Resolves with whether one of `pids`, which may change meanwhile, was starved. */
export async function isStarvedDuring(pids: () => readonly number[], act: () => Promise<void>): Promise<boolean> {
  const read = () => new Map(pids().map((pid) => [pid, waitedMs(pid)]));
  let before = read();
  let isStarved = false;
  const sample = () => {
    const now = read();
    isStarved ||= [...now].some(([pid, ms]) => ms - (before.get(pid) ?? 0) > WAITED_MAX_MS);
    before = now;
  };
  const timer = setInterval(sample, SAMPLE_MS);
  await act().finally(() => clearInterval(timer));
  sample();
  return isStarved;
}

/** Its time in the scheduler's queue so far; 0 once it has ended. */
function waitedMs(pid: number): number {
  try {
    return Number(readFileSync(`/proc/${pid}/schedstat`, 'utf8').split(' ')[1]) / 1e6;
  } catch {
    return 0;
  }
}

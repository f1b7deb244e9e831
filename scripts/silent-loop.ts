/**
 * Detects a test process that is stuck in a loop. Such a process cannot run its own timers, so it is watched from the
 * outside. The limit is on CPU time, which does not grow while the process sleeps or waits for a busy machine.
 */
import { readFileSync } from 'node:fs';

const POLL_INTERVAL_MS = 500;
/** Linux reports CPU time in ticks of this length, whatever the kernel's own tick rate is. */
const TICK_MS = 10;

export interface LoopWatch {
  /** Records that the process has printed something, and so is making progress. */
  noteOutput(): void;
  stop(): void;
}

/** Calls `onLoop` once the process has used `limitMs` of CPU time without any output. Does nothing without /proc. */
export function watchForSilentLoop(pid: number, limitMs: number, onLoop: () => void): LoopWatch {
  let hasPrinted = false;
  let cpuAtOutputMs = 0;
  const timer = setInterval(() => {
    const cpuMs = cpuTimeMs(pid);
    if (cpuMs === undefined) return;
    if (hasPrinted) cpuAtOutputMs = cpuMs;
    hasPrinted = false;
    if (cpuMs - cpuAtOutputMs < limitMs) return;
    clearInterval(timer);
    onLoop();
  }, POLL_INTERVAL_MS);
  return {
    noteOutput() {
      hasPrinted = true;
    },
    stop: () => clearInterval(timer),
  };
}

/** Returns the user and system time of all threads of the process. */
function cpuTimeMs(pid: number): number | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    // The second field is the program's name in parentheses, which may contain spaces. The times are fields 14 and 15.
    const afterName = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    return (Number(afterName[11]) + Number(afterName[12])) * TICK_MS;
  } catch {
    return undefined;
  }
}

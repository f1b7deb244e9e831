import { setTimeout as sleep } from 'node:timers/promises';

const PAUSE_MS = { least: 25, most: 1_000 } as const;

/** Sleeps between two looks at what a test has awaited since `sinceMs`. Looks cost CPU, so the pause is an eighth of the wait so far. */
export function pause(sinceMs: number): Promise<void> {
  return sleep(Math.min(PAUSE_MS.most, PAUSE_MS.least + (Date.now() - sinceMs) / 8));
}

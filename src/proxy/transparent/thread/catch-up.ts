/**
 * While a gateway stalls, a pod can be deleted, and a foreign member at its address can connect. That traffic queues up
 * at the fence. So after a stall, the engine thread waits for the main thread to learn which pods exist now.
 *
 * The kernel fallback keeps forwarding the members' gossip meanwhile. But a member that it cannot forward, such as one
 * without DSCP marks, waits too, and a starved gateway stalls again and again. So the wait ends as soon as the main
 * thread sees that no pod has changed.
 */
import { setImmediate, setTimeout } from 'node:timers/promises';
import type { PodRequests } from '../../contract.ts';
import { RENEW_EVERY_MS } from '../hold/lease.ts';
import { LEASE_MS } from '../hold/messages.ts';

/** If the engine thread is this late, its leases may have expired, which starts the kernel fallback. */
export const STALL_MS = LEASE_MS - RENEW_EVERY_MS;
/** How long the main thread reads the watch events that have queued up. */
export const READ_EVENTS_MS = 10;
/** How long a change to a pod takes to reach the fences' rules. The allowlist applies changes in batches. */
export const APPLY_MS = 100;
/**
 * The main thread may take as long to read the events as the stall lasted, within these limits. A long stall leaves
 * it more work, and the machine is often still busy.
 */
const READ_MS = { min: 300, max: 2_000 } as const;
/** The longest further wait, if a pod has changed or the API server must confirm a deletion. */
const UPDATE_MAX_MS = 1_000;

/** The values of the number that the two threads share. */
export const CATCH_UP = { reading: 0, updating: 1, done: 2 } as const;

/** What the main thread knows about changes to the pods. */
export interface PodUpdates extends PodRequests {
  /** Returns the performance.now() time of the last change. */
  changedMs(): number;
}

/** Must pass its arguments to `catchUpWithPods` in the main thread. */
type AskMainThread = (stallMs: number, progress: Int32Array) => void;

/** Blocks the engine thread. */
export function awaitPods(stallMs: number, ask: AskMainThread): void {
  const startMs = performance.now();
  const limitMs = askAndWait(stallMs, ask);
  const waitedMs = performance.now() - startMs;
  // The process stalled again during the wait. Repeat it only once, or a starved gateway would never forward anything.
  if (waitedMs >= limitMs + STALL_MS) askAndWait(stallMs + waitedMs, ask);
}

/** Returns the time limit that applied to the wait. */
function askAndWait(stallMs: number, ask: AskMainThread): number {
  const progress = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  const readLimitMs = Math.min(Math.max(stallMs, READ_MS.min), READ_MS.max);
  ask(stallMs, progress);
  Atomics.wait(progress, 0, CATCH_UP.reading, readLimitMs);
  const wasUpdating = Atomics.wait(progress, 0, CATCH_UP.updating, UPDATE_MAX_MS) !== 'not-equal';
  return readLimitMs + (wasUpdating ? UPDATE_MAX_MS : 0);
}

export async function catchUpWithPods(stallMs: number, pods: PodUpdates, progress: Int32Array): Promise<void> {
  const report = (value: number) => {
    Atomics.store(progress, 0, value);
    Atomics.notify(progress, 0);
  };
  // A change from just before the stall may not have reached the rules yet.
  const sinceMs = performance.now() - stallMs - APPLY_MS;
  await setTimeout(READ_EVENTS_MS);
  // After another stall, timers fire before the sockets are read.
  await setImmediate();
  const requests = pods.requests();
  if (requests.length > 0 || pods.changedMs() >= sinceMs) {
    report(CATCH_UP.updating);
    await Promise.all(requests);
    await setTimeout(APPLY_MS);
  }
  report(CATCH_UP.done);
}

/**
 * While a gateway stalls, a pod can be deleted, and a foreign member at its address can connect. That traffic queues up
 * at the fence. So after a stall, the engine thread waits for the main thread to learn which pods exist now.
 *
 * The kernel fallback keeps forwarding the members' gossip meanwhile. But a member that it cannot forward, such as one
 * without DSCP marks, waits too, and a starved gateway stalls again and again. So the main thread ends the wait as soon
 * as it sees that no pod has changed.
 */
import { setImmediate, setTimeout } from 'node:timers/promises';
import { RENEW_EVERY_MS } from '../hold/lease.ts';
import { LEASE_MS } from '../hold/messages.ts';

/** If the engine thread is this late, its leases may have expired, which starts the kernel fallback. */
export const STALL_MS = LEASE_MS - RENEW_EVERY_MS;
/** The longest wait. It includes a request to the API server, which confirms that a pod was deleted. */
export const CATCH_UP_MS = 300;
/** How long the main thread reads the watch events that have queued up, before it concludes that no pod has changed. */
const READ_EVENTS_MS = 10;

/** Blocks the engine thread. `ask` must pass its argument to `resumeUnlessChanged` in the main thread. */
export function awaitPods(ask: (resume: Int32Array) => void): void {
  const resume = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  ask(resume);
  Atomics.wait(resume, 0, 0, CATCH_UP_MS);
}

/** `changedMs` returns the performance.now() time of the last change to a pod. */
export async function resumeUnlessChanged(stallMs: number, changedMs: () => number, resume: Int32Array): Promise<void> {
  // A change from just before the stall may not have been confirmed yet.
  const sinceMs = performance.now() - stallMs - CATCH_UP_MS;
  await setTimeout(READ_EVENTS_MS);
  // After another stall, timers fire before the sockets are read.
  await setImmediate();
  if (changedMs() >= sinceMs) return;
  Atomics.store(resume, 0, 1);
  Atomics.notify(resume, 0);
}

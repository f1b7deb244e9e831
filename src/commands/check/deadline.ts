/**
 * Time limits for the steps of a check.
 *
 * The check spends up to 45 s on pods, and 10 s on hash rings.
 */

import { setMaxListeners } from 'node:events';
import type { Clock } from '../../base/process/clock.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';

/**
 * Runs `work` with an abort signal. The signal is aborted after `maxMs`, or when `outer` is aborted. The abort reason
 * is an ApiError.
 */
export async function withDeadline<T>(
  clock: Clock,
  maxMs: number,
  work: (deadline: AbortSignal) => Promise<T>,
  outer?: AbortSignal,
): Promise<T> {
  const deadline = new AbortController();
  // Every pending request adds a listener to the signal. The callers already limit the number of requests, so turn off
  // Node.js's listener limit.
  setMaxListeners(0, deadline.signal);
  const follow = () => deadline.abort(outer?.reason);
  if (outer?.aborted) follow();
  outer?.addEventListener('abort', follow);
  const cancel = clock.after(maxMs, () => deadline.abort(new ApiError(`timed out after ${maxMs / 1_000} s`)));
  try {
    return await work(deadline.signal);
  } finally {
    cancel();
    outer?.removeEventListener('abort', follow);
  }
}

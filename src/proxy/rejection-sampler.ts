/** Samples the rejections that the engine thread reports to the main thread. The counters include all rejections. */
import { BoundedTable } from '../core/gossip/bounded.ts';
import { createTokenBucket } from './collections.ts';
import type { Rejection } from './contract.ts';

/** The size and the refill rate of each token bucket that limits the reports. */
const BURST = 200;
const PER_SECOND = 100;

/** During a flood, the minimum interval between two reports with the same peer and reason. */
const REPEAT_MS = 5_000;

/**
 * How many (peer, reason) pairs the sampler remembers. This is more than the number of reports that the sampler's rate
 * limits allow within REPEAT_MS.
 */
const REPORTED_MAX = 4_096;

/**
 * Returns a function that decides whether to report a rejection. All reports share one token bucket. A flood can empty
 * that bucket, but the readiness check must still learn of rejected members. So a peer that was not reported recently
 * may then use a reserve bucket. Allowlisted peers and TCP connections have their own reserve buckets, so that spoofed
 * datagrams from other addresses cannot use up their tokens.
 */
export function createRejectionSampler(admits: (address: string) => boolean): (rejection: Rejection) => boolean {
  const budget = () => createTokenBucket(BURST, PER_SECOND);
  const common = budget();
  const reserves = { packet: { admitted: budget(), other: budget() }, stream: { admitted: budget(), other: budget() } };
  const reportedMs = new BoundedTable<number>(REPORTED_MAX);
  return ({ atMs, peer: { address }, kind, reason, labelState }) => {
    if (common.take(atMs)) return true;
    if (labelState === 'foreign') return false;
    const key = `${address} ${reason}`;
    if (atMs - (reportedMs.get(key) ?? Number.NEGATIVE_INFINITY) < REPEAT_MS) return false;
    if (!reserves[kind][admits(address) ? 'admitted' : 'other'].take(atMs)) return false;
    reportedMs.put(key, atMs, false);
    return true;
  };
}

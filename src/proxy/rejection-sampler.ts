/** Chooses the rejections that the engine's thread reports to the main thread. The counters have them all. */
import { BoundedTable } from '../core/gossip/bounded.ts';
import { createTokenBucket } from './collections.ts';
import type { Rejection } from './contract.ts';

/** Each budget allows a burst, then so many reports a second. */
const BURST = 200;
const PER_SECOND = 100;

/** In a flood, one peer is reported for one reason this often, in ms. */
const REPEAT_MS = 5_000;

/** Pairs of peer and reason whose last report is remembered: more than the budgets allow within REPEAT_MS. */
const REPORTED_MAX = 4_096;

/**
 * Returns a function that says whether to report a rejection. The readiness check must see rejections of members' frames even while unknown
 * peers use up the common budget. So a peer that was not reported lately draws on a reserve. Admitted peers and connections have reserves
 * that forged datagrams from elsewhere cannot drain.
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

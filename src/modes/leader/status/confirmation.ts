/** Decides when the leader rewrites an unchanged status, to renew its `confirmedAt`. Pure. */
import { createHash } from 'node:crypto';

/**
 * Every write goes to every gateway. With 300 rings, this period costs one write per second, and each gateway one watch
 * event per second. A renewal also updates the numbers in the status's messages, which cause no write of their own.
 */
export const CONFIRM_PERIOD_MS = 300_000;

/**
 * Numbers the periods of one GossipRing, which is confirmed once in each. The UID shifts them, so that the renewals of
 * many rings are spread evenly, even if all were written at the same time.
 */
export function periodOf(uid: string, wallMs: number): number {
  return Math.floor((wallMs + offsetOf(uid)) / CONFIRM_PERIOD_MS);
}

function offsetOf(uid: string): number {
  return createHash('sha256').update(uid).digest().readUInt32BE();
}

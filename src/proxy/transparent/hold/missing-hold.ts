/**
 * Warns if a sidecar's nftables rules work but lack the kernel fallback. A gateway needs no warning, because it
 * replaces such rules automatically.
 */
import type { Fault } from '../../contract.ts';
import { LEASE_MS } from './messages.ts';

const HOLD_MISSING: Fault = {
  code: 'hold_missing',
  message:
    'the nftables rules have no kernel fallback to forward gossip while this fence is down, so members can drop out of the ring. The kernel probably lacks a module, which `ringfence intercept` names. Load it, and run that command again or recreate the pod',
};

/**
 * Returns a function that warns, at most once, if the kernel fallback is missing. Call that function after each
 * successful self-test, with the time at which the test began. `hasHold` reports whether the fallback exists. After the
 * rules are installed, it stays false until the next renewal of the lease. One false result therefore proves nothing.
 * The function warns only if `hasHold` had already been false for LEASE_MS when the test began.
 */
export function watchForMissingHold(
  hasHold: () => boolean,
  now: () => number,
  onFault: (fault: Fault) => void,
): (beganMs: number) => void {
  let missingSinceMs: number | undefined;
  let hasWarned = false;
  return (beganMs) => {
    missingSinceMs = hasHold() ? undefined : (missingSinceMs ?? now());
    if (hasWarned || missingSinceMs === undefined || beganMs - missingSinceMs < LEASE_MS) return;
    hasWarned = true;
    onFault(HOLD_MISSING);
  };
}

/** Warns a sidecar whose kernel rules work but have no hold. A gateway needs no warning, because it replaces such rules by itself. */
import type { Fault } from '../../contract.ts';
import { LEASE_MS } from './messages.ts';

const HOLD_MISSING: Fault = {
  code: 'hold_missing',
  message:
    'the kernel rules have no hold, so members can be lost while this fence is down: an earlier release installed them, or the kernel lacks a module. Run `ringfence intercept` of this release, or recreate the pod',
};

/**
 * Returns the function to call after each self-test that passed, with the time at which the test began. It warns once. Rules that were installed a moment
 * ago have seen no lease renewal yet, so it warns only if they passed an earlier test too.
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

/**
 * The schedule on which a fence checks whether an unknown peer belongs to its ring. The peer's frames wait up to
 * `limits.strangerWait` for the result of this look-up. If that setting is shorter than its default, each step starts
 * earlier. The timeouts for responses from peers and servers do not shrink, for two reasons. A late response is still
 * useful for later frames, and a slow member must not be mistaken for a missing one.
 */

/** The default of `limits.strangerWait`. A longer setting does not change the times in LookupTimes. */
export const STRANGER_WAIT_MS = 2_000;

/** When the steps of looking up an unknown peer start, and how long they wait. All times are in milliseconds. */
export interface LookupTimes {
  /** When to retry an unanswered DNS query, measured from the first query. */
  readonly dnsRetriesMs: readonly number[];
  /** If one of the ring's pods has no address yet, a look-up waits up to this long for the pod to get one. */
  readonly podAddressMs: number;
  /**
   * To find out whether one of our members is at an address, the fence runs three checks (identity-probe.ts). Each
   * check starts when the previous one has failed or has run for this long, so the checks may overlap.
   */
  readonly nextCheckMs: number;
  /**
   * The fence may be unable to send the ping that verifies a member (identity-probe.ts). It then waits up to this long
   * for its other checks before it reports the failure.
   */
  readonly unableMs: number;
}

export function lookupTimesFor(strangerWaitMs: number): LookupTimes {
  // If frames do not wait at all, there is no deadline to meet.
  const waitMs = strangerWaitMs === 0 ? STRANGER_WAIT_MS : Math.min(strangerWaitMs, STRANGER_WAIT_MS);
  return {
    dnsRetriesMs: [0.25 * waitMs, 0.75 * waitMs],
    podAddressMs: 0.75 * waitMs,
    nextCheckMs: 0.125 * waitMs,
    unableMs: 0.9 * waitMs,
  };
}

export const DEFAULT_LOOKUP_TIMES = lookupTimesFor(STRANGER_WAIT_MS);

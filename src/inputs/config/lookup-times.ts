/**
 * The schedule for looking up an unknown peer. The peer's frames wait up to `limits.strangerWait` for the result. If
 * that setting is shorter than its default, each look-up step starts earlier. The timeouts for peers and servers stay
 * the same, for two reasons: a late response is still useful for later frames, and a slow member must not be mistaken
 * for a missing one.
 */

/**
 * The default of `limits.strangerWait`. If the setting is longer than this, the look-up steps keep their default
 * schedule.
 */
export const STRANGER_WAIT_MS = 2_000;

/** All times are in milliseconds. */
export interface LookupTimes {
  /** When to retry an unanswered DNS query, measured from the first query. This tolerates two lost queries. */
  readonly dnsRetriesMs: readonly number[];
  /** How long a look-up waits for a pod of the ring that has no address yet. */
  readonly podAddressMs: number;
  /**
   * The identity probe runs three checks. Each check starts when the previous one has failed or has run for this long,
   * so the checks may overlap.
   */
  readonly nextCheckMs: number;
  /**
   * Applies when the identity probe could not query a member. The probe waits this long for its other checks before it
   * reports the failure.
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

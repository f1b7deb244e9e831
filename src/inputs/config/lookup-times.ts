/**
 * The schedule for looking up an unknown peer. The peer's frames wait up to `limits.strangerWait` for the result, so a
 * shorter wait makes each step start earlier. It never shortens the timeout for a peer or a server: a late response
 * still applies to later frames, and a slow member must not be mistaken for a missing one.
 */

/** The default of `limits.strangerWait`. A longer wait does not delay the look-up steps. */
export const STRANGER_WAIT_MS = 2_000;

/** All times are in milliseconds. */
export interface LookupTimes {
  /** When to retry an unanswered DNS query, measured from the first query. This tolerates two lost queries. */
  readonly dnsRetriesMs: readonly number[];
  /** How long a look-up waits for a pod of the ring that has no address yet. */
  readonly podAddressMs: number;
  /** How long each of the identity probe's three checks runs before the next one starts concurrently. */
  readonly nextCheckMs: number;
  /** If the probe could not query a member, how long it waits for its other checks before it reports the failure. */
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

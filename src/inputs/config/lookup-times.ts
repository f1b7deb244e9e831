/**
 * When the look-up of an unknown peer takes its steps. The peer's frames wait for the result for `limits.strangerWait`,
 * so a shorter wait moves the steps forward. It never gives a peer or a server less time to answer: a late answer still
 * counts for later frames, and a slow member must not be taken for a missing one.
 */

/** The default of `limits.strangerWait`, ms. A longer wait does not delay the steps. */
export const STRANGER_WAIT_MS = 2_000;

/** All in ms. */
export interface LookupTimes {
  /** When an unanswered DNS query is repeated, from the first query. Two may be lost. */
  readonly dnsRetriesMs: readonly number[];
  /** How long a look-up waits for a pod of the ring that has no address yet. */
  readonly podAddressMs: number;
  /** How long each of the identity probe's three checks runs before the next one starts beside it. */
  readonly nextCheckMs: number;
  /** If the probe could not ask a member, how long it waits for its other checks before it reports that. */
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

/** A peer that shows a symptom. Symptoms are only reported, and feed no decision. */
export interface AffectedPeer {
  /** The member's name, not escaped. Undefined if no member is known at the address. */
  readonly name: string | undefined;
  readonly address: string;
  readonly sinceMs: number;
}

/**
 * The maximum number of peers that one fence tracks for each symptom. A few peers are enough to make a signal bad, so
 * the oldest are dropped.
 */
export const TRACKED_PEERS_MAX = 1_024;

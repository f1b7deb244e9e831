import type { Tuple } from '../../core/gossip/gossip.ts';
import type { ExchangeResult, FailureDetails } from '../../core/gossip/history/kinds.ts';
import type { Stall } from '../../core/gossip/history/peer-history.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import type { LocalFault } from './local-faults.ts';

/** A peer that shows a symptom. Symptoms are only reported, and feed no decision. */
export interface AffectedPeer {
  /** The member's name, not escaped. Undefined if no member is known at the address. */
  readonly name: string | undefined;
  readonly address: string;
  readonly sinceMs: number;
}

export type AffectedMember = AffectedPeer & Tuple;

/** How the app's last connection to a peer ended. `completed` means that the response had no member table. */
export interface FailedConnection {
  readonly result: ExchangeResult | 'unreachable';
  /** Why the connection could not be established. Not escaped. */
  readonly cause?: string | undefined;
  /** Why the app's own fence rejected the connection. */
  readonly reason?: RejectReason | undefined;
  readonly peerError?: FailureDetails['errorResponse'] | undefined;
}

export interface FlappingMember extends AffectedMember {
  /** How many suspicions the member has refuted, and the time of the last one. */
  readonly count: number;
  readonly lastMs: number;
  /** How long the member is known to have been running since then. */
  readonly runningMs: number;
  /** Empty if the suspicions were seen only in member tables. */
  readonly accusers: readonly string[];
  /**
   * Whether an accuser is not among the members that this fence knows. A fence removes another ring's members from
   * gossip, but their accusations can still arrive through a member whose fence is at `observe`.
   */
  readonly hasUnknownAccuser: boolean;
}

export interface BlockedPeer extends AffectedPeer {
  readonly reason: RejectReason;
  /** False if the peer may be a member, but could also belong to another ring. */
  readonly isMember: boolean;
}

/** The symptoms that one fence sees. Except for `absent` and `unmerged`, they are listed only once they have lasted. */
export interface Symptoms {
  readonly absent: readonly AffectedPeer[];
  /** The members that keep going missing, and return only briefly. */
  readonly recurringAbsences: readonly AffectedPeer[];
  /** The members that are alive again after a lasting absence, but may not stay. */
  readonly justReturned: readonly AffectedPeer[];
  /** The members that gossip reports to the app as alive, but that the app's own last table lacked. */
  readonly unmerged: readonly (AffectedMember & { readonly isLasting: boolean })[];
  /** The members that the app keeps joining, although they are alive. */
  readonly repeatedJoins: readonly AffectedMember[];
  /** The members that keep being suspected, and keep refuting that. */
  readonly flapping: readonly FlappingMember[];
  /** The running members that the app keeps suspecting. */
  readonly wronglySuspected: readonly AffectedMember[];
  /** The running members that do not accept the app's connections. */
  readonly unreachable: readonly (AffectedMember & FailedConnection)[];
  /** The running members with which the app's established connections keep failing. */
  readonly failingPeers: readonly (AffectedPeer & FailedConnection)[];
  readonly failedJoins: readonly (AffectedPeer & FailedConnection)[];
  /** The live members to which the app keeps retrying its pings over TCP. */
  readonly retriedPings: readonly AffectedPeer[];
  /** The members that answer pings over TCP, but from which no UDP datagram arrives. */
  readonly withoutDatagrams: readonly AffectedMember[];
  readonly blocked: readonly BlockedPeer[];
  /** Why the kernel has recently refused or dropped traffic at the fence. */
  readonly localFaults: readonly LocalFault[];
  readonly stall: Stall;
}

/** The kinds of failure that a fence records for its peers, and when a series of each kind begins to count and ends. */
import type { RejectReason } from '../../policy/reason.ts';

/** How an established connection failed. `closed` means that the peer closed it without a response. */
export type ExchangeFailure = 'stalled' | 'reset' | 'closed' | 'rejected';
export type ExchangeResult = 'completed' | ExchangeFailure;

export const CAUSE_MAX_BYTES = 200;

/** What is kept of the last failure of each kind. Names and causes are not escaped. */
export interface FailureDetails {
  /** A connection from the app could not be established. */
  readonly dial: { readonly cause: string };
  /** An established connection from the app failed. `bytes` is the size of the largest one. */
  readonly exchange: { readonly result: ExchangeFailure; readonly bytes: number };
  /** The app opened a connection while it knew no other member. */
  readonly join: { readonly result: ExchangeResult | 'unreachable'; readonly cause?: string };
  /** The peer responded to the app with an error. `text` is escaped. */
  readonly errorResponse: { readonly from: 'fence' | 'app'; readonly text: string };
  /** The app joined an alive member again. The series began while the app's table lacked members (`unmerged`). */
  readonly repeatedJoin: undefined;
  /** The app retried a ping over TCP or through other members, because no ack arrived in time. */
  readonly retriedPing: undefined;
  /** A ping over TCP was answered. The next datagram from the peer ends the series. */
  readonly lostDatagram: undefined;
  /** Any member suspected the peer. A member's table does not identify the accuser. */
  readonly suspicion: {
    readonly incarnation: number;
    /** When the member was suspected before that. */
    readonly previousMs: number;
    readonly accusers: Set<string>;
    /** The last accuser that was not a known member at the time. */
    unknownAccuser?: string | undefined;
  };
  /** The app suspected the peer. */
  readonly suspicionByApp: { readonly incarnation: number };
  /** The app's member table lacked the peer, although the app had received gossip that the peer is alive. */
  readonly unmerged: undefined;
  /** The fence rejected gossip from or to the address. */
  readonly rejection: {
    readonly reason: RejectReason;
    readonly longestPauseMs: number;
    /** Whether the peer has opened a connection, as it does to join. */
    readonly hasConnected: boolean;
    /** Whether our app has sent gossip to the peer. */
    readonly isDestination: boolean;
  };
  /** No member was alive at an address that should have one. `count` absences had only brief returns between them. */
  readonly absence: { readonly name: string | undefined; readonly beganMs: number; readonly count: number };
  /** No member was alive at a listed address, but its app may have been starting or stopping. */
  readonly exemptAbsence: undefined;
}

export type FailureKind = keyof FailureDetails;

export interface SeriesRule {
  /** A series is *lasting* once it has `count` failures that span `spanMs`. Only lasting series are reported. */
  readonly count: number;
  readonly spanMs: number;
  /** Failures that are closer together count as one. */
  readonly attemptMs?: number;
  /** Set if a member that is down causes such failures too. The member must then have been running between two. */
  readonly needsRunningPeer?: true;
  /**
   * A series about a member ends if that member leaves or is replaced. It ends with the member's death only if it is
   * about an `alive member`, because a member that was wrongly declared dead refutes that.
   */
  readonly about: 'alive member' | 'member' | 'address';
  /** A pause of this length ends a series that is not lasting yet. */
  readonly pauseMs: number;
  /**
   * What ends a lasting series, apart from a success or the end of its member. A pause alone is evidence only if the
   * fence checks for the failure all the time. If the app makes new attempts all the time, the series ends with the
   * first contact after a pause. A series about an address then ends once no member is missing there.
   */
  readonly endsWith: 'pause' | 'contact' | 'success only';
}

/** A member that restarts, or a DNS record that is out of date, causes a shorter absence than this. */
export const ABSENT_AFTER_MS = 60_000;
/** If a member is missing again within this time after its return, the two absences form one series. */
export const BRIEF_RETURN_MS = 15_000;
/** Just under the default interval between two push/pulls. */
const TWO_PUSH_PULLS_MS = 25_000;
/** A restart or one slow moment causes failures for less than this. */
const SLOW_MOMENT_MS = 45_000;

export const SERIES_RULES: Readonly<Record<FailureKind, SeriesRule>> = {
  dial: {
    count: 2,
    spanMs: 30_000,
    needsRunningPeer: true,
    about: 'member',
    // In a ring of 100, a given member shows a sign of life only about every 100 s.
    pauseMs: 180_000,
    endsWith: 'success only',
  },
  exchange: {
    count: 2,
    spanMs: TWO_PUSH_PULLS_MS,
    needsRunningPeer: true,
    about: 'alive member',
    // The app picks its push/pull partners at random.
    pauseMs: 300_000,
    endsWith: 'success only',
  },
  // Many apps try to join only once.
  join: { count: 1, spanMs: 0, about: 'address', pauseMs: Number.POSITIVE_INFINITY, endsWith: 'success only' },
  errorResponse: { count: 1, spanMs: 0, about: 'address', pauseMs: Number.POSITIVE_INFINITY, endsWith: 'success only' },
  // Serf and Consul retry a failed join every 30 s by default.
  repeatedJoin: { count: 3, spanMs: SLOW_MOMENT_MS, about: 'alive member', pauseMs: 45_000, endsWith: 'contact' },
  retriedPing: {
    count: 8,
    spanMs: SLOW_MOMENT_MS,
    attemptMs: 200,
    about: 'alive member',
    pauseMs: 20_000,
    endsWith: 'contact',
  },
  // A link that is merely lossy drops some datagrams, but not all. In a ring of 100, pings are about 100 s apart.
  lostDatagram: { count: 4, spanMs: 20_000, about: 'alive member', pauseMs: 120_000, endsWith: 'success only' },
  suspicion: { count: 3, spanMs: SLOW_MOMENT_MS, about: 'member', pauseMs: 90_000, endsWith: 'contact' },
  suspicionByApp: {
    count: 3,
    spanMs: SLOW_MOMENT_MS,
    // Gossip retransmits a suspicion for less than this. The app also repeats it with each ping to the suspect, so a
    // later copy shows that the app has not received the refutation.
    attemptMs: 10_000,
    about: 'member',
    // An unhealthy dskit member waits up to 40 s for each ack, and accuses one member at a time.
    pauseMs: 120_000,
    endsWith: 'contact',
  },
  unmerged: {
    count: 2,
    spanMs: TWO_PUSH_PULLS_MS,
    // An app may join several peers at once, before it has merged any response.
    attemptMs: 4_000,
    about: 'alive member',
    // In the largest rings, the app sends its table only every few minutes.
    pauseMs: 600_000,
    endsWith: 'success only',
  },
  rejection: {
    count: 1,
    // By then a new pod has its fence, and DNS has dropped a reassigned address.
    spanMs: SLOW_MOMENT_MS,
    attemptMs: 5_000,
    about: 'address',
    // dskit retries a join at least once a minute.
    pauseMs: 75_000,
    endsWith: 'contact',
  },
  absence: { count: 1, spanMs: ABSENT_AFTER_MS, about: 'address', pauseMs: BRIEF_RETURN_MS, endsWith: 'pause' },
  exemptAbsence: { count: 1, spanMs: ABSENT_AFTER_MS, about: 'address', pauseMs: BRIEF_RETURN_MS, endsWith: 'pause' },
};

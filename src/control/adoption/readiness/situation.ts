/** The inputs for deciding whether a stage change is safe. */

import type { AppLabel } from '../../../core/gossip/app-label.ts';
import type { LargeState } from '../../../core/gossip/app-state-size.ts';
import type { IndirectJoin } from '../../../core/gossip/indirect-joins.ts';
import type { AppModes } from '../../../core/policy/learned-label.ts';
import type { Listing, Source } from '../../../core/policy/source.ts';
import type { Stage, WhenDown } from '../../../core/policy/stage.ts';
import type { Evidence } from './evidence.ts';
import type { RejectedTraffic } from './rejected-traffic.ts';

/** A snapshot of the facts that `readiness` evaluates. A time of 0 means never. */
export interface Situation {
  readonly nowMs: number;
  readonly stage: Stage;
  readonly labelModes: AppModes;
  /** Whether another ring may use the same cluster label. */
  readonly isLabelShared?: boolean | undefined;
  /** Undefined until a frame from the app has been seen. */
  readonly appLabel?: AppLabel | undefined;
  readonly hasRules: boolean;
  /** memory.window: how long evidence stays valid. */
  readonly windowMs: number;
  readonly answerLifeMs: number;
  /** How long one round of queries to the members takes. */
  readonly roundMs: number;
  readonly evidence: readonly Evidence[];
  /** The pods that are listed as members but do not gossip (idle.ts). They are not part of `evidence`. */
  readonly idle?: readonly Evidence[];
  /**
   * The stages of the ring's other fences whose apps gossip. Set only if the local app does not use its gossip port, in
   * which case the local fence follows those stages.
   */
  readonly followedStages?: readonly Stage[] | undefined;
  readonly rejected: readonly RejectedTraffic[];
  /** The joins that would be rejected if they were repeated (joins.ts). */
  readonly joins?: readonly IndirectJoin[] | undefined;
  /** Set if the app's state exceeds a size limit of the shield. */
  readonly oversizeState?: LargeState | undefined;
  /** Set if the local app's outbound gossip bypasses the fence. Describes the cause and the fix. */
  readonly whyBypassed?: string | undefined;
  readonly watchedSinceMs: number;
  readonly inspects: boolean;
  readonly tableMs: number;
  /** If true, no member table will ever arrive (single-member.ts). */
  readonly isSingleMember: boolean;
  /** When the full peer table, and the full member table, last evicted an entry. */
  readonly peersEvictedMs: number;
  readonly membersEvictedMs: number;
  /** Whether gossip is encrypted and the fence has no keys. */
  readonly sealedWithoutKeys: boolean;
  /** Whether the fence has keys, but none of them decrypts the gossip. */
  readonly hasWrongKeys?: boolean | undefined;
  /**
   * Whether the app has used TLS since the last member table, and the fence has no usable certificates. It is a
   * function because it has to read all counters.
   */
  readonly tlsWithoutCertificates?: (() => boolean) | undefined;
  /** If the fence has certificates but cannot use them, the reason and the fix. Must be as current as the above. */
  readonly whyTlsUnread?: (() => string | undefined) | undefined;
  /** Whether the fence gets the members' addresses from DNS, from a list of pods, or from both. The default is DNS. */
  readonly listing?: Listing;
  /**
   * Whether all of these hold: the allowlist contains only the ring's pods, the list of those pods is current, and
   * every pod gossips on the same port as our app. Defaults to false.
   */
  readonly admitsOnlyPods?: boolean;
  /** By address: since when the member's fence has reported `label` or `enforce` (fully-fenced.ts). */
  readonly labellingSinceMs?: ReadonlyMap<string, number>;
  /** The sources of the member list, such as DNS names, that have never responded. Their names are escaped. */
  readonly dnsUnknown: readonly Source[];
  /** Which members' DSCP marks arrive. Undefined if that is not known yet, or without a kernel fallback. */
  readonly marks?: MarksReport | undefined;
}

/**
 * Returns how long the response to a labelled ping stays valid. This time covers several probe intervals, so that one
 * lost ping changes nothing.
 */
export function answerLifeMs(probeIntervalMs: number): number {
  return Math.max(3 * probeIntervalMs, 30_000);
}

/** Whether `atMs` is within memory.window, so that the event still counts as evidence. */
export function isWithinWindow(atMs: number, { nowMs, windowMs }: Situation): boolean {
  return atMs > 0 && nowMs - atMs <= windowMs;
}

/**
 * Whether the app gossips with a label that the fence treats as foreign. The fence then learns nothing about the app's
 * ring.
 */
export function hasOtherLabel({ appLabel }: Pick<Situation, 'appLabel'>): boolean {
  return appLabel?.labelState === 'foreign';
}

/**
 * Whether the fence knows the app's current members: it has seen a full member table within memory.window, and can
 * still read the app's gossip.
 */
export function knowsMembers(situation: Situation): boolean {
  return isWithinWindow(situation.tableMs, situation) && !hasOtherLabel(situation) && !lacksSecrets(situation);
}

/** Whether the app encrypts its gossip, and the fence has no matching keys or certificates. */
export function lacksSecrets({ sealedWithoutKeys, hasWrongKeys, tlsWithoutCertificates }: Situation): boolean {
  return sealedWithoutKeys || hasWrongKeys === true || tlsWithoutCertificates?.() === true;
}

/** Returns what keeps the fence from ever reading a member table, and what it needs to overcome that. */
export function whyUnreadable({
  sealedWithoutKeys,
  hasWrongKeys,
  tlsWithoutCertificates,
  whyTlsUnread,
}: Situation): string | undefined {
  if (tlsWithoutCertificates?.())
    return (
      whyTlsUnread?.() ??
      'gossip uses TLS, and the fence needs certificates to read the member list: set app.transport, tls.certFile, tls.keyFile and tls.caFile (docs/operate/encryption.md)'
    );
  if (sealedWithoutKeys)
    return 'gossip is encrypted, and the fence needs the gossip key to read the member list: set encryption.keyFiles (docs/operate/encryption.md)';
  return hasWrongKeys
    ? "no key in encryption.keyFiles decrypts the gossip, and the fence needs the app's key to read the member list"
    : undefined;
}

export interface MarksReport {
  readonly whenDown: WhenDown | undefined;
  /** The addresses from which no traffic with DSCP marks has arrived. */
  readonly unmarked: ReadonlySet<string>;
}

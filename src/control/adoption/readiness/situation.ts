/** Everything that a step to another stage is judged by. */

import type { AppLabel } from '../../../core/gossip/app-label.ts';
import type { LargeState } from '../../../core/gossip/app-state-size.ts';
import type { IndirectJoin } from '../../../core/gossip/indirect-joins.ts';
import type { AppModes } from '../../../core/policy/learned-label.ts';
import type { Listing, Source } from '../../../core/policy/source.ts';
import type { Stage, WhenDown } from '../../../core/policy/stage.ts';
import type { Evidence } from './evidence.ts';
import type { RejectedTraffic } from './rejected-traffic.ts';

/** What readiness is judged by. Times in ms, 0 = never. */
export interface Situation {
  readonly nowMs: number;
  /** The present stage of the fence. */
  readonly stage: Stage;
  readonly labelModes: AppModes;
  /** As in PolicySettings. */
  readonly isLabelShared?: boolean | undefined;
  /** Undefined until a frame of the app was seen. */
  readonly appLabel?: AppLabel | undefined;
  readonly hasRules: boolean;
  /** memory.window: how long evidence stays valid. */
  readonly windowMs: number;
  readonly answerLifeMs: number;
  /** How long a round of questions to the members takes. */
  readonly roundMs: number;
  readonly evidence: readonly Evidence[];
  /** The listed pods that do not gossip (idle.ts). They are not part of `evidence`. */
  readonly idle?: readonly Evidence[];
  /** Set if the fence's own gossip port is unused: the stages of the fences whose apps gossip. */
  readonly followedStages?: readonly Stage[] | undefined;
  readonly rejected: readonly RejectedTraffic[];
  /** The joins that would be rejected when they are repeated (joins.ts). */
  readonly joins?: readonly IndirectJoin[] | undefined;
  /** Set if the app's state exceeds a limit of the shield. */
  readonly oversizeState?: LargeState | undefined;
  readonly watchedSinceMs: number;
  readonly inspects: boolean;
  /** When a full member table was last seen. */
  readonly tableMs: number;
  /** The app is known to be a ring of one (alone.ts), so that no table will come. */
  readonly alone: boolean;
  /** When the memory of peers, or the table of members, was last full and forgot something. */
  readonly peersEvictedMs: number;
  readonly membersEvictedMs: number;
  /** Gossip is encrypted, and there are no keys. */
  readonly sealedWithoutKeys: boolean;
  /** There are keys, and none of them decrypts the gossip. */
  readonly hasWrongKeys?: boolean | undefined;
  /** The app dials with TLS, and there are no certificates. It is a function because it reads all counters. */
  readonly tlsWithoutCertificates?: (() => boolean) | undefined;
  /** The kinds of sources that list the members. The default is DNS. */
  readonly listing?: Listing;
  /** Whether only the ring's pods are admitted, by a current list, and gossip with them uses no other port than the app's own. Default: no. */
  readonly admitsOnlyPods?: boolean;
  /** The result of `labellingSince` in fully-fenced.ts. */
  readonly labellingSinceMs?: ReadonlyMap<string, number>;
  /** The sources that have never answered, with escaped names. */
  readonly dnsUnknown: readonly Source[];
  /** Undefined without the hold, and until it has found out whose marks arrive. */
  readonly marks?: MarksReport | undefined;
}

/** How old the answer to a labelled ping may be, ms: a few rounds, so that one lost ping changes nothing. */
export function answerLifeMs(probeIntervalMs: number): number {
  return Math.max(3 * probeIntervalMs, 30_000);
}

/** Whether something happened within the window, so that it still proves something. */
export function lately(atMs: number, { nowMs, windowMs }: Situation): boolean {
  return atMs > 0 && nowMs - atMs <= windowMs;
}

/** Whether the app gossips under a label that the fence takes for another ring's. The fence then learns nothing of the app's ring. */
export function hasOtherLabel({ appLabel }: Pick<Situation, 'appLabel'>): boolean {
  return appLabel?.labelState === 'foreign';
}

/** Whether the fence's members are still those of its app. */
export function knowsMembers(situation: Situation): boolean {
  return lately(situation.tableMs, situation) && !hasOtherLabel(situation);
}

/** Why no member table can be read however long the fence waits, and what it needs. Undefined if nothing is known to hide the table. */
export function whyUnreadable({
  sealedWithoutKeys,
  hasWrongKeys,
  tlsWithoutCertificates,
}: Situation): string | undefined {
  if (tlsWithoutCertificates?.())
    return 'gossip uses TLS, and the fence needs certificates to read the member list: set app.transport, tls.certFile, tls.keyFile and tls.caFile (docs/operate/encryption.md)';
  if (sealedWithoutKeys)
    return 'gossip is encrypted, and the fence needs the gossip key to read the member list: set encryption.keyFiles (docs/operate/encryption.md)';
  return hasWrongKeys
    ? "no key in encryption.keyFiles decrypts the gossip, and the fence needs the app's key to read the member list"
    : undefined;
}

/** What the kernel has found out about marks. */
export interface MarksReport {
  /** As written in the configuration. */
  readonly whenDown: WhenDown | undefined;
  /** The addresses from which no marks have come. */
  readonly unmarked: ReadonlySet<string>;
}

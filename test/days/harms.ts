/** Decides which harms a documented limit excuses. It knows the injected faults, and nothing that Ringfence did or said. Pure. */

import { groups } from '../../src/base/process/group-by.ts';
import { LIMITS, type Limit, oursIn } from './limits.ts';

/** A member that another one has lacked for this long counts as outside its ring. */
export const OUTSIDE_AFTER_MS = 30_000;

export interface Period {
  readonly fromMs: number;
  /** Infinite while it lasts. */
  readonly untilMs: number;
}

/** One start of an app. */
export interface Member {
  /** The name of a twin's ring is `twin-` and that of the fenced ring. The same holds for its pods. */
  readonly ring: string;
  readonly pod: string;
  readonly node: string;
  /** The app's own cluster label. Empty for none. */
  readonly label: string;
  /** When its Pod object was created, and when the pod last got a network namespace. */
  readonly createdMs: number;
  readonly sandboxMs: number;
  /** Whether the webhook ran when the pod was created, and could add its init container. */
  readonly canWait: boolean;
}

/** A `leftover` is a foreign hash ring instance whose heartbeats have ended. */
export type HarmKind = 'declared_dead' | 'outside' | 'foreign' | 'leftover' | 'leaked';

/** What the table of `observer` wrongly says about `member`. */
export interface Harm extends Period {
  readonly kind: HarmKind;
  readonly member: Member;
  readonly observer: Member;
  /** The members of the judged ring that ran when the harm began. */
  readonly ringMembers: readonly Member[];
  /** Whether `observer` has ever listed `member`. */
  readonly haveMet: boolean;
}

/**
 * - `gateway_down`: the gateway is dead, frozen or not started.
 * - `pods_unseen`: the gateway lacks the API server, or its watch of the pods lags.
 * - `pods_linger`: the API server lists the pods of a node that is gone.
 * - `network`: gossip is dropped by a firewall or a partition.
 * - `address_reused`: another ring's pod has got the address of a member.
 * - `at_observe`, `below_enforce`: someone has asked for `observe`, or for any stage below `enforce`.
 * - `stages_apart`: someone has forced these fences two stages away from the others.
 * - `tls`: the apps use TLS, and the fences have no certificates.
 * - `joint_start`: all members have started at once, so DNS may not have listed their peers yet.
 */
export type FaultKind =
  | 'gateway_down'
  | 'pods_unseen'
  | 'pods_linger'
  | 'network'
  | 'address_reused'
  | 'at_observe'
  | 'below_enforce'
  | 'stages_apart'
  | 'power_cut'
  | 'tls'
  | 'joint_start';

/** It touches the members that match all of `ring`, `node` and `pod` that it has. */
export interface Fault extends Period {
  readonly kind: FaultKind;
  readonly ring?: string;
  readonly node?: string;
  readonly pod?: string;
}

export interface HarmJudgement {
  /** Each begins with the ring's name, and LOST or FOREIGN. */
  readonly faults: readonly string[];
  /** The name of the limit that has excused each of the other harms. */
  readonly excused: readonly string[];
}

/** `harms` includes those of the twins. */
export function judgeHarms(harms: readonly Harm[], injected: readonly Fault[], limits = LIMITS): HarmJudgement {
  const ofTwins = harms.filter((harm) => oursIn(harm).ring.startsWith('twin-'));
  const faults: string[] = [];
  const excused: string[] = [];
  for (const harm of harms.filter((one) => !ofTwins.includes(one))) {
    const excuses = limits
      .filter(({ kinds }) => kinds.includes(harm.kind))
      .flatMap((limit) => limit.periods(harm, { faults: injected, ofTwins }).map((period) => ({ ...period, limit })));
    const verdict = coverOf(harm, excuses);
    if ('limit' in verdict) excused.push(verdict.limit.name);
    else faults.push(describe(harm, verdict.uncoveredMs));
  }
  return { faults, excused };
}

/** Returns the faults for the ring's present harms that have to end. The others may last, because their causes do. */
export function mustEnd(ring: string, present: readonly Harm[], injected: readonly Fault[]): readonly string[] {
  const harms = harmsOf(ring, present);
  const lasting = LIMITS.filter(({ mayLast }) => mayLast);
  return judgeHarms(harms, injected, lasting).faults.map((fault) => fault.slice(`${ring}: `.length));
}

/** Whether a member is missing from the ring now that would not be without Ringfence. The status must then say "cut off". */
export function isCutOffNow(ring: string, present: readonly Harm[], injected: readonly Fault[]): boolean {
  const gaps = harmsOf(ring, present).filter(({ kind }) => kind === 'outside');
  return isCausedByFences(gaps, injected);
}

/** Whether one of the harms would not have happened without Ringfence. */
export function isCausedByFences(harms: readonly Harm[], injected: readonly Fault[]): boolean {
  const unrelated = LIMITS.filter(({ page }) => page === undefined);
  return judgeHarms(harms, injected, unrelated).faults.length > 0;
}

function harmsOf(ring: string, harms: readonly Harm[]): readonly Harm[] {
  return harms.filter((harm) => [ring, `twin-${ring}`].includes(oursIn(harm).ring));
}

/** One line of output for each limit. */
export function countByLimit(excused: readonly string[]): readonly string[] {
  return groups(excused, (name) => name).map((same) => `  excused ${same.length}: ${same[0]}`);
}

/** Returns the limit that excuses the harm's start, unless some part of the harm has no excuse. */
function coverOf(
  { fromMs, untilMs }: Harm,
  excuses: readonly (Period & { readonly limit: Limit })[],
): { readonly limit: Limit } | { readonly uncoveredMs: number } {
  const first = excuses.find((one) => one.fromMs <= fromMs && fromMs <= one.untilMs);
  if (first === undefined) return { uncoveredMs: fromMs };
  let coveredMs = first.untilMs;
  for (const one of excuses.toSorted((a, b) => a.fromMs - b.fromMs)) {
    if (one.fromMs <= coveredMs) coveredMs = Math.max(coveredMs, one.untilMs);
  }
  return coveredMs >= untilMs ? first : { uncoveredMs: coveredMs };
}

function describe(harm: Harm, uncoveredMs: number): string {
  const { kind, member, observer, fromMs, untilMs } = harm;
  const what = {
    declared_dead: `LOST: ${observer.pod} declared ${member.pod} dead`,
    outside: `LOST: ${observer.pod} lacked ${member.pod}`,
    foreign: `FOREIGN: ${observer.pod} listed ${member.pod}`,
    leftover: `FOREIGN: ${observer.pod} kept the hash ring instance of ${member.pod}`,
    leaked: `FOREIGN: the foreign member ${observer.pod} learned of ${member.pod}`,
  }[kind];
  const seconds = (ms: number) => `${(ms / 1_000).toFixed(1)} s`;
  if (untilMs === Number.POSITIVE_INFINITY) return `${oursIn(harm).ring}: ${what} at the end of the round`;
  const when = untilMs > fromMs ? `from ${seconds(fromMs)} to ${seconds(untilMs)}` : `at ${seconds(fromMs)}`;
  const rest = uncoveredMs > fromMs ? `, which is excused only until ${seconds(uncoveredMs)}` : '';
  return `${oursIn(harm).ring}: ${what} ${when}${rest}`;
}

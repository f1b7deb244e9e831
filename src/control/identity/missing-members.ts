/**
 * Detects a split ring. DNS or the API server lists the ring's addresses. If our app knows no alive member at one of
 * them, the fence pings that address. An app that keeps responding there is running, but is missing from our app's
 * member list, so the ring is split. Querying the fence at that address would not show this, because a fence's admin
 * API responds even while its app is down.
 */

import type { Clock } from '../../base/process/clock.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import { DNS_AGE_MS } from '../../core/policy/admission.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { isAtForeignAddress } from '../adoption/readiness/ownership.ts';
import type { PingRound } from '../probe/prober.ts';

/**
 * An app counts as split off once it has responded to pings for this long while our app does not list it as alive. The
 * delay is needed because a starting app listens before it joins, and gossip takes some seconds to reach every member.
 */
export const SPLIT_AFTER_MS = 15_000;
/**
 * Used instead of SPLIT_AFTER_MS for a member that has announced that it is leaving. Such a member still responds until
 * its process exits, and by default Kubernetes gives the process 30 s to exit.
 */
export const SPLIT_AFTER_LEAVE_MS = 60_000;
/** The minimum delay between two pings of an address. It is tripled after an unanswered ping. */
const PAUSE_MS = 2_500;
/**
 * Every fence pings every missing member. To limit that load, the delay between pings (PAUSE_MS) grows in proportion to
 * the ring's size once the ring is larger than this.
 */
const SMALL_RING = 100;
const PINGED_AT_ONCE = 32;

export interface MissingMember {
  /** The member's name. Undefined if neither gossip nor the fence at the address has provided one. */
  readonly name: string | undefined;
  readonly address: string;
  /**
   * Whether the member responds to pings although our app does not list it as alive, and has done so for longer than a
   * member needs to start or to leave.
   */
  readonly isApart: boolean;
}

export interface MissingMembersOptions {
  readonly clock: Pick<Clock, 'now'>;
  /**
   * What is known about each member, and about each address that DNS or the API server lists for the ring. Empty until
   * the app's member list is known.
   */
  evidence(): readonly Evidence[];
  mayPing(address: string): boolean;
  /** Whether the API server lists a pod at the address, and that pod's node has stopped reporting. */
  isNodeSilent?(address: string): boolean;
  isLabelled(): boolean;
  /** Prepares pings that carry the cluster label if the app's frames do. Undefined while that is not possible. */
  round(): PingRound | undefined;
}

export interface MissingMembers {
  all(): readonly MissingMember[];
  /**
   * The addresses of the members that were declared dead and are now split off, as after a network partition. Cheap to
   * call: the result changes only with `poll`.
   */
  survivors(): readonly string[];
  /** Pings the addresses that are due. Call it every few seconds. Never rejects. */
  poll(): Promise<void>;
}

interface Watched {
  readonly missingSinceMs: number;
  /** Whether our app has had a member at the address, and that member did not leave. */
  readonly wasDeclaredDead: boolean;
  dueMs: number;
  /** The first and the latest ping in the current sequence of answered pings. */
  answers: { readonly firstMs: number; readonly lastMs: number } | undefined;
}

export function watchMissingMembers(options: MissingMembersOptions): MissingMembers {
  const { clock, evidence, mayPing, isNodeSilent, isLabelled, round } = options;
  let watched = new Map<string, Watched>();
  let isPolling = false;

  const ping = async (pings: PingRound, row: Evidence, entry: Watched, pauseMs: number) => {
    const nowMs = clock.now();
    // DNS may list a member's address for up to DNS_AGE_MS after the member has gone, and another pod may get the
    // address meanwhile. So for that long, put the old member's name in the ping. Any other member at the address then
    // ignores the ping. The pods of a failed node stay listed for minutes, so the same applies to them.
    const { address } = row;
    const mayLinger = isNodeSilent?.(address) === true;
    const mayBeRecycled = (nowMs - entry.missingSinceMs < DNS_AGE_MS || mayLinger) && guardedMember(row) === undefined;
    // The last member at the address is gone, and its successor may use another port.
    const port = row.listedPort ?? row.port;
    // Skip the ping if it would carry neither a name nor a label. The address may have been reassigned, and its new
    // owner would respond to such a ping, which would look like a split.
    if (mayBeRecycled && row.name === undefined && row.fence?.outcome !== 'fence' && !isLabelled()) return;
    const { outcome } = await pings.stream({ name: mayBeRecycled ? row.name : undefined, address, port });
    entry.dueMs = nowMs + (outcome === 'answered' ? pauseMs : 3 * pauseMs);
    entry.answers = outcome === 'answered' ? { firstMs: entry.answers?.firstMs ?? nowMs, lastMs: nowMs } : undefined;
  };
  return {
    all: () =>
      missingAmong(evidence()).map((row) => {
        const afterMs = row.state === 'left' ? SPLIT_AFTER_LEAVE_MS : SPLIT_AFTER_MS;
        const isApart = respondedForMs(watched.get(row.address)) >= afterMs;
        return { name: guardedMember(row) ?? row.name, address: row.address, isApart };
      }),
    survivors: () =>
      [...watched].flatMap(([address, entry]) =>
        entry.wasDeclaredDead && respondedForMs(entry) >= SPLIT_AFTER_MS ? address : [],
      ),
    async poll() {
      if (isPolling) return;
      const nowMs = clock.now();
      const rows = evidence();
      const entries = missingAmong(rows)
        .filter(({ address }) => mayPing(address))
        .map((row) => ({ row, entry: watched.get(row.address) ?? newlyMissing(row, nowMs) }));
      watched = new Map(entries.map(({ row, entry }) => [row.address, entry]));
      const due = entries.filter(({ entry }) => entry.dueMs <= nowMs).sort((a, b) => a.entry.dueMs - b.entry.dueMs);
      const pings = due.length > 0 ? round() : undefined;
      if (pings === undefined) return;
      const pauseMs = PAUSE_MS * Math.max(1, rows.length / SMALL_RING);
      isPolling = true;
      await Promise.allSettled(due.slice(0, PINGED_AT_ONCE).map(({ row, entry }) => ping(pings, row, entry, pauseMs)));
      isPolling = false;
    },
  };
}

function newlyMissing({ state }: Evidence, nowMs: number): Watched {
  const wasDeclaredDead = state !== undefined && state !== 'left';
  return { missingSinceMs: nowMs, wasDeclaredDead, dueMs: nowMs, answers: undefined };
}

function respondedForMs(entry: Watched | undefined): number {
  return entry?.answers === undefined ? 0 : entry.answers.lastMs - entry.answers.firstMs;
}

/**
 * Returns one row for each address that DNS or the API server lists for the ring, but that has no alive member. Skips
 * addresses that are known to belong to another ring.
 */
export function missingAmong(evidence: readonly Evidence[]): Evidence[] {
  const taken = new Set(evidence.filter(isAliveOrSuspect).map(({ address }) => address));
  const rows = evidence
    .filter((row) => row.listed && !taken.has(row.address) && !isAtForeignAddress(row))
    .sort((a, b) => a.lastMentionedMs - b.lastMentionedMs);
  // If an address has several previous members, the most recent one is used.
  return [...new Map(rows.map((row) => [row.address, row])).values()];
}

/** If one of this ring's fences is at the address, returns the name of that fence's app. */
function guardedMember({ name, fence }: Evidence): string | undefined {
  if (fence?.outcome === 'fence') return name;
  return fence?.outcome === 'unknown' ? fence.member : undefined;
}

/**
 * Watches the addresses that a source lists and that no living member has. An app that keeps answering pings there runs apart from ours: the ring is split.
 * Only a ping shows that, because a fence also answers while its app is down.
 */

import type { Clock } from '../../base/process/clock.ts';
import { isLiving } from '../../core/gossip/members.ts';
import { DNS_AGE_MS } from '../../core/policy/admission.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { isAtForeignAddress } from '../adoption/readiness/standing.ts';
import type { PingRound } from '../probe/prober.ts';

/** How long an app must answer from outside of the ring, ms. A starting app listens before it joins, and gossip takes some seconds to tell everybody. */
export const APART_AFTER_MS = 15_000;
/** The same for a member that announced its leave, ms. It answers until its process ends, for which Kubernetes allows 30 s by default. */
export const LEFT_APART_AFTER_MS = 60_000;
/** The shortest pause between two pings of an address, ms. It is three times as long after silence. */
const PAUSE_MS = 2_500;
/** Every fence pings every missing member, so the pause grows in rings that are larger than this. */
const SMALL_RING = 100;
const PINGED_AT_ONCE = 32;

export interface MissingMember {
  /** Undefined where neither gossip nor its fence has named it. */
  readonly name: string | undefined;
  readonly address: string;
  /** Whether it runs, and has stayed outside of the ring for longer than a start or a leave takes. */
  readonly isApart: boolean;
}

export interface MissingMembersOptions {
  readonly clock: Pick<Clock, 'now'>;
  /** Empty while the app's members are not known. */
  evidence(): readonly Evidence[];
  mayPing(address: string): boolean;
  /** Whether the pings carry the ring's label. */
  isLabelled(): boolean;
  /** Opens a round of pings in the label mode of the app's own frames. Undefined while nobody can be pinged. */
  round(): PingRound | undefined;
}

export interface MissingMembers {
  all(): readonly MissingMember[];
  /** Pings those that are due. Call it every few seconds. Never rejects. */
  look(): Promise<void>;
}

interface Watched {
  readonly missingSinceMs: number;
  dueMs: number;
  /** The first and the last of the pings that it has answered in a row. */
  answers: { readonly firstMs: number; readonly lastMs: number } | undefined;
}

export function watchMissingMembers(options: MissingMembersOptions): MissingMembers {
  const { clock, evidence, mayPing, isLabelled, round } = options;
  let watched = new Map<string, Watched>();
  let isLooking = false;

  const ping = async (pings: PingRound, row: Evidence, entry: Watched, pauseMs: number) => {
    const nowMs = clock.now();
    // The address of a member that is gone may have a new owner while DNS still lists it. That one does not answer to the member's name.
    const mayBeRecycled = nowMs - entry.missingSinceMs < DNS_AGE_MS && guardedMember(row) === undefined;
    const { address, port } = row;
    // Any owner would answer a ping without a name and a label.
    if (mayBeRecycled && row.name === undefined && row.fence?.outcome !== 'fence' && !isLabelled()) return;
    const { outcome } = await pings.stream({ name: mayBeRecycled ? row.name : undefined, address, port });
    entry.dueMs = nowMs + (outcome === 'answered' ? pauseMs : 3 * pauseMs);
    entry.answers = outcome === 'answered' ? { firstMs: entry.answers?.firstMs ?? nowMs, lastMs: nowMs } : undefined;
  };
  return {
    all: () =>
      missingAmong(evidence()).map((row) => {
        const { firstMs = 0, lastMs = 0 } = watched.get(row.address)?.answers ?? {};
        const isApart = lastMs - firstMs >= (row.state === 'left' ? LEFT_APART_AFTER_MS : APART_AFTER_MS);
        return { name: guardedMember(row) ?? row.name, address: row.address, isApart };
      }),
    async look() {
      if (isLooking) return;
      const [nowMs, rows] = [clock.now(), evidence()];
      const entries = missingAmong(rows)
        .filter(({ address }) => mayPing(address))
        .map((row) => ({
          row,
          entry: watched.get(row.address) ?? { missingSinceMs: nowMs, dueMs: nowMs, answers: undefined },
        }));
      watched = new Map(entries.map(({ row, entry }) => [row.address, entry]));
      const due = entries.filter(({ entry }) => entry.dueMs <= nowMs).sort((a, b) => a.entry.dueMs - b.entry.dueMs);
      const pings = due.length > 0 ? round() : undefined;
      if (pings === undefined) return;
      const pauseMs = PAUSE_MS * Math.max(1, rows.length / SMALL_RING);
      isLooking = true;
      await Promise.allSettled(due.slice(0, PINGED_AT_ONCE).map(({ row, entry }) => ping(pings, row, entry, pauseMs)));
      isLooking = false;
      pings.close();
    },
  };
}

/** One row for each listed address without a living member, unless another cluster is known to have it. */
export function missingAmong(evidence: readonly Evidence[]): Evidence[] {
  const taken = new Set(evidence.filter(isLiving).map(({ address }) => address));
  const rows = evidence
    .filter((row) => row.listed && !taken.has(row.address) && !isAtForeignAddress(row))
    .sort((a, b) => a.namedMs - b.namedMs);
  // Of several former members at one address, the latest counts.
  return [...new Map(rows.map((row) => [row.address, row])).values()];
}

/** The member that a fence of this ring guards at the address. */
function guardedMember({ name, fence }: Evidence): string | undefined {
  if (fence?.outcome === 'fence') return name;
  return fence?.outcome === 'unknown' ? fence.member : undefined;
}

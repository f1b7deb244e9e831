/** Measures how long each expected member has been missing from the app's member table. No I/O. */
import type { Evidence } from '../adoption/readiness/evidence.ts';
import type { AffectedPeer } from './affected-peer.ts';

/** A member that restarts, or a DNS record that is out of date, causes a shorter absence than this. */
export const ABSENT_AFTER_MS = 60_000;

/** What the API server says about the pod at an address. */
export interface PodPhase {
  readonly isReady?: boolean;
  readonly isTerminating?: boolean;
}

/** Whether an app should be gossiping at a listed address, because it is neither starting nor terminating. */
export function isExpectedToGossip({ state, fence }: Evidence, pod: PodPhase | undefined): boolean {
  if (pod?.isTerminating) return false;
  // A member that has left stays listed until its pod or DNS record is removed.
  if (state === 'left') return false;
  const hasGossiped = fence?.outcome === 'fence' || (fence?.outcome === 'unknown' && fence.member !== undefined);
  if (hasGossiped) return true;
  if (pod !== undefined) return pod.isReady === true;
  // A pod that is still pulling its images already has an address, and refuses connections to the admin port.
  return state !== undefined || fence?.outcome !== 'none';
}

/** If a member is missing again within this time after its return, the two absences form one series. */
export const BRIEF_RETURN_MS = 15_000;

interface AbsenceSeries extends AffectedPeer {
  readonly count: number;
  /** When the last absence ended. Undefined while it lasts. */
  readonly endedMs: number | undefined;
}

export class AbsentMembers {
  #absent = new Map<string, AffectedPeer>();
  readonly #series = new Map<string, AbsenceSeries>();

  /** `missing` holds the expected members that are not alive now. */
  update(missing: readonly Pick<Evidence, 'name' | 'address'>[], nowMs: number): void {
    const before = this.#absent;
    this.#absent = new Map();
    for (const { name, address } of missing)
      this.#absent.set(address, { name, address, sinceMs: before.get(address)?.sinceMs ?? nowMs });
    this.#updateSeries(nowMs);
  }

  all(): readonly AffectedPeer[] {
    return [...this.#absent.values()];
  }

  /** Returns the members that keep going missing, and return only briefly. */
  recurring(nowMs: number): readonly AffectedPeer[] {
    return [...this.#series.values()]
      .filter((series) => series.count > 1 && !isOver(series, nowMs))
      .filter(({ sinceMs, endedMs = nowMs }) => endedMs - sinceMs >= ABSENT_AFTER_MS)
      .map(({ name, address, sinceMs }) => ({ name, address, sinceMs }));
  }

  #updateSeries(nowMs: number): void {
    for (const [address, series] of this.#series) {
      if (isOver(series, nowMs)) this.#series.delete(address);
      else if (!this.#absent.has(address)) this.#series.set(address, { ...series, endedMs: series.endedMs ?? nowMs });
    }
    for (const [address, absence] of this.#absent) {
      const series = this.#series.get(address);
      if (series === undefined || series.name !== absence.name)
        this.#series.set(address, { ...absence, count: 1, endedMs: undefined });
      else if (series.endedMs !== undefined)
        this.#series.set(address, { ...series, count: series.count + 1, endedMs: undefined });
    }
  }
}

function isOver({ endedMs }: AbsenceSeries, nowMs: number): boolean {
  return endedMs !== undefined && nowMs - endedMs > BRIEF_RETURN_MS;
}

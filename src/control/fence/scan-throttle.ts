/**
 * Decides when a fence may scan its gossip state less often. The code calls this resting. A scan reads all of the
 * fence's tables, so its cost grows with the ring. The fence therefore scans less often while its ring is healthy and
 * nothing changes. No I/O.
 *
 * The fence returns to the normal rate by the next tick after any of these changes:
 * - A member or hash ring instance appears, moves or changes state.
 * - The fence rejects a frame, or sees a foreign or changed label.
 * - A member responds differently than before.
 * - The settings or addresses change.
 *
 * The fence always scans at the normal rate in these cases:
 * - A stage change is pending.
 * - A member is suspect, missing, leaving or foreign.
 * - The fence cannot read the gossip.
 * - The ring has only one member.
 *
 * If `Fence.#tick` must notice another kind of change within seconds, add it to the values that the fence passes to its
 * ScanThrottle.
 */

import { mayBeForeignMember } from '../adoption/readiness/ownership.ts';
import { knowsMembers, type Situation, whyUnreadable } from '../adoption/readiness/situation.ts';

/** The fence rests after this long without a change, and then scans at this interval. */
export const RESTING_SCAN_INTERVAL_MS = 30_000;

const WINDOW_MIN_MS = 10 * RESTING_SCAN_INTERVAL_MS;

export interface ScanThrottleSources {
  now(): number;
  /**
   * The setting memory.window. With a short window, the fence always scans at the normal rate. Otherwise its evidence
   * could expire between two scans, and no change would trigger an earlier scan.
   */
  readonly windowMs: number;
  /** Returns values that are cheap to read. If any of them changes, the fence scans at the normal rate again. */
  watchedValues(): readonly unknown[];
  /** Whether something is in progress that needs attention even if nothing changes. Must be cheap to call. */
  isBusy(): boolean;
  /** Whether the ring is healthy. It is called once per scan, so it may read all tables. */
  isHealthy(): boolean;
}

export class ScanThrottle {
  readonly #sources: ScanThrottleSources;
  #watchedValues: readonly unknown[] = [];
  #changedMs = 0;
  #scannedMs = 0;
  #isResting = false;

  constructor(sources: ScanThrottleSources) {
    this.#sources = sources;
  }

  /** Records a change, which makes the fence scan its tables at the normal rate again. */
  noteChange(): void {
    this.#changedMs = this.#sources.now();
    this.#isResting = false;
  }

  readonly isResting = (): boolean => {
    if (this.#isResting) this.#detectChanges();
    return this.#isResting;
  };

  /** Returns whether the fence should scan its gossip state now. Call this every few seconds. */
  beginScan(): boolean {
    const { now, windowMs, isHealthy } = this.#sources;
    this.#detectChanges();
    if (this.#isResting && now() - this.#scannedMs < RESTING_SCAN_INTERVAL_MS) return false;
    this.#scannedMs = now();
    this.#isResting = now() - this.#changedMs >= RESTING_SCAN_INTERVAL_MS && windowMs >= WINDOW_MIN_MS && isHealthy();
    return true;
  }

  #detectChanges(): void {
    const before = this.#watchedValues;
    this.#watchedValues = this.#sources.watchedValues();
    if (this.#watchedValues.some((sign, i) => sign !== before[i]) || this.#sources.isBusy()) this.noteChange();
  }
}

/**
 * Whether the ring is healthy. The fence must be able to read the gossip. Every address that DNS or the API server
 * lists must have an alive member. No member may be suspect, leaving, foreign or missing from the allowlist.
 */
export function isRingHealthy(situation: Situation): boolean {
  const alive = situation.evidence.filter(({ state }) => state === 'alive');
  const taken = new Set(alive.map(({ address }) => address));
  return (
    alive.length > 0 &&
    knowsMembers(situation) &&
    whyUnreadable(situation) === undefined &&
    alive.every((row) => row.admitted && !row.leaving && !mayBeForeignMember(row)) &&
    situation.evidence.every(({ state, listed, address }) => state !== 'suspect' && (!listed || taken.has(address)))
  );
}

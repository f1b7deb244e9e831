/**
 * Decides when a fence may rest, which means scanning its tables less often. A scan reads all tables, and its cost
 * grows with the ring. So a fence rests while its ring is healthy and nothing changes. No I/O.
 *
 * A change ends the rest by the next tick: a member or dskit instance that appears, moves or changes state, a rejected
 * frame, a foreign or changed label, a different response from a member, or new settings or addresses. A fence does not
 * rest while a step is wanted, while a member is suspect, missing, leaving or foreign, while it cannot read the gossip,
 * or in a single-member ring.
 */

import { isForeignMember } from '../adoption/readiness/ownership.ts';
import { knowsMembers, type Situation, whyUnreadable } from '../adoption/readiness/situation.ts';

/**
 * How long nothing must change before a fence rests. It is also the time between two scans while the fence is resting.
 */
export const RESTING_SCAN_INTERVAL_MS = 30_000;

const WINDOW_MIN_MS = 10 * RESTING_SCAN_INTERVAL_MS;

export interface ScanThrottleSources {
  now(): number;
  /**
   * The setting memory.window. A fence with a short window never rests, because its evidence could expire between two
   * scans without any change that would end the rest.
   */
  readonly windowMs: number;
  /** Returns values that are cheap to read. A change in any of them ends the rest. */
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

  /** Call it every few seconds, and scan the tables if it returns true. */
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
 * Whether the fence can read its ring's gossip, every listed address has an alive member, and no member is suspect,
 * leaving, foreign or missing from the allowlist.
 */
export function isRingHealthy(situation: Situation): boolean {
  const alive = situation.evidence.filter(({ state }) => state === 'alive');
  const taken = new Set(alive.map(({ address }) => address));
  return (
    alive.length > 0 &&
    knowsMembers(situation) &&
    whyUnreadable(situation) === undefined &&
    alive.every((row) => row.admitted && !row.leaving && !isForeignMember(row)) &&
    situation.evidence.every(({ state, listed, address }) => state !== 'suspect' && (!listed || taken.has(address)))
  );
}

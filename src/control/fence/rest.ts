/** Decides when a fence may rest. A walk reads all of its tables, and costs more in a larger ring. So a fence in a healthy ring without news walks seldom. No I/O. */

import { knowsMembers, type Situation, whyUnreadable } from '../adoption/readiness/situation.ts';
import { isForeigner } from '../adoption/readiness/standing.ts';

/** How long there must be no news before a fence rests, and the pause between two walks then, ms. */
export const REST_MS = 30_000;

const WINDOW_MIN_MS = 10 * REST_MS;

export interface RestSources {
  now(): number;
  /** As in memory.window. Evidence expires without any news, so a fence with a short window never rests. */
  readonly windowMs: number;
  /** Values that are cheap to read. A change of any is news. */
  signs(): readonly unknown[];
  /** Whether something is under way that needs attention without further news. Cheap to read. */
  isBusy(): boolean;
  /** Asked once for each walk, so it may read all tables. */
  isWell(): boolean;
}

export class Rest {
  readonly #sources: RestSources;
  #signs: readonly unknown[] = [];
  #newsMs = 0;
  #walkedMs = 0;
  #isResting = false;

  constructor(sources: RestSources) {
    this.#sources = sources;
  }

  /** Ends the rest. */
  noteNews(): void {
    this.#newsMs = this.#sources.now();
    this.#isResting = false;
  }

  readonly isResting = (): boolean => {
    if (this.#isResting) this.#readNews();
    return this.#isResting;
  };

  /** Call it every few seconds, and walk the tables if it returns true. */
  beginWalk(): boolean {
    const { now, windowMs, isWell } = this.#sources;
    this.#readNews();
    if (this.#isResting && now() - this.#walkedMs < REST_MS) return false;
    this.#walkedMs = now();
    this.#isResting = now() - this.#newsMs >= REST_MS && windowMs >= WINDOW_MIN_MS && isWell();
    return true;
  }

  #readNews(): void {
    const before = this.#signs;
    this.#signs = this.#sources.signs();
    if (this.#signs.some((sign, i) => sign !== before[i]) || this.#sources.isBusy()) this.noteNews();
  }
}

/** Whether the fence reads its ring's gossip, and every address in it has a living member of the ring or has been given up. */
export function isWhole(situation: Situation): boolean {
  const alive = situation.evidence.filter(({ state }) => state === 'alive');
  const taken = new Set(alive.map(({ address }) => address));
  return (
    alive.length > 0 &&
    knowsMembers(situation) &&
    whyUnreadable(situation) === undefined &&
    alive.every((row) => row.admitted && !row.leaving && !isForeigner(row)) &&
    situation.evidence.every(({ state, listed, address }) => state !== 'suspect' && (!listed || taken.has(address)))
  );
}

/** Chooses whom a round of questions asks. Without news that is a few members in turn, whatever the ring's size. All others are asked when there is news. No I/O. */

/** How often in a row a member is asked after news, until it gives the expected answer. A fence that has just started knows neither its stage nor its member. */
export const TRIES = 3;

export interface Candidate {
  readonly key: string;
  /** What is known of the member without asking it, such as its name and its state. A change of this text is news. */
  readonly known: string;
  /** Whether its last answer is that of a member in a calm ring. */
  readonly isAsExpected: boolean;
  /** Whether it must be asked in this round. */
  readonly isDue?: boolean;
}

interface Turn extends Pick<Candidate, 'known' | 'isAsExpected'> {
  /** The number of the last round that asked it. */
  round: number;
  triesLeft: number;
  isUnasked?: boolean;
}

export class Turns {
  #turns = new Map<string, Turn>();
  #round = 0;

  /** Makes every member news. */
  reset(): void {
    this.#turns.clear();
  }

  /** The member's question could not be sent. If it was about news, it has another of its tries. */
  repeat(key: string): void {
    const turn = this.#turns.get(key);
    if (turn !== undefined) turn.isUnasked = true;
  }

  /** The keys of those with news, and of `quota` others. */
  next(candidates: readonly Candidate[], quota: number): ReadonlySet<string> {
    const [before, round] = [this.#turns, ++this.#round];
    // Members with unexpected answers mostly wait for the same thing, such as a step of their ring.
    const hasOneRecovered = candidates.some(({ key, isAsExpected }) => {
      const last = before.get(key);
      return isAsExpected && last?.isAsExpected === false && last.triesLeft === 0;
    });
    this.#turns = new Map();
    const resting: Turn[] = [];
    for (const { key, known, isAsExpected, isDue } of candidates) {
      const last = before.get(key);
      const isNews = last?.known !== known;
      const hasSurprised = last?.isAsExpected === true && !isAsExpected;
      const isDone = isAsExpected && !last?.isUnasked;
      const tries = isNews || hasSurprised ? TRIES : isDone ? 0 : Math.max(last.triesLeft, Number(hasOneRecovered));
      const turn = { known, isAsExpected, round: last?.round ?? 0, triesLeft: Math.max(0, tries - 1) };
      this.#turns.set(key, turn);
      if (tries > 0 || isDue) turn.round = round;
      else resting.push(turn);
    }
    resting.sort((a, b) => a.round - b.round);
    // An unexpected answer may stand against a step, so half of the quota goes to those.
    const preferred = resting.filter(({ isAsExpected }) => !isAsExpected).slice(0, quota / 2);
    for (const turn of [...new Set([...preferred, ...resting])].slice(0, quota)) turn.round = round;
    return new Set([...this.#turns].flatMap(([key, turn]) => (turn.round === round ? key : [])));
  }
}

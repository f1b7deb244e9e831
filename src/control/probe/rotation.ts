/**
 * Chooses the members to probe in each round. A fixed number of members are probed in rotation, whatever the ring's
 * size. In addition, a member is probed whenever something that is known about it changes, such as its name or state.
 * No I/O.
 */

/**
 * The maximum number of consecutive rounds in which a member is probed after its name, state or other details
 * (`Candidate.known`) change. These probes stop when the member gives the expected response. One probe may not be
 * enough, because a fence that has just started knows neither its stage nor its app's name.
 */
export const TRIES = 3;

export interface Candidate {
  readonly key: string;
  /**
   * A fingerprint of the facts that are known without probing, such as the member's name and state. A change triggers a
   * probe.
   */
  readonly known: string;
  /** Whether the member's last response was what a member of a stable ring would send. */
  readonly isAsExpected: boolean;
  /** Whether the member must be probed in this round. */
  readonly isDue?: boolean;
}

interface Turn extends Pick<Candidate, 'known' | 'isAsExpected'> {
  /** The number of the last round in which the member was probed. */
  round: number;
  triesLeft: number;
  isUnasked?: boolean;
}

export class ProbeRotation {
  #turns = new Map<string, Turn>();
  #round = 0;

  /** Forgets all earlier rounds, so that every member is probed in the next round. */
  reset(): void {
    this.#turns.clear();
  }

  /**
   * Records that the probe for a member could not be sent. After a member's details change, it gets up to TRIES probes,
   * one per round. If the member has any of these tries left, it is probed again in the next round.
   */
  repeat(key: string): void {
    const turn = this.#turns.get(key);
    if (turn !== undefined) turn.isUnasked = true;
  }

  /**
   * Returns the keys of the members to probe in this round. These are the members whose details have changed, the
   * members with `isDue` set, and `quota` other members.
   */
  next(candidates: readonly Candidate[], quota: number): ReadonlySet<string> {
    const before = this.#turns;
    const round = ++this.#round;
    // When several members do not respond as they would in a stable ring, they are usually waiting for the same event,
    // such as a stage change. So when one of them starts to respond normally, probe the others again.
    const hasOneRecovered = candidates.some(({ key, isAsExpected }) => {
      const last = before.get(key);
      return isAsExpected && last?.isAsExpected === false && last.triesLeft === 0;
    });
    this.#turns = new Map();
    const resting: Turn[] = [];
    for (const { key, known, isAsExpected, isDue } of candidates) {
      const last = before.get(key);
      const hasChanged = last?.known !== known;
      const hasSurprised = last?.isAsExpected === true && !isAsExpected;
      const isDone = isAsExpected && !last?.isUnasked;
      const tries = hasChanged || hasSurprised ? TRIES : isDone ? 0 : Math.max(last.triesLeft, Number(hasOneRecovered));
      const turn = { known, isAsExpected, round: last?.round ?? 0, triesLeft: Math.max(0, tries - 1) };
      this.#turns.set(key, turn);
      if (tries > 0 || isDue) turn.round = round;
      else resting.push(turn);
    }
    resting.sort((a, b) => a.round - b.round);
    // A member whose last response was unexpected may be blocking the ring's next stage. So up to half of the quota
    // goes to such members.
    const preferred = resting.filter(({ isAsExpected }) => !isAsExpected).slice(0, quota / 2);
    for (const turn of [...new Set([...preferred, ...resting])].slice(0, quota)) turn.round = round;
    return new Set([...this.#turns].flatMap(([key, turn]) => (turn.round === round ? key : [])));
  }
}

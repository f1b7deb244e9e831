/**
 * Remembers when each of a ring's signals was first seen in its current state. Reports use this time if the symptom
 * has no start time of its own. It can be late by the interval between two reports.
 */
export class Onsets {
  readonly #byName = new Map<string, { readonly state: string; readonly sinceMs: number }>();

  /** Records the signal's state, and returns since when it has had that state. */
  note(name: string, state: string, nowMs: number): number {
    const last = this.#byName.get(name);
    const sinceMs = last?.state === state ? last.sinceMs : nowMs;
    this.#byName.set(name, { state, sinceMs });
    return sinceMs;
  }
}

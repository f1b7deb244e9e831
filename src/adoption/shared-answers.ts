/**
 * What members answer, shared by the fences of one ring in one process: a gateway may guard dozens of them, and each would ask every member for the same
 * thing.
 */
import type { Clock } from '../process/clock.ts';

/** Gives the answer to the question `key`: a recent one, or what `ask` gets. */
export type Share = <T>(key: string, ask: () => Promise<T>) => Promise<T>;

/** For a fence that has nobody to share with. */
export const askAlone: Share = (_key, ask) => ask();

/** Answers that are kept: the members of all rings of a node, asked in three ways. */
const KEPT_MAX = 20_000;

export interface SharedAnswers {
  /** `scope` keeps the questions of different rings apart; `ageMs`: how old an answer may be. */
  of(scope: string, ageMs: () => number): Share;
  /** Keeps no answer, but shares open questions and slows them down (createPacedShare). */
  paced(scope: string): Share;
}

export function createSharedAnswers(clock: Clock): SharedAnswers {
  const kept = new Map<string, { readonly atMs: number; readonly answer: Promise<unknown> }>();
  const paced = createPacedShare(clock);
  return {
    paced: (scope) => (key, ask) => paced(`${scope} ${key}`, ask),
    of: (scope, ageMs) => (key, ask) => {
      const whole = `${scope} ${key}`;
      const known = kept.get(whole);
      // The key says which type the answer has.
      if (known !== undefined && clock.now() - known.atMs < ageMs()) return known.answer as ReturnType<typeof ask>;
      const answer = ask();
      // The newest is last, so that the oldest goes first.
      kept.delete(whole);
      kept.set(whole, { atMs: clock.now(), answer });
      const [oldest] = kept.keys();
      if (kept.size > KEPT_MAX && oldest !== undefined) kept.delete(oldest);
      return answer;
    },
  };
}

/** Asks each question once at a time: whoever asks it again meanwhile gets the same answer. `key` names the question. */
export function shareAnswers<Answer>(): (key: string, ask: () => Promise<Answer>) => Promise<Answer> {
  const open = new Map<string, Promise<Answer>>();
  return (key, ask) => {
    const known = open.get(key);
    if (known !== undefined) return known;
    const answer = ask().finally(() => open.delete(key));
    open.set(key, answer);
    return answer;
  };
}

/** An answer that takes longer than this is slow, ms. */
const SLOW_ANSWER_MS = 50;
/** The pause after a slow answer is this many times as long as the answer took. */
const PAUSE_FACTOR = 4;
/** The longest pause, ms. A refutation waits that long too, and must arrive within memberlist's suspicion timeout of four seconds or more. */
const PAUSE_MAX_MS = 1_000;

/**
 * Shares open questions, and pauses before a question whose last answer was slow. Answers are slow where CPU is short, and questions without a pause would
 * take all of it.
 */
export function createPacedShare(clock: Clock): Share {
  const once = shareAnswers<unknown>();
  const pauses = new Map<string, Promise<unknown>>();
  const pause = (key: string, ms: number): void => {
    const over = new Promise<void>((resolve) => clock.after(ms, resolve));
    pauses.set(
      key,
      over.then(() => pauses.delete(key)),
    );
  };
  return (key, ask) =>
    // The key says which type the answer has.
    once(key, async () => {
      if (pauses.has(key)) await pauses.get(key);
      const askedMs = clock.now();
      const answer = await ask();
      const tookMs = clock.now() - askedMs;
      if (tookMs > SLOW_ANSWER_MS) pause(key, Math.min(PAUSE_FACTOR * tookMs, PAUSE_MAX_MS));
      return answer;
    }) as ReturnType<typeof ask>;
}

/**
 * What members answer, shared by the fences of one ring in one process: a gateway may guard dozens of them, and each would ask every member for the same
 * thing.
 */
import type { Clock } from '../../base/process/clock.ts';

/** Gives the answer to the question `key`: a recent one, or what `ask` gets. `isReply` tells a member's reply from a failure; by default all are replies. */
export type Share = <T>(key: string, ask: () => Promise<T>, isReply?: (answer: T) => boolean) => Promise<T>;

/** For a fence that has nobody to share with. */
export const askAlone: Share = (_key, ask) => ask();

/** Answers that are kept for one ring. Each member is asked in three ways. */
const KEPT_MAX = 20_000;

export interface SharedAnswers {
  /** For periodic questions: uses another fence's answer if it is younger than `ageMs`, and that fence asks in the same `manner`. */
  recent(manner: string, ageMs: () => number): Share;
  /** For questions that need a fresh answer (`createPacedShare`). */
  readonly paced: Share;
  /** Forgets the recent answers. */
  clear(): void;
}

/** Keeps answers only while `hasReaders` says that there is another fence to use them. */
export function createSharedAnswers(clock: Clock, hasReaders: () => boolean): SharedAnswers {
  const kept = new Map<string, { readonly atMs: number; readonly answer: Promise<unknown> }>();
  return {
    paced: createPacedShare(clock),
    recent: (manner, ageMs) => (question, ask) => {
      if (!hasReaders()) return ask();
      const key = `${question} ${manner}`;
      const known = kept.get(key);
      // The key says which type the answer has.
      if (known !== undefined && clock.now() - known.atMs < ageMs()) return known.answer as ReturnType<typeof ask>;
      const answer = ask();
      keep(kept, key, { atMs: clock.now(), answer });
      return answer;
    },
    clear: () => kept.clear(),
  };
}

/** Sets an entry. Beyond KEPT_MAX entries, the one that was set longest ago is dropped. */
function keep<Value>(kept: Map<string, Value>, key: string, value: Value): void {
  kept.delete(key);
  kept.set(key, value);
  const [oldest] = kept.keys();
  if (kept.size > KEPT_MAX && oldest !== undefined) kept.delete(oldest);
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

/** An answer is slow if it takes this much longer than the fastest reply to the same question, ms. */
const SLOW_ANSWER_MS = 50;
/** Distance explains at most this much of an answer's time, ms: two round trips between continents. So a member that was never fast counts as slow too. */
const DISTANCE_MAX_MS = 700;
/** The pause after a slow answer is this many times as long as its delay. */
const PAUSE_FACTOR = 4;
/** The longest pause, ms. A refutation waits that long too, and must arrive within memberlist's suspicion timeout of four seconds or more. */
export const PAUSE_MAX_MS = 1_000;

/**
 * Shares open questions, and pauses before a question whose last answer was slow. Answers are slow where CPU is short, and questions without a pause would
 * take all of it. A distant member always takes long, so only the time above its fastest reply counts.
 */
export function createPacedShare(clock: Clock): Share {
  const once = shareAnswers<unknown>();
  const pauses = new Map<string, Promise<unknown>>();
  const fastest = new Map<string, number>();
  const pause = (key: string, ms: number): void => {
    const over = new Promise<void>((resolve) => clock.after(ms, resolve));
    pauses.set(
      key,
      over.then(() => pauses.delete(key)),
    );
  };
  return (key, ask, isReply) =>
    // The key says which type the answer has.
    once(key, async () => {
      if (pauses.has(key)) await pauses.get(key);
      const askedMs = clock.now();
      const answer = await ask();
      const tookMs = clock.now() - askedMs;
      const fastestMs = Math.min(tookMs, fastest.get(key) ?? DISTANCE_MAX_MS);
      // A question can fail at once, however distant the member is.
      if (isReply?.(answer) ?? true) keep(fastest, key, fastestMs);
      const delayMs = tookMs - fastestMs;
      if (delayMs > SLOW_ANSWER_MS) pause(key, Math.min(PAUSE_FACTOR * delayMs, PAUSE_MAX_MS));
      return answer;
    }) as ReturnType<typeof ask>;
}

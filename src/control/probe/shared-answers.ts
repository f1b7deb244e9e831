/**
 * Shares probe results among the fences of one ring in one process. A gateway may run dozens of such fences, and each
 * would otherwise send the same probes to every member.
 */
import { type Clock, sleep } from '../../base/process/clock.ts';

/**
 * Returns the result for the request `key`: a recent cached one, or else the result of `ask`. `isReply` distinguishes a
 * member's response from a failure. By default every result counts as a response.
 */
export type Share = <T>(key: string, ask: () => Promise<T>, isReply?: (answer: T) => boolean) => Promise<T>;

export const noSharing: Share = (_key, ask) => ask();

/** The maximum number of cached results for one ring. A member has several results, one for each kind of probe. */
const KEPT_MAX = 20_000;

export interface SharedAnswers {
  /**
   * Returns the `Share` for periodic probes. It reuses another fence's result under two conditions: the result is
   * younger than `ageMs`, and the other fence probes with the same settings (`settingsKey`).
   */
  recent(settingsKey: string, ageMs: () => number): Share;
  /**
   * Runs probes that need a fresh result. A probe can share the result of an identical request that is still in flight,
   * but never gets a cached result (`createPacedShare`).
   */
  readonly paced: Share;
  clear(): void;
}

/** Caches results only while `hasReaders` reports that there is another fence to use them. */
export function createSharedAnswers(clock: Clock, hasReaders: () => boolean): SharedAnswers {
  const kept = new Map<string, { readonly atMs: number; readonly answer: Promise<unknown> }>();
  return {
    paced: createPacedShare(clock),
    recent: (settingsKey, ageMs) => (question, ask) => {
      if (!hasReaders()) return ask();
      const key = `${question} ${settingsKey}`;
      const known = kept.get(key);
      // The cast is safe, because requests with the same key have the same result type.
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

/** Deduplicates concurrent requests: while a request for `key` is in flight, further callers get the same result. */
export function createSingleFlight<Answer>(): (key: string, ask: () => Promise<Answer>) => Promise<Answer> {
  const open = new Map<string, Promise<Answer>>();
  return (key, ask) => open.getOrInsertComputed(key, () => ask().finally(() => open.delete(key)));
}

/** A response is slow if it takes this much longer than the fastest response to the same request. */
const SLOW_ANSWER_MS = 50;
/**
 * The highest latency that distance can explain: two intercontinental round trips. A response that takes longer counts
 * as slow, even if the member has never responded faster. The fence then pauses before it repeats the request.
 */
const DISTANCE_MAX_MS = 700;
/**
 * After a slow response, the fence pauses before it repeats the request. The pause is this factor times the difference
 * between the slow response and the fastest one. For example, a response that is 100 ms slower gives a pause of 400 ms.
 */
const PAUSE_FACTOR = 4;
/**
 * The longest pause before a slow request is repeated. A member's gossip may be buffered until that request is
 * answered, so a pause can delay the message with which the member refutes a suspicion. That message must arrive within
 * memberlist's suspicion timeout, which is four seconds or more.
 */
export const REPEAT_DELAY_MAX_MS = 1_000;

/**
 * Deduplicates concurrent requests, and pauses before it repeats a request that last got a slow response. Slow
 * responses indicate a shortage of CPU, and back-to-back requests would use up the remaining CPU. A distant member is
 * always slow, so only the time above that member's fastest response counts.
 */
export function createPacedShare(clock: Clock): Share {
  const once = createSingleFlight<unknown>();
  const pauses = new Map<string, Promise<unknown>>();
  const fastest = new Map<string, number>();
  return (key, ask, isReply) =>
    // The cast below is safe, because requests with the same key have the same result type.
    once(key, async () => {
      if (pauses.has(key)) await pauses.get(key);
      const askedMs = clock.now();
      const answer = await ask();
      const tookMs = clock.now() - askedMs;
      const fastestMs = Math.min(tookMs, fastest.get(key) ?? DISTANCE_MAX_MS);
      // Even a request to a distant member can fail immediately. So do not record a failure as the fastest response
      // time.
      if (isReply?.(answer) ?? true) keep(fastest, key, fastestMs);
      const delayMs = tookMs - fastestMs;
      if (delayMs > SLOW_ANSWER_MS) {
        const pause = sleep(clock, Math.min(PAUSE_FACTOR * delayMs, REPEAT_DELAY_MAX_MS)).then(() =>
          pauses.delete(key),
        );
        pauses.set(key, pause);
      }
      return answer;
    }) as ReturnType<typeof ask>;
}

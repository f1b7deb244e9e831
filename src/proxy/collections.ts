/** A linked list and a token bucket. Neither allocates memory after construction. */

/** An item of a LinkedList. The list owns these fields, and an item can be in only one list at a time. */
export interface Listed<T> {
  linked: boolean;
  before: T | undefined;
  after: T | undefined;
}

/**
 * An intrusive list that keeps items in order of arrival or last use. A Set or Map would work too, but would retain
 * memory. As a Set or Map changes, it discards its old hash tables, and those tables keep their items alive until a
 * full garbage collection. One item may reference a whole TCP exchange.
 */
export class LinkedList<T extends Listed<T>> {
  size = 0;
  first: T | undefined;
  last: T | undefined;

  /** Adds an item at the end. The item must not be in any list. */
  append(one: T): void {
    one.before = this.last;
    if (this.last === undefined) this.first = one;
    else this.last.after = one;
    this.last = one;
    one.linked = true;
    this.size++;
  }

  /** Removes an item, which must be in this list. */
  remove(one: T): void {
    const { before, after } = one;
    if (before === undefined) this.first = after;
    else before.after = after;
    if (after === undefined) this.last = before;
    else after.before = before;
    one.before = undefined;
    one.after = undefined;
    one.linked = false;
    this.size--;
  }

  /** Moves `one`, which must be in this list, to the end. */
  moveToEnd(one: T): void {
    const { last } = this;
    const { before, after } = one;
    if (last === undefined || after === undefined) return;
    after.before = before;
    if (before === undefined) this.first = after;
    else before.after = after;
    last.after = one;
    one.before = last;
    one.after = undefined;
    this.last = one;
  }
}

/** A rate limiter that allows `burst` events at once, then `perSecond` events per second. */
interface TokenBucket {
  take(nowMs: number): boolean;
}

export function createTokenBucket(burst: number, perSecond: number): TokenBucket {
  let tokens = burst;
  let atMs: number | undefined;
  return {
    take(nowMs) {
      if (atMs !== undefined) tokens = Math.min(burst, tokens + (Math.max(0, nowMs - atMs) * perSecond) / 1_000);
      atMs = nowMs;
      if (tokens < 1) return false;
      tokens -= 1;
      return true;
    },
  };
}

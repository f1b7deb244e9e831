/**
 * The one matcher of the tests. tap's own takes `[]` for any array and a string for any substring, so that `'safe'` accepts `'unsafe'`.
 *
 * An object may have more keys than its pattern names. Everything else is exact: a string is the whole string, an array has the same length, and
 * `{}` has no keys. A RegExp tests a string, and a class asks for an instance of it. A test that means only a part says so, with `containing` for
 * a text, and with `including` or `startingWith` for an array.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Test } from 'tap';

export function matches(t: Test, found: unknown, pattern: unknown, message = 'matches the pattern'): boolean {
  t.currentAssert = matches;
  const differences = differencesOf(found, pattern, 'found');
  return differences.length === 0 ? t.pass(message) : t.fail(message, { differences, found, pattern });
}

/** Asserts that `found` is a text without `part`. A value that is no text fails, because `undefined` lacks everything. */
export function lacks(
  t: Test,
  found: unknown,
  part: string | RegExp,
  message = `lacks ${JSON.stringify(String(part))}`,
): boolean {
  t.currentAssert = lacks;
  const pattern = typeof part === 'string' ? containing(part) : part;
  return typeof found === 'string' && found.search(pattern) < 0 ? t.pass(message) : t.fail(message, { found, part });
}

/** Asserts that `action` throws an error that matches the pattern. */
export function throws(t: Test, action: () => unknown, pattern: object, message = 'throws'): boolean {
  t.currentAssert = throws;
  try {
    action();
  } catch (error) {
    return matches(t, error, pattern, message);
  }
  return t.fail(message, { pattern });
}

/** Asserts that `promise` is rejected with an error that matches the pattern. */
export function rejects(t: Test, promise: Promise<unknown>, pattern: object, message = 'rejects'): Promise<boolean> {
  return promise.then(
    (found) => t.fail(message, { found, pattern }),
    (error: unknown) => matches(t, error, pattern, message),
  );
}

/** A pattern for any string that has `part` in it. */
export function containing(part: string): RegExp {
  if (part === '') throw new RangeError('every string contains the empty one');
  return new RegExp(part.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'));
}

/** A pattern for any array with an item that matches `item`. */
export function including(item: unknown): PartOfArray {
  return new PartOfArray([item], (found) =>
    found.filter((one) => differencesOf(one, item, '').length === 0).slice(0, 1),
  );
}

/** A pattern for any array whose first items match `items`. */
export function startingWith(items: readonly unknown[]): PartOfArray {
  if (items.length === 0) throw new RangeError('every array starts with the empty one');
  return new PartOfArray(items, (found) => found.slice(0, items.length));
}

/** Compares `items` with those items of an array that `select` returns. */
class PartOfArray {
  readonly items: readonly unknown[];
  readonly select: (found: readonly unknown[]) => readonly unknown[];

  constructor(items: readonly unknown[], select: PartOfArray['select']) {
    this.items = items;
    this.select = select;
  }
}

/** The paths at which `found` does not fit the pattern. */
export function differencesOf(found: unknown, pattern: unknown, path: string): string[] {
  const unless = (fits: boolean) => (fits ? [] : [path]);
  if (pattern instanceof RegExp) return unless(typeof found === 'string' && found.search(pattern) >= 0);
  if (typeof pattern === 'function')
    return unless(found === pattern || (found != null && 'prototype' in pattern && Object(found) instanceof pattern));
  if (pattern instanceof Uint8Array) return unless(found instanceof Uint8Array && Buffer.compare(found, pattern) === 0);
  if (pattern instanceof PartOfArray)
    return Array.isArray(found) ? differencesOf(pattern.select(found), pattern.items, path) : [path];
  if (Array.isArray(pattern)) {
    if (!Array.isArray(found) || found.length !== pattern.length) return [`${path}.length`];
    return pattern.flatMap((one, i) => differencesOf(found[i], one, `${path}[${i}]`));
  }
  if (!isPlainObject(pattern)) return unless(isDeepStrictEqual(found, pattern));
  if (typeof found !== 'object' || found === null) return [path];
  const entries = Object.entries(pattern);
  if (entries.length === 0) return unless(isPlainObject(found) && Object.keys(found).length === 0);
  return entries.flatMap(([key, one]) => differencesOf(Reflect.get(found, key), one, `${path}.${key}`));
}

function isPlainObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && [Object.prototype, null].includes(Object.getPrototypeOf(value));
}

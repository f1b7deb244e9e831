/**
 * The one matcher of the tests. tap's own takes `[]` for any array and a string for any substring, so that `'safe'` accepts `'unsafe'`.
 *
 * An object may have more keys than its pattern names. Everything else is exact: a string is the whole string, an array has the same length, and
 * `{}` has no keys. A RegExp tests a string, `containing` asks for a part of one, and a class asks for an instance of it.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Test } from 'tap';

export function matches(t: Test, found: unknown, pattern: unknown, message = 'matches the pattern'): boolean {
  t.currentAssert = matches;
  const differences = differencesOf(found, pattern, 'found');
  return differences.length === 0 ? t.pass(message) : t.fail(message, { differences, found, pattern });
}

/** A pattern for any string that has `part` in it. */
export function containing(part: string): RegExp {
  if (part === '') throw new RangeError('every string contains the empty one');
  return new RegExp(part.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'));
}

/** The paths at which `found` does not fit the pattern. */
export function differencesOf(found: unknown, pattern: unknown, path: string): string[] {
  const unless = (fits: boolean) => (fits ? [] : [path]);
  if (pattern instanceof RegExp) return unless(typeof found === 'string' && found.search(pattern) >= 0);
  if (typeof pattern === 'function')
    return unless(found === pattern || (found != null && 'prototype' in pattern && Object(found) instanceof pattern));
  if (pattern instanceof Uint8Array) return unless(found instanceof Uint8Array && Buffer.compare(found, pattern) === 0);
  if (Array.isArray(pattern)) {
    if (!Array.isArray(found) || found.length !== pattern.length) return [`${path}.length`];
    return pattern.flatMap((one, i) => differencesOf(found[i], one, `${path}[${i}]`));
  }
  if (!isPlainObject(pattern)) return unless(isDeepStrictEqual(found, pattern));
  if (typeof found !== 'object' || found === null) return [path];
  const entries = Object.entries(pattern);
  if (entries.length === 0) return unless(Object.keys(found).length === 0);
  return entries.flatMap(([key, one]) => differencesOf(Reflect.get(found, key), one, `${path}.${key}`));
}

function isPlainObject(value: unknown): value is object {
  return typeof value === 'object' && value !== null && [Object.prototype, null].includes(Object.getPrototypeOf(value));
}

/**
 * Computes the difference between two JSON values, in one of two forms. One is a JSON Patch (RFC 6902). The other is a
 * list of changes for editing a document's text, which can all be applied in one pass.
 */

import { isDeepStrictEqual } from 'node:util';
import { isRecord } from '../../base/process/json.ts';
import type { Path } from '../../inputs/config/problem.ts';

export type ManifestFields = Readonly<Record<string, unknown>>;

/**
 * One change. `path` points to the value that is replaced, or to the collection that gains or loses entries. If a
 * collection is empty before or after the change, it is replaced as a whole.
 */
export type Change = { readonly path: Path } & (
  | { readonly kind: 'replace'; readonly value: unknown }
  | { readonly kind: 'extend'; readonly value: ManifestFields }
  | { readonly kind: 'insert'; readonly at: number; readonly value: readonly unknown[] }
  | { readonly kind: 'remove'; readonly keys: Path }
);

export type PatchOperation =
  | { readonly op: 'add'; readonly path: string; readonly value: unknown }
  | { readonly op: 'replace'; readonly path: string; readonly value: unknown }
  | { readonly op: 'remove'; readonly path: string };

/** Whether `value` is null, `[]` or `{}`. */
export function isEmpty(value: unknown): boolean {
  return typeof value === 'object' && Object.keys(value ?? {}).length === 0;
}

/** Returns a copy of `root` with `value` at `path`. A value of undefined removes the key. */
export function withValue(root: unknown, [key, ...rest]: Path, value: unknown): unknown {
  if (key === undefined) return value;
  if (Array.isArray(root) && typeof key === 'number') return root.with(key, withValue(root[key], rest, value));
  const fields = isRecord(root) ? root : {};
  const entries = Object.entries({ ...fields, [key]: withValue(fields[key], rest, value) });
  return Object.fromEntries(entries.filter(([, one]) => one !== undefined));
}

export function findChanges(before: unknown, after: unknown, path: Path = []): Change[] {
  if (isDeepStrictEqual(before, after)) return [];
  const replaced: Change[] = [{ kind: 'replace', path, value: after }];
  if (isEmpty(before) || isEmpty(after)) return replaced;
  if (Array.isArray(before) && Array.isArray(after)) return listChanges(before, after, path) ?? replaced;
  return isRecord(before) && isRecord(after) ? fieldChanges(before, after, path) : replaced;
}

function fieldChanges(before: ManifestFields, after: ManifestFields, path: Path): Change[] {
  const kept = Object.keys(before).filter((key) => Object.hasOwn(after, key));
  const removed = Object.keys(before).filter((key) => !Object.hasOwn(after, key));
  const added = Object.entries(after).filter(([key]) => !Object.hasOwn(before, key));
  const changes = kept.flatMap((key) => findChanges(before[key], after[key], [...path, key]));
  if (removed.length > 0) changes.push({ kind: 'remove', path, keys: removed });
  if (added.length > 0) changes.push({ kind: 'extend', path, value: Object.fromEntries(added) });
  return changes;
}

/**
 * Returns the changes between two lists. Three cases are supported: items were modified in place, inserted at one
 * position, or removed. Returns undefined for anything else.
 */
function listChanges(before: readonly unknown[], after: readonly unknown[], path: Path): Change[] | undefined {
  const growth = after.length - before.length;
  if (growth === 0) return before.flatMap((item, i) => findChanges(item, after[i], [...path, i]));
  if (growth > 0) {
    const at = after.findIndex((item, i) => !isDeepStrictEqual(item, before[i]));
    if (!isDeepStrictEqual(after.toSpliced(at, growth), before)) return undefined;
    return [{ kind: 'insert', path, at, value: after.slice(at, at + growth) }];
  }
  const keys: number[] = [];
  for (const [i, item] of before.entries()) if (!isDeepStrictEqual(item, after[i - keys.length])) keys.push(i);
  return keys.length === -growth ? [{ kind: 'remove', path, keys }] : undefined;
}

export function jsonPatch(before: unknown, after: unknown): PatchOperation[] {
  return findChanges(before, after).flatMap(operationsOf);
}

function operationsOf(change: Change): PatchOperation[] {
  const pointer = (...more: Path) =>
    [...change.path, ...more].map((key) => `/${String(key).replaceAll('~', '~0').replaceAll('/', '~1')}`).join('');
  switch (change.kind) {
    case 'replace':
      return [{ op: 'replace', path: pointer(), value: change.value }];
    case 'extend':
      return Object.entries(change.value).map(([key, value]) => ({ op: 'add', path: pointer(key), value }));
    case 'insert':
      return change.value.map((value, i) => ({ op: 'add', path: pointer(change.at + i), value }));
    case 'remove':
      return change.keys.toReversed().map((key) => ({ op: 'remove', path: pointer(key) }));
  }
}

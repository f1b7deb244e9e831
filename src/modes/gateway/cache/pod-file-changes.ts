/** Describes how the contents of the pod file have changed, so that a large file need not be rewritten. No I/O. */

import { isDeepStrictEqual } from 'node:util';
import { Differences } from '../../../base/process/differences.ts';
import { groups } from '../../../base/process/group-by.ts';
import { fieldsOf, listOf, textOf } from '../../../inputs/kubernetes/fields.ts';

type Fields = Readonly<Record<string, unknown>>;
type Entry = readonly [key: string, row: unknown];

/** In both parts, null stands for something that was removed. */
export interface PodFileChange {
  /** The changed entries of each list in ENTRIES_OF. */
  readonly entries: Readonly<Record<string, Fields>>;
  /** The other changed fields, each as a whole. */
  readonly fields: Fields;
}

const byUid = (row: unknown): readonly Entry[] => [[textOf(fieldsOf(row)['uid']), row]];

/** How the rows of each long list are split into entries. */
const ENTRIES_OF: Readonly<Record<string, (row: unknown) => readonly Entry[]>> = {
  pods: byUid,
  services: byUid,
  previous(row) {
    const { namespace, name } = fieldsOf(row);
    return [[`${namespace}/${name}`, row]];
  },
  // A slice has up to a hundred pods, and usually only one has changed.
  slices(row) {
    const { pods, ...slice } = fieldsOf(row);
    return listOf(pods).map((pod) => {
      const { name, addresses } = fieldsOf(pod);
      return [`${slice['uid']} ${name} ${addresses}`, { ...slice, pods: [pod] }];
    });
  },
};

export class PodFileChanges {
  readonly #lists = new Map<string, Differences<object>>();
  #contents: Fields = {};

  /** Returns the change since the previous call. A row that has changed must be a new object. */
  take(contents: Fields): PodFileChange {
    const entries: Record<string, Fields> = {};
    for (const [name, entriesOf] of Object.entries(ENTRIES_OF)) {
      const list = this.#lists.getOrInsertComputed(name, () => new Differences());
      const { added, removed } = list.take(listOf(contents[name]) as readonly object[]);
      entries[name] = changeBetween(new Map(removed.flatMap(entriesOf)), new Map(added.flatMap(entriesOf)));
    }
    const others = (all: Fields) => new Map(Object.entries(all).filter(([name]) => !(name in ENTRIES_OF)));
    const fields = changeBetween(others(this.#contents), others(contents));
    this.#contents = contents;
    return { entries, fields };
  }
}

function changeBetween(before: ReadonlyMap<string, unknown>, after: ReadonlyMap<string, unknown>): Fields {
  const keys = [...new Set([...before.keys(), ...after.keys()])];
  const changed = keys.filter((key) => !isDeepStrictEqual(before.get(key), after.get(key)));
  return Object.fromEntries(changed.map((key) => [key, after.get(key) ?? null]));
}

/** Returns the contents after the changes. Both come from disk, so the caller must validate the result. */
export function applyPodFileChanges(contents: Fields, changes: readonly unknown[]): Fields {
  if (changes.length === 0) return contents;
  const result = new Map(Object.entries(contents));
  for (const change of changes) apply(result, fieldsOf(change)['fields']);
  for (const [name, entriesOf] of Object.entries(ENTRIES_OF)) {
    const entries = new Map(listOf(contents[name]).flatMap(entriesOf));
    for (const change of changes) apply(entries, fieldsOf(fieldsOf(change)['entries'])[name]);
    const rows = [...entries.values()];
    result.set(name, name === 'slices' ? joinSlices(rows.map(fieldsOf)) : rows);
  }
  return Object.fromEntries(result);
}

function apply(values: Map<string, unknown>, change: unknown): void {
  for (const [key, value] of Object.entries(fieldsOf(change))) {
    if (value === null) values.delete(key);
    else values.set(key, value);
  }
}

function joinSlices(parts: readonly Fields[]): readonly Fields[] {
  return groups(parts, ({ uid }) => textOf(uid)).map((same) => ({
    ...same[0],
    pods: same.flatMap(({ pods }) => listOf(pods)),
  }));
}

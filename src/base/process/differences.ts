import { groupBy } from './group-by.ts';

export type Changes<Row> = Readonly<Record<'added' | 'removed', readonly Row[]>>;

/**
 * Computes the rows that were added to or removed from a list, so that the caller can process only those. Rows are
 * compared by identity, so a row that changes must be replaced by a new object.
 */
export class Differences<Row extends object> {
  /** For each row, the sequence number of the last `take` call that included it. */
  readonly #seen = new Map<Row, number>();
  #calls = 0;

  /** Returns the rows that were added and removed since the previous call. */
  take(rows: Iterable<Row>): Changes<Row> {
    const added: Row[] = [];
    const removed: Row[] = [];
    const call = ++this.#calls;
    for (const row of rows) {
      const { size } = this.#seen;
      if (this.#seen.set(row, call).size > size) added.push(row);
    }
    this.#seen.forEach((last, row) => {
      if (last !== call) removed.push(row);
    });
    for (const row of removed) this.#seen.delete(row);
    return { added, removed };
  }
}

/** An incrementally updated `groupBy`. A group keeps its array identity until one of its rows changes. */
export class LiveGroups<Row extends object> {
  readonly #groups = new Map<string, readonly Row[]>();
  readonly #keysOf: (row: Row) => string | readonly string[];

  constructor(keysOf: (row: Row) => string | readonly string[]) {
    this.#keysOf = keysOf;
  }

  get all(): ReadonlyMap<string, readonly Row[]> {
    return this.#groups;
  }

  /** Applies the changes, and returns the keys of the groups that were changed, created or deleted. */
  apply({ added, removed }: Changes<Row>): ReadonlySet<string> {
    const come = groupBy(added, this.#keysOf);
    const gone = new Set(removed);
    const keys = new Set([...come.keys(), ...removed.flatMap(this.#keysOf)]);
    for (const key of keys) {
      const rows = (this.#groups.get(key) ?? []).filter((row) => !gone.has(row)).concat(come.get(key) ?? []);
      if (rows.length > 0) this.#groups.set(key, rows);
      else this.#groups.delete(key);
    }
    return keys;
  }
}

import { groupBy } from './group-by.ts';

export type Changes<Row> = Readonly<Record<'added' | 'removed', readonly Row[]>>;

/** Tells what has changed in a list whose objects are replaced when they change, so that its reader works only on those. */
export class Differences<Row extends object> {
  /** The number of the last call that had each row. */
  readonly #seen = new Map<Row, number>();
  #calls = 0;

  /** Compares the rows with those of the last call. */
  take(rows: Iterable<Row>): Changes<Row> {
    const [added, removed, call]: [Row[], Row[], number] = [[], [], ++this.#calls];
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

/** Groups of such objects, as `groupBy` makes them. A group stays the same array until one of its rows changes. */
export class LiveGroups<Row extends object> {
  readonly #groups = new Map<string, readonly Row[]>();
  readonly #keysOf: (row: Row) => string | readonly string[];

  constructor(keysOf: (row: Row) => string | readonly string[]) {
    this.#keysOf = keysOf;
  }

  get all(): ReadonlyMap<string, readonly Row[]> {
    return this.#groups;
  }

  /** Returns the keys of the groups that have changed, appeared or ended. */
  apply({ added, removed }: Changes<Row>): ReadonlySet<string> {
    const [come, gone] = [groupBy(added, this.#keysOf), new Set(removed)];
    const keys = new Set([...come.keys(), ...removed.flatMap(this.#keysOf)]);
    for (const key of keys) {
      const rows = (this.#groups.get(key) ?? []).filter((row) => !gone.has(row)).concat(come.get(key) ?? []);
      if (rows.length > 0) this.#groups.set(key, rows);
      else this.#groups.delete(key);
    }
    return keys;
  }
}

/** Like `Map.groupBy`, but a row can have any number of keys, and the type says that no group is empty. */
export function groupBy<Row>(
  rows: Iterable<Row>,
  keyOf: (row: Row) => string | readonly string[],
): ReadonlyMap<string, readonly [Row, ...Row[]]> {
  const groups = new Map<string, [Row, ...Row[]]>();
  for (const row of rows) {
    const keys = keyOf(row);
    for (const key of typeof keys === 'string' ? [keys] : keys) {
      const group = groups.get(key);
      if (group === undefined) groups.set(key, [row]);
      else group.push(row);
    }
  }
  return groups;
}

/** Groups the rows by key. The groups are ordered by their first row. */
export function groups<Row>(rows: Iterable<Row>, keyOf: (row: Row) => string): (readonly [Row, ...Row[]])[] {
  return [...groupBy(rows, keyOf).values()];
}

/** Groups the rows that are linked, directly or through other rows. The groups are ordered by their first row. */
export function linkedGroups<Row>(rows: Iterable<Row>, areLinked: (a: Row, b: Row) => boolean): [Row, ...Row[]][] {
  const left = new Set(rows);
  const all: [Row, ...Row[]][] = [];
  for (const first of left) {
    left.delete(first);
    const group: [Row, ...Row[]] = [first];
    for (const row of group) {
      for (const other of left) if (areLinked(row, other) && left.delete(other)) group.push(other);
    }
    all.push(group);
  }
  return all;
}

/** `Map.groupBy`, which Node.js 20 lacks. A row with a list of keys is in the group of each. */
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

/** The rows that share a key, in the order of each group's first row. */
export function groups<Row>(rows: Iterable<Row>, keyOf: (row: Row) => string): (readonly [Row, ...Row[]])[] {
  return [...groupBy(rows, keyOf).values()];
}

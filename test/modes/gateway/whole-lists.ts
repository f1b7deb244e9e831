import { type Changes, Differences } from '../../../src/base/process/differences.ts';

/** Lets a test give whole lists to an index that takes their differences. */
export function takingLists<Row extends object, More extends unknown[], Index>(
  index: Index & { update(changes: Changes<Row>, ...more: More): void },
) {
  const differences = new Differences<Row>();
  const take = (rows: readonly Row[], ...more: More) => index.update(differences.take(rows), ...more);
  return { ...(index as Omit<Index, 'update'>), take };
}

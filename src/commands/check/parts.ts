/** Finds the parts of a split ring. No I/O. */

import { groupBy } from '../../base/process/group-by.ts';
import { nameOf } from '../../modes/gateway/survey.ts';
import type { Reader } from './cluster.ts';

/** A pod that has restarted has a new member name, and a list that still has its former name does not know it. */
export function lists(reader: Reader, other: Reader): boolean {
  for (const self of other.selves.keys()) if (reader.members.has(self)) return true;
  return false;
}

/** The names of the pods, in groups between which nobody lists anybody. No name is in two groups. */
export function partsOf(readers: readonly Reader[]): readonly (readonly string[])[] {
  // A ring can span namespaces whose pods have the same names.
  const byName = groupBy(readers, ({ pod }) => pod.name);
  const uniqueName = ({ pod }: Reader): string =>
    byName.get(pod.name)?.some((other) => other.pod.uid !== pod.uid) ? nameOf(pod) : pod.name;
  const left = new Set(readers);
  const parts: string[][] = [];
  for (const first of left) {
    left.delete(first);
    const part = [first];
    for (const one of part) {
      for (const other of left) if (areConnected(one, other) && left.delete(other)) part.push(other);
    }
    parts.push([...new Set(part.map(uniqueName))].sort());
  }
  return parts.sort((a, b) => b.length - a.length);
}

function areConnected(a: Reader, b: Reader): boolean {
  return a.pod.uid === b.pod.uid || lists(a, b) || lists(b, a);
}

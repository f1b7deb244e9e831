/** Finds the parts of a split ring. No I/O. */

import { groupBy } from '../../base/process/group-by.ts';
import { qualifiedName } from '../../modes/gateway/survey.ts';
import type { Reader } from './cluster.ts';

/**
 * Whether `reader` lists `other` under the member name that `other` has now. A pod gets a new member name when it
 * restarts, and an entry with the previous name does not count.
 */
export function lists(reader: Reader, other: Reader): boolean {
  for (const self of other.selves.keys()) if (reader.members.has(self)) return true;
  return false;
}

/** Groups the pods' names so that no pod lists a pod of another group. Each name appears in only one group. */
export function partsOf(readers: readonly Reader[]): readonly (readonly string[])[] {
  // A ring can span several namespaces, so two of its pods can have the same name.
  const byName = groupBy(readers, ({ pod }) => pod.name);
  const uniqueName = ({ pod }: Reader): string =>
    byName.get(pod.name)?.some((other) => other.pod.uid !== pod.uid) ? qualifiedName(pod) : pod.name;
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

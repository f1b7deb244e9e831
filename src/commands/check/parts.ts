/** Finds the separate groups of pods that a ring has split into. No I/O. */

import { groupBy, linkedGroups } from '../../base/process/group-by.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { qualifiedName } from '../../modes/gateway/members/survey.ts';
import type { Reader } from './cluster.ts';

/**
 * Whether the member list of the pod `reader` contains the current member name of the pod `other`. A pod gets a new
 * member name when it restarts, and an entry with the previous name does not count.
 */
export function lists(reader: Reader, other: Reader): boolean {
  for (const self of other.selves.keys()) if (reader.members.has(self)) return true;
  return false;
}

/**
 * Groups the pods so that no pod has a pod of another group in its member list. Returns the pod names in each group.
 * Each name appears in only one group.
 */
export function partsOf(readers: readonly Reader[]): readonly (readonly string[])[] {
  // A ring can span several namespaces, so two of its pods can have the same name.
  const byName = groupBy(readers, ({ pod }) => pod.name);
  const uniqueName = ({ pod }: Reader): string =>
    byName.get(pod.name)?.some((other) => other.pod.uid !== pod.uid) ? qualifiedName(pod) : pod.name;
  const parts = linkedGroups(readers, areConnected).map((part) => [...new Set(part.map(uniqueName))].sort());
  return parts.sort((a, b) => b.length - a.length);
}

/** Returns the pods that are not in `part`, which is a result of `partsOf`. */
export function podsOutside(
  part: readonly string[],
  readers: readonly Reader[],
): readonly Pick<Pod, 'namespace' | 'name'>[] {
  const pods = new Set(readers.map(({ pod }) => pod));
  return [...pods]
    .filter((pod) => !part.includes(pod.name) && !part.includes(qualifiedName(pod)))
    .map(({ namespace, name }) => ({ namespace, name }));
}

function areConnected(a: Reader, b: Reader): boolean {
  return a.pod.uid === b.pod.uid || lists(a, b) || lists(b, a);
}

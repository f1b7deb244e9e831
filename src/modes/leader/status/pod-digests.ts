/**
 * Identifies the pods that a GossipRing's status describes. A count cannot do that, because a replaced pod keeps the
 * count, and in a StatefulSet even its name. Pure.
 */
import { groups } from '../../../base/process/group-by.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { digestOf } from './status.ts';

/** Returns one digest per namespace, because `ringfence check` may read only some of a ring's namespaces. */
export function podDigestsOf(members: readonly { readonly pod: Pod }[]): string[] {
  const running = members.map(({ pod }) => pod).filter(({ running, leaving }) => running && !leaving);
  return groups(running, ({ namespace }) => namespace)
    .map((pods) => digestOf([...new Set(pods.map(({ uid }) => uid))].sort()))
    .sort();
}

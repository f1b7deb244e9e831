/**
 * A sibling is presumed to gossip on the same ports as the members of its app (selection.ts). While a rollout changes
 * the port, the sibling may be replaced before or after those members. No I/O.
 *
 * The previous ports are kept only in memory, so a sibling on an old port can lose its fence if the gateway restarts.
 */

import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { Membership } from '../members/membership.ts';
import type { PodOrigin } from '../plan.ts';

/**
 * Returns `origin` with the ports on which the sibling may gossip. `before` is the pod's previous origin. The sibling
 * keeps a port that the members have left, because it would otherwise lose its fence. If that leaves several ports for
 * one ring, the ports that the pod declares take precedence.
 */
export function withSiblingPorts(pod: Pod, origin: PodOrigin, before: PodOrigin | undefined): PodOrigin {
  const current = origin.siblingOf;
  if (current === undefined) return origin;
  const candidates = [...current];
  for (const { cluster, port } of before?.siblingOf ?? []) {
    const ring = current.find((one) => one.cluster === cluster);
    if (ring !== undefined && current.every((one) => one.port !== port)) candidates.push({ ...ring, port });
  }
  const isDeclared = ({ port }: Membership): boolean =>
    pod.containers.some(({ ports }) => ports.some((one) => one.port === port));
  const declaredRings = candidates.filter(isDeclared).map(({ cluster }) => cluster);
  const siblingOf = candidates.filter((one) => isDeclared(one) || !declaredRings.includes(one.cluster));
  return { ...origin, siblingOf: siblingOf.sort((a, b) => a.port - b.port) };
}

/** Limits the number of rings that one pod or namespace can add. An existing ring is never refused. No I/O. */
import { objectNameOf } from '../../inputs/kubernetes/gossip-ring.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Membership } from './membership.ts';

/** The maximum number of gossip ports per pod. For comparison, a Consul server has two. */
export const PORTS_PER_POD_MAX = 16;
export const RINGS_PER_NAMESPACE_MAX = 500;

interface AllowedRings {
  readonly rings: readonly Membership[];
  /** Why some rings were refused. The text is printed after the pod's name. */
  readonly refusal?: string;
  /** A ring that was refused because the namespace has reached its limit. */
  readonly ringOverLimit?: string;
}

export class RingLimits {
  readonly #existing: Set<string>;
  readonly #counts = new Map<string, number>();

  /**
   * `rings` contains the pods of each existing ring. `objects` contains the names of the GossipRings. All nodes see the
   * same GossipRings, so they agree on which rings exist.
   */
  constructor(
    rings: ReadonlyMap<string, readonly { readonly pod: Pod }[]> = new Map(),
    objects: readonly string[] = [],
  ) {
    this.#existing = new Set(objects);
    for (const [ring, [first]] of rings) this.#add(ring, first?.pod.namespace ?? '');
  }

  /** Returns the rings that the pod may join, and counts any new ones against the limit. */
  allocate(pod: Pod, wanted: readonly Membership[]): AllowedRings {
    const hasManyPorts = wanted.length > PORTS_PER_POD_MAX;
    const refused = new Set<Membership>();
    for (const ring of wanted.filter(({ cluster }) => !this.#existing.has(objectNameOf(cluster)))) {
      if (hasManyPorts || !this.hasCapacityFor(pod, ring.cluster)) refused.add(ring);
      else this.#add(ring.cluster, pod.namespace);
    }
    const [first] = refused;
    if (first === undefined) return { rings: wanted };
    const which = `the new ring ${first.cluster} on port ${first.port}${refused.size > 1 ? ` and ${refused.size - 1} more` : ''}`;
    const limit = hasManyPorts
      ? `a pod can have at most ${PORTS_PER_POD_MAX} gossip ports`
      : `a namespace can have at most ${RINGS_PER_NAMESPACE_MAX} rings`;
    return {
      rings: wanted.filter((ring) => !refused.has(ring)),
      refusal: `gets no fence for ${which}: ${limit}`,
      ...(!hasManyPorts && { ringOverLimit: first.cluster }),
    };
  }

  hasCapacityFor({ namespace }: Pod, ring: string): boolean {
    return this.#existing.has(objectNameOf(ring)) || (this.#counts.get(namespace) ?? 0) < RINGS_PER_NAMESPACE_MAX;
  }

  #add(ring: string, namespace: string): void {
    this.#existing.add(objectNameOf(ring));
    this.#counts.set(namespace, (this.#counts.get(namespace) ?? 0) + 1);
  }
}

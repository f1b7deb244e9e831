/** Limits the number of rings that one pod or namespace can add. An existing ring is never refused. No I/O. */
import { objectNameOf } from '../../../inputs/kubernetes/gossip-ring.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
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

type PodsByRing = ReadonlyMap<string, readonly { readonly pod: Pod }[]>;

interface Usage {
  /** The GossipRing names of the rings that exist. */
  readonly existing: Set<string>;
  /** The number of rings in each namespace. */
  readonly counts: Map<string, number>;
}

export class RingLimits {
  readonly #rings: PodsByRing;
  readonly #objects: readonly string[];
  /** Built only when a new ring appears, because it covers all rings. */
  #usage: Usage | undefined;

  /**
   * `rings` contains the pods of each existing ring. `objects` contains the names of the GossipRings. All nodes see the
   * same GossipRings, so they agree on which rings exist.
   */
  constructor(rings: PodsByRing = new Map(), objects: readonly string[] = []) {
    this.#rings = rings;
    this.#objects = objects;
  }

  /** Returns the rings that the pod may join, and counts any new ones against the limit. */
  allocate(pod: Pod, wanted: readonly Membership[]): AllowedRings {
    const hasManyPorts = wanted.length > PORTS_PER_POD_MAX;
    const refused = new Set<Membership>();
    for (const ring of wanted.filter(({ cluster }) => !this.#exists(cluster))) {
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
    return this.#exists(ring) || (this.#currentUsage().counts.get(namespace) ?? 0) < RINGS_PER_NAMESPACE_MAX;
  }

  #exists(ring: string): boolean {
    return this.#rings.has(ring) || this.#currentUsage().existing.has(objectNameOf(ring));
  }

  #currentUsage(): Usage {
    if (this.#usage === undefined) {
      this.#usage = { existing: new Set(this.#objects), counts: new Map() };
      for (const [ring, [first]] of this.#rings) this.#add(ring, first?.pod.namespace ?? '');
    }
    return this.#usage;
  }

  #add(ring: string, namespace: string): void {
    const { existing, counts } = this.#currentUsage();
    existing.add(objectNameOf(ring));
    counts.set(namespace, (counts.get(namespace) ?? 0) + 1);
  }
}

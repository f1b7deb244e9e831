/**
 * The pods of all rings that a gateway knows. Each thread has one directory for all of its fences. Updates are
 * incremental, so the cost of one pod change does not depend on the cluster's size.
 */

export interface PodName {
  readonly namespace: string;
  readonly name: string;
}

/**
 * A pod that the gateway's selector matches, or a pod behind a Service with a gossip port. It can be copied with
 * structured clone.
 */
export interface DirectoryPod extends PodName {
  readonly node?: string;
  /** The names of the pod's rings when it was last listed. Empty if they are unknown. */
  readonly rings: readonly string[];
  /**
   * Whether the gateway's selector matched the pod when the API server last listed it. If not, only the pod's Services
   * show which ring it belongs to.
   */
  readonly isSelected: boolean;
  /** The Services that last had the pod as an endpoint. */
  readonly services: readonly string[];
  /**
   * `pending`: the API server lists the pod without an address. `unlisted`: the API server no longer lists the pod. The
   * directory keeps an unlisted pod, because a pod leaves its Service for a while when its node reboots.
   */
  readonly listing: 'placed' | 'pending' | 'unlisted';
  /**
   * The pod's latest address and its previous address. The previous one matters after a node reboots. Suppose that the
   * pod belongs to another ring. That ring still lists the pod's member and dskit instance at the previous address, but
   * one of our pods often has that address by then. Older addresses are not kept, so quarantine does not remove a
   * foreign member at an older address. That member stays until the app declares it dead.
   */
  readonly addresses: readonly PodAddress[];
}

export interface PodAddress {
  readonly address: string;
  readonly isPrevious: boolean;
  /** The time at which the pod was first listed with this address. */
  readonly sinceMs: number;
}

export interface PodChanges {
  readonly changed: readonly DirectoryPod[];
  readonly forgotten: readonly PodName[];
}

const NO_PODS: readonly DirectoryPod[] = [];

export class PodDirectory {
  readonly #byName = new Map<string, readonly DirectoryPod[]>();
  /** For each ring, how many of its pods have each address, and how many are behind each Service. */
  readonly #addresses = new RingCounts();
  readonly #services = new RingCounts();
  readonly #watchers = new Set<(changes: PodChanges) => void>();
  #revision = 0;

  /** Increases with every change. */
  get revision(): number {
    return this.#revision;
  }

  /** There may be several, in different namespaces. */
  named(name: string): readonly DirectoryPod[] {
    return this.#byName.get(name) ?? NO_PODS;
  }

  get({ namespace, name }: PodName): DirectoryPod | undefined {
    return this.named(name).find((pod) => pod.namespace === namespace);
  }

  *all(): Generator<DirectoryPod> {
    for (const pods of this.#byName.values()) yield* pods;
  }

  /** Returns the pods that have or had one of the addresses. Iterates over all pods, unless `wanted` is empty. */
  at(wanted: ReadonlySet<string | undefined>): (PodAddress & { readonly pod: DirectoryPod })[] {
    return [...(wanted.size > 0 ? this.all() : [])].flatMap((pod) =>
      pod.addresses.filter(({ address }) => wanted.has(address)).map((one) => ({ ...one, pod })),
    );
  }

  /** Whether a pod of the ring is listed at the address now. */
  hasAddress(ring: string, address: string): boolean {
    return this.#addresses.has(ring, address);
  }

  /**
   * Whether the pod belongs to a different ring. A pod that shares a Service with this ring's pods does not count,
   * because it may be a member that only lacks the selector's Kubernetes label.
   */
  isOutside(ring: string, { isSelected, rings, services }: DirectoryPod): boolean {
    if (isSelected) return rings.length > 0 && !rings.includes(ring);
    return services.length > 0 && !services.some((service) => this.#services.has(ring, service));
  }

  hasPodsOutside(ring: string): boolean {
    return this.all().some((pod) => this.isOutside(ring, pod));
  }

  apply(changes: PodChanges): void {
    if (changes.changed.length + changes.forgotten.length === 0) return;
    for (const pod of changes.changed) this.#replace(pod, [pod]);
    for (const pod of changes.forgotten) this.#replace(pod, []);
    this.#revision++;
    for (const watcher of this.#watchers) watcher(changes);
  }

  /** Calls `watcher` after each change, until the returned function is called. */
  watch(watcher: (changes: PodChanges) => void): () => void {
    this.#watchers.add(watcher);
    return () => void this.#watchers.delete(watcher);
  }

  #replace(which: PodName, next: readonly DirectoryPod[]): void {
    const former = this.get(which);
    if (former !== undefined) this.#count(former, -1);
    for (const pod of next) this.#count(pod, 1);
    const pods = this.named(which.name)
      .filter((pod) => pod !== former)
      .concat(next);
    if (pods.length > 0) this.#byName.set(which.name, pods);
    else this.#byName.delete(which.name);
  }

  #count({ rings, services, listing, addresses }: DirectoryPod, by: number): void {
    for (const ring of rings) {
      for (const service of services) this.#services.add(ring, service, by);
      for (const { address, isPrevious } of addresses)
        if (listing === 'placed' && !isPrevious) this.#addresses.add(ring, address, by);
    }
  }
}

class RingCounts {
  readonly #rings = new Map<string, Map<string, number>>();

  has(ring: string, key: string): boolean {
    return this.#rings.get(ring)?.has(key) === true;
  }

  add(ring: string, key: string, by: number): void {
    const counts = this.#rings.get(ring) ?? new Map<string, number>();
    const count = (counts.get(key) ?? 0) + by;
    if (count > 0) counts.set(key, count);
    else counts.delete(key);
    if (counts.size > 0) this.#rings.set(ring, counts);
    else this.#rings.delete(ring);
  }
}

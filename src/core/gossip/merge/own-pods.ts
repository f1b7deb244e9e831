/**
 * Recognises the ring's own pods among the members that were mentioned under a foreign cluster label. A pod of ours
 * sends such a label if its app has a new one that no fence replaces: before the pod's fence starts, or at `observe`.
 *
 * Reports and stage safety checks use the result. The data path, quarantine, the kernel fallback and join vetoes ignore
 * it, because a list of pods can be stale.
 *
 * A pod of ours is not recognised if its gossip cannot be decrypted. A foreign member that has both the name and the
 * address of our pod is not reported until its fence responds, or the list of pods is corrected.
 */
import { BoundedTable } from '../bounded.ts';
import { instanceIds } from '../gossip.ts';
import { FOREIGN_TUPLE_MS } from './foreign-table.ts';
import { placeOf } from './other-pods.ts';
import type { PodDirectory } from './pod-directory.ts';

/** How long a gateway may need to learn of a pod, or of its fence, after the pod's first gossip. */
export const LISTING_DELAY_MS = 10_000;

/** How long gossip may still report a member as alive after its pod is gone. */
export const DEPARTURE_MS = 60_000;

/** `pending`: the member is so new that its pod may not be listed yet. */
export type PodMatch = 'own' | 'pending' | 'other';

/** A member or hash ring instance that looks foreign, and the period in which it was seen. */
export interface SightedMember {
  readonly name: string;
  readonly address: string;
  readonly firstMs: number;
  readonly lastMs: number;
}

/** The pods that a gateway knows, and the name under which it lists those of the fence's ring. */
export interface RingPods {
  readonly directory: PodDirectory;
  readonly ring: string;
}

interface OwnPodsOptions {
  /** Undefined outside a gateway. */
  readonly pods: RingPods | undefined;
  readonly limit: number;
  /** Whether DNS or the API server lists the address for the ring. */
  isListed(address: string): boolean;
  /** Since when our own gossip has listed the member at the address. Undefined if it does not. */
  joinedMs(name: string, address: string): number | undefined;
}

/** The last response of a fence that named the member as its app. */
interface FenceClaim {
  readonly isOurs: boolean;
  readonly atMs: number;
}

interface Recognised {
  /** When its pod was first found to be gone. Undefined while the pod is listed. */
  goneMs: number | undefined;
  checkedMs: number;
}

/** When the API server listed the pods that have a member's name and address. Undefined if there is no such pod. */
interface Namesakes {
  ownSinceMs: number | undefined;
  otherSinceMs: number | undefined;
  /** Whether a deleted pod of ours with that name got the address no earlier than the member appeared there. */
  wasOwn: boolean;
}

/**
 * An address alone proves nothing, because it may have been reassigned. So a member is ours only if its address is
 * listed for the ring, and either it is named after that pod, or a fence of our ring has named it as its app.
 */
export class OwnPods {
  readonly #options: OwnPodsOptions;
  readonly #claims: BoundedTable<FenceClaim>;
  /** A sighting outlives its pod by hours, whereas the directory keeps only the last two addresses of a pod. */
  readonly #recognised: BoundedTable<Recognised>;

  constructor(options: OwnPodsOptions) {
    this.#options = options;
    this.#claims = new BoundedTable(options.limit);
    this.#recognised = new BoundedTable(options.limit);
  }

  /** Records that the fence at `address` named its app. `isOurs` says whether that fence belongs to our ring. */
  recordFence(name: string, address: string, isOurs: boolean, atMs: number): void {
    this.#claims.put(placeOf(name, address), { isOurs, atMs }, false);
  }

  match(member: SightedMember, nowMs: number): PodMatch {
    const { name, address, firstMs, lastMs } = member;
    const place = placeOf(name, address);
    const lastClaim = this.#claims.get(place);
    // An earlier response may describe a previous owner of the address that had the same name.
    const claim = lastClaim !== undefined && lastClaim.atMs >= firstMs ? lastClaim : undefined;
    const { ownSinceMs, otherSinceMs, wasOwn } = this.#namesakesOf(member);
    const hasOwnFence = claim?.isOurs === true && this.#options.isListed(address);
    // Two Helm releases can have pods with the same name. If both are listed at the address, the older entry is stale.
    const isOtherPod = otherSinceMs !== undefined && otherSinceMs >= (ownSinceMs ?? 0);
    if (claim?.isOurs === false || isOtherPod) {
      this.#recognised.delete(place);
      return 'other';
    }
    if (hasOwnFence || ownSinceMs !== undefined) {
      this.#recognised.put(place, { goneMs: undefined, checkedMs: nowMs }, false);
      return 'own';
    }
    const recognised = this.#recognised.get(place);
    if (recognised !== undefined) {
      recognised.goneMs ??= nowMs;
      recognised.checkedMs = nowMs;
    }
    // A short-lived pod may have come and gone between two calls.
    const goneMs = recognised?.goneMs ?? (wasOwn ? firstMs : undefined);
    if (goneMs !== undefined && lastMs <= goneMs + DEPARTURE_MS) return 'own';
    return this.#isPending(member, nowMs) ? 'pending' : 'other';
  }

  /** Whether reports must not call the member foreign. */
  mayInclude(member: SightedMember, nowMs: number): boolean {
    return this.match(member, nowMs) !== 'other';
  }

  prune(nowMs: number): void {
    this.#claims.prune(({ atMs }) => nowMs - atMs > FOREIGN_TUPLE_MS);
    this.#recognised.prune(({ checkedMs }) => nowMs - checkedMs > FOREIGN_TUPLE_MS);
  }

  #isPending({ name, address, firstMs }: SightedMember, nowMs: number): boolean {
    const { pods, isListed, joinedMs } = this.#options;
    if (pods === undefined) return false;
    // A member that is not named after its pod joins as soon as its fence starts, before that fence has been queried.
    const sinceMs = isListed(address) ? Math.max(firstMs, joinedMs(name, address) ?? 0) : firstMs;
    return nowMs - sinceMs < LISTING_DELAY_MS;
  }

  #namesakesOf({ name, address, firstMs }: SightedMember): Namesakes {
    const found: Namesakes = { ownSinceMs: undefined, otherSinceMs: undefined, wasOwn: false };
    if (this.#options.pods === undefined) return found;
    const { directory, ring } = this.#options.pods;
    for (const pod of instanceIds(name).flatMap((id) => directory.named(id))) {
      const entry = pod.addresses.find((one) => one.address === address);
      if (entry === undefined) continue;
      const isCurrent = pod.listing === 'placed' && !entry.isPrevious;
      if (pod.rings.includes(ring)) {
        if (isCurrent) found.ownSinceMs = entry.sinceMs;
        else found.wasOwn ||= !entry.isPrevious && entry.sinceMs >= firstMs - LISTING_DELAY_MS;
      } else if (isCurrent && directory.isOutside(ring, pod)) {
        found.otherSinceMs = entry.sinceMs;
      }
    }
    return found;
  }
}

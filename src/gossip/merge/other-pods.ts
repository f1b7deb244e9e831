/**
 * The pods that a gateway knows as members of other rings. A member that has both the name and an address of such a pod is certainly
 * foreign. An address alone proves nothing, because the API server names old addresses for a while after a power cut.
 */

/** One address of a pod of another ring: its present or its previous one. */
export interface OtherPod {
  readonly name: string;
  readonly address: string;
  /** Whether the gateway's selector matches the pod. Otherwise only its Services say that it is not of this ring. */
  readonly isSelected: boolean;
  /** Whether a pod of this ring is listed at the address, and none of its pods has the name. That explains why the address is admitted and shows our label. */
  readonly isOwnAddress: boolean;
}

/** The addresses of the pods by their name, which pods of several namespaces may share. */
export type OtherPods = ReadonlyMap<string, readonly string[]>;

export const NO_OTHER_PODS: OtherPods = new Map();
export const NO_PODS_LISTED: readonly OtherPod[] = [];

/** What a fence knows besides the API server's list of pods. */
export interface OtherPodsEvidence {
  /** The other rings' pods, as the same array until they change. */
  listed(): readonly OtherPod[];
  /** Whether the stage is `observe`. A pod that the selector misses may then be a real member, and it must block the ring's next stage. */
  isObserving(): boolean;
  /** Admission.revision. */
  revision(): number;
  /**
   * What admits the address: a configured CIDR, a listing by DNS or pods, or neither. The grace period after a member left a listing does
   * not count.
   */
  namedBy(address: string): 'cidr' | 'listing' | undefined;
  /** When the address last showed the own label; 0: never. */
  ownLabelMs(address: string): number;
}

/** How long the result is cached while nothing changes, in ms. Then the labels that addresses have shown are checked again. */
const ANSWER_AGE_MS = 5_000;
/**
 * After a change the result stays cached for a millisecond per pod, up to this many ms. Every fence of a gateway walks all pods, and a
 * rollout changes them often.
 */
const CHANGED_AGE_MAX_MS = 1_000;

/**
 * Returns a function that gives the pods which are certainly foreign, as the same object until they change. It leaves out an address that
 * the admission rules name, and one that has shown the own label since it was first listed for that pod. A label from before that was a
 * former owner's.
 */
export function trackOtherPods(evidence: OtherPodsEvidence): (nowMs: number) => OtherPods {
  let listedSinceMs: ReadonlyMap<string, number> = new Map();
  let result = NO_OTHER_PODS;
  let made = { atMs: Number.NEGATIVE_INFINITY, listed: NO_PODS_LISTED, revision: 0, isObserving: true };
  return (nowMs) => {
    const [listed, revision, isObserving] = [evidence.listed(), evidence.revision(), evidence.isObserving()];
    const isChanged = listed !== made.listed || revision !== made.revision || isObserving !== made.isObserving;
    const ageMs = isChanged ? Math.min(made.listed.length, CHANGED_AGE_MAX_MS) : ANSWER_AGE_MS;
    if (nowMs - made.atMs < ageMs) return result;
    made = { atMs: nowMs, listed, revision, isObserving };
    const since = new Map<string, number>();
    const next = new Map<string, readonly string[]>();
    for (const { name, address, isSelected, isOwnAddress } of listed) {
      const key = `${address} ${name}`;
      const sinceMs = listedSinceMs.get(key) ?? nowMs;
      since.set(key, sinceMs);
      if (isObserving && !isSelected) continue;
      const namedBy = evidence.namedBy(address);
      const mayBeOurs = namedBy === 'listing' || evidence.ownLabelMs(address) > sinceMs;
      if (namedBy === 'cidr' || (mayBeOurs && !isOwnAddress)) continue;
      next.set(name, [...(next.get(name) ?? []), address]);
    }
    listedSinceMs = since;
    if (!isSame(next, result)) result = next;
    return result;
  };
}

function isSame(some: OtherPods, others: OtherPods): boolean {
  return some.size === others.size && [...some].every(([name, all]) => all.join() === others.get(name)?.join());
}

/**
 * The pods that a gateway knows as members of other rings. A member that has both the name and an address of such a pod is certainly
 * foreign. An address alone proves nothing, because the API server names old addresses for a while after a power cut.
 */

/** One address of a pod of another ring: its present or its previous one. */
export interface OtherPod {
  readonly name: string;
  /** Undefined for a pod that has none yet, or is not listed just now, as while its node boots. */
  readonly address: string | undefined;
  /** Whether a pod that may be ours has the same name. */
  readonly hasNamesake: boolean;
  /** Whether the gateway's selector matches the pod. Otherwise only its Services say that it is not of this ring. */
  readonly isSelected: boolean;
  /** Whether a pod of this ring is listed at the address, and none of its pods has the name. That explains why the address is admitted and shows our label. */
  readonly isOwnAddress: boolean;
}

/** The addresses of the pods by their name, which pods of several namespaces may share. */
export type PodAddresses = ReadonlyMap<string, readonly string[]>;

export interface OtherPods {
  readonly addresses: PodAddresses;
  /** The pods' other addresses, at which they may be members of ours: admission rules name them, or they have shown our label. */
  readonly exempt: PodAddresses;
  /** The names that look foreign at any address (unconfirmed-pods.ts). The same object until they change. */
  readonly names: ReadonlySet<string>;
}

export const NO_OTHER_PODS: OtherPods = { addresses: new Map(), exempt: new Map(), names: new Set() };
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
  /** Whether CIDRs admit members, whose names nobody knows. */
  hasCidrs(): boolean;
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
  let rows: readonly Row[] = [];
  let result = NO_OTHER_PODS;
  let made = {
    atMs: Number.NEGATIVE_INFINITY,
    listed: NO_PODS_LISTED,
    revision: 0,
    isObserving: true,
    hasCidrs: false,
  };
  return (nowMs) => {
    const [listed, revision, isObserving] = [evidence.listed(), evidence.revision(), evidence.isObserving()];
    const isChanged = listed !== made.listed || revision !== made.revision || isObserving !== made.isObserving;
    const ageMs = isChanged ? Math.min(made.listed.length, CHANGED_AGE_MAX_MS) : ANSWER_AGE_MS;
    if (nowMs - made.atMs < ageMs) return result;
    const hasCidrs = evidence.hasCidrs();
    let mayDiffer = isChanged || hasCidrs !== made.hasCidrs;
    if (listed !== made.listed) rows = rowsOf(listed, rows, nowMs);
    made = { atMs: nowMs, listed, revision, isObserving, hasCidrs };
    for (const row of rows) {
      const namedBy = evidence.namedBy(row.address);
      const showedLabel = evidence.ownLabelMs(row.address) > row.sinceMs;
      mayDiffer ||= namedBy !== row.namedBy || showedLabel !== row.showedLabel;
      row.namedBy = namedBy;
      row.showedLabel = showedLabel;
    }
    // Every fence of a gateway comes here every few seconds, and to sort the pods costs far more than to see that nothing has changed.
    if (!mayDiffer) return result;
    const next = new Map<string, readonly string[]>();
    const exempt = new Map<string, readonly string[]>();
    const names = new Set(isObserving || hasCidrs ? [] : listed.map(({ name }) => name));
    for (const { name, hasNamesake } of listed) if (hasNamesake) names.delete(name);
    for (const { pod, address, namedBy, showedLabel } of rows) {
      const { name, isSelected, isOwnAddress } = pod;
      if (isObserving && !isSelected) continue;
      const mayBeOurs = namedBy === 'listing' || showedLabel;
      const side = namedBy === 'cidr' || (mayBeOurs && !isOwnAddress) ? exempt : next;
      if (side === exempt && namedBy !== undefined) names.delete(name);
      side.set(name, [...(side.get(name) ?? []), address]);
    }
    const hasSameNames = names.size === result.names.size && [...names].every((name) => result.names.has(name));
    if (!hasSameNames || !isSame(next, result.addresses) || !isSame(exempt, result.exempt))
      result = { addresses: next, exempt, names: hasSameNames ? result.names : names };
    return result;
  };
}

/** A pod at one address, with what the fence last knew of that address. */
interface Row {
  readonly pod: OtherPod;
  readonly address: string;
  /** When the address was first listed for the pod. */
  readonly sinceMs: number;
  namedBy: ReturnType<OtherPodsEvidence['namedBy']>;
  showedLabel: boolean;
}

function rowsOf(listed: readonly OtherPod[], before: readonly Row[], nowMs: number): readonly Row[] {
  const keyOf = ({ address, name }: OtherPod) => `${address} ${name}`;
  const since = new Map(before.map(({ pod, sinceMs }) => [keyOf(pod), sinceMs]));
  return listed.flatMap((pod) => {
    const { address } = pod;
    if (address === undefined) return [];
    return { pod, address, sinceMs: since.get(keyOf(pod)) ?? nowMs, namedBy: undefined, showedLabel: false };
  });
}

function isSame(some: PodAddresses, others: PodAddresses): boolean {
  return some.size === others.size && [...some].every(([name, all]) => all.join() === others.get(name)?.join());
}

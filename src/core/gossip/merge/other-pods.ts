/**
 * One fence's view of the pods of other rings, which it looks up by name in the PodDirectory. A pod belongs to another
 * ring if gateways found it as a member of that ring, or if it is behind a gossip Service and shares no Service with
 * our pods.
 *
 * A member or hash ring instance is foreign, and is stripped from gossip, if it has both the name and an address
 * (current or previous) of such a pod. An address alone proves nothing, because the API server lists stale addresses
 * for a while after a power cut.
 *
 * There is one false positive. If one of our pods gets the current or previous address of another ring's pod with the
 * same name, our pod is stripped too, until the API server lists its new address or it sends our label. If that takes
 * more than 10 s, the fences tell their apps that the member has left (identity/foreign-removal.ts). The apps accept
 * the member again when it refutes that.
 */
import { type Cidr, createAdmission, NO_ADMISSION_RULES } from '../../policy/admission.ts';
import type { PodDirectory } from './pod-directory.ts';

/** What a fence knows in addition to the API server's list of pods. It can be copied with structured clone. */
export interface PodScope {
  /** The name of the fence's ring. */
  readonly ring: string;
  /**
   * Whether the stage is `observe`. At that stage, a pod may be a real member even if the gateway's selector does not
   * match it. So it must not count as foreign. It must block the step to the next stage instead.
   */
  readonly isObserving: boolean;
  /** The configured CIDRs. A CIDR allows members without knowing their names. */
  readonly cidrs: readonly Cidr[];
  /**
   * The addresses that DNS lists for the ring. Excludes addresses that are only still allowed because of the grace
   * period.
   */
  readonly dns: readonly string[];
  /**
   * A member or an instance may have a different name from its pod. This lists such members and instances if they are
   * proven to belong to another ring's pod (identity/neighbours.ts). Each entry is a result of `placeOf`.
   */
  readonly places?: readonly string[] | undefined;
}

export function placeOf(name: string, address: string | undefined): string {
  return `${address} ${name}`;
}

export interface OtherPods {
  /** The facts that this view was built from. Undefined if no pod of another ring is known. */
  readonly scope: PodScope | undefined;
  /** The PodDirectory's revision, which increases with every change. */
  revision(): number;
  /** Whether a pod of another ring has the name. */
  hasName(name: string): boolean;
  /** Whether a pod of another ring has this name and address, so that the member counts as foreign. */
  has(name: string, address: string | undefined): boolean;
  /**
   * Whether a pod of another ring has this name and address, but the member may still be ours, because the address is
   * allowlisted or has sent our label.
   */
  isExempt(name: string, address: string | undefined): boolean;
  /** Whether the name alone suggests another ring's pod, whatever address gossip gives for it (unconfirmed-pods.ts). */
  looksForeign(name: string): boolean;
}

const never = (): boolean => false;

export const NO_OTHER_PODS: OtherPods = {
  scope: undefined,
  revision: () => 0,
  hasName: never,
  has: never,
  isExempt: never,
  looksForeign: never,
};

/** Returns when the address last sent our label, or 0 if never. */
type OwnLabelMs = (address: string) => number;

/** Returns a view that reflects later changes to the directory. */
export function otherPodsOf(directory: PodDirectory, scope: PodScope, ownLabelMs: OwnLabelMs): OtherPods {
  const { ring, isObserving, cidrs } = scope;
  const { admits: isInCidrs } = createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: true });
  const dns = new Set(scope.dns);
  // Read our own pods from the same directory as the other rings' pods, so that a reused address never flips between
  // ours and foreign.
  const isListed = (address: string): boolean => dns.has(address) || directory.hasAddress(ring, address);
  const hasName = (name: string): boolean => directory.named(name).some((pod) => directory.isOutside(ring, pod));

  /** Finds the other rings' pods with this name, and returns their addresses. */
  const placesOf = (name: string): { readonly address: string; readonly isExempt: boolean }[] => {
    const pods = directory.named(name);
    const ours = pods.filter(({ rings }) => rings.includes(ring));
    // Ignore the addresses of our own pods with this name. Two Helm releases of one chart have pods with the same
    // names, and the other release's pod may take over an address from ours. An instance with that name and address may
    // then still be our own.
    const doubted = ours.flatMap(({ addresses }) => addresses.map(({ address }) => address));
    return pods
      .filter((pod) => directory.isOutside(ring, pod) && pod.listing !== 'unlisted' && (pod.isSelected || !isObserving))
      .flatMap(({ addresses }) => addresses.filter(({ address }) => !doubted.includes(address)))
      .map(({ address, sinceMs }) => {
        // Our label counts only if it arrived after the pod got the address. An earlier label came from the address's
        // previous owner.
        const looksOurs = isListed(address) || ownLabelMs(address) > sinceMs;
        // An address that is listed or sends our label normally exempts the member from stripping. It does not if one
        // of our pods has the address under a different name, because that pod explains both signs.
        const isExplained = ours.length === 0 && directory.hasAddress(ring, address);
        return { address, isExempt: isInCidrs(address) || (looksOurs && !isExplained) };
      });
  };
  // A cheap pre-check that rules out our own members, which gossip mentions constantly. Another ring's pod may have the
  // same name as one of them, but it has a different address.
  const isKnownAt = (name: string, address: string | undefined): boolean =>
    directory
      .named(name)
      .some((pod) => directory.isOutside(ring, pod) && pod.addresses.some((one) => one.address === address));
  const isAt = (isExempt: boolean) => (name: string, address: string | undefined) =>
    isKnownAt(name, address) && placesOf(name).some((one) => one.address === address && one.isExempt === isExempt);
  const isNamedAt = isAt(false);
  const proven = new Set(scope.places);
  const provenNames = new Set(scope.places?.map((place) => place.slice(place.indexOf(' ') + 1)));
  return {
    scope,
    revision: () => directory.revision,
    hasName: (name) => provenNames.has(name) || hasName(name),
    has: (name, address) => (provenNames.has(name) && proven.has(placeOf(name, address))) || isNamedAt(name, address),
    isExempt: isAt(true),
    looksForeign(name) {
      if (isObserving || cidrs.length > 0 || !hasName(name)) return false;
      const hasNamesake = directory.named(name).some((pod) => !directory.isOutside(ring, pod));
      return !hasNamesake && !placesOf(name).some(({ address, isExempt }) => isExempt && isListed(address));
    },
  };
}

/**
 * Returns a function that gives the other rings' pods. It returns the same object until a field of the scope changes.
 */
export function trackOtherPods(directory: PodDirectory, ownLabelMs: OwnLabelMs): (scope: PodScope) => OtherPods {
  let pods = NO_OTHER_PODS;
  let revision = 0;
  let hasAny = false;
  return (scope) => {
    if (revision !== directory.revision) {
      revision = directory.revision;
      hasAny = directory.hasPodsOutside(scope.ring);
    }
    if (!hasAny) return NO_OTHER_PODS;
    const last = pods.scope;
    if (
      last?.dns !== scope.dns ||
      last.cidrs !== scope.cidrs ||
      last.isObserving !== scope.isObserving ||
      last.places !== scope.places
    )
      pods = otherPodsOf(directory, scope, ownLabelMs);
    return pods;
  };
}

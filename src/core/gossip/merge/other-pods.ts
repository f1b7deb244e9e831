/**
 * One fence's view of the pods of other rings. The fence looks these pods up by name in the PodDirectory. A pod belongs
 * to another ring in two cases:
 * - Gateways have identified the pod as a member of that ring.
 * - The pod is behind a gossip Service, and shares no Service with our pods.
 *
 * A member or hash ring instance is foreign if it has both the name and an address (current or previous) of such a pod.
 * The fence strips it from gossip. An address alone proves nothing, because the API server lists stale addresses for a
 * while after a power cut.
 *
 * There is one false positive. Suppose that one of our pods has the same name as another ring's pod, and gets that
 * pod's current or previous address. Our pod is then stripped too, until the API server lists the new address or our
 * pod sends our cluster label. If that takes more than 10 s, the fences tell their apps that the member has left
 * (identity/repair/foreign-removal.ts). The apps accept the member again when the member refutes that report.
 *
 * Stripping misses the rings outside `gateway.namespaces`, the instances of deleted pods, and addresses that the
 * gateway has not seen. Serf keeps listing a stripped member as `failed` until `serf force-leave -prune`.
 */
import { type Cidr, createAdmission, NO_ADMISSION_RULES } from '../../policy/admission.ts';
import type { PodDirectory } from './pod-directory.ts';

/**
 * The facts that a fence needs to recognise other rings' pods, besides the API server's list of pods. The object can be
 * copied with structured clone.
 */
export interface PodScope {
  readonly ring: string;
  /**
   * Whether the stage is `observe`. At that stage, a pod may be a real member even if the gateway's selector does not
   * match it. Such a pod must not count as foreign. Instead, the pod must keep the ring from advancing to the next
   * stage.
   */
  readonly isObserving: boolean;
  /** The CIDRs on the allowlist. A member at an address in one of these CIDRs is allowed, whatever its name. */
  readonly cidrs: readonly Cidr[];
  /**
   * The addresses that DNS currently lists for the ring. An address that DNS has dropped stays on the allowlist for a
   * grace period, but is not included here.
   */
  readonly dns: readonly string[];
  /**
   * The members and hash ring instances that are proven to run in another ring's pod, although they are not named after
   * that pod (identity/neighbours.ts). Each entry is an address and a name, joined by `placeOf`.
   */
  readonly places?: readonly string[] | undefined;
  /**
   * The app's own addresses. Set only while the app may still list foreign members that it met before it had a fence
   * (fence/unfenced-start.ts).
   */
  readonly unfencedApp?: readonly string[] | undefined;
}

export function placeOf(name: string, address: string | undefined): string {
  return `${address} ${name}`;
}

export interface OtherPods {
  /** The facts that this view was built from. Undefined if there is nothing to strip. */
  readonly scope: PodScope | undefined;
  /** The PodDirectory's revision, which increases with every change. */
  revision(): number;
  /** Whether a pod of another ring has the name. */
  hasName(name: string): boolean;
  /** Whether a pod of another ring has this name and address, so that the member counts as foreign. */
  has(name: string, address: string | undefined): boolean;
  /**
   * Whether a member matches another ring's pod by name and address, but may still be ours. That is the case if the
   * address is on the allowlist or has sent our cluster label.
   */
  isExempt(name: string, address: string | undefined): boolean;
  /** Whether the name alone suggests another ring's pod, whatever address gossip gives for it (unconfirmed-pods.ts). */
  looksForeign(name: string): boolean;
  /**
   * Whether the app must not tell its peers about a member at this address. That is the case while `unfencedApp` is
   * set, unless the address is the app's own, is listed for our ring, is in `cidrs` or has sent our cluster label.
   */
  isWithheld(address: string): boolean;
}

const never = (): boolean => false;

export const NO_OTHER_PODS: OtherPods = {
  scope: undefined,
  revision: () => 0,
  hasName: never,
  has: never,
  isExempt: never,
  looksForeign: never,
  isWithheld: never,
};

/** Returns the time at which the address last sent our cluster label, or 0 if it never has. */
type OwnLabelMs = (address: string) => number;

/** Returns one fence's view of the pods of other rings. The view is live: it reflects later changes to `directory`. */
export function otherPodsOf(directory: PodDirectory, scope: PodScope, ownLabelMs: OwnLabelMs): OtherPods {
  const { ring, isObserving, cidrs, unfencedApp } = scope;
  const { admits: isInCidrs } = createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: true });
  const dns = new Set(scope.dns);
  // Read our own pods from the same PodDirectory as the other rings' pods. Otherwise a reused address could count as
  // ours at one moment and as foreign at the next.
  const isListed = (address: string): boolean => dns.has(address) || directory.hasAddress(ring, address);
  const hasName = (name: string): boolean => directory.named(name).some((pod) => directory.isOutside(ring, pod));

  /** Finds the other rings' pods with this name, and returns their addresses. */
  const placesOf = (name: string): { readonly address: string; readonly isExempt: boolean }[] => {
    const pods = directory.named(name);
    const ours = pods.filter(({ rings }) => rings.includes(ring));
    // Two Helm releases of one chart have pods with the same names. Suppose that both have an `ingester-0`, and the
    // other release's pod takes over the address of ours. A hash ring instance with that name and address may then
    // still be ours. So ignore every address of our own pods that have this name.
    const doubted = ours.flatMap(({ addresses }) => addresses.map(({ address }) => address));
    return pods
      .filter((pod) => directory.isOutside(ring, pod) && pod.listing !== 'unlisted' && (pod.isSelected || !isObserving))
      .flatMap(({ addresses }) => addresses.filter(({ address }) => !doubted.includes(address)))
      .map(({ address, sinceMs }) => {
        // Our cluster label counts as evidence only if the address sent it after the pod got that address. Anything
        // earlier came from the previous owner of the address.
        const looksOurs = isListed(address) || ownLabelMs(address) > sinceMs;
        // A member is normally not stripped if its address looks like ours: DNS or the API server lists the address for
        // our ring, or the address sends our cluster label. But suppose that one of our pods has the address, and none
        // of our pods has the member's name. The address then looks like ours because of that pod, so it is no reason
        // to keep the member.
        const isExplained = ours.length === 0 && directory.hasAddress(ring, address);
        return { address, isExempt: isInCidrs(address) || (looksOurs && !isExplained) };
      });
  };
  // Gossip mentions our own members constantly, so rule them out with this cheap check first. Another ring's pod may
  // have the same name as one of our members, but that pod has a different address.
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
    hasName: provenNames.size === 0 ? hasName : (name) => provenNames.has(name) || hasName(name),
    has: (name, address) => (provenNames.has(name) && proven.has(placeOf(name, address))) || isNamedAt(name, address),
    isExempt: isAt(true),
    looksForeign(name) {
      if (isObserving || cidrs.length > 0 || !hasName(name)) return false;
      const hasNamesake = directory.named(name).some((pod) => !directory.isOutside(ring, pod));
      return !hasNamesake && !placesOf(name).some(({ address, isExempt }) => isExempt && isListed(address));
    },
    isWithheld(address) {
      if (unfencedApp === undefined || unfencedApp.includes(address)) return false;
      return !isListed(address) && !isInCidrs(address) && ownLabelMs(address) === 0;
    },
  };
}

/** The returned function gives the same object until a field of the scope changes. */
export function trackOtherPods(directory: PodDirectory, ownLabelMs: OwnLabelMs): (scope: PodScope) => OtherPods {
  let pods = NO_OTHER_PODS;
  let revision = 0;
  let hasAny = false;
  return (scope) => {
    if (revision !== directory.revision) {
      revision = directory.revision;
      hasAny = directory.hasPodsOutside(scope.ring);
    }
    if (!hasAny && scope.unfencedApp === undefined) return NO_OTHER_PODS;
    const last = pods.scope;
    if (
      last?.dns !== scope.dns ||
      last.cidrs !== scope.cidrs ||
      last.isObserving !== scope.isObserving ||
      last.places !== scope.places ||
      last.unfencedApp !== scope.unfencedApp
    )
      pods = otherPodsOf(directory, scope, ownLabelMs);
    return pods;
  };
}

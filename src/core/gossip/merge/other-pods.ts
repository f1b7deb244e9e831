/**
 * The pods of other rings, as one fence sees them. A member that has both the name and an address of such a pod is certainly foreign. An address alone
 * proves nothing, because the API server names old addresses for a while after a power cut. A fence copies no pods: it looks each name up in the directory.
 */
import { type Cidr, createAdmission, NO_ADMISSION_RULES } from '../../policy/admission.ts';
import type { PodDirectory } from './pod-directory.ts';

/** What a fence knows besides the API server's list of pods. Structured-clone safe. */
export interface PodScope {
  /** The name of the fence's ring. */
  readonly ring: string;
  /** Whether the stage is `observe`. A pod that the selector misses may then be a real member, and it must block the ring's next stage. */
  readonly isObserving: boolean;
  /** The configured CIDRs. They admit members whose names nobody knows. */
  readonly cidrs: readonly Cidr[];
  /** The addresses that DNS lists for the ring, without those in their grace period. */
  readonly dns: readonly string[];
  /** Members and instances that are proven to be of other rings' pods, although they have other names (identity/neighbours.ts), by `placeOf`. */
  readonly places?: readonly string[] | undefined;
}

export function placeOf(name: string, address: string | undefined): string {
  return `${address} ${name}`;
}

export interface OtherPods {
  /** Undefined where no pod of another ring is known. */
  readonly scope: PodScope | undefined;
  /** As in PodDirectory. */
  revision(): number;
  /** Whether a pod of another ring has the name. */
  hasName(name: string): boolean;
  /** Whether such a pod has the name and the address, and is certainly foreign there. */
  has(name: string, address: string | undefined): boolean;
  /** Whether it has both, and may be a member of ours all the same: admission rules name the address, or it has shown our label. */
  isExempt(name: string, address: string | undefined): boolean;
  /** Whether the name looks foreign at any address (unconfirmed-pods.ts). */
  looksForeign(name: string): boolean;
}

const never = (): boolean => false;

export const NO_OTHER_PODS: OtherPods = {
  ...{ scope: undefined, revision: () => 0 },
  ...{ hasName: never, has: never, isExempt: never, looksForeign: never },
};

/** When the address last showed the own label; 0: never. */
type OwnLabelMs = (address: string) => number;

/** The result follows the directory's changes. */
export function otherPodsOf(directory: PodDirectory, scope: PodScope, ownLabelMs: OwnLabelMs): OtherPods {
  const { ring, isObserving, cidrs } = scope;
  const { admits: isInCidrs } = createAdmission({ ...NO_ADMISSION_RULES, cidrs, byListing: true });
  const dns = new Set(scope.dns);
  // Our own pods come from the directory too, so that an address which changes hands never looks like ours and theirs in turn.
  const isListed = (address: string): boolean => dns.has(address) || directory.hasAddress(ring, address);
  const hasName = (name: string): boolean => directory.named(name).some((pod) => directory.isOutside(ring, pod));

  /** The addresses of the other rings' pods of that name. */
  const placesOf = (name: string): { readonly address: string; readonly isExempt: boolean }[] => {
    const pods = directory.named(name);
    const ours = pods.filter(({ rings }) => rings.includes(ring));
    // Two releases of one chart have pods of the same names. Our ring may still have the instance of its own pod at an address that the other has by now.
    const doubted = ours.flatMap(({ addresses }) => addresses.map(({ address }) => address));
    return pods
      .filter((pod) => directory.isOutside(ring, pod) && pod.listing !== 'unlisted' && (pod.isSelected || !isObserving))
      .flatMap(({ addresses }) => addresses.filter(({ address }) => !doubted.includes(address)))
      .map(({ address, sinceMs }) => {
        // A label from before the pod had the address was a former owner's.
        const looksOurs = isListed(address) || ownLabelMs(address) > sinceMs;
        // A pod of ours with another name explains why the address is listed and shows our label.
        const isExplained = ours.length === 0 && directory.hasAddress(ring, address);
        return { address, isExempt: isInCidrs(address) || (looksOurs && !isExplained) };
      });
  };
  // Gossip names our own members all the time, and their namesakes are at other addresses.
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

/** Returns a function that gives the other rings' pods, as the same object while the scope has the same parts. */
export function trackOtherPods(directory: PodDirectory, ownLabelMs: OwnLabelMs): (scope: PodScope) => OtherPods {
  let pods = NO_OTHER_PODS;
  let [revision, hasAny] = [0, false];
  return (scope) => {
    if (revision !== directory.revision)
      [revision, hasAny] = [directory.revision, directory.hasPodsOutside(scope.ring)];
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

/**
 * Decides whether a ring's cluster label alone is enough to allow an address that is not on the allowlist. No I/O.
 *
 * Staging and production often have rings with the same name, so by default the label is not enough. There are two
 * exceptions: the ring's name was configured explicitly, or the ring already had outside members when the gateways
 * first saw it. An outside member is a member that is not on the allowlist.
 */
import { mayBeForeignMember } from '../../control/adoption/readiness/ownership.ts';
import { type FenceState, labelledSenders } from '../../control/fence/state.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import type { ReportedRing } from './messages.ts';
import type { RingStatus } from './status/status.ts';

/**
 * A ring's status shows at most this many members that are not on the allowlist. When a user adds some of them to the
 * allowlist, the status shows others in their place.
 */
const OUTSIDE_MEMBERS_MAX = 32;
/**
 * How long fences must observe traffic before they know all senders. It equals two of memberlist's push/pull intervals.
 */
const OBSERVATION_MS = 60_000;

export type AllowlistStatus = Pick<RingStatus, 'needsListing' | 'outsideMembers'>;

/**
 * Returns the member addresses that one node's fences allow only because of the cluster label. The result also keeps
 * each address in `recorded` that is still not on the allowlist. Returns undefined while the addresses are unknown.
 */
export function findOutsideMembers(
  fences: readonly FenceState[],
  recorded: readonly string[] = [],
): string[] | undefined {
  const isNotAllowlisted = (address: string): boolean =>
    fences.every(({ adoption }) => !adoption.own.has(address) && adoption.admission.namedBy(address) === undefined);
  const found = new Set(fences.flatMap(memberAddressesOf).filter(isNotAllowlisted));
  // When a pod stops or moves, the gateway remembers its previous address for a while. Do not report that address as a
  // member that is missing from the allowlist. But if traffic keeps coming from the address, a member that is not on
  // the allowlist may have taken it over. The result is then unknown, unless there are other addresses to report.
  const previousAddresses = (fences[0]?.env.pods?.at(found) ?? []).filter(
    ({ pod, isPrevious }) => isPrevious || pod.listing !== 'placed',
  );
  for (const { address } of previousAddresses) found.delete(address);
  const outside = [...new Set([...recorded.filter(isNotAllowlisted), ...found])];
  if (outside.length > 0) return outside.slice(0, OUTSIDE_MEMBERS_MAX);
  const sending = new Set(
    previousAddresses.length > 0 ? fences.flatMap((fence) => labelledSenders(fence, OBSERVATION_MS)) : [],
  );
  return fences.some(hasObservedEnough) && !previousAddresses.some(({ address }) => sending.has(address))
    ? []
    : undefined;
}

function memberAddressesOf(fence: FenceState): readonly string[] {
  const { evidence, stage, windowMs } = fence.adoption.evidence.situation();
  const isActive = stage !== 'observe';
  const members = evidence.filter(
    (row) => isAliveOrSuspect(row) && !mayBeForeignMember(row) && (row.hasRecentOwnLabel || isActive),
  );
  const joins = fence.inspection.gossip?.indirectJoins.all().filter(({ hasLabel }) => hasLabel || isActive) ?? [];
  // Include recent senders, because a member may be down at the moment, or may send from behind NAT.
  return [...members, ...joins].map(({ address }) => address).concat(labelledSenders(fence, windowMs));
}

/**
 * Whether the fence has observed enough traffic to know the members. At `observe`, one full member table is enough,
 * because the fence does not reject a member that appears later. Such a member only keeps the ring from advancing to
 * the next stage.
 */
function hasObservedEnough({ adoption: { machine, evidence }, context }: FenceState): boolean {
  const { tableMs, watchedSinceMs } = evidence.situation();
  const isObserving = !machine.starting() && machine.stage() === 'observe';
  return (isObserving && tableMs > 0) || context.now() - watchedSinceMs >= OBSERVATION_MS;
}

export interface AllowlistFacts {
  readonly hasExplicitName: boolean;
  readonly before: AllowlistStatus | undefined;
  readonly reports: readonly Pick<ReportedRing, 'needsListing' | 'outsideMembers'>[];
  /** Whether every node responded to the leader's latest request for reports. */
  readonly isComplete: boolean;
  /** The addresses of all pods that were explicitly selected for any ring. */
  readonly selectedAddresses?: ReadonlySet<string> | undefined;
}

export function decideAllowlistStatus({
  hasExplicitName,
  before,
  reports,
  isComplete,
  selectedAddresses,
}: AllowlistFacts): AllowlistStatus {
  if (hasExplicitName) return {};
  // `needsListing` means that a peer must be on the allowlist even if it has the cluster label. Look for it in the
  // fences' reports as well as in the previous status, because the fences still report it after someone has deleted the
  // GossipRing.
  if (before?.needsListing || reports.some(({ needsListing }) => needsListing)) return { needsListing: true };
  const isKnown =
    isComplete && reports.length > 0 && reports.every(({ outsideMembers }) => outsideMembers !== undefined);
  const all = [isKnown ? undefined : before, ...reports].flatMap((one) => one?.outsideMembers ?? []);
  const outside = [...new Set(all)].filter((address) => !selectedAddresses?.has(address)).sort();
  if (outside.length > 0) return { outsideMembers: outside.slice(0, OUTSIDE_MEMBERS_MAX) };
  return isKnown ? { needsListing: true } : {};
}

/**
 * Whether the ring may have members that are not its pods. Fences learn about unlabelled ones only through the safety
 * checks, which a ring at `observe` has not passed.
 */
export function mayHaveOutsideMembers({ stages = [], needsListing, settings }: RingStatus): boolean {
  return stages.includes('observe') || needsListing !== true || settings?.['admit'] !== undefined;
}

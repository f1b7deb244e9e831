/**
 * Decides whether a ring's label admits an address that no rule names. Staging and production often have rings of one name, so it does not, unless people
 * have written that name, or the ring had such members when the gateways first looked. No I/O.
 */
import { isForeigner } from '../../control/adoption/readiness/standing.ts';
import { type FenceState, labelledSenders } from '../../control/fence/state.ts';
import { isLiving } from '../../core/gossip/members.ts';
import type { ReportedRing } from './messages.ts';
import type { RingStatus } from './status.ts';

/** The addresses that a status keeps. Others take their place once a rule names them. */
const KEPT_MAX = 32;
/** How long fences listen before they know who sends to them, ms: two of memberlist's push/pull intervals. */
const LISTEN_MS = 60_000;

export type ListingStatus = Pick<RingStatus, 'needsListing' | 'outsideMembers'>;

/** The addresses that only the label admits at the fences of one node, with those of `kept` that no rule names yet. Undefined while they are not known. */
export function findOutsideMembers(fences: readonly FenceState[], kept: readonly string[] = []): string[] | undefined {
  const isUnnamed = (address: string): boolean =>
    fences.every(({ adoption }) => !adoption.own.has(address) && adoption.admission.namedBy(address) === undefined);
  const found = new Set(fences.flatMap(memberAddressesOf).filter(isUnnamed));
  // A pod that has ended or moved is remembered for a while. If its address goes on sending, it may have gone to an outside member.
  const former = (fences[0]?.env.pods?.at(found) ?? []).filter(
    ({ pod, isPrevious }) => isPrevious || pod.listing !== 'placed',
  );
  for (const { address } of former) found.delete(address);
  const outside = [...new Set([...kept.filter(isUnnamed), ...found])];
  if (outside.length > 0) return outside.slice(0, KEPT_MAX);
  const sending = new Set(former.length > 0 ? fences.flatMap((fence) => labelledSenders(fence, LISTEN_MS)) : []);
  return fences.some(hasListened) && !former.some(({ address }) => sending.has(address)) ? [] : undefined;
}

function memberAddressesOf(fence: FenceState): readonly string[] {
  const { evidence, stage, windowMs } = fence.adoption.evidence.situation();
  const isActive = stage !== 'observe';
  const members = evidence.filter((row) => isLiving(row) && !isForeigner(row) && (row.showsLabel || isActive));
  const joins = fence.inspection.gossip?.indirectJoins.all().filter(({ hasLabel }) => hasLabel || isActive) ?? [];
  // A member may be down just now, or send from behind NAT.
  return [...members, ...joins].map(({ address }) => address).concat(labelledSenders(fence, windowMs));
}

/** At `observe` a member that is found later loses nothing, and stands against the next step. */
function hasListened({ adoption: { machine, evidence }, context }: FenceState): boolean {
  const { tableMs, watchedSinceMs } = evidence.situation();
  const isObserving = !machine.starting() && machine.stage() === 'observe';
  return (isObserving && tableMs > 0) || context.now() - watchedSinceMs >= LISTEN_MS;
}

export interface ListingFacts {
  readonly isWritten: boolean;
  readonly before: ListingStatus | undefined;
  readonly reports: readonly Pick<ReportedRing, 'needsListing' | 'outsideMembers'>[];
  /** Whether every node has answered just now. */
  readonly isComplete: boolean;
  /** As in RingFacts. */
  readonly selectedAddresses?: ReadonlySet<string> | undefined;
}

export function decideListing({
  isWritten,
  before,
  reports,
  isComplete,
  selectedAddresses,
}: ListingFacts): ListingStatus {
  if (isWritten) return {};
  // The fences still know it after somebody has deleted the object.
  if (before?.needsListing || reports.some(({ needsListing }) => needsListing)) return { needsListing: true };
  const isKnown =
    isComplete && reports.length > 0 && reports.every(({ outsideMembers }) => outsideMembers !== undefined);
  const all = [isKnown ? undefined : before, ...reports].flatMap((one) => one?.outsideMembers ?? []);
  const outside = [...new Set(all)].filter((address) => !selectedAddresses?.has(address)).sort();
  if (outside.length > 0) return { outsideMembers: outside.slice(0, KEPT_MAX) };
  return isKnown ? { needsListing: true } : {};
}

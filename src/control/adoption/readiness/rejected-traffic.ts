/**
 * Checks whether the fence would have rejected any of the members' recent traffic at `accept` or higher. Such traffic
 * blocks a change to those stages, but only if REMEDIES lists a fix for the rejection reason. No I/O.
 *
 * The cluster label can make a datagram larger than the MTU. Such a datagram counts as rejected at the stage `label`,
 * until its fragments are known to arrive. A datagram that is fragmented even without the label blocks nothing. The
 * fence cannot predict fragmentation in these cases:
 * - The app has not sent a full-size datagram recently.
 * - A link further along the path has a lower MTU that the kernel has not learned.
 * - The fence runs in listen mode.
 */

import { BoundedTable } from '../../../core/gossip/bounded.ts';
import { isAliveOrSuspect, type MemberView } from '../../../core/gossip/members.ts';
import type { SecondAddress } from '../../../core/gossip/second-addresses.ts';
import type { Admission } from '../../../core/policy/admission.ts';
import {
  type Direction,
  type FrameState,
  type LabelState,
  type PolicySettings,
  verdictAt,
} from '../../../core/policy/decide.ts';
import { type RejectReason, SHIELD_REASONS } from '../../../core/policy/reason.ts';
import type { StreamShieldLimits } from '../../../core/policy/shield.ts';
import { STAGE_INDEX, type Stage } from '../../../core/policy/stage.ts';
import type { DatagramSizes } from '../../../core/protocol/label.ts';
import { MALFORMED_REASONS } from '../../../core/protocol/reason.ts';
import type { Evidence, PeerFacts } from './evidence.ts';
import { isForeignMember } from './ownership.ts';
import { trafficText } from './texts.ts';

/**
 * `label_over_mtu` is not a real rejection: the fence would forward the datagram in fragments, which many networks
 * drop.
 */
type Reason = RejectReason | 'label_over_mtu';

const NO_SHIELD = 'set shield: false';
const FIX_SENDER = 'fix the sender, because no setting allows this traffic';
const raise = (limit: string): string => `raise limits.${limit}, or ${NO_SHIELD}`;

/** The limit behind each of the shield's reasons. Only limits that a reload can change are listed. */
const RELOADABLE_LIMITS: Partial<Record<Reason, keyof StreamShieldLimits>> = {
  shield_bad_length: 'userStateBytes',
  shield_bomb: 'decompressedBytes',
  shield_push_pull_size: 'pushPullNodes',
};

/** Returns the value of the limit that causes `reason`, or 0 if there is none. */
function limitOf(reason: Reason, limits: StreamShieldLimits | undefined): number {
  const name = RELOADABLE_LIMITS[reason];
  return name === undefined || limits === undefined ? 0 : limits[name];
}

/** The fix for each rejection reason. A reason has a fix only if it shows that a later stage would harm a member. */
export const REMEDIES: Readonly<Record<Reason, string | undefined>> = {
  label_over_mtu: "shorten the cluster label, lower the app's packet size, raise the MTU, or force the stage change",
  peer_not_admitted: 'add that address to admit.cidrs',
  peer_foreign: 'make sure that no other cluster uses this address',
  tls_unterminated: 'set app.transport and the certificates under tls, or set tls.unterminated: pass',
  stream_unknown_type: 'check app.transport',
  label_empty: FIX_SENDER,
  label_double: FIX_SENDER,
  dskit_oversize: FIX_SENDER,
  alertmanager_oversize: FIX_SENDER,
  alertmanager_malformed: 'check app.transport',
  shield_bad_length: raise('userStateBytes'),
  shield_bomb: raise('decompressedBytes'),
  shield_push_pull_size: raise('pushPullNodes'),
  shield_memory: raise('announcedBytes and restart the fence'),
  hold_limit: raise('holdBytes and restart the fence'),
  shield_empty_message: NO_SHIELD,
  shield_bad_version: NO_SHIELD,
  shield_empty_plaintext: NO_SHIELD,
  shield_bad_incarnation: NO_SHIELD,
  shield_disguised: NO_SHIELD,
  // The label shows that the frame belongs to another ring. If our own app sends a wrong label, a separate check blocks
  // the stage change.
  label_foreign: undefined,
  // Only `enforce` rejects unlabelled frames. The peer table records those frames, and a separate check already blocks
  // `enforce` because of them.
  label_missing: undefined,
  // The member has left this address, so the rejection does not harm it.
  peer_changed: undefined,
  // An indirect ping asks its receiver to ping a third address. This rejection is about that address, not about the
  // sender. If a member has that address, a separate check blocks the stage change for that member.
  shield_reflection: undefined,
  // The sender disconnected or stalled, as a member does when it is killed. The app would not have received the frame
  // either.
  label_truncated: undefined,
  dskit_truncated: undefined,
  hold_timeout: undefined,
  // These rejections are the same at every stage.
  header_timeout: undefined,
  idle_timeout: undefined,
  streams_limit: undefined,
  peer_streams_limit: undefined,
  not_intercepted: undefined,
  tls_handshake_failed: undefined,
};

/** A frame that the data path rejects or would reject. */
export interface RejectedFrameReport {
  readonly peer: { readonly address: string };
  readonly direction: Direction;
  readonly labelState: LabelState;
  readonly reason: Reason;
  readonly atMs: number;
  /** Set for `label_over_mtu`. */
  readonly sizes?: DatagramSizes | undefined;
}

/** The frames of one peer address that were, or would have been, rejected for one reason. */
export interface RejectedFrames extends Pick<RejectedFrameReport, 'direction' | 'labelState' | 'reason'> {
  readonly address: string;
  readonly count: number;
  readonly lastMs: number;
  /** The size limit that the most recent frame exceeded. It is 0 if the reason has no limit in RELOADABLE_LIMITS. */
  readonly limit: number;
  /** For `label_over_mtu`: the sizes of the largest datagram. */
  readonly sizes?: DatagramSizes;
}

/** The maximum number of `RejectedFrames` entries that are stored. It equals the capacity of the member table. */
export const REJECTED_ROWS_MAX = 10_000;

/**
 * Stores rejections for memory.window, in one row for each peer address, direction and reason. When the table is full,
 * a row about a member is evicted only for another row about a member. A flood of foreign frames therefore cannot
 * displace what is known about members.
 */
export class RejectionMemory {
  readonly #table = new BoundedTable<RejectedFrames>(REJECTED_ROWS_MAX);

  note(
    { peer: { address }, direction, labelState, reason, atMs, sizes }: RejectedFrameReport,
    isMember: boolean,
    limits?: StreamShieldLimits,
  ): void {
    if (REMEDIES[reason] === undefined) return;
    const key = keyOf({ address, direction, reason });
    const before = this.#table.get(key);
    const count = (before?.count ?? 0) + 1;
    const largest =
      sizes && before?.sizes?.mtu === sizes.mtu && before.sizes.bytes > sizes.bytes ? before.sizes : sizes;
    this.#table.put(
      key,
      {
        address,
        direction,
        labelState,
        reason,
        count,
        lastMs: atMs,
        limit: limitOf(reason, limits),
        ...(largest && { sizes: largest }),
      },
      isMember,
    );
  }

  /**
   * Deletes the rows that are older than `sinceMs`, and returns the rest. If a row's peer has turned out to be a
   * member, this method also protects the row from eviction.
   */
  since(sinceMs: number, isMember: (address: string) => boolean): RejectedFrames[] {
    this.#table.prune(({ lastMs }) => lastMs < sinceMs);
    const rows = this.#table.values();
    for (const row of rows) if (isMember(row.address)) this.#table.put(keyOf(row), row, true);
    return rows;
  }
}

function keyOf({ address, direction, reason }: Pick<RejectedFrames, 'address' | 'direction' | 'reason'>): string {
  return `${address} ${direction} ${reason}`;
}

/** Rejected frames, and the member that they belong to. */
export interface RejectedTraffic {
  /** `name` is undefined if no frame contained one. `address` is then the source address of the frames. */
  readonly member: Pick<Evidence, 'name' | 'address'> &
    Partial<Pick<Evidence, 'probe'>> & { readonly port: number | undefined };
  readonly frames: RejectedFrames;
}

export interface TrafficSources {
  readonly nowMs: number;
  readonly windowMs: number;
  readonly rejected: readonly RejectedFrames[];
  readonly evidence: readonly Evidence[];
  /** All members that the fence knows from gossip, including dead ones. */
  readonly members: readonly Pick<MemberView, 'name' | 'address' | 'addressSinceMs'>[];
  readonly records: readonly Pick<PeerFacts, 'address' | 'lastOwnMs'>[];
  readonly admission: Admission;
  readonly policy: PolicySettings;
  secondAddress(address: string): SecondAddress | undefined;
}

/**
 * When a member joins, its first frames reach the fence before the member appears in gossip. Frames that arrived up to
 * this long before it appeared are still attributed to the member. This is the longest expected delay, and equals
 * memberlist's TCPTimeout.
 */
const JOIN_MS = 10_000;

/**
 * How long a `peer_foreign` rejection blocks a stage change. Such a rejection means that another ring uses a member's
 * address. It recurs with every push/pull until the other ring stops using the address.
 */
export const SHARED_ADDRESS_MS = 60_000;

/** The usual cause of `peer_foreign` is a recycled address, which needs no fix. */
const RECYCLED_ADDRESS_TEXT = `a sender with a different cluster label used the address. This problem clears once that sender has not used the address for ${SHARED_ADDRESS_MS / 1_000} s. If the problem keeps recurring,`;

export function rejectedTraffic(sources: TrafficSources): RejectedTraffic[] {
  if (sources.rejected.length === 0) return [];
  const ownerOf = createOwnerLookup(sources);
  const ownMs = new Map(sources.records.map(({ address, lastOwnMs }) => [address, lastOwnMs]));
  return sources.rejected.flatMap((frames) => {
    const member = isRejectedAgain(frames, ownMs.get(frames.address) ?? 0, sources) ? ownerOf(frames) : undefined;
    return member === undefined ? [] : [{ member, frames }];
  });
}

/**
 * Whether the current rules would still reject the frames. Once a configuration reload has fixed the setting, the
 * frames must stop blocking the stage change. `ownMs` is when the peer's address last sent our cluster label.
 */
function isRejectedAgain(frames: RejectedFrames, ownMs: number, { admission, policy, nowMs }: TrafficSources): boolean {
  const { address, direction, labelState, reason, lastMs } = frames;
  if (reason === 'label_over_mtu') return STAGE_INDEX[policy.stage] < STAGE_INDEX.label;
  const labelsNow = ownMs > lastMs;
  const state: FrameState =
    MALFORMED_REASONS.find((malformed) => malformed === reason) ??
    (labelState === 'opaque' ? 'opaque' : labelState === 'own' || labelsNow ? 'own' : 'none');
  // The shield sees only frames that have passed the label and peer checks. So for a frame that the shield rejected,
  // those checks need not be repeated. The same applies to `hold_limit`, which limits the streams that are buffered for
  // the shield.
  if (reason === 'hold_limit' || SHIELD_REASONS.some((one) => one === reason)) {
    // The frames would still be rejected if the shield is on and the limit that they exceeded has not been raised.
    // Assume that any increase is enough. If the new limit is still too low, the next push/pull records a new
    // rejection.
    return policy.shield && limitOf(reason, policy.shieldLimits) <= frames.limit;
  }
  // The app dialled this address, and the gateway has since learned that it belongs to one of the ring's Services.
  // Connections to those Services are not rejected.
  if (direction === 'outbound' && admission.services.some((service) => service.address === address)) return false;
  const view = {
    admitted: admission.admits(address),
    proven: labelsNow,
    foreign: reason === 'peer_foreign' && nowMs - lastMs <= SHARED_ADDRESS_MS && !admission.shared(address),
  };
  const again = verdictAt('accept', { direction, state }, view, policy);
  return again.verdict === 'reject' && again.reason === reason;
}

/**
 * Returns a function that attributes rejected frames to an alive member of our ring. A member can send from an address
 * that it does not advertise. So the function first checks whether frames from the address identified their sender by
 * name. If not, it looks for the member that advertises the address.
 */
function createOwnerLookup(sources: TrafficSources): (frames: RejectedFrames) => RejectedTraffic['member'] | undefined {
  const { evidence, members, nowMs, windowMs } = sources;
  const ours = evidence.filter(
    (row) => !isForeignMember(row) && (isAliveOrSuspect(row) || (row.listed && row.state === undefined)),
  );
  const byName = new Map(ours.map((row) => [row.name, row]));
  const byAddress = new Map(ours.map((row) => [row.address, row]));
  const sinceMs = new Map(members.map(({ name, addressSinceMs }) => [name as string | undefined, addressSinceMs]));
  const advertised = new Set(members.map(({ address }) => address));
  const isMerged = evidence.some(isForeignMember);
  return ({ address, reason, lastMs }) => {
    const shown = sources.secondAddress(address);
    const second = shown !== undefined && nowMs - shown.atMs <= windowMs ? shown : undefined;
    const named = second?.member === undefined ? undefined : byName.get(second.member.name);
    if (named !== undefined && named.address === second?.member?.address) return named;
    const resident = byAddress.get(address);
    if (resident !== undefined) {
      // Skip `peer_not_admitted`. If a member is not on the allowlist, readiness.ts already blocks the stage change.
      const isOwn = reason !== 'peer_not_admitted' && lastMs >= (sinceMs.get(resident.name) ?? 0) - JOIN_MS;
      return isOwn ? resident : undefined;
    }
    // This address sent a member list that does not identify its sender. While the ring is merged with another, a
    // foreign member could have sent that list. So the sender counts as one of our members only if the ring is not
    // merged.
    const isUnnamed = second !== undefined && second.member === undefined && !advertised.has(address) && !isMerged;
    return isUnnamed ? { name: undefined, address, port: undefined } : undefined;
  };
}

/**
 * To test whether IP fragments reach a member, the fence pads a ping until it needs fragmenting. Returns the size of
 * that ping for each member's address. The size is the largest datagram that fits the MTU, plus the cluster label.
 */
export function paddedPingBytes(rejected: readonly RejectedTraffic[]): ReadonlyMap<string, number> {
  return new Map(
    rejected.flatMap(({ member, frames: { sizes } }) =>
      sizes === undefined ? [] : [[member.address, sizes.roomBytes + sizes.labelBytes] as const],
    ),
  );
}

/**
 * Whether the traffic would be lost at stage `to`. If the cluster label would cause fragmentation, the result is
 * `unknown` until the fence has tested the member with a ping that is large enough to be fragmented.
 */
export function lossAt(to: Stage, { member, frames }: RejectedTraffic): 'lost' | 'unknown' | 'none' {
  if (frames.reason !== 'label_over_mtu') return 'lost';
  if (STAGE_INDEX[to] < STAGE_INDEX.label) return 'none';
  const { answeredMs = 0, silentSinceMs = 0 } = member.probe?.padded ?? {};
  return silentSinceMs > 0 ? 'lost' : answeredMs > 0 ? 'none' : 'unknown';
}

/**
 * Describes what would be rejected and how to fix it, in one line without the member's name. `ago` is the formatted age
 * of the last such frame.
 */
export function rejectedText(traffic: RejectedTraffic, ago: string): string {
  const { member, frames } = traffic;
  const { address, direction, reason, count, sizes } = frames;
  if (sizes !== undefined) {
    const { bytes, labelBytes, mtu, roomBytes } = sizes;
    const over = `the ${labelBytes}-byte cluster label would fragment ${bytes}-byte UDP packets sent to this member, because MTU ${mtu} allows only ${roomBytes} bytes`;
    const fate =
      lossAt('label', traffic) === 'lost'
        ? 'Fragments do not reach this member:'
        : 'No ping has confirmed yet that fragments reach this member. If they do not,';
    return `${over} (last seen ${ago} ago). ${fate} ${REMEDIES[reason]}`;
  }
  const what = `${trafficText(count)} ${direction === 'inbound' ? 'from' : 'to'}`;
  const whose = member.address !== address ? `its other address ${address}` : 'it';
  const premise =
    member.address === address && member.port === undefined
      ? "the sender at this address counts as a member, because it sends this ring's member list. "
      : '';
  const advice = reason === 'peer_foreign' ? `${RECYCLED_ADDRESS_TEXT} ${REMEDIES[reason]}` : REMEDIES[reason];
  return `${premise}${what} ${whose} would be rejected (${reason}, last seen ${ago} ago): ${advice}`;
}

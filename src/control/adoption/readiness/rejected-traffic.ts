/**
 * The members' traffic that the stages from `accept` on would have rejected lately. It stands against those stages, whatever the reason. A datagram
 * that the label would push over the MTU counts as rejected by `label`, until its fragments are known to arrive. Pure.
 *
 * RejectionMemory keeps what the data path reports. `rejectedTraffic` picks what was a member's and would be rejected again by the present rules.
 */

import { BoundedTable } from '../../../core/gossip/bounded.ts';
import { isLiving, type MemberView } from '../../../core/gossip/members.ts';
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
import type { Evidence, PeerShown } from './evidence.ts';
import { isForeigner } from './standing.ts';
import { trafficText } from './texts.ts';

/** `label_over_mtu`: the fence would pass the datagram, in fragments, which many networks drop. */
type Reason = RejectReason | 'label_over_mtu';

const NO_SHIELD = 'set shield: false';
const FIX_SENDER = 'fix the sender, because no setting allows this traffic';
const raise = (limit: string): string => `raise limits.${limit}, or ${NO_SHIELD}`;

/** The limits behind the shield's reasons, as far as a reload can change them. */
const LIVE_LIMITS: Partial<Record<Reason, keyof StreamShieldLimits>> = {
  shield_bad_length: 'userStateBytes',
  shield_bomb: 'decompressedBytes',
  shield_push_pull_size: 'pushPullNodes',
};

/** The value of that limit; 0 where the reason has none. */
function limitOf(reason: Reason, limits: StreamShieldLimits | undefined): number {
  const name = LIVE_LIMITS[reason];
  return name === undefined || limits === undefined ? 0 : limits[name];
}

/** The remedy for each reason. Undefined where a rejection says nothing about what a later stage does to a member. */
export const REMEDIES: Readonly<Record<Reason, string | undefined>> = {
  label_over_mtu: "shorten the cluster label, lower the app's packet size, raise the MTU, or force the stage change",
  peer_not_admitted: 'add that address to admit.cidrs',
  peer_foreign: 'stop the other cluster from sending from the same address',
  tls_unterminated: 'set app.transport and the certificates under tls, or tls.unterminated: pass',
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
  // The label says that the frame is another cluster's. A wrong label of our own app has an objection of its own.
  label_foreign: undefined,
  // The memory of peers counts unlabelled frames against enforce, and no stage comes after it.
  label_missing: undefined,
  // The member is no longer at the address.
  peer_changed: undefined,
  // This is about the third address that the ping names. If a member lives there, it has an objection of its own.
  shield_reflection: undefined,
  // The sender broke off or stalled, as a member does when it is killed. The app would not get the frame either.
  label_truncated: undefined,
  dskit_truncated: undefined,
  hold_timeout: undefined,
  // These are the same at every stage.
  header_timeout: undefined,
  idle_timeout: undefined,
  streams_limit: undefined,
  peer_streams_limit: undefined,
  not_intercepted: undefined,
  tls_handshake_failed: undefined,
};

/** What is read of the data path's report of one frame. */
export interface NotedFrame {
  readonly peer: { readonly address: string };
  readonly direction: Direction;
  readonly labelState: LabelState;
  readonly reason: Reason;
  readonly atMs: number;
  /** Given with `label_over_mtu`. */
  readonly sizes?: DatagramSizes | undefined;
}

/** The frames of one peer address that were, or would have been, rejected for one reason. Times in ms. */
export interface RejectedFrames extends Pick<NotedFrame, 'direction' | 'labelState' | 'reason'> {
  readonly address: string;
  readonly count: number;
  readonly lastMs: number;
  /** The limit that the last of them exceeded (`limitOf`). */
  readonly limit: number;
  /** Of the largest of them, with `label_over_mtu`. */
  readonly sizes?: DatagramSizes;
}

/** The most rows that are remembered: as many as the member table can hold. */
export const REJECTED_ROWS_MAX = 10_000;

/** Remembers rejections for one window. A row about a member is evicted only by another such row, so that a flood of foreign frames displaces none. */
export class RejectionMemory {
  readonly #table = new BoundedTable<RejectedFrames>(REJECTED_ROWS_MAX);

  note(
    { peer: { address }, direction, labelState, reason, atMs, sizes }: NotedFrame,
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

  /** Forgets what is older than `sinceMs` and returns the rest. Protects the rows of peers that have turned out to be members. */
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

/** Rejected frames, and the member whose traffic they are. */
export interface RejectedTraffic {
  /** Without a name where no frame gave one; then the address is the one that the frames came from. */
  readonly member: Pick<Evidence, 'name' | 'address'> &
    Partial<Pick<Evidence, 'probe'>> & { readonly port: number | undefined };
  readonly frames: RejectedFrames;
}

export interface TrafficSources {
  readonly nowMs: number;
  readonly windowMs: number;
  readonly rejected: readonly RejectedFrames[];
  readonly evidence: readonly Evidence[];
  /** Everybody that gossip names, also the dead. */
  readonly members: readonly Pick<MemberView, 'name' | 'address' | 'addressSinceMs'>[];
  readonly records: readonly Pick<PeerShown, 'address' | 'lastOwnMs'>[];
  readonly admission: Admission;
  readonly policy: PolicySettings;
  secondAddress(address: string): SecondAddress | undefined;
}

/** A member's join is judged before gossip names the member, by at most this long, ms: memberlist's TCPTimeout. */
const JOIN_MS = 10_000;

/** How long a `peer_foreign` counts, ms. It ends by itself once the other cluster has left the address; else it recurs with every push/pull. */
export const SHARED_ADDRESS_MS = 60_000;

/** The usual cause of `peer_foreign` is a recycled address, which needs no remedy. */
const RECYCLED_ADDRESS_TEXT = `another cluster used the address. This clears ${SHARED_ADDRESS_MS / 1_000} s after the last occurrence; if it keeps recurring,`;

export function rejectedTraffic(sources: TrafficSources): RejectedTraffic[] {
  if (sources.rejected.length === 0) return [];
  const ownerOf = createOwnerLookup(sources);
  const ownMs = new Map(sources.records.map(({ address, lastOwnMs }) => [address, lastOwnMs]));
  return sources.rejected.flatMap((frames) => {
    const member = isRejectedAgain(frames, ownMs.get(frames.address) ?? 0, sources) ? ownerOf(frames) : undefined;
    return member === undefined ? [] : [{ member, frames }];
  });
}

/** Judges the frames again by the present rules, so that a reload which mends the setting ends the objection. `ownMs`: when their address last showed the own label. */
function isRejectedAgain(frames: RejectedFrames, ownMs: number, { admission, policy, nowMs }: TrafficSources): boolean {
  const { address, direction, labelState, reason, lastMs } = frames;
  if (reason === 'label_over_mtu') return STAGE_INDEX[policy.stage] < STAGE_INDEX.label;
  const labelsNow = ownMs > lastMs;
  const state: FrameState =
    MALFORMED_REASONS.find((malformed) => malformed === reason) ??
    (labelState === 'opaque' ? 'opaque' : labelState === 'own' || labelsNow ? 'own' : 'none');
  // The shield rejects only what the label and the peer let pass, and it is the shield that holds a stream.
  if (reason === 'hold_limit' || SHIELD_REASONS.some((one) => one === reason)) {
    // If a raised limit is still too low, the next push/pull shows that.
    return policy.shield && limitOf(reason, policy.shieldLimits) <= frames.limit;
  }
  // The gateway has learned since that the app dialled a Service of the ring.
  if (direction === 'outbound' && admission.services.some((service) => service.address === address)) return false;
  const view = {
    admitted: admission.admits(address),
    proven: labelsNow,
    foreign: reason === 'peer_foreign' && nowMs - lastMs <= SHARED_ADDRESS_MS && !admission.shared(address),
  };
  const again = verdictAt('accept', { direction, state }, view, policy);
  return again.verdict === 'reject' && again.reason === reason;
}

/** Returns a function that finds the living member of ours that sent some frames: by the name that frames from that address gave, or else by the address. */
function createOwnerLookup(sources: TrafficSources): (frames: RejectedFrames) => RejectedTraffic['member'] | undefined {
  const { evidence, members, nowMs, windowMs } = sources;
  const ours = evidence.filter(
    (row) => !isForeigner(row) && (isLiving(row) || (row.listed && row.state === undefined)),
  );
  const byName = new Map(ours.map((row) => [row.name, row]));
  const byAddress = new Map(ours.map((row) => [row.address, row]));
  const sinceMs = new Map(members.map(({ name, addressSinceMs }) => [name as string | undefined, addressSinceMs]));
  const advertised = new Set(members.map(({ address }) => address));
  const isMerged = evidence.some(isForeigner);
  return ({ address, reason, lastMs }) => {
    const shown = sources.secondAddress(address);
    const second = shown !== undefined && nowMs - shown.atMs <= windowMs ? shown : undefined;
    const named = second?.member === undefined ? undefined : byName.get(second.member.name);
    if (named !== undefined && named.address === second?.member?.address) return named;
    const resident = byAddress.get(address);
    if (resident !== undefined) {
      // Readiness objects to a member outside of the admission rules before any of its frames is rejected.
      const isOwn = reason !== 'peer_not_admitted' && lastMs >= (sinceMs.get(resident.name) ?? 0) - JOIN_MS;
      return isOwn ? resident : undefined;
    }
    // In a merged ring, a table without a writer's name may as well be a foreigner's.
    const isUnnamed = second !== undefined && second.member === undefined && !advertised.has(address) && !isMerged;
    return isUnnamed ? { name: undefined, address, port: undefined } : undefined;
  };
}

/** The size of the ping that shows whether fragments arrive, by the member's address: the largest that the label can make of a datagram that fits. */
export function paddedPingBytes(rejected: readonly RejectedTraffic[]): ReadonlyMap<string, number> {
  return new Map(
    rejected.flatMap(({ member, frames: { sizes } }) =>
      sizes === undefined ? [] : [[member.address, sizes.roomBytes + sizes.labelBytes] as const],
    ),
  );
}

/** Whether the traffic would be lost at the stage `to`. For fragments that is `unknown` until a padded ping has shown it. */
export function lossAt(to: Stage, { member, frames }: RejectedTraffic): 'lost' | 'unknown' | 'none' {
  if (frames.reason !== 'label_over_mtu') return 'lost';
  if (STAGE_INDEX[to] < STAGE_INDEX.label) return 'none';
  const { answeredMs = 0, silentSinceMs = 0 } = member.probe?.padded ?? {};
  return silentSinceMs > 0 ? 'lost' : answeredMs > 0 ? 'none' : 'unknown';
}

/** One line without the member's name: what would be rejected, and the remedy. `ago` is the age of the last such frame, as text. */
export function rejectedText(traffic: RejectedTraffic, ago: string): string {
  const { member, frames } = traffic;
  const { address, direction, reason, count, sizes } = frames;
  if (sizes !== undefined) {
    const { bytes, labelBytes, mtu, roomBytes } = sizes;
    const over = `the ${labelBytes}-byte cluster label would fragment ${bytes}-byte UDP packets sent to it, because MTU ${mtu} allows only ${roomBytes} bytes`;
    const fate =
      lossAt('label', traffic) === 'lost'
        ? 'Fragments do not reach it:'
        : 'No ping has confirmed yet that fragments reach it. If they do not,';
    return `${over} (last seen ${ago} ago). ${fate} ${REMEDIES[reason]}`;
  }
  const what = `${trafficText(count)} ${direction === 'inbound' ? 'from' : 'to'}`;
  const whose =
    member.address !== address
      ? `its other address ${address}`
      : member.port === undefined
        ? "this address, which sends this ring's member list,"
        : 'it';
  const advice = reason === 'peer_foreign' ? `${RECYCLED_ADDRESS_TEXT} ${REMEDIES[reason]}` : REMEDIES[reason];
  return `${what} ${whose} would be rejected (${reason}, last seen ${ago} ago): ${advice}`;
}

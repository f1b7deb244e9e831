/**
 * Collects the facts about the other members as plain values. The sources are gossip, DNS, this fence's traffic records
 * for each peer, pings that carry the cluster label, and other fences. No I/O.
 */

import {
  type GossipSigns,
  hasVanished,
  isAliveOrSuspect,
  type MemberState,
  type MemberView,
} from '../../../core/gossip/members.ts';
import type { PeerRecord } from '../../../core/gossip/peers.ts';
import { type Admission, isLabelProofAt } from '../../../core/policy/admission.ts';
import type { Stage } from '../../../core/policy/stage.ts';
import { isBelow } from '../../../core/policy/stage.ts';

/** A member's responses to labelled pings over one protocol, UDP or TCP. A time of 0 means never. */
export interface ProbeLeg {
  readonly askedMs: number;
  readonly answeredMs: number;
  /**
   * Whether the last response carried our cluster label (`own`) or no label (`none`). Undefined if the fence cannot
   * tell. It can tell only for a UDP response that arrives directly at the fence's own socket.
   */
  readonly answer: 'own' | 'none' | undefined;
  /** When the first of the currently unanswered pings was sent, or 0 while the member responds. */
  readonly silentSinceMs: number;
  /** Set if the last ping could not even connect, which says nothing about the cluster label. */
  readonly isUnreachable?: true;
}

export interface ProbeReport {
  /** Undefined if the transport does not use UDP (dskit, TLS). */
  readonly packet: ProbeLeg | undefined;
  readonly stream: ProbeLeg;
  /**
   * The result for a ping that is padded beyond the MTU. The fence sends such a ping only if adding the cluster label
   * would push the app's datagrams over the MTU.
   */
  readonly padded?: ProbeLeg;
}

/** All reasons why a query to the admin API at a member's address can fail to identify the member's fence. */
export const FENCE_PROBLEMS = [
  'timeout',
  'unreachable',
  'too_large',
  'redirected',
  'http_error',
  'not_json',
  'not_a_fence',
  'other_cluster',
  'other_member',
  'member_unknown',
] as const;
export type FenceProblem = (typeof FENCE_PROBLEMS)[number];

/** A fence of this ring whose gossip port is unused: its app has never opened that port (idle.ts). */
export interface UnusedFence {
  readonly stage: Stage;
  readonly starting: boolean;
}

/** What we learned about a member's fence by querying the admin API at the member's address. */
export type FenceReport =
  /** The fence reports our cluster label, and its app is the member that gossip lists at the address. */
  | {
      readonly outcome: 'fence';
      readonly atMs: number;
      readonly stage: Stage;
      readonly starting: boolean;
      /**
       * Set if the local fence has changed stage since it received this response. The member's fence may have changed
       * stage too, so `stage` is no longer shown as its current stage.
       */
      readonly isOutdated?: true;
      /** The destination ports that the member's fence intercepts, if it reports them. */
      readonly ports?: readonly number[];
      /** Set if the fence reports that its app's outbound gossip bypasses it. */
      readonly isBypassed?: true;
      /** Set if a gateway of the local installation runs the fence. */
      readonly isOwnGateway?: true;
    }
  /** The connection was refused. */
  | { readonly outcome: 'none'; readonly atMs: number }
  | {
      readonly outcome: 'unknown';
      readonly atMs: number;
      readonly problem: FenceProblem;
      /** The ring name that the fence of another cluster reports. Not escaped. */
      readonly otherRing?: string | undefined;
      /**
       * The member name that the responding fence reports for its app. Set if that fence has our cluster label, but
       * gossip does not list this name at the address. Gossip may list another member there, or none.
       */
      readonly member?: string;
      /**
       * The address and port that `member` advertises. Omitted in the usual case, in which the member advertises the
       * address that DNS or the API server lists for it.
       */
      readonly advertises?: string;
      /** Set if the responding fence's app is not a member, because the app does not use that gossip port. */
      readonly unused?: UnusedFence;
      /** The ports that the unused fence intercepts, if it reports them. */
      readonly ports?: readonly number[];
      readonly isBypassed?: true;
    };

/** Returns the stage of a member's fence for use in reports. Undefined if it is unknown or outdated. */
export function currentStageOf(fence: FenceReport | undefined): Stage | undefined {
  return fence?.outcome === 'fence' && !fence.isOutdated ? fence.stage : undefined;
}

/** Returns the stage that a member's fence last reported. Undefined if there is no such fence, or if it is starting. */
export function startedStageOf(fence: FenceReport | undefined): Stage | undefined {
  return fence?.outcome === 'fence' && !fence.starting ? fence.stage : undefined;
}

/** Whether a member's fence last reported `stage` or a higher one. */
export function hasReached(fence: FenceReport | undefined, stage: Stage): boolean {
  const reported = startedStageOf(fence);
  return reported !== undefined && !isBelow(reported, stage);
}

/** Whether our own fence has changed stage since the member's fence last responded. */
export function hasOutdatedFence({ fence }: Pick<Evidence, 'fence'>): boolean {
  return fence?.outcome === 'fence' && fence.isOutdated === true;
}

/**
 * The facts about one peer. A peer is one of three things: another member, an address that DNS lists but that has no
 * member, or any other allowed address that sent unlabelled frames. A time of 0 means never.
 */
export interface Evidence extends GossipSigns {
  /** Undefined if gossip lists no member at the address. */
  readonly name: string | undefined;
  readonly address: string;
  /** The member's gossip port. If gossip lists no member at the address, this is `listedPort`, or else our own port. */
  readonly port: number;
  /** The gossip port that an SRV record or a pod gives for the address. */
  readonly listedPort?: number | undefined;
  /** The member's state in gossip. Undefined if gossip lists no member at the address. */
  readonly state: MemberState | undefined;
  readonly lastMentionedMs: number;
  readonly changedMs?: number;
  readonly listed: boolean;
  readonly admitted: boolean;
  /**
   * Whether the address is on the allowlist only until a grace period ends. That happens when DNS no longer lists the
   * address, or when DNS has not responded since the configuration was reloaded.
   */
  readonly leaving: boolean;
  /**
   * Whether traffic from the address might come from someone other than this peer. That is the case if several members
   * share the address, or if the address sent two different cluster labels. Such traffic proves nothing about this
   * peer.
   */
  readonly ambiguous: boolean;
  /** Set if quarantine removes this member from gossip at `accept` or higher (quarantined.ts). */
  readonly quarantined?: true;
  /**
   * When the peer last sent our label in a way that a single forged datagram cannot imitate: on a connection, or in
   * response to a ping.
   */
  readonly ownMs: number;
  /** Whether the peer sent our cluster label recently: `ownMs` is no older than the `memory.window` setting. */
  readonly hasRecentOwnLabel: boolean;
  /** The unlabelled frames that came from the peer's address within `memory.window`, including any forged ones. */
  readonly unlabelled: { readonly count: number; readonly sinceMs: number; readonly lastMs: number } | undefined;
  readonly probe: ProbeReport | undefined;
  readonly fence: FenceReport | undefined;
  /**
   * Whether the peer's encrypted gossip shows that the peer has a fence. An app that adds the cluster label itself also
   * uses the label as associated data for encryption. If a labelled frame has no associated data, a fence added the
   * label.
   */
  readonly fenced: boolean;
}

/** How long a member may keep sending after announcing that it is leaving (serf config.go, LeavePropagateDelay). */
const LEAVING_MS = 5_000;

export type PeerFacts = Pick<PeerRecord, 'address' | 'port' | 'ambiguous' | 'lastOwnMs'> & {
  readonly unlabelled?: Evidence['unlabelled'];
};

export interface EvidenceSources {
  readonly nowMs: number;
  /** The age at which evidence expires. */
  readonly windowMs: number;
  /** When a full member table was last read, or 0 if never. */
  readonly tableMs: number;
  readonly members: readonly MemberView[];
  /** The addresses that DNS lists for the ring, as strings from `formatAddress`. */
  readonly listed: readonly string[];
  /**
   * The addresses in `listed` that do not need to have a member. Such an address is treated as listed only while gossip
   * reports an alive or suspect member there.
   */
  readonly optional?: ReadonlySet<string> | undefined;
  /** The unused second addresses in `listed` (spare-addresses.ts). */
  readonly spare: ReadonlySet<string>;
  readonly records: readonly PeerFacts[];
  readonly admission: Admission;
  /** Whether another ring may use the same cluster label. */
  readonly isLabelShared?: boolean | undefined;
  /** Returns the gossip port that an SRV record or a pod gives for the address. */
  listedPortAt?(address: string): number | undefined;
  /** Whether the address is allowed only temporarily. */
  isLeaving(address: string): boolean;
  /** Our own app's addresses, in the format of formatAddress, and its gossip port. */
  readonly local: { has(address: string): boolean; readonly port: number };
  probe(target: QueriedMember): ProbeReport | undefined;
  fence(target: QueriedMember): FenceReport | undefined;
}

/** The member that a ping or a query is addressed to. `name` is undefined if gossip has not provided one. */
export interface QueriedMember {
  readonly name: string | undefined;
  readonly address: string;
  readonly port: number;
}

/**
 * Returns one Evidence for each of these peers:
 * - Each other member that gossip mentioned within `windowMs`, unless the member is permanently gone. If the last full
 *   member table is older than `windowMs`, the period extends back to that table.
 * - Each remaining address that DNS lists.
 * - Each remaining allowed address that sent unlabelled frames within `windowMs`.
 */
export function gatherEvidence(sources: EvidenceSources): Evidence[] {
  const { nowMs, windowMs, tableMs, members, local, records } = sources;
  const others = members.filter(({ app, address, port }) => !app && !(port === local.port && local.has(address)));
  const inUse = new Set(others.filter(isAliveOrSuspect).map(({ address }) => address));
  const isExpected = (address: string) => !sources.optional?.has(address) || inUse.has(address);
  const listed = new Set(sources.listed.filter((address) => !local.has(address) && isExpected(address)));
  // A member is normally left out if gossip has not mentioned it within `windowMs`. But the next full member table can
  // take longer than that to arrive: an isolated app may need a minute to complete its first push/pull. So keep the
  // members of the last full table until the next one arrives.
  const sinceMs = tableMs > 0 ? Math.min(nowMs - windowMs, tableMs) : nowMs - windowMs;
  const recent = others.filter((member) => member.lastSeenMs >= sinceMs && !isPermanentlyGone(member, listed, sources));
  const staying = recent.filter(({ state }) => state !== 'left');
  const taken = new Set(staying.map(({ address }) => address));
  // A member that has left is still included while DNS lists its address, unless another member has that address now.
  const named = recent.filter(({ state, address }) => state !== 'left' || (listed.has(address) && !taken.has(address)));
  const known = new Map(records.filter(({ port }) => port === 0).map((record) => [record.address, record]));
  const shared = sharedAddresses(named);
  const row = (target: QueriedMember, member: MemberView | undefined) =>
    evidenceOf(sources, target, member, known.get(target.address), {
      listed: listed.has(target.address),
      ambiguous: shared.has(target.address),
    });
  const rows = named.map((member) => row(member, member));
  const seen = new Set(named.map(({ address }) => address));
  const nameless = (address: string) =>
    row({ name: undefined, address, port: sources.listedPortAt?.(address) ?? local.port }, undefined);
  for (const address of listed) if (!seen.has(address) && !sources.spare.has(address)) rows.push(nameless(address));
  const gone = goneAddresses(others);
  for (const { address, unlabelled } of known.values()) {
    if (unlabelled === undefined || seen.has(address) || listed.has(address) || local.has(address)) continue;
    const over = nowMs - unlabelled.lastMs > windowMs || unlabelled.lastMs <= (gone.get(address) ?? 0) + LEAVING_MS;
    if (!over && sources.admission.admits(address)) rows.push(nameless(address));
  }
  return rows;
}

/**
 * Whether a member died and its address no longer belongs to the ring, as after a reboot. No stage change can cut such
 * a member off.
 */
function isPermanentlyGone(
  member: MemberView,
  listed: ReadonlySet<string>,
  { admission, tableMs }: EvidenceSources,
): boolean {
  const { address, state, foreignLabel } = member;
  if (foreignLabel !== undefined || listed.has(address) || admission.admits(address)) return false;
  return state === 'dead' || hasVanished(member, tableMs);
}

/** Whether gossip or DNS lists the peer. The other rows are addresses that only sent unlabelled frames. */
export function isMember({ state, listed }: Evidence): boolean {
  return state !== undefined || listed;
}

function evidenceOf(
  sources: EvidenceSources,
  target: QueriedMember,
  member: MemberView | undefined,
  record: PeerFacts | undefined,
  at: { readonly listed: boolean; readonly ambiguous: boolean },
): Evidence {
  const { address, port } = target;
  const { nowMs, windowMs, admission } = sources;
  const ambiguous = at.ambiguous || record?.ambiguous === true || admission.shared(address);
  const probe = sources.probe(target);
  const unlabelled = record?.unlabelled;
  const admitted = admission.admits(address);
  // If several members share an address, the fence cannot tell which of them sent a frame. A ping response still
  // identifies the member, because it comes from the exact port that was pinged.
  const labelMs = Math.max(ambiguous ? 0 : ownFrameMs(member, record), ownAnswerMs(probe));
  // Even a label that proves no membership shows that an allowed member is ready for the next stage.
  const ownMs = admitted || isLabelProofAt(sources, admission, address) ? labelMs : 0;
  const listedPort = sources.listedPortAt?.(address);
  return {
    name: member?.name,
    address,
    port,
    state: member?.state,
    lastMentionedMs: member?.lastSeenMs ?? 0,
    changedMs: Math.max(member?.stateSinceMs ?? 0, member?.addressSinceMs ?? 0),
    listed: at.listed,
    admitted,
    leaving: admitted && sources.isLeaving(address),
    ambiguous,
    foreignLabel: member?.foreignLabel,
    mayBeOwnPod: member?.mayBeOwnPod,
    isOtherPod: member?.isOtherPod,
    isFormer: member?.isFormer,
    outside: member?.outside,
    isMisnamed: member?.isMisnamed,
    ownMs,
    hasRecentOwnLabel: ownMs > 0 && nowMs - ownMs <= windowMs,
    unlabelled:
      unlabelled === undefined || unlabelled.count === 0 || nowMs - unlabelled.lastMs > windowMs
        ? undefined
        : unlabelled,
    probe,
    fence: sources.fence({ name: member?.name, address, port }),
    fenced: member?.fenced === true,
    // V8 defines the properties that follow a spread one by one, which is slow.
    ...(listedPort !== undefined && { listedPort }),
  };
}

/** When the address last sent our cluster label, or 0 if that was before this member got the address. */
function ownFrameMs(member: MemberView | undefined, record: PeerFacts | undefined): number {
  const lastMs = record?.lastOwnMs ?? 0;
  return lastMs >= (member?.addressSinceMs ?? 0) ? lastMs : 0;
}

function ownAnswerMs(probe: ProbeReport | undefined): number {
  return probe?.packet?.answer === 'own' ? probe.packet.answeredMs : 0;
}

/** Returns the addresses that have several members on different ports. */
function sharedAddresses(members: readonly MemberView[]): Set<string> {
  const ports = new Map<string, number>();
  const shared = new Set<string>();
  for (const { address, port } of members) if (ports.getOrInsert(address, port) !== port) shared.add(address);
  return shared;
}

/**
 * Returns, for each address, when its last member left. Unlabelled frames from before that time do not make the address
 * count as a peer. A foreign member's address maps to Infinity, so that all of its unlabelled frames are ignored in
 * this way.
 */
function goneAddresses(members: readonly MemberView[]): Map<string, number> {
  const gone = new Map<string, number>();
  for (const { state, address, stateSinceMs, foreignLabel } of members) {
    const atMs = foreignLabel !== undefined ? Number.POSITIVE_INFINITY : state === 'left' ? stateSinceMs : undefined;
    if (atMs !== undefined) gone.set(address, Math.max(gone.get(address) ?? 0, atMs));
  }
  return gone;
}

/**
 * An address that sent our cluster label and later sent unlabelled frames, for example because its fence was restarted
 * or rolled back. It causes a warning. Only `enforce` would cut it off.
 */
export interface LabelRegression {
  /** Undefined if gossip lists no member at the address, or several. */
  readonly name: string | undefined;
  readonly address: string;
  /** When the address last sent an unlabelled frame. */
  readonly lastMs: number;
}

/**
 * Returns the addresses that stopped sending the cluster label, most recent first. Addresses shared by several members
 * are excluded, because such an address can send both labelled and unlabelled frames even if no member has changed.
 */
export function labelRegressionsOf(
  records: readonly PeerRecord[],
  evidence: readonly Pick<Evidence, 'name' | 'address'>[],
  isShared: (address: string) => boolean,
  { nowMs, windowMs }: { readonly nowMs: number; readonly windowMs: number },
): LabelRegression[] {
  const fallen = records.flatMap(({ address, port, ambiguous, lastOwnMs, lastNoneMs, unlabelled }) => {
    const lastMs = Math.max(lastNoneMs, unlabelled?.lastMs ?? 0);
    const wasOwn = lastOwnMs > 0 && nowMs - lastOwnMs <= windowMs;
    return port !== 0 || ambiguous || !wasOwn || lastMs <= lastOwnMs || isShared(address) ? [] : [{ address, lastMs }];
  });
  if (fallen.length === 0) return [];
  const names = namesByAddress(evidence);
  return fallen
    .map(({ address, lastMs }) => ({ name: names.get(address), address, lastMs }))
    .sort((a, b) => b.lastMs - a.lastMs);
}

/** Maps each address to its member's name, or to undefined if it has several members. */
function namesByAddress(
  evidence: readonly Pick<Evidence, 'name' | 'address'>[],
): ReadonlyMap<string, string | undefined> {
  const names = new Map<string, string | undefined>();
  for (const { address, name } of evidence) names.set(address, names.has(address) ? undefined : name);
  return names;
}

/**
 * How long members keep gossiping to a dead member. An address that has left DNS is reported as a stale destination
 * only if the app sent to it within this time.
 */
const GOSSIP_TO_DEAD_MS = 30_000;

/** The maximum number of addresses that are remembered after they left DNS. The oldest are dropped first. */
const LEFT_MAX = 10_000;

/**
 * A stale destination: an address that has left DNS, but that the app still sends to. It may have been reassigned to
 * another pod by now.
 */
export interface StaleDestination {
  /** Undefined if gossip lists no member at the address, or several. */
  readonly name: string | undefined;
  readonly address: string;
  readonly leftMs: number;
  /** When a frame was last sent to the address. */
  readonly lastMs: number;
}

interface StaleDestinationTracker {
  /** Changes are detected by array identity, so pass the same array until the list changes. */
  note(listed: readonly string[], nowMs: number): void;
  isEmpty(): boolean;
  /** Returns the addresses that our app has sent to after they were removed from DNS, most recent first. */
  sentTo(
    records: readonly Pick<PeerRecord, 'address' | 'lastSentMs'>[],
    evidence: readonly Pick<Evidence, 'name' | 'address'>[],
    nowMs: number,
  ): StaleDestination[];
}

/** Tracks the addresses that were removed from DNS. Each address is remembered for `windowMs`. */
export function createStaleDestinationTracker(windowMs: number): StaleDestinationTracker {
  const left = new Map<string, number>();
  let last: readonly string[] = [];
  return {
    note(listed, nowMs) {
      if (listed !== last) {
        const now = new Set(listed);
        for (const address of last) if (!now.has(address)) left.set(address, nowMs);
        for (const address of listed) left.delete(address);
        last = listed;
      }
      for (const [address, leftMs] of left) {
        if (nowMs - leftMs <= windowMs && left.size <= LEFT_MAX) break;
        left.delete(address);
      }
    },
    isEmpty: () => left.size === 0,
    sentTo(records, evidence, nowMs) {
      const sent = new Map<string, number>();
      for (const { address, lastSentMs } of records) {
        // The engine thread, which forwards the traffic, updates `lastSentMs` concurrently. So `lastSentMs` can be
        // later than `nowMs`, and then counts as recent.
        const goesOn =
          nowMs - lastSentMs <= GOSSIP_TO_DEAD_MS && lastSentMs > (left.get(address) ?? Number.POSITIVE_INFINITY);
        if (goesOn) sent.set(address, Math.max(lastSentMs, sent.get(address) ?? 0));
      }
      if (sent.size === 0) return [];
      const names = namesByAddress(evidence);
      return Array.from(sent, ([address, lastMs]) => {
        return { name: names.get(address), address, leftMs: left.get(address) ?? 0, lastMs };
      }).sort((a, b) => b.lastMs - a.lastMs);
    },
  };
}

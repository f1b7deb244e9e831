/** What is known of the other members, gathered as plain values from gossip, DNS, the memory of peers, labelled pings and other fences. Pure. */

import { endpointKey } from '../../../core/gossip/gossip.ts';
import {
  type GossipSigns,
  hasVanished,
  isLiving,
  type MemberState,
  type MemberView,
} from '../../../core/gossip/members.ts';
import type { PeerRecord } from '../../../core/gossip/peers.ts';
import type { Admission } from '../../../core/policy/admission.ts';
import type { Stage } from '../../../core/policy/stage.ts';

/** How a member answered labelled pings, by datagram or by connection. Times in ms, 0 = never. */
export interface ProbeLeg {
  readonly askedMs: number;
  readonly answeredMs: number;
  /** The label of the last answer. Undefined where it cannot be seen: on connections, and where the answer did not reach the fence's own socket. */
  readonly answer: 'own' | 'none' | undefined;
  /** When the first ping was sent that it did not answer; 0 while it answers. */
  readonly silentSinceMs: number;
}

/** What labelled pings found at one `address:port`. */
export interface ProbeReport {
  /** Undefined where the transport has no datagrams (dskit, TLS). */
  readonly packet: ProbeLeg | undefined;
  readonly stream: ProbeLeg;
  /** A datagram that is padded beyond the MTU. It is sent only where the label would push the app's datagrams beyond it. */
  readonly padded?: ProbeLeg;
}

/** Why nothing is known of a fence although its admin API was asked. A closed list. */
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

/** A fence of the ring whose app has never opened its gossip port (idle.ts). */
export interface UnusedFence {
  readonly stage: Stage;
  readonly starting: boolean;
}

/** What the admin API at a member's address answered. */
export type FenceReport =
  /** A fence that names our label, and the member that gossip has there. */
  | {
      readonly outcome: 'fence';
      readonly atMs: number;
      readonly stage: Stage;
      readonly starting: boolean;
      /** Our own fence has changed its stage since this answer, so the other one may have done so too. Reports do not show `stage` as current. */
      readonly isOutdated?: true;
    }
  /** The connection was refused. */
  | { readonly outcome: 'none'; readonly atMs: number }
  | {
      readonly outcome: 'unknown';
      readonly atMs: number;
      readonly problem: FenceProblem;
      /** The member that a fence with our label guards there, if gossip has none or another at the address. */
      readonly member?: string;
      /** The address and port that this member advertises, unless that is its own, listed address. */
      readonly advertises?: string;
      /** Set if that fence guards no member, because its gossip port is unused. */
      readonly unused?: UnusedFence;
    };

/** The stage of a member's fence as reports may show it. Undefined where it is not known, or outdated. */
export function currentStageOf(fence: FenceReport | undefined): Stage | undefined {
  return fence?.outcome === 'fence' && !fence.isOutdated ? fence.stage : undefined;
}

/** Whether the member's fence has not answered since our own fence changed its stage. */
export function hasOutdatedFence({ fence }: Pick<Evidence, 'fence'>): boolean {
  return fence?.outcome === 'fence' && fence.isOutdated === true;
}

/** One other member, an address that DNS lists without one, or another admitted address that sent unlabelled frames. Times in ms, 0 = never. */
export interface Evidence extends GossipSigns {
  /** Undefined where gossip names nobody at the address. */
  readonly name: string | undefined;
  readonly address: string;
  /** Its gossip port; our own where gossip names nobody. */
  readonly port: number;
  /** Undefined where gossip names nobody. */
  readonly state: MemberState | undefined;
  /** When gossip last named it. */
  readonly namedMs: number;
  /** When its state or its address last changed. */
  readonly changedMs?: number;
  readonly listed: boolean;
  readonly admitted: boolean;
  /** Whether it is admitted only for the grace period, because DNS no longer lists it or has not answered since a reload. */
  readonly leaving: boolean;
  /** Several members share its address, or it showed two labels, so that what the address shows proves nothing. */
  readonly ambiguous: boolean;
  /** Quarantine strips it from gossip, from accept on (quarantined.ts). */
  readonly quarantined?: true;
  /** When it last sent the own label in a way that no single forged datagram can: by connection, or in answer to a ping. */
  readonly ownMs: number;
  /** Whether that was within the window. */
  readonly showsLabel: boolean;
  /** Its unlabelled frames within the window, forged or not. */
  readonly unlabelled: { readonly count: number; readonly sinceMs: number; readonly lastMs: number } | undefined;
  readonly probe: ProbeReport | undefined;
  readonly fence: FenceReport | undefined;
  /** Whether the way its gossip is encrypted shows that it has a fence. */
  readonly fenced: boolean;
}

/** How long a member may still send after it announced that it leaves, ms (serf config.go LeavePropagateDelay: 5 s). */
const LEAVING_MS = 5_000;

/** The part of a peer's record that is read. */
export type PeerShown = Pick<PeerRecord, 'address' | 'port' | 'ambiguous' | 'lastOwnMs'> & {
  readonly unlabelled?: Evidence['unlabelled'];
};

export interface EvidenceSources {
  readonly nowMs: number;
  /** Evidence that is older than this proves nothing, ms. */
  readonly windowMs: number;
  /** When a full member table was last read; 0: never. */
  readonly tableMs: number;
  readonly members: readonly MemberView[];
  /** Addresses that DNS lists, as formatAddress writes them. */
  readonly listed: readonly string[];
  /** Those of `listed` that may have no member. They count as listed only while gossip has a living member there. */
  readonly optional?: ReadonlySet<string> | undefined;
  /** Those of `listed` that belong to a member which gossips at another (spare-addresses.ts). */
  readonly spare: ReadonlySet<string>;
  readonly records: readonly PeerShown[];
  readonly admission: Admission;
  /** As in PolicySettings. The label then counts only where the address is admitted. */
  readonly isLabelShared?: boolean | undefined;
  /** Whether the address is admitted for a while at most. */
  isLeaving(address: string): boolean;
  /** Our own app's addresses, as formatAddress writes them, and its gossip port. */
  readonly local: { has(address: string): boolean; readonly port: number };
  probe(target: Target): ProbeReport | undefined;
  fence(target: Target): FenceReport | undefined;
}

/** The member that a ping or a question is for. `name` is undefined if gossip gave none. */
export interface Target {
  readonly name: string | undefined;
  readonly address: string;
  readonly port: number;
}

/**
 * One row for each other member that gossip named within the window (or since the last full table, if that is older) and that is not gone for good, for each
 * further address that DNS lists, and for each other admitted address that sent unlabelled frames within the window.
 */
export function gatherEvidence(sources: EvidenceSources): Evidence[] {
  const { nowMs, windowMs, tableMs, members, local, records } = sources;
  const others = members.filter(({ app, address, port }) => !app && !(port === local.port && local.has(address)));
  const inUse = new Set(others.filter(isLiving).map(({ address }) => address));
  const isExpected = (address: string) => !sources.optional?.has(address) || inUse.has(address);
  const listed = new Set(sources.listed.filter((address) => !local.has(address) && isExpected(address)));
  // A member in the last full table counts until the next table, because a lone app may take a minute until its first push/pull.
  const sinceMs = tableMs > 0 ? Math.min(nowMs - windowMs, tableMs) : nowMs - windowMs;
  const lately = others.filter((member) => member.lastSeenMs >= sinceMs && !isGoneForGood(member, listed, sources));
  const staying = lately.filter(({ state }) => state !== 'left');
  const taken = new Set(staying.map(({ address }) => address));
  // A member that left stays while DNS lists its address, unless another member has it now.
  const named = lately.filter(({ state, address }) => state !== 'left' || (listed.has(address) && !taken.has(address)));
  const known = new Map(records.filter(({ port }) => port === 0).map((record) => [record.address, record]));
  const shared = sharedAddresses(named);
  const row = (target: Target, member: MemberView | undefined) =>
    evidenceOf(sources, target, member, known.get(target.address), {
      listed: listed.has(target.address),
      ambiguous: shared.has(target.address),
    });
  const rows = named.map((member) => row(member, member));
  const seen = new Set(named.map(({ address }) => address));
  const nameless = (address: string) => row({ name: undefined, address, port: local.port }, undefined);
  for (const address of listed) if (!seen.has(address) && !sources.spare.has(address)) rows.push(nameless(address));
  const gone = goneAddresses(others);
  for (const { address, unlabelled } of known.values()) {
    if (unlabelled === undefined || seen.has(address) || listed.has(address) || local.has(address)) continue;
    const over = nowMs - unlabelled.lastMs > windowMs || unlabelled.lastMs <= (gone.get(address) ?? 0) + LEAVING_MS;
    if (!over && sources.admission.admits(address)) rows.push(nameless(address));
  }
  return rows;
}

/** Whether a member died and its address is no longer the ring's, as after a reboot: no step can cut it off. */
function isGoneForGood(
  member: MemberView,
  listed: ReadonlySet<string>,
  { admission, tableMs }: EvidenceSources,
): boolean {
  const { address, state, foreignLabel } = member;
  if (foreignLabel !== undefined || listed.has(address) || admission.admits(address)) return false;
  return state === 'dead' || hasVanished(member, tableMs);
}

function evidenceOf(
  sources: EvidenceSources,
  target: Target,
  member: MemberView | undefined,
  record: PeerShown | undefined,
  at: { readonly listed: boolean; readonly ambiguous: boolean },
): Evidence {
  const { address, port } = target;
  const { nowMs, windowMs, admission } = sources;
  const ambiguous = at.ambiguous || record?.ambiguous === true || admission.shared(address);
  const probe = sources.probe(target);
  const unlabelled = record?.unlabelled;
  const admitted = admission.admits(address);
  // Frames from a shared address prove nothing for one member. The answer to a ping does: it comes from the very port that was asked.
  const labelMs = Math.max(ambiguous ? 0 : ownFrameMs(member, record), ownAnswerMs(probe));
  const ownMs = sources.isLabelShared && !admitted ? 0 : labelMs;
  return {
    name: member?.name,
    address,
    port,
    state: member?.state,
    namedMs: member?.lastSeenMs ?? 0,
    changedMs: Math.max(member?.stateSinceMs ?? 0, member?.addressSinceMs ?? 0),
    listed: at.listed,
    admitted,
    leaving: admitted && sources.isLeaving(address),
    ambiguous,
    foreignLabel: member?.foreignLabel,
    isOtherPod: member?.isOtherPod,
    isFormer: member?.isFormer,
    outside: member?.outside,
    isMisnamed: member?.isMisnamed,
    ownMs,
    showsLabel: ownMs > 0 && nowMs - ownMs <= windowMs,
    unlabelled:
      unlabelled === undefined || unlabelled.count === 0 || nowMs - unlabelled.lastMs > windowMs
        ? undefined
        : unlabelled,
    probe,
    fence: sources.fence({ name: member?.name, address, port }),
    fenced: member?.fenced === true,
  };
}

/** When the address last showed the own label, unless that was before the member came there. */
function ownFrameMs(member: MemberView | undefined, record: PeerShown | undefined): number {
  const lastMs = record?.lastOwnMs ?? 0;
  return lastMs >= (member?.addressSinceMs ?? 0) ? lastMs : 0;
}

function ownAnswerMs(probe: ProbeReport | undefined): number {
  return probe?.packet?.answer === 'own' ? probe.packet.answeredMs : 0;
}

/** Addresses with several members, told apart by their ports. */
function sharedAddresses(members: readonly MemberView[]): Set<string> {
  const endpoints = new Map<string, string>();
  const shared = new Set<string>();
  for (const { address, port } of members) {
    const key = endpointKey(address, port);
    if ((endpoints.get(address) ?? key) !== key) shared.add(address);
    endpoints.set(address, key);
  }
  return shared;
}

/** When the last member left each address that has no member any more. A foreigner's address counts as left for good. */
function goneAddresses(members: readonly MemberView[]): Map<string, number> {
  const gone = new Map<string, number>();
  for (const { state, address, stateSinceMs, foreignLabel } of members) {
    const atMs = foreignLabel !== undefined ? Number.POSITIVE_INFINITY : state === 'left' ? stateSinceMs : undefined;
    if (atMs !== undefined) gone.set(address, Math.max(gone.get(address) ?? 0, atMs));
  }
  return gone;
}

/** An address that sent the own label, and then none, because its fence was restarted or rolled back. It is warned of, and not cut off before `enforce`. */
export interface Fallback {
  /** Undefined where gossip names nobody there, or several. */
  readonly name: string | undefined;
  readonly address: string;
  /** When it last sent without the label, ms. */
  readonly lastMs: number;
}

/** The latest first. A shared address shows both without falling back. */
export function fallbacksOf(
  records: readonly PeerRecord[],
  evidence: readonly Pick<Evidence, 'name' | 'address'>[],
  isShared: (address: string) => boolean,
  { nowMs, windowMs }: { readonly nowMs: number; readonly windowMs: number },
): Fallback[] {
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

/** The member at each address; undefined where there are several. */
function namesByAddress(
  evidence: readonly Pick<Evidence, 'name' | 'address'>[],
): ReadonlyMap<string, string | undefined> {
  const names = new Map<string, string | undefined>();
  for (const { address, name } of evidence) names.set(address, names.has(address) ? undefined : name);
  return names;
}

/** Members go on gossiping to a dead member for this long, ms. A destination counts as stale only if a frame went there within that time. */
const GOES_ON_MS = 30_000;

/** The most addresses that are remembered after they left DNS. Beyond that the earliest are dropped. */
const LEFT_MAX = 10_000;

/** A stale destination: an address that left DNS while the app goes on sending to it. It may have a new owner by now. */
export interface LeftListing {
  /** Undefined where gossip names nobody there, or several. */
  readonly name: string | undefined;
  readonly address: string;
  readonly leftMs: number;
  /** When a frame last went there, ms. */
  readonly lastMs: number;
}

interface ListingLeavers {
  /** Takes what DNS lists. Must be the same array as long as nothing changed. */
  note(listed: readonly string[], nowMs: number): void;
  isEmpty(): boolean;
  /** Those that our app sent to since they left, the latest first. */
  sentTo(
    records: readonly Pick<PeerRecord, 'address' | 'lastSentMs'>[],
    evidence: readonly Pick<Evidence, 'name' | 'address'>[],
    nowMs: number,
  ): LeftListing[];
}

/** `windowMs`: how long an address that left is remembered. */
export function createListingLeavers(windowMs: number): ListingLeavers {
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
        // The engine's thread may have sent a frame after `nowMs`.
        const goesOn = nowMs - lastSentMs <= GOES_ON_MS && lastSentMs > (left.get(address) ?? Number.POSITIVE_INFINITY);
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

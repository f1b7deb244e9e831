/**
 * A ring's report, which combines the state of its fences into plain values. The status, the web UI, `ringfence watch`
 * and a gateway's metrics are all formatted from it.
 */

import { setImmediate as nextTurn } from 'node:timers/promises';
import type { Clock } from '../../base/process/clock.ts';
import { groups } from '../../base/process/group-by.ts';
import type { DuplicateId } from '../../core/gossip/duplicate-ids.ts';
import { tupleKey } from '../../core/gossip/gossip.ts';
import type { MergeAlarm } from '../../core/gossip/merge/alarms.ts';
import type { ForeignTuple } from '../../core/gossip/merge/foreign-members.ts';
import type { MergeWarning } from '../../core/gossip/merge/warnings.ts';
import type { PeerRecord } from '../../core/gossip/peers.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import type { CounterReading } from '../../core/policy/counters.ts';
import { STAGE_INDEX } from '../../core/policy/stage.ts';
import { escapeBytes, escapeText } from '../../core/protocol/codec/text.ts';
import { type DscpArrivals, marksOf, mergeMarks } from '../adoption/readiness/marks.ts';
import { currentGossip } from '../fence/current-gossip.ts';
import { MemberAddresses, type MemberBehindNat } from '../fence/member-addresses.ts';
import { foreignAddresses } from '../fence/own-senders.ts';
import { type FenceState, peerRecords } from '../fence/state.ts';
import type { Onsets } from '../health/onsets.ts';
import type { MissingMember } from '../identity/missing-members.ts';
import type { LabelCount } from '../telemetry/foreign-labels.ts';
import { alarmKey, warningKey } from '../telemetry/log/ring-log.ts';
import {
  disputedAmong,
  otherKeysOf,
  type Split,
  type SuspectInstance,
  splitOf,
  suspectInstancesOf,
} from './deviations.ts';
import { type FenceReading, readFence } from './fence-reading.ts';
import { type Orphan, orphansOf } from './health-problems.ts';
import { type ClassifiedMember, classifiedMembers, informedFences, mergeMembers } from './members.ts';
import { nextStepOf, type RingStep } from './next-step.ts';
import { NO_PARTITION_FACTS, type PartitionFacts, partitionFactsOf } from './partition-facts.ts';

export interface RingReport extends MergedFences {
  /** The ring's name, escaped. */
  readonly id: string;
  /** The sum of the counters of the ring's fences in this process, including fences that have since been removed. */
  readonly counters: CounterReading;
  readonly foreignLabels: readonly LabelCount[];
  readonly onsets: Onsets;
}

interface MergedFences {
  /** All times in the report come from this clock's `now()`. */
  readonly clock: Clock;
  readonly nowMs: number;
  readonly startedMs: number;
  /** The ring's fences, lowest stage first. */
  readonly fences: readonly FenceReading[];
  /** The fence at the lowest stage. Idle fences are ignored, unless all fences are idle. */
  readonly lowest: FenceReading;
  readonly next: RingStep | undefined;
  /** Whether any fence has a current view of the ring. Otherwise members and merges are unknown. */
  readonly inspects: boolean;
  readonly members: readonly ClassifiedMember[];
  /** Member counts by state, from the fence that sees the most alive members. */
  readonly memberStates: ReturnType<GossipView['memberCounts']> | undefined;
  /**
   * The alive members that both this ring and another ring list, if it is unknown which ring they belong to. Each value
   * is the other ring's cluster label, escaped for display.
   */
  readonly disputed: ReadonlyMap<ClassifiedMember, string>;
  /**
   * The merge alarms, oldest first. Each alarm comes from the fence that saw the foreign member first, because that
   * fence knows which peer introduced the member.
   */
  readonly alarms: readonly MergeAlarm[];
  readonly warnings: readonly MergeWarning[];
  /**
   * The members that are missing from gossip. A member is missing if DNS or the API server lists its address, but at
   * least one fence's app knows no alive member at that address.
   */
  readonly missing: readonly MissingMember[];
  /** Set if the ring has split. The description comes from the fence in the largest part of the ring. */
  readonly split: Split | undefined;
  readonly behindNat: readonly MemberBehindNat[];
  readonly suspectInstances: readonly SuspectInstance[];
  /** This field and the next two come from the fence with the most complete view of the ring. */
  readonly duplicateIds: readonly DuplicateId[];
  readonly orphans: readonly Orphan[];
  readonly partitions: PartitionFacts;
  /** The addresses of members that cannot exchange encrypted gossip with the app of at least one of these fences. */
  readonly otherKeys: readonly string[];
  /** One record for each peer address, from the fence that most recently received traffic from it. */
  readonly peers: readonly PeerRecord[];
  /** The addresses that sent a foreign label within memory.window, except those of the ring's own pods. */
  readonly foreignPeers: ReadonlySet<string>;
  /**
   * The names of the members that were rejected for their cluster label, escaped for display. The key combines an
   * address and that label (`foreignNameKey`). The value is null if the fences saw several names for one key.
   */
  readonly foreignNames: ReadonlyMap<string, string | null>;
  /** The zones of dskit's instances, by address. */
  readonly zones: ReadonlyMap<string | undefined, string>;
  readonly marks: DscpArrivals | undefined;
}

/**
 * Combines the state of a ring's fences. It yields to the event loop after each fence, so that the process can handle
 * frames and probes in between. Returns undefined if there are no fences.
 */
export async function mergeFences(ring: { readonly fences: readonly FenceState[] }): Promise<MergedFences | undefined> {
  const states = ring.fences;
  const informed = informedFences(states);
  const fences: FenceReading[] = [];
  const memberLists: ClassifiedMember[][] = [];
  const memberStates: NonNullable<MergedFences['memberStates']>[] = [];
  const peers = new Map<string, PeerRecord>();
  const foreignPeers = new Set<string>();
  const foreignNames = new Map<string, string | null>();
  const claims = new Map<string, Uint8Array>();
  const missing = new Map<string, MissingMember>();
  const behindNat = new Map<string, MemberBehindNat>();
  const suspectInstances: SuspectInstance[] = [];
  const otherKeys = new Set<string>();
  let orphans: readonly Orphan[] = [];
  let partitions = NO_PARTITION_FACTS;
  let split: Split | undefined;
  let marks: DscpArrivals | undefined;
  let nowMs = 0;
  for (const fence of states) {
    // The fence's pod, and its network namespace, may have been deleted since the last yield.
    if (!ring.fences.includes(fence)) continue;
    const { gossip } = fence.inspection;
    nowMs = fence.context.now();
    const reading = readFence(fence, nowMs);
    const addresses = new MemberAddresses(fence);
    fences.push(reading);
    if (informed.includes(fence)) memberLists[informed.indexOf(fence)] = classifiedMembers(fence, addresses);
    if (informed.includes(fence)) suspectInstances.push(...suspectInstancesOf(fence, addresses));
    if (informed[0] === fence) orphans = orphansOf(fence);
    if (informed[0] === fence) partitions = partitionFactsOf(fence);
    if (fence.path.appUp() !== false) for (const one of addresses.missing) missing.set(one.address, one);
    for (const one of addresses.behindNat) behindNat.set(one.listedAddress, one);
    const half = splitOf(fence, addresses);
    if (half !== undefined && half.here.length > (split?.here.length ?? -1)) split = half;
    for (const address of otherKeysOf(fence)) otherKeys.add(address);
    const counts = currentGossip(fence)?.memberCounts(nowMs);
    if (counts !== undefined) memberStates.push(counts);
    const records = peerRecords(fence, nowMs, 'addresses');
    addPeers(peers, records);
    for (const address of foreignAddresses(fence, nowMs, records)) foreignPeers.add(address);
    const sighted = gossip?.foreignTuples(nowMs) ?? [];
    addForeignNames(foreignNames, sighted, reading);
    for (const tuple of sighted) if (tuple.own && !tuple.mayBeOwnPod) claims.set(tupleKey(tuple), tuple.label);
    marks = mergeMarks([marks ?? [], marksOf(fence.adoption.evidence.situation()) ?? []].flat());
    await nextTurn();
  }
  fences.sort((a, b) => STAGE_INDEX[a.stage] - STAGE_INDEX[b.stage]);
  const active = fences.filter(({ isIdle }) => !isIdle);
  const lowest = active[0] ?? fences[0];
  const clock = states[0]?.env.clock;
  if (lowest === undefined || clock === undefined) return undefined;
  const alarms = fences.flatMap((fence) => fence.alarms).sort((a, b) => a.broughtBy.atMs - b.broughtBy.atMs);
  const warnings = fences.flatMap((fence) => fence.warnings);
  const instances = informed[0]?.inspection.gossip?.instances(nowMs).instances ?? [];
  const members = mergeMembers(memberLists);
  return {
    clock,
    nowMs,
    startedMs: Math.min(...fences.map(({ startedMs }) => startedMs)),
    fences,
    lowest,
    next: nextStepOf(active.filter(({ stage }) => stage === lowest.stage)),
    inspects: informed.length > 0,
    members,
    memberStates: memberStates.sort((a, b) => b.alive - a.alive)[0],
    disputed: disputedAmong(members, claims),
    alarms: groups(alarms, alarmKey).map(([first]) => first),
    warnings: groups(warnings, warningKey).map(([first]) => first),
    missing: [...missing.values()],
    split,
    behindNat: [...behindNat.values()],
    duplicateIds: informed[0]?.inspection.gossip?.duplicateIds(nowMs) ?? [],
    suspectInstances: groups(suspectInstances, ({ key, id }) => JSON.stringify([key, id])).map(([first]) => first),
    orphans,
    partitions,
    otherKeys: [...otherKeys].sort(),
    peers: [...peers.values()],
    foreignPeers,
    foreignNames,
    zones: new Map(instances.filter(({ zone }) => zone !== '').map(({ ip, zone }) => [ip, zone])),
    marks,
  };
}

/** When a frame last came from the address; 0 if none did. */
export function lastReceivedMs({ lastOwnMs, lastNoneMs, lastForeignMs, unlabelled }: PeerRecord): number {
  return Math.max(lastOwnMs, lastNoneMs, lastForeignMs, unlabelled?.lastMs ?? 0);
}

function addPeers(peers: Map<string, PeerRecord>, records: readonly PeerRecord[]): void {
  for (const record of records) {
    const known = peers.get(record.address);
    if (known === undefined || lastReceivedMs(record) > lastReceivedMs(known)) peers.set(record.address, record);
  }
}

/** Returns the key of an entry in `foreignNames`. `label` must be escaped. */
export function foreignNameKey(address: string, label: string): string {
  return `${address} ${label}`;
}

/**
 * Records the names of the foreign members that the fence has seen. A single member table from another ring may list
 * thousands of members. So this function records a name only if the fence has rejected traffic from that member's
 * address.
 */
function addForeignNames(
  names: Map<string, string | null>,
  sighted: readonly ForeignTuple[],
  { rejections }: FenceReading,
): void {
  const rejected = new Set(rejections.map(({ peer }) => peer.address));
  for (const { name, address, label, own, mayBeOwnPod } of sighted) {
    if ((own && !mayBeOwnPod) || !rejected.has(address)) continue;
    const key = foreignNameKey(address, escapeBytes(label));
    const shown = escapeText(name);
    names.set(key, names.has(key) && names.get(key) !== shown ? null : shown);
  }
}

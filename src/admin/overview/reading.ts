/** Reads the fences of one ring into plain values, one fence at a time: frames and probes are served in between. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { lately, type Step } from '../../adoption/readiness/readiness.ts';
import type { FenceConfig } from '../../config/resolve.ts';
import { tupleKey } from '../../gossip/gossip.ts';
import { isLiving } from '../../gossip/members.ts';
import type { ForeignTuple } from '../../gossip/merge/foreigners.ts';
import type { MergeAlarm, MergeWarning } from '../../gossip/merge/merged-rings.ts';
import type { PeerRecord } from '../../gossip/peers.ts';
import { STAGE_INDEX, type Stage } from '../../policy/stage.ts';
import { escapeBytes, escapeText } from '../../protocol/codec/text.ts';
import { type FenceState, type ProcessState, peerRecords } from '../../telemetry/fence-state.ts';
import type { LocalRing } from '../../telemetry/gateway-state.ts';
import type { KnockReading } from '../../telemetry/knock-counts.ts';
import { alarmKey, warningKey } from '../../telemetry/log/ring-log.ts';
import { type PeerText, peerTextOf } from '../../telemetry/peer-text.ts';
import { REJECTION_ROWS_MAX, type RejectionRow } from '../../telemetry/recent-rejections.ts';
import { informedFences, type JudgedMember, joinMembers, judgedMembers } from '../../telemetry/ring-members.ts';
import { nextStage } from '../adoption.ts';
import { groups, shortName } from './words.ts';

export interface RingReading {
  /** The label, escaped. */
  readonly id: string;
  /** The same for sentences. */
  readonly cluster: string;
  readonly nowMs: number;
  /** When the first of the fences started. */
  readonly startedMs: number;
  /** The lowest stage first. */
  readonly fences: readonly FenceReading[];
  readonly lowest: FenceReading;
  readonly members: readonly JudgedMember[];
  /** Living members of unknown belonging that another cluster names too, with its label, escaped. */
  readonly disputed: ReadonlyMap<JudgedMember, string>;
  /** The earliest first, each as the fence has it that met the foreigner first. */
  readonly alarms: readonly MergeAlarm[];
  readonly warnings: readonly MergeWarning[];
  /** For each address, the record of the fence that heard it last. */
  readonly peers: readonly PeerRecord[];
  /** The zones of dskit's instances, by address. */
  readonly zones: ReadonlyMap<string | undefined, string>;
  /** Why a gateway doubts that its pods are one ring. */
  readonly doubt: string | undefined;
  readonly peerText: PeerText;
  /** The ring of the pod at `address`, escaped, where a gateway knows that it is another one. */
  otherRingAt(address: string): string | undefined;
  /** The escaped name of the member at `address`, as frames under `label` gave it, or else of its pod; null where it is not known. */
  foreignName(address: string, label: string): string | null;
}

export interface FenceReading {
  readonly config: FenceConfig;
  /** The name of its app in gossip. */
  readonly app: string | undefined;
  readonly stage: Stage;
  readonly stageSinceMs: number;
  readonly startedMs: number;
  readonly auto: boolean;
  /** To the next stage, if there is one. */
  readonly step: Step | undefined;
  readonly inspects: boolean;
  /** Whether it lately saw a full member table. */
  readonly knowsMembers: boolean;
  /** Whether rules say who belongs. A foreign label that was seen gives away only that one cluster. */
  readonly hasIdentityRules: boolean;
  readonly warmingUp: boolean;
  readonly alarms: readonly MergeAlarm[];
  readonly warnings: readonly MergeWarning[];
  readonly knocks: KnockReading;
  readonly rejections: readonly RejectionRow[];
  admits(address: string): boolean;
}

export async function readRing(ring: LocalRing, { gateway }: ProcessState): Promise<RingReading> {
  const informed = informedFences(ring.fences);
  const fences: FenceReading[] = [];
  const members: JudgedMember[][] = [];
  const peers = new Map<string, PeerRecord>();
  const names = new Map<string, string | null>();
  const claims = new Map<string, Uint8Array>();
  let nowMs = 0;
  for (const fence of ring.fences) {
    nowMs = fence.context.now();
    const reading = readFence(fence, nowMs);
    fences.push(reading);
    if (informed.includes(fence)) members[informed.indexOf(fence)] = judgedMembers(fence);
    addPeers(peers, fence, nowMs);
    const sighted = fence.inspection.gossip?.foreignTuples(nowMs) ?? [];
    addForeignNames(names, sighted, reading);
    for (const tuple of sighted) if (tuple.own) claims.set(tupleKey(tuple), tuple.label);
    await nextTurn();
  }
  const [lowest] = fences.sort((a, b) => STAGE_INDEX[a.stage] - STAGE_INDEX[b.stage]);
  if (lowest === undefined) throw new TypeError('a ring has at least one fence');
  const alarms = fences.flatMap((fence) => fence.alarms).sort((a, b) => a.broughtBy.atMs - b.broughtBy.atMs);
  const warnings = fences.flatMap((fence) => fence.warnings);
  const instances = informed[0]?.inspection.gossip?.instances(nowMs).instances ?? [];
  const joined = joinMembers(members);
  return {
    id: ring.cluster,
    cluster: shortName(ring.cluster),
    nowMs,
    startedMs: Math.min(...fences.map(({ startedMs }) => startedMs)),
    fences,
    lowest,
    members: joined,
    disputed: disputedAmong(joined, claims),
    alarms: groups(alarms, alarmKey).map(([first]) => first),
    warnings: groups(warnings, warningKey).map(([first]) => first),
    peers: [...peers.values()],
    zones: new Map(instances.filter(({ zone }) => zone !== '').map(({ ip, zone }) => [ip, zone])),
    doubt: gateway?.doubts().get(ring.cluster),
    peerText: gateway?.peerText ?? peerTextOf(lowest.config.dns),
    otherRingAt(address) {
      const rings = gateway?.podAt(address)?.rings ?? [];
      return rings.includes(escapeBytes(lowest.config.label)) ? undefined : rings[0];
    },
    foreignName(address, label) {
      const pod = gateway?.podAt(address);
      return names.get(`${address} ${label}`) ?? (pod?.rings.includes(label) ? pod.name : null);
    },
  };
}

/** They have no alarm, because it is not known which cluster had them first (MergeWatch). `claims`: foreign labels by tupleKey. */
function disputedAmong(
  members: readonly JudgedMember[],
  claims: ReadonlyMap<string, Uint8Array>,
): RingReading['disputed'] {
  const disputed = new Map<JudgedMember, string>();
  for (const judged of members) {
    if (judged.belongs !== 'unknown' || !isLiving(judged.member)) continue;
    const label = claims.get(tupleKey(judged.member));
    if (label !== undefined) disputed.set(judged, escapeBytes(label));
  }
  return disputed;
}

function readFence(fence: FenceState, nowMs: number): FenceReading {
  const { gossip } = fence.inspection;
  const { machine, evidence } = fence.adoption;
  const situation = evidence.situation();
  const next = nextStage(fence);
  return {
    config: fence.config,
    app: gossip?.app(),
    stage: machine.stage(),
    stageSinceMs: machine.sinceMs(),
    startedMs: situation.watchedSinceMs,
    auto: machine.auto(),
    step: next === undefined ? undefined : evidence.step(next),
    inspects: gossip !== undefined,
    knowsMembers: lately(situation.tableMs, situation),
    hasIdentityRules: gossip?.hasIdentityRules() ?? false,
    warmingUp: gossip?.warmingUp(nowMs) ?? true,
    alarms: gossip?.alarms(nowMs) ?? [],
    warnings: gossip?.warnings(nowMs) ?? [],
    knocks: fence.rejections.knocks(nowMs),
    rejections: fence.rejections.rejections(REJECTION_ROWS_MAX),
    admits: fence.context.admission().admits,
  };
}

/** When a frame last came from the address; 0: never. */
export function heardMs({ lastOwnMs, lastNoneMs, lastForeignMs, unlabelled }: PeerRecord): number {
  return Math.max(lastOwnMs, lastNoneMs, lastForeignMs, unlabelled?.lastMs ?? 0);
}

function addPeers(peers: Map<string, PeerRecord>, fence: FenceState, nowMs: number): void {
  for (const record of peerRecords(fence, nowMs, 'addresses')) {
    const known = peers.get(record.address);
    if (known === undefined || heardMs(record) > heardMs(known)) peers.set(record.address, record);
  }
}

/** Only of those who were rejected: one foreign table may name thousands. */
function addForeignNames(
  names: Map<string, string | null>,
  sighted: readonly ForeignTuple[],
  { rejections }: FenceReading,
): void {
  const rejected = new Set(rejections.map(({ peer }) => peer.address));
  for (const { name, address, label, own } of sighted) {
    if (own || !rejected.has(address)) continue;
    const [key, shown] = [`${address} ${escapeBytes(label)}`, escapeText(name)];
    names.set(key, names.has(key) && names.get(key) !== shown ? null : shown);
  }
}

/** A fence as its ring, the metrics and the admin API read it: live values, and nothing that changes the fence but a request for a stage or a rejoin. */

import type { Clock } from '../../base/process/clock.ts';
import { advertisedPortText, type Bypass } from '../../core/gossip/advertised-port.ts';
import type { PodDirectory } from '../../core/gossip/merge/pod-directory.ts';
import { otherPortsText } from '../../core/gossip/other-ports.ts';
import type { PeerRecord, PeerTable } from '../../core/gossip/peers.ts';
import type { Seals } from '../../core/gossip/seals.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import type { AppModes, LearnedLabel } from '../../core/policy/learned-label.ts';
import { unfencedServicesNote } from '../../core/policy/ring-services.ts';
import { STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { FenceTls } from '../../inputs/config/secrets/certificates.ts';
import type { GossipKeys } from '../../inputs/config/secrets/keys.ts';
import type { FenceAdmission } from '../../inputs/discovery/admission.ts';
import { isWildcard } from '../../proxy/addresses.ts';
import type { DataPath, FenceContext } from '../../proxy/contract.ts';
import type { InspectionSkipped } from '../../proxy/inspection/queue.ts';
import type { Evidence, Fallback, LeftListing } from '../adoption/readiness/evidence.ts';
import type { Removable, Step } from '../adoption/readiness/readiness.ts';
import type { Situation } from '../adoption/readiness/situation.ts';
import { type StageMachine, stageAbove } from '../adoption/stage-guard.ts';
import type { StateFile } from '../adoption/state-file.ts';
import type { CutOff } from '../identity/cut-off.ts';
import type { VetoedJoin } from '../identity/late-joins.ts';
import type { LoneApp } from '../identity/lone-app.ts';
import type { MissingMember } from '../identity/missing-members.ts';
import type { Rejoined } from '../identity/rejoin.ts';
import type { UnreachableMember } from '../identity/unreachable-members.ts';
import type { RecentRejections } from '../telemetry/recent-rejections.ts';
import type { OwnAddresses } from './own-addresses.ts';
import type { UnusedPort } from './unused-port.ts';

export interface FenceState {
  /** The configuration in force. A reload replaces it, so do not keep it. */
  readonly config: FenceConfig;
  readonly env: {
    readonly clock: Clock;
    readonly stateFile?: Pick<StateFile, 'problem'> | undefined;
    readonly pods?: PodDirectory;
    readonly foundRunning?: boolean;
  };
  /** The label modes in force: the written ones, and those that were learned from the app. */
  readonly labelModes: AppModes;
  /** `learned` is undefined until the app has shown its label, and where the fence learns nothing. */
  readonly app: { readonly learned: LearnedLabel | undefined };
  readonly context: Pick<FenceContext, 'now' | 'admission'> & {
    readonly peers: Pick<PeerTable, 'records' | 'evictions'>;
  };
  readonly path: Pick<
    DataPath,
    'engine' | 'counts' | 'appUp' | 'bypassDropped' | 'whyTaken' | 'absences' | 'floodGuard'
  >;
  /** Why the path's engine carries this fence, in one line. */
  readonly engineReason: string;
  readonly rejections: Omit<RecentRejections, 'note' | 'excerpt'>;
  readonly inspection: {
    /** What gossip says of the ring; undefined while inspection is off. */
    readonly gossip: GossipView | undefined;
    /** Which peers can decrypt each other's gossip. Undefined while inspection is off. */
    readonly seals: Pick<Seals, 'peers' | 'evictions'> | undefined;
    readonly keys: Pick<GossipKeys, 'count' | 'problem'>;
    /** Whether no key decrypts the ring's gossip. Undefined without keys, and while inspection is off. */
    keysMismatch(): boolean | undefined;
    /** A peer whose gossip the keys decrypt, while they do not decrypt the app's. */
    peerWithFittingKey(): string | undefined;
    /** Frames that were forwarded without being read; undefined while inspection is off. */
    skipped(): InspectionSkipped | undefined;
  };
  readonly tls: Pick<FenceTls, 'notAfterMs' | 'problem'>;
  readonly adoption: {
    readonly machine: StageMachine;
    readonly admission: Pick<FenceAdmission, 'sources' | 'expected' | 'namedBy'>;
    readonly evidence: AdoptionEvidence;
    /** The listed addresses that no living member has. Empty while the app's members are not known. */
    missing(): readonly MissingMember[];
    /** The running members that do not accept the app's connections. */
    unreachable(): readonly UnreachableMember[];
    readonly loneApp: Pick<LoneApp, 'isAlone' | 'unmet'>;
    readonly unusedPort: Pick<UnusedPort, 'isUnused' | 'isIdle' | 'ringStages'>;
    readonly own: OwnAddresses;
    /** The members, or the app itself, that a fence keeps from the ring. */
    cutOffs(): readonly CutOff[];
    /** Asks again where the last answer of a member's fence is not our own stage. Resolves with whether it has asked anybody. Never rejects. */
    recheckFences(): Promise<boolean>;
    /** When a member was last known to be cut off; 0: never. */
    lastCutOffMs(): number;
    /** Joins the halves of a split ring. Never rejects. Text says why nothing was tried. */
    rejoin(): Promise<readonly Rejoined[] | string>;
    /** Addresses of members whose failed join cannot be made up without the gossip keys. */
    joinsWithoutKeys(): readonly string[];
    /** Failed joins that the fence does not make up for, because that might merge two rings. */
    vetoedJoins(): readonly VetoedJoin[];
    /** `state` gives undefined unless `transparent.kernelPath` is set. */
    readonly kernelPath: { state(): KernelPathState | undefined };
  };
  /** Every buffer that this fence counts in; readCounters sums them. */
  counterBuffers(): readonly ArrayBufferLike[];
}

export interface KernelPathState {
  /** Escaped, as words that follow "because". Undefined while the path is open. */
  readonly whyClosed: string | undefined;
}

/** What is known of the other members of the ring, and what that means for each stage. It is about a second old at most. */
export interface AdoptionEvidence {
  situation(): Situation;
  evidence(): readonly Evidence[];
  /** What stands against going to `to` from the present stage. */
  step(to: Stage): Step;
  /** Peers that fell back from the own label to none, the latest first. */
  fallbacks(): readonly Fallback[];
  /** Addresses that left DNS while the app goes on sending to them, the latest first. */
  leftListing(): readonly LeftListing[];
  /** How many addresses are known to have several members behind them. */
  ambiguous(): number;
  /** Whether the step looks safe only by answers that are too old to take it. */
  needsFreshAnswers(step: Step): boolean;
  /** Whether the fence could be taken away. */
  removable(): Removable;
}

/** Whether what the app dials passes the fence. */
export function guardsOutbound({ mode }: FenceConfig): boolean {
  return mode.kind === 'transparent' || mode.appInside === true;
}

/**
 * The label that a sidecar proposes for its ring, in hex: its app's, or the ring's name if the app sets none. Null until the app has shown that. Undefined
 * for a fence that proposes none. That includes one that admits by network, because only a list of the members keeps two rings with a copied label apart.
 */
export function wantedLabelOf({ config, app: { learned } }: FenceState): string | null | undefined {
  const { takesAppLabel, learnedModes, sources, cidrs, cluster } = config;
  if (!takesAppLabel || learnedModes.length === 0 || sources.length === 0 || cidrs.length > 0) return undefined;
  if (learned === undefined) return null;
  return hexOf(learned.label.length > 0 ? learned.label : cluster);
}

/** The address and port that the app advertises, unless that is its own, listed address. Other fences recognise the member by it. */
export function natEndpointOf({ inspection: { gossip }, adoption }: FenceState): { readonly advertises?: string } {
  const app = gossip?.member(gossip.app() ?? '');
  if (app === undefined) return {};
  const listed = adoption.admission.expected();
  const isUsual = adoption.own.has(app.address) && (listed.length === 0 || listed.includes(app.address));
  return isUsual ? {} : { advertises: formatEndpoint(app) };
}

type PortFacts = Pick<FenceState, 'config' | 'context' | 'inspection'>;

/** What a listen fence's app advertises, if that leads past the fence, and in words what it should advertise instead. */
export function bypassOf({ config: { mode }, context, inspection }: PortFacts): Bypass | undefined {
  const advertised = inspection.gossip?.advertisedPort?.pastFence(context.now());
  if (advertised === undefined || mode.kind !== 'listen') return undefined;
  const { listen } = mode;
  return { advertised, fence: isWildcard(listen.address) ? `port ${listen.port}` : formatEndpoint(listen) };
}

/** Names the ports on which gossip goes past the fence, and what mends it: the app's own port, or members and Services that it dials. Empty when there are none. */
export function otherPortsNote(fence: PortFacts): string[] {
  const {
    config: { mode },
    context,
    inspection,
  } = fence;
  const bypass = bypassOf(fence);
  if (mode.kind !== 'transparent') return bypass === undefined ? [] : [advertisedPortText(bypass)];
  const members = inspection.gossip?.onOtherPorts(context.now()) ?? [];
  const services = unfencedServicesNote(context.admission().services, mode.port, mode.peerPorts);
  return members.length > 0 ? [otherPortsText(members, mode.peerPorts), ...services] : services;
}

/** Whether the fence's mode can carry out `stage`. */
export function canEnter({ config }: FenceState, stage: Stage): boolean {
  return STAGE_INDEX[stage] <= STAGE_INDEX[config.ceiling?.stage ?? 'enforce'];
}

/** The stage above the present one. Undefined if the fence cannot go higher. */
export function nextStage(fence: FenceState): Stage | undefined {
  const next = stageAbove(fence.adoption.machine.stage());
  return next !== undefined && canEnter(fence, next) ? next : undefined;
}

/** Whether `to` is above the present stage, and safe to enter. */
export function readyToAdvance(fence: FenceState, to = nextStage(fence)): boolean {
  const { machine, evidence } = fence.adoption;
  if (to === undefined || STAGE_INDEX[to] <= STAGE_INDEX[machine.stage()] || !canEnter(fence, to)) return false;
  return evidence.step(to).readiness === 'safe';
}

/** What is remembered of each peer. `ambiguous` is also set where only gossip says that several members share the address. */
export function peerRecords({ context }: Pick<FenceState, 'context'>, nowMs: number, only?: 'addresses'): PeerRecord[] {
  const admission = context.admission();
  return context.peers
    .records(nowMs, only)
    .map((record) => (admission.shared(record.address) ? { ...record, ambiguous: true } : record));
}

/** Addresses that showed the ring's label within `withinMs` before `nowMs`. */
export function labelledSenders(
  { context }: Pick<FenceState, 'context'>,
  withinMs: number,
  nowMs = context.now(),
): readonly string[] {
  return context.peers
    .records(nowMs, 'addresses')
    .flatMap(({ address, lastOwnMs }) => (nowMs - lastOwnMs <= withinMs ? address : []));
}

/** Addresses that showed a foreign label within the memory window: on rejected frames, or in `records`, which are kept at every stage. */
export function foreignAddresses(
  { config, rejections }: Pick<FenceState, 'config' | 'rejections'>,
  nowMs: number,
  records: readonly PeerRecord[],
): ReadonlySet<string> {
  const seen = new Set(rejections.foreignPeers(nowMs));
  for (const { address, lastForeignMs } of records) {
    if (lastForeignMs > 0 && nowMs - lastForeignMs <= config.memory.windowMs) seen.add(address);
  }
  return seen;
}

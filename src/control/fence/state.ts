/**
 * The interface through which the ring's code, the metrics and the admin API read a fence. It always gives current
 * values. It is read-only, except for stage requests and `rejoin`.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { Bypass } from '../../core/gossip/advertised-port.ts';
import type { PodDirectory } from '../../core/gossip/merge/pod-directory.ts';
import type { RingPorts } from '../../core/gossip/other-ports.ts';
import type { PeerRecord, PeerTable } from '../../core/gossip/peers.ts';
import type { KnownPods } from '../../core/policy/allowances.ts';
import type { AppModes, LearnedLabel } from '../../core/policy/learned-label.ts';
import { STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { FenceTls } from '../../inputs/config/secrets/certificates.ts';
import type { FenceAdmission } from '../../inputs/discovery/admission.ts';
import { isWildcard } from '../../proxy/addresses.ts';
import type { DataPath, FenceContext } from '../../proxy/contract.ts';
import type { Evidence, LabelRegression, StaleDestination } from '../adoption/readiness/evidence.ts';
import type { Removable, Step } from '../adoption/readiness/readiness.ts';
import type { Situation } from '../adoption/readiness/situation.ts';
import { type StageMachine, stageAbove } from '../adoption/stage-guard.ts';
import type { FenceStart } from '../adoption/start/first-stage.ts';
import type { StateFile } from '../adoption/state-file.ts';
import type { Symptoms } from '../health/symptoms.ts';
import type { CutOff } from '../identity/cut-off/cut-off.ts';
import type { IsolationWatch } from '../identity/isolated-app.ts';
import type { MissingMember } from '../identity/missing-members.ts';
import type { VetoedJoin } from '../identity/repair/join-retries.ts';
import type { Rejoined } from '../identity/repair/rejoin.ts';
import type { RecentRejections } from '../telemetry/recent-rejections.ts';
import type { FenceInspection } from './inspection.ts';
import type { OwnAddresses } from './own-addresses.ts';
import type { UnusedPort } from './unused-port.ts';

export interface FenceState {
  /** The configuration in effect. A reload replaces it, so do not cache it. */
  readonly config: FenceConfig;
  readonly env: {
    readonly clock: Clock;
    readonly stateFile?: Pick<StateFile, 'problem'> | undefined;
    readonly pods?: PodDirectory;
    readonly foundRunning?: boolean;
    readonly starts?: ReadonlyMap<string, FenceStart>;
    readonly podUid?: string;
    readonly podRecords?: KnownPods;
    readonly ringPorts?: () => RingPorts;
  };
  /** Which frames carry the label: the configured label modes, combined with those learned from the app. */
  readonly labelModes: AppModes;
  /** See learned-modes.ts. */
  readonly app: { readonly learned: LearnedLabel | undefined };
  /** See app-modes.ts and unstopped-peers.ts. */
  readonly appLabel: { verifiesLabel(): boolean | undefined };
  readonly unstoppedPeers: { addresses(): readonly string[] | undefined };
  readonly context: Pick<FenceContext, 'now' | 'admission'> & {
    readonly peers: Pick<PeerTable, 'records' | 'evictions'>;
  };
  readonly path: Pick<
    DataPath,
    | 'engine'
    | 'counts'
    | 'appUp'
    | 'bypassDropped'
    | 'whyTaken'
    | 'whyBypassed'
    | 'absences'
    | 'isBlocked'
    | 'floodGuard'
  >;
  /** Why the fence chose its engine (the `portable` or `linux` implementation of the data path), in one line. */
  readonly engineReason: string;
  readonly rejections: Omit<RecentRejections, 'note' | 'excerpt'>;
  readonly inspection: Omit<FenceInspection, 'payload' | 'queues' | 'inspect' | 'rules' | 'start' | 'stop'>;
  readonly tls: Pick<FenceTls, 'notAfterMs' | 'problem'>;
  readonly adoption: {
    readonly machine: StageMachine;
    readonly admission: Pick<
      FenceAdmission,
      'sources' | 'expected' | 'namedBy' | 'wasRecentlyListed' | 'arePodsCurrent' | 'releasePodsAt'
    >;
    readonly evidence: AdoptionEvidence;
    /**
     * The addresses that DNS or the API server lists, but that have no alive member. Empty while the fence does not
     * know the app's member list.
     */
    missing(): readonly MissingMember[];
    readonly loneApp: Pick<IsolationWatch, 'isIsolated' | 'unmet'>;
    readonly unusedPort: Pick<UnusedPort, 'isUnused' | 'isIdle' | 'isAppStarting' | 'ringStages' | 'isRingPort'>;
    readonly own: OwnAddresses;
    /** The members that a fence is cutting off from the ring. This can include the app itself. */
    cutOffs(): readonly CutOff[];
    /** See `Fleet.recheck`. */
    recheckFences(): Promise<boolean>;
    /** When a member was last known to be cut off, or 0 if never. */
    lastCutOffMs(): number;
    /** Joins the halves of a split ring. A string result explains why nothing was tried. Never rejects. */
    rejoin(): Promise<readonly Rejoined[] | string>;
    /** The addresses of members whose failed join cannot be retried without the gossip keys. */
    joinsWithoutKeys(): readonly string[];
    /** The failed joins that the fence does not retry, because that might merge two rings. */
    vetoedJoins(): readonly VetoedJoin[];
    /** `state` returns undefined unless `transparent.kernelPath` is set. */
    readonly kernelPath: { state(): KernelPathState | undefined };
  };
  readonly symptoms: { read(): Symptoms };
  /** All counter buffers of this fence. `readCounters` sums them. */
  counterBuffers(): readonly ArrayBufferLike[];
}

export interface KernelPathState {
  /** Why the kernel path is closed, as an escaped clause that follows "because". Undefined while the path is open. */
  readonly whyClosed: string | undefined;
}

/**
 * The facts about the ring's other members, and whether those facts make each stage safe to enter. The data is at most
 * about a second old.
 */
export interface AdoptionEvidence {
  situation(): Situation;
  evidence(): readonly Evidence[];
  invalidate(): void;
  step(to: Stage): Step;
  /** The peers that stopped sending our label and now send unlabelled frames, most recent first. */
  labelRegressions(): readonly LabelRegression[];
  /** When a member last stopped sending the label, or 0 if never. That member's fence was lowered or has stopped. */
  lastLabelLossMs(): number;
  /** The addresses that the app still sends to although DNS no longer lists them, most recent first. */
  staleDestinations(): readonly StaleDestination[];
  /** How many addresses are known to be shared by several members. */
  ambiguous(): number;
  /**
   * Whether the fence needs newer probe responses before it changes its stage. This is the case if the change looks
   * safe only because of old responses.
   */
  needsFreshAnswers(step: Step): boolean;
  /** Whether the fence could be removed without affecting gossip. */
  removable(): Removable;
}

/** Whether the app's outbound traffic passes through the fence. */
export function guardsOutbound({ mode }: FenceConfig): boolean {
  return mode.kind === 'transparent' || mode.appInside === true;
}

/**
 * Returns the cluster label that a sidecar proposes for its ring, in hex. This is the app's label, or the ring's name
 * if the app sets no label. Returns null until the app has revealed its label. Returns undefined if the fence proposes
 * no label.
 *
 * The apps of two rings may have the same label. A list of members can tell those rings apart, but a CIDR cannot. So a
 * fence with `admit.cidrs` proposes no label.
 */
export function wantedLabelOf({ config, app: { learned } }: FenceState): string | null | undefined {
  const { takesAppLabel, learnedModes, sources, cidrs, cluster } = config;
  if (!takesAppLabel || learnedModes.length === 0 || sources.length === 0 || cidrs.length > 0) return undefined;
  if (learned === undefined) return null;
  return hexOf(learned.label.length > 0 ? learned.label : cluster);
}

/**
 * Returns the address and port that the app advertises, if that address differs from the one that DNS or the API server
 * lists for the app. Other fences use the result to recognise the member.
 */
export function natEndpointOf({ inspection: { gossip }, adoption }: FenceState): { readonly advertises?: string } {
  const app = gossip?.member(gossip.app() ?? '');
  if (app === undefined) return {};
  const listed = adoption.admission.expected();
  const isUsual = adoption.own.has(app.address) && (listed.length === 0 || listed.includes(app.address));
  return isUsual ? {} : { advertises: formatEndpoint(app) };
}

type PodFields = Readonly<Partial<Record<'podUid' | 'podNamespace' | 'podName', string>>>;

/** Identifies the app's pod to other fences, which record it as the holder of an allowance. Empty outside a gateway. */
export function podFieldsOf({ env: { podUid, podRecords } }: FenceState): PodFields {
  if (podUid === undefined) return {};
  const { namespace, name } = podRecords?.get(podUid) ?? {};
  return namespace === undefined || name === undefined
    ? { podUid }
    : { podUid, podNamespace: namespace, podName: name };
}

type PortFacts = Pick<FenceState, 'config' | 'context' | 'inspection'>;

/**
 * In listen mode, detects that the app advertises an endpoint that bypasses the fence. Returns that endpoint, and a
 * description of what it should advertise instead.
 */
export function bypassOf({ config: { mode }, context, inspection }: PortFacts): Bypass | undefined {
  const advertised = inspection.gossip?.advertisedPort?.pastFence(context.now());
  if (advertised === undefined || mode.kind !== 'listen') return undefined;
  const { listen } = mode;
  return { advertised, fence: isWildcard(listen.address) ? `port ${listen.port}` : formatEndpoint(listen) };
}

/** Whether the fence's mode supports `stage`. */
export function canEnter({ config }: FenceState, stage: Stage): boolean {
  return STAGE_INDEX[stage] <= STAGE_INDEX[config.ceiling?.stage ?? 'enforce'];
}

/** Returns the stage above the current one. Undefined if the fence cannot go higher. */
export function nextStage(fence: FenceState): Stage | undefined {
  const next = stageAbove(fence.adoption.machine.stage());
  return next !== undefined && canEnter(fence, next) ? next : undefined;
}

/** Whether `to` is above the current stage, and safe to enter. */
export function readyToAdvance(fence: FenceState, to = nextStage(fence)): boolean {
  const { machine, evidence } = fence.adoption;
  if (to === undefined || STAGE_INDEX[to] <= STAGE_INDEX[machine.stage()] || !canEnter(fence, to)) return false;
  return evidence.step(to).readiness === 'safe';
}

/**
 * Returns the record of each peer. If gossip shows that several members share a peer's address, the returned record has
 * `ambiguous: true`, even if the record in the peer table does not.
 */
export function peerRecords({ context }: Pick<FenceState, 'context'>, nowMs: number, only?: 'addresses'): PeerRecord[] {
  const admission = context.admission();
  return context.peers
    .records(nowMs, only)
    .map((record) => (admission.shared(record.address) ? { ...record, ambiguous: true } : record));
}

/** Returns the addresses that sent the ring's label within `withinMs` before `nowMs`. */
export function labelledSenders(
  { context }: Pick<FenceState, 'context'>,
  withinMs: number,
  nowMs = context.now(),
): readonly string[] {
  return context.peers
    .records(nowMs, 'addresses')
    .flatMap(({ address, lastOwnMs }) => (nowMs - lastOwnMs <= withinMs ? address : []));
}

/** The interfaces between a fence, its ring, its process and its own components. */

import type { Clock } from '../../base/process/clock.ts';
import type { DirectoryPod, PodDirectory } from '../../core/gossip/merge/pod-directory.ts';
import type { AppContact, Contact } from '../../core/gossip/open-joins.ts';
import type { RingPorts } from '../../core/gossip/other-ports.ts';
import type { Stage } from '../../core/policy/stage.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import type { FenceTls } from '../../inputs/config/secrets/certificates.ts';
import type { LastGoodFiles } from '../../inputs/config/secrets/watched-files.ts';
import type { Discovery } from '../../inputs/discovery/discovery.ts';
import type { PodRecords } from '../../inputs/discovery/pod-records.ts';
import type { Absence, DataPath, Fault, FenceContext, Rejection } from '../../proxy/contract.ts';
import type { InspectionScheduler } from '../../proxy/inspection/scheduler.ts';
import type { LabelProofs } from '../../proxy/label-proofs.ts';
import type { Network } from '../../proxy/network.ts';
import type { StepOrder } from '../adoption/manual-step.ts';
import type { FenceStart, FirstStage } from '../adoption/start/first-stage.ts';
import type { StateFile } from '../adoption/state-file.ts';
import type { LabelVerification } from '../adoption/state-format.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';
import type { SharedAnswers } from '../probe/shared-answers.ts';
import type { GatewayState } from '../telemetry/gateway-state.ts';
import type { MergeFindings } from '../telemetry/log/ring-log.ts';
import type { RecentRejections } from '../telemetry/recent-rejections.ts';
import type { Engines } from './engines.ts';
import type { FenceInspection } from './inspection.ts';
import type { RingLeader } from './leader.ts';
import type { LearnedModes } from './learned-modes.ts';
import type { FenceRuleSet } from './rules.ts';
import type { ScanThrottle } from './scan-throttle.ts';
import type { FenceSettings } from './settings.ts';

export interface FenceRing {
  readonly discovery: Discovery;
  readonly answers: SharedAnswers;
  readonly leader: RingLeader;
  /** The position of the last `ringfence stage` command that this process knows of. */
  lastOrder(): StepOrder;
  /** The stage to which a `--fleet` command has lowered the ring, unless a later command has raised it again. */
  loweredStage(): Stage | undefined;
}

/** Receives a fence's events, usually to log them. Each text is one escaped line. */
export interface FenceSink {
  rejection(fence: string, rejection: Rejection): void;
  fault(fence: string, fault: Fault): void;
  absence(fence: string, absence: Absence): void;
  /** Reports an action of the fence itself, such as a stage change. */
  log(fence: string, level: 'info' | 'warn', message: string, fields?: object): void;
  /** Called every few seconds while inspection is on. */
  findings(fence: string, findings: MergeFindings, nowMs: number): void;
}

export interface FenceEnv {
  readonly sink: FenceSink;
  readonly scheduler: InspectionScheduler;
  readonly clock: Clock;
  readonly engines: Pick<Engines, 'choose'>;
  readonly lastGoodFiles?: LastGoodFiles;
  /** Keeps stages across restarts. */
  readonly stateFile: StateFile | undefined;
  /** The port of the admin API, both here and at every other member. If it is 0, no other fence is queried. */
  readonly adminPort: number;
  /** Outside a gateway: the token with which other fences sign the `--fleet` commands that they report. */
  readonly commandToken?: string;
  /** The network namespace of the app. */
  readonly network: Network;
  /**
   * Whether the address belongs to a member of any ring, according to the API server. If so, the local fence may ask
   * the fence at that address for its cluster label, even if the address is not on the allowlist.
   */
  readonly isPod?: (address: string) => boolean;
  readonly podAt?: GatewayState['podAt'];
  /** The pods of all rings, according to the API server. */
  readonly pods?: PodDirectory;
  /** Whether the gateway on the pod's node confirms that the pod has the address now. */
  readonly podHasAddress?: (pod: DirectoryPod, address: string) => Promise<boolean>;
  /** At a gateway: the member pods by UID. */
  readonly podRecords?: PodRecords;
  /** At a gateway: called when the fence of one of the ring's pods has responded at the address. */
  readonly onPodFound?: (uid: string, address: string) => void;
  /** Whether the app was gossiping before the fence started. By default the app is assumed to be new. */
  readonly foundRunning?: boolean;
  /**
   * At a gateway: whether the app was running in a pod in which the gateway found no nftables rules, as after a reboot.
   * Rules that are too old for PortWatch are not found either.
   */
  readonly ranUnfenced?: boolean;
  /** At a gateway: the UID of the app's pod. */
  readonly podUid?: string;
  /** At a gateway: the gossip ports of the ring's other pods. They change while the fence runs. */
  readonly ringPorts?: () => RingPorts;
  /**
   * The initial data for each fence of this app, keyed by ring name. For example, a new fence takes over the state of
   * its predecessor.
   */
  readonly starts?: ReadonlyMap<string, FenceStart>;
}

export interface App {
  /**
   * Returns the app's gossip transport, such as `native` or `dskit`. If none is configured, returns the transport that
   * the fence has seen in gossip.
   */
  transport(): Contact['transport'] | undefined;
  /**
   * Requests the app's member table. The result is never cached, and does not update the fence's own list of members.
   * Rejects if the network namespace has disappeared.
   */
  table(contact: AppContact): Promise<PushPullAnswer>;
  /** Like `table`, but the push/pull also sends `rows` to the app. */
  pushRows(contact: AppContact, rows: readonly PushPullNode[], readsInstances?: boolean): Promise<PushPullAnswer>;
  /**
   * Requests the app's member table, and updates the fence's own list of members from it. Concurrent calls share one
   * request. Resolves to true on success. Never rejects.
   */
  refreshView(): Promise<boolean>;
  /**
   * Like `table`, for use while a frame to `peerAddress` waits. It works before the fence has decoded any gossip.
   * `transportBefore` is the app's transport from the state file. Resolves to undefined if the fence does not know yet
   * how to contact the app. Never rejects.
   */
  tableForFrame(peerAddress: string, transportBefore?: Contact['transport']): Promise<PushPullAnswer | undefined>;
}

/** Probes the app for its cluster label (app-modes.ts). */
export interface LabelVerifier {
  /**
   * Checks whether the app really uses a cluster label that was seen on an outbound frame. Resolves once the fence has
   * applied the result. Never rejects.
   */
  verifyLabel(label: Uint8Array, contact: AppContact): Promise<void>;
  /** Like `verifyLabel`, for the label of a peer's stream that the fence cannot decrypt. */
  tryPeerLabel(label: Uint8Array, contact: AppContact): Promise<void>;
  /** Whether the app rejects other cluster labels. Undefined unless the app has shown this since it last started. */
  verifiesLabel(): boolean | undefined;
  /** Undefined if a later process could not tell whether the result is about the same run of the app. */
  verificationToStore(): LabelVerification | undefined;
}

/**
 * The collaborators of a fence's components, in the order in which `Fence` creates them. Each component picks those
 * that it uses. None is ever replaced, so a component may keep them.
 */
export interface FenceParts {
  readonly ring: FenceRing;
  readonly env: FenceEnv;
  readonly tls: FenceTls;
  readonly settings: Readonly<Pick<FenceSettings, 'current' | 'incoming'>>;
  /** Logs an action of the fence itself. `message` is one escaped line. */
  readonly log: (level: 'info' | 'warn', message: string, fields?: object) => void;
  readonly firstStage: FirstStage;
  readonly labels: LearnedModes;
  readonly rules: FenceRuleSet;
  readonly rejections: Pick<RecentRejections, 'rejections' | 'foreignPeers'>;
  readonly proofs: LabelProofs;
  readonly inspection: FenceInspection;
  readonly context: FenceContext;
  readonly path: DataPath;
  readonly counterBuffers: () => readonly ArrayBufferLike[];
  readonly appLabel: LabelVerifier;
  readonly app: App;
  readonly rest: Pick<ScanThrottle, 'isResting' | 'noteChange'>;
}

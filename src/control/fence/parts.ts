/** What a fence gets from its ring and its process, and what its parts get from the fence. */

import type { Clock } from '../../base/process/clock.ts';
import type { DirectoryPod, PodDirectory } from '../../core/gossip/merge/pod-directory.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import type { AppModes, LearnedLabel } from '../../core/policy/learned-label.ts';
import type { Stage } from '../../core/policy/stage.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { FenceTls } from '../../inputs/config/secrets/certificates.ts';
import type { LastGoodFiles } from '../../inputs/config/secrets/watched-files.ts';
import type { Discovery } from '../../inputs/discovery/discovery.ts';
import type { Absence, DataPath, Fault, FenceContext, FenceRules, Rejection } from '../../proxy/contract.ts';
import type { InspectionScheduler } from '../../proxy/inspection/scheduler.ts';
import type { LabelProofs } from '../../proxy/label-proofs.ts';
import type { Network } from '../../proxy/network.ts';
import type { FenceStart, FirstStage } from '../adoption/first-stage.ts';
import type { StepOrder } from '../adoption/manual-step.ts';
import type { StateFile } from '../adoption/state-file.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';
import type { SharedAnswers } from '../probe/shared-answers.ts';
import type { GatewayState } from '../telemetry/gateway-state.ts';
import type { MergeFindings } from '../telemetry/log/ring-log.ts';
import type { RecentRejections } from '../telemetry/recent-rejections.ts';
import type { Engines } from './engines.ts';
import type { FenceInspection } from './inspection.ts';
import type { RingLeader } from './leader.ts';
import type { Rest } from './rest.ts';
import type { RulesChange } from './rules.ts';

/** What the fences of one ring share. */
export interface FenceRing {
  readonly discovery: Discovery;
  readonly answers: SharedAnswers;
  readonly leader: RingLeader;
  /** The order of the last `ringfence stage` command that this process knows for the ring. */
  lastOrder(): StepOrder;
}

/** Where a fence reports what happens, usually the log. Texts are one line, escaped. */
export interface FenceSink {
  rejection(fence: string, rejection: Rejection): void;
  fault(fence: string, fault: Fault): void;
  absence(fence: string, absence: Absence): void;
  /** Reports what a fence does by itself, such as a change of its stage. */
  say(fence: string, level: 'info' | 'warn', message: string, fields?: object): void;
  /** Called every few seconds while inspection is on. */
  findings(fence: string, findings: MergeFindings, nowMs: number): void;
}

/** What a fence gets from its process. */
export interface FenceEnv {
  readonly sink: FenceSink;
  readonly scheduler: InspectionScheduler;
  readonly clock: Clock;
  readonly engines: Pick<Engines, 'choose'>;
  readonly lastGoodFiles?: LastGoodFiles;
  /** Keeps stages across restarts. */
  readonly stateFile: StateFile | undefined;
  /** The port of the admin API, here and at every other member. With 0 no other fence is asked. */
  readonly adminPort: number;
  /** The network namespace of the app. */
  readonly network: Network;
  /** Whether the API server lists the address for a member of any ring. The fence there is asked for its label, even if it is not admitted. */
  readonly isPod?: (address: string) => boolean;
  readonly podAt?: GatewayState['podAt'];
  /** The pods of all rings, according to the API server. */
  readonly pods?: PodDirectory;
  /** Whether the gateway of the pod's node finds the pod at the address now. */
  readonly podHasAddress?: (pod: DirectoryPod, address: string) => Promise<boolean>;
  /** Whether the app was gossiping before the fence started. By default the app is taken to be new. */
  readonly foundRunning?: boolean;
  /** At a gateway: the UID of the app's pod. */
  readonly podUid?: string;
  /** What is known about the start of the app's fences, by ring. */
  readonly starts?: ReadonlyMap<string, FenceStart>;
}

/** The transport to speak to the app, and an address whose family is tried first. */
export type AppContact = Omit<Contact, 'atMs'>;

/** The app behind a fence (app.ts). */
export interface App {
  /** As configured, or else as gossip has shown. */
  transport(): Contact['transport'] | undefined;
  /** Asks for the member table. The answer is always fresh, and feeds nothing. Rejects if the network namespace has disappeared. */
  table(contact: AppContact): Promise<PushPullAnswer>;
  /** The same, in a push/pull that brings `rows` to the app. */
  tell(contact: AppContact, rows: readonly PushPullNode[], readsInstances?: boolean): Promise<PushPullAnswer>;
  /** Feeds the member table to the gossip view, one question at a time. Resolves to whether it did. Never rejects. */
  refreshView(): Promise<boolean>;
}

/** What a fence has learned of its app's label (app-modes.ts). */
export interface LearnedModes {
  /** Undefined until the app has shown its label, and where the fence learns nothing. */
  readonly learned: LearnedLabel | undefined;
  /** The label modes under a configuration, as the same object until they change. */
  of(config: FenceConfig): AppModes;
  /** Call it before the rules get a new stage. */
  enter(stage: Stage): void;
  /** Asks the app whether it has the label of an outbound frame. Resolves once the answer is in force. Never rejects. */
  ask(label: Uint8Array, contact: AppContact): Promise<void>;
}

/** The fence as its parts see it. `path` does not exist yet while they are created. */
export interface FenceParts {
  readonly ring: FenceRing;
  readonly env: FenceEnv;
  /** The configuration in force. */
  readonly config: FenceConfig;
  /** The configuration that `reconfigure` is putting in force, and otherwise `config`. A new stage is judged by its label modes and its ceiling. */
  readonly incoming: FenceConfig;
  readonly firstStage: FirstStage;
  /** The label modes in force: the written ones, and those that were learned from the app. */
  readonly labelModes: AppModes;
  readonly appLabel: LearnedModes;
  readonly app: App;
  readonly rules: { readonly current: FenceRules };
  readonly context: FenceContext;
  readonly rejections: Pick<RecentRejections, 'rejections' | 'foreignPeers'>;
  readonly proofs: LabelProofs;
  readonly inspection: FenceInspection;
  readonly tls: FenceTls;
  readonly rest: Pick<Rest, 'isResting' | 'noteNews'>;
  readonly path: DataPath;
  counterBuffers(): readonly ArrayBufferLike[];
  /** Changes the rules from the next frame on. Resolves once the engine's thread uses them too. The caller judges whether the change is safe. */
  setRules(change: RulesChange): Promise<void>;
  /** Logs what the fence does by itself. `message` is one line, escaped. */
  say(level: 'info' | 'warn', message: string, fields?: object): void;
}

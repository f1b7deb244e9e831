import type { Bypass } from '../../core/gossip/advertised-port.ts';
import { appLabelMismatch } from '../../core/gossip/app-label.ts';
import { type MergeAlarm, WARM_UP_MS } from '../../core/gossip/merge/alarms.ts';
import type { MergeWarning } from '../../core/gossip/merge/warnings.ts';
import type { WrongAddress } from '../../core/gossip/wrong-addresses.ts';
import type { Admission } from '../../core/policy/admission.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { SourceStatus } from '../../inputs/discovery/resolver.ts';
import type { Absences } from '../../proxy/contract.ts';
import { autoWaitMs } from '../adoption/readiness/fully-fenced.ts';
import type { Step } from '../adoption/readiness/readiness.ts';
import { hasOtherLabel, knowsMembers, whyUnreadable } from '../adoption/readiness/situation.ts';
import { mergeAlarmsOf, mergeWarningsOf } from '../fence/merge-findings.ts';
import { type MatchedTraffic, matchedTrafficOf } from '../fence/own-senders.ts';
import { bypassOf, type FenceState, type KernelPathState, nextStage, readyToAdvance } from '../fence/state.ts';
import { isPortUnconfirmed, type MissedPort, missedPortsOf } from '../fence/unfenced-ports.ts';
import { type UnreadProtection, unreadProtectionOf } from '../fence/unread-protection.ts';
import type { Symptoms } from '../health/symptoms.ts';
import type { CutOff } from '../identity/cut-off/cut-off.ts';
import { REJECTION_ROWS_MAX, type RejectionRow } from '../telemetry/recent-rejections.ts';
import { hasWrongAppKey } from './deviations.ts';
import { otherProtocolOf, wrongAddressesOf } from './health-problems.ts';

export interface FenceReading {
  readonly config: FenceConfig;
  /** The member name of the fence's app in gossip. */
  readonly app: string | undefined;
  /** Whether the fence reached its app on the last attempt. Undefined before the first attempt. */
  readonly isAppUp: boolean | undefined;
  /**
   * Whether the fence is idle. A fence is idle if its app has never opened the gossip port, and its stage differs from
   * the ring's stage by at most one. Reports ignore idle fences when they determine the ring's stage.
   */
  readonly isIdle: boolean;
  /** Whether the fence knows of another fence in the ring that has a gossiping app. */
  readonly knowsGossipingFence: boolean;
  /** Whether the app may be gossiping on another port than the fence's. */
  readonly isPortUnconfirmed: boolean;
  /** The gossip port at which other members reach the fence's app. */
  readonly port: number;
  readonly startedMs: number;
  /** Whether the app was already running when the fence started. */
  readonly foundRunning: boolean;
  readonly stage: Stage;
  readonly stageSinceMs: number;
  /** Whether the fence's stage is not known yet. */
  readonly starting: boolean;
  /** Whether a user has lowered the fence's stage. Turning off filtering also counts as lowering the stage. */
  readonly isManuallyLowered: boolean;
  readonly auto: boolean;
  /** How long the next stage must remain safe before the fence advances to it automatically. */
  readonly settleMs: number;
  /** What the fence is waiting for before it advances to the next stage automatically. */
  readonly waitsFor: string | undefined;
  /** The step to the next stage, if there is one. */
  readonly step: Step | undefined;
  /** Whether the next stage looks safe only because of responses that are too old. */
  readonly needsFreshAnswers: boolean;
  /** The higher stages that the fence could safely enter. */
  readonly safeStages: readonly Stage[];
  readonly admission: Admission;
  readonly inspects: boolean;
  /** Whether the fence has gossip keys, but none of them decrypts the ring's gossip. */
  readonly hasWrongKeys: boolean;
  /** Whether the fence's keys decrypt a peer's gossip but not the app's. That means that the app has the wrong key. */
  readonly hasWrongAppKey: boolean;
  /**
   * Whether the fence adds or strips the cluster label because of app.takes, although its app sends the opposite. The
   * fence cannot check that setting.
   */
  readonly hasUnverifiedLabelMode: boolean;
  /** Set if the fence's app advertises a port that bypasses the fence. */
  readonly bypass: Bypass | undefined;
  /** Set if the fence's app runs as a user whose outbound gossip bypasses the fence. */
  readonly wrongUser: string | undefined;
  /** Whether the fence has seen a full member table recently. */
  readonly knowsMembers: boolean;
  /** Why the fence cannot read a member table, and what it needs. Undefined if it only has to wait for one. */
  readonly whyUnreadable: string | undefined;
  readonly unreadProtection: UnreadProtection | undefined;
  /**
   * Whether any rules define which members belong to the ring. Without them, another ring can be recognised only by its
   * label.
   */
  readonly hasIdentityRules: boolean;
  readonly warmingUp: boolean;
  readonly cutOffs: readonly CutOff[];
  /** When a member was last known to be cut off, or 0 if never. */
  readonly lastCutOffMs: number;
  /** When a member last stopped sending the cluster label, or 0 if never. */
  readonly lastLabelLossMs: number;
  /** While the app receives no gossip, the addresses of the listed apps that receive none either. */
  readonly unmet: readonly string[];
  readonly missedPorts: readonly MissedPort[];
  readonly wrongAddresses: readonly WrongAddress[];
  readonly otherProtocol: string | undefined;
  readonly symptoms: Symptoms;
  /** The state of the DNS names and pod selections on the allowlist. */
  readonly sources: readonly SourceStatus[];
  readonly alarms: readonly MergeAlarm[];
  readonly warnings: readonly MergeWarning[];
  readonly foreignTraffic: MatchedTraffic;
  readonly rejections: readonly RejectionRow[];
  /** The fence's recent downtime. Undefined if the fence has no kernel fallback. */
  readonly absences: Absences | undefined;
  /** Whether the kernel path is open, and if not, why. Undefined unless `transparent.kernelPath` is set. */
  readonly kernelPath: KernelPathState | undefined;
}

export function readFence(fence: FenceState, nowMs: number): FenceReading {
  const { gossip } = fence.inspection;
  const { machine, evidence } = fence.adoption;
  const situation = evidence.situation();
  const next = nextStage(fence);
  const { sends, takes } = fence.labelModes;
  // Most rings adopt the cluster label that their apps use, but only some seconds after startup. Until then, the app's
  // label may differ from the fence's label. So report a mismatch only after WARM_UP_MS.
  const keepsOtherLabel = hasOtherLabel(situation) && nowMs - situation.watchedSinceMs > WARM_UP_MS;
  return {
    config: fence.config,
    app: gossip?.app(),
    isAppUp: fence.path.appUp(),
    isIdle: fence.adoption.unusedPort.isIdle(),
    knowsGossipingFence: fence.adoption.unusedPort.ringStages().length > 0,
    isPortUnconfirmed: isPortUnconfirmed(fence),
    port: fence.adoption.own.port,
    startedMs: situation.watchedSinceMs,
    foundRunning: fence.env.foundRunning === true,
    stage: machine.stage(),
    stageSinceMs: machine.sinceMs(),
    starting: machine.starting(),
    isManuallyLowered: machine.isManuallyLowered(),
    auto: machine.auto(),
    settleMs: autoWaitMs(situation, fence.config.adoption.settleMs),
    waitsFor: machine.waitsFor(),
    step: next === undefined ? undefined : evidence.step(next),
    needsFreshAnswers: next !== undefined && evidence.needsFreshAnswers(evidence.step(next)),
    safeStages: STAGES.filter((to) => readyToAdvance(fence, to)),
    admission: fence.context.admission(),
    inspects: gossip !== undefined,
    hasWrongKeys: fence.inspection.keysMismatch() === true,
    hasWrongAppKey: hasWrongAppKey(fence),
    hasUnverifiedLabelMode: !fence.config.learnedModes.includes('takes') && takes !== 'any' && takes !== sends,
    bypass: bypassOf(fence),
    wrongUser: fence.path.whyBypassed?.(),
    knowsMembers: knowsMembers(situation),
    whyUnreadable:
      whyUnreadable(situation) ??
      (keepsOtherLabel ? appLabelMismatch(situation.appLabel, situation.labelModes.sends) : undefined),
    unreadProtection: unreadProtectionOf(fence),
    hasIdentityRules: gossip?.hasIdentityRules() ?? false,
    warmingUp: gossip?.warmingUp(nowMs) ?? true,
    cutOffs: fence.adoption.cutOffs(),
    lastCutOffMs: fence.adoption.lastCutOffMs(),
    lastLabelLossMs: evidence.lastLabelLossMs(),
    unmet: fence.adoption.loneApp.unmet(),
    missedPorts: missedPortsOf(fence),
    wrongAddresses: wrongAddressesOf(fence, nowMs),
    otherProtocol: otherProtocolOf(fence),
    symptoms: fence.symptoms.read(),
    sources: fence.adoption.admission.sources(),
    alarms: mergeAlarmsOf(fence, nowMs),
    warnings: mergeWarningsOf(fence, nowMs),
    foreignTraffic: matchedTrafficOf(fence, nowMs),
    rejections: fence.rejections.rejections(REJECTION_ROWS_MAX),
    absences: fence.path.absences?.(),
    kernelPath: fence.adoption.kernelPath.state(),
  };
}

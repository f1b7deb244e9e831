/**
 * Decides how a sidecar or host fence follows a `--fleet` command that it did not receive, because it was down, cut off
 * or not yet created. Gateways have their own mechanism (modes/leader/stage/fleet-steps.ts). No I/O.
 */

import { isBelow, STAGES, type Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { endedLocally, type FleetStep, highestOrder, isAfter, isBehind, type ManualStep } from './manual-step.ts';
import { areFarApart } from './stage-guard.ts';

export const STAGE_SETTINGS = [...STAGES, 'auto', 'unset'] as const;
export type StageSetting = (typeof STAGE_SETTINGS)[number];

/** A gateway reports `gateway`, because its settings never end a command. */
export const REPORTED_SETTINGS = [...STAGE_SETTINGS, 'gateway'] as const;
type ReportedSetting = (typeof REPORTED_SETTINGS)[number];

export function stageSettingOf({ stage, auto }: Pick<FenceConfig, 'stage' | 'auto'>): StageSetting {
  return stage ?? (auto ? 'auto' : 'unset');
}

/** Whether a change of the setting ends a command. Removing the setting chooses no stage, so it does not. */
export function endsCommand(before: StageSetting, now: StageSetting): boolean {
  return now !== before && now !== 'unset';
}

/** The ring's last `--fleet` command, as one fence reports it. If it has `ended`, `stage` is that fence's stage. */
export interface ReportedCommand extends FleetStep {
  /** The setting that the command overrides at that fence. */
  readonly setting: ReportedSetting;
}

/** Returns what a fence at `stage` reports to other fences. A command without `--fleet` concerns only this fence. */
export function reportedCommandOf(
  own: ManualStep | undefined,
  stage: Stage,
  setting: ReportedSetting,
): ReportedCommand | undefined {
  if (own === undefined || own.atMs === 0 || (!own.isFleet && own.kind !== 'ended')) return undefined;
  const { kind, sequence, atMs } = own;
  return { kind, stage: kind === 'ended' ? stage : own.stage, sequence, atMs, setting };
}

export interface FollowingFence {
  readonly stage: Stage;
  readonly isProvisional: boolean;
  readonly own: ManualStep | undefined;
  readonly setting: StageSetting;
  /**
   * When the fence started, on the wall clock, if its setting was new then and has not changed since. That is the case
   * in every new pod.
   */
  readonly configuredAtMs: number | undefined;
  /** Whether the fence has started at a newly configured stage, and its app may not have joined the ring yet. */
  readonly isJoining: boolean;
  /** When the fence entered its stage, on the wall clock. That may have been before a restart. */
  readonly enteredAtMs: number;
}

export interface CatchUp {
  readonly stage: Stage;
  readonly manualStep: ManualStep;
  /** Set if the fence's setting has prevailed, although another fence may yet show that the command overrides it. */
  readonly isTentative?: true;
}

/** Returns the fence's new stage and record, or undefined if the command does not concern the fence. */
export function catchUpWith(command: ReportedCommand, fence: FollowingFence): CatchUp | undefined {
  const { stage, own, setting, configuredAtMs = 0 } = fence;
  if (!isMissed(command, fence)) return rejoinAfterNewSetting(command, fence);
  // A provisional stage is about to be replaced by the ring's current one, which may be newer than the command.
  if (fence.isProvisional && command.kind !== 'down') return undefined;
  const order = highestOrder([own, command]);
  const isOlder = command.atMs < configuredAtMs;
  if (command.kind !== 'ended' && (!isOlder || overridesSetting(command, fence))) {
    const from = own?.kind === 'down' && command.kind === 'down' ? own.from : stage;
    return {
      stage: command.stage,
      manualStep: { kind: command.kind, stage: command.stage, ...order, isFleet: true, from },
    };
  }
  // The command is over, or the setting is the newer choice. The fence still joins a ring that would cut it off, and
  // advances to its configured stage from there. It is never raised above a stage that was configured later.
  const mayMove = !isOlder || !isFixed(setting) || isBelow(command.stage, stage);
  const to = fence.isProvisional || (areFarApart([stage, command.stage]) && mayMove) ? command.stage : stage;
  return { stage: to, manualStep: endedLocally(to, order), ...(isOlder && { isTentative: true }) };
}

/** A restart with a new setting has ended the command, but the ring may still be too far below the configured stage. */
function rejoinAfterNewSetting(command: ReportedCommand, fence: FollowingFence): CatchUp | undefined {
  const { stage, own, isJoining } = fence;
  if (!isJoining || own?.kind !== 'ended' || isBehind(command, own)) return undefined;
  if (!isBelow(command.stage, stage) || !areFarApart([stage, command.stage])) return undefined;
  return { stage: command.stage, manualStep: endedLocally(command.stage, own) };
}

/** If the order of two commands is unclear, the one that lowers the stage wins (manual-step.ts). */
function isMissed(command: ReportedCommand, { stage, own, enteredAtMs }: FollowingFence): boolean {
  if (own === undefined) return true;
  const lowers = command.kind === 'down' && isBelow(command.stage, stage);
  if (lowers && !isAfter(own, command)) return true;
  // A command without `--fleet` has no number of its own, so it may be newer than one that the fence had not heard of.
  const mayOwnBeNewer = own.kind === 'down' && !own.isFleet && command.atMs <= enteredAtMs;
  return isAfter(command, own) && !mayOwnBeNewer;
}

/**
 * Whether a command overrides the setting of a fence that started after it. A replaced pod has the same setting as the
 * pods that received the command, whereas the pods of a rollout that changes the stage do not.
 */
function overridesSetting(command: ReportedCommand, { stage, setting }: FollowingFence): boolean {
  const isSame = setting === command.setting;
  // Without a fixed stage, the fence has taken the ring's current one, which `auto` may have raised since the command.
  if (command.kind === 'up') return isSame && (isFixed(setting) || stage === command.stage);
  if (isSame || setting === 'unset') return true;
  return command.setting === 'gateway' && !(isFixed(setting) && isBelow(setting, command.stage));
}

function isFixed(setting: StageSetting): setting is Stage {
  return setting !== 'auto' && setting !== 'unset';
}

/**
 * Derives the changes that a new configuration requires of a running fence, and applies new configurations to several
 * fences together.
 */

import { isDeepStrictEqual } from 'node:util';
import { isBelow, type Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import type { AdmissionConfig } from '../../inputs/discovery/admission.ts';
import type { ManualStep } from '../adoption/manual-step.ts';
import { nearestPossible, type StageMachine, type StageRequest } from '../adoption/stage-guard.ts';

export function admissionSettings({
  cidrs,
  sources,
  pods,
  names,
  graceMs,
  needsListing,
}: FenceConfig): AdmissionConfig {
  return { cidrs, sources, pods, names, graceMs, needsListing };
}

/**
 * Returns the stage change that the configuration `next` requires, if any. There are two reasons for a change. `next`
 * may specify a different stage than `before`. Or its label modes (which labels the app sends and accepts) may make the
 * current stage impossible.
 */
function stageRequestFor(next: FenceConfig, before: FenceConfig, machine: StageMachine): StageRequest | undefined {
  const isNamed = next.stage !== before.stage && next.stage !== undefined;
  // A fence that is still starting has no stage yet, so the new settings cannot conflict with its stage.
  if (machine.starting() && !isNamed) return undefined;
  const stage = nearestPossible(isNamed ? next.stage : machine.stage(), next);
  if (!isNamed && stage === machine.stage()) return undefined;
  return { stage, force: false, origin: 'config', by: 'the configuration' };
}

/**
 * If the fence refuses a configured stage, that stage is requested again later. In the meantime, someone may have
 * lowered the stage manually. This class prevents the retry from raising the stage again.
 */
export class PendingStage {
  #pending: { readonly stage: Stage; readonly manualStep: ManualStep | undefined } | undefined;

  /**
   * Returns the stage change that the configuration `next` requires. Someone may lower the stage manually while the
   * configured stage is waiting to be applied. In that case, the configured stage is ignored.
   */
  requestFor(next: FenceConfig, before: FenceConfig, machine: StageMachine): StageRequest | undefined {
    const { stage } = next;
    if (stage === undefined || stage === before.stage) this.#pending = undefined;
    else if (stage !== this.#pending?.stage) this.#pending = { stage, manualStep: machine.manualStep() };
    const isOverridden =
      this.#pending !== undefined &&
      machine.isManuallyLowered() &&
      isBelow(machine.stage(), this.#pending.stage) &&
      !isDeepStrictEqual(machine.manualStep(), this.#pending.manualStep);
    return stageRequestFor(next, isOverridden ? { ...before, stage } : before, machine);
  }
}

interface FenceChange {
  readonly fence: { reconfigure(next: FenceConfig, how: { onlyCheck: boolean }): Promise<string | undefined> };
  readonly to: FenceConfig;
}

/**
 * Applies new configurations to several fences. The allowlists are always updated. The other settings change only if
 * every fence can enter its new stage. If a fence cannot do so yet, returns the reason.
 */
export async function reconfigureAll(changes: readonly FenceChange[]): Promise<string | undefined> {
  const refusals: string[] = [];
  for (const { fence, to } of changes) {
    const why = await fence.reconfigure(to, { onlyCheck: true });
    if (why !== undefined) refusals.push(`${to.name}: ${why}`);
  }
  if (refusals.length > 0) return refusals[0];
  for (const { fence, to } of changes) {
    const why = await fence.reconfigure(to, { onlyCheck: false });
    if (why !== undefined) return `${to.name}: ${why}`;
  }
  return undefined;
}

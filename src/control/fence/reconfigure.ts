/** What a new configuration asks of a running fence, and how several fences take theirs together. */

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

/** The change of stage that `next` needs, because it names another stage than `before`, or because its label modes rule the present stage out. */
function stageRequestFor(next: FenceConfig, before: FenceConfig, machine: StageMachine): StageRequest | undefined {
  const isNamed = next.stage !== before.stage && next.stage !== undefined;
  // A fence that is still finding out its stage has none that could be ruled out.
  if (machine.starting() && !isNamed) return undefined;
  const stage = nearestPossible(isNamed ? next.stage : machine.stage(), next);
  if (!isNamed && stage === machine.stage()) return undefined;
  return { stage, force: false, origin: 'config', by: 'the configuration' };
}

/** A configured stage that is refused is requested again later. This keeps it from undoing a step down that was given meanwhile. */
export class PendingStage {
  #pending: { readonly stage: Stage; readonly manualStep: ManualStep | undefined } | undefined;

  /** Like `stageRequestFor`. */
  requestFor(next: FenceConfig, before: FenceConfig, machine: StageMachine): StageRequest | undefined {
    const { stage } = next;
    if (stage === undefined || stage === before.stage) this.#pending = undefined;
    else if (stage !== this.#pending?.stage) this.#pending = { stage, manualStep: machine.manualStep() };
    const isOverridden =
      this.#pending !== undefined &&
      machine.isHeld() &&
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
 * Puts new configurations in force in several fences, or returns why that has to wait. Admission rules change in any case. The other settings change only if
 * every fence can enter its new stage.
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

/** A stage change that the fences have checked but not applied. `--dry-run` and `--wait` use it. */
import type { Refusal } from '../../../base/terminal/print.ts';
import type { FenceResult } from '../../../control/api/stage-change.ts';
import { STAGES, type Stage } from '../../../core/policy/stage.ts';

export interface CheckedStep {
  readonly fences: readonly FenceResult[];
  /** The reasons why the fences would refuse the stage change, one line per reason. Empty if they would accept it. */
  readonly reasons: readonly string[];
  /**
   * The error that the command would fail with if it ran without `--dry-run` or `--wait`. Undefined if the fences would
   * accept the stage change.
   */
  readonly refusal: Refusal | undefined;
  /**
   * Applies the stage change and prints the result. Rejects with a CliError if a fence refuses the change despite the
   * earlier check.
   */
  take(): Promise<number>;
}

/** Rejects with a CliError if the fences cannot be queried. */
export type CheckStep = (stage: Stage) => Promise<CheckedStep>;

/** Whether the fence does not know its stage yet. Such a fence will adopt the ring's stage. */
export function isStarting({ code }: FenceResult): boolean {
  return code === 'starting';
}

export function stagesOf({ fences }: Pick<CheckedStep, 'fences'>): readonly Stage[] {
  return fences.flatMap((row) => (isStarting(row) ? [] : (STAGES.find((stage) => stage === row.from) ?? [])));
}

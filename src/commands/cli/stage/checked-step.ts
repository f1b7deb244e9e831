/** A step that the fences have checked without taking it. `--dry-run` and `--wait` work with it. */
import type { Refusal } from '../../../base/terminal/print.ts';
import { STARTING_WHY } from '../../../control/adoption/stage-guard.ts';
import { STAGES, type Stage } from '../../../core/policy/stage.ts';
import type { Fields } from '../client/admin.ts';

export interface CheckedStep {
  /** One row for each fence that answered, as /api/v1/stage returns it. */
  readonly fences: readonly Fields[];
  /** Why the step would be refused, one line each. Empty if it would be taken. */
  readonly reasons: readonly string[];
  /** The error that the plain command would end with. Undefined if the step would be taken. */
  readonly refusal: Refusal | undefined;
  /** Takes the step and prints the result. Rejects with a CliError if a fence refuses after all. */
  take(): Promise<number>;
}

/** Rejects with a CliError if the fences cannot be asked. */
export type CheckStep = (stage: Stage) => Promise<CheckedStep>;

/** Whether the fence does not know its stage yet. It will take the ring's. */
export function isStarting({ code, error }: Fields): boolean {
  return code === 'starting' || error === STARTING_WHY;
}

/** The current stage of each fence that has one. */
export function stagesOf({ fences }: Pick<CheckedStep, 'fences'>): readonly Stage[] {
  return fences.flatMap((row) => (isStarting(row) ? [] : (STAGES.find((stage) => stage === row['from']) ?? [])));
}

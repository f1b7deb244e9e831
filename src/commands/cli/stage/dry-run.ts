/** `ringfence stage --dry-run`: says what the command would do, and changes nothing. */
import { EXIT } from '../../../base/process/exit.ts';
import { groupBy } from '../../../base/process/group-by.ts';
import { paragraph } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { count, toned } from '../../../base/terminal/text.ts';
import type { Stage } from '../../../core/policy/stage.ts';
import { type CheckStep, stagesOf } from './checked-step.ts';

/** Reasons that are listed. The rest is counted. */
const REASONS_MAX = 20;

/** Rejects with a CliError if the step would be refused. */
export async function dryRun(stage: Stage, check: CheckStep): Promise<number> {
  const checked = await check(stage);
  const { reasons } = checked;
  if (reasons.length > 0) {
    throw new Refusal([
      toned('bad', `ringfence: the step to ${stage} would be refused (dry run)`),
      ...reasons.slice(0, REASONS_MAX).map((reason) => paragraph('  ', reason, 4)),
      ...(reasons.length > REASONS_MAX ? [`  and ${reasons.length - REASONS_MAX} more`] : []),
    ]);
  }
  const lines = [...groupBy(stagesOf(checked), (from) => from)].map(([from, { length }]) =>
    from === stage
      ? `${count(length, 'fence')}: already at ${stage}`
      : `${count(length, 'fence')}: ${from} -> ${stage}`,
  );
  print([...lines, 'Dry run: nothing was changed.']);
  return EXIT.ok;
}

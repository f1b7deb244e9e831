/** `ringfence stage --dry-run`: reports what the command would do, and changes nothing. */
import { EXIT } from '../../../base/process/exit.ts';
import { groupBy } from '../../../base/process/group-by.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { count, toned } from '../../../base/terminal/text.ts';
import type { Stage } from '../../../core/policy/stage.ts';
import { type CheckStep, stagesOf } from './checked-step.ts';
import { listReasons } from './objections.ts';

/** Rejects with a CliError if the change to `stage` would be refused. */
export async function dryRunStage(stage: Stage, check: CheckStep): Promise<number> {
  const checked = await check(stage);
  const { reasons } = checked;
  if (reasons.length > 0) {
    throw new Refusal([
      toned('bad', `ringfence: the change to ${stage} would be refused (dry run)`),
      ...listReasons(reasons),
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

/** Prints the result of `ringfence stage --ring`: which fences changed their stage, and which refused and why. */

import { EXIT, oneLine } from '../../../base/process/exit.ts';
import { groupBy } from '../../../base/process/group-by.ts';
import { paragraph } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { namesText, toned } from '../../../base/terminal/text.ts';
import type { FenceResult } from '../../../control/api/stage-change.ts';
import { obstacleText } from '../client/obstacles.ts';
import { effectsOfChange, reasonsForRefusal } from './objections.ts';
import { restartWarnings } from './remark.ts';
import { withoutResolvedObjections } from './resolved-objections.ts';

/**
 * Prints the result of a stage change. `rows` is the response from /api/v1/stage, with one row for each fence. Throws a
 * CliError if a fence refused the change.
 */
export function sayRing(stage: string, rows: readonly FenceResult[]): number {
  const ring = rows[0]?.cluster ?? 'the ring';
  const went = rows.filter(({ error }) => error === undefined);
  const refused = rows.filter(({ error }) => error !== undefined);
  const ways = groupBy(went, ({ from, stage: now }) => (from === now ? `already at ${now}` : `${from} -> ${now}`));
  const said = [...ways].map(([way, ours]) => `${ring}: ${way}, ${ours.length} of ${rows.length} fences on this node`);
  const cutOff = effectsOfChange(withoutResolvedObjections(went));
  print([...said.map((line) => toned('good', line)), ...cutOff, ...restartWarnings(went)]);
  if (refused.length === 0) return EXIT.ok;
  const reasons = groupBy(refused, reasonOf);
  throw new Refusal([
    toned('bad', `ringfence: ${ring}: ${refused.length} of ${rows.length} fences did not change to ${stage}`),
    ...[...reasons].map(([why, ours]) => paragraph('  ', `${namesOf(ours)}: ${why}`, 4)),
    ...reasonsForRefusal(refused),
  ]);
}

/**
 * Returns why a fence refused, and strips the list of members from the fence's message. The output lists those members
 * separately, once for all fences.
 */
function reasonOf({ error = '', cuts, unknown }: FenceResult): string {
  const why = oneLine(error);
  const first = cuts[0] ?? unknown[0];
  const at = first === undefined ? -1 : why.indexOf(obstacleText(first));
  return at < 0 ? why : why.slice(0, at).replace(/[:;] $/, '');
}

function namesOf(rows: readonly FenceResult[]): string {
  return namesText(rows.map(({ fence }) => fence));
}

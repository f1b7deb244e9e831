/** Prints the result of `ringfence stage --ring`: which fences changed their stage, and which refused and why. */

import { EXIT } from '../../../base/process/exit.ts';
import { groupBy } from '../../../base/process/group-by.ts';
import { paragraph } from '../../../base/terminal/layout.ts';
import { print, Refusal } from '../../../base/terminal/print.ts';
import { toned } from '../../../base/terminal/text.ts';
import { againstLines, type Fields, textOf } from '../client/admin.ts';
import { effectsOfChange, reasonsForRefusal } from './objections.ts';
import { restartWarnings } from './remark.ts';
import { withoutResolvedObjections } from './resolved-objections.ts';

/** The output names this many fences in one line, and only counts the rest. */
const NAMES_MAX = 3;

/**
 * Prints the result of a stage change. `rows` is the response from /api/v1/stage, with one row for each fence. Throws a
 * CliError if a fence refused the change.
 */
export function sayRing(stage: string, rows: readonly Fields[]): number {
  const ring = textOf(rows[0]?.['cluster']) ?? 'the ring';
  const went = rows.filter(({ error }) => error === undefined);
  const refused = rows.filter(({ error }) => error !== undefined);
  const ways = groupBy(went, ({ from, stage: now }) =>
    from === now ? `already at ${textOf(now)}` : `${textOf(from)} -> ${textOf(now)}`,
  );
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
function reasonOf({ error, cuts, unknown }: Fields): string {
  const why = textOf(error) ?? '';
  const [first] = [...againstLines(cuts), ...againstLines(unknown)];
  const at = first === undefined ? -1 : why.indexOf(first.text);
  return at < 0 ? why : why.slice(0, at).replace(/[:;] $/, '');
}

function namesOf(rows: readonly Fields[]): string {
  const more = rows.length - NAMES_MAX;
  const names = rows.slice(0, NAMES_MAX).map(({ fence }) => textOf(fence) ?? '-');
  return `${names.join(', ')}${more > 0 ? ` and ${more} more` : ''}`;
}

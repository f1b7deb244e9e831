/** Formats the reasons why a stage change was refused. */
import { type Block, firstOf, paragraph } from '../../../base/terminal/layout.ts';

/** The maximum number of reasons to list. The rest are only counted. */
const REASONS_MAX = 20;

export function listReasons(reasons: readonly string[]): readonly Block[] {
  const lines = reasons.map((reason) => paragraph('  ', reason, 4));
  return firstOf(lines, REASONS_MAX, (more) => `  and ${more} more`);
}

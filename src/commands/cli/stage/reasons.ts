/** Formats the reasons why a stage change was refused. */
import { type Block, paragraph } from '../../../base/terminal/layout.ts';

/** The maximum number of reasons to list. The rest are only counted. */
const REASONS_MAX = 20;

export function listReasons(reasons: readonly string[]): readonly Block[] {
  const listed = reasons.slice(0, REASONS_MAX).map((reason) => paragraph('  ', reason, 4));
  const more = reasons.length - listed.length;
  return more > 0 ? [...listed, `  and ${more} more`] : listed;
}

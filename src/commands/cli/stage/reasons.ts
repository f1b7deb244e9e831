/** The list of reasons under a refused step. */
import { type Block, paragraph } from '../../../base/terminal/layout.ts';

/** Reasons that are listed. The rest is counted. */
const REASONS_MAX = 20;

export function listReasons(reasons: readonly string[]): readonly Block[] {
  const listed = reasons.slice(0, REASONS_MAX).map((reason) => paragraph('  ', reason, 4));
  const more = reasons.length - listed.length;
  return more > 0 ? [...listed, `  and ${more} more`] : listed;
}

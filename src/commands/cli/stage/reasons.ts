/** Formats the reasons why a stage change was refused. */
import { type Block, firstOf, paragraph } from '../../../base/terminal/layout.ts';

/** The maximum number of reasons to list. The rest are only counted. */
const REASONS_MAX = 20;

export function listReasons(reasons: readonly string[]): readonly Block[] {
  const lines = reasons.map((reason) => paragraph('  ', reason, 4));
  return firstOf(lines, REASONS_MAX, (more) => `  and ${more} more`);
}

/** What to do if the emergency command has failed. `plugin` is the start of a plugin command. */
export function offAdvice(plugin = 'kubectl ringfence'): string {
  return `To turn off all rings, whatever state the gateways are in, run: ${plugin} off`;
}

import { andList } from '../../report/findings/words.ts';

/** How many names a message lists. The JSON output has complete lists where a program may need them. */
const NAMES_MAX = 3;

/** Formats a list as "a", "a and b", or "a, b, c and 7 more". */
export function someOf(names: readonly string[]): string {
  const more = names.length - NAMES_MAX;
  return andList(more > 1 ? [...names.slice(0, NAMES_MAX), `${more} more`] : names);
}

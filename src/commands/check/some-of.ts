/** How many names a message lists. The JSON output has complete lists where a program may need them. */
const NAMES_MAX = 3;

/** Formats a list as "a", "a and b", or "a, b, c and 7 more". */
export function someOf(names: readonly string[]): string {
  const more = names.length - NAMES_MAX;
  const parts = more > 1 ? [...names.slice(0, NAMES_MAX), `${more} more`] : names;
  return parts.length < 2 ? parts.join('') : `${parts.slice(0, -1).join(', ')} and ${parts.at(-1)}`;
}

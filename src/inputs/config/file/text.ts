/** Normalises characters that editors or copy and paste introduce into a configuration file. */

/**
 * Matches one of three things: text that must stay unchanged (group 1: quoted text or a cluster label), a Unicode space
 * (group 2), or an invisible character.
 */
const PASTED = /("[^"\n]*"|'[^'\n]*'|\bcluster: +(?:[|>].*\n +)?[^\n,]*)|(\p{Zs})|\p{Cf}/gu;

/**
 * Replaces the special spaces of web pages and word processors with plain spaces, normalises line endings, and removes
 * a DOS end-of-file marker.
 */
export function withPlainSpaces(text: string): string {
  const lines = (text.endsWith('\x1a') ? text.slice(0, -1) : text).replace(/\r{1,2}\n|\r/g, '\n');
  return lines.replace(PASTED, (_, kept?: string, space?: string) => kept ?? (space === undefined ? '' : ' '));
}

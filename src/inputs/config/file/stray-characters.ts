/** Explains an invalid configuration by a character that an editor does not show. */
import type { SyntaxProblem } from './syntax-errors.ts';

/**
 * Group 1 matches a carriage return without a line feed, a space other than U+0020, an invisible character, or DOS's
 * end-of-file marker. The alternatives before it skip the places that allow these: quotes, comments and cluster labels.
 */
const STRAY = /"[^"\r\n]*"|'[^'\r\n]*'|#.*|\bcluster: +(?:[|>].*\r?\n +)?[^\r\n,]*|(\r(?!\n)|[^\P{Zs} ]|\p{Cf}|\cZ)/gu;

const HAS_NULS =
  'the file has NUL bytes, so it is binary, UTF-32, or UTF-16 without a byte order mark: save it as UTF-8';

export function findStrayCharacter(text: string): SyntaxProblem | undefined {
  if (text.includes('\0')) return { line: 1, message: HAS_NULS };
  const found = text.matchAll(STRAY).find(([, stray]) => stray !== undefined);
  if (found === undefined) return undefined;
  const line = text.slice(0, found.index).split('\n').length;
  if (found[0] === '\r') return { line, message: 'this line ends with CR: save the file with LF or CRLF line endings' };
  const code = found[0].codePointAt(0)?.toString(16).toUpperCase().padStart(4, '0');
  return { line, message: `this line has the invisible character U+${code}: remove it, or use a plain space` };
}

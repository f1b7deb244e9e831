/**
 * Rewrites the YAML parser's errors to explain what is wrong and how to fix it. Messages never quote a value, because
 * it may be a secret.
 */
import type { YAMLError } from 'yaml';

export interface SyntaxProblem {
  readonly line: number;
  readonly message: string;
}

export const UNRENDERED = 'this is an unrendered template: render the file first, for example with helm template';
export const NOT_UTF8 = 'this line is not valid UTF-8: save the file as UTF-8';

/** Only this many characters of a line are searched for the cause of an error. */
const LINE_MAX_CHARACTERS = 500;

/**
 * Causes of syntax errors that a pattern can find in the faulty line, whichever error the parser reported. In a
 * message, `$1` stands for the pattern's capture group.
 */
const BY_LINE: readonly (readonly [RegExp, string])[] = [
  [/\ufffd/, NOT_UTF8],
  [/\{\{|\{%|<%/, UNRENDERED],
  [/^(?:<{7}|={7}|>{7})/, 'this is a merge conflict marker: resolve the conflict'],
  [/^\s*```/, 'this is the start or end of a Markdown code block: remove the line'],
  [/^ *\t/, 'this line is indented with a tab: use spaces'],
  [/^\s*(?:\/\/|;)/, 'a comment must start with #'],
  [/^\s*(?:[\u2010-\u2015\u2022]|-[a-z]+:)/, 'a list entry must start with a hyphen and a space: "- "'],
  [/^[\s-]*([a-z]+)(?::[^\s:]| *=|\uff1a)/i, 'a key needs a colon and a space after it: "$1: VALUE"'],
  [/(cluster): +[^\s{]*\{[\w./-]+\}/, 'a value with braces needs quotes: use $1: "VALUE"'],
  [/: +([@%`])/, 'a value that starts with $1 needs quotes'],
];

const INDENTATION =
  'the indentation is wrong here or in the next line: keys of one mapping must start in the same column';

const NO_COLON = 'a key is missing its colon: use "KEY: VALUE"';

/** These errors are matched by message, because the parser uses one error code for several of them. */
const BY_MESSAGE: readonly (readonly [RegExp, string])[] = [
  [/^Implicit map keys need/, NO_COLON],
  [/^Sequence item without|^A block sequence may not/, INDENTATION],
  [/^Unexpected .* at node end/, 'text follows a closing quote or bracket: put the whole value in one pair of quotes'],
];

const BY_CODE: Readonly<Partial<Record<YAMLError['code'], string>>> = {
  BAD_ALIAS: 'this alias (*name) has no anchor (&name) above it; a value that starts with * needs quotes',
  BAD_DQ_ESCAPE: 'a backslash starts an escape sequence inside double quotes: use single quotes',
  BAD_INDENT: INDENTATION,
  BLOCK_AS_IMPLICIT_KEY: `${INDENTATION}. A value that has ": " in it, or ends with a colon, needs quotes`,
  BLOCK_IN_FLOW: 'a comma is missing between two entries, or a value with a colon needs quotes',
  DUPLICATE_KEY: 'duplicate key: remove one',
  MULTILINE_IMPLICIT_KEY: NO_COLON,
  NON_STRING_KEY: 'a list or a mapping is used as a key; text that starts with [ or { needs quotes',
  TAG_RESOLVE_FAILED: 'tags (!name) are not supported; a value that starts with ! needs quotes',
};

export function explainSyntaxError(error: Pick<YAMLError, 'code' | 'message' | 'pos'>, text: string): SyntaxProblem {
  const line = text.slice(0, error.pos[0]).split('\n').length;
  const lines = text.split('\n', line).map(bare);
  for (const [pattern, message] of BY_LINE) {
    const found = pattern.exec(lines.at(-1) ?? '');
    if (found !== null) return { line, message: message.replace('$1', found[1] ?? '') };
  }
  const known = BY_MESSAGE.find(([pattern]) => pattern.test(error.message))?.[1] ?? BY_CODE[error.code];
  return findUnclosed(error.message, lines) ?? { line, message: known ?? firstLine(error.message) };
}

/** Returns the line without its quoted strings and its comment. */
function bare(line: string): string {
  return line
    .slice(0, LINE_MAX_CHARACTERS)
    .replace(/"[^"]*"|'[^']*'|(?:^|\s)#.*/g, (found) => (/^["']/.test(found) ? '_' : ''));
}

/**
 * Finds the line on which an unclosed quote or bracket was opened. The parser itself reports a later line: the one at
 * which it stopped.
 */
function findUnclosed(message: string, lines: readonly string[]): SyntaxProblem | undefined {
  const close = /(?:Missing closing |end with a )(["'\]}])/.exec(message)?.[1];
  if (close === undefined) return undefined;
  const open = { ']': '[', '}': '{' }[close];
  const isOpen = (line: string) =>
    open === undefined ? line.includes(close) : line.split(open).length > line.split(close).length;
  const at = open === undefined ? lines.findIndex(isOpen) : lines.findLastIndex(isOpen);
  return at < 0
    ? undefined
    : { line: at + 1, message: `a ${open ?? close} in this line is never closed: add ${close}` };
}

/** Returns the start of an error's message, in printable ASCII. */
export function firstLine(error: unknown): string {
  const text = error instanceof Error ? error.message : String(error);
  // The parser either throws a stack overflow or reports it as a parse error.
  if (text.startsWith('Maximum call stack')) return 'nested too deeply';
  return (text.split('\n', 1)[0] ?? '').replace(/[^\x20-\x7e]/g, '?').slice(0, 200);
}

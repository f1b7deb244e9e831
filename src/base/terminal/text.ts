/**
 * Styled text, and its width on a terminal. Styles ("tones") are plain data until `draw` converts them to escape
 * sequences. `draw` also replaces unprintable characters, so untrusted text cannot control the terminal.
 */
import { eastAsianWidth } from 'get-east-asian-width';

/**
 * The ANSI escape code (SGR) for each text style. Only the basic colours are used, because every terminal theme defines
 * them. Colour must never carry information that the text lacks. Text in the `command` style is never wrapped.
 */
const TONES = {
  good: '32',
  warn: '33',
  bad: '1;31',
  strong: '1',
  dim: '2',
  blue: '94',
  chosen: '7',
  command: '36',
} as const;

export type Tone = keyof typeof TONES;

export interface Span {
  readonly tone: Tone | undefined;
  readonly text: string;
}

export type Text = string | Span | readonly Text[];

export function toned(tone: Tone | undefined, text: string): Span {
  return { tone, text };
}

export function joined(parts: readonly Text[], between: string): Text {
  return parts.map((part, i) => (i === 0 ? part : [between, part]));
}

/** Control characters, characters that reorder or hide text, line separators, and lone surrogates. */
const UNPRINTABLE = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu;

/** Flattens `text` into spans, and replaces unprintable characters. */
export function spansOf(text: Text): Span[] {
  if (typeof text === 'string') return spansOf(toned(undefined, text));
  if (!('text' in text)) return text.flatMap(spansOf);
  return text.text === '' ? [] : [toned(text.tone, text.text.replace(UNPRINTABLE, '?'))];
}

/** Renders `text` as one line that is safe to print. */
export function draw(text: Text, hasColour = false): string {
  let line = '';
  let open: Tone | undefined;
  for (const span of [...spansOf(text), toned(undefined, '')]) {
    if (hasColour && span.tone !== open) {
      if (open !== undefined) line += '\x1b[0m';
      open = span.tone;
      if (open !== undefined) line += `\x1b[${TONES[open]}m`;
    }
    line += span.text;
  }
  return line;
}

function charWidth(char: string): number {
  if (char < '\x7f') return 1;
  return /[\p{Mn}\p{Me}]/u.test(char) ? 0 : eastAsianWidth(char.codePointAt(0) ?? 0);
}

/** Returns the width of `text` in terminal columns. */
export function widthOf(text: Text): number {
  let width = 0;
  for (const char of draw(text)) width += charWidth(char);
  return width;
}

export function padded(text: Text, width: number): Text {
  return [text, ' '.repeat(Math.max(0, width - widthOf(text)))];
}

/** Splits `text` into the part that fits into `width` columns, and the rest. */
export function splitAt(text: Text, width: number): readonly [Span[], Span[]] {
  const spans = spansOf(text);
  let used = 0;
  for (const [i, { tone, text: part }] of spans.entries()) {
    let end = 0;
    for (const char of part) {
      used += charWidth(char);
      if (used > width) {
        const before = [...spans.slice(0, i), toned(tone, part.slice(0, end))];
        return [before, [toned(tone, part.slice(end)), ...spans.slice(i + 1)]];
      }
      end += char.length;
    }
  }
  return [spans, []];
}

/** Truncates `text` with `...` if it is wider than `width`. */
export function clipped(text: Text, width: number): Text {
  return widthOf(text) <= width ? text : [splitAt(text, width - 3)[0], '...'.slice(0, Math.max(0, width))];
}

/** Formats a number with its noun: "1 pod", "3 pods". */
export function count(number: number, what: string): string {
  return `${number} ${what}${number === 1 ? '' : 's'}`;
}

/** Formats a list as "a, b, c and 4 more". `total` is its length, if `names` is only its beginning. */
export function namesText(names: readonly string[], { max = 3, total = names.length } = {}): string {
  const shown = names.slice(0, max);
  return `${shown.join(', ')}${total > shown.length ? ` and ${total - shown.length} more` : ''}`;
}

/** Formats a time as HH:MM:SS in the local time zone. */
export function timeOfDay(time: number | string): string {
  return new Date(time).toTimeString().slice(0, 8);
}

/** Wraps text to the width of a terminal. No line is truncated. */
import { PLAIN, type Style } from './style.ts';
import { draw, padded, type Span, spansOf, splitAt, type Text, toned, widthOf } from './text.ts';

/** A part of the output: a sentence, or a function that returns its lines for a given width. */
export type Block = Text | ((columns: number) => readonly Text[]);

/** The minimum width to wrap to. A narrower terminal wraps the lines itself. */
const COLUMNS_MIN = 20;

export function linesOf(blocks: readonly Block[], columns: number): Text[] {
  return blocks.flatMap((block) =>
    (typeof block === 'function' ? block : paragraph('', block))(Math.max(COLUMNS_MIN, columns)),
  );
}

/** Renders the blocks as a string without a trailing newline. */
export function render(blocks: readonly Block[], { columns, hasColour }: Style = PLAIN): string {
  return linesOf(blocks, columns)
    .map((line) => draw(line, hasColour))
    .join('\n');
}

/** Returns a wrapped paragraph. The first line starts with `head`, and the other lines with `indent` spaces. */
export function paragraph(head: Text, text: Text, indent = widthOf(head)): (columns: number) => Text[] {
  return (columns) =>
    widthOf([head, text]) <= columns ? [[head, text]] : wrap(head, text, indent > columns / 2 ? 4 : indent, columns);
}

/** Returns one row of a name/value list. The name is padded to `width` columns. */
export function field(name: Text, value: Text, width: number): Block {
  return paragraph(['  ', padded(name, width), ' '], value);
}

function wrap(head: Text, text: Text, indent: number, columns: number): Text[] {
  let line: Text[] = [head];
  let used = widthOf(head);
  const lines = [line];
  const nextLine = () => {
    line = [' '.repeat(indent)];
    lines.push(line);
    used = indent;
  };
  for (const { gap, spans } of wordsOf(text)) {
    let word: Text = [gap, spans];
    if (used + widthOf(word) > columns && used > indent) {
      nextLine();
      word = spans;
    }
    // Never split a long command. The terminal soft-wraps it, so that it is still copied as one line.
    while (used + widthOf(word) > columns && !spans.some(({ tone }) => tone === 'command')) {
      const [start, rest] = splitAt(word, columns - used);
      line.push(start);
      nextLine();
      word = rest;
    }
    line.push(word);
    used += widthOf(word);
  }
  return lines;
}

interface Word {
  /** The spaces before the word. */
  readonly gap: Text;
  readonly spans: Span[];
}

/**
 * Matches a run of spaces, or a word. A short inline command counts as one word: either text in backticks, or a word
 * followed by its flags (tcpdump -s 0).
 */
const TOKEN = / +|(?:`[^`]{1,50}`| -[a-z]\b(?: (?=[\dA-Z]))?|[^ ])+/g;

function wordsOf(text: Text): Word[] {
  const words: Word[] = [{ gap: '', spans: [] }];
  for (const { tone, text: part } of spansOf(text)) {
    for (const token of tone === 'command' ? [part] : (part.match(TOKEN) ?? [])) {
      if (token.trim() === '') words.push({ gap: toned(tone, token), spans: [] });
      else words.at(-1)?.spans.push(toned(tone, token));
    }
  }
  return words.filter(({ spans }) => spans.length > 0);
}

/**
 * Returns the first `max` lines, plus a line that counts the rest. `total` includes lines that are already omitted.
 */
export function firstOf(
  lines: readonly Block[],
  max: number,
  moreLine: (more: number) => Block,
  total = lines.length,
): Block[] {
  const shown = lines.slice(0, max);
  return total > shown.length ? [...shown, moreLine(total - shown.length)] : shown;
}

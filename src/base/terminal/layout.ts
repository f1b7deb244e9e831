/** Sentences that fit a terminal. Nothing is cut off: what is too long goes on in the next line. */
import { PLAIN, type Style } from './style.ts';
import { draw, padded, type Span, spansOf, splitAt, type Text, toned, widthOf } from './text.ts';

/** A part of the output: a sentence, or a function that returns its lines for a given width. */
export type Block = Text | ((columns: number) => readonly Text[]);

/** A narrower terminal breaks the lines itself. */
const COLUMNS_MIN = 20;

export function linesOf(blocks: readonly Block[], columns: number): Text[] {
  return blocks.flatMap((block) =>
    (typeof block === 'function' ? block : paragraph('', block))(Math.max(COLUMNS_MIN, columns)),
  );
}

/** The result has no final newline. */
export function render(blocks: readonly Block[], { columns, hasColour }: Style = PLAIN): string {
  return linesOf(blocks, columns)
    .map((line) => draw(line, hasColour))
    .join('\n');
}

/** `head` stands before the first line, and `indent` blanks before the others. */
export function paragraph(head: Text, text: Text, indent = widthOf(head)): (columns: number) => Text[] {
  return (columns) =>
    widthOf([head, text]) <= columns ? [[head, text]] : wrap(head, text, indent > columns / 2 ? 4 : indent, columns);
}

/** A row of a list of names and values, whose names take `width` columns. */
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
    // The terminal folds a long command, and gives it back as one line when it is copied.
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

/** Blanks, or a word. A short command in a sentence counts as one word: what stands in backticks, or a word with its flags (tcpdump -s 0). */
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

/**
 * Cuts the text of a large List into small Lists, because the parser needs up to a hundred times as much memory as its text has. It goes by the lines, as
 * kubectl writes them in YAML and in JSON. Whoever uses the parts must parse each, and take the whole text if one of them is not a List of as many items.
 */

/** A part ends with the first item that takes it beyond this size. */
const PART_CHARACTERS = 4 * 1024;
/** A smaller document is not worth cutting. */
export const LARGE_CHARACTERS = 128 * 1024;

export interface ListParts {
  /** The text before the first item, and after the last. Together with both, each part is a document. */
  readonly head: string;
  readonly tail: string;
  /** `gap` is the comma and the line end after the part. */
  readonly parts: readonly { readonly text: string; readonly gap: string; readonly items: number }[];
}

/** The line of the key, and the start of the first item: its indentation, and a dash or a brace. */
const FIRST_ITEM = /^(?:items:|[ \t]+"items": \[)[ \t]*\r?\n(?=([ \t]*)(- |\{))/m;

/** An anchor in the place of a value. Its aliases may be in other items, which an edit of it would change too. */
const ANCHOR = /(?:^ *|[-:?] +|[[{,] *|![^\s!]* +)&[^\s&]/m;

/** Undefined for a small document, and for any other form. */
export function cutList(text: string): ListParts | undefined {
  const first = text.length > LARGE_CHARACTERS ? FIRST_ITEM.exec(text) : null;
  if (first === null || ANCHOR.test(text)) return undefined;
  const [keyLine, indent, opener] = first;
  const head = text.slice(0, first.index + keyLine.length);
  const rest = text.slice(head.length);
  const isJson = opener === '{';
  const end = rest.search(RegExp(`\\r?\\n(?:$|(?!${indent}(?:${isJson ? '[{}]' : '- '}|[ \\t])|[ \\t]*[#\\r\\n]))`));
  if (end < 0 || head.length + rest.length - end > PART_CHARACTERS) return undefined;
  // The items, with their gaps between them.
  const pieces = rest.slice(0, end).split(RegExp(`(${isJson ? ',' : ''}\\r?\\n)(?=${indent}\\${opener})`));
  const parts: { text: string; gap: string; items: number }[] = [];
  for (let i = 0; i < pieces.length; i += 2) {
    const [item = '', gap = ''] = pieces.slice(i, i + 2);
    const last = parts.at(-1);
    if (last === undefined || last.text.length > PART_CHARACTERS) parts.push({ text: item, gap, items: 1 });
    else Object.assign(last, { text: last.text + last.gap + item, gap, items: last.items + 1 });
  }
  return { head, tail: rest.slice(end), parts };
}

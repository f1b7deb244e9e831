/**
 * Splits the text of a large Kubernetes List into small Lists, because parsing needs up to 100 times the text's size in
 * memory. The split relies on the line layout that kubectl prints, in YAML or JSON. The caller must parse each part. If
 * a part is not a List with the expected number of items, the caller must parse the whole text instead.
 */

/** The target size of a part. Items are added to a part until it exceeds this size. */
const PART_CHARACTERS = 4 * 1024;
/** A smaller document is not worth splitting. */
export const LARGE_CHARACTERS = 128 * 1024;

export interface ListParts {
  /**
   * `head` is the text before the first item, and `tail` is the text after the last item. Placing any part between
   * `head` and `tail` gives a complete document.
   */
  readonly head: string;
  readonly tail: string;
  /** `gap` is the comma, if any, and the line break after the part. */
  readonly parts: readonly { readonly text: string; readonly gap: string; readonly items: number }[];
}

/** Matches the line with the `items` key, and captures the indentation and the dash or brace of the first item. */
const FIRST_ITEM = /^(?:items:|[ \t]+"items": \[)[ \t]*\r?\n(?=([ \t]*)(- |\{))/m;

/**
 * Matches a YAML anchor. A List with anchors is not split, because editing an anchored value would also change its
 * aliases in other items.
 */
const ANCHOR = /(?:^ *|[-:?] +|[[{,] *|![^\s!]* +)&[^\s&]/m;

/** Splits a List. Undefined if the document is small or has any other form. */
export function splitList(text: string): ListParts | undefined {
  const first = text.length > LARGE_CHARACTERS ? FIRST_ITEM.exec(text) : null;
  if (first === null || ANCHOR.test(text)) return undefined;
  const [keyLine, indent, opener] = first;
  const head = text.slice(0, first.index + keyLine.length);
  const rest = text.slice(head.length);
  const isJson = opener === '{';
  const end = rest.search(RegExp(`\\r?\\n(?:$|(?!${indent}(?:${isJson ? '[{}]' : '- '}|[ \\t])|[ \\t]*[#\\r\\n]))`));
  if (end < 0 || head.length + rest.length - end > PART_CHARACTERS) return undefined;
  // The pattern captures the separator, so the result alternates: item, separator, item, and so on.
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

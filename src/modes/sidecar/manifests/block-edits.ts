/** Edits of YAML in block style. They add and remove whole lines. */
import { isCollection, isMap, isPair, isSeq, type Pair, stringify, visit, type YAMLMap, type YAMLSeq } from 'yaml';
import { isEmpty } from '../changes.ts';
import {
  columnOf,
  endOf,
  insertion,
  lineAfter,
  lineEndOf,
  lineStart,
  type ManifestSource,
  ORIGINAL_VALUE_COMMENT,
  removal,
  type Splice,
  startOf,
} from './source.ts';

export interface BlockStyle {
  readonly indent: number;
  /** Whether a list is indented below its key. */
  readonly indentSeq: boolean;
}

/** The indentation style of the document's first nested mapping and list. */
function styleOf({ text, document }: ManifestSource): BlockStyle {
  let indent: number | undefined;
  let indentSeq: boolean | undefined;
  visit(document, {
    Pair(_, { key, value }) {
      if (!isCollection(value) || value.flow) return visit.SKIP;
      const depth = columnOf(text, value) - columnOf(text, key);
      if (isMap(value)) indent ??= depth;
      else indentSeq ??= depth > 0;
      return indent !== undefined && indentSeq !== undefined ? visit.BREAK : undefined;
    },
  });
  return { indent: Math.max(indent ?? 2, 2), indentSeq: indentSeq ?? true };
}

/** Renders a value in block style. It quotes every string that YAML 1.1 or 1.2 would parse as another type. */
export function blockText(value: unknown, style?: BlockStyle): string {
  return stringify(value, { ...style, compat: 'yaml-1.1', lineWidth: 0, aliasDuplicateObjects: false });
}

function linesAt(source: ManifestSource, column: number, value: unknown): string {
  const padding = ' '.repeat(column);
  const lineEnd = lineEndOf(source.text);
  return blockText(value, styleOf(source)).replace(/([^\n]*)\n/g, (_, line: string) => padding + line + lineEnd);
}

/** Inserts the entries of `value` before the item at index `at`. */
export function insertInBlock(source: ManifestSource, node: YAMLMap | YAMLSeq, at: number, value: unknown): Splice {
  const { text } = source;
  const where = at === 0 ? lineStart(text, startOf(node)) : lineAfter(text, node.items[at - 1]);
  return insertion(where, linesAt(source, columnOf(text, node), value));
}

export function removeFromBlock({ text }: ManifestSource, node: YAMLMap | YAMLSeq, index: number): Splice {
  const item = node.items[index];
  let from = lineStart(text, startOf(item));
  // An item may start on a line below its dash.
  const dash = `${' '.repeat(columnOf(text, node))}-`;
  while (!isPair(item) && from > startOf(node) && !text.startsWith(dash, from)) from = lineStart(text, from - 1);
  return removal(from, lineAfter(text, item));
}

/** Sets the value of `pair` to `value`. Either the old value or the new one must be empty. */
export function replaceInBlock(source: ManifestSource, pair: Pair, value: unknown): Splice[] {
  const { text } = source;
  const old = pair.value;
  if (isEmpty(value) && (isMap(old) || isSeq(old))) {
    return [...emptyValue(text, pair, value), ...old.items.map((_, i) => removeFromBlock(source, old, i))];
  }
  const { indent, indentSeq } = styleOf(source);
  const column = columnOf(text, pair) + (Array.isArray(value) && !indentSeq ? 0 : indent);
  const lines = insertion(lineAfter(text, pair), linesAt(source, column, value));
  return startOf(old) === endOf(old) ? [lines] : [insertion(startOf(old), ORIGINAL_VALUE_COMMENT), lines];
}

function emptyValue(text: string, pair: Pair, value: unknown): Splice[] {
  const afterColon = text.indexOf(':', endOf(pair.key)) + 1;
  const kept = text.slice(afterColon, startOf(pair.value)).indexOf(ORIGINAL_VALUE_COMMENT);
  if (kept >= 0) return [removal(afterColon + kept, afterColon + kept + ORIGINAL_VALUE_COMMENT.length)];
  return value === null ? [] : [insertion(afterColon, ` ${JSON.stringify(value)}`)];
}

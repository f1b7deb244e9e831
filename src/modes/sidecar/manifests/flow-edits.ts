/**
 * Text edits for JSON and for flow-style YAML (`[...]`, `{...}`). New entries are written as JSON. They get their own
 * indented lines if the existing entries have them.
 */
import { isCollection, type YAMLMap, type YAMLSeq } from 'yaml';
import { isEmpty } from '../changes.ts';
import { endOf, insertion, isFlow, type ManifestSource, removal, type Splice, startOf } from './source.ts';

/** Returns the line break and indentation before each entry of `node`. Empty if the entries are on one line. */
function gapOf(text: string, node: unknown): string {
  return isFlow(node) ? (/^\r?\n[ \t]*/.exec(text.slice(startOf(node) + 1))?.[0] ?? '') : '';
}

/** The indentation of the first indented line. */
export function indentOf(text: string): string {
  return /\n([ \t]+)/.exec(text)?.[1] ?? '';
}

function jsonText(text: string, gap: string, value: unknown): string {
  return JSON.stringify(value, null, gap && indentOf(text)).replaceAll('\n', gap);
}

/** Inserts the entries of `value` before the item at index `at`. */
export function insertInFlow({ text }: ManifestSource, node: YAMLMap | YAMLSeq, at: number, value: object): Splice {
  const gap = gapOf(text, node);
  const name = (key: string) => (Array.isArray(value) ? '' : `${JSON.stringify(key)}: `);
  const entries = Object.entries(value)
    .map(([key, one]) => gap + name(key) + jsonText(text, gap, one))
    .join(',');
  return at === 0 ? insertion(startOf(node) + 1, `${entries},`) : insertion(endOf(node.items[at - 1]), `,${entries}`);
}

/**
 * Removes the items at `indices`. The indices must be in ascending order, and at least one item must remain. An item
 * before the first remaining item is removed together with the comma after it. Any other item is removed together with
 * the comma before it.
 */
export function removeFromFlow(
  { text }: ManifestSource,
  node: YAMLMap | YAMLSeq,
  indices: readonly number[],
): Splice[] {
  return indices.map((index, i) => {
    const end = endOf(node.items[index]);
    return index === i
      ? removal(startOf(node) + 1, text.indexOf(',', end) + 1)
      : removal(endOf(node.items[index - 1]), end);
  });
}

/**
 * Replaces a value. If the old value is a pair of empty brackets, any whitespace or comment between them is kept, and
 * goes before the new closing bracket.
 */
export function replaceInFlow({ text }: ManifestSource, parent: unknown, old: unknown, value: unknown): Splice {
  const gap = gapOf(text, parent);
  const from = startOf(old);
  const json = jsonText(text, gap, value);
  if (isCollection(old) && old.items.length === 0) return insertion(from + 1, json.slice(1, -1));
  if (isCollection(old) && value !== null && isEmpty(value)) {
    const end = endOf(old.items.at(-1));
    const comma = /^\s*,/.exec(text.slice(end))?.[0] ?? '';
    return removal(from + 1, end + (text.startsWith(comma + gap, end) ? comma + gap : comma).length);
  }
  return { from, to: endOf(old), text: json };
}

/**
 * Changes a document's value with the smallest edits to its text. Editing it back to the old value restores the old
 * text.
 */
import { isDeepStrictEqual } from 'node:util';
import { isCollection, isMap, isPair, isSeq } from 'yaml';
import { type Change, findChanges, isEmpty } from '../changes.ts';
import { copyAliases, restoreAliases } from './aliases.ts';
import { insertInBlock, removeFromBlock, replaceInBlock } from './block-edits.ts';
import { contentOf, type List, type Manifest, ManifestError, parseManifest } from './documents.ts';
import { insertInFlow, removeFromFlow, replaceInFlow } from './flow-edits.ts';
import { splitList } from './list-parts.ts';
import {
  applySplices,
  endOf,
  isFlow,
  type ManifestSource,
  nodesOnPath,
  pairKeyOf,
  type Splice,
  startOf,
} from './source.ts';

/**
 * Returns the manifest edited to have `value`. One call may either add to a collection or remove from it, but not both.
 * Throws a ManifestError if the edited text does not parse as `value`.
 */
export function editManifest(manifest: Manifest, value: unknown): Manifest {
  return editInParts(manifest, value as List) ?? editWhole(manifest, value);
}

/**
 * Edits a large Kubernetes List in parts. Returns undefined if the document is not a large List, or if any change is
 * outside the List's items.
 */
function editInParts(manifest: Manifest, value: List): Manifest | undefined {
  const list = splitList(manifest.text);
  const before = manifest.value as List;
  const isInItem = ({ path }: Change) => path[0] === 'items' && path.length > 1;
  if (list === undefined || !findChanges(before, value).every(isInItem)) return undefined;
  const { head, tail, parts } = list;
  let text = head;
  let from = 0;
  try {
    for (const part of parts) {
      const partOf = (whole: List): List => ({ ...whole, items: whole.items.slice(from, from + part.items) });
      const small = editWhole(
        { ...manifest, text: head + part.text + tail, value: partOf(before) },
        partOf(value),
      ).text;
      if (!small.startsWith(head) || !small.endsWith(tail)) return undefined;
      text += small.slice(head.length, -tail.length) + part.gap;
      from += part.items;
    }
    return from === value.items.length ? { ...manifest, text: text + tail, value } : undefined;
  } catch {
    return undefined;
  }
}

function editWhole(manifest: Manifest, value: unknown): Manifest {
  const changes = findChanges(manifest.value, value);
  if (changes.length === 0) return manifest;
  try {
    let source: ManifestSource = { text: manifest.text, document: parseManifest(manifest.text) };
    const paths = changes.map(({ path }) => path);
    source = edited(source, copyAliases(source, paths));
    const splices = changes.flatMap((change) => splicesOf(source, change));
    source = edited(source, splices);
    source = edited(source, restoreAliases(source));
    if (!isDeepStrictEqual(contentOf(source.document), value))
      throw new Error('the edited text does not parse to the expected value');
    return { ...manifest, text: source.text, value };
  } catch (cause) {
    const workaround = 'pass it through kubectl create --dry-run=client -o yaml -f - first';
    throw new ManifestError(`${manifest.location}: this form of YAML cannot be edited in place: ${workaround}`, {
      cause,
    });
  }
}

function edited(source: ManifestSource, splices: readonly Splice[]): ManifestSource {
  if (splices.length === 0) return source;
  const text = applySplices(source.text, splices);
  const document = parseManifest(text);
  if (document.errors[0] !== undefined) throw document.errors[0];
  return { text, document };
}

function splicesOf(source: ManifestSource, change: Change): Splice[] {
  const trail = nodesOnPath(source.document, change.path);
  if (change.kind === 'replace') return replace(source, trail, change.value);
  const node = trail.at(-1);
  if (!isMap(node) && !isSeq(node)) throw new Error('expected a mapping or a list');
  if (change.kind !== 'remove') {
    const at = change.kind === 'insert' ? change.at : node.items.length;
    return [(node.flow ? insertInFlow : insertInBlock)(source, node, at, change.value)];
  }
  const keys = new Set<unknown>(change.keys);
  const indices = node.items.flatMap((item, i) => (keys.has(isPair(item) ? pairKeyOf(item) : i) ? [i] : []));
  return node.flow ? removeFromFlow(source, node, indices) : indices.map((i) => removeFromBlock(source, node, i));
}

function replace(source: ManifestSource, trail: readonly unknown[], value: unknown): Splice[] {
  const [container, old] = trail.slice(-2);
  const parent = trail.slice(0, -1).findLast(isCollection);
  // An empty `[]` or `{}` on one line is converted to block style when it gains entries.
  const staysFlow = isFlow(old) && (isEmpty(value) || source.text.slice(startOf(old), endOf(old)).includes('\n'));
  if (isFlow(parent) || staysFlow || !isPair(container)) return [replaceInFlow(source, parent, old, value)];
  return replaceInBlock(source, container, value);
}

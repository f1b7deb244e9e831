/**
 * Handles YAML aliases, so that an edit changes only one place in a document. If an edit would also affect an alias,
 * the alias is first replaced by a copy of the anchored value. The alias is restored when the copy equals the anchored
 * value again.
 */
import { isDeepStrictEqual } from 'node:util';
import { type Document, isAlias, isMap, isScalar, isSeq, type Node, visit } from 'yaml';
import type { Path } from '../../../inputs/config/problem.ts';
import {
  columnOf,
  endOf,
  isFlow,
  lineEndOf,
  type ManifestSource,
  nodesOnPath,
  ORIGINAL_VALUE_COMMENT,
  type Splice,
  startOf,
} from './source.ts';

/**
 * Replaces aliases with copies of their values. An alias is replaced if it lies on one of `paths`, or if the node that
 * it refers to lies on one.
 */
export function copyAliases({ text, document }: ManifestSource, paths: readonly Path[]): Splice[] {
  const touched = new Set(paths.flatMap((path) => nodesOnPath(document, path)));
  const splices: Splice[] = [];
  visit(document, {
    Alias(_, alias, ancestors) {
      if (!touched.has(alias) && !touched.has(alias.resolve(document))) return;
      // The copy is followed by a YAML comment that records the original alias, and a comment extends to the end of its
      // line. So inside a flow collection, the text after the alias must move to a new line.
      const rest = ancestors.some(isFlow) ? lineEndOf(text) + paddingOf(text, ancestors) : '';
      const copy = `${flowText(document, alias)} ${ORIGINAL_VALUE_COMMENT}*${alias.source}${rest}`;
      splices.push({ from: startOf(alias), to: endOf(alias), text: copy });
    },
  });
  return splices;
}

/** Plain scalars keep their spelling, because YAML parsers disagree on what `0644` or `on` means. */
function flowText(document: Document, node: unknown): string {
  const of = (one: unknown) => flowText(document, one);
  if (isAlias(node)) return of(node.resolve(document));
  if (isSeq(node)) return `[${node.items.map(of).join(', ')}]`;
  if (isMap(node)) return `{${node.items.map(({ key, value }) => `${of(key)}: ${of(value)}`).join(', ')}}`;
  if (!isScalar(node)) return 'null';
  const { type, tag, source = '', value } = node;
  return type === 'PLAIN' && tag === undefined && /^(<<|-?[\w./+][\w./+-]*)$/.test(source)
    ? source
    : JSON.stringify(value);
}

export function restoreAliases({ text, document }: ManifestSource): Splice[] {
  const anchors = new Map<string, Node>();
  const splices: Splice[] = [];
  visit(document, {
    Value(_, node, ancestors) {
      if (node.anchor !== undefined) anchors.set(node.anchor, node);
      const end = endOf(node);
      if (!(isFlow(node) || isScalar(node)) || !text.startsWith(` ${ORIGINAL_VALUE_COMMENT}*`, end)) return;
      const comment = new RegExp(`^ ${ORIGINAL_VALUE_COMMENT}\\*(\\S+)${ancestors.some(isFlow) ? '\\r?\\n' : ''}`);
      const [found = '', name = ''] = comment.exec(text.slice(end)) ?? [];
      if (!isDeepStrictEqual(anchors.get(name)?.toJS(document), node.toJS(document))) return;
      const padding = ancestors.some(isFlow) ? paddingOf(text, ancestors) : '';
      const to = end + found.length;
      splices.push({
        from: startOf(node),
        to: text.startsWith(padding, to) ? to + padding.length : to,
        text: `*${name}`,
      });
    },
  });
  return splices;
}

/** Returns an indentation that is valid for continuing the outermost flow collection on a new line. */
function paddingOf(text: string, ancestors: readonly unknown[]): string {
  return ' '.repeat(columnOf(text, ancestors.find(isFlow)) + 1);
}

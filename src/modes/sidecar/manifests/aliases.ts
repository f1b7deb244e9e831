/**
 * Handles YAML aliases, so that an edit changes only one place. An alias that the edit would also affect is replaced by
 * a copy. The alias is restored once the copy equals its anchor again.
 */
import { isDeepStrictEqual } from 'node:util';
import { type Document, isAlias, isMap, isScalar, isSeq, type Node, visit } from 'yaml';
import type { Path } from '../../../inputs/config/problem.ts';
import { columnOf, endOf, isFlow, lineEndOf, type Source, type Splice, startOf, trailTo, WAS } from './source.ts';

/** Replaces aliases with copies, if they lie on one of `paths` or refer to a node that does. */
export function copyAliases({ text, document }: Source, paths: readonly Path[]): Splice[] {
  const touched = new Set(paths.flatMap((path) => trailTo(document, path)));
  const splices: Splice[] = [];
  visit(document, {
    Alias(_, alias, holders) {
      if (!touched.has(alias) && !touched.has(alias.resolve(document))) return;
      // Inside a flow collection, the rest must continue on a new line after the comment.
      const rest = holders.some(isFlow) ? lineEndOf(text) + paddingOf(text, holders) : '';
      const copy = `${flowText(document, alias)} ${WAS}*${alias.source}${rest}`;
      splices.push({ from: startOf(alias), to: endOf(alias), text: copy });
    },
  });
  return splices;
}

/**
 * Renders a node in flow style. Plain scalars keep their spelling, because YAML parsers disagree on what `0644` or `on`
 * means.
 */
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

export function restoreAliases({ text, document }: Source): Splice[] {
  const anchors = new Map<string, Node>();
  const splices: Splice[] = [];
  visit(document, {
    Value(_, node, holders) {
      if (node.anchor !== undefined) anchors.set(node.anchor, node);
      const end = endOf(node);
      if (!(isFlow(node) || isScalar(node)) || !text.startsWith(` ${WAS}*`, end)) return;
      const comment = new RegExp(`^ ${WAS}\\*(\\S+)${holders.some(isFlow) ? '\\r?\\n' : ''}`);
      const [found = '', name = ''] = comment.exec(text.slice(end)) ?? [];
      if (!isDeepStrictEqual(anchors.get(name)?.toJS(document), node.toJS(document))) return;
      const padding = holders.some(isFlow) ? paddingOf(text, holders) : '';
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
function paddingOf(text: string, holders: readonly unknown[]): string {
  return ' '.repeat(columnOf(text, holders.find(isFlow)) + 1);
}

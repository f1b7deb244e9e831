/** Locates the values of a document in its text. */
import {
  type Document,
  isAlias,
  isCollection,
  isMap,
  isNode,
  isPair,
  isScalar,
  isSeq,
  type Node,
  type Pair,
} from 'yaml';
import type { Path } from '../../../inputs/config/problem.ts';

/**
 * An edit can save the text that it replaces in a YAML comment, so that the reverse edit can restore that text. This is
 * the prefix of such a comment.
 */
export const ORIGINAL_VALUE_COMMENT = '# before ringfence inject: ';

export interface ManifestSource {
  /** The text must end with a line break. */
  readonly text: string;
  readonly document: Document;
}

/** Replaces the characters from `from` up to `to` with `text`. */
export interface Splice {
  readonly from: number;
  readonly to: number;
  readonly text: string;
}

export function insertion(at: number, text: string): Splice {
  return { from: at, to: at, text };
}

export function removal(from: number, to: number): Splice {
  return { from, to, text: '' };
}

/** Applies the splices. Insertions at the same position keep their order. */
export function applySplices(text: string, splices: readonly Splice[]): string {
  let result = '';
  let at = 0;
  for (const splice of splices.toSorted((a, b) => a.from - b.from || a.to - b.to)) {
    result += text.slice(at, splice.from) + splice.text;
    at = Math.max(at, splice.to);
  }
  return result + text.slice(at);
}

/**
 * Returns the YAML nodes and key-value pairs that lead from the root to the value at `path`. The search follows merge
 * keys (`<<`). If it reaches an alias, the result ends with that alias.
 */
export function nodesOnPath(document: Document, path: Path): unknown[] {
  const nodes: unknown[] = [document.contents];
  for (const key of path) {
    const node = nodes.at(-1);
    if (isAlias(node)) break;
    nodes.push(...(isSeq(node) ? [node.items[Number(key)]] : (stepsTo(document, node, key) ?? [])));
  }
  return nodes;
}

function stepsTo(document: Document, node: unknown, key: unknown): unknown[] | undefined {
  if (isAlias(node)) return stepsTo(document, node.resolve(document), key) && [];
  if (!isCollection(node)) return undefined;
  const own = isMap(node) ? node.items.findLast((pair) => pairKeyOf(pair) === key) : undefined;
  if (own !== undefined) return [own, own.value];
  const merged = isMap(node)
    ? node.items.filter((pair) => pairKeyOf(pair) === '<<').map(({ value }) => value)
    : node.items;
  for (const one of merged) {
    const steps = stepsTo(document, one, key);
    if (steps !== undefined) return [one, ...steps];
  }
  return undefined;
}

export function pairKeyOf({ key }: Pair): string | undefined {
  return isScalar(key) ? key.source : undefined;
}

export function isFlow(node: unknown): boolean {
  return isCollection(node) && node.flow === true;
}

export function startOf(node: unknown): number {
  return isPair(node) ? startOf(node.key) : ((node as Node).range?.[0] ?? 0);
}

/** Returns the offset at which the node's last value ends, before any trailing comments and blank lines. */
export function endOf(node: unknown): number {
  if (isPair(node)) return endOf(isNode(node.value) ? node.value : node.key);
  return isCollection(node) && !node.flow ? endOf(node.items.at(-1)) : ((node as Node).range?.[1] ?? 0);
}

export function lineStart(text: string, at: number): number {
  return at <= 0 ? 0 : text.lastIndexOf('\n', at - 1) + 1;
}

/** Returns the offset of the first line after `node`. */
export function lineAfter(text: string, node: unknown): number {
  return text.indexOf('\n', endOf(node) - 1) + 1;
}

export function columnOf(text: string, node: unknown): number {
  return startOf(node) - lineStart(text, startOf(node));
}

export function lineEndOf(text: string): string {
  return /\r?\n/.exec(text)?.[0] ?? '\n';
}

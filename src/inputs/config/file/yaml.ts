/** Parses YAML into plain values, and tracks the line number of each value. */
import { type Document, isAlias, isMap, isNode, isScalar, isSeq, LineCounter, parseAllDocuments, visit } from 'yaml';
import type { Path } from '../problem.ts';
import { configSchema, EXTENSION_KEY } from '../schema.ts';
import { explainSyntaxError, firstLine, type SyntaxProblem } from './syntax-errors.ts';

/** High enough for every fence to use an alias. Without a limit, nested aliases could expand exponentially. */
const ALIASES_MAX = 256;

export interface YamlFile {
  readonly value: unknown;
  /** Returns the 1-based line of the key or item at `path`, or of its closest ancestor that exists in the file. */
  lineOf(path: Path): number;
  /** Returns the source text of the scalar at `path`, such as `1.000` for the value 1. */
  sourceOf(path: Path): string | undefined;
}

export function readYaml(text: string): YamlFile | SyntaxProblem {
  try {
    const asWritten = parse(text, text);
    if ('value' in asWritten) return asWritten;
    const masked = maskBrackets(text);
    return masked === text ? asWritten : parse(masked, text);
  } catch (error) {
    return { line: 1, message: firstLine(error) };
  }
}

function parse(text: string, written: string): YamlFile | SyntaxProblem {
  const lineCounter = new LineCounter();
  const lineAt = (offset: number) => Math.max(1, lineCounter.linePos(offset).line);
  const all = [
    ...parseAllDocuments(text, { lineCounter, prettyErrors: false, stringKeys: true, merge: true, logLevel: 'error' }),
  ];
  const [broken] = all.flatMap(({ errors, warnings }) => [...errors, ...warnings]);
  if (broken !== undefined) return explainSyntaxError(broken, written);
  // Templates leave empty documents around the real one.
  const [document, second] = all.filter(({ contents }) => !isScalar(contents) || contents.value !== null);
  if (document === undefined) return { value: null, lineOf: () => 1, sourceOf: () => undefined };
  if (second !== undefined)
    return {
      line: lineAt(second.range[0]),
      message: 'a second YAML document starts here, but a configuration must have only one',
    };
  const { used, dangling } = findAliases(document);
  if (dangling !== undefined)
    return explainSyntaxError({ code: 'BAD_ALIAS', message: '', pos: [dangling, dangling] }, written);
  const badMerge = findBadMerge(document);
  if (badMerge !== undefined)
    return { line: lineAt(badMerge), message: 'a merge key needs the alias of a mapping: use <<: *NAME' };
  if (text !== written) unmaskBrackets(document);
  const value = document.toJS({ maxAliasCount: ALIASES_MAX });
  for (const key of anchorHolders(document, used)) delete value[key];
  return {
    value,
    lineOf: (path) => lineAt(locate(document, path).offset),
    sourceOf(path) {
      const { node } = locate(document, path);
      return isScalar(node) ? node.source : undefined;
    },
  };
}

/** Matches strings such as `${PORT}` and `[::]:7946`. Unless they are quoted, YAML parses their brackets as syntax. */
const BRACKETED_TEXT = /\$\{(?:[^{}\n]|\{[^{}\n]*\}){1,256}\}|\[(?:[\da-f:.]{2,45}|\$\{\w+\})\](?=:[\d$])/gi;
const BRACKETS = '{}[],';
/** These replace BRACKETS while the parser runs. Unicode reserves them for internal use. */
const MASKS = '\ufdd0\ufdd1\ufdd2\ufdd3\ufdd4';

function maskBrackets(text: string): string {
  return text.replace(BRACKETED_TEXT, (found) => translate(found, BRACKETS, MASKS));
}

function unmaskBrackets(document: Document): void {
  visit(document, {
    Scalar(_, node) {
      if (typeof node.value === 'string') node.value = translate(node.value, MASKS, BRACKETS);
    },
  });
}

function translate(text: string, from: string, to: string): string {
  return Array.from(text, (character) => to[from.indexOf(character)] ?? character).join('');
}

/** Returns the anchors that aliases refer to, and the offset of the first alias that has no anchor. */
function findAliases(document: Document): {
  readonly used: ReadonlySet<string>;
  readonly dangling: number | undefined;
} {
  const anchors = new Set<string>();
  const used = new Set<string>();
  let dangling: number | undefined;
  visit(document, {
    Node(_, node) {
      if (node.anchor !== undefined) anchors.add(node.anchor);
      if (!isAlias(node)) return;
      if (anchors.has(node.source)) used.add(node.source);
      else dangling ??= startOf(node);
    },
  });
  return { used, dangling };
}

function isMergeKey(key: unknown): boolean {
  return isScalar(key) && key.source === '<<' && key.type === 'PLAIN';
}

/** The offset of the first merge key that has a scalar as its value. */
function findBadMerge(document: Document): number | undefined {
  let offset: number | undefined;
  visit(document, {
    Pair(_, { key, value }) {
      if (isMergeKey(key) && isScalar(value)) offset ??= startOf(key);
    },
  });
  return offset;
}

/**
 * Returns the top-level keys that are not settings. These are Compose-style `x-...` keys, and unknown keys that define
 * an anchor to which an alias refers.
 */
function anchorHolders({ contents }: Document, used: ReadonlySet<string>): string[] {
  if (!isMap(contents)) return [];
  return contents.items.flatMap(({ key, value }) => {
    const name = String(key);
    const isUsed = isNode(value) && used.has(value.anchor ?? '');
    return EXTENSION_KEY.test(name) || (isUsed && !Object.hasOwn(configSchema.shape, name)) ? [name] : [];
  });
}

function locate(document: Document, path: Path): { readonly offset: number; readonly node: unknown } {
  let node: unknown = document.contents;
  let offset = startOf(node) ?? 0;
  for (const part of path) {
    const entry = entryOf(document, node, part);
    offset = startOf(entry?.key) ?? offset;
    node = entry?.value;
  }
  return { offset, node };
}

/** Returns an entry of a list or mapping, including entries inherited through a merge key. */
function entryOf(
  document: Document,
  parent: unknown,
  part: Path[number],
): { readonly key: unknown; readonly value: unknown } | undefined {
  const node = isAlias(parent) ? parent.resolve(document) : parent;
  if (isSeq(node) && typeof part === 'number') return { key: node.items[part], value: node.items[part] };
  if (!isMap(node)) return undefined;
  const merged = node.items.find(({ key }) => isMergeKey(key))?.value;
  const sources = isSeq(merged) ? merged.items : [merged];
  const own = node.items.find(({ key }) => isScalar(key) && key.source === String(part));
  return own ?? sources.map((source) => entryOf(document, source, part)).find(Boolean);
}

function startOf(node: unknown): number | undefined {
  return isNode(node) ? node.range?.[0] : undefined;
}

/**
 * Splits a manifest file into documents, and parses each as Kubernetes does. Concatenating the documents' texts
 * reproduces the file.
 */

import { type Document, parseDocument, visit } from 'yaml';
import { parseJson } from '../../../base/process/json.ts';
import { splitList } from './list-parts.ts';

/**
 * The size limit of one YAML or JSON document. It bounds memory use, because parsing a document whole needs up to 100
 * times its size. Only a Kubernetes List can reach this limit, since the API server limits a single object to 3 MiB.
 */
export const DOCUMENT_MAX_CHARACTERS = 8 * 1024 * 1024;
export const DOCUMENTS_MAX = 20_000;
/**
 * Aliases are limited, because each one requires a search of the document, and nested aliases can expand exponentially.
 */
const ALIASES_MAX = 1_000;

/** An error in the input. The message starts with the location, if there is one. */
export class ManifestError extends Error {
  override readonly name = 'ManifestError';
}

export interface Manifest {
  /** The document's text, including its `---`, comments and blank lines. */
  readonly text: string;
  readonly value: unknown;
  /** The start of the document, as `FILE:LINE`. */
  readonly location: string;
}

/**
 * Parses YAML as Kubernetes does. The YAML version is 1.1, but without its date and time types. If a key occurs twice,
 * the last value wins.
 */
export function parseManifest(text: string): Document.Parsed {
  return parseDocument(text, {
    version: '1.1',
    customTags: (tags) =>
      tags.filter((one) => typeof one === 'string' || !(one.format === 'TIME' || one.tag.endsWith(':timestamp'))),
    stringKeys: true,
    uniqueKeys: false,
    prettyErrors: false,
    logLevel: 'error',
  });
}

/** Converts a document to a plain value. Throws if an alias is invalid, or if there are too many. */
export function contentOf(document: Document): unknown {
  let aliases = 0;
  visit(document, {
    Alias(_, { source }, ancestors) {
      if (++aliases > ALIASES_MAX) throw new Error(`the document has more than ${ALIASES_MAX} aliases`);
      if (ancestors.some((one) => 'anchor' in one && one.anchor === source))
        throw new Error(`the alias *${source} refers to itself`);
    },
  });
  return document.toJS({ maxAliasCount: ALIASES_MAX });
}

/** Splits and parses a file. Throws a ManifestError. */
export function readManifests(text: string, file: string): Manifest[] {
  if (/^[^\r\n]*\r[^\r\n]/.test(text))
    throw new ManifestError(`${file}: has CR line endings: save it with LF or CRLF line endings`);
  const pieces = splitJson(text) ?? splitYaml(text);
  if (pieces.length > DOCUMENTS_MAX) throw new ManifestError(`${file}: has more than ${DOCUMENTS_MAX} documents`);
  let next = 1;
  return pieces.map((piece) => {
    const line = next;
    next += countLines(piece);
    const locationOf = (offset: number) => `${file}:${line + countLines(piece.slice(0, offset))}`;
    return { text: piece, value: readValue(piece, locationOf), location: locationOf(0) };
  });
}

/** Common causes of parse errors that the parser's own message does not explain. */
const PARSE_ERROR_HINTS: readonly (readonly [RegExp, string])[] = [
  [/\{\{/, 'this is a template: render it first, as helm template does'],
  [/^\s*```/, 'remove the Markdown ``` lines'],
  [/^\s*\/[/*]/, 'remove the comment: JSON has no comments, and YAML comments start with #'],
  [/\u00a0/, 'the line has a non-breaking space: replace it with a plain one'],
];

function readValue(text: string, locationOf: (offset: number) => string): unknown {
  if (text.length > DOCUMENT_MAX_CHARACTERS) {
    throw new ManifestError(
      `${locationOf(0)}: the document has more than ${DOCUMENT_MAX_CHARACTERS} characters: split the List`,
    );
  }
  try {
    return readInParts(text) ?? readWhole(text);
  } catch (cause) {
    const { message, pos: [at = 0] = [] } = cause as Error & { pos?: number[] };
    const [line = ''] = text.slice(text.lastIndexOf('\n', at) + 1).split('\n', 1);
    const why = PARSE_ERROR_HINTS.find(([pattern]) => pattern.test(line))?.[1] ?? message;
    throw new ManifestError(`${locationOf(at)}: not valid YAML or JSON: ${why}`, { cause });
  }
}

function readWhole(text: string): unknown {
  const document = parseManifest(text);
  if (document.errors[0] !== undefined) throw document.errors[0];
  return contentOf(document);
}

export interface List {
  readonly items: readonly unknown[];
}

/** Undefined if the text is not a large List, or if a part cannot be parsed on its own. */
function readInParts(text: string): List | undefined {
  const list = splitList(text);
  try {
    const values = list?.parts.map((part) => readWhole(list.head + part.text + list.tail) as List) ?? [];
    const areWhole = list?.parts.every(({ items }, i) => values[i]?.items.length === items);
    return areWhole ? { ...values[0], items: values.flatMap(({ items }) => items) } : undefined;
  } catch {
    return undefined;
  }
}

function countLines(text: string): number {
  let count = 0;
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) count++;
  return count;
}

function splitYaml(text: string): string[] {
  const pieces = text.split(/(?<=\n)(?=\ufeff?---(?:\s|$))/, DOCUMENTS_MAX + 2);
  // A YAML directive (`%YAML`, `%TAG`) comes before the `---` of the document that it applies to, so join the two
  // pieces again.
  return /^%(YAML|TAG) /m.test(pieces[0] ?? '') ? [pieces.slice(0, 2).join(''), ...pieces.slice(2)] : pieces;
}

/** Splits concatenated JSON objects, as kubectl and jq print them. Undefined for any other text. */
function splitJson(text: string): string[] | undefined {
  if (!/^\s*\{\s*"/.test(text)) return undefined;
  const starts: number[] = [];
  let depth = 0;
  let inString = false;
  for (let at = 0; at < text.length && starts.length <= DOCUMENTS_MAX; at++) {
    if (text[at] === '\\') at++;
    else if (text[at] === '"') inString = !inString;
    else if (!inString && text[at] === '}') depth--;
    else if (!inString && text[at] === '{' && depth++ === 0) starts.push(at);
  }
  const pieces = starts.map((start, i) => text.slice(i === 0 ? 0 : start, starts[i + 1]));
  return pieces.length > DOCUMENTS_MAX || pieces.every(isJson) ? pieces : undefined;
}

export function isJson(text: string): boolean {
  return parseJson(text) !== undefined;
}

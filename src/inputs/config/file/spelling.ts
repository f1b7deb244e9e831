/**
 * Converts unambiguous notations from Go, Helm and env files to the schema's notation. This applies only to values that
 * the schema rejected.
 */
import type { Path } from '../problem.ts';
import { DURATION_PATTERN } from '../units.ts';
import { fieldAt, isEndpoint } from './fields.ts';

/** A string that is longer than this is never converted to the schema's notation. */
const TEXT_MAX_CHARACTERS = 4_096;

/**
 * If a setting takes a mapping but has no value, it is normally converted to an empty mapping. The settings in this
 * list are exceptions, because their empty mapping may allow every peer or fence every pod. A template that renders
 * nothing must not have that effect.
 */
const NEVER_IMPLIED: readonly unknown[] = ['admit', 'pods', 'gateway', 'encryption'];

/** Returns `value` in the schema's notation, or undefined if it is ambiguous. `written` is the unexpanded value. */
export function respell(value: unknown, written: unknown, path: Path): unknown {
  const field = fieldAt(path);
  const key = path.at(-1);
  if (value === null)
    return field.type === 'object' && typeof key === 'string' && !NEVER_IMPLIED.includes(key) ? {} : undefined;
  // Cluster labels and tokens must be identical on all members, byte for byte, so they are never converted.
  if (value === undefined || typeof value === 'object' || key === 'cluster' || key === 'writeToken') return undefined;
  const text = unquote(String(value));
  if (text === '' || text.length > TEXT_MAX_CHARACTERS) return undefined;
  if (isEndpoint(path)) return hasEmptyHost(text, written) ? undefined : asEndpoint(text, path.at(-2) === 'app');
  if (field.pattern === DURATION_PATTERN.source) return asDuration(text);
  if (field.enum !== undefined) return asWord(text, field.enum);
  if (field.type === 'integer') return asInteger(text, String(key).includes('Bytes'));
  if (field.type === 'boolean') return asBoolean(text);
  if (field.type === 'array') return asList(text);
  if (key === 'transparent') return asBoolean(text) === true ? {} : undefined;
  return typeof value === 'string' ? text : undefined;
}

/** Strips the spaces and quotes that env files and word processors leave around a value. */
function unquote(text: string): string {
  return text.trim().replace(/^["'\u2018\u2019\u201c\u201d\u201e](.*)["'\u2018\u2019\u201c\u201d]$/, '$1');
}

/** With an empty variable, `${POD_IP}:7946` expands to `:7946`, which must not be read as "all addresses". */
export function hasEmptyHost(text: string, written: unknown): boolean {
  return text.startsWith(':') && /^\$\{\w+\}:/.test(String(written));
}

/** As in Go, an empty host means all addresses when listening, and localhost when dialling. */
function asEndpoint(text: string, isDialled: boolean): string {
  const port = /^:?(\d{1,5})$/.exec(text)?.[1];
  if (Number(port) <= 65_535) return `${isDialled ? '127.0.0.1' : '0.0.0.0'}:${port}`;
  return text
    .replace(/^localhost:/i, '127.0.0.1:')
    .replace(/^\*:/, '0.0.0.0:')
    .replace(/^\[([\d.]+)\]/, '$1');
}

function asDuration(text: string): string | undefined {
  if (text === '0') return '0s';
  const short = text
    .toLowerCase()
    .replace(/\s(?=[a-z])|(?<=[a-z])\s/g, '')
    .replace(/milliseconds?|msecs?/, 'ms')
    .replace(/(?:second|sec|minute|min|hour|hr|day)s?/g, (word) => word.charAt(0));
  return DURATION_PATTERN.test(short) ? short : undefined;
}

/** Converts text to an enum value. Helm parses YAML 1.1, so it renders `on` as `true`. */
function asWord(text: string, words: readonly string[]): string | undefined {
  const truth = asBoolean(text);
  const wanted = truth === undefined ? text.toLowerCase() : truth ? 'on' : 'off';
  return words.find((word) => word === wanted);
}

function asBoolean(text: string): boolean | undefined {
  if (/^(true|yes|on|1)$/i.test(text)) return true;
  return /^(false|no|off|0)$/i.test(text) ? false : undefined;
}

/** Also accepts Helm's notation for large numbers (`3.3554432e+07`), and Kubernetes sizes such as `32Mi`. */
function asInteger(text: string, isSize: boolean): number | undefined {
  if (/^(\d{1,15}|\d{1,3}(_\d{3}){1,4}|\d(\.\d+)?e\+?\d\d?)$/.test(text)) return Number(text.replaceAll('_', ''));
  const [, amount, unit] = /^(\d{1,9}(?:\.\d\d?)?) ?([KMG])iB?$/.exec(text) ?? [];
  return isSize && unit !== undefined ? Number(amount) * 1024 ** ('KMG'.indexOf(unit) + 1) : undefined;
}

/**
 * Splits a comma-separated value, as used in flags and environment variables. Returns undefined if an entry contains
 * spaces or brackets, because the text may be a malformed YAML list.
 */
function asList(text: string): string[] | undefined {
  const entries = text.split(',').map((entry) => entry.trim());
  return entries.some((entry) => /^-|[\s[\]]/.test(entry)) ? undefined : entries;
}

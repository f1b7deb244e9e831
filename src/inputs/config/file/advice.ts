/** Recognises common mistakes in a value that the schema rejected, and suggests a fix. */
import { isIPv4, isIPv6 } from 'node:net';
import type { Path } from '../problem.ts';
import { DURATION_PATTERN } from '../units.ts';
import { fieldAt, isEndpoint } from './fields.ts';
import { hasEmptyHost } from './spelling.ts';
import { NOT_UTF8, UNRENDERED } from './syntax-errors.ts';

/** Only this many characters of a value are searched for the cause of an error. */
const VALUE_MAX_CHARACTERS = 300;

/** Suggests a fix for a rejected value. `written` is the value before variable expansion. */
export function adviceFor(value: unknown, written: unknown, path: Path): string | undefined {
  if (value === undefined) return undefined;
  if (value === null) return emptyAdvice(path);
  if (path.at(-1) === 'writeToken')
    return typeof value === 'string' && /[\r\n]$/.test(value)
      ? 'it ends with a line break: create the token with echo -n'
      : undefined;
  if (typeof value === 'object') return collectionAdvice(value, path);
  const text = String(value).slice(0, VALUE_MAX_CHARACTERS);
  const ofTemplate = templateAdvice(String(written));
  if (ofTemplate !== undefined) return ofTemplate;
  const hasGap = /^$|^\.|\.\./.test(text) && /^(?!\.|.*\.\.).*\$\{/.test(String(written));
  if (hasGap || hasEmptyHost(text, written)) return 'its variable is empty';
  if (/<no value>|<nil>/.test(text)) return 'it comes from a template that was rendered with a missing value';
  return notationAdvice(text, path);
}

function notationAdvice(text: string, path: Path): string | undefined {
  const { pattern, type } = fieldAt(path);
  if (/\S#/.test(text)) return 'a comment needs a space before its #';
  if ((isEndpoint(path) || path.at(-2) === 'dns') && /^\w+:\/\//.test(text)) return "remove the URL's scheme and path";
  if (isEndpoint(path)) return endpointAdvice(text);
  if (pattern === DURATION_PATTERN.source)
    return /^\d{1,9}$/.test(text) ? `if you mean seconds, use ${text}s` : undefined;
  if (type === 'integer') return numberAdvice(text);
  if (type === 'array') return 'use [FIRST, SECOND]';
  if (type === 'object') return mappingAdvice(text, path);
  if (typeof path.at(-1) === 'number' && /[\d.][ ,;]+\d|,/.test(text))
    return 'put each value in its own list entry: [FIRST, SECOND]';
  return path.at(-2) === 'cidrs' && /^[a-z][\w-]*\.[a-z]/i.test(text) ? 'names belong in admit.dns' : undefined;
}

/** Suggests a fix if `written` contains unrendered template syntax or was not saved as UTF-8. */
export function templateAdvice(written: string): string | undefined {
  const text = written.slice(0, VALUE_MAX_CHARACTERS);
  if (text.includes('\ufffd')) return NOT_UTF8;
  if (/\{\{.*\}\}/.test(text)) return UNRENDERED;
  if (/\$\{\w+:-[^}]*\$\{/.test(text)) return `a default cannot contain a variable: use \${NAME} or \${NAME:-text}`;
  const name = /(?<!\w)(?:\$\(?|%(?=\w+%))([A-Z][A-Z\d_]+)\b/.exec(text)?.[1];
  return name === undefined ? undefined : `a variable is expanded only in the form \${${name}}`;
}

function emptyAdvice(path: Path): string {
  const { type = '', minItems, required } = fieldAt(path);
  const empty = (minItems ?? required) === undefined ? { object: '{}', array: '[]' }[type] : undefined;
  if (empty === undefined) return 'it is empty: set a value';
  const isRule = path[0] === 'fences' && path.slice(-2).includes('admit');
  return `it is empty: set a value, or use ${empty}${isRule ? ' (an empty allowlist allows every address)' : ''}`;
}

function collectionAdvice(value: object, path: Path): string | undefined {
  const { type } = fieldAt(path);
  if (isEndpoint(path)) return 'use "ADDRESS:PORT", in quotes';
  if (Array.isArray(value)) {
    if (type !== 'object') return undefined;
    return typeof value[0] === 'object' ? 'remove the "- " before its keys' : mappingAdvice('', path);
  }
  if (path.at(-1) === 'selector') return 'use one string for the labels: "KEY=VALUE,KEY=VALUE"';
  if (type === 'array' && Object.keys(value).length === 0) return undefined;
  if (path.at(-1) === 'fences' && !('name' in value)) return 'start each entry with "- name: NAME"';
  if (type === 'array') return 'start each entry with "- "';
  return type === 'string' ? 'text that starts with { or ends with a colon needs quotes' : undefined;
}

function mappingAdvice(text: string, path: Path): string | undefined {
  const key = /^([a-z]{1,64}) ?[:=]/i.exec(text)?.[1];
  if (key !== undefined) return `a key needs a colon and a space after it: "${key}: VALUE"`;
  return `its keys are ${Object.keys(fieldAt(path).properties ?? {}).join(', ')}`;
}

function endpointAdvice(text: string): string | undefined {
  if (isIPv4(text) || text === 'localhost') return `the port is missing: use "${text}:PORT"`;
  const [, host = '', port] = /^(.*):(\d{1,5})$/.exec(text) ?? [];
  if (isIPv6(host) && !host.includes('%')) return `IPv6 needs brackets: use "[${host}]:${port}"`;
  return /^[a-z][\w.-]*$/i.test(host)
    ? `host names are not resolved: use the IP address, or a variable as in "\${POD_IP}:${port}"`
    : undefined;
}

function numberAdvice(text: string): string | undefined {
  if (/^\d{1,3}([\s,.'\u2019]\d{3})+$/.test(text)) return `use ${text.replace(/\D/g, '')}, without separators`;
  if (/^\d+-\d+$/.test(text)) return 'ranges are not supported: list each number';
  const [, amount, unit] = /^(\d{1,9}) ?([KMG])B?$/i.exec(text) ?? [];
  if (unit !== undefined)
    return `${unit} is ambiguous (1000 or 1024): use the full number, or ${amount}${unit.toUpperCase()}iB if this is a size in bytes`;
  const port = /^(?:.*:(?=\d+$)|(?=\d+\/))(\d{1,5})/.exec(text)?.[1];
  return port === undefined ? undefined : `use only the port: ${port}`;
}

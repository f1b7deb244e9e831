/** Warns about values that the schema accepts, but that may not mean what their author intended. */
import type { Note } from '../notes.ts';
import type { Path } from '../problem.ts';
import { PASTED_KEY } from '../secrets/small-files.ts';
import { templateAdvice } from './advice.ts';
import { isEndpoint, valueAt } from './fields.ts';
import { suspectLabel, suspicionText } from './suspicious-label.ts';
import { type Env, expandVariables } from './variables.ts';
import type { YamlFile } from './yaml.ts';

/**
 * Syntax from other tools that has a different meaning in Ringfence. Each entry holds a pattern for the setting's name,
 * a pattern for its value, and the warning to show if both match.
 */
const MISLEADING: readonly (readonly [setting: RegExp, value: RegExp, warning: string])[] = [
  [/^names$/, /[$^|\\[{]|\.\+|(?:^|[-_])\.\*/, 'may match no member: only * and ? are wildcards, as in ingester-*'],
  [/^names$/, /[\s,]/, 'is read as one pattern; for several, use a list: [FIRST, SECOND]'],
  [
    /^cidrs$/,
    /(?:\.0|::)$/,
    'allows one address, not a network: add the prefix length, as in 10.4.0.0/16 (/32 or /128 for one address)',
  ],
  [/Files?$/, /^~\//, `~ is not expanded: use \${HOME}, or the full path`],
  [/^keyFiles?$/, PASTED_KEY, "looks like a key: save it in a file, and set the file's path here"],
];

/**
 * Returns warnings and informational notes about the values in a configuration file. `values` holds the effective
 * values of `yaml`, after variable expansion and conversion.
 */
export function findValueNotes(yaml: YamlFile, values: unknown, env: Env): Note[] {
  return scalarPaths(yaml.value, []).flatMap((path): Note[] => {
    const written = valueAt(yaml.value, path);
    const value = valueAt(values, path);
    if (isEndpoint(path)) {
      const isRespelled = expandVariables(written, env).value !== value;
      return isRespelled ? [{ level: 'info', path, message: endpointNote(String(value)) }] : [];
    }
    const message =
      typeof written === 'string'
        ? textWarning(written, String(value), path, env)
        : numberWarning(yaml.sourceOf(path) ?? '');
    return message === undefined ? [] : [{ level: 'warn', path, message }];
  });
}

function scalarPaths(node: unknown, path: Path): Path[] {
  if (node === null || typeof node !== 'object') return [path];
  return Object.entries(node).flatMap(([key, item]) =>
    scalarPaths(item, [...path, Array.isArray(node) ? Number(key) : key]),
  );
}

function endpointNote(endpoint: string): string {
  const withIpv6 = endpoint.replace(/^0\.0\.0\.0/, '[::]');
  return `read as ${endpoint}${withIpv6 === endpoint ? '' : `, which is every IPv4 address; to include IPv6, use "${withIpv6}"`}`;
}

function textWarning(written: string, value: string, path: Path, env: Env): string | undefined {
  if (path.at(-1) === 'cluster') {
    const suspicion = suspectLabel(written, env, path[0] === 'gateway' ? 'gateway' : 'fence');
    return suspicion && suspicionText(value, suspicion);
  }
  const hasStrayEnds = /^[\s"'\u2018\u201c\u201e]|[\s"'\u2019\u201d]$/.test(value);
  const cause =
    templateAdvice(written) ?? (hasStrayEnds ? 'it starts or ends with a quote, a space or a line break' : undefined);
  if (cause === undefined) return notationWarning(value, path);
  // `cause` may quote part of the value, so it is not shown for secrets.
  const isSecret = path.at(-1) === 'writeToken';
  return `is used unchanged, but ${isSecret ? `seems to contain stray quotes or an unexpanded variable. Write variables as \${NAME}` : cause}`;
}

function notationWarning(value: string, path: Path): string | undefined {
  const key = String(path.findLast((part) => typeof part === 'string'));
  return MISLEADING.find(([setting, form]) => setting.test(key) && form.test(value))?.[2];
}

function numberWarning(source: string): string | undefined {
  if (!/^[1-9]\d{0,2}\.000$/.test(source)) return undefined;
  return `${source} is read as ${Number(source)}; if you mean thousands, use ${source.replace('.', '')}`;
}

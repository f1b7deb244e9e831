/**
 * Suggests which setting an unknown key was meant to be. The key may be misspelled, at the wrong level, or another
 * tool's name for the setting.
 */
import { formatPath } from '../issues.ts';
import type { Path } from '../problem.ts';
import { type Field, fieldAt } from './fields.ts';
import { NOT_UTF8 } from './syntax-errors.ts';

/** Only this many characters of a key are compared. */
const KEY_MAX_CHARACTERS = 64;

/** Names that memberlist, dskit or users have for a setting, normalised by `simplify`. */
const OTHER_NAMES: ReadonlyMap<string, string> = new Map([
  ['label', 'cluster'],
  ['bind', 'listen'],
  ['bindaddr', 'listen'],
  ['bindport', 'port'],
  ['joinmembers', 'dns'],
  ['admission', 'admit'],
  ['allow', 'admit'],
  ['secretkey', 'keyFiles'],
  ['keys', 'keyFiles'],
]);

export function unknownKeyAdvice(path: Path): string {
  const parent = path.slice(0, -1);
  const key = String(path.at(-1)).slice(0, KEY_MAX_CHARACTERS);
  if (key.includes('\ufffd')) return NOT_UTF8;
  if (/^\d+[a-z]{0,2}$/.test(key))
    return 'YAML treats a comma here as the end of a value: remove commas from numbers, and put lists in [ ]';
  const glued = /^(\w+) ?[:=]/.exec(key)?.[1];
  if (glued !== undefined) return `a key needs a colon and a space after it: "${glued}: VALUE"`;
  const known = Object.keys(fieldAt(parent).properties ?? {});
  const wanted = simplify(OTHER_NAMES.get(simplify(key)) ?? key);
  if (known.includes('address') && /^(host|port|listen)$/.test(wanted)) return 'did you mean address: "ADDRESS:PORT"?';
  const closest = nearest(wanted, known, 1);
  const place = closest !== undefined && simplify(closest) === wanted ? undefined : findElsewhere(wanted, parent);
  const guesses = [closest, place && placeText(place)].filter((guess) => guess !== undefined);
  if (guesses.length > 0) return `did you mean ${guesses.join(', or ')}?`;
  const similar = nearest(wanted, known, wanted.length / 3) ?? known.find((name) => overlap(wanted, simplify(name)));
  return similar === undefined ? `valid keys here are ${known.join(', ')}` : `did you mean ${similar}?`;
}

function placeText(path: Path): string {
  return `${path.at(-1)} ${path.length === 1 ? 'at the top level' : `under ${formatPath(path.slice(0, -1))}`}`;
}

/** Gives the same result for `proxyPort`, `proxy_port` and `Proxy-Port`. */
function simplify(key: string): string {
  return key.toLowerCase().replace(/[^a-z0-9]/g, '');
}

function overlap(a: string, b: string): boolean {
  const [short, long] = a.length < b.length ? [a, b] : [b, a];
  return short.length >= 3 && (long.startsWith(short) || long.endsWith(short));
}

function nearest(wanted: string, known: readonly string[], editsMax: number): string | undefined {
  const ranked = known
    .map((name) => ({ name, edits: editDistance(wanted, simplify(name)) }))
    .sort((a, b) => a.edits - b.edits);
  return ranked.find(({ edits }) => edits <= editsMax)?.name;
}

/**
 * Finds the nearest setting with the name `wanted`, first under `parent` and then under its ancestors. `wanted` may
 * also be two names joined together: `log.level` and `logLevel` both find the setting `level` under `log`.
 */
function findElsewhere(wanted: string, parent: Path): Path | undefined {
  // A file has either `fences` or `gateway`, so inside one of them never suggest the other. Never suggest `local`
  // either, because that setting has no effect.
  const excluded = ['local', { fences: 'gateway', gateway: 'fences' }[String(parent[0])]];
  const fits = (path: Path) =>
    [1, 2].some((parts) => simplify(path.slice(-parts).join('')) === wanted) &&
    !path.some((part) => excluded.includes(String(part)));
  for (let depth = parent.length; depth >= 0; depth--) {
    const from = parent.slice(0, depth);
    const found = settingsBelow(fieldAt(from), from).find(fits);
    if (found !== undefined) return found;
  }
  return undefined;
}

function settingsBelow({ items, properties = {} }: Field, path: Path): Path[] {
  if (items !== undefined) return settingsBelow(items, [...path, 0]);
  const entries = Object.entries(properties);
  return [
    ...entries.map(([key]) => [...path, key]),
    ...entries.flatMap(([key, field]) => settingsBelow(field, [...path, key])),
  ];
}

/** The number of insertions, deletions, replacements and adjacent swaps that turn `a` into `b`. */
function editDistance(a: string, b: string): number {
  const rows = [Array.from({ length: b.length + 1 }, (_, j) => j)];
  const at = (i: number, j: number) => rows[i]?.[j] ?? Number.POSITIVE_INFINITY;
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    rows.push(row);
    for (let j = 1; j <= b.length; j++) {
      const edits = Math.min(at(i - 1, j) + 1, at(i, j - 1) + 1, at(i - 1, j - 1) + Number(a[i - 1] !== b[j - 1]));
      row.push(a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1] ? Math.min(edits, at(i - 2, j - 2) + 1) : edits);
    }
  }
  return at(a.length, b.length);
}

/** The settings in docs/reference/settings.md: tables that are made from the schema, one for each part of the file. */

import * as z from 'zod';
import { RELOADABLE } from '../src/inputs/config/reload.ts';
import { configJsonSchema } from '../src/inputs/config/schema.ts';
import { DURATION_PATTERN } from '../src/inputs/config/units.ts';
import { ANNOTATION_PREFIX } from '../src/inputs/kubernetes/pod.ts';
import { ANNOTATIONS, SIDECAR_ANNOTATIONS } from '../src/modes/gateway/members/annotations.ts';
import { withSection } from './generated-section.ts';

/** What the JSON Schema says of a field, as far as the tables show it. */
interface Field {
  readonly type?: string;
  readonly description?: string;
  readonly default?: unknown;
  readonly enum?: readonly string[];
  readonly pattern?: string;
  readonly minimum?: number;
  readonly maximum?: number;
  readonly maxItems?: number;
  readonly items?: Field;
  readonly properties?: Readonly<Record<string, Field>>;
  readonly required?: readonly string[];
}

/** Where a field stands: as its table names it, and as RELOADABLE does. */
interface Place {
  readonly name: string;
  readonly path: string;
}

const MIB = 1024 * 1024;

/** `page` with the tables of the schema as it is now. Throws when the page has no place for them. */
export function withSettings(page: string): string {
  return withSection(page, 'src/inputs/config', settingsTables());
}

function settingsTables(): string {
  const { fences, gateway, ...others } = (configJsonSchema() as Field).properties ?? {};
  return [
    ...tablesOf('Each entry of `fences`', withEffect(fences?.items), { name: '', path: 'fences.*.' }),
    ...tablesOf('For all fences', { properties: others }, { name: '', path: '' }),
    ...tablesOf('`gateway`', without(gateway, fences?.items), { name: 'gateway.', path: 'gateway.' }),
    ...tablesOf('Each entry of `gateway.rings`', without(gateway?.properties?.['rings']?.items, fences?.items), {
      name: '',
      path: 'gateway.rings.*.',
    }),
    '### Annotations',
    'For gateways and sidecars:',
    annotationsTable((key) => !(key in SIDECAR_ANNOTATIONS)),
    'For sidecars only:',
    annotationsTable((key) => key in SIDECAR_ANNOTATIONS),
  ].join('\n\n');
}

/** `fence` without the settings that remain only so that older files load. The page names those under "Compatibility". */
function withEffect(fence: Field = {}): Field {
  const settings = Object.entries(fence.properties ?? {}).filter(([key]) => key !== 'engine' && key !== 'local');
  return { ...fence, properties: Object.fromEntries(settings) };
}

/** `parent` without the settings that a fence has too, which stand in the tables of a fence. */
function without(parent: Field = {}, fence: Field = {}): Field {
  const own = Object.entries(parent.properties ?? {}).filter(
    ([key]) => key === 'cluster' || fence.properties?.[key] === undefined,
  );
  return { ...parent, properties: Object.fromEntries(own) };
}

function annotationsTable(includes: (key: string) => boolean): string {
  const annotations = Object.entries(ANNOTATIONS).filter(([key]) => includes(key));
  const rows = annotations.map(([key, value]) => {
    const field = z.toJSONSchema(value, { io: 'input' }) as Field;
    return `| \`${ANNOTATION_PREFIX}${key}\` | ${valuesOf(field)} | ${asMarkdown(field.description ?? '')} |`;
  });
  return ['| annotation | values | meaning |', '|---|---|---|', ...rows].join('\n');
}

/** The table of what `parent` holds itself, then those of its parts. */
function tablesOf(title: string, parent: Field, { name, path }: Place): string[] {
  const fields = Object.entries(parent.properties ?? {}).map(([key, field]) => ({
    key,
    field,
    place: { name: `${name}${key}`, path: `${path}${key}` },
  }));
  const rows = fields
    .filter(({ field }) => field.properties === undefined)
    .map(({ key, field, place }) => rowOf(field, place, parent.required?.includes(key) === true));
  const parts = fields
    .filter(({ field }) => field.properties !== undefined)
    .flatMap(({ field, place }) =>
      tablesOf(`\`${place.name}\``, field, { name: `${place.name}.`, path: `${place.path}.` }),
    );
  const about = parent.description === undefined ? [] : [asMarkdown(parent.description), ''];
  const head = ['| setting | values | default | meaning |', '|---|---|---|---|'];
  return [[`### ${title}`, '', ...about, ...head, ...rows].join('\n'), ...parts];
}

function rowOf(field: Field, { name, path }: Place, required: boolean): string {
  const meaning = asMarkdown(field.description ?? '');
  const live = RELOADABLE.some((setting) => path === setting || path.startsWith(`${setting}.`)) ? ' **Live.**' : '';
  const cells = [`\`${name}\``, valuesOf(field), required ? 'required' : defaultOf(field), `${meaning}${live}`];
  return `| ${cells.join(' | ')} |`;
}

function valuesOf({ type, enum: words, pattern, minimum, maximum, items, maxItems }: Field): string {
  if (words !== undefined) return words.map((word) => `\`${word}\``).join(', ');
  if (items !== undefined) return `list (max ${maxItems})`;
  if (type === 'boolean') return 'boolean';
  if (type === 'integer') return `${minimum}–${maximum}`;
  return pattern === DURATION_PATTERN.source ? 'duration' : 'text';
}

function defaultOf({ default: value }: Field): string {
  if (value === undefined || value === '' || (Array.isArray(value) && value.length === 0)) return '–';
  const mib = typeof value === 'number' && value >= MIB ? ` (${value / MIB} MiB)` : '';
  return `\`${String(value)}\`${mib}`;
}

/** Text as Markdown shows it word for word; code in backticks stays code. */
function asMarkdown(text: string): string {
  return text.replace(/[<*|]/g, (character) => (character === '<' ? '&lt;' : `\\${character}`));
}

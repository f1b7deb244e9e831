/**
 * Reads a response of the admin API, which may come from another release or another program.
 *
 * `readResponse` skips what is invalid, so that the rest can be displayed. Code that decides something must therefore
 * get its inputs from `evidenceOf`, or check them with `isIntact` or `isComplete`.
 *
 * zod's own `parse` does not fit, because it fails as a whole, and drops or reorders the keys that `--json` prints.
 */

import * as z from 'zod';
import { isRecord } from '../../base/process/json.ts';
import { type Infer, isEssential } from './fields.ts';

/** Replaces a required string that is invalid. */
export const UNREADABLE = '?';

/** The maximum number of rows that are read from a list. A fence never sends more. */
export const READ_ROWS_MAX = 2_000;

const INVALID = Symbol('invalid');

type Schema = z.core.$ZodType;
type JsonObject = Readonly<Record<string, unknown>>;

/** Maps each repaired object or list to the one that was sent. Valid values are never copied. */
const originals = new WeakMap<object, object>();
/** The original of a placeholder. It has no fields and no length, so nothing in a placeholder counts as evidence. */
const NOTHING_SENT = {};

/**
 * Returns `body` with its invalid parts repaired, or undefined if it is not this response at all.
 * - Unknown keys are kept, and so are unknown values of an enum.
 * - An invalid row is skipped. A list that has only invalid rows is invalid itself.
 * - An invalid field is omitted if it is optional, and otherwise gets a placeholder. If it is `essential`, its object
 *   is invalid.
 */
export function readResponse<Response extends z.ZodType>(schema: Response, body: unknown): Infer<Response> | undefined {
  const response = read(schema, body);
  return response === INVALID ? undefined : (response as Infer<Response>);
}

/** Returns a part of a response as the server sent it. */
export function asSent(part: unknown): unknown {
  return (typeof part === 'object' && part !== null && originals.get(part)) || part;
}

/** Whether nothing in a part of a response was invalid. Pass the part itself, not a copy. */
export function isIntact(part: object): boolean {
  return !originals.has(part);
}

/** Whether no row of a list was skipped. Pass the list itself, not a copy. */
export function isComplete(rows: readonly unknown[]): boolean {
  return rows.length === (asSent(rows) as readonly unknown[]).length;
}

/** Returns the fields that a decision needs, or undefined if any of them was invalid. Pass the part, not a copy. */
export function evidenceOf<Part extends object, Key extends keyof Part>(
  part: Part,
  keys: readonly Key[],
): Pick<Part, Key> | undefined {
  const sent = asSent(part) as Part;
  const evidence: Partial<Pick<Part, Key>> = {};
  for (const key of keys) {
    if (part[key] !== sent[key]) return undefined;
    if (part[key] !== undefined) evidence[key] = part[key];
  }
  return evidence as Pick<Part, Key>;
}

function read(schema: Schema, value: unknown): unknown {
  const { def } = (schema as z.core.$ZodTypes)._zod;
  switch (def.type) {
    case 'optional':
      return value === undefined ? value : read(def.innerType, value);
    case 'nullable':
      return value === null ? value : read(def.innerType, value);
    case 'enum':
      return typeof value === 'string' ? value : INVALID;
    case 'array':
      return Array.isArray(value) ? readList(def.element, value) : INVALID;
    case 'object':
      return isRecord(value) ? readObject(def.shape, value) : INVALID;
    case 'record':
      return isRecord(value) ? readRecord(def.valueType, value) : INVALID;
    default:
      return z.validate(schema, value) ? value : INVALID;
  }
}

function readList(rowSchema: Schema, sent: readonly unknown[]): unknown {
  const rows = sent
    .slice(0, READ_ROWS_MAX)
    .map((row) => read(rowSchema, row))
    .filter((row) => row !== INVALID);
  if (sent.every((row, i) => row === rows[i])) return sent;
  return rows.length === 0 ? INVALID : repaired(rows, sent);
}

function readObject(shape: z.core.$ZodShape, sent: JsonObject): unknown {
  let copy: Record<string, unknown> | undefined;
  for (const key in shape) {
    const schema = shape[key] as Schema;
    const value = read(schema, sent[key]);
    if (value === sent[key]) continue;
    if (value === INVALID && isEssential(schema)) return INVALID;
    copy ??= { ...sent };
    copy[key] = value === INVALID ? placeholderOf(schema) : value;
  }
  return copy === undefined ? sent : repaired(copy, sent);
}

function readRecord(valueSchema: Schema, sent: JsonObject): unknown {
  const entries = Object.entries(sent).map(([key, value]) => [key, read(valueSchema, value)] as const);
  if (entries.every(([key, value]) => value === sent[key])) return sent;
  return repaired(Object.fromEntries(entries.filter(([, value]) => value !== INVALID)), sent);
}

/** A number becomes NaN rather than 0, which would look like a measurement. */
function placeholderOf(schema: Schema): unknown {
  const { def } = (schema as z.core.$ZodTypes)._zod;
  switch (def.type) {
    case 'optional':
      return undefined;
    case 'nullable':
      return null;
    case 'number':
      return Number.NaN;
    case 'boolean':
      return false;
    case 'array':
      return repaired([], NOTHING_SENT);
    case 'record':
      return repaired({}, NOTHING_SENT);
    case 'object': {
      const entries = Object.entries(def.shape).map(([key, field]) => [key, placeholderOf(field)]);
      return repaired(Object.fromEntries(entries), NOTHING_SENT);
    }
    default:
      return UNREADABLE;
  }
}

function repaired(copy: object, sent: object): object {
  originals.set(copy, sent);
  return copy;
}

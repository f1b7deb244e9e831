/**
 * The subset of MessagePack that memberlist uses. hashicorp/go-msgpack writes structs as maps from Go field names to
 * values, using the old spec, in which text and byte strings are both "raw". The reader accepts what go-msgpack
 * accepts: raw, str and bin alike, keys in any order, unknown and absent keys, nil for a zero value, and a struct as an
 * array of its fields by position.
 *
 * The reader allocates no memory for a declared length until the bytes have arrived, and it limits depth and entries.
 * The inner functions pass results in module variables, because allocating an object for each value would cost more
 * than reading it.
 */

import { MSGPACK_DEPTH_MAX, MSGPACK_ENTRIES_MAX } from '../limits.ts';
import { type CodecFailure, type CodecReason, failed, type Parsed } from '../reason.ts';
import { decodeText, encodeText } from './text.ts';

/**
 * `int` is Go's int, limited to the range that a double holds exactly. `text` may contain any bytes (see decodeText).
 */
export type FieldKind = 'u8' | 'u16' | 'u32' | 'int' | 'bool' | 'bytes' | 'text';

/**
 * A Go struct, with its fields in declaration order. The fields in `omitEmpty` are written only if they are not zero.
 */
export interface Schema {
  readonly fields: Readonly<Record<string, FieldKind>>;
  readonly omitEmpty?: ReadonlySet<string>;
  /** A constant that decodeStruct stores in the `type` property of each decoded object. Optional. */
  readonly type?: string;
}

type FieldValue<K extends FieldKind> = K extends 'bool'
  ? boolean
  : K extends 'bytes'
    ? Uint8Array
    : K extends 'text'
      ? string
      : number;

/** A decoded struct. A field that was absent from the input has its zero value. */
export type DecodedStruct<S extends Schema> = { -readonly [N in keyof S['fields']]: FieldValue<S['fields'][N]> };

export interface ParsedStruct<S extends Schema> {
  readonly fields: DecodedStruct<S>;
  /** Offset of the first byte after the struct. */
  readonly end: number;
}

type Value = number | boolean | string | Uint8Array;

const NO_BYTES = new Uint8Array(0);
const MAX = { u8: 0xff, u16: 0xffff, u32: 0xffff_ffff, int: Number.MAX_SAFE_INTEGER } as const;
const MIN = { u8: 0, u16: 0, u32: 0, int: Number.MIN_SAFE_INTEGER } as const;
const ZERO = { u8: 0, u16: 0, u32: 0, int: 0, bool: false, bytes: NO_BYTES, text: '' } as const;

/** A schema prepared for reading. decodeStruct copies `zero`, which has all fields at zero. */
interface Plan {
  readonly names: readonly string[];
  readonly kinds: readonly FieldKind[];
  readonly keys: readonly Uint8Array[];
  readonly zero: Readonly<Record<string, Value>>;
}

const plans = new WeakMap<Schema, Plan>();

function planOf(schema: Schema): Plan {
  const known = plans.get(schema);
  if (known !== undefined) return known;
  const names = Object.keys(schema.fields);
  const kinds = names.map((name) => schema.fields[name] as FieldKind);
  const plan = {
    names,
    kinds,
    keys: names.map((name) => new Uint8Array(Buffer.from(name, 'latin1'))),
    zero: {
      ...(schema.type === undefined ? {} : { type: schema.type }),
      ...Object.fromEntries(names.map((name, i) => [name, ZERO[kinds[i] as FieldKind]])),
    },
  };
  plans.set(schema, plan);
  return plan;
}

/** The offset after the last value read. */
let end = 0;
/** Why the last function returned FAILED or undefined. */
let failure: CodecFailure = failed('truncated', 0);
const FAILED = -1;
const head: Head = { value: 0, next: 0, at: 0, reason: 'truncated' };

function fail(reason: CodecReason, at: number): typeof FAILED {
  failure = failed(reason, at);
  return FAILED;
}

/** Reads the header of the value at `at` into `head`. Returns the kind of value (FAMILY), or FAILED. */
function family(bytes: Uint8Array, at: number): number {
  const found = readHead(bytes, at, head);
  return found === FAMILY.failed ? fail(head.reason, head.at) : found;
}

/** Returns the offset after the value at `at`, of any kind, or FAILED. */
function skip(bytes: Uint8Array, at: number, depth: number): number {
  if (depth > MSGPACK_DEPTH_MAX) return fail('depth_limit', at);
  const found = family(bytes, at);
  if (found === FAILED) return FAILED;
  const { value, next } = head;
  if (found === FAMILY.raw || found === FAMILY.other) {
    return next + value > bytes.length ? fail('truncated', next + value) : next + value;
  }
  if (found !== FAMILY.array && found !== FAMILY.map) return next;
  if (value > MSGPACK_ENTRIES_MAX) return fail('entries_limit', at);
  let to = next;
  for (let left = found === FAMILY.map ? value * 2 : value; left > 0; left--) {
    to = skip(bytes, to, depth + 1);
    if (to === FAILED) return FAILED;
  }
  return to;
}

/** Returns the value at `at`, or undefined on failure. Sets `end`. */
function readValue(bytes: Uint8Array, at: number, kind: FieldKind): Value | undefined {
  const found = family(bytes, at);
  if (found === FAILED) return undefined;
  const { value, next } = head;
  end = next;
  if (found === FAMILY.nil) return ZERO[kind];
  if (kind === 'bytes' || kind === 'text') {
    if (found === FAMILY.raw) {
      end = next + value;
      if (end > bytes.length) return refuse('truncated', end);
      return kind === 'text' ? decodeText(bytes, next, end) : value === 0 ? NO_BYTES : bytes.subarray(next, end);
    }
    const list = found === FAMILY.array ? readByteArray(bytes, next, value) : refuse('field_type', at);
    return list === undefined || kind === 'bytes' ? list : decodeText(list, 0, list.length);
  }
  if (kind === 'bool') {
    const isBool = found === FAMILY.bool || (found === FAMILY.int && (value === 0 || value === 1));
    return isBool ? value === 1 : refuse('field_type', at);
  }
  if (found !== FAMILY.int) return refuse('field_type', at);
  return value >= MIN[kind] && value <= MAX[kind] ? value : refuse('field_range', at);
}

function refuse(reason: CodecReason, at: number): undefined {
  fail(reason, at);
  return undefined;
}

/** Reads bytes or text that the sender encoded as an array of small integers. go-msgpack accepts this encoding too. */
function readByteArray(bytes: Uint8Array, next: number, count: number): Uint8Array | undefined {
  if (count > MSGPACK_ENTRIES_MAX) return refuse('entries_limit', next);
  const out = new Uint8Array(count);
  let at = next;
  for (let i = 0; i < count; i++) {
    const element = readValue(bytes, at, 'u8');
    if (element === undefined) return undefined;
    out[i] = element as number;
    at = end;
  }
  end = at;
  return out;
}

/**
 * Reads the key at `at`, and returns the position of the field with that key. Returns -1 for an unknown key, or
 * undefined if the key cannot be read. Sets `end`.
 */
function readKey(bytes: Uint8Array, at: number, plan: Plan): number | undefined {
  const byte = bytes[at] as number;
  // A fast path: memberlist always writes keys as fixraw, which can be compared in place.
  const size = byte & 0x1f;
  if ((byte & 0xe0) === 0xa0 && at + 1 + size <= bytes.length) {
    end = at + 1 + size;
    for (let i = 0; i < plan.keys.length; i++) if (isKey(bytes, at + 1, size, plan.keys[i] as Uint8Array)) return i;
    return -1;
  }
  const name = readValue(bytes, at, 'text');
  return name === undefined ? undefined : plan.names.indexOf(name as string);
}

function isKey(bytes: Uint8Array, at: number, size: number, key: Uint8Array): boolean {
  if (key.length !== size) return false;
  for (let i = 0; i < size; i++) if (bytes[at + i] !== key[i]) return false;
  return true;
}

/** Reads the struct at `at` into `into`; returns the offset after it, or FAILED. */
function readStruct(bytes: Uint8Array, at: number, plan: Plan, into: Record<string, Value>): number {
  const found = family(bytes, at);
  if (found === FAILED) return FAILED;
  const { value: count, next: first } = head;
  if (found !== FAMILY.map && found !== FAMILY.array && found !== FAMILY.nil) return fail('not_a_map', at);
  if (count > MSGPACK_ENTRIES_MAX) return fail('entries_limit', at);
  let next = first;
  for (let i = 0; i < count; i++) {
    let field = i < plan.names.length ? i : -1;
    if (found === FAMILY.map) {
      const key = readKey(bytes, next, plan);
      if (key === undefined) return FAILED;
      field = key;
      next = end;
    }
    if (field < 0) {
      next = skip(bytes, next, 1);
      if (next === FAILED) return FAILED;
      continue;
    }
    const entry = readValue(bytes, next, plan.kinds[field] as FieldKind);
    if (entry === undefined) return FAILED;
    into[plan.names[field] as string] = entry;
    next = end;
  }
  return next;
}

/**
 * Reads the struct at `at`. `bytes` fields are views of the input's memory. As in go-msgpack, a field of the wrong kind
 * or a number outside its Go type fails the whole struct, and the last value of a repeated key wins. Never throws.
 */
export function decodeStruct<S extends Schema>(bytes: Uint8Array, at: number, schema: S): Parsed<ParsedStruct<S>> {
  const plan = planOf(schema);
  const fields = { ...plan.zero };
  const after = readStruct(bytes, at, plan, fields);
  return after === FAILED ? failure : { ok: true, value: { fields: fields as DecodedStruct<S>, end: after } };
}

/**
 * The kinds of value in both the old and the new msgpack spec. Each value starts with a header (its "head"), which
 * gives its kind.
 */
export const FAMILY = { failed: 0, int: 1, bool: 2, nil: 3, raw: 4, array: 5, map: 6, other: 7 } as const;
type Family = (typeof FAMILY)[keyof typeof FAMILY];

/** The result of readHead. The caller provides the object, so that nothing is allocated. */
export interface Head {
  /**
   * Holds an integer's value, a string's length in bytes, or the number of entries in an array or map. Integers beyond
   * 2^53 are rounded.
   */
  value: number;
  /** The offset of the first byte after the value's header. */
  next: number;
  /** If readHead failed, the reason. `at` is then the offset of the failure. */
  reason: CodecReason;
  at: number;
}

/** The width in bytes of the number that follows each format byte 0xc4..0xdf. 0 if no number follows. */
const WIDTHS = [1, 2, 4, 1, 2, 4, 4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 0, 0, 0, 0, 0, 1, 2, 4, 2, 4, 2, 4] as const;

/** Reads the header of the msgpack value at `at` into `head`. Never throws. */
export function readHead(bytes: Uint8Array, at: number, head: Head): Family {
  const byte = bytes[at];
  if (byte === undefined) return failHead(head, 'truncated', at + 1);
  head.next = at + 1;
  if (byte < 0x80) return found(head, FAMILY.int, byte);
  if (byte < 0x90) return found(head, FAMILY.map, byte & 0x0f);
  if (byte < 0xa0) return found(head, FAMILY.array, byte & 0x0f);
  if (byte < 0xc0) return found(head, FAMILY.raw, byte & 0x1f);
  if (byte >= 0xe0) return found(head, FAMILY.int, byte - 0x100);
  if (byte === 0xc0) return found(head, FAMILY.nil, 0);
  if (byte === 0xc2 || byte === 0xc3) return found(head, FAMILY.bool, byte & 1);
  if (byte === 0xc1) return failHead(head, 'field_type', at);
  const width = WIDTHS[byte - 0xc4] as number;
  head.next = at + 1 + width;
  if (bytes.length < head.next) return failHead(head, 'truncated', head.next);
  return wideHead(byte, width, bytes, at + 1, head);
}

function wideHead(byte: number, width: number, bytes: Uint8Array, at: number, head: Head): Family {
  // A fixext value has one type byte, followed by 1, 2, 4, 8 or 16 bytes of payload.
  if (byte >= 0xd4 && byte <= 0xd8) return found(head, FAMILY.other, 1 + 2 ** (byte - 0xd4));
  if (byte === 0xca || byte === 0xcb) return found(head, FAMILY.other, 0);
  const value = readUnsigned(bytes, at, width);
  if (byte >= 0xd0 && byte <= 0xd3) return found(head, FAMILY.int, signed(value, bytes, at, width));
  if (byte >= 0xcc && byte <= 0xcf) return found(head, FAMILY.int, value);
  if (byte <= 0xc6 || (byte >= 0xd9 && byte <= 0xdb)) return found(head, FAMILY.raw, value);
  if (byte <= 0xc9) return found(head, FAMILY.other, value + 1);
  return found(head, byte <= 0xdd ? FAMILY.array : FAMILY.map, value);
}

function readUnsigned(bytes: Uint8Array, at: number, width: number): number {
  let value = 0;
  for (let i = 0; i < width; i++) value = value * 256 + (bytes[at + i] as number);
  return value;
}

/**
 * Interprets `value` as two's complement. An eight-byte `value` may have been rounded to fit a double, so this function
 * reads its bytes again as two 32-bit halves.
 */
function signed(value: number, bytes: Uint8Array, at: number, width: number): number {
  if (width === 8) return (readUnsigned(bytes, at, 4) | 0) * 2 ** 32 + readUnsigned(bytes, at + 4, 4);
  return (bytes[at] as number) < 0x80 ? value : value - 2 ** (8 * width);
}

function found(head: Head, family: Family, value: number): Family {
  head.value = value;
  return family;
}

function failHead(head: Head, reason: CodecReason, at: number): Family {
  head.reason = reason;
  head.at = at;
  return FAMILY.failed;
}

/**
 * Encodes a struct into a new buffer, exactly as hashicorp/go-msgpack does with the old spec: keys in alphabetical
 * order, text and bytes as raw, empty bytes as nil, and integers in their shortest form. Throws a RangeError for a
 * number that does not fit its Go type, which is a programming error.
 */
export function encodeStruct<S extends Schema>(fields: DecodedStruct<S>, schema: S): Uint8Array {
  const values = fields as Record<string, Value>;
  const written = Object.entries(schema.fields)
    .filter(([name]) => schema.omitEmpty?.has(name) !== true || !isZero(values[name]))
    .sort(([a], [b]) => (a < b ? -1 : 1));
  // The one-byte fixmap head is always enough: it holds up to fifteen entries, and memberlist's structs have at most
  // nine fields.
  const parts: Uint8Array[] = [Uint8Array.of(0x80 | written.length)];
  for (const [name, kind] of written) {
    parts.push(encodeRaw(encodeText(name)), encodeValue(name, kind, values[name]));
  }
  return Buffer.concat(parts);
}

function isZero(value: Value | undefined): boolean {
  if (value instanceof Uint8Array) return value.length === 0;
  return value === undefined || value === 0 || value === '' || value === false;
}

function encodeValue(name: string, kind: FieldKind, value: unknown): Uint8Array {
  if (kind === 'bool') return Uint8Array.of(value === true ? 0xc3 : 0xc2);
  if (kind === 'bytes') return isZero(value as Uint8Array) ? Uint8Array.of(0xc0) : encodeRaw(value as Uint8Array);
  if (kind === 'text') return encodeRaw(encodeText(value as string));
  const limit = Math.min(MAX[kind], 0xffff_ffff);
  if (typeof value !== 'number' || !Number.isInteger(value) || value < 0 || value > limit) {
    throw new RangeError(`${name} must be an integer from 0 to ${limit}, not ${String(value)}`);
  }
  return encodeUnsigned(value);
}

function encodeUnsigned(value: number): Uint8Array {
  if (value < 0x80) return Uint8Array.of(value);
  if (value <= 0xff) return Uint8Array.of(0xcc, value);
  if (value <= 0xffff) return Uint8Array.of(0xcd, value >>> 8, value & 0xff);
  return Uint8Array.of(0xce, value >>> 24, (value >>> 16) & 0xff, (value >>> 8) & 0xff, value & 0xff);
}

/**
 * Values that are too long for fixraw use raw16 rather than str8 (0xd9). Every memberlist release can read the old
 * msgpack spec, and that spec has no str8.
 */
export function encodeRawHead(size: number): Uint8Array {
  if (size < 32) return Uint8Array.of(0xa0 | size);
  if (size <= 0xffff) return Uint8Array.of(0xda, size >>> 8, size & 0xff);
  return Uint8Array.of(0xdb, size >>> 24, (size >>> 16) & 0xff, (size >>> 8) & 0xff, size & 0xff);
}

function encodeRaw(bytes: Uint8Array): Uint8Array {
  return Buffer.concat([encodeRawHead(bytes.length), bytes]);
}

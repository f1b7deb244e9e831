/**
 * Finds the fields of memberlist's msgpack structs without decoding them: offsets in, offsets out, and no objects. For checks that must see
 * what any release of memberlist sees, before it does. So it reads what go-msgpack 0.5.3 (memberlist up to v0.5.0) or go-msgpack v2 reads, and
 * reports what one of them reads although neither writes it.
 */
import { MSGPACK_DEPTH_MAX, MSGPACK_ENTRIES_MAX } from '../limits.ts';
import { FAMILY, type FieldKind, type Head, readHead, type Schema } from './msgpack.ts';

/** What functions here return instead of an offset. Visitors may return numbers below `lowest`. */
export const SCAN = {
  /** The input ends inside the value. */
  truncated: -1,
  /** No go-msgpack reads it. */
  invalid: -2,
  /** A length or count over 65,535 that the input does not hold: go-msgpack 0.5.3 reserves memory for it first, up to 64 GiB. */
  claim: -3,
  /** Lists or maps nested deeper than any member writes: go-msgpack 0.5.3 recurses until Go ends the process. */
  depth: -4,
  /** More entries than any member writes. Only structHead checks this: scanStruct reads as far as there are bytes, as go-msgpack does. */
  entries: -5,
  /** go-msgpack reads it and no member writes it: a field twice, or a name as a list of numbers. */
  disguised: -6,
  lowest: -6,
} as const;

/** Is called with a field's position in the plan and the offsets of its value. A result below zero ends the scan, which returns it. */
export type FieldVisitor<C> = (field: number, bytes: Uint8Array, at: number, end: number, context: C) => number;

/** A length up to this is not a `claim`: two bytes can announce it, and reserving that much harms nobody. */
const CLAIM_FREE = 0xffff;

const head: Head = { value: 0, next: 0, reason: 'truncated', at: 0 };

/** The offset after the value at `at`, of any kind, or why there is none up to `end`. Never throws. */
export function skipValue(bytes: Uint8Array, at: number, end: number, depth = 0): number {
  if (at >= end) return SCAN.truncated;
  const byte = bytes[at] as number;
  if (byte < 0x80 || byte >= 0xe0) return at + 1;
  if (byte >= 0xa0 && byte < 0xc0) return within(at + 1 + (byte & 0x1f), end);
  const family = readHead(bytes, at, head);
  if (family === FAMILY.failed) return head.reason === 'truncated' ? SCAN.truncated : SCAN.invalid;
  const { value, next } = head;
  if (next > end) return SCAN.truncated;
  if (family === FAMILY.raw || family === FAMILY.other) {
    return next + value > end && value > CLAIM_FREE ? SCAN.claim : within(next + value, end);
  }
  if (family !== FAMILY.array && family !== FAMILY.map) return next;
  const entries = family === FAMILY.map ? value * 2 : value;
  return value > CLAIM_FREE && entries > end - next ? SCAN.claim : skipEntries(bytes, next, end, entries, depth);
}

function within(next: number, end: number): number {
  return next > end ? SCAN.truncated : next;
}

function skipEntries(bytes: Uint8Array, at: number, end: number, entries: number, depth: number): number {
  if (depth >= MSGPACK_DEPTH_MAX) return SCAN.depth;
  let next = at;
  for (let left = entries; left > 0 && next >= 0; left--) next = skipValue(bytes, next, end, depth + 1);
  return next;
}

/**
 * The offset after the text at `at`. go-msgpack 0.5.3 (`readContainerLen`) also reads 0xe0..0xff as the heads of texts of 64 to 95 bytes, and
 * nil as an empty text; go-msgpack v2 also reads a list of numbers.
 */
export function skipKey(bytes: Uint8Array, at: number, end: number): number {
  if (at >= end) return SCAN.truncated;
  const byte = bytes[at] as number;
  if (byte >= 0xa0 && byte < 0xc0) return within(at + 1 + (byte & 0x1f), end);
  if (byte >= 0xe0) return within(at + 1 + (byte ^ 0xa0), end);
  return isRaw(byte) || isList(byte) || byte === 0xc0 ? skipValue(bytes, at, end) : SCAN.invalid;
}

function isRaw(byte: number): boolean {
  return (byte >= 0xa0 && byte < 0xc0) || (byte >= 0xc4 && byte <= 0xc6) || (byte >= 0xd9 && byte <= 0xdb);
}

/** Whether a value that starts with `byte` is a list, or a map, which go-msgpack reads as a slice too. */
export function isList(byte: number | undefined = 0): boolean {
  return (byte >= 0x80 && byte < 0xa0) || (byte >= 0xdc && byte <= 0xdf);
}

/** The offset of the content of the complete raw value at `at`, or `invalid` for another value. */
export function rawStart(bytes: Uint8Array, at: number): number {
  const byte = bytes[at] ?? 0;
  if (!isRaw(byte)) return SCAN.invalid;
  if (byte < 0xc0) return at + 1;
  const width = byte >= 0xd9 ? byte - 0xd9 : byte - 0xc4;
  return at + 1 + (1 << width);
}

/** How many bytes go-msgpack would read from the raw value or list at `at`, whose head is complete. */
export function bytesLength(bytes: Uint8Array, at: number): number {
  const byte = bytes[at] as number;
  if (byte >= 0xa0 && byte < 0xc0) return byte & 0x1f;
  return readHead(bytes, at, head) === FAMILY.map ? head.value * 2 : head.value;
}

/** The integer in the complete value at `at`: rounded beyond 2^53, 0 for nil, NaN for any other value. */
export function integerAt(bytes: Uint8Array, at: number): number {
  const byte = bytes[at] as number;
  if (byte < 0x80) return byte;
  const family = readHead(bytes, at, head);
  if (family === FAMILY.nil) return 0;
  return family === FAMILY.int ? head.value : Number.NaN;
}

interface StructHead {
  readonly isMap: boolean;
  readonly entries: number;
  /** Offset of the first entry. */
  readonly next: number;
}

/** The head of the struct at `at`, or why there is none. nil is a struct without entries. */
export function structHead(bytes: Uint8Array, at: number, end: number): StructHead | number {
  const code = openStruct(bytes, at, end);
  if (code < 0) return code;
  const { value: entries, next } = head;
  return entries > MSGPACK_ENTRIES_MAX ? SCAN.entries : { isMap: opensMap(bytes[at]), entries, next };
}

/** Reads the head of a struct into `head`; returns 0, or why there is none. */
function openStruct(bytes: Uint8Array, at: number, end: number): number {
  if (at >= end) return SCAN.truncated;
  if (!isList(bytes[at]) && bytes[at] !== 0xc0) return SCAN.invalid;
  return readHead(bytes, at, head) === FAMILY.failed || head.next > end ? SCAN.truncated : 0;
}

function opensMap(byte = 0): boolean {
  return byte < 0x90 || byte >= 0xde;
}

/**
 * Calls `visit` with the fields of the struct at `at`: a map by name, a list by position, or nil. Returns the offset after the struct, or why
 * there is none. Never throws. Fields are passed to `visit` even if the struct turns out to be unreadable further on.
 */
export function scanStruct<C>(
  bytes: Uint8Array,
  at: number,
  end: number,
  plan: ScanPlan,
  visit: FieldVisitor<C>,
  context: C,
): number {
  const code = openStruct(bytes, at, end);
  if (code < 0) return code;
  const entries = head.value;
  const isMap = opensMap(bytes[at]);
  let next = head.next;
  let seen = 0;
  for (let i = 0, field = -1; i < entries; i++) {
    if (!isMap) field = i < plan.fields.length ? i : -1;
    else {
      const keyAt = next;
      const byte = next < end ? (bytes[next] as number) : 0;
      // Members write keys as short texts. This is a faster path for those, with the same result.
      if (byte >= 0xa0 && byte < 0xc0 && next + 1 + (byte & 0x1f) <= end) {
        next += 1 + (byte & 0x1f);
        field = fieldByName(plan, bytes, keyAt + 1, next);
      } else {
        next = skipKey(bytes, next, end);
        if (next < 0) return next;
        field = fieldByKey(plan, bytes, keyAt, next);
        if (field === SCAN.disguised) return field;
      }
    }
    const valueAt = next;
    const size = field < 0 || valueAt >= end ? 0 : (plan.sizes[(field << 8) | (bytes[valueAt] as number)] as number);
    if (size > 0 && valueAt + size <= end) next = valueAt + size;
    else next = field < 0 ? skipValue(bytes, next, end) : skipField(plan.fields[field] as ScanField, bytes, next, end);
    if (next < 0) return next;
    if (field < 0) continue;
    const bit = 1 << field;
    if ((seen & bit) !== 0) return SCAN.disguised;
    seen |= bit;
    if ((plan.shown & bit) === 0) continue;
    const answer = visit(field, bytes, valueAt, next, context);
    if (answer < 0) return answer;
  }
  return next;
}

/** The offset after the value of a known field. go-msgpack refuses a value of another kind before it reads its length. */
export function skipField(field: ScanField, bytes: Uint8Array, at: number, end: number): number {
  if (at >= end) return SCAN.truncated;
  const size = field.sizes[bytes[at] as number] as number;
  return size > 0 ? within(at + size, end) : skipLong(field, bytes, at, end);
}

/** The same for a value whose size does not follow from its first byte. */
function skipLong({ kind, isAddedLater }: ScanField, bytes: Uint8Array, at: number, end: number): number {
  const byte = bytes[at] as number;
  if (kind === 'text') {
    // Releases that skip the field see a number, those that read it a text of 64 bytes or more: they would read what follows differently.
    if (isAddedLater && byte >= 0xe0) return SCAN.disguised;
    const next = skipKey(bytes, at, end);
    return next === SCAN.invalid && isAddedLater ? skipValue(bytes, at, end) : next;
  }
  // Numbers and booleans of the right kind have a size by their first byte.
  const isOfKind = kind === 'bytes' && (isRaw(byte) || isList(byte));
  return isAddedLater || isOfKind ? skipValue(bytes, at, end) : SCAN.invalid;
}

/** The position of the field whose key runs from `at` to `end`; -1 when there is none, or `disguised`. */
export function fieldByKey(plan: ScanPlan, bytes: Uint8Array, at: number, end: number): number {
  const byte = bytes[at] as number;
  if (byte >= 0xa0 && byte < 0xc0) return fieldByName(plan, bytes, at + 1, end);
  const start = rawStart(bytes, at);
  if (start < 0) return isSpelled(plan, bytes, at, end) ? SCAN.disguised : -1;
  return fieldByName(plan, bytes, start, end);
}

/** Whether the key is a list of numbers that spells a field's name: go-msgpack v2 reads it as that name. */
function isSpelled(plan: ScanPlan, bytes: Uint8Array, at: number, end: number): boolean {
  if (!isList(bytes[at])) return false;
  readHead(bytes, at, head);
  const letters: number[] = [];
  for (let next = head.next; next >= 0 && next < end && letters.length <= NAME_MAX_BYTES; ) {
    letters.push(integerAt(bytes, next));
    next = skipValue(bytes, next, end);
  }
  return fieldByName(plan, Uint8Array.from(letters), 0, letters.length) >= 0;
}

export interface ScanField {
  readonly kind: FieldKind;
  /** The oldest releases do not have this field, and skip its value, of whatever kind. */
  readonly isAddedLater: boolean;
  /** The size of a value by its first byte; 0 when it does not follow from that byte, or when the field may not take the value. */
  readonly sizes: Uint8Array;
}

/** A schema prepared for scanning. */
export interface ScanPlan {
  /** At most 31, in Go's declaration order. */
  readonly fields: readonly ScanField[];
  /** `sizes` of all fields, one after the other, 256 each. */
  readonly sizes: Uint8Array;
  /** A bit for each field, by position: whether visitors are called with it. */
  readonly shown: number;
  /** The names of all fields, NAME_ROOM_BYTES each. */
  readonly names: Uint8Array;
  /** By the length and last letter of a name (slotOf): the position of the only field that has them, or NO_FIELD. */
  readonly slots: Uint8Array;
}

/** The longest field name of any struct (UserStateLen). */
const NAME_MAX_BYTES = 12;

const NAME_ROOM_BYTES = 16;
const FIELDS_MAX = 31;
const NO_FIELD = 0xff;

/** memberlist's names of one length differ in their last letter: SourceAddr, SourcePort. */
function slotOf(length: number, last: number): number {
  return (length << 5) | (last & 0x1f);
}

/**
 * Prepares `schema`. Visitors are called with the fields in `watched`, or with all. Fields that may be omitted are those that memberlist added
 * later (Source* in v0.2.0). Throws a RangeError for a schema that does not fit into a plan: schemas are our own.
 */
export function scanPlan({ fields, omitEmpty }: Schema, watched?: ReadonlySet<string>): ScanPlan {
  const names = Object.keys(fields);
  if (names.length > FIELDS_MAX) throw new RangeError(`a plan has at most ${FIELDS_MAX} fields`);
  const sizes = Uint8Array.from(Object.values(fields).flatMap(sizesOf));
  const plan = {
    fields: Object.entries(fields).map(([name, kind], i) => ({
      kind,
      isAddedLater: omitEmpty?.has(name) === true,
      sizes: sizes.subarray(i * 256, (i + 1) * 256),
    })),
    sizes,
    shown: names.reduce((shown, name, i) => (watched?.has(name) === false ? shown : shown | (1 << i)), 0),
    names: new Uint8Array(names.length * NAME_ROOM_BYTES),
    slots: new Uint8Array(slotOf(NAME_MAX_BYTES + 1, 0)).fill(NO_FIELD),
  };
  names.forEach((name, i) => {
    const bytes = Buffer.from(name);
    const slot = slotOf(bytes.length, bytes.at(-1) ?? 0);
    if (plan.slots[slot] !== NO_FIELD) throw new RangeError(`a plan has no place for ${name}`);
    plan.slots[slot] = i;
    plan.names.set(bytes, i * NAME_ROOM_BYTES);
  });
  return plan;
}

function sizesOf(kind: FieldKind): number[] {
  return Array.from({ length: 256 }, (_, byte) => sizeOf(kind, byte));
}

/** The size of a value by its first byte; 0 when it does not follow from that, or when not every go-msgpack accepts such a value for the kind. */
function sizeOf(kind: FieldKind, byte: number): number {
  if (byte === 0xc0) return 1;
  if (kind === 'text' || kind === 'bytes') return byte >= 0xa0 && byte < 0xc0 ? 1 + (byte & 0x1f) : 0;
  if (kind === 'bool') return byte <= 1 || byte === 0xc2 || byte === 0xc3 ? 1 : 0;
  if (byte < 0x80 || byte >= 0xe0) return 1;
  return byte >= 0xcc && byte <= 0xd3 ? 1 + (1 << (byte & 3)) : 0;
}

/** The position of the field whose name runs from `start` to `end`; -1 when there is none. Never throws. */
export function fieldByName(plan: ScanPlan, bytes: Uint8Array, start: number, end: number): number {
  const length = end - start;
  if (length < 1 || length > NAME_MAX_BYTES) return -1;
  const { names, slots } = plan;
  const field = slots[slotOf(length, bytes[end - 1] as number)] as number;
  if (field === NO_FIELD) return -1;
  const shift = field * NAME_ROOM_BYTES - start;
  for (let i = start; i < end; i++) if (bytes[i] !== names[i + shift]) return -1;
  return field;
}

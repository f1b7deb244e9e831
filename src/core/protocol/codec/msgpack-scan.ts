/**
 * Locates the fields of memberlist's msgpack structs without decoding them. The functions take and return offsets, and
 * allocate no objects.
 *
 * The exploit checks that use this scanner must see every field that any memberlist release would read. It therefore
 * accepts whatever go-msgpack 0.5.3 (memberlist up to v0.5.0) or go-msgpack v2 accepts. It also reports the encodings
 * that those libraries accept but never produce.
 */
import { MSGPACK_DEPTH_MAX, MSGPACK_ENTRIES_MAX } from '../limits.ts';
import { FAMILY, type FieldKind, type Head, readHead, type Schema } from './msgpack.ts';

/** The error codes that replace an offset. Visitors may return their own codes below `lowest`. */
export const SCAN = {
  /** The input ends inside the value. */
  truncated: -1,
  /** No version of go-msgpack can read the value. */
  invalid: -2,
  /**
   * The value declares a length or count that is over 65,535 and exceeds the input. go-msgpack 0.5.3 allocates the
   * declared memory before it reads the data, up to 64 GiB.
   */
  claim: -3,
  /**
   * Lists or maps are nested deeper than any member writes them. go-msgpack 0.5.3 recurses until the stack overflows.
   */
  depth: -4,
  /**
   * The struct has more entries than any member writes. Only structHead returns this code. scanStruct has no such
   * limit, and reads until the input ends, as go-msgpack does.
   */
  entries: -5,
  /**
   * An encoding that go-msgpack accepts but no member writes: a repeated field, or a field name as a list of numbers.
   */
  disguised: -6,
  lowest: -6,
} as const;

/**
 * Called with a field's position in the plan and the offsets of its value. A negative result stops the scan and becomes
 * its return value.
 */
export type FieldVisitor<C> = (field: number, bytes: Uint8Array, at: number, end: number, context: C) => number;

/**
 * A length or count up to this value is not reported as SCAN.claim, even if it exceeds the input. It fits in two bytes,
 * so the memory that go-msgpack would allocate for it is harmless.
 */
const CLAIM_FREE = 0xffff;

const head: Head = { value: 0, next: 0, reason: 'truncated', at: 0 };

/**
 * Returns the offset after the value at `at`, of any kind, or a SCAN code if there is no complete value before `end`.
 * Never throws.
 */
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
 * Returns the offset after the string at `at`. go-msgpack 0.5.3 (`readContainerLen`) also reads 0xe0..0xff as the heads
 * of strings of 64 to 95 bytes, and nil as an empty string. go-msgpack v2 also accepts a list of numbers.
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

/** Whether a value that starts with `byte` is a list or a map. go-msgpack can read either into a slice. */
export function isList(byte: number | undefined = 0): boolean {
  return (byte >= 0x80 && byte < 0xa0) || (byte >= 0xdc && byte <= 0xdf);
}

/**
 * Returns the offset of the content of the string or binary value at `at`. The value must be complete. Returns
 * SCAN.invalid for any other type of value.
 */
export function rawStart(bytes: Uint8Array, at: number): number {
  const byte = bytes[at] ?? 0;
  if (!isRaw(byte)) return SCAN.invalid;
  if (byte < 0xc0) return at + 1;
  const width = byte >= 0xd9 ? byte - 0xd9 : byte - 0xc4;
  return at + 1 + (1 << width);
}

/**
 * Returns how many bytes go-msgpack would read from the string, binary value or list at `at`. The value's msgpack
 * header must be complete.
 */
export function bytesLength(bytes: Uint8Array, at: number): number {
  const byte = bytes[at] as number;
  if (byte >= 0xa0 && byte < 0xc0) return byte & 0x1f;
  return readHead(bytes, at, head) === FAMILY.map ? head.value * 2 : head.value;
}

/**
 * Returns the integer at `at`. The value must be complete. Integers beyond 2^53 are rounded. Returns 0 for nil, and NaN
 * for any other kind of value.
 */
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

/** Returns the head of the struct at `at`, or a SCAN code. nil counts as a struct without entries. */
export function structHead(bytes: Uint8Array, at: number, end: number): StructHead | number {
  const code = openStruct(bytes, at, end);
  if (code < 0) return code;
  const { value: entries, next } = head;
  return entries > MSGPACK_ENTRIES_MAX ? SCAN.entries : { isMap: opensMap(bytes[at]), entries, next };
}

/** Reads a struct's msgpack header into `head`. Returns 0, or a SCAN code. */
function openStruct(bytes: Uint8Array, at: number, end: number): number {
  if (at >= end) return SCAN.truncated;
  if (!isList(bytes[at]) && bytes[at] !== 0xc0) return SCAN.invalid;
  return readHead(bytes, at, head) === FAMILY.failed || head.next > end ? SCAN.truncated : 0;
}

function opensMap(byte = 0): boolean {
  return byte < 0x90 || byte >= 0xde;
}

/**
 * Calls `visit` with each field of the struct at `at`. The struct is a map (fields by name), a list (fields by
 * position), or nil. Returns the offset after the struct, or a SCAN code. Fields are passed to `visit` even if a later
 * part of the struct is unreadable. Never throws.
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
      // A fast path for short string keys, which is how members write them.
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

/**
 * Returns the offset after the value of a known field. Like go-msgpack, it refuses a value of the wrong kind before
 * reading its length.
 */
export function skipField(field: ScanField, bytes: Uint8Array, at: number, end: number): number {
  if (at >= end) return SCAN.truncated;
  const size = field.sizes[bytes[at] as number] as number;
  return size > 0 ? within(at + size, end) : skipLong(field, bytes, at, end);
}

/** The slow path of skipField, used when a value's first byte does not determine its size. */
function skipLong({ kind, isAddedLater }: ScanField, bytes: Uint8Array, at: number, end: number): number {
  const byte = bytes[at] as number;
  if (kind === 'text') {
    // The field was added in a later memberlist release. Older releases skip it as unknown, and read a first byte of
    // 0xe0 or more as a one-byte number. Newer releases read that byte as the start of a string of 64 bytes or more.
    // Older and newer releases would therefore parse the rest of the struct differently.
    if (isAddedLater && byte >= 0xe0) return SCAN.disguised;
    const next = skipKey(bytes, at, end);
    return next === SCAN.invalid && isAddedLater ? skipValue(bytes, at, end) : next;
  }
  // Numbers and booleans need no check here. The first byte of a valid one determines its size, so skipField has
  // already handled it.
  const isOfKind = kind === 'bytes' && (isRaw(byte) || isList(byte));
  return isAddedLater || isOfKind ? skipValue(bytes, at, end) : SCAN.invalid;
}

/** Returns the position of the field whose key spans `at` to `end`, -1 for an unknown key, or SCAN.disguised. */
export function fieldByKey(plan: ScanPlan, bytes: Uint8Array, at: number, end: number): number {
  const byte = bytes[at] as number;
  if (byte >= 0xa0 && byte < 0xc0) return fieldByName(plan, bytes, at + 1, end);
  const start = rawStart(bytes, at);
  if (start < 0) return isSpelled(plan, bytes, at, end) ? SCAN.disguised : -1;
  return fieldByName(plan, bytes, start, end);
}

/** Whether the key is a list of numbers that spells a field's name. go-msgpack v2 reads such a list as that name. */
function isSpelled(plan: ScanPlan, bytes: Uint8Array, at: number, end: number): boolean {
  if (!isList(bytes[at])) return false;
  readHead(bytes, at, head);
  const letters: number[] = [];
  for (let next = head.next; next >= 0 && next < end && letters.length <= NAME_MAX_BYTES;) {
    letters.push(integerAt(bytes, next));
    next = skipValue(bytes, next, end);
  }
  return fieldByName(plan, Uint8Array.from(letters), 0, letters.length) >= 0;
}

export interface ScanField {
  readonly kind: FieldKind;
  /** Whether the oldest memberlist releases do not know this field, and so skip a value of any kind. */
  readonly isAddedLater: boolean;
  /**
   * Maps the first byte of a value to the value's size. The entry is 0 if that byte does not determine the size, or if
   * such a value is not valid for the field.
   */
  readonly sizes: Uint8Array;
}

/** A schema prepared for scanning. */
export interface ScanPlan {
  /** At most 31, in Go's declaration order. */
  readonly fields: readonly ScanField[];
  /** The `sizes` of all fields concatenated, 256 entries each. */
  readonly sizes: Uint8Array;
  /** A bit mask of the field positions that are passed to visitors. */
  readonly shown: number;
  /** The names of all fields in order, each padded to NAME_ROOM_BYTES. */
  readonly names: Uint8Array;
  /**
   * A lookup table that finds a field by the length and last letter of its name. `slotOf` computes the index. Each
   * entry is the position of the only matching field, or NO_FIELD.
   */
  readonly slots: Uint8Array;
}

/** The longest field name of any struct (UserStateLen). */
const NAME_MAX_BYTES = 12;

const NAME_ROOM_BYTES = 16;
const FIELDS_MAX = 31;
const NO_FIELD = 0xff;

/**
 * Returns a field name's index in `ScanPlan.slots`, from its length and last letter. These two are enough: within a
 * memberlist struct, names of equal length always end in different letters, as SourceAddr and SourcePort do.
 */
function slotOf(length: number, last: number): number {
  return (length << 5) | (last & 0x1f);
}

/**
 * Prepares `schema` for scanning. A scan visits only the fields in `watched`, or all fields if `watched` is omitted.
 * Throws a RangeError if the schema does not fit into a ScanPlan, which is a programming error.
 *
 * memberlist v0.2.0 added the Source* fields, such as SourceAddr. They are also the only fields that a schema lists in
 * `omitEmpty`. So this function uses `omitEmpty` to set `isAddedLater`.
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

/**
 * Returns the size of a value from its first byte. Returns 0 if that byte does not determine the size, or if some
 * go-msgpack version refuses such a value for `kind`.
 */
function sizeOf(kind: FieldKind, byte: number): number {
  if (byte === 0xc0) return 1;
  if (kind === 'text' || kind === 'bytes') return byte >= 0xa0 && byte < 0xc0 ? 1 + (byte & 0x1f) : 0;
  if (kind === 'bool') return byte <= 1 || byte === 0xc2 || byte === 0xc3 ? 1 : 0;
  if (byte < 0x80 || byte >= 0xe0) return 1;
  return byte >= 0xcc && byte <= 0xd3 ? 1 + (1 << (byte & 3)) : 0;
}

/** Returns the position of the field whose name spans `start` to `end`, or -1. Never throws. */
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

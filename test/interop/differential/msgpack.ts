/** Writes Go structs in msgpack as members do, and now and then in one of the other spellings that some release of go-msgpack may read. */
import type { Dice } from './dice.ts';

export type Value = number | boolean | string | Buffer;

/** The fields of a struct, in the order of its declaration in Go. */
export type Struct = Readonly<Record<string, Value>>;

const NIL = Buffer.of(0xc0);

/** Joins byte strings and single bytes. */
export function join(...parts: readonly (Uint8Array | number)[]): Buffer {
  return Buffer.concat(parts.map((part) => (typeof part === 'number' ? Buffer.of(part) : part)));
}

/** `value` in `width` bytes, big-endian, in two's complement. */
export function bigEndian(value: number, width: number): Buffer {
  const out = Buffer.allocUnsafe(width);
  for (let i = width - 1, rest = value; i >= 0; i--, rest = Math.floor(rest / 256)) out[i] = rest & 0xff;
  return out;
}

export function writeStruct(dice: Dice, struct: Struct): Buffer {
  if (dice.odd()) {
    const values = Object.values(struct).map((value) => writeValue(dice, value));
    if (dice.oneIn(3)) values.push(junk(dice));
    else if (dice.oneIn(4)) values.pop();
    return list(dice, values);
  }
  const fields = Object.entries(struct).sort(([a], [b]) => (a < b ? -1 : 1));
  const entries = fields.map(([name, value]) => join(writeKey(dice, name), writeValue(dice, value)));
  const insert = (...more: readonly Buffer[]) => entries.splice(dice.below(entries.length + 1), 0, ...more);
  for (let left = 3; left > 0 && dice.odd(2); left--) {
    const [name, value] = dice.pick(fields);
    dice.either<unknown>(
      () => entries.reverse(),
      () => entries.splice(dice.below(entries.length), 1),
      () => insert(join(writeKey(dice, name), dice.oneIn(2) ? writeValue(dice, value) : junk(dice))),
      () => insert(join(writeKey(dice, 'Later'), junk(dice))),
      () => insert(join(writeKey(dice, 'Later'), junk(dice))),
      () => insert(join(junk(dice), junk(dice))),
      () => insert(...Array<Buffer>(dice.oneIn(4) ? dice.pick([1_010, 1_030]) : 12).fill(Buffer.of(0xa1, 0x78, 0))),
    );
  }
  return join(head(dice, 0x80, 0xde, entries.length), Buffer.concat(entries));
}

/** The head of a map or a list: `short` holds the count itself, `long` has it in two bytes, and the next one in four. */
function head(dice: Dice, short: number, long: number, count: number): Buffer {
  if (dice.odd(0.5)) return dice.oneIn(2) ? join(long, bigEndian(count, 2)) : join(long + 1, bigEndian(count, 4));
  return count < 16 ? Buffer.of(short | count) : join(long, bigEndian(count, 2));
}

function list(dice: Dice, values: readonly Buffer[]): Buffer {
  return join(head(dice, 0x90, 0xdc, values.length), Buffer.concat(values));
}

function writeKey(dice: Dice, name: string): Buffer {
  if (!dice.odd(0.5)) return raw(Buffer.from(name));
  if (dice.oneIn(2)) return oddBytes(dice, Buffer.from(name));
  return raw(Buffer.from(dice.pick([name.toLowerCase(), name.toUpperCase(), `${name}\0`, name.slice(0, -1), ''])));
}

function writeValue(dice: Dice, value: Value): Buffer {
  if (dice.odd(0.2)) return junk(dice);
  if (typeof value === 'boolean') return dice.odd() ? oddNumber(dice, Number(value)) : Buffer.of(value ? 0xc3 : 0xc2);
  if (typeof value === 'number') return dice.odd() ? oddNumber(dice, value) : unsigned(value);
  if (dice.odd()) return oddBytes(dice, Buffer.from(value));
  return typeof value !== 'string' && value.length === 0 ? NIL : raw(Buffer.from(value));
}

function unsigned(value: number): Buffer {
  if (value < 0x80) return Buffer.of(value);
  if (value <= 0xff) return Buffer.of(0xcc, value);
  return value <= 0xffff ? join(0xcd, bigEndian(value, 2)) : join(0xce, bigEndian(value, 4));
}

function raw(bytes: Buffer): Buffer {
  return bytes.length < 32 ? join(0xa0 | bytes.length, bytes) : join(0xda, bigEndian(bytes.length, 2), bytes);
}

function oddNumber(dice: Dice, value: number): Buffer {
  const power = dice.below(4);
  const float = (single: boolean, number: number): Buffer => {
    const out = Buffer.alloc(single ? 5 : 9, single ? 0xca : 0xcb);
    if (single) out.writeFloatBE(number, 1);
    else out.writeDoubleBE(number, 1);
    return out;
  };
  return dice.either(
    () => join(0xcc + power, bigEndian(value, 1 << power)),
    () => join(0xd0 + power, bigEndian(value, 1 << power)),
    () => join(dice.pick([0xcf, 0xd3]), bigEndian(value + dice.pick([2 ** 8, 2 ** 16, 2 ** 32, -(2 ** 32)]), 8)),
    () => join(dice.pick([0xcf, 0xd3]), dice.pick([0x40, 0x80, 0xff]), bigEndian(value, 7)),
    () => float(dice.oneIn(2), value + dice.pick([0, 0, 0, 0.5])),
    () => Buffer.of(dice.pick([0xc0, 0xc2, 0xc3, 0xe0, 0xff])),
    () => raw(Buffer.from(String(value))),
  );
}

function oddBytes(dice: Dice, bytes: Buffer): Buffer {
  const power = dice.below(3);
  const elements = () => [...bytes].map((byte) => (dice.odd(0.5) ? oddNumber(dice, byte) : unsigned(byte)));
  const padded = (size: number) => Buffer.concat([bytes, Buffer.alloc(size, 'x')], size);
  return dice.either(
    () => join(0xc4 + power, bigEndian(bytes.length, 1 << power), bytes),
    () => join(0xd9 + power, bigEndian(bytes.length, 1 << power), bytes),
    () => list(dice, elements()),
    () => join(head(dice, 0x80, 0xde, bytes.length >> 1), Buffer.concat(elements().slice(0, bytes.length & ~1))),
    // go-msgpack 0.5.3 reads the negative numbers 0xe0 to 0xff as the heads of 64 to 95 bytes.
    () => join(0xe0 + power, padded(64 + power)),
    () => join(0xc7, bytes.length, dice.pick([0, 5, 0xff]), bytes),
    () => (dice.oneIn(4) ? list(dice, [...padded(1_030)].map(unsigned)) : NIL),
    () => raw(padded(dice.pick([Math.max(0, bytes.length - 1), bytes.length + 1, 3, 40, 600]))),
  );
}

/** A value of any kind. */
function junk(dice: Dice, depth = 0): Buffer {
  const some = (count: number) => Array.from({ length: count }, () => (depth < 2 ? junk(dice, depth + 1) : NIL));
  const power = dice.below(5);
  return dice.either(
    () => Buffer.of(dice.pick([0, 1, 0x7f, 0x80, 0x90, 0xa0, 0xc0, 0xc1, 0xc2, 0xc3, 0xe0, 0xff])),
    () => oddNumber(dice, dice.below(70_000)),
    () => raw(dice.bytes(dice.below(40))),
    () => oddBytes(dice, dice.bytes(dice.below(8))),
    () => list(dice, some(dice.below(4))),
    () => join(0x80 + (power & 3), ...some(2 * (power & 3))),
    () => join(0xd4 + power, dice.pick([0, 5, 0xff]), dice.bytes(1 << power)),
    () => join(Buffer.alloc(dice.pick([3, 14, 15, 16, 17, 18, 40]), 0x91), 0),
    () => (dice.oneIn(8) ? join(dice.pick([0xc6, 0xdb, 0xdd, 0xdf]), bigEndian(2 ** 32 - 1, 4)) : NIL),
  );
}

/**
 * Parses hex dumps. Each row has an offset, groups of digits, and often the same bytes as text:
 *
 *   0x0010:  0a4d 0002  .M..          tcpdump
 *   0010  0a 4d 00 02   .M..          tshark, Wireshark
 *   00000010: 0a4d 0002  .M..         xxd; with -d the offset is decimal, with -e the groups are little-endian
 *   00000010  0a 4d 00 02  |.M..|     hexdump -C, PowerShell's Format-Hex
 *   0000020 4d0a 0200                 od -x, hexdump: the groups are little-endian, and od's offset is octal
 *
 * A `*` row repeats the previous row up to the next offset. A row with only an offset gives the total length.
 */

import type { CaptureReason } from '../format.ts';
import { RECORD_MAX_BYTES } from '../pcap.ts';
import { isWhole, recognise } from './recognise.ts';

export interface Row {
  readonly offset: string;
  readonly hasColon: boolean;
  /** The text after the offset. */
  readonly rest: string;
}

/**
 * Matches a row whose offset is followed by a colon. An offset that starts with `0x` may be anywhere in the line,
 * because a log may put a timestamp before tcpdump's rows.
 */
const ROW_WITH_COLON = /(?:^\s*|(?:^|\s)0x)([0-9a-f]{4,16}):\s+(\S.*)$/i;
const ROW = /^\s*(?:0x)?([0-9a-f]{4,16})(\s+)(([0-9a-f]{2,16})(?:\s.*)?)$/i;

/**
 * Parses one line as a row of a hex dump, or returns undefined if it is not one. `isInDump` is true if earlier lines
 * were rows.
 */
export function parseRow(text: string, isInDump: boolean): Row | undefined {
  const [, marked, after = ''] = ROW_WITH_COLON.exec(text) ?? [];
  if (marked !== undefined) return { offset: marked, hasColon: true, rest: after };
  const [, offset, gap, rest = '', group = ''] = ROW.exec(text) ?? [];
  if (offset === undefined) return undefined;
  // Lines such as `f40b 7472` and `f40b 74` are plain digits, not dump rows. Their first group is data rather than an
  // offset.
  const isPlain = offset.length === group.length || (gap === ' ' && rest === group && !isInDump);
  return isPlain ? undefined : { offset, hasColon: false, rest };
}

/** od pads its last group of hex digits with zeros, so a dump can end with almost this much padding. */
const GROUP_MAX_BYTES = 8;

const OD_OFFSET_DIGITS = 7;

/** The rows of one packet. */
export class Dump {
  readonly #first: Row;
  readonly #hasText: boolean;
  readonly #rows: (readonly string[])[] = [];
  #size = 0;
  /** The offsets may be hexadecimal, decimal or octal. These are the radixes that fit all of the offsets so far. */
  #radixes: readonly number[];
  #isRepeating = false;

  /**
   * The constructor uses the row `first` only to determine the dump's format. The caller must still pass that row to
   * `add`.
   */
  constructor(first: Row) {
    this.#first = first;
    this.#radixes = first.offset.length === OD_OFFSET_DIGITS ? [16, 8, 10] : [16, 10];
    this.#hasText = /[^0-9a-f\s]/i.test(first.rest);
  }

  add({ offset, rest }: Row): CaptureReason | undefined {
    if (!this.#first.hasColon && /^(?:\d{3}|\d{5,6})\s|^\d\d(?: {2}[ \d]\d)* \d{3} /.test(rest)) return 'hex_octal';
    if (this.#size === 0 && /^(?:[01]{8} ){6}/.test(rest)) return 'hex_bits';
    const groups = groupsOf(rest, this.#hasText);
    if (groups === undefined) return 'hex_line';
    if (!this.#seek(offset, 0)) return 'hex_offset';
    // A row that follows a short row indicates output of Wireshark's "Follow Stream". That format starts a new row for
    // each packet, but does not restart the offsets.
    if (!this.#first.hasColon && sizeOf(this.#rows.at(-1)) < sizeOf(this.#rows[0])) return 'hex_of_stream';
    this.#push(groups);
    return this.#size > RECORD_MAX_BYTES ? 'hex_length' : undefined;
  }

  repeat(): void {
    this.#isRepeating = true;
  }

  /**
   * Some dumps end with a line that holds only the total length. If `text` is that line, ends the dump and returns
   * true.
   */
  close(text: string): boolean {
    return (
      text.length === this.#first.offset.length && /^[0-9a-f]+$/i.test(text) && this.#seek(text, GROUP_MAX_BYTES - 1)
    );
  }

  bytes(): Buffer {
    const groups = this.#rows.flat();
    const straight = Buffer.from(groups.join(''), 'hex').subarray(0, this.#size);
    if (groups[0]?.length === 2 || isWhole(recognise(straight))) return straight;
    const swapped = Buffer.concat(
      groups.map((group) => Buffer.from(group, 'hex').reverse()),
      this.#size,
    );
    const [usual, other] = this.#first.hasColon ? [straight, swapped] : [swapped, straight];
    const found = recognise(other);
    return isWhole(found) || (recognise(usual) === 'hex_unknown' && found !== 'hex_unknown') ? other : usual;
  }

  #push(groups: readonly string[]): void {
    this.#rows.push(groups);
    this.#size += sizeOf(groups);
  }

  /**
   * Moves to `offset`, which may be up to `padding` bytes before the current end. Returns false if the offset is
   * inconsistent with the rows so far.
   */
  #seek(offset: string, padding: number): boolean {
    const last = this.#rows.at(-1) ?? [];
    const radixes = this.#radixes.filter((radix) => {
      const ahead = Number.parseInt(offset, radix) - this.#size;
      if (!this.#isRepeating) return ahead <= 0 && ahead >= -padding;
      return ahead > 0 && ahead <= RECORD_MAX_BYTES && (padding > 0 || ahead % sizeOf(last) === 0);
    });
    if (radixes.length === 0) return false;
    const size = Number.parseInt(offset, radixes[0]);
    while (this.#size < size) this.#push(last);
    this.#size = size;
    this.#radixes = radixes;
    this.#isRepeating = false;
    return true;
  }
}

function sizeOf(groups: readonly string[] = []): number {
  return groups.reduce((sum, group) => sum + group.length / 2, 0);
}

/**
 * A row often ends with a column that shows its bytes as text, and that text can look like hex digits. This is the
 * maximum number of words in that column that may be mistaken for groups of digits.
 */
const TEXT_WORDS_MAX = 12;

/** Returns a row's groups of digits without the text column, or undefined if other characters are mixed in. */
function groupsOf(rest: string, hasText: boolean): readonly string[] | undefined {
  const words = rest.split(/\s+/);
  const firstOther = words.findIndex((word) => word.length % 2 !== 0 || /[^0-9a-f]/i.test(word));
  const count = firstOther < 0 ? words.length : firstOther;
  if (!hasText) return firstOther < 0 ? words : undefined;
  // The text column may look like hex digits (`61 62  ab`), and pasting may have collapsed the wide gap before the
  // column. So find the column by decoding the digits and looking for the same characters at the end of the row.
  for (let end = count; end > Math.max(0, count - TEXT_WORDS_MAX); end--) {
    const groups = words.slice(0, end);
    if (hasSameLetters(Buffer.from(groups.join(''), 'hex').toString('latin1'), words.slice(end).join('')))
      return groups;
  }
  // The text column does not match the bytes, so someone has edited the row. Find the column by the wide gap before it
  // instead.
  const gap = rest.match(/\s+/g)?.[count - 1];
  return count > 0 && gap !== ' ' ? words.slice(0, count) : undefined;
}

/**
 * Whether two texts have the same letters and digits. The order is ignored, because a dump may print each group of
 * bytes in little-endian order.
 */
function hasSameLetters(one: string, other: string): boolean {
  const a = one.replace(/\W/g, '');
  const b = other.replace(/\W/g, '');
  return a === b || (a.length === b.length && [...a].sort().join('') === [...b].sort().join(''));
}

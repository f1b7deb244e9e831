/**
 * Parses hex without offsets: either one packet per line, or one packet wrapped over several lines by `xxd -p`, `od
 * -An` or an editor.
 */

import { isWhole, mayBePartOf, recognise } from './recognise.ts';

/**
 * Returns a line's hex digits without the separators used in dumps, arrays and strings. Returns undefined if the line
 * is not hex.
 */
export function digitsOf(text: string): string | undefined {
  const bare = withoutSeparators(text);
  return fieldOf(text) ?? (/^[0-9a-f]+$/i.test(bare) ? bare : undefined);
}

/**
 * For a line that `digitsOf` rejects: whether the line is probably hex with a typo. That is assumed if at least 90% of
 * its characters are hex digits.
 */
export function isMistyped(text: string): boolean {
  // A name before the digits, as in tshark's `Data: f40a`, is not a typo.
  if (/^\s*[a-z]{3,}:? /i.test(text) && !/^\s*[a-f]+ /i.test(text)) return false;
  const bare = withoutSeparators(text).replace(/\.{3}$/, '\u2026');
  return /^[\p{L}\d\u2026]{16,}$/u.test(bare) && bare.replace(/[0-9a-f]/gi, '').length * 10 <= bare.length;
}

function withoutSeparators(text: string): string {
  return text
    .replace(/(?:\/\*|\/\/|#).*|^[^{]*\{|^\|0 /g, '')
    .replace(/\b0x([0-9a-f])\b/gi, '0$1')
    .replace(/\b0x|\\x|^b(?=['"])|(?<=\b[0-9a-f]{2})-|[\s|:,;"'`\u2018\u2019\u201c\u201d[\]}\\]/gi, '');
}

/** Matches at least 8 bytes of hex that follow other text on the line, such as a field name or an earlier column. */
const FIELD =
  /(?<=[\s,;="'`])[0-9a-f]{2}(?::?[0-9a-f]{2}){7,}(?![\w\u2026])|(?<=[:=] )[0-9a-f]{2}(?: [0-9a-f]{2}){7,}$/gi;

/**
 * tshark's detailed output (-V, -T json, -T pdml) repeats the same bytes under several names. Only udp.payload is read.
 */
const OTHER_DETAIL = /^\s+(?:"(?!udp\.payload")\w+\.|<(?!field name="udp\.payload")|Data:)/;

/** Extracts a packet from surrounding text, such as a column of `tshark -T fields` or a value in a log line. */
function fieldOf(text: string): string | undefined {
  if (OTHER_DETAIL.test(text)) return undefined;
  const fields = text
    .trimStart()
    .match(FIELD)
    ?.map((field) => field.replace(/[: ]/g, ''));
  return fields?.find((digits) => recogniseDigits(digits) !== 'hex_unknown');
}

/**
 * The usual range of digits per line when a packet's hex is wrapped over several lines. A line shorter than the minimum
 * never continues on the next line. No tool wraps to a width above the maximum.
 */
const WRAP_MIN_DIGITS = 16;
const USUAL_WRAP_MAX_DIGITS = 80;

/**
 * While a packet has at most this many digits, the reader decodes it after each line to check whether it is complete. A
 * longer packet ends at the first line that is shorter than the previous lines.
 */
const PROBED_MAX_DIGITS = 4_096;

/** The lines of one packet. */
export class WrappedDigits {
  digits = '';
  readonly #widths: number[] = [];

  add(line: string): void {
    this.digits += line;
    this.#widths.push(line.length);
  }

  /** Whether the packet is definitely complete. */
  isWhole(): boolean {
    const { digits } = this;
    return digits.length % 2 === 0 && digits.length <= PROBED_MAX_DIGITS && isWhole(recogniseDigits(digits));
  }

  /** Whether the digits read so far are recognisably an incomplete packet. */
  isCut(): boolean {
    return this.digits.length <= PROBED_MAX_DIGITS && recogniseDigits(this.digits) === 'hex_cut';
  }

  bytes(): Buffer {
    return Buffer.from(this.digits, 'hex');
  }

  /** Whether `line` continues this packet rather than starting the next one. */
  continuesWith(line: string): boolean {
    const [last = 0, before] = this.#widths.slice(-2).reverse();
    if (last < WRAP_MIN_DIGITS) return false;
    const alone = recogniseDigits(line);
    const isWide = last > USUAL_WRAP_MAX_DIGITS;
    const isEven = line.length <= last && last >= (before ?? 0);
    if (isEven && alone === 'hex_unknown') return true;
    const start = Buffer.from(this.digits.slice(0, PROBED_MAX_DIGITS), 'hex');
    if (isEven && mayBePartOf(start, Buffer.from(line, 'hex'))) return true;
    if (isWhole(alone) && (isWide || recognise(start) === 'hex_unknown')) return false;
    if (isEven) return before !== undefined || !isWide;
    // Lines of different lengths are joined only while the packet is incomplete.
    return alone === 'hex_unknown' && this.isCut();
  }
}

function recogniseDigits(digits: string): ReturnType<typeof recognise> {
  return recognise(Buffer.from(digits, 'hex'));
}

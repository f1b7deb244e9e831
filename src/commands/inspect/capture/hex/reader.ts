/**
 * Reads captures from hex text. The text may mix dumps with offsets (dump.ts), bare digits (digits.ts) and unrelated
 * lines. Bytes become a frame only if they are recognised as a packet (recognise.ts). The reader stops at damaged hex,
 * because a typo could otherwise hide a frame or produce a false one.
 */

import type { TextEncoding } from '../../../../core/protocol/codec/text-file.ts';
import type { ChunkQueue } from '../bytes.ts';
import type { CaptureFailure, CaptureReason, FormatReader, OnFrame, SkippedBlock } from '../format.ts';
import { RECORD_MAX_BYTES } from '../pcap.ts';
import { digitsOf, isMistyped, WrappedDigits } from './digits.ts';
import { Dump, parseRow, type Row } from './dump.ts';
import { type Line, Lines, type Position } from './lines.ts';
import { isWhole, recognise } from './recognise.ts';

/** Matches the timestamp of `tcpdump -tt` and `tshark -t e`. Their other formats lack the date or the time zone. */
const EPOCH = /^\s*(?:\d+\s+)?(\d{9,10}\.\d+)\s/;

/** Matches the title under which tshark dumps reassembled or decompressed data after a frame. */
const DERIVED_TITLE = /^(?!Frame |Packet )\w.* \(\d+ bytes?\):$/;

/** The characters that `od -c` prints under a row. */
const OD_CHARACTERS = /^ {6}(?: +\S{1,3})+$/;

/** The column header of PowerShell's Format-Hex. */
const COLUMN_HEADS = /^\s+00 01 02 03 04 05 06 07 08 09 0A 0B 0C 0D 0E 0F$/;

/**
 * Patterns that identify other kinds of text from a single line. If a file has no hex, the error message uses them to
 * say what it has instead.
 */
const OTHER_TEXT: readonly (readonly [RegExp, CaptureReason])[] = [
  [/\S > \S+: |\s\u2192\s|^Frame \d+: |^"?No\.\W+Time/, 'summaries_only'],
  [/^[A-Za-z0-9+/]{40,}={0,2}$/, 'base64'],
  [/\ufffd/, 'not_utf8'],
];

/** The packet whose lines are being read. */
interface Pending {
  readonly hex: Dump | WrappedDigits;
  readonly position: Position;
  readonly atMs: number | undefined;
  readonly isDerived: boolean;
}

export class HexReader implements FormatReader {
  readonly #lines: Lines;
  readonly #onFrame: OnFrame;
  readonly #skipped = new Map<CaptureReason, SkippedBlock>();
  #pending: Pending | undefined;
  #frames = 0;
  #withoutHex: CaptureReason = 'no_hex';
  /**
   * The text between two packets can describe the second packet. `#atMs` is the timestamp found in that text.
   * `#isDerived` is true if the text says that tshark reassembled or decompressed the data.
   */
  #atMs: number | undefined;
  #isDerived = false;

  constructor(queue: ChunkQueue, encoding: TextEncoding, onFrame: OnFrame) {
    this.#lines = new Lines(queue, encoding);
    this.#onFrame = onFrame;
  }

  step(isEnd = false): boolean | CaptureFailure {
    const line = this.#lines.next(isEnd);
    if (line === undefined) return false;
    if ('reason' in line) return line;
    const reason = this.#readLine(line);
    if (reason === undefined) return true;
    if (this.#pending?.hex instanceof Dump && isWhole(recognise(this.#pending.hex.bytes()))) this.#endPacket();
    return { reason, ...line.position };
  }

  end(): CaptureFailure | undefined {
    const last = this.step(true);
    if (typeof last === 'object') return last;
    this.#endPacket();
    return this.#frames > 0 ? undefined : this.whyNoFrames();
  }

  whyNoFrames(): CaptureFailure {
    const failures = this.skipped().map(({ first }) => first);
    const known = failures.find(({ reason }) => reason !== 'hex_unknown');
    return known ?? (this.#withoutHex === 'no_hex' ? failures[0] : undefined) ?? { reason: this.#withoutHex, at: 0 };
  }

  skipped(): readonly SkippedBlock[] {
    return [...this.#skipped.values()];
  }

  #readLine({ text, position }: Line): CaptureReason | undefined {
    const hex = this.#pending?.hex;
    const trimmed = text.trimStart();
    if (trimmed.startsWith('#')) return this.#readText('');
    // tshark's JSON with raw fields has separate hex for each layer and each field. Reject it, because each of those
    // would be counted as a separate packet.
    if (trimmed.startsWith('"frame_raw":')) return 'hex_of_fields';
    const row = parseRow(text, hex instanceof Dump);
    if (row !== undefined) return this.#readRow(row, position);
    if (trimmed === '*' && hex !== undefined) return hex instanceof Dump ? void hex.repeat() : 'hex_repeat';
    if (hex instanceof Dump && hex.close(trimmed)) return void this.#endPacket();
    if (COLUMN_HEADS.test(text) || (hex instanceof Dump && OD_CHARACTERS.test(text))) return undefined;
    const digits = digitsOf(text);
    return digits === undefined ? this.#readText(text) : this.#readDigits(digits, position);
  }

  #readRow(row: Row, position: Position): CaptureReason | undefined {
    if (/^0+$/.test(row.offset)) this.#startPacket(new Dump(row), position);
    const hex = this.#pending?.hex;
    if (hex instanceof Dump) return hex.add(row);
    // If the text is the tail of a log, it can start in the middle of a packet. Skip the rows of that packet.
    this.#skip('hex_offset', position);
    return undefined;
  }

  #readDigits(digits: string, position: Position): CaptureReason | undefined {
    const before = this.#pending?.hex;
    const hex = before instanceof WrappedDigits && before.continuesWith(digits) ? before : new WrappedDigits();
    if (hex !== before) this.#startPacket(hex, position);
    hex.add(digits);
    if (hex.digits.length > 2 * RECORD_MAX_BYTES) return 'hex_length';
    if (hex.isWhole()) this.#endPacket();
    return undefined;
  }

  /**
   * Handles a line that is not hex. Such a line may appear in the middle of a packet. In a hex dump with offsets, the
   * packet can continue at the next offset after this line. In hex without offsets, the packet continues only if it is
   * clearly incomplete so far.
   */
  #readText(text: string): CaptureReason | undefined {
    if (isMistyped(text)) return 'hex_line';
    if (this.#pending?.hex instanceof WrappedDigits && !this.#pending.hex.isCut()) this.#endPacket();
    const epoch = EPOCH.exec(text)?.[1];
    if (epoch !== undefined) this.#atMs = Number(epoch) * 1e3;
    this.#isDerived = this.#pending?.hex instanceof Dump && DERIVED_TITLE.test(text);
    if (this.#withoutHex === 'no_hex') this.#withoutHex = OTHER_TEXT.find(([form]) => form.test(text))?.[1] ?? 'no_hex';
    return undefined;
  }

  #startPacket(hex: Pending['hex'], position: Position): void {
    this.#endPacket();
    this.#pending = { hex, position, atMs: this.#atMs, isDerived: this.#isDerived };
    this.#atMs = undefined;
    this.#isDerived = false;
  }

  #endPacket(): void {
    const pending = this.#pending;
    this.#pending = undefined;
    if (pending === undefined || pending.isDerived) return;
    const { hex, position, atMs } = pending;
    const bytes = hex.bytes();
    const found = recognise(bytes);
    const isOdd = hex instanceof WrappedDigits && hex.digits.length % 2 !== 0;
    if (isOdd && found !== 'hex_unknown') this.#skip('hex_odd', position);
    else if (typeof found === 'string') this.#skip(found, position);
    else this.#onFrame({ number: ++this.#frames, atMs, linkType: found.linkType, bytes, wireBytes: bytes.length });
  }

  #skip(reason: CaptureReason, position: Position): void {
    const { first = { reason, ...position }, count = 0 } = this.#skipped.get(reason) ?? {};
    this.#skipped.set(reason, { first, count: count + 1 });
  }
}

/** Splits streamed text into lines. It supports the encodings and line endings that editors and shells produce. */

import { decodeTextFile, type TextEncoding } from '../../../../core/protocol/codec/text-file.ts';
import type { ChunkQueue } from '../bytes.ts';
import type { CaptureFailure } from '../format.ts';
import { isPcap } from '../pcap.ts';

/** Allows two digits and a separator per byte of the largest datagram, plus an offset and a text column. */
export const HEX_LINE_MAX_CHARS = 256 * 1024;

export interface Position {
  /** Offset in the file. */
  readonly at: number;
  /** Counted from 1. */
  readonly line: number;
}

export interface Line {
  readonly text: string;
  readonly position: Position;
}

const LF = 0x0a;
const CR = 0x0d;

export function startsLikeText(start: Uint8Array): boolean {
  return !/[^\P{Cc}\s]/u.test(decodeTextFile(start).replace('\x1b', ''));
}

export class Lines {
  readonly #queue: ChunkQueue;
  readonly #decoder: InstanceType<typeof TextDecoder>;
  readonly #unitBytes: number;
  readonly #isBigEndian: boolean;
  #line = 1;
  /** The number of unread bytes already searched for a line ending. */
  #searched = 0;
  #isAfterCr = false;

  constructor(queue: ChunkQueue, encoding: TextEncoding) {
    this.#queue = queue;
    this.#decoder = new TextDecoder(encoding);
    this.#unitBytes = encoding === 'utf-8' ? 1 : 2;
    this.#isBigEndian = encoding === 'utf-16be';
  }

  /**
   * Returns the next line, or undefined if it is not complete yet. With `isEnd`, the last line needs no line ending.
   */
  next(isEnd: boolean): Line | CaptureFailure | undefined {
    for (;;) {
      const bytes = this.#queue.peek(this.#queue.size) as Uint8Array;
      const ending = this.#search(bytes);
      const size = this.#searched;
      const position = { at: this.#queue.offset, line: this.#line };
      if (size > HEX_LINE_MAX_CHARS * this.#unitBytes) return { reason: 'hex_length', ...position };
      if (ending === undefined && (!isEnd || size === 0)) return undefined;
      this.#queue.skip(size + this.#unitBytes);
      this.#searched = 0;
      // CR LF is one line ending, and so is CR CR LF, which results when text passes through two terminals.
      const isSameEnd = this.#isAfterCr && size === 0;
      this.#isAfterCr = ending === CR;
      if (isSameEnd) continue;
      this.#line++;
      return this.#decode(bytes.subarray(0, size), position);
    }
  }

  /** Advances to the next line ending, and returns its character (LF or CR). */
  #search(bytes: Uint8Array): number | undefined {
    const width = this.#unitBytes;
    for (; this.#searched + width <= bytes.length; this.#searched += width) {
      let unit = 0;
      for (let i = 0; i < width; i++) {
        unit = (unit << 8) | (bytes[this.#searched + (this.#isBigEndian ? i : width - 1 - i)] as number);
      }
      if (unit === LF || unit === CR) return unit;
    }
    return undefined;
  }

  #decode(bytes: Uint8Array, position: Position): Line | CaptureFailure {
    const text = this.#decoder.decode(bytes);
    if (!text.includes('\0')) return { text: tidy(text), position };
    if (isPcap(bytes)) return { reason: 'log_in_pcap', at: position.at };
    // A tar archive starts with a file name, so the archive may have been mistaken for text.
    if (text.includes('\0ustar')) return { reason: 'tar', at: position.at };
    // A log that was truncated while it was being written contains NULs.
    const rest = text.replaceAll('\0', '');
    return /[^\t -~]/.test(rest) ? { reason: 'not_a_capture', at: position.at } : { text: tidy(rest), position };
  }
}

/** Removes what terminals, email and chat add: colour codes, invisible characters, special spaces and quote markers. */
function tidy(text: string): string {
  const plain = /[^\t -~]/.test(text)
    ? text.replace(/\p{Cf}|[^\P{Cc}\t](?:\[[\d;]*[mK])?/gu, '').replace(/\p{Zs}/gu, ' ')
    : text;
  return plain.replace(/^(?:> ?)+/, '').trimEnd();
}

// Decodes text files in the encodings that editors and shells use. For example, Windows PowerShell's `>` writes UTF-16,
// and older editors write a legacy code page.

import { isUtf8 } from 'node:buffer';

export type TextEncoding = 'utf-8' | 'utf-16le' | 'utf-16be' | 'utf-32le' | 'utf-32be' | 'windows-1252';

export interface TextFile {
  /** The decoded text, without a byte-order mark. Line ends are as in the file. */
  readonly text: string;
  /**
   * `windows-1252` stands for any legacy code page. A file does not declare its code page, so with this encoding the
   * non-ASCII characters are a guess.
   */
  readonly encoding: TextEncoding;
}

const BYTE_ORDER_MARK = 0xfeff;
const LAST_CODE_POINT = 0x10ffff;
/**
 * UTF-32 must be tried first, because its little-endian byte-order mark starts with the same bytes as the UTF-16 mark.
 */
const WIDE_ENCODINGS = [
  { encoding: 'utf-32le', width: 4, littleEndian: true },
  { encoding: 'utf-32be', width: 4, littleEndian: false },
  { encoding: 'utf-16le', width: 2, littleEndian: true },
  { encoding: 'utf-16be', width: 2, littleEndian: false },
] as const;
/**
 * The characters for bytes 0x80 to 0x9f, where Windows-1252 differs from Latin-1. They are mapped here because some
 * versions of Node.js decode Windows-1252 as plain Latin-1.
 */
const WINDOWS_1252_EXTRAS = '€\x81‚ƒ„…†‡ˆ‰Š‹Œ\x8dŽ\x8f\x90‘’“”•–—˜™š›œ\x9džŸ';

/**
 * Decodes a text file in any common encoding. Returns null for a binary file, which is recognised by its NULs. Binary
 * data without a NUL is decoded as `windows-1252`.
 */
export function decodeTextFile(content: Uint8Array): TextFile | null {
  const bytes = Buffer.from(content.buffer, content.byteOffset, content.length);
  if (!bytes.includes(0)) return decodeNarrow(bytes);
  for (const { encoding, width, littleEndian } of WIDE_ENCODINGS) {
    const text = decodeWide(bytes, width, littleEndian);
    if (text !== null) return { text, encoding };
  }
  return null;
}

function decodeNarrow(bytes: Buffer): TextFile {
  if (isUtf8(bytes)) return { text: bytes.toString('utf8').replace(/^\ufeff+/, ''), encoding: 'utf-8' };
  const latin1 = bytes.toString('latin1').replace(/^\xef\xbb\xbf/, '');
  return {
    text: latin1.replace(/[\x80-\x9f]/g, (extra) => WINDOWS_1252_EXTRAS.charAt(extra.charCodeAt(0) - 0x80)),
    encoding: 'windows-1252',
  };
}

/** Decodes code units of `width` bytes. Returns null unless they start with a byte-order mark or are mostly ASCII. */
function decodeWide(bytes: Buffer, width: number, littleEndian: boolean): string | null {
  if (bytes.length % width !== 0) return null;
  const unitAt = (at: number): number => (littleEndian ? bytes.readUIntLE(at, width) : bytes.readUIntBE(at, width));
  const utf16 = Buffer.alloc(bytes.length);
  let length = 0;
  let ascii = 0;
  for (let at = 0; at < bytes.length; at += width) {
    const unit = unitAt(at);
    if (unit === 0 || unit > LAST_CODE_POINT) return null;
    if (unit < 0x80) ascii++;
    length =
      unit > 0xffff
        ? length + utf16.write(String.fromCodePoint(unit), length, 'utf16le')
        : utf16.writeUInt16LE(unit, length);
  }
  if (unitAt(0) !== BYTE_ORDER_MARK && ascii * 2 <= bytes.length / width) return null;
  return utf16.toString('utf16le', 0, length).replace(/^\ufeff+/, '');
}

/**
 * Go strings as JavaScript strings, and as text that is safe to show. A Go string may hold any bytes, and two names that differ must not become
 * the same.
 */
import { isUtf8 } from 'node:buffer';

/** Up to this length, ASCII is converted faster in JavaScript than by a call into the engine. */
const INLINE_BYTES = 12;

/**
 * The bytes from `from` to `to` as text. If they are not UTF-8 as a whole, each becomes one character, and those over 0x7f a lone surrogate
 * U+DC80..U+DCFF, which encodeText turns back.
 */
export function decodeText(bytes: Uint8Array, from = 0, to = bytes.length): string {
  let ascii = true;
  for (let i = from; i < to; i++) {
    if ((bytes[i] as number) < 0x80) continue;
    ascii = false;
    break;
  }
  if (ascii && to - from <= INLINE_BYTES) {
    let short = '';
    for (let i = from; i < to; i++) short += String.fromCharCode(bytes[i] as number);
    return short;
  }
  const text = Buffer.from(bytes.buffer, bytes.byteOffset + from, to - from);
  if (ascii) return text.toString('latin1');
  if (isUtf8(text)) return text.toString('utf8');
  let out = '';
  for (const byte of text) out += String.fromCharCode(byte < 0x80 ? byte : 0xdc00 + byte);
  return out;
}

/** The bytes of a text from decodeText, or of any text as UTF-8. A new buffer. */
export function encodeText(text: string): Uint8Array {
  if (!/[\uDC80-\uDCFF]/u.test(text)) return Buffer.from(text, 'utf8');
  const parts: Uint8Array[] = [];
  for (const char of text) {
    const code = char.codePointAt(0) ?? 0;
    parts.push(code >= 0xdc80 && code <= 0xdcff ? Uint8Array.of(code - 0xdc00) : Buffer.from(char, 'utf8'));
  }
  return Buffer.concat(parts);
}

/** How many bytes of a label are shown. That is enough to tell clusters apart, and an escaped byte takes four characters. */
const SHOWN_LABEL_BYTES = 64;

/** Bytes of a member's name or another text that are shown. A Kubernetes name has up to 253 characters, most have far fewer. */
const SHOWN_TEXT_BYTES = 128;

/**
 * Bytes that an attacker may have chosen, as text that is safe in logs, metrics and terminals: printable ASCII as it is, all else as `\xNN`.
 * So are backslash and quote, which the notation around the text would escape once more. After `maxBytes` bytes it ends in `...`, so it has at
 * most 4 * maxBytes + 3 characters.
 */
export function escapeBytes(bytes: Uint8Array, maxBytes: number = SHOWN_LABEL_BYTES): string {
  let out = '';
  for (const byte of bytes.subarray(0, maxBytes)) {
    if (byte >= 0x20 && byte < 0x7f && byte !== 0x5c && byte !== 0x22) out += String.fromCharCode(byte);
    else out += `\\x${byte.toString(16).padStart(2, '0')}`;
  }
  return bytes.length > maxBytes ? `${out}...` : out;
}

/** Printable ASCII without backslash and quote. */
const NEEDS_NO_ESCAPE = /^[ !#-[\]-~]*$/;

/** Text from decodeText, escaped as its bytes are by escapeBytes. */
export function escapeText(text: string, maxBytes: number = SHOWN_TEXT_BYTES): string {
  if (text.length <= maxBytes && NEEDS_NO_ESCAPE.test(text)) return text;
  // A character is at least one byte, so long text can be cut before it is copied.
  return escapeBytes(encodeText(text.length > maxBytes ? text.slice(0, maxBytes + 1) : text), maxBytes);
}

/** Text as one word of a command for a POSIX shell. */
export function shellWord(text: string): string {
  return /^[\w.:@/-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}

/** Bytes, or the UTF-8 of a text, in hex. Labels are stored and sent in this form, because they may hold any bytes. */
export function hexOf(value: string | Uint8Array): string {
  return Buffer.from(value).toString('hex');
}

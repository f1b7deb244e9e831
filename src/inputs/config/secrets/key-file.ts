/**
 * Parses gossip keys in the formats that tools generate and apps accept:
 *
 * - Lines: one key per line, in base64 (`serf keygen`, `consul keygen`) or hex (`openssl rand -hex`, a key log). `#`
 *   starts a comment.
 * - Keyring: a JSON array (serf's `keyring_file`, Consul's and Nomad's `serf/*.keyring`; see agent.go
 *   `loadKeyringFile`).
 * - Raw: the bytes of memberlist's `Config.SecretKey`, printable or not.
 *
 * The formats are ambiguous: 32 hex digits are 16 bytes as hex, 24 as base64, and 32 as a raw key. Only the app's
 * gossip shows which was intended, so each key is a list of possible interpretations, called readings. Error messages
 * never include any of the file's content.
 */

import { isUtf8 } from 'node:buffer';
import { parseJson } from '../../../base/process/json.ts';
import { decodeTextFile } from '../../../core/protocol/codec/text-file.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import { KEY_READINGS_MAX } from '../../../core/protocol/limits.ts';

/** The possible interpretations of one key in a file, most likely first. */
export type KeyReadings = readonly Uint8Array[];

/** AES-128, AES-192, AES-256 (memberlist keyring.go `ValidateKey`). */
const KEY_BYTES: ReadonlySet<number> = new Set([16, 24, 32]);

// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what tells a raw key from text
const CONTROL = /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/;

/** Returns the keys in a file, or an error message. */
export function parseKeyFile(content: Uint8Array): readonly KeyReadings[] | string {
  const bytes = Buffer.from(content).toString('latin1');
  if (!isUtf8(content) || CONTROL.test(bytes)) {
    const raw = keysAmong(
      [bytes, bytes.replace(/\n$/, ''), bytes.replace(/\r\n$/, '')].map((one) => Buffer.from(one, 'latin1')),
    );
    if (raw.length > 0) return [raw];
  }
  const text = decodeTextFile(content);
  const withoutComments = text.replace(/#.*/g, '');
  if (CONTROL.test(text) || withoutComments.includes('\ufffd'))
    return `it is not UTF-8 text, and a raw key has 16, 24 or 32 bytes, not ${content.length}`;
  const keys = parseText(text);
  // A file normally has one key per line, but xxd and od split a key across two lines. So also try to read the whole
  // file as one key.
  const whole = keysAmong([fromHex(text), rawLine(text)]);
  if (typeof keys === 'string') return whole.length > 0 && !isBrokenText(text) ? [whole] : keys;
  return keys.map((readings, i) => (i === 0 ? keysAmong([...readings, ...whole]) : readings));
}

/** Returns the bytes of a single-line text without its line ending, or undefined if the text has several lines. */
function rawLine(text: string): Buffer | undefined {
  const line = text.replace(/\r?\n$/, '');
  return line.includes('\n') ? undefined : Buffer.from(line);
}

/**
 * Whether the text is clearly not a key, even if it happens to have a key's length. This covers blank text, a comment,
 * JSON, a template, damaged base64, and base64 surrounded by other text.
 */
function isBrokenText(text: string): boolean {
  return /^$|^# |^[[{]\s*"|^(\$\{|\{\{).*\}$|==$|[\w+/]{22}==/.test(text.trim());
}

function parseText(text: string): readonly KeyReadings[] | string {
  if (/^\s*\{\s*"/.test(text))
    return "it is a JSON object; if it is an agent's configuration, use only the value of encrypt or encrypt_key";
  if (/^-----BEGIN /m.test(text))
    return 'it is a PEM file, which belongs under tls; a gossip key has 16, 24 or 32 bytes';
  if (text.trimStart().startsWith('[')) return parseKeyring(text);
  const lines = text.split(/\r\n?|\n/).map((line, i): Entry => [`line ${i + 1}`, line.replace(/#.*/, '').trim()]);
  return decodeKeys(lines.filter(([, line]) => line !== ''));
}

function parseKeyring(text: string): readonly KeyReadings[] | string {
  const list = parseJson(text);
  if (!Array.isArray(list)) return 'it starts like a JSON array but is not valid JSON';
  return decodeKeys(list.map((key, i) => [`key ${i + 1} of the array`, typeof key === 'string' ? key.trim() : '']));
}

type Entry = readonly [where: string, text: string];

function decodeKeys(entries: readonly Entry[]): readonly KeyReadings[] | string {
  if (entries.length === 0) return 'it contains no key';
  const keys: KeyReadings[] = [];
  for (const [where, quoted] of entries) {
    const text = quoted.replace(/^(["'])(.*)\1$/, '$2');
    const base64 = fromBase64(text);
    // The value may be encoded twice, because the `data` of a Kubernetes Secret is the base64 of the key's text.
    const inner = base64?.toString('latin1').trim() ?? '';
    const decoded = keysAmong([fromHex(text), base64, fromHex(inner), fromBase64(inner)]);
    if (decoded.length === 0) return `${where} ${whyNoKey(text)}`;
    keys.push(text.endsWith('=') ? decoded : keysAmong([...decoded, Buffer.from(text)]));
  }
  return keys;
}

function whyNoKey(text: string): string {
  if (/^[0-9a-f]+$/i.test(text)) return `has ${text.length} hex digits; a key has 32, 48 or 64`;
  if (/^[\w+/]{22,43}={0,2}[\s,;]/.test(text)) return 'has extra text after the key; put each key on its own line';
  if (/^(export )?\w+ *[=:] *[^=]{16}/.test(text)) return 'looks like NAME=VALUE or NAME: VALUE; use only the value';
  const bytes = fromBase64(text)?.length;
  if (bytes !== undefined) return `is base64 that decodes to ${bytes} bytes; a key has 16, 24 or 32 bytes`;
  return 'is not base64 or hex, and the file is not a raw key of 16, 24 or 32 bytes';
}

function fromHex(text: string): Buffer | undefined {
  const digits = text.replace(/\b0x|\\x|[\s:,-]/gi, '');
  return /^([0-9a-f]{2})+$/i.test(digits) ? Buffer.from(digits, 'hex') : undefined;
}

/**
 * Decodes standard or URL-safe base64, with or without padding. As in Go, unused bits in the last character are
 * ignored.
 */
function fromBase64(text: string): Buffer | undefined {
  return /^[\w+/-]+={0,2}$/.test(text) && text.length % 4 !== 1 ? Buffer.from(text, 'base64') : undefined;
}

/** Returns a copy of each distinct candidate that has a valid key length. */
function keysAmong(candidates: readonly (Uint8Array | undefined)[]): KeyReadings {
  const keys: Uint8Array[] = [];
  for (const one of candidates) {
    if (one !== undefined && KEY_BYTES.has(one.length) && !keys.some((key) => sameBytes(key, one)))
      keys.push(Uint8Array.from(one));
  }
  return keys.slice(0, KEY_READINGS_MAX);
}

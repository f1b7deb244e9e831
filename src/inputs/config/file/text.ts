/** Decodes a configuration file, and normalises characters that editors or copy and paste introduce. */
import { decodeTextFile } from '../../../core/protocol/codec/text-file.ts';

/**
 * Decodes a configuration file without guessing a legacy code page. Existing Ringfence releases decode bytes that are
 * invalid in UTF-8 as U+FFFD. That must not change, because all releases must derive the same cluster label from the
 * same file.
 */
export function decodeConfig(content: Buffer): string {
  const file = decodeTextFile(content);
  return file === null || file.encoding === 'windows-1252' ? content.toString('utf8') : file.text;
}

/**
 * Matches one of three things: text that must stay unchanged (group 1: quoted text or a cluster label), a Unicode space
 * (group 2), or an invisible character.
 */
const PASTED = /("[^"\n]*"|'[^'\n]*'|\bcluster: +(?:[|>].*\n +)?[^\n,]*)|(\p{Zs})|\p{Cf}/gu;

/**
 * Replaces the special spaces of web pages and word processors with plain spaces, normalises line endings, and removes
 * a DOS end-of-file marker.
 */
export function withPlainSpaces(text: string): string {
  const lines = (text.endsWith('\x1a') ? text.slice(0, -1) : text).replace(/\r{1,2}\n|\r/g, '\n');
  return lines.replace(PASTED, (_, kept?: string, space?: string) => kept ?? (space === undefined ? '' : ' '));
}

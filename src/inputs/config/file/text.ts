/** The text of a configuration file, whatever editor saved it and wherever it was pasted from. */
import { decodeTextFile } from '../../../core/protocol/codec/text-file.ts';

/** A legacy code page is not guessed. Every release reads its bytes as U+FFFD, and all releases must derive the same label from a file. */
export function decodeConfig(content: Buffer): string {
  const file = decodeTextFile(content);
  return file === null || file.encoding === 'windows-1252' ? content.toString('utf8') : file.text;
}

/** Quoted text and a label (the first group), which must keep their bytes; or a space (the second) or invisible character. */
const PASTED = /("[^"\n]*"|'[^'\n]*'|\bcluster: +(?:[|>].*\n +)?[^\n,]*)|(\p{Zs})|\p{Cf}/gu;

/** `text` with plain spaces for those of web pages and word processors, plain line ends, and no end-of-file mark of DOS. */
export function withPlainSpaces(text: string): string {
  const lines = (text.endsWith('\x1a') ? text.slice(0, -1) : text).replace(/\r{1,2}\n|\r/g, '\n');
  return lines.replace(PASTED, (_, kept?: string, space?: string) => kept ?? (space === undefined ? '' : ' '));
}

/** Decodes text files. They are UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell's `>` writes. */

export type TextEncoding = 'utf-8' | 'utf-16le' | 'utf-16be';

export function encodingOf([first, second]: Uint8Array): TextEncoding {
  if (first === 0xff && second === 0xfe) return 'utf-16le';
  if (first === 0xfe && second === 0xff) return 'utf-16be';
  return 'utf-8';
}

/**
 * Returns the text without its byte order mark. Invalid bytes become U+FFFD, so a comment in a legacy code page does no
 * harm. UTF-32, and UTF-16 without a mark, give text with NULs.
 */
export function decodeTextFile(content: Uint8Array): string {
  return new TextDecoder(encodingOf(content)).decode(content);
}

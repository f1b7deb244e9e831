/** Reads small files with limits on size and time. Error messages never quote a file's content. */

import { constants } from 'node:fs';
import { open, stat } from 'node:fs/promises';
import { sameBytes } from '../../../core/protocol/label.ts';

/**
 * Matches a key that a user pasted in place of a file path: 16, 24 or 32 bytes in base64 or hex, or PEM. A path can
 * look like 32 characters of base64. Such text therefore matches only if it has a capital letter, which paths rarely
 * do.
 */
export const PASTED_KEY =
  /^(?:[\w+/]{22}==|(?=.*[A-Z])[A-Za-z\d+/]{32}|[\w+/]{43}=|(?:[\da-fA-F]{16}){2,4})\s*$|PRIVATE KEY-----/;

/** Reads all files and passes their contents to `parse`. Resolves with the value or an error message. Never rejects. */
export async function loadFiles<T>(
  files: readonly string[],
  maxBytes: number,
  parse: (contents: readonly Uint8Array[]) => T | string,
): Promise<T | string> {
  const contents: Uint8Array[] = [];
  for (const file of files) {
    try {
      contents.push(await readSmallFile(file, maxBytes));
    } catch (error) {
      const name = PASTED_KEY.test(file) ? 'the path is not shown, because it looks like a secret key' : file;
      return `${name}: ${(error as Error).message}`;
    }
  }
  return parse(contents);
}

/**
 * Compares the contents of two sets of files. Timestamps and inodes are not used to detect changes, because Kubernetes
 * updates a mounted Secret through a symlink, and editors replace a file when they save it.
 */
export function sameContents(a: readonly Uint8Array[], b: readonly Uint8Array[]): boolean {
  return a.length === b.length && a.every((bytes, i) => sameBytes(bytes, b[i] as Uint8Array));
}

/** Returns a text that usually changes when one of the files does. Never rejects. */
export async function changeTimesOf(files: readonly string[]): Promise<string> {
  const found = await Promise.all(files.map((file) => stat(file).catch(() => undefined)));
  return found.map((one) => one?.ctimeMs).join();
}

/** A read from a network file system may hang. Without a timeout, polling would then stop permanently. */
const READ_TIMEOUT_MS = 5_000;

const WHY: Readonly<Record<string, string>> = {
  ENOENT: 'no such file',
  EACCES: 'permission denied',
  EISDIR: 'it is a directory',
  ENXIO: 'it is not a regular file',
};

/**
 * Reads a whole regular file. Pipes and devices are rejected, because reading them might never finish. Rejects with an
 * Error that gives a short reason and none of the content.
 */
export async function readSmallFile(file: string, maxBytes: number): Promise<Uint8Array> {
  let timer: NodeJS.Timeout | undefined;
  const late = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`not read within ${READ_TIMEOUT_MS} ms`)), READ_TIMEOUT_MS);
  });
  try {
    return await Promise.race([read(file, maxBytes), late]);
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    throw new Error(code === undefined ? message : (WHY[code] ?? `cannot be read (${code})`), { cause: error });
  } finally {
    clearTimeout(timer);
  }
}

async function read(file: string, maxBytes: number): Promise<Uint8Array> {
  // Without O_NONBLOCK, opening a pipe would block until it has a writer.
  await using handle = await open(file, constants.O_RDONLY | constants.O_NONBLOCK);
  const status = await handle.stat();
  if (status.isDirectory()) throw new Error('it is a directory');
  if (!status.isFile()) throw new Error('it is not a regular file');
  const bytes = new Uint8Array(maxBytes + 1);
  let length = 0;
  while (length < bytes.length) {
    const { bytesRead } = await handle.read(bytes, length, bytes.length - length);
    if (bytesRead === 0) break;
    length += bytesRead;
  }
  if (length > maxBytes) throw new Error(`it has more than ${maxBytes} bytes`);
  return bytes.slice(0, length);
}

/**
 * Loads values from files and reloads them on change, so that keys and certificates can be rotated without a restart.
 */

import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import { every, SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { sameBytes } from '../../../core/protocol/label.ts';

/**
 * The polling interval. A change to a file applies only after two consecutive reads return the same content, so it
 * takes up to two intervals.
 */
export const WATCH_INTERVAL_MS = 2_000;

/**
 * Caches the last valid value that was loaded from each list of files. A gateway's fences share this cache, so that a
 * new fence can start even while a file is broken. The cache stays small, because every list of files comes from the
 * configuration file.
 */
export type LastGoodFiles = Map<string, object>;

interface WatchedFilesOptions<T> {
  /**
   * The paths of the files, which form part of the key in the `lastGood` cache. If the files are broken at startup, the
   * cached value is used instead. Set both `files` and `lastGood` to use the cache.
   */
  readonly files?: readonly string[];
  readonly lastGood?: LastGoodFiles | undefined;
  /** The setting that specifies the files. It is reported in a FileError. */
  readonly setting: string;
  /**
   * Resolves with the value, or with a one-line error message that quotes none of the files' content. Never rejects.
   */
  load(): Promise<T | string>;
  same(a: T, b: T): boolean;
  onChange(value: T): void;
  /** Describes a problem with a value that loaded successfully, such as an expired certificate. */
  fault(value: T): string | undefined;
  /**
   * Builds the text that `problem` returns if the files become invalid while an earlier value is still in use. `why` is
   * the error message from `load`.
   */
  broken(why: string): string;
  /** Called when `problem` changes. */
  onProblem(why: string | undefined): void;
}

export interface WatchedFiles<T> {
  /** The value from the last valid version of the files. */
  value(): T;
  /** A one-line description of any problem with the files or with the value in use. */
  problem(): string | undefined;
  /** Reads the files once. Concurrent calls share one read. Never rejects. */
  check(): Promise<void>;
  /** Starts reading the files every WATCH_INTERVAL_MS. */
  start(): void;
  stop(): void;
}

/** A file cannot be used. The one-line message gives the file's name and the reason, but none of its content. */
export class FileError extends Error {
  override readonly name = 'FileError';
  readonly setting: string;
  constructor(setting: string, message: string) {
    super(message);
    this.setting = setting;
  }
}

/**
 * Reads the files once. Rejects with a FileError if they cannot be used, because a fence must not start without its
 * keys or certificates.
 */
export async function openWatchedFiles<T extends object>(options: WatchedFilesOptions<T>): Promise<WatchedFiles<T>> {
  const { lastGood } = options;
  const id = JSON.stringify([options.setting, options.files]);
  const loaded = await options.load();
  const first = typeof loaded === 'string' ? ((lastGood?.get(id) as T | undefined) ?? loaded) : loaded;
  if (typeof first === 'string') throw new FileError(options.setting, first);
  let used: T = first;
  lastGood?.set(id, used);
  let problem: string | undefined;
  let lastRead: T | string | undefined;
  let reading: Promise<void> | undefined;
  let cancel: (() => void) | undefined;

  const setProblem = (why: string | undefined) => {
    if (why === problem) return;
    problem = why;
    options.onProblem(why);
  };
  const isSame = (a: T | string, b: T | string | undefined): boolean =>
    typeof a === 'string' || typeof b === 'string' || b === undefined ? a === b : options.same(a, b);
  const take = (found: T | string) => {
    // Require two identical reads. A single read may catch a file in the middle of a write, or may find that only some
    // of the files have been rotated.
    const isStable = isSame(found, lastRead);
    lastRead = found;
    if (typeof found === 'string') {
      if (isStable) setProblem(options.broken(found));
      return;
    }
    if (!isSame(found, used)) {
      if (!isStable) return;
      used = found;
      lastGood?.set(id, used);
      options.onChange(used);
    }
    setProblem(options.fault(used));
  };
  const check = (): Promise<void> => {
    reading ??= options
      .load()
      .then(take)
      .finally(() => {
        reading = undefined;
      });
    return reading;
  };
  setProblem(typeof loaded === 'string' ? options.broken(loaded) : options.fault(used));
  return {
    value: () => used,
    problem: () => problem,
    check,
    start() {
      cancel ??= every(SYSTEM_CLOCK, WATCH_INTERVAL_MS, () => void check());
    },
    stop: () => cancel?.(),
  };
}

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
  const handle = await open(file, constants.O_RDONLY | constants.O_NONBLOCK);
  try {
    const stat = await handle.stat();
    if (stat.isDirectory()) throw new Error('it is a directory');
    if (!stat.isFile()) throw new Error('it is not a regular file');
    const bytes = new Uint8Array(maxBytes + 1);
    let length = 0;
    while (length < bytes.length) {
      const { bytesRead } = await handle.read(bytes, length, bytes.length - length);
      if (bytesRead === 0) break;
      length += bytesRead;
    }
    if (length > maxBytes) throw new Error(`it has more than ${maxBytes} bytes`);
    return bytes.slice(0, length);
  } finally {
    await handle.close();
  }
}

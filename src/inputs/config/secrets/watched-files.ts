/** Values that come from files, and follow them while the fence runs: keys and certificates are rotated without a restart. */

import { constants } from 'node:fs';
import { open } from 'node:fs/promises';
import { every, SYSTEM_CLOCK } from '../../../base/process/clock.ts';
import { sameBytes } from '../../../core/protocol/label.ts';

/** Time between two reads of the files, ms. A change is taken up once two reads agree, so within twice that. */
const WATCH_INTERVAL_MS = 2_000;

/**
 * What each list of files held when it was last usable. A gateway's fences share it, because they come and go while a file is broken. Only the
 * configuration names files, which bounds it.
 */
export type LastGoodFiles = Map<string, object>;

interface WatchedFilesOptions<T> {
  /** With both, files that are broken at first are no error if they were usable before. */
  readonly files?: readonly string[];
  readonly lastGood?: LastGoodFiles | undefined;
  /** The setting that names the files, for a FileError. */
  readonly setting: string;
  /** Resolves with the value, or with one line that says why the files cannot be used and quotes none of their content. Never rejects. */
  load(): Promise<T | string>;
  same(a: T, b: T): boolean;
  onChange(value: T): void;
  /** What is wrong with a value in use although its files can be read, such as an expired certificate. */
  fault(value: T): string | undefined;
  /** What `problem` says when the files broke while a value is in use; `why` comes from `load`. */
  broken(why: string): string;
  /** Called when `problem` changes. */
  onProblem(why: string | undefined): void;
}

export interface WatchedFiles<T> {
  /** The value from the last valid version of the files. */
  value(): T;
  /** What is wrong with the files or with the value in use, in one line. */
  problem(): string | undefined;
  /** Reads the files once. Calls that overlap share one read. Never rejects. */
  check(): Promise<void>;
  /** Reads them every WATCH_INTERVAL_MS from now on. */
  start(): void;
  stop(): void;
}

/** Files cannot be used; the message names one and says why, in one line without any of its content. */
export class FileError extends Error {
  override readonly name = 'FileError';
  readonly setting: string;
  constructor(setting: string, message: string) {
    super(message);
    this.setting = setting;
  }
}

/** Reads the files once. Rejects with a FileError when they cannot be used: a fence without its keys or certificates must not start. */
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
    // One read may fall into the middle of a write, or between the files of one rotation.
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

/** Matches a key that was pasted in place of its file's path: 16, 24 or 32 bytes in base64 or hex, or PEM. Paths of the same length seldom have capitals. */
export const PASTED_KEY =
  /^(?:[\w+/]{22}==|(?=.*[A-Z])[A-Za-z\d+/]{32}|[\w+/]{43}=|(?:[\da-fA-F]{16}){2,4})\s*$|PRIVATE KEY-----/;

/** Reads all files and makes the value with `parse`, which may say in text why they cannot be used. Never rejects. */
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
      const name = PASTED_KEY.test(file) ? 'the path looks like a key, and is not shown' : file;
      return `${name}: ${(error as Error).message}`;
    }
  }
  return parse(contents);
}

/** Contents tell whether files changed, not times or inodes: a mounted Secret changes by a symlink, and an editor writes a new file. */
export function sameContents(a: readonly Uint8Array[], b: readonly Uint8Array[]): boolean {
  return a.length === b.length && a.every((bytes, i) => sameBytes(bytes, b[i] as Uint8Array));
}

/** A network file system may hang; without a limit it would end the watching for good. */
const READ_TIMEOUT_MS = 5_000;

const WHY: Readonly<Record<string, string>> = {
  ENOENT: 'no such file',
  EACCES: 'permission denied',
  EISDIR: 'it is a directory',
  ENXIO: 'it is not a regular file',
};

/** Reads a whole regular file, and no pipe or device, which may never end. Rejects with an Error that says why in a few words, without any of the content. */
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
  // Opening a pipe for reading would wait for a writer.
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

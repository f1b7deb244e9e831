/** Reloads values when their files change, so that keys and certificates can be rotated without a restart. */

import { type Clock, every, within } from '../../../base/process/clock.ts';
import { changeTimesOf } from './small-files.ts';

/** A change applies only after two consecutive reads return the same content, so it takes up to two intervals. */
const WATCH_INTERVAL_MS = 2_000;

/** A read from a network file system may hang, and a connection waits for `checkIfModified`. */
const MODIFIED_WAIT_MS = 250;

/**
 * Caches the last valid value that was loaded from each list of files. A gateway's fences share this cache, so that a
 * new fence can start even while a file is broken. The cache stays small, because every list of files comes from the
 * configuration file.
 */
export type LastGoodFiles = Map<string, object>;

interface WatchedFilesOptions<T> {
  /** With both `files` and `lastGood`, a cached value is used if the files are broken at startup. */
  readonly files?: readonly string[];
  readonly lastGood?: LastGoodFiles | undefined;
  /** The setting that specifies the files. It is reported in a FileError. */
  readonly setting: string;
  /** Resolves with the value, or with a one-line error that quotes none of the files' content. Never rejects. */
  load(): Promise<T | string>;
  same(a: T, b: T): boolean;
  onChange(value: T): void;
  /** Describes a problem with a value that loaded successfully, such as an expired certificate. */
  fault(value: T): string | undefined;
  /** Turns an error from `load` into the text of `problem`, while an earlier value is still in use. */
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
  /** Applies a change without waiting for the next intervals. Cheap while the files stay the same. Never rejects. */
  checkIfModified(): Promise<void>;
  /** Starts reading the files every WATCH_INTERVAL_MS. */
  start(clock: Clock): void;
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

/** Reads the files once. Rejects with a FileError, because a fence must not start without its keys or certificates. */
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
  let changeTimes: string | undefined;
  let applying: Promise<void> | undefined;
  let running: { readonly clock: Clock; cancel(): void } | undefined;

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
  const applyModified = async (): Promise<void> => {
    const found = await changeTimesOf(options.files ?? []);
    if (found === changeTimes) return;
    changeTimes = found;
    // A read that is under way may predate the change.
    await reading;
    await check();
    await check();
  };
  setProblem(typeof loaded === 'string' ? options.broken(loaded) : options.fault(used));
  return {
    value: () => used,
    problem: () => problem,
    check,
    async checkIfModified() {
      // Only the first connection waits for a read that hangs.
      if (running === undefined || applying !== undefined) return;
      applying = applyModified().finally(() => {
        applying = undefined;
      });
      await within(running.clock, MODIFIED_WAIT_MS, applying);
    },
    start(clock) {
      running ??= { clock, cancel: every(clock, WATCH_INTERVAL_MS, () => void check()) };
    },
    stop: () => running?.cancel(),
  };
}

/**
 * The state file stores each fence's stage and ring data for the next start of the process. A failure to read or write
 * it is reported, but is not fatal.
 *
 * The file is written on a stage change, within 10 s of a membership change, and at shutdown. It is also written
 * periodically, ten times per `memory.window`.
 */

import { randomUUID } from 'node:crypto';
import { lstat, open, readdir, rename, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { type Clock, wallAheadMs, within } from '../../base/process/clock.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { readSmallFile } from '../../inputs/config/secrets/small-files.ts';
import type { PastMerge } from '../api/summaries.ts';
import type { ManualStep } from './manual-step.ts';
import type { RememberedAddress } from './readiness/remembered.ts';
import {
  FENCES_KEPT_MAX,
  formatState,
  NO_RING,
  parseState,
  type RingMemory,
  STATE_FILE_MAX_BYTES,
  type StageBasis,
  type StateEntries,
  type StateEntry,
  type StoredMerges,
} from './state-format.ts';

export const RETRY_MS = 30_000;

/**
 * How long a stage change waits for the state file to be written. A network file system may hang, and whoever requested
 * the change times out after a few seconds.
 */
export const WRITE_WAIT_MS = 1_000;

/** Before Ringfence replaces an unreadable state file, it renames the old file with this suffix. */
const UNREADABLE_SUFFIX = '.unread';

interface StateFileOptions {
  readonly file: string;
  readonly clock: Clock;
  /** Called with a one-line description of a problem, or with undefined once a write has succeeded again. */
  onProblem(why: string | undefined): void;
}

export interface StoredStep {
  readonly step: ManualStep;
  /** When it was stored, on the process's clock. */
  readonly storedMs: number;
}

export interface MergeStore {
  mergesOf(ring: string): readonly PastMerge[];
  /** Resolves once the write has succeeded or failed. Never rejects. */
  saveMerges(ring: string, merges: readonly PastMerge[]): Promise<void>;
}

export interface StateFile extends MergeStore {
  /** Returns the cluster label that the state file contained for this fence at startup. */
  labelOf(fence: string): Uint8Array | undefined;
  /**
   * Returns the fence's last stored stage. Undefined if the fence was not in the file at startup, or if its stored
   * cluster label differs from `label`.
   */
  stageOf(fence: string, label: Uint8Array): Stage | undefined;
  /** Returns the manual stage change that was stored together with the fence's stage. */
  manualStepOf(fence: string, label: Uint8Array): ManualStep | undefined;
  basisOf(fence: string, label: Uint8Array): StageBasis | undefined;
  /**
   * Returns the manual stage changes that the fences of the ring `cluster` had stored when the process started. That
   * includes fences which no longer exist.
   */
  stepsOfRing(cluster: string): readonly StoredStep[];
  /**
   * Returns what this fence had stored about its ring when the process started, such as the members' addresses. The
   * data is returned however old it is, with its times converted to `clock`. The result is empty if the stored cluster
   * label differs from `label`.
   */
  ringOf(fence: string, label: Uint8Array): RingMemory;
  /**
   * Stores a stage. Resolves once the write has succeeded or failed, and after WRITE_WAIT_MS at the latest. Never
   * rejects. `cluster` is the name of the fence's ring, and is stored only together with `manualStep`.
   */
  save(
    fence: string,
    label: Uint8Array,
    stage: Stage,
    manualStep?: ManualStep,
    cluster?: string,
    basis?: StageBasis,
  ): Promise<void>;
  /** Stores the ring data of a fence whose stage is already stored. Resolves after the write. Never rejects. */
  saveRing(fence: string, label: Uint8Array, ring: RingMemory): Promise<void>;
  /** Removes every fence's entry, because the rings now run without fences. Never rejects. */
  clear(): Promise<void>;
  /** Deletes the file and stops writing it. Never rejects. */
  discard(): Promise<void>;
  /** Returns the current problem with the file, in one line. */
  problem(): string | undefined;
  /** Stops retrying failed writes. Resolves once no write is in progress. */
  stop(): Promise<void>;
}

/** Reads the file once. Never rejects. */
export async function openStateFile(options: StateFileOptions): Promise<StateFile> {
  const { file, clock } = options;
  let problem: string | undefined;
  const reportProblem = (why: string | undefined) => {
    if (why === problem) return;
    problem = why;
    options.onProblem(why);
  };
  const loaded = await load(file);
  if (loaded.why !== undefined) reportProblem(`${file}: ${loaded.why}`);
  let { isUnreadable } = loaded;
  const merges = new Map(loaded.merges);
  const kept: StateEntries = loaded.entries;
  const atStart: ReadonlyMap<string, StateEntry> = new Map(kept);
  let writing: Promise<void> | undefined;
  let dirty = false;
  let stopped = false;
  let isDiscarded = false;
  let cancelRetry: (() => void) | undefined;

  const writeAll = async () => {
    while (dirty && !isDiscarded) {
      dirty = false;
      try {
        if (isUnreadable) await renameUnreadable(file);
        isUnreadable = false;
        await replaceFile(file, formatState(kept, merges));
        reportProblem(undefined);
      } catch (error) {
        reportProblem(`${file}: ${whyNotWritten(error)}; the stage will not survive a restart`);
        retryLater();
      }
    }
  };
  const write = (): Promise<void> => {
    dirty = true;
    writing ??= writeAll().finally(() => {
      writing = undefined;
    });
    return writing;
  };
  const retryLater = () => {
    cancelRetry?.();
    if (stopped) return;
    cancelRetry = clock.after(RETRY_MS, () => void write());
  };
  const entryOf = (entries: ReadonlyMap<string, StateEntry>, fence: string, label: Uint8Array) => {
    const entry = entries.get(fence);
    return entry?.label === hexOf(label) ? entry : undefined;
  };

  return {
    labelOf(fence) {
      const entry = atStart.get(fence);
      return entry && Buffer.from(entry.label, 'hex');
    },
    stageOf: (fence, label) => entryOf(atStart, fence, label) && entryOf(kept, fence, label)?.stage,
    manualStepOf: (fence, label) => entryOf(kept, fence, label)?.manualStep,
    basisOf: (fence, label) => entryOf(kept, fence, label)?.basis,
    stepsOfRing: (cluster) =>
      [...atStart.values()].flatMap((entry) => {
        if (entry.cluster !== cluster || entry.manualStep === undefined) return [];
        // If the wall clock has been set back, the stored time can be in the future.
        return { step: entry.manualStep, storedMs: Math.min(Date.parse(entry.at) - wallAheadMs(clock), clock.now()) };
      }),
    ringOf: (fence, label) =>
      shifted(entryOf(atStart, fence, label)?.ring ?? NO_RING, -wallAheadMs(clock), clock.now()),
    save(fence, label, stage, manualStep, cluster, basis = { setting: undefined, isProvisional: false }) {
      const before = entryOf(kept, fence, label);
      const isStored =
        before?.stage === stage &&
        isDeepStrictEqual(before.manualStep, manualStep) &&
        isDeepStrictEqual(before.basis, basis);
      if (isStored && problem === undefined) return Promise.resolve();
      // Reinserting moves the entry to the end, so the oldest entry is dropped first.
      kept.delete(fence);
      const at = new Date(clock.wallNow()).toISOString();
      const ring = before?.ring ?? NO_RING;
      kept.set(fence, { stage, basis, manualStep, cluster: manualStep && cluster, label: hexOf(label), at, ring });
      for (const name of kept.keys()) if (kept.size > FENCES_KEPT_MAX) kept.delete(name);
      return within(clock, WRITE_WAIT_MS, write());
    },
    saveRing(fence, label, ring) {
      const before = entryOf(kept, fence, label);
      if (before === undefined) return Promise.resolve();
      kept.set(fence, { ...before, ring: shifted(ring, wallAheadMs(clock)) });
      return write();
    },
    mergesOf: (ring) => merges.get(ring) ?? [],
    saveMerges(ring, all) {
      if (all.length > 0) merges.set(ring, all);
      else merges.delete(ring);
      return write();
    },
    clear() {
      kept.clear();
      return write();
    },
    async discard() {
      isDiscarded = true;
      await writing;
      // No later write will clean up.
      await removeTemporaryFiles(file, () => true);
      // A file that could not be parsed may belong to another program, so it is not deleted.
      if (!isUnreadable)
        await rm(file, { force: true }).catch((error) => reportProblem(`${file}: ${whyNotWritten(error)}`));
    },
    problem: () => problem,
    async stop() {
      stopped = true;
      cancelRetry?.();
      await writing;
    },
  };
}

/**
 * Returns the ring data with all times shifted by `byMs`, to convert between the fence's clock and the wall clock. A
 * time of 0 means never and stays 0. If the wall clock has been set back, a stored time can be in the future and would
 * count as recent for too long. So times are capped at `latestMs`.
 */
function shifted({ addresses, ...ring }: RingMemory, byMs: number, latestMs = Number.POSITIVE_INFINITY): RingMemory {
  const shift = (ms: number) => (ms === 0 ? 0 : Math.max(0, Math.round(Math.min(ms + byMs, latestMs))));
  const shiftAll = ({ atMs, ownMs, sharedMs, ...rest }: RememberedAddress): RememberedAddress => ({
    ...rest,
    atMs: shift(atMs),
    ownMs: shift(ownMs),
    sharedMs: shift(sharedMs),
  });
  return { ...ring, addresses: addresses.map(shiftAll) };
}

interface Loaded {
  readonly entries: StateEntries;
  readonly merges?: StoredMerges;
  /** The problem with the file, in one line. */
  readonly why?: string;
  /**
   * Whether the file could not be parsed. It must be preserved, because a newer release or another program may have
   * written it.
   */
  readonly isUnreadable: boolean;
}

/** Reads the file. Returns no entries if it does not exist. */
async function load(file: string): Promise<Loaded> {
  const entries: StateEntries = new Map();
  let bytes: Uint8Array;
  try {
    bytes = await readSmallFile(file, STATE_FILE_MAX_BYTES);
  } catch (error) {
    const { cause, message } = error as Error;
    if ((cause as NodeJS.ErrnoException | undefined)?.code === 'ENOENT') return { entries, isUnreadable: false };
    return { entries, why: `${message}; no stage is restored from the file`, isUnreadable: true };
  }
  const state = parseState(bytes);
  if (typeof state === 'string')
    return { entries, why: `${state}; no stage is restored from the file`, isUnreadable: true };
  const { fault, ...stored } = state;
  if (fault === undefined) return { ...stored, isUnreadable: false };
  return { ...stored, why: `${fault}; only the stages are restored from the file`, isUnreadable: false };
}

async function renameUnreadable(file: string): Promise<void> {
  const stat = await lstat(file).catch(() => undefined);
  if (stat?.isFile()) await rename(file, `${file}${UNREADABLE_SUFFIX}`);
}

/**
 * A unique ID for the names of temporary files. The process ID is not unique enough: during a rolling update two
 * gateways write the same files, and each runs in its own container, so they may have the same process ID.
 */
const WRITER = randomUUID();

/** A temporary file that has not changed for this long belongs to no running write. */
export const ABANDONED_AFTER_MS = 60_000;

/** Replaces the file atomically, so that a crash leaves either the old or the new version. */
export async function replaceFile(file: string, text: string): Promise<void> {
  const directory = dirname(file);
  const next = join(directory, `.${basename(file)}.${WRITER}.new`);
  // A gateway's seccomp filter allows writing only to new files. An earlier attempt may have failed to remove this one.
  await rm(next, { force: true });
  try {
    await using handle = await open(next, 'wx', 0o600);
    // A network file system has its own clock, so the new file tells the time. Cleaning up first frees disk space.
    const nowMs = (await handle.stat()).mtimeMs;
    await removeTemporaryFiles(file, (changedMs) => Math.abs(nowMs - changedMs) > ABANDONED_AFTER_MS);
    await handle.writeFile(text);
    await handle.sync();
    await rename(next, file);
  } catch (error) {
    await rm(next, { force: true }).catch(() => undefined);
    throw error;
  }
  // Sync the directory so that the rename survives a power cut too. Some file systems cannot do this, which is not an
  // error.
  const dir = await open(directory, 'r');
  await dir.sync().catch(() => undefined);
  await dir.close();
}

/**
 * Removes the temporary files that killed processes have left of `file`, and of files that are named after it, such as
 * a gateway's pod file. Never rejects.
 */
async function removeTemporaryFiles(file: string, isAbandoned: (changedMs: number) => boolean): Promise<void> {
  const directory = dirname(file);
  const isOfOtherWriter = (name: string) =>
    name.startsWith(`.${basename(file)}.`) && /\.[0-9a-f-]{36}\.new$/.test(name) && !name.includes(WRITER);
  const names = await readdir(directory).catch(() => []);
  await Promise.allSettled(
    names.filter(isOfOtherWriter).map(async (name) => {
      const path = join(directory, name);
      if (isAbandoned((await lstat(path)).mtimeMs)) await rm(path);
    }),
  );
}

const WRITE_ERROR_TEXTS: Readonly<Record<string, string>> = {
  EROFS: 'the file system is read-only',
  EACCES: 'permission denied',
  EPERM: 'permission denied',
  ENOENT: 'its directory does not exist',
  ENOTDIR: 'its parent is not a directory',
  EISDIR: 'it is a directory',
  EBUSY: 'it is mounted as a single file and cannot be replaced, so mount its directory instead',
  ENOSPC: 'the disk is full',
};

function whyNotWritten(error: unknown): string {
  const { code = 'unknown' } = error as NodeJS.ErrnoException;
  return `it cannot be written: ${WRITE_ERROR_TEXTS[code] ?? code}`;
}

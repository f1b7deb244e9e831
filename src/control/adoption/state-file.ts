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
import * as z from 'zod';
import { type Clock, wallAheadMs, within } from '../../base/process/clock.ts';
import { isRecord, parseJson } from '../../base/process/json.ts';
import { NAME_MAX_CHARS } from '../../core/gossip/gossip.ts';
import { type IndirectJoin, JOIN_MEMBERS_MAX, JOINS_MAX } from '../../core/gossip/indirect-joins.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import { readPodRef } from '../../core/policy/allowances.ts';
import type { LearnedLabel } from '../../core/policy/learned-label.ts';
import { LABEL_MODES, STAGES, type Stage } from '../../core/policy/stage.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { readSmallFile } from '../../inputs/config/secrets/small-files.ts';
import { type PastMerge, pastMergeSchema } from '../api/summaries.ts';
import { type ManualStep, STEP_KINDS } from './manual-step.ts';
import { STAGE_SETTINGS, type StageSetting } from './missed-command.ts';
import type { RememberedAddress } from './readiness/remembered.ts';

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

/** What a stored stage rests on. */
export interface StageBasis {
  /** The fence's `stage` setting at that time. Undefined if an earlier release wrote the file. */
  readonly setting: StageSetting | undefined;
  readonly isProvisional: boolean;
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
  /**
   * Stores the ring data of a fence whose stage is already stored. Resolves once the write has succeeded or failed.
   * Never rejects.
   */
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
  const kept: Entries = loaded.entries;
  const atStart: ReadonlyMap<string, Entry> = new Map(kept);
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
  const entryOf = (entries: ReadonlyMap<string, Entry>, fence: string, label: Uint8Array): Entry | undefined => {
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

type Merges = ReadonlyMap<string, readonly PastMerge[]>;

interface Loaded {
  readonly entries: Entries;
  readonly merges?: Merges;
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
  const entries: Entries = new Map();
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
  const isFile = await lstat(file).then(
    (stat) => stat.isFile(),
    () => false,
  );
  if (isFile) await rename(file, `${file}${UNREADABLE_SUFFIX}`);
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

/**
 * The file is JSON, and its times are in milliseconds since the epoch. Version 1 has no `ring` field. These fields are
 * optional: `setting`, `isProvisional`, `manualStep`, `cluster`, `heldFrom`, `app`, `appPort`, `podUid`, `joins`,
 * `pod`, `labelVerification` and `merges`. Older releases ignore the fields that they do not know.
 *
 * `app.stage` overrides `stage`, because 0.4.0 stores a false `observe` beside a learned cluster label. It ignores an
 * `app` without a stage. `heldFrom` is only read: before `manualStep`, it held the stage from which a user had lowered
 * the fence.
 *
 *   {version: 2, fences: {NAME: {
 *     stage, setting, isProvisional,
 *     manualStep: {kind, stage, sequence, atMs, isFleet, from, goal}, cluster, heldFrom, label (hex), at,
 *     app: {label (hex), wire, takesAny, stage},
 *     ring: {transport, appPort, podUid, labelVerification: {runId, verifies},
 *       joins: [{address, direction, hasLabel, members: [{name, address}]}],
 *       addresses: [{address, atMs, ownMs, sharedMs, members: [{name, port}], pod: {uid, namespace, name}}]}}},
 *    merges: {RING: [{ring, from, until}]}}
 */
const VERSION = 2;

/** Enough for 80 fences with the longest possible names and labels, plus their ring data. */
export const STATE_FILE_MAX_BYTES = 4 * 1024 * 1024;

/**
 * The bytes available for ring data, divided equally among all fences. This is enough for about 20,000 addresses, or
 * 12,000 with their pods. If there are more, the most recent ones are kept.
 */
const RINGS_MAX_BYTES = 3 * 1024 * 1024;

/**
 * The maximum number of fences in the file. Fences that were removed from the configuration are kept too, because they
 * may come back.
 */
const FENCES_KEPT_MAX = 80;

/** The maximum number of members that the file may list for one address. */
const MEMBERS_MAX = 16;

export interface RingMemory {
  /** The transport that the members use, in case the configuration does not specify it. */
  readonly transport: 'native' | 'dskit' | undefined;
  readonly addresses: readonly RememberedAddress[];
  /** Whether the app has ever listened on its gossip port. Undefined while it may still be starting. */
  readonly appPort?: 'used' | 'unused' | undefined;
  /**
   * The UID of the pod that `appPort` refers to. Only a gateway sets it. The pod name is not enough, because a
   * StatefulSet reuses the name for the next pod.
   */
  readonly podUid?: string | undefined;
  readonly app?: LearnedLabel;
  readonly labelVerification?: LabelVerification;
  readonly joins?: readonly IndirectJoin[];
}

/** What one run of the app did with a wrong cluster label, after it had responded to its own. */
export interface LabelVerification {
  /** Identifies that run of the app (fence/app-modes.ts). */
  readonly runId: string;
  readonly verifies: boolean;
}

export const NO_RING: RingMemory = { transport: undefined, addresses: [] };

interface Entry {
  readonly stage: Stage;
  readonly basis: StageBasis;
  readonly manualStep: ManualStep | undefined;
  /** The name of the ring that `manualStep` applies to. */
  readonly cluster: string | undefined;
  readonly label: string;
  readonly at: string;
  readonly ring: RingMemory;
}

type Entries = Map<string, Entry>;

/** For a field that counts as missing if it is corrupt. */
function ifValid<Schema extends z.ZodType>(schema: Schema) {
  return schema.optional().catch(undefined);
}

/** zod's `max` would count code points instead. */
function textUpTo(length: number) {
  return z.string().refine((text) => text.length <= length);
}

const stageSchema = z.enum(STAGES);
const nameSchema = textUpTo(NAME_MAX_CHARS);
const hexSchema = z.string().regex(/^(?:[0-9a-f]{2}){0,255}$/);
const ipSchema = z.string().refine((address) => canonicalAddress(address) === address);
const countSchema = z.int().min(0);
/** JSON's 1e999 is infinite, which `shifted` caps like any other time in the future. */
const timeSchema = z.number().min(0).or(z.literal(Number.POSITIVE_INFINITY));

const addressSchema = z
  .object({
    address: ipSchema,
    atMs: timeSchema,
    ownMs: timeSchema,
    sharedMs: timeSchema,
    members: z.array(z.object({ name: nameSchema, port: countSchema.max(65_535) })).max(MEMBERS_MAX),
    pod: z.unknown().transform(readPodRef).optional(),
  })
  .transform(({ pod, ...row }): RememberedAddress => (pod === undefined ? row : { ...row, pod }));

const joinSchema = z.looseObject({
  address: ipSchema,
  direction: z.enum(['inbound', 'outbound']),
  hasLabel: z.boolean(),
  members: z.array(z.looseObject({ name: z.string(), address: z.string() })).max(JOIN_MEMBERS_MAX),
});

/** One corrupt address or join makes all of a fence's ring data unusable. */
const ringSchema = z
  .object({
    transport: ifValid(z.enum(['native', 'dskit'])),
    addresses: z.array(addressSchema),
    appPort: ifValid(z.enum(['used', 'unused'])),
    podUid: ifValid(nameSchema),
    labelVerification: ifValid(z.looseObject({ runId: z.string(), verifies: z.boolean() })),
    joins: z.array(joinSchema).max(JOINS_MAX).default([]),
  })
  .transform(
    ({ transport, addresses, appPort, podUid, labelVerification, joins }): RingMemory => ({
      transport,
      addresses,
      ...(appPort && { appPort }),
      ...(podUid !== undefined && { podUid }),
      ...(labelVerification && { labelVerification }),
      ...(joins.length > 0 && { joins }),
    }),
  );

const stepSchema = z
  .object({
    kind: z.enum(STEP_KINDS),
    stage: stageSchema,
    sequence: countSchema,
    atMs: countSchema,
    isFleet: z.boolean(),
    from: stageSchema,
    goal: ifValid(stageSchema),
  })
  .transform((step): ManualStep => ({ ...step, goal: step.goal }));

const appSchema = z
  .object({ label: hexSchema, wire: z.enum(LABEL_MODES), takesAny: z.boolean().catch(false), stage: stageSchema })
  .transform(({ label, wire, takesAny, stage }) => ({
    learned: { label: Uint8Array.fromHex(label), wire, ...(takesAny && { takesAny }) },
    stage,
  }));

const entrySchema = z.object({
  stage: stageSchema,
  label: hexSchema.min(1),
  at: textUpTo(40),
  setting: ifValid(z.enum(STAGE_SETTINGS)),
  isProvisional: z.boolean().catch(false),
  manualStep: ifValid(stepSchema),
  heldFrom: ifValid(stageSchema),
  cluster: ifValid(nameSchema),
  app: ifValid(appSchema),
  // Parsed separately, because corrupt ring data is reported.
  ring: z.unknown().optional(),
});

/**
 * Parses the file and validates every field, because anyone may have edited it. Returns a string with the reason if the
 * file is unusable. `fault` is set if only some ring data is corrupt.
 */
function parseState(bytes: Uint8Array): (Pick<Loaded, 'entries' | 'merges'> & { readonly fault?: string }) | string {
  const value = parseJson(Buffer.from(bytes).toString('utf8'));
  if (value === undefined) return 'it is not JSON';
  if (!isRecord(value)) return 'it is not a JSON object';
  const { version, fences } = value;
  if (typeof version === 'number' && version > VERSION) {
    return `a newer release wrote it (version ${version}, and this release supports ${VERSION})`;
  }
  if (version !== 1 && version !== VERSION) return 'it is not a state file: it has no known version';
  if (!isRecord(fences)) return 'its "fences" field is not an object';
  const names = Object.keys(fences);
  if (names.length > FENCES_KEPT_MAX) return `it contains more than ${FENCES_KEPT_MAX} fences`;
  const entries: Entries = new Map();
  let fault: string | undefined;
  for (const [i, name] of names.entries()) {
    const stored = entrySchema.safeParse(fences[name]).data;
    // The name is untrusted text, so the message uses the entry's position instead.
    if (stored === undefined) return `fence entry ${i + 1} is not of the form {stage, label, at}`;
    const ring = version === 1 ? NO_RING : ringSchema.safeParse(stored.ring).data;
    if (ring === undefined) fault ??= `the saved ring data in fence entry ${i + 1} is corrupt`;
    entries.set(name, toEntry(stored, ring ?? NO_RING));
  }
  const merges = readMerges(value['merges']);
  return fault === undefined ? { entries, merges } : { entries, merges, fault };
}

function toEntry(stored: z.output<typeof entrySchema>, ring: RingMemory): Entry {
  const { app, heldFrom, setting, isProvisional, cluster, label, at } = stored;
  const stage = app?.stage ?? stored.stage;
  // `heldFrom` has no sequence number, so it counts as the oldest command, and as one without `--fleet`.
  const manualStep =
    stored.manualStep ?? (heldFrom && { kind: 'down', stage, sequence: 0, atMs: 0, isFleet: false, from: heldFrom });
  const basis = { setting, isProvisional };
  return { stage, basis, cluster, label, at, manualStep, ring: app ? { ...ring, app: app.learned } : ring };
}

const storedMerges = pastMergeSchema.refine(({ from, until }) => Date.parse(from) <= Date.parse(until)).array();

/** The merges are only reported, so a corrupt record is skipped. */
function readMerges(value: unknown): Merges {
  const byRing = Object.entries(isRecord(value) ? value : {});
  return new Map(byRing.map(([ring, merges]) => [ring, storedMerges.safeParse(merges).data ?? []]));
}

function formatState(entries: Entries, merges: Merges): string {
  const rings = [...entries.values()].filter(({ ring }) => ring.addresses.length > 0 || ring.joins).length;
  const fences = Array.from(entries, ([name, { ring, basis, ...entry }]): [string, unknown] => [
    name,
    {
      ...entry,
      setting: basis.setting,
      isProvisional: basis.isProvisional || undefined,
      app: ring.app && { ...ring.app, label: hexOf(ring.app.label), stage: entry.stage },
      ring: formatRing(ring, RINGS_MAX_BYTES / rings),
    },
  ]);
  const state = { version: VERSION, fences: Object.fromEntries(fences) };
  return `${JSON.stringify(merges.size > 0 ? { ...state, merges: Object.fromEntries(merges) } : state)}\n`;
}

/**
 * Formats the ring data so that it fits in `maxBytes`. The records of indirect joins (gossip/indirect-joins.ts) are
 * added first. The remaining space is filled with addresses, most recent first.
 */
function formatRing(ring: RingMemory, maxBytes: number): object {
  const { transport, appPort, podUid, labelVerification, joins, addresses } = ring;
  let left = maxBytes;
  const fits = (row: object): boolean => {
    left -= Buffer.byteLength(JSON.stringify(row)) + 1;
    return left >= 0;
  };
  return {
    transport,
    appPort,
    podUid,
    labelVerification,
    joins: joins?.filter(fits),
    addresses: addresses.toSorted((a, b) => b.atMs - a.atMs).filter(fits),
  };
}

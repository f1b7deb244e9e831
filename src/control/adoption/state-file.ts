/**
 * The state file: the stage of every fence of the process, and what it remembers of its ring, for the next start. A file that cannot be read or
 * written is reported and stops nothing.
 */

import { randomUUID } from 'node:crypto';
import { lstat, open, rename, rm } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { type Clock, wallAheadMs, within } from '../../base/process/clock.ts';
import { NAME_MAX_CHARS } from '../../core/gossip/gossip.ts';
import { type IndirectJoin, JOIN_MEMBERS_MAX, JOINS_MAX } from '../../core/gossip/indirect-joins.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import type { LearnedLabel } from '../../core/policy/learned-label.ts';
import { LABEL_MODES, STAGES, type Stage } from '../../core/policy/stage.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { readSmallFile } from '../../inputs/config/secrets/watched-files.ts';
import { type ManualStep, STEP_KINDS } from './manual-step.ts';
import type { Remembered } from './readiness/remembered.ts';

/** How long after a failed write the next one is tried, ms. */
export const RETRY_MS = 30_000;

/** How long a change of stage waits for the disk, ms. A network file system may hang, and the caller gives up after a few seconds. */
export const WRITE_WAIT_MS = 1_000;

/** A file that was not understood is renamed before it is replaced: this is added to its name. */
const UNREAD = '.unread';

interface StateFileOptions {
  readonly file: string;
  readonly clock: Clock;
  /** What is wrong, in one line; undefined: the file was written again. */
  onProblem(why: string | undefined): void;
}

export interface StateFile {
  /** The label that the file had for a fence at the start. */
  labelOf(fence: string): Uint8Array | undefined;
  /** The last stored stage of a fence that the file had at the start; undefined for any other fence, and for another label. */
  stageOf(fence: string, label: Uint8Array): Stage | undefined;
  /** The record that was stored with that stage. */
  manualStepOf(fence: string, label: Uint8Array): ManualStep | undefined;
  /** The ring that the file had for this fence at the start, however old, with times by `clock`. Empty for another label. */
  ringOf(fence: string, label: Uint8Array): RingMemory;
  /** Stores a stage. Resolves when it was written or could not be, after WRITE_WAIT_MS at the latest. Never rejects. */
  save(fence: string, label: Uint8Array, stage: Stage, manualStep?: ManualStep): Promise<void>;
  /** Stores the ring of a fence whose stage is stored. Resolves when it was written or could not be. Never rejects. */
  remember(fence: string, label: Uint8Array, ring: RingMemory): Promise<void>;
  /** Deletes the file, and writes it no more. Never rejects. */
  discard(): Promise<void>;
  /** What is wrong with the file now, in one line. */
  problem(): string | undefined;
  /** Stops retrying. Resolves once nothing is being written. */
  stop(): Promise<void>;
}

/** Reads the file once. Never rejects. */
export async function openStateFile(options: StateFileOptions): Promise<StateFile> {
  const { file, clock } = options;
  let problem: string | undefined;
  const tell = (why: string | undefined) => {
    if (why === problem) return;
    problem = why;
    options.onProblem(why);
  };
  const loaded = await load(file);
  if (loaded.why !== undefined) tell(`${file}: ${loaded.why}`);
  let { isUnread } = loaded;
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
        if (isUnread) await setAside(file);
        isUnread = false;
        await replaceFile(file, formatState(kept));
        tell(undefined);
      } catch (error) {
        tell(`${file}: ${whyNotWritten(error)}; the stage will not survive a restart`);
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
    ringOf: (fence, label) =>
      shifted(entryOf(atStart, fence, label)?.ring ?? NO_RING, -wallAheadMs(clock), clock.now()),
    save(fence, label, stage, manualStep) {
      const before = entryOf(kept, fence, label);
      const isStored = before?.stage === stage && isDeepStrictEqual(before.manualStep, manualStep);
      if (isStored && problem === undefined) return Promise.resolve();
      // The newest is last, so that the oldest is dropped first.
      kept.delete(fence);
      const at = new Date(clock.wallNow()).toISOString();
      kept.set(fence, { stage, manualStep, label: hexOf(label), at, ring: before?.ring ?? NO_RING });
      for (const name of kept.keys()) if (kept.size > FENCES_KEPT_MAX) kept.delete(name);
      return within(clock, WRITE_WAIT_MS, write());
    },
    remember(fence, label, ring) {
      const before = entryOf(kept, fence, label);
      if (before === undefined) return Promise.resolve();
      kept.set(fence, { ...before, ring: shifted(ring, wallAheadMs(clock)) });
      return write();
    },
    async discard() {
      isDiscarded = true;
      await writing;
      // A file that was not understood may be somebody else's.
      if (!isUnread) await rm(file, { force: true }).catch((error) => tell(`${file}: ${whyNotWritten(error)}`));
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
 * The same with times moved by `byMs`. 0 means never, and stays. If the wall clock was set back since a time was stored,
 * that time lies in the future and would count as recent for too long. So none is later than `latestMs`.
 */
function shifted({ addresses, ...ring }: RingMemory, byMs: number, latestMs = Number.POSITIVE_INFINITY): RingMemory {
  const shift = (ms: number) => (ms === 0 ? 0 : Math.max(0, Math.round(Math.min(ms + byMs, latestMs))));
  const shiftAll = ({ atMs, ownMs, sharedMs, ...rest }: Remembered): Remembered => ({
    ...rest,
    atMs: shift(atMs),
    ownMs: shift(ownMs),
    sharedMs: shift(sharedMs),
  });
  return { ...ring, addresses: addresses.map(shiftAll) };
}

interface Loaded {
  readonly entries: Entries;
  /** What is wrong, in one line. */
  readonly why?: string;
  /** The file was not understood and must not be lost: it may be a newer release's, or somebody else's. */
  readonly isUnread: boolean;
}

/** No entries when there is no file. */
async function load(file: string): Promise<Loaded> {
  const entries: Entries = new Map();
  let bytes: Uint8Array;
  try {
    bytes = await readSmallFile(file, STATE_FILE_MAX_BYTES);
  } catch (error) {
    const { cause, message } = error as Error;
    if ((cause as NodeJS.ErrnoException | undefined)?.code === 'ENOENT') return { entries, isUnread: false };
    return { entries, why: `${message}; no stage is restored from it`, isUnread: true };
  }
  const state = parseState(bytes);
  if (typeof state === 'string') return { entries, why: `${state}; no stage is restored from it`, isUnread: true };
  if (state.fault === undefined) return { entries: state.entries, isUnread: false };
  return { entries: state.entries, why: `${state.fault}; only the stages are restored from it`, isUnread: false };
}

async function setAside(file: string): Promise<void> {
  const isFile = await lstat(file).then(
    (stat) => stat.isFile(),
    () => false,
  );
  if (isFile) await rename(file, `${file}${UNREAD}`);
}

/** During an update two gateways write the same files. Each is in a container, so they may have the same process id. */
const WRITER = randomUUID();

/** Where this process writes the next version of `file`. */
export function temporaryOf(file: string): string {
  return join(dirname(file), `.${basename(file)}.${WRITER}.new`);
}

/** Replaces the file as a whole, so that a crash leaves the old one or the new one. */
export async function replaceFile(file: string, text: string): Promise<void> {
  const directory = dirname(file);
  const next = temporaryOf(file);
  const handle = await open(next, 'w', 0o600);
  try {
    await handle.writeFile(text);
    await handle.sync();
  } finally {
    await handle.close();
  }
  await rename(next, file);
  // The new name must survive a power cut too. Where a file system cannot sync a directory, the file is written all the same.
  const dir = await open(directory, 'r');
  await dir.sync().catch(() => undefined);
  await dir.close();
}

const WHY: Readonly<Record<string, string>> = {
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
  return `it cannot be written: ${WHY[code] ?? code}`;
}

/**
 * The file is JSON; version 1 has no `ring`. Times in ms are since the epoch. `manualStep`, `heldFrom`, `app`, `appPort`, `podUid` and `joins` are optional, and releases that do not know them skip them.
 * Such a release would cut off an app whose label was learned. So it finds `observe` in `stage` then, and the real stage is in `app`.
 * `heldFrom` repeats a manual step down for releases that do not know `manualStep`.
 *
 *   {version: 2, fences: {NAME: {stage, manualStep: {kind, stage, sequence, atMs, isFleet, from, goal}, heldFrom, label (hex), at, app: {label (hex), wire, takesAny, stage}, ring: {transport, appPort, podUid, joins: [{address, direction, hasLabel, members: [{name, address}]}], addresses: [{address, atMs, ownMs, sharedMs, members: [{name, port}]}]}}}}
 */
const VERSION = 2;

/** Enough for 80 fences with the longest names and labels, and their rings. */
export const STATE_FILE_MAX_BYTES = 4 * 1024 * 1024;

/** Bytes for the rings of all fences, in equal parts: some 20,000 addresses, the latest first. */
const RINGS_MAX_BYTES = 3 * 1024 * 1024;

/** Fences that are kept. Those that left the configuration are among them, because they may come back. */
const FENCES_KEPT_MAX = 80;

/** Members of one address. */
const MEMBERS_MAX = 16;

/** What a fence remembers of its ring. */
export interface RingMemory {
  /** The transport that its members use, for a configuration that leaves that open. */
  readonly transport: 'native' | 'dskit' | undefined;
  readonly addresses: readonly Remembered[];
  /** Whether the app has ever listened on its gossip port. Undefined while it may still be starting. */
  readonly appPort?: 'used' | 'unused' | undefined;
  /** At a gateway: the pod that `appPort` is about. A StatefulSet gives its name to the next pod. */
  readonly podUid?: string | undefined;
  /** What the fence has learned from its app. */
  readonly app?: LearnedLabel;
  readonly joins?: readonly IndirectJoin[];
}

export const NO_RING: RingMemory = { transport: undefined, addresses: [] };

interface Entry {
  readonly stage: Stage;
  readonly manualStep: ManualStep | undefined;
  readonly label: string;
  readonly at: string;
  readonly ring: RingMemory;
}

type Entries = Map<string, Entry>;

/** Reads the file field by field, because anybody may have edited it. A string says why the file is not used; `fault` says that a ring's memory is damaged. */
function parseState(bytes: Uint8Array): { readonly entries: Entries; readonly fault?: string } | string {
  let value: unknown;
  try {
    value = JSON.parse(Buffer.from(bytes).toString('utf8'));
  } catch {
    return 'it is not JSON';
  }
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
    const entry = readEntry(fences[name]);
    // The name may be any text, so the message gives its place.
    if (entry === undefined) return `fence entry ${i + 1} is not of the form {stage, label, at}`;
    const ring = version === 1 ? NO_RING : readRing(entry.ring);
    if (ring === undefined) fault ??= `the saved ring data in fence entry ${i + 1} is corrupt`;
    const { app, stage = entry.stage } = readApp((fences[name] as Record<string, unknown>)['app']) ?? {};
    const manualStep = readManualStep(fences[name] as Record<string, unknown>, stage);
    entries.set(name, { ...entry, stage, manualStep, ring: { ...(ring ?? NO_RING), ...(app && { app }) } });
  }
  return fault === undefined ? { entries } : { entries, fault };
}

function formatState(entries: Entries): string {
  const rings = [...entries.values()].filter(({ ring }) => ring.addresses.length > 0 || ring.joins).length;
  const fences = Array.from(entries, ([name, { ring, ...entry }]): [string, unknown] => [
    name,
    {
      ...entry,
      heldFrom: entry.manualStep?.kind === 'down' ? entry.manualStep.from : undefined,
      ...formatApp(ring.app, entry.stage),
      ring: formatRing(ring, RINGS_MAX_BYTES / rings),
    },
  ]);
  return `${JSON.stringify({ version: VERSION, fences: Object.fromEntries(fences) })}\n`;
}

function formatApp(app: LearnedLabel | undefined, stage: Stage): object {
  if (app === undefined) return {};
  return { app: { ...app, label: hexOf(app.label), stage }, ...(app.label.length > 0 && { stage: 'observe' }) };
}

/** Undefined where it is missing or damaged. */
function readApp(value: unknown): { readonly app: LearnedLabel; readonly stage: Stage } | undefined {
  if (!isRecord(value) || typeof value['label'] !== 'string' || !/^(?:[0-9a-f]{2}){0,255}$/.test(value['label']))
    return undefined;
  const [wire, stage] = [
    LABEL_MODES.find((one) => one === value['wire']),
    STAGES.find((one) => one === value['stage']),
  ];
  return (
    wire &&
    stage && {
      app: {
        label: Uint8Array.from(Buffer.from(value['label'], 'hex')),
        wire,
        ...(value['takesAny'] === true && { takesAny: true }),
      },
      stage,
    }
  );
}

/** The joins, and then the latest addresses, as far as they fit into `maxBytes`. */
function formatRing({ transport, appPort, podUid, joins, addresses }: RingMemory, maxBytes: number): object {
  let left = maxBytes;
  const fits = (row: object): boolean => {
    left -= Buffer.byteLength(JSON.stringify(row)) + 1;
    return left >= 0;
  };
  return {
    transport,
    appPort,
    podUid,
    joins: joins?.filter(fits),
    addresses: addresses.toSorted((a, b) => b.atMs - a.atMs).filter(fits),
  };
}

function readEntry(value: unknown): (Omit<Entry, 'ring' | 'manualStep'> & { readonly ring: unknown }) | undefined {
  if (!isRecord(value)) return undefined;
  const { stage, label, at, ring } = value;
  const known = STAGES.find((name) => name === stage);
  if (known === undefined || typeof label !== 'string' || typeof at !== 'string') return undefined;
  return /^(?:[0-9a-f]{2}){1,255}$/.test(label) && at.length <= 40 ? { stage: known, label, at, ring } : undefined;
}

/** Without a whole record, `heldFrom` stands for a step down at this fence alone, whose place in the order is unknown. */
function readManualStep(entry: Record<string, unknown>, entryStage: Stage): ManualStep | undefined {
  const stageIn = (value: unknown) => STAGES.find((name) => name === value);
  const fields = isRecord(entry['manualStep']) ? entry['manualStep'] : {};
  const { sequence, atMs, isFleet } = fields;
  const kind = STEP_KINDS.find((name) => name === fields['kind']);
  const stage = stageIn(fields['stage']);
  const from = stageIn(fields['from']);
  if (kind && stage && from && isCount(sequence) && isCount(atMs) && typeof isFleet === 'boolean')
    return { kind, stage, sequence, atMs, isFleet, from, goal: stageIn(fields['goal']) };
  const heldFrom = stageIn(entry['heldFrom']);
  return heldFrom && { kind: 'down', stage: entryStage, sequence: 0, atMs: 0, isFleet: false, from: heldFrom };
}

function isCount(value: unknown): value is number {
  return isTime(value) && Number.isSafeInteger(value);
}

/** Undefined when any part is damaged. */
function readRing(value: unknown): RingMemory | undefined {
  if (!isRecord(value) || !Array.isArray(value['addresses'])) return undefined;
  const { transport, appPort, podUid, joins = [] } = value;
  if (!Array.isArray(joins) || joins.length > JOINS_MAX || !joins.every(isJoin)) return undefined;
  const addresses = value['addresses'].map(readAddress);
  if (!addresses.every((row) => row !== undefined)) return undefined;
  return {
    transport: transport === 'native' || transport === 'dskit' ? transport : undefined,
    addresses,
    ...((appPort === 'used' || appPort === 'unused') && { appPort }),
    ...(typeof podUid === 'string' && podUid.length <= NAME_MAX_CHARS && { podUid }),
    ...(joins.length > 0 && { joins }),
  };
}

function isJoin(value: unknown): value is IndirectJoin {
  if (!isRecord(value)) return false;
  const { address, direction, hasLabel, members } = value;
  if (typeof address !== 'string' || canonicalAddress(address) !== address) return false;
  if ((direction !== 'inbound' && direction !== 'outbound') || typeof hasLabel !== 'boolean') return false;
  const isNamed = (one: unknown) =>
    isRecord(one) && typeof one['name'] === 'string' && typeof one['address'] === 'string';
  return Array.isArray(members) && members.length <= JOIN_MEMBERS_MAX && members.every(isNamed);
}

function readAddress(value: unknown): Remembered | undefined {
  if (!isRecord(value)) return undefined;
  const { address, atMs, ownMs, sharedMs, members } = value;
  if (typeof address !== 'string' || canonicalAddress(address) !== address) return undefined;
  if (!isTime(atMs) || !isTime(ownMs) || !isTime(sharedMs)) return undefined;
  if (!Array.isArray(members) || members.length > MEMBERS_MAX || !members.every(isMember)) return undefined;
  return { address, atMs, ownMs, sharedMs, members: members.map(({ name, port }) => ({ name, port })) };
}

function isTime(value: unknown): value is number {
  return typeof value === 'number' && value >= 0;
}

function isMember(value: unknown): value is Remembered['members'][number] {
  if (!isRecord(value)) return false;
  const { name, port } = value;
  const isPort = typeof port === 'number' && Number.isInteger(port) && port >= 0 && port <= 65_535;
  return isPort && typeof name === 'string' && name.length <= NAME_MAX_CHARS;
}

function isRecord(value: unknown): value is Record<string, unknown> {
  return value !== null && typeof value === 'object' && !Array.isArray(value);
}

import * as z from 'zod';
import { isRecord, parseJson } from '../../base/process/json.ts';
import { NAME_MAX_CHARS } from '../../core/gossip/gossip.ts';
import { type IndirectJoin, JOIN_MEMBERS_MAX, JOINS_MAX } from '../../core/gossip/indirect-joins.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import { readPodRef } from '../../core/policy/allowances.ts';
import type { LearnedLabel } from '../../core/policy/learned-label.ts';
import { LABEL_MODES, STAGES, type Stage } from '../../core/policy/stage.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import { type PastMerge, pastMergeSchema } from '../api/summaries.ts';
import { type ManualStep, STEP_KINDS } from './manual-step.ts';
import { STAGE_SETTINGS, type StageSetting } from './missed-command.ts';
import type { RememberedAddress } from './readiness/remembered.ts';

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
export const FENCES_KEPT_MAX = 80;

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

/** What a stored stage rests on. */
export interface StageBasis {
  /** The fence's `stage` setting at that time. Undefined if an earlier release wrote the file. */
  readonly setting: StageSetting | undefined;
  readonly isProvisional: boolean;
}

export interface StateEntry {
  readonly stage: Stage;
  readonly basis: StageBasis;
  readonly manualStep: ManualStep | undefined;
  /** The name of the ring that `manualStep` applies to. */
  readonly cluster: string | undefined;
  readonly label: string;
  readonly at: string;
  readonly ring: RingMemory;
}

export type StoredMerges = ReadonlyMap<string, readonly PastMerge[]>;

export type StateEntries = Map<string, StateEntry>;

interface ParsedState {
  readonly entries: StateEntries;
  readonly merges: StoredMerges;
  readonly fault?: string;
}

/** For a field that counts as missing if it is corrupt. */
export function ifValid<Schema extends z.ZodType>(schema: Schema) {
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
export function parseState(bytes: Uint8Array): ParsedState | string {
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
  const entries: StateEntries = new Map();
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

function toEntry(stored: z.output<typeof entrySchema>, ring: RingMemory): StateEntry {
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
function readMerges(value: unknown): StoredMerges {
  const byRing = Object.entries(isRecord(value) ? value : {});
  return new Map(byRing.map(([ring, merges]) => [ring, storedMerges.safeParse(merges).data ?? []]));
}

export function formatState(entries: StateEntries, merges: StoredMerges): string {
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

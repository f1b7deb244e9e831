/**
 * The pod file caches the last list of pods from the API server on disk. If a gateway starts while the API server is
 * unreachable, it fences the cached pods. Without a fence, the nftables rules that the previous gateway left in those
 * pods would keep blocking their gossip.
 */

import * as z from 'zod';
import type { Clock } from '../../../base/process/clock.ts';
import type { Rows } from '../../../base/process/differences.ts';
import { isRecord } from '../../../base/process/json.ts';
import { ifValid } from '../../../control/adoption/state-format.ts';
import type { EndpointSlice, PodAddresses } from '../../../inputs/kubernetes/endpoint-watch.ts';
import { fieldsOf, textsOf } from '../../../inputs/kubernetes/fields.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { Service } from '../../../inputs/kubernetes/service-watch.ts';
import type { OtherGateways } from '../installation/other-gateways.ts';
import { type AppRecord, NAMINGS } from '../members/app-namings.ts';
import { PodFileStore } from './pod-file-store.ts';

const VERSION = 1;
/**
 * How long changes are batched before they are written. The delay is short, because a power cut loses unwritten
 * changes, and the next gateway needs the pods' previous addresses to recognise other rings' members.
 */
export const WRITE_DELAY_MS = 2_000;
/** The minimum interval between two writes. A rollout changes hundreds of pods within minutes. */
export const WRITE_INTERVAL_MS = 10_000;
/**
 * How often the pod file is written even if nothing has changed. Without this, the file in a quiet cluster would
 * become older than AGE_MAX_MS and could not be used.
 */
const REWRITE_INTERVAL_MS = 60 * 60 * 1_000;
/** The maximum age of a usable pod file. In an older file, too many addresses have since been reused by other pods. */
const AGE_MAX_MS = 24 * 60 * 60 * 1_000;

export interface ClusterSnapshot {
  /** The next snapshot from the API server updates these pods in place. */
  readonly pods: Rows<Pod>;
  /** The Ringfence annotations of each namespace, without their prefix, keyed by namespace name. */
  readonly annotations: ReadonlyMap<string, Readonly<Record<string, string>>>;
  /** Undefined if the Services are unknown. */
  readonly services?: readonly Service[];
  /** The EndpointSlices of Services that have a gossip port. */
  readonly slices?: readonly EndpointSlice[];
  /** The accepted GossipRing specs by name. Each includes the ring's cluster labels (ring-labels.ts). */
  readonly specs?: Readonly<Record<string, unknown>> | undefined;
  /** The names of the GossipRings for rings that have fences now or had them in the past. */
  readonly ringNames?: readonly string[];
  /** The GossipRing names of the rings that are never taken for new (ring-age.ts). */
  readonly ringsWithOutsideMembers?: readonly string[];
  /** Only on disk: the previous addresses of pods, which gossip may still mention. */
  readonly previous?: readonly PodAddresses[];
  /** Only on disk: how each app's ring got its name (app-namings.ts). */
  readonly kept?: readonly AppRecord[];
  /** Undefined if the Helm chart did not install this gateway. */
  readonly otherGateways?: OtherGateways;
  /** Set if no pod should have a fence, because Ringfence is off. */
  readonly isOff?: true;
}

interface StoredSnapshot extends ClusterSnapshot {
  readonly pods: readonly Pod[];
}

export interface PodFile {
  /** Undefined if there was no usable file. */
  readonly atStart: StoredSnapshot | undefined;
  /** Schedules a write. Call it when the pods have changed. */
  scheduleWrite(): void;
  /** Whether the node has a second gateway. That may be 0.4.0 in a rollback, which ignores appended changes. */
  setShared(isShared: boolean): void;
  stop(): Promise<void>;
  /** Deletes the file and stops writing it. Never rejects. */
  discard(): Promise<void>;
}

interface PodFileOptions {
  readonly file: string;
  readonly clock: Clock;
  /** Returns the state to store, or undefined if it is not known yet. */
  snapshot(): ClusterSnapshot | undefined;
  /** Receives a one-line reason when the file cannot be read or written, and undefined after a successful write. */
  onProblem(why: string | undefined): void;
}

/** Reads the file once. Never rejects. */
export async function openPodFile(options: PodFileOptions): Promise<PodFile> {
  const { file, clock, snapshot, onProblem } = options;
  let cancel: (() => void) | undefined;
  let writing: Promise<void> | undefined;
  let isDiscarded = false;
  let isShared = false;
  let writtenMs = Number.NEGATIVE_INFINITY;
  const store = new PodFileStore(file, clock);
  const write = async (how: 'update' | 'rewrite') => {
    const cluster = snapshot();
    if (cluster === undefined || isDiscarded) return;
    writtenMs = clock.now();
    const annotations = Object.fromEntries(cluster.annotations);
    const pods = [...cluster.pods];
    // Leave out the keys `needsListing` and `installation`, because an earlier Ringfence release rejects a spec that
    // has them. Nothing is lost: they matter only while the API server is reachable.
    const stored = (spec: unknown) => ({ ...fieldsOf(spec), needsListing: undefined, installation: undefined });
    const specs =
      cluster.specs && Object.fromEntries(Object.entries(cluster.specs).map(([name, spec]) => [name, stored(spec)]));
    const state = { version: VERSION, atMs: clock.wallNow(), ...cluster, pods, annotations, specs };
    try {
      await store[how](state);
      onProblem(undefined);
    } catch (error) {
      onProblem(`${file} cannot be written: ${(error as Error).message}`);
    }
  };
  const startWrite = () => {
    cancel = undefined;
    writing = (writing ?? Promise.resolve()).then(() => write(isShared ? 'rewrite' : 'update'));
  };
  const rewritePeriodically = () => {
    cancelRewrite = clock.after(REWRITE_INTERVAL_MS, rewritePeriodically);
    if (cancel === undefined) startWrite();
  };
  let cancelRewrite = clock.after(REWRITE_INTERVAL_MS, rewritePeriodically);
  return {
    atStart: await load(store, options),
    scheduleWrite() {
      const delayMs = Math.max(WRITE_DELAY_MS, writtenMs + WRITE_INTERVAL_MS - clock.now());
      cancel ??= clock.after(delayMs, startWrite);
    },
    setShared(value) {
      const isNew = value && !isShared;
      isShared = value;
      if (!isNew) return;
      cancel?.();
      startWrite();
    },
    async discard() {
      isDiscarded = true;
      await writing;
      await store.remove().catch((error: Error) => onProblem(`${file} cannot be deleted: ${error.message}`));
    },
    async stop() {
      cancelRewrite();
      cancel?.();
      await writing;
      if (cancel !== undefined || store.hasAppended) await write('rewrite');
      await store.close();
    },
  };
}

// The schemas of rows list only the fields that a row cannot do without. Rows are validated instead of parsed, so that
// they keep their other fields and are not copied.
const listSchema = z.array(z.unknown());
const podSchema = z.object({
  uid: z.string(),
  namespace: z.string(),
  name: z.string(),
  addresses: listSchema,
  containers: listSchema,
  labels: z.custom((labels) => typeof labels === 'object'),
});
const addressesSchema = z.object({ namespace: z.string(), name: z.string(), addresses: z.array(z.string()) });
const serviceSchema = addressesSchema.extend({
  selector: z.custom((selector) => Object.keys(fieldsOf(selector)).length > 0),
  ports: z.array(z.object({ port: z.custom((port) => typeof port === 'number') })),
});
const sliceSchema = z.object({ service: z.string(), pods: z.array(addressesSchema) });
const siblingsSchema = z.object({ siblingOf: z.array(z.object({ entries: listSchema })).optional() });
const appRecordSchema = z.object({
  id: z.string(),
  naming: z.enum(NAMINGS),
  isAdvanced: z.boolean(),
  ofSiblings: z.custom((origin) => !isRecord(origin) || siblingsSchema.validate(origin)).optional(),
});

/** For an optional list whose invalid rows are dropped. Files of earlier releases lack these lists. */
function validRows<Row>(rowSchema: z.ZodType) {
  const isValid = (row: unknown): row is Row => rowSchema.validate(row);
  return ifValid(listSchema.transform((rows) => rows.filter(isValid)));
}

const namesSchema = ifValid(listSchema.transform((names) => names.map(String)));

const fileSchema = z.object({
  version: z.literal(VERSION),
  atMs: z.unknown().optional(),
  pods: z.custom<readonly StoredPod[]>((pods) => z.array(podSchema).validate(pods)),
  annotations: z.custom<Readonly<Record<string, Pod['annotations']>>>(),
  services: validRows<Service>(serviceSchema),
  slices: validRows<EndpointSlice>(sliceSchema),
  previous: validRows<PodAddresses>(addressesSchema),
  kept: validRows<AppRecord>(appRecordSchema),
  ringNames: namesSchema,
  ringsWithOutsideMembers: namesSchema,
  otherGateways: z.unknown().transform(textsOf).optional(),
  specs: z.unknown().transform(fieldsOf).optional(),
  isOff: z.boolean().catch(false),
});

async function load(
  store: PodFileStore,
  { file, clock, onProblem }: PodFileOptions,
): Promise<StoredSnapshot | undefined> {
  try {
    const stored = fileSchema.safeParse(await store.read()).data;
    if (stored === undefined) throw new Error('it has an unsupported format');
    if (clock.wallNow() - Number(stored.atMs) > AGE_MAX_MS) return undefined;
    const { services, slices, previous, ringNames, ringsWithOutsideMembers, kept, otherGateways, specs, isOff } =
      stored;
    return {
      pods: stored.pods.map(restoreAnnotations),
      annotations: new Map(Object.entries(stored.annotations)),
      ...(services && { services }),
      ...(slices && { slices }),
      ...(previous && { previous }),
      ...(ringNames && { ringNames }),
      ...(ringsWithOutsideMembers && { ringsWithOutsideMembers }),
      ...(kept && { kept }),
      ...(otherGateways && { otherGateways }),
      ...(specs && { specs }),
      ...(isOff && { isOff }),
    };
  } catch (error) {
    const { cause, message } = error as Error;
    if ((cause as NodeJS.ErrnoException | undefined)?.code !== 'ENOENT') onProblem(`ignoring ${file}: ${message}`);
    return undefined;
  }
}

/** For some pods, 0.4.0 stores a false `fence: off` in `annotations`, and the real ones in `ownAnnotations`. */
type StoredPod = Pod & { readonly ownAnnotations?: Pod['annotations'] };

function restoreAnnotations({ ownAnnotations, ...pod }: StoredPod): Pod {
  return { ...pod, annotations: ownAnnotations ?? pod.annotations };
}

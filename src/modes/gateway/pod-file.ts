/**
 * Keeps the API server's last list of pods in a file. A gateway that starts while the API server is unreachable guards those pods, because the rules in them
 * would otherwise keep blocking their gossip.
 */

import { rm } from 'node:fs/promises';
import type { Clock } from '../../base/process/clock.ts';
import { replaceFile } from '../../control/adoption/state-file.ts';
import { readSmallFile } from '../../inputs/config/secrets/watched-files.ts';
import type { EndpointSlice, PodAddresses } from '../../inputs/kubernetes/endpoint-watch.ts';
import { fieldsOf, type Pod, textsOf } from '../../inputs/kubernetes/pod.ts';
import type { Service } from '../../inputs/kubernetes/service-watch.ts';
import { type KeptApp, NAMINGS } from './kept-apps.ts';
import type { OtherGateways } from './other-gateways.ts';

const VERSION = 1;
/** How long changes are collected before they are written, ms: a rollout changes hundreds of pods within minutes. */
const WRITE_AFTER_MS = 10_000;
/** How often the file is written although nothing changed, ms. In a quiet cluster it would otherwise get too old. */
const RENEW_MS = 60 * 60 * 1_000;
/** An older file is not used, ms, because too many addresses have changed hands since. */
const AGE_MAX_MS = 24 * 60 * 60 * 1_000;
/** 20,000 pods have some 12 MB. */
const FILE_MAX_BYTES = 64 * 1024 * 1024;

export interface KnownCluster {
  readonly pods: readonly Pod[];
  /** By the name of the namespace, as in `Pod.annotations`. */
  readonly annotations: ReadonlyMap<string, Readonly<Record<string, string>>>;
  /** Undefined where they are not known. Earlier releases neither write nor read them. */
  readonly services?: readonly Service[];
  /** Of the Services that have a gossip port. Older releases do not write them. */
  readonly slices?: readonly EndpointSlice[];
  /** The accepted specs, each with its ring's labels (ring-labels.ts), by the name of their GossipRing object. Older releases do not write them. */
  readonly specs?: Readonly<Record<string, unknown>> | undefined;
  /** The names of the objects of rings that have or had fences. Older releases do not write them. */
  readonly ringNames?: readonly string[];
  /** As `OtherRings.previous`. Gossip may still name a pod there. Only the file has them, and older releases do not write them. */
  readonly previous?: readonly PodAddresses[];
  /** As `KeptApps.list`. Only the file has them, and older releases do not write them. */
  readonly kept?: readonly KeptApp[];
  /** Undefined outside of the chart. */
  readonly otherGateways?: OtherGateways;
}

export interface PodFile {
  /** What the file had at the start; undefined without one. */
  readonly atStart: KnownCluster | undefined;
  /** Called when the pods have changed. The file is written soon after. */
  changed(): void;
  stop(): Promise<void>;
  /** Deletes the file, and writes it no more. Never rejects. */
  discard(): Promise<void>;
}

interface PodFileOptions {
  readonly file: string;
  readonly clock: Clock;
  /** What is known now; undefined: nothing. */
  known(): KnownCluster | undefined;
  /** Whether the gateway of an earlier release would watch the pod too. */
  isSelected(pod: Pod): boolean;
  /** Why the file cannot be read or written, in one line; undefined: all is well. */
  onProblem(why: string | undefined): void;
}

/** Reads the file once. Never rejects. */
export async function openPodFile(options: PodFileOptions): Promise<PodFile> {
  const { file, clock, known, onProblem } = options;
  let cancel: (() => void) | undefined;
  let writing: Promise<void> | undefined;
  let isDiscarded = false;
  const write = async () => {
    const cluster = known();
    if (cluster === undefined || isDiscarded) return;
    const annotations = Object.fromEntries(cluster.annotations);
    const pods = cluster.pods.map((pod) => (options.isSelected(pod) ? pod : optedOut(pod)));
    // An earlier release refuses a spec with these keys, and they count only while the API server answers.
    const stored = (spec: unknown) => ({ ...fieldsOf(spec), needsListing: undefined, installation: undefined });
    const specs =
      cluster.specs && Object.fromEntries(Object.entries(cluster.specs).map(([name, spec]) => [name, stored(spec)]));
    const state = { version: VERSION, atMs: clock.wallNow(), ...cluster, pods, annotations, specs };
    try {
      await replaceFile(file, `${JSON.stringify(state)}\n`);
      onProblem(undefined);
    } catch (error) {
      onProblem(`${file} cannot be written: ${(error as Error).message}`);
    }
  };
  const begin = () => {
    cancel = undefined;
    writing = (writing ?? Promise.resolve()).then(write);
  };
  const renew = () => {
    cancelRenewal = clock.after(RENEW_MS, renew);
    if (cancel === undefined) begin();
  };
  let cancelRenewal = clock.after(RENEW_MS, renew);
  return {
    atStart: await load(options),
    changed() {
      cancel ??= clock.after(WRITE_AFTER_MS, begin);
    },
    async discard() {
      isDiscarded = true;
      await writing;
      await rm(file, { force: true }).catch((error: Error) => onProblem(`${file} cannot be deleted: ${error.message}`));
    },
    async stop() {
      cancelRenewal();
      cancel?.();
      if (cancel !== undefined) begin();
      await writing;
    },
  };
}

async function load({ file, clock, onProblem }: PodFileOptions): Promise<KnownCluster | undefined> {
  try {
    const text = new TextDecoder().decode(await readSmallFile(file, FILE_MAX_BYTES));
    const { version, atMs, pods, annotations, services, slices, specs, ringNames, previous, kept, otherGateways } =
      fieldsOf(JSON.parse(text));
    if (version !== VERSION || !Array.isArray(pods) || !pods.every(isPod)) throw new Error('it is of another release');
    if (clock.wallNow() - Number(atMs) > AGE_MAX_MS) return undefined;
    return {
      pods: pods.map(restored),
      annotations: new Map(Object.entries(annotations as KnownCluster['annotations'])),
      ...(Array.isArray(services) && { services: services.filter(isService) }),
      ...(Array.isArray(slices) && { slices: slices.filter(isSlice) }),
      ...(Array.isArray(previous) && { previous: previous.filter(hasAddresses) }),
      ...(Array.isArray(ringNames) && { ringNames: ringNames.map(String) }),
      ...(Array.isArray(kept) && { kept: kept.filter(isKeptApp) }),
      ...(otherGateways !== undefined && { otherGateways: textsOf(otherGateways) }),
      ...(specs !== undefined && { specs: fieldsOf(specs) }),
    };
  } catch (error) {
    const { cause, message } = error as Error;
    if ((cause as NodeJS.ErrnoException | undefined)?.code !== 'ENOENT') onProblem(`${file} is not used: ${message}`);
    return undefined;
  }
}

type StoredPod = Pod & { readonly ownAnnotations?: Pod['annotations'] };

/**
 * After a rollback without the API server, the earlier release fences every pod in the file that has not opted out. The pod cannot be left out, because that
 * release removes our rules only from the pods in the file.
 */
function optedOut(pod: Pod): StoredPod {
  return { ...pod, annotations: { ...pod.annotations, fence: 'off' }, ownAnnotations: pod.annotations };
}

function restored({ ownAnnotations, ...pod }: StoredPod): Pod {
  return { ...pod, annotations: ownAnnotations ?? pod.annotations };
}

function isKeptApp(value: unknown): value is KeptApp {
  const { id, naming, isAdvanced, ofSiblings } = fieldsOf(value);
  const { siblingOf = [] } = fieldsOf(ofSiblings);
  const hasRings = Array.isArray(siblingOf) && siblingOf.every((ring) => Array.isArray(fieldsOf(ring)['entries']));
  return typeof id === 'string' && NAMINGS.some((one) => one === naming) && typeof isAdvanced === 'boolean' && hasRings;
}

function isService(value: unknown): value is Service {
  const { selector, ports } = fieldsOf(value);
  const hasPorts = Array.isArray(ports) && ports.every((one) => typeof fieldsOf(one)['port'] === 'number');
  return hasAddresses(value) && hasPorts && Object.keys(fieldsOf(selector)).length > 0;
}

function isPod(value: unknown): value is Pod {
  const { uid, namespace, name, addresses, containers, labels } = (value ?? {}) as Partial<Pod>;
  const hasNames = [uid, namespace, name].every((text) => typeof text === 'string');
  return hasNames && Array.isArray(addresses) && Array.isArray(containers) && typeof labels === 'object';
}

function isSlice(value: unknown): value is EndpointSlice {
  const { service, pods } = (value ?? {}) as Partial<EndpointSlice>;
  return typeof service === 'string' && Array.isArray(pods) && pods.every(hasAddresses);
}

function hasAddresses(value: unknown): value is PodAddresses {
  const { namespace, name, addresses } = fieldsOf(value);
  return Array.isArray(addresses) && [namespace, name, ...addresses].every((text) => typeof text === 'string');
}

/** Reads GossipRings from the API server. modes/leader interprets their spec and status. */
import { createHash } from 'node:crypto';
import type { KubernetesApi } from './api.ts';
import { fieldsOf, textOf } from './fields.ts';
import { createNamespacedWatch, pathsIn } from './namespaced-watch.ts';
import { type Collection, listAll, type Watch, type WatchOptions } from './watch.ts';

export const RING_KIND = { apiVersion: 'ringfence.dev/v1alpha1', kind: 'GossipRing' } as const;

export interface RingObject {
  readonly uid: string;
  readonly namespace: string;
  readonly name: string;
  /** The resource version. A write that specifies it fails if the object has changed since. */
  readonly version: string;
  /** Counts the changes of `spec`. */
  readonly generation: number;
  /** The creation time, in ISO 8601. */
  readonly created: string;
  readonly spec: Readonly<Record<string, unknown>>;
  readonly status: Readonly<Record<string, unknown>>;
}

const OBJECT_NAME = /^[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/;
/**
 * The length limit for a GossipRing's name. Kubernetes allows 253 characters, but the name of an Event about the
 * GossipRing needs room for a suffix.
 */
const NAME_MAX_CHARS = 200;

/**
 * Returns the name of a ring's GossipRing. If the ring's name is a valid Kubernetes object name, it is used unchanged.
 * Otherwise it is sanitised and gets a hash suffix.
 */
export function objectNameOf(ring: string): string {
  if (ring.length <= NAME_MAX_CHARS && OBJECT_NAME.test(ring)) return ring;
  const words =
    ring
      .slice(0, 50)
      .toLowerCase()
      .match(/[a-z0-9]+/g) ?? [];
  return [...words, createHash('sha256').update(ring).digest('hex').slice(0, 16)].join('-');
}

/** Returns the API path of the GossipRings in one namespace, or in all namespaces. */
export function ringsPath(namespace?: string): string {
  const where = namespace === undefined ? '' : `/namespaces/${encodeURIComponent(namespace)}`;
  return `/apis/${RING_KIND.apiVersion}${where}/gossiprings`;
}

/** Watches the GossipRings in `namespaces`, or in the whole cluster if it is empty. */
export function createRingWatch(namespaces: readonly string[], options: WatchOptions): Watch<RingObject> {
  return createNamespacedWatch(namespaces, ringCollections, options);
}

/** Lists the objects once. Rejects with an ApiError. */
export function listRingObjects(
  api: KubernetesApi,
  namespaces: readonly string[],
  signal?: AbortSignal,
): Promise<readonly RingObject[]> {
  return listAll(api, ringCollections(namespaces), signal);
}

function ringCollections(namespaces: readonly string[]): readonly Collection<RingObject>[] {
  const paths = pathsIn(namespaces, `/apis/${RING_KIND.apiVersion}`, 'gossiprings');
  return paths.map((path) => ({ path, query: {}, read: readRingObject }));
}

export function readRingObject(object: unknown): RingObject | undefined {
  const { metadata, spec, status } = fieldsOf(object);
  const { uid, namespace, name, resourceVersion, generation, creationTimestamp } = fieldsOf(metadata);
  if (typeof uid !== 'string' || typeof namespace !== 'string' || typeof name !== 'string') return undefined;
  return {
    uid,
    namespace,
    name,
    version: textOf(resourceVersion),
    generation: Number(generation),
    created: textOf(creationTimestamp),
    spec: fieldsOf(spec),
    status: fieldsOf(status),
  };
}

/** Returns how often the ring has moved from one GossipRing to another. */
export function handoversOf({ status }: RingObject): number {
  return Number(status['handovers'] ?? 0);
}

/**
 * Sorts GossipRings with the same name so that the authoritative one comes first. The most handovers win, and the
 * oldest GossipRing wins a tie.
 *
 * It is not enough to check which GossipRing has a status. A superseded GossipRing keeps its status if writes to its
 * namespace are rejected.
 */
export function rulingFirst(a: RingObject, b: RingObject): number {
  return handoversOf(b) - handoversOf(a) || (`${a.created} ${a.namespace}` < `${b.created} ${b.namespace}` ? -1 : 1);
}

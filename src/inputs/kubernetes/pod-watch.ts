/** Lists and watches pods. */
import type { KubernetesApi, Query } from './api.ts';
import { createNamespacedWatch, type InNamespaces, pathsIn } from './namespaced-watch.ts';
import { type Pod, readKeptPod, readPod } from './pod.ts';
import { type Collection, createWatch, listAll, type Watch, type WatchOptions } from './watch.ts';

interface PodWatchOptions extends InNamespaces {
  /** Kubernetes label selectors, at least one of which must match. */
  readonly selector: readonly string[];
}

export interface PodWatch extends Omit<Watch<Pod>, 'objects'> {
  /** The current pods, as last reported by the server. */
  pods(): readonly Pod[];
}

export function createPodWatch({ selector, namespaces, ...options }: PodWatchOptions): PodWatch {
  const collectionsIn = (some: readonly string[]): readonly Collection<Pod>[] => podCollections(selector, some);
  const { objects, ...watch } = createNamespacedWatch(namespaces, collectionsIn, { ...options, mayBeLarge: true });
  return { ...watch, pods: objects };
}

/** Watches all pods of one node, whatever their Kubernetes labels. The API server has an index for this query. */
export function createNodePodWatch(node: string, options: WatchOptions): PodWatch {
  const query = { fieldSelector: `spec.nodeName=${node}` };
  const collections = podPaths([]).map((path) => ({ path, query, read: readKeptPod, mayBeLarge: true }));
  const { objects, ...watch } = createWatch(collections, options);
  return { ...watch, pods: objects };
}

/** Lists the selected pods once. Rejects with an ApiError. */
export function listPods(
  api: KubernetesApi,
  selector: readonly string[],
  namespaces: readonly string[],
  signal?: AbortSignal,
): Promise<readonly Pod[]> {
  return listAll(api, podCollections(selector, namespaces), signal);
}

/** Lists the pods whose first address is `address`, from the API server's cache. Rejects with an ApiError. */
export async function listPodsAt(
  api: KubernetesApi,
  address: string,
  namespaces: readonly string[],
): Promise<readonly Pod[]> {
  const query = { fieldSelector: `status.podIP=${address}`, resourceVersion: '0' };
  const pods = await listAll(api, podsIn(namespaces, query, readPod));
  return pods.filter(({ addresses }) => addresses.includes(address));
}

/**
 * Lists the pod with this name, if it exists. Unlike a 404 from a request for the pod itself, an empty list cannot come
 * from a misconfigured proxy. Rejects with an ApiError.
 */
export function listPodsNamed(
  api: KubernetesApi,
  namespace: string,
  name: string,
  signal: AbortSignal,
): Promise<readonly Pod[]> {
  return listAll(api, podsIn([namespace], { fieldSelector: `metadata.name=${name}` }, readKeptPod), signal);
}

/** Lists all running pods for which `fits` returns true. Rejects with an ApiError. */
export function searchPods(
  api: KubernetesApi,
  fits: (pod: Pod) => boolean,
  namespaces: readonly string[],
  signal?: AbortSignal,
): Promise<readonly Pod[]> {
  const query = { fieldSelector: 'status.phase=Running' };
  const read = (object: unknown) => [readPod(object)].find((pod) => pod !== undefined && fits(pod));
  return listAll(api, podsIn(namespaces, query, read), signal);
}

export function podsIn<T>(namespaces: readonly string[], query: Query, read: Collection<T>['read']): Collection<T>[] {
  return podPaths(namespaces).map((path) => ({ path, query, read }));
}

export function podPaths(namespaces: readonly string[]): readonly string[] {
  return pathsIn(namespaces, '/api/v1', 'pods');
}

/**
 * Returns one collection for each selector and namespace. Label selectors cannot be combined with "or", and RBAC may
 * grant access only to the listed namespaces.
 */
function podCollections(selector: readonly string[], namespaces: readonly string[]): readonly Collection<Pod>[] {
  return [...new Set(selector)].flatMap((labelSelector) => podsIn(namespaces, { labelSelector }, readKeptPod));
}

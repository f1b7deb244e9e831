/** Watches the Kubernetes namespaces. Their labels and annotations configure the gateway and the webhook. */
import type { KubernetesApi } from './api.ts';
import { fieldsOf, textsOf } from './fields.ts';
import { type MeshSettings, readMeshSettings } from './mesh.ts';
import { createNamespacedWatch, type InNamespaces } from './namespaced-watch.ts';
import { readAnnotations } from './pod.ts';
import { type Collection, listAll, type Watch } from './watch.ts';

export interface Namespace {
  readonly uid: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Only the annotations that begin with ANNOTATION_PREFIX, without the prefix. */
  readonly annotations: Readonly<Record<string, string>>;
  readonly mesh?: MeshSettings;
}

export interface NamespaceWatch extends Omit<Watch<Namespace>, 'objects'> {
  /** The current namespaces, as last reported by the server. */
  namespaces(): readonly Namespace[];
}

export function createNamespaceWatch({ namespaces, ...options }: InNamespaces): NamespaceWatch {
  const { objects, ...watch } = createNamespacedWatch(namespaces, namespaceCollections, options);
  return { ...watch, namespaces: objects };
}

/** Lists the namespaces once. Rejects with an ApiError. */
export function listNamespaces(
  api: KubernetesApi,
  namespaces: readonly string[],
  signal?: AbortSignal,
): Promise<readonly Namespace[]> {
  return listAll(api, namespaceCollections(namespaces), signal);
}

function namespaceCollections(namespaces: readonly string[]): readonly Collection<Namespace>[] {
  const names = [...new Set(namespaces)];
  const queries = names.length === 0 ? [{}] : names.map((name) => ({ fieldSelector: `metadata.name=${name}` }));
  return queries.map((query) => ({ path: '/api/v1/namespaces', query, read: readNamespace }));
}

function readNamespace(object: unknown): Namespace | undefined {
  const { uid, name, labels, annotations } = fieldsOf(fieldsOf(object)['metadata']);
  if (typeof uid !== 'string' || typeof name !== 'string') return undefined;
  const mesh = readMeshSettings(textsOf(labels), textsOf(annotations));
  return { uid, name, labels: textsOf(labels), annotations: readAnnotations(annotations), ...(mesh && { mesh }) };
}

/** Finds the Kubernetes objects in parsed documents, and the pods that they describe. */
import { valueAt } from '../../../inputs/config/file/fields.ts';
import type { Path } from '../../../inputs/config/problem.ts';
import { fieldsOf, listOf, textOf } from '../../../inputs/kubernetes/fields.ts';
import type { ManifestFields } from '../changes.ts';

export interface KubernetesObject {
  /** The index of the object's document. `path` is its position within that document. */
  readonly document: number;
  readonly path: Path;
  readonly value: unknown;
  readonly kind: string;
  /** The kind, prefixed with its API group if it has one: `apps/Deployment`, `Pod`. */
  readonly type: string;
  readonly name: string;
  readonly namespace: string | undefined;
  readonly metadata: ManifestFields;
}

const TEMPLATE = ['spec', 'template'];

export const POD_PATHS: ReadonlyMap<string, Path> = new Map([
  ['Pod', []],
  ['ReplicationController', TEMPLATE],
  ['apps/Deployment', TEMPLATE],
  ['apps/StatefulSet', TEMPLATE],
  ['apps/DaemonSet', TEMPLATE],
  ['apps/ReplicaSet', TEMPLATE],
  ['batch/Job', TEMPLATE],
  ['batch/CronJob', ['spec', 'jobTemplate', ...TEMPLATE]],
]);

/**
 * Returns the Kubernetes objects in a value. For a List, these are the List itself and then its items. The items of a
 * typed list such as PodList may omit `apiVersion` and `kind`, so `implied` passes those down from the list.
 */
export function objectsIn(
  value: unknown,
  document: number,
  path: Path = [],
  implied: ManifestFields = {},
): KubernetesObject[] {
  const { apiVersion, kind, metadata, items } = { ...implied, ...fieldsOf(value) };
  if (typeof kind !== 'string') return [];
  const { name, generateName, namespace } = fieldsOf(metadata);
  const group = textOf(apiVersion).slice(0, textOf(apiVersion).indexOf('/') + 1);
  const names = {
    kind,
    type: group + kind,
    name: textOf(name ?? generateName),
    namespace: textOf(namespace) || undefined,
  };
  const inner = (kind.endsWith('List') ? listOf(items) : []).flatMap((item, i) =>
    objectsIn(item, document, [...path, 'items', i], { apiVersion, kind: kind.replace(/List$/, '') }),
  );
  return [{ document, path, value, ...names, metadata: fieldsOf(metadata) }, ...inner];
}

/** Returns a title such as `StatefulSet traces/tempo-ingester`. */
export function titleOf({ kind, namespace, name }: Pick<KubernetesObject, 'kind' | 'namespace' | 'name'>): string {
  return `${kind} ${namespace === undefined ? '' : `${namespace}/`}${name}`;
}

/** Returns the kind and name of the controller, which would revert any change to the object. */
export function controllerOf({ metadata }: KubernetesObject): string | undefined {
  const owner = listOf(metadata['ownerReferences']).find((one) => valueAt(one, ['controller']) === true);
  const { kind, name } = fieldsOf(owner);
  return owner === undefined ? undefined : `${textOf(kind)} ${textOf(name)}`;
}

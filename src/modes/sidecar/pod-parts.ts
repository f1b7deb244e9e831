/** Adds a sidecar's containers, volumes and annotations to a pod, and removes them again. */

import * as z from 'zod';
import { parseJson } from '../../base/process/json.ts';
import { valueAt } from '../../inputs/config/file/fields.ts';
import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';
import { FENCE_CONTAINER } from '../gateway/plan.ts';
import { isEmpty, type ManifestFields, withValue } from './changes.ts';
import { CONFIG_ANNOTATION, CONTAINER_NAMES, type SidecarParts, VOLUME_NAMES } from './containers.ts';
import type { InjectionTarget, SidecarOptions } from './target.ts';

export const RECORD_ANNOTATION = `${ANNOTATION_PREFIX}injected`;
/**
 * Names the container that `kubectl logs` and `kubectl exec` use, which is otherwise the first one. A fence that runs
 * as a plain container is inserted first, so the injector points this annotation at the app.
 */
const DEFAULT_CONTAINER = 'kubectl.kubernetes.io/default-container';

/**
 * The pod fields that injection modifies. A field is listed before its parent, so that removing the sidecar can delete
 * an emptied `annotations` first, and then an emptied `metadata`.
 */
const FIELDS = {
  annotations: ['metadata', 'annotations'],
  metadata: ['metadata'],
  initContainers: ['spec', 'initContainers'],
  containers: ['spec', 'containers'],
  volumes: ['spec', 'volumes'],
} as const;

const recordSchema = z.object({
  /**
   * The entries of FIELDS that were present but empty before injection. Removing the sidecar restores these, and
   * deletes any other field that becomes empty.
   */
  empty: z.record(z.string(), z.unknown().refine(isEmpty)).optional(),
  /** Whether the injection added the DEFAULT_CONTAINER annotation. */
  defaultContainer: z.boolean().optional(),
  /** The annotations that were passed on the command line (`InjectionContext.settings`). */
  settings: z.record(z.string(), z.string()).optional(),
  defaultStage: z.literal('auto').optional(),
});
type InjectionRecord = z.output<typeof recordSchema>;

export function annotationOf(pod: unknown, key: string): unknown {
  return valueAt(pod, [...FIELDS.annotations, key]);
}

/** A corrupt record of an earlier injection is ignored, because the sidecar's parts can still be found by name. */
export function recordOf(pod: unknown): InjectionRecord {
  return recordSchema.safeParse(parseJson(textOf(annotationOf(pod, RECORD_ANNOTATION)))).data ?? {};
}

export function isInjected(pod: unknown): boolean {
  return injectedWith(pod) !== undefined;
}

/**
 * Returns the options with which the pod's sidecar was injected, as far as the pod shows them. Returns undefined if the
 * pod has no injected sidecar.
 */
export function injectedWith(pod: unknown): SidecarOptions | undefined {
  const [native, plain] = [FIELDS.initContainers, FIELDS.containers].map((path) =>
    listOf(valueAt(pod, path)).find((one) => nameOf(one) === FENCE_CONTAINER),
  );
  const fence = native ?? plain;
  if (fence === undefined || annotationOf(pod, RECORD_ANNOTATION) === undefined) return undefined;
  return {
    image: textOf(valueAt(fence, ['image'])),
    plainContainer: native === undefined,
    netAdmin: listOf(valueAt(fence, ['securityContext', 'capabilities', 'add'])).includes('NET_ADMIN'),
  };
}

export function withSidecar(
  target: InjectionTarget,
  { rules, fence, volumes }: SidecarParts,
  config: string | undefined,
): unknown {
  const isNative = isNativeSidecar(fence);
  let pod = withValue(target.object, FIELDS.annotations, annotationsWith(target, config, isNative));
  const insert = (path: readonly string[], at: number, items: readonly ManifestFields[]) => {
    if (items.length > 0) pod = withValue(pod, path, listOf(valueAt(pod, path)).toSpliced(at, 0, ...items));
  };
  // The fence goes after the ordinary init containers, so that they run as they did before injection. But the pod may
  // already have a native sidecar, and that container may be the member. If the fence is a native sidecar too, it goes
  // before that container, so that the fence starts earlier and stops later.
  const firstSidecar = listOf(valueAt(pod, FIELDS.initContainers)).findIndex(isNativeSidecar);
  const start = isNative && firstSidecar >= 0 ? firstSidecar : Infinity;
  insert(FIELDS.initContainers, start, [...(rules ? [rules] : []), ...(isNative ? [fence] : [])]);
  insert(FIELDS.containers, 0, isNative ? [] : [fence]);
  insert(FIELDS.volumes, Infinity, volumes);
  return pod;
}

function annotationsWith(
  { object, context: { settings = {}, defaultStage } }: InjectionTarget,
  config: string | undefined,
  isNative: boolean,
): ManifestFields {
  const empty = Object.entries(FIELDS)
    .map(([name, path]) => [name, valueAt(object, path)] as const)
    .filter(([, value]) => isEmpty(value));
  const defaultContainer = !isNative && annotationOf(object, DEFAULT_CONTAINER) === undefined;
  const record: InjectionRecord = {
    ...(empty.length > 0 && { empty: Object.fromEntries(empty) }),
    ...(defaultContainer && { defaultContainer }),
    ...(!isEmpty(settings) && { settings }),
    ...(defaultStage && { defaultStage }),
  };
  return {
    ...fieldsOf(valueAt(object, FIELDS.annotations)),
    ...(defaultContainer && { [DEFAULT_CONTAINER]: nameOf(valueAt(object, [...FIELDS.containers, 0])) }),
    ...(config !== undefined && { [CONFIG_ANNOTATION]: config }),
    [RECORD_ANNOTATION]: JSON.stringify(record),
  };
}

/** Returns the pod as it was before injection. A manually added sidecar is kept. */
export function withoutSidecar(injected: unknown): unknown {
  if (annotationOf(injected, RECORD_ANNOTATION) === undefined) return injected;
  const { empty, defaultContainer } = recordOf(injected);
  const injectedKeys = [RECORD_ANNOTATION, CONFIG_ANNOTATION, ...(defaultContainer ? [DEFAULT_CONTAINER] : [])];
  let pod = injectedKeys.reduce((rest, key) => withValue(rest, [...FIELDS.annotations, key], undefined), injected);
  for (const [name, path] of Object.entries(FIELDS)) {
    const names = name === 'volumes' ? VOLUME_NAMES : CONTAINER_NAMES;
    const value = valueAt(pod, path);
    if (value === undefined || isEmpty(valueAt(injected, path))) continue;
    const rest = Array.isArray(value) ? value.filter((one) => !names.includes(nameOf(one))) : value;
    pod = withValue(pod, path, isEmpty(rest) ? empty?.[name] : rest);
  }
  return pod;
}

function nameOf(item: unknown): string {
  return textOf(valueAt(item, ['name']));
}

function isNativeSidecar(container: unknown): boolean {
  return valueAt(container, ['restartPolicy']) === 'Always';
}

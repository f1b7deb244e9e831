/**
 * Finds the workloads among the Kubernetes objects. Adds to each workload what the other objects reveal about its
 * namespace and its Helm release.
 */

import { valueAt } from '../../../inputs/config/file/fields.ts';
import type { Path } from '../../../inputs/config/problem.ts';
import { textsOf } from '../../../inputs/kubernetes/fields.ts';
import { readMeshSettings } from '../../../inputs/kubernetes/mesh.ts';
import { readAnnotations } from '../../../inputs/kubernetes/pod.ts';
import { hasMemberLabel, RELEASE_LABEL } from '../../gateway/members/known-apps.ts';
import { POD_SECURITY_LABEL } from '../obstacles.ts';
import { isInjected, recordOf, withoutSidecar } from '../pod-parts.ts';
import { type InjectionContext, type InjectionTarget, readTarget, type StringMap } from '../target.ts';
import { ManifestError } from './documents.ts';
import { type KubernetesObject, POD_PATHS } from './objects.ts';

/** The number of workloads is limited, because each is compared with every Service in its namespace. */
export const WORKLOADS_MAX = 2_000;

export interface WorkloadOptions {
  /**
   * Annotations from the command line, without their prefix. An empty value removes a setting that an earlier run of
   * `ringfence inject` stored in the pod.
   */
  readonly settings?: StringMap;
  readonly all?: boolean;
  readonly podSecurity?: string;
}

export interface Workload {
  readonly object: KubernetesObject;
  /** The path of the pod or pod template in the workload's document. */
  readonly path: Path;
  /** The pod or pod template as it was in the input. */
  readonly original: unknown;
  /** The pod or pod template with any injected sidecar removed. */
  readonly target: InjectionTarget;
}

export function findWorkloads(objects: readonly KubernetesObject[], options: WorkloadOptions): Workload[] {
  const found = objects.filter(({ type }) => POD_PATHS.has(type));
  if (found.length > WORKLOADS_MAX)
    throw new ManifestError(
      `the input has more than ${WORKLOADS_MAX} workloads: split the input, and run inject on each part`,
    );
  const namespaces = new Map(objects.filter(({ type }) => type === 'Namespace').map((one) => [one.name, one]));
  const workloads = found.map((object): Workload => {
    const inner = POD_PATHS.get(object.type) ?? [];
    const original = valueAt(object.value, inner);
    const settings = Object.entries({ ...recordOf(original).settings, ...options.settings }).filter(
      ([, text]) => text !== '',
    );
    const context = {
      namespace: object.namespace,
      ...namespaceFacts(namespaces.get(object.namespace ?? ''), options),
      settings: Object.fromEntries(settings),
      defaultStage: defaultStageOf(original, options),
    };
    return {
      object,
      path: [...object.path, ...inner],
      original,
      target: readTarget(withoutSidecar(original), context),
    };
  });
  // If a Helm release puts MEMBER_LABEL on some of its pods, only those pods are members.
  const labelled = new Set(workloads.filter(({ target }) => hasMemberLabel(target.pod)).map(releaseOf));
  return workloads.map((workload) => {
    const { target, original } = workload;
    const isChosen = options.all || target.object !== original;
    const members = isChosen ? 'all' : labelled.has(releaseOf(workload)) ? 'labelled' : 'listing';
    return { ...workload, target: readTarget(target.object, { ...target.context, members }) };
  });
}

/** A first injection uses `auto`, and later ones keep what they find. `--set stage=` leaves the stage to commands. */
function defaultStageOf(original: unknown, { settings }: WorkloadOptions): InjectionContext['defaultStage'] {
  if (settings?.['stage'] === '') return undefined;
  return isInjected(original) ? recordOf(original).defaultStage : 'auto';
}

function releaseOf({ target: { pod } }: Workload): string | undefined {
  return pod.labels[RELEASE_LABEL];
}

function namespaceFacts(namespace: KubernetesObject | undefined, { podSecurity }: WorkloadOptions): InjectionContext {
  const { labels, annotations } = namespace?.metadata ?? {};
  return {
    namespaceLabels: { ...textsOf(labels), ...(podSecurity && { [POD_SECURITY_LABEL]: podSecurity }) },
    namespaceAnnotations: readAnnotations(annotations),
    namespaceMesh: readMeshSettings(textsOf(labels), textsOf(annotations)),
  };
}

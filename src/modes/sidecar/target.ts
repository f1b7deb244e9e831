/** Reads a pod or pod template for the injector, and decides whether it is a member of a ring. */

import { fenceSchema } from '../../inputs/config/fence-schema.ts';
import { valueAt } from '../../inputs/config/file/fields.ts';
import { gatewaySchema } from '../../inputs/config/gateway-schema.ts';
import { originalLabels } from '../../inputs/kubernetes/copies.ts';
import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import type { MeshSettings } from '../../inputs/kubernetes/mesh.ts';
import { ANNOTATION_PREFIX, type Pod, readPod } from '../../inputs/kubernetes/pod.ts';
import { readPortFlag } from '../../inputs/kubernetes/port-flags.ts';
import { type AnnotationValues, type PodAnnotations, parseAnnotations } from '../gateway/members/annotations.ts';
import {
  APP_NAME_LABEL,
  COMPONENT_LABEL,
  hasMemberLabel,
  type KnownApp,
  knownAppOf,
  MEMBER_LABEL,
  RELEASE_LABEL,
} from '../gateway/members/known-apps.ts';
import { type Failure, findMemberships, listedPorts, type Membership } from '../gateway/members/membership.ts';
import { extraRings } from '../gateway/ports/extra-ports.ts';
import type { ManifestFields } from './changes.ts';

export type StringMap = Readonly<Record<string, string>>;

/** The options that apply to all pods. They come from the flags of `ringfence inject` and `ringfence webhook`. */
export interface SidecarOptions {
  readonly image: string;
  /** Use an ordinary container instead of a native sidecar. */
  readonly plainContainer?: boolean;
  /**
   * Also give NET_ADMIN to a fence in transparent mode. On Linux before 5.17, the fence needs that capability to mark
   * its sockets.
   */
  readonly netAdmin?: boolean;
  /** If a pod configures no allowlist, allow the pods of its ring. This requires a Role. */
  readonly admitPods?: boolean;
}

/**
 * What the injector knows besides the pod itself: facts about its namespace, the command line's settings, and how to
 * identify its ring.
 */
export interface InjectionContext {
  /** Undefined if the manifest specifies no namespace. */
  readonly namespace?: string | undefined;
  /** The namespace's Kubernetes labels, which show its Pod Security level and its service mesh. */
  readonly namespaceLabels?: StringMap;
  /** The namespace's Ringfence annotations, without their prefix. */
  readonly namespaceAnnotations?: StringMap;
  readonly namespaceMesh?: MeshSettings | undefined;
  /**
   * Annotations from the command line, without their prefix. They override the namespace's annotations. The injector
   * stores them in the pod for later runs of `ringfence inject`.
   */
  readonly settings?: StringMap;
  /** The stage of a pod for which none is configured. The injector stores it in the pod too. */
  readonly defaultStage?: 'auto' | undefined;
  /**
   * Which pods are members without an annotation:
   * - `labelled` (the default): pods with MEMBER_LABEL.
   * - `listing`: also pods that list a gossip port or belong to a known app.
   * - `all`: every pod.
   */
  readonly members?: 'labelled' | 'listing' | 'all';
  /** Returns how to identify the members of the ring with this name. */
  readonly identify?: (cluster: string) => RingIdentity;
}

export interface RingIdentity {
  /** The name of a headless Service that lists every member. */
  readonly service?: string | undefined;
  /** Label selectors that together match every member. */
  readonly selectors?: readonly string[] | undefined;
}

export interface InjectionTarget extends PodAnnotations {
  /** The pod or template as it was given. */
  readonly object: unknown;
  readonly spec: ManifestFields;
  /** All containers, including init containers. */
  readonly containers: readonly ManifestFields[];
  readonly pod: Pod;
  readonly context: InjectionContext;
  /**
   * The pod's entry in the table of known apps. Set only if the injector needs that entry to recognise the pod as a
   * member, or to name the pod's ring.
   */
  readonly app?: KnownApp | undefined;
}

/**
 * A gateway's default settings. Sidecars find ports and name rings in the same way, so that one ring can have both
 * sidecars and gateways.
 */
const GATEWAY_DEFAULTS = gatewaySchema(fenceSchema.shape).parse({});

/** The placeholder for an unknown namespace. It cannot collide with a real one, because those are lower case. */
export const UNKNOWN_NAMESPACE = 'NAMESPACE';

export function readTarget(object: unknown, context: InjectionContext): InjectionTarget {
  const { metadata, spec } = fieldsOf(object);
  const identity = { uid: '', name: '', namespace: context.namespace ?? UNKNOWN_NAMESPACE };
  const pod = readPod({ metadata: { ...fieldsOf(metadata), ...identity }, spec }) as Pod;
  const containers = ['initContainers', 'containers'].flatMap((key) => listOf(valueAt(spec, [key]))).map(fieldsOf);
  const read = (namespaceAnnotations: StringMap = {}) =>
    parseAnnotations(pod.annotations, { ...namespaceAnnotations, ...context.settings });
  const configured = read(context.namespaceAnnotations);
  const app = knownAppFor(pod, configured.values);
  const general = Object.entries(context.namespaceAnnotations ?? {}).filter(
    ([name]) => !RING_SPECIFIC_ANNOTATIONS.includes(name),
  );
  const { values, errors } =
    app === undefined || context.members === 'all' ? configured : read(Object.fromEntries(general));
  const allErrors = new Map([...errors, ...unquotedAnnotations(metadata)]);
  const hasStage = values.stage !== undefined || values['config-map'] !== undefined;
  const staged = hasStage || context.defaultStage === undefined ? values : { ...values, stage: context.defaultStage };
  const safe = app === undefined ? staged : withoutFixedStage(staged);
  return { object, spec: fieldsOf(spec), containers, pod, context, app, values: safe, errors: allErrors };
}

/**
 * For the pods of a known app, the injector ignores these annotations if they are set on the namespace. They may be
 * intended for another ring in that namespace.
 */
const RING_SPECIFIC_ANNOTATIONS = ['cluster', 'port', 'app-port', 'config-map', 'sends', 'takes', 'wire'];

/**
 * Returns the pod's entry in the table of known apps. The entry supplies default gossip ports and a default ring name.
 * Returns undefined for a pod that would get a sidecar even without the table, because the entry must not change that
 * pod's ports or cluster label.
 */
function knownAppFor(pod: Pod, values: AnnotationValues): KnownApp | undefined {
  const isMember =
    'inject' in pod.annotations ||
    hasMemberLabel(pod) ||
    listedPorts(pod, values.port ?? GATEWAY_DEFAULTS.ports).length > 0;
  const hasName = values.cluster !== undefined || RELEASE_LABEL in pod.labels;
  if (isMember && hasName) return undefined;
  const app = knownAppOf(pod);
  // `since` is set if a later Ringfence release added the app to the table of known apps. If a user configured that
  // app's ring explicitly, its pods may have had sidecars before that release. Ignore the app's entry for those pods,
  // so that an upgrade does not change their settings.
  return app?.since !== undefined && !hasDefaultName({ values }) ? undefined : app;
}

/**
 * Ensures that the pods of known apps start at `observe`, whichever stage is configured. This matters because an
 * upgrade of the injector may give such an app its first fences. A configured `enforce` becomes `auto`, which advances
 * from `observe` to `enforce`. A configured `accept` or `label` is removed instead, because `auto` would advance past
 * that stage.
 */
export function withoutFixedStage({ stage, ...values }: AnnotationValues): AnnotationValues {
  if (stage === undefined || stage === 'accept' || stage === 'label') return values;
  return { ...values, stage: stage === 'enforce' ? 'auto' : stage };
}

/**
 * Returns the default gossip ports, and the default template for the ring's name. The defaults apply if no annotation
 * sets these values.
 */
function defaultsOf({ app, pod }: InjectionTarget): Pick<KnownApp, 'ports' | 'cluster'> {
  if (app === undefined) return GATEWAY_DEFAULTS;
  return { ports: app.ports, cluster: RELEASE_LABEL in pod.labels ? GATEWAY_DEFAULTS.cluster : app.cluster };
}

function unquotedAnnotations(metadata: unknown): [name: string, fault: string][] {
  return Object.entries(fieldsOf(valueAt(metadata, ['annotations'])))
    .filter(([key, value]) => key.startsWith(ANNOTATION_PREFIX) && typeof value !== 'string')
    .map(([key]) => [
      key.slice(ANNOTATION_PREFIX.length),
      `has an invalid annotation: ${key} must be a string, so put its value in quotes`,
    ]);
}

/** Returns the annotation with which the pod opts out, if it has one. */
export function optOutAnnotation({ values }: InjectionTarget): string | undefined {
  if (values.inject === false) return `${ANNOTATION_PREFIX}inject: disabled`;
  return values.fence === false && values.inject === undefined ? `${ANNOTATION_PREFIX}fence: off` : undefined;
}

/**
 * Returns why the pod is not a member, or undefined if it is one. A listed port alone is weak evidence, because charts
 * also list it on pods that never gossip.
 */
export function whyNotMember({ object, pod, containers, values, context, app }: InjectionTarget): string | undefined {
  // Of Ringfence's annotations, only `inject` marks a pod as a member. Helm charts put the other annotations on all
  // their pods, including pods that do not gossip.
  const isAnnotated = valueAt(object, ['metadata', 'annotations', `${ANNOTATION_PREFIX}inject`]) !== undefined;
  if (isAnnotated || hasMemberLabel(pod) || context.members === 'all') return undefined;
  const isPortGuessed = app !== undefined && listedPorts(pod, app.ports).length === 0;
  if (isPortGuessed && containers.some((one) => readPortFlag(one) === 'off'))
    return 'turns gossip off in its arguments';
  if (app !== undefined && (context.members === 'listing' || values.inject === true)) return undefined;
  const [port] = listedPorts(pod, values.port ?? GATEWAY_DEFAULTS.ports);
  if (port === undefined) return 'declares no gossip port';
  if (context.members === 'listing' || values.inject === true) return undefined;
  const label = `${MEMBER_LABEL.key}=${MEMBER_LABEL.value}`;
  return `declares port ${port} but lacks the label ${label}: if it gossips, annotate it with ${ANNOTATION_PREFIX}inject: enabled`;
}

export function membershipsOf(target: InjectionTarget): readonly Membership[] | Failure {
  const pod = withoutAppPorts(target);
  const settings = { cluster: `${ANNOTATION_PREFIX}cluster`, ports: `${ANNOTATION_PREFIX}port` };
  const own = findMemberships(pod, target, { ...defaultsOf(target), rings: [] }, settings);
  return 'why' in own ? own : [...own, ...extraRings(pod, target.values, own, [])];
}

/**
 * Returns the pod without the ports that the `app-port` annotation lists. In listen mode, the fence listens on the
 * gossip port and forwards to the app on such a port. That port must not be detected as a second ring, even if it is
 * named like a gossip port.
 */
export function withoutAppPorts({ pod, values }: InjectionTarget): Pod {
  const containers = pod.containers.map(({ name, ports }) => ({
    name,
    ports: ports.filter(({ port }) => !values['app-port']?.includes(port)),
  }));
  return { ...pod, containers };
}

/**
 * Returns the Kubernetes labels that all members of the pod's ring share. Undefined if the ring's name is not derived
 * from Kubernetes labels. A ring from the `extra-ports` annotation (`isExtra`) contains only the pods of one component,
 * so its labels also include COMPONENT_LABEL. A copy gets the labels of its original, which select both (copies.ts).
 */
export function ringSelectorLabels(
  target: InjectionTarget,
  { isExtra }: Pick<Membership, 'isExtra'>,
): StringMap | undefined {
  const { pod, values, app } = target;
  const template = values.cluster ?? defaultsOf(target).cluster;
  const isOfApp = (key: string, value: string) =>
    app !== undefined && (key === APP_NAME_LABEL || app.selector.split(',').includes(`${key}=${value}`));
  // A configured template gives a copy a ring of its own.
  const labels = values.cluster === undefined ? originalLabels(pod.labels) : pod.labels;
  const used = Object.entries(labels).filter(
    ([key, value]) => (key !== 'namespace' && key !== 'port' && template.includes(`{${key}}`)) || isOfApp(key, value),
  );
  if (used.length === 0) return undefined;
  const member = hasMemberLabel(pod) ? { [MEMBER_LABEL.key]: MEMBER_LABEL.value } : {};
  const component = isExtra && pod.labels[COMPONENT_LABEL];
  return { ...Object.fromEntries(used), ...member, ...(component && { [COMPONENT_LABEL]: component }) };
}

export function selectorOf(labels: StringMap): string {
  return Object.entries(labels)
    .map(([key, value]) => `${key}=${value}`)
    .sort()
    .join(',');
}

/** The images of the pod's containers, without registry, path and version. */
export function imageNames({ spec }: InjectionTarget): readonly string[] {
  return listOf(spec['containers']).map(
    (one) => /([^/:@]*)(:[^/@]*)?(@.*)?$/.exec(textOf(valueAt(one, ['image'])))?.[1] ?? '',
  );
}

/**
 * Whether the pod's ring has no explicit name. The fences of such a ring may adopt the cluster label that their apps
 * use.
 */
export function hasDefaultName({ values }: Pick<InjectionTarget, 'values'>): boolean {
  return values.cluster === undefined && values['config-map'] === undefined;
}

export function isListenMode({ values }: InjectionTarget): boolean {
  return values['app-port'] !== undefined;
}

/** Returns why the member cannot gossip without a fence, if its annotations show that. */
export function whyFenceIsNeeded(target: InjectionTarget): string | undefined {
  const { stage, wire, sends } = target.values;
  if (isListenMode(target)) return 'its app advertises a port that only the fence listens on';
  if (sends === 'own') return undefined;
  if (wire === 'own') return 'its ring uses a cluster label, but its app does not send the label';
  if (stage === 'auto')
    return 'its app sends no cluster label, which the ring will require once it advances to the label stage';
  return stage === 'label' || stage === 'enforce'
    ? `its ring is at ${stage}, and its app sends no cluster label`
    : undefined;
}

export function adminPortOf({ values }: InjectionTarget): number {
  return values['admin-port'] ?? 9746;
}

/** Returns the user IDs in the pod's spec. A user ID that is set in a container image is not visible here. */
export function appUids({ spec, containers }: InjectionTarget): readonly unknown[] {
  return [spec, ...containers].map((one) => valueAt(one, ['securityContext', 'runAsUser']));
}

/** The nftables rules do not redirect traffic from the fence's user, so the app must run as a different user. */
export function uidOf(target: InjectionTarget): number {
  let uid = target.values.uid ?? 7946;
  if (target.values.uid !== undefined || target.values['config-map'] !== undefined) return uid;
  const taken = new Set(appUids(target));
  while (taken.has(uid)) uid++;
  return uid;
}

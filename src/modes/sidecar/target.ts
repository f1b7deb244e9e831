/** A pod or pod template as the injector sees it, and whether it is a member of a ring. */

import { fenceSchema } from '../../inputs/config/fence-schema.ts';
import { valueAt } from '../../inputs/config/file/fields.ts';
import { gatewaySchema } from '../../inputs/config/gateway-schema.ts';
import type { MeshSettings } from '../../inputs/kubernetes/mesh.ts';
import { ANNOTATION_PREFIX, fieldsOf, listOf, type Pod, readPod, textOf } from '../../inputs/kubernetes/pod.ts';
import { type AnnotationValues, type PodAnnotations, readAnnotated } from '../gateway/annotations.ts';
import { extraRings } from '../gateway/extra-ports.ts';
import {
  APP_LABEL,
  COMPONENT_LABEL,
  hasMemberLabel,
  type KnownApp,
  knownAppOf,
  MEMBER_LABEL,
  RELEASE_LABEL,
} from '../gateway/known-apps.ts';
import { findMemberships, listedPorts, type Membership, type Unknown } from '../gateway/membership.ts';
import type { Fields } from './changes.ts';

export type Texts = Readonly<Record<string, string>>;

/** What holds for all pods: the flags of `ringfence inject` and `ringfence webhook`. */
export interface SidecarOptions {
  readonly image: string;
  /** An ordinary container in place of a native sidecar. */
  readonly plainContainer?: boolean;
  /** A transparent fence also gets NET_ADMIN, which it needs to mark its sockets before Linux 5.17. */
  readonly netAdmin?: boolean;
  /** A pod without an admission rule admits the pods of its ring, which needs a Role. */
  readonly admitPods?: boolean;
}

/** What the caller knows beyond the pod. */
export interface Surroundings {
  /** Undefined where a manifest does not say. */
  readonly namespace?: string | undefined;
  /** The namespace's labels show its Pod Security level and its mesh. */
  readonly namespaceLabels?: Texts;
  /** The namespace's Ringfence annotations, without their prefix. */
  readonly namespaceAnnotations?: Texts;
  readonly namespaceMesh?: MeshSettings | undefined;
  /** Annotations from the command line, without their prefix. They win over the namespace's, and the pod remembers them. */
  readonly settings?: Texts;
  /** Which pods are members without an annotation: those with MEMBER_LABEL (the default), also those that list a gossip port or are of a known app, or all. */
  readonly members?: 'labelled' | 'listing' | 'all';
  /** How to identify the members of the ring with this cluster label. */
  readonly identify?: (cluster: string) => RingIdentity;
}

export interface RingIdentity {
  /** The name of a headless Service that lists every member. */
  readonly service?: string | undefined;
  /** Label selectors that together fit every member. */
  readonly selectors?: readonly string[] | undefined;
}

export interface Target extends PodAnnotations {
  /** The pod or template as it was given. */
  readonly object: unknown;
  readonly spec: Fields;
  /** Init containers too. */
  readonly containers: readonly Fields[];
  readonly pod: Pod;
  readonly around: Surroundings;
  /** Set where only the table of known apps makes the pod a member, or gives its ring a name. */
  readonly app?: KnownApp | undefined;
}

/** A sidecar finds ports and names rings as a gateway does by default, so that both can serve one ring. */
const GATEWAY = gatewaySchema(fenceSchema.shape).parse({});

/** Stands for a namespace that is not known; real ones are in lower case. */
export const SOME_NAMESPACE = 'NAMESPACE';

export function readTarget(object: unknown, around: Surroundings): Target {
  const { metadata, spec } = fieldsOf(object);
  const identity = { uid: '', name: '', namespace: around.namespace ?? SOME_NAMESPACE };
  const pod = readPod({ metadata: { ...fieldsOf(metadata), ...identity }, spec }) as Pod;
  const containers = ['initContainers', 'containers'].flatMap((key) => listOf(valueAt(spec, [key]))).map(fieldsOf);
  const read = (ofNamespace: Texts = {}) => readAnnotated(pod.annotations, { ...ofNamespace, ...around.settings });
  const written = read(around.namespaceAnnotations);
  const app = appOf(pod, written.values);
  const general = Object.entries(around.namespaceAnnotations ?? {}).filter(([name]) => !OF_ONE_RING.includes(name));
  const { values, faults } =
    app === undefined || around.members === 'all' ? written : read(Object.fromEntries(general));
  const allFaults = new Map([...faults, ...unquotedAnnotations(metadata)]);
  const safe = app === undefined ? values : withoutFixedStage(values);
  return { object, spec: fieldsOf(spec), containers, pod, around, app, values: safe, faults: allFaults };
}

/** Annotations of a namespace that may have been written for another ring than that of a known app. */
const OF_ONE_RING = ['cluster', 'port', 'app-port', 'config-map', 'sends', 'takes', 'wire'];

/** A pod that could have a sidecar without the table keeps the ports and the label that it had then. */
function appOf(pod: Pod, values: AnnotationValues): KnownApp | undefined {
  const isMember =
    'inject' in pod.annotations || hasMemberLabel(pod) || listedPorts(pod, values.port ?? GATEWAY.ports).length > 0;
  const hasName = values.cluster !== undefined || RELEASE_LABEL in pod.labels;
  if (isMember && hasName) return undefined;
  const app = knownAppOf(pod);
  // Before its row was added, such a pod could only get a sidecar with a configured ring, whose settings must stay.
  return app?.since !== undefined && !hasDefaultName({ values }) ? undefined : app;
}

/** An upgrade of the injector may bring a known app its first fences, which must not start above `observe`. A sidecar's `auto` cannot stop below `enforce`. */
export function withoutFixedStage({ stage, ...values }: AnnotationValues): AnnotationValues {
  if (stage === undefined || stage === 'accept' || stage === 'label') return values;
  return { ...values, stage: stage === 'enforce' ? 'auto' : stage };
}

/** The gossip ports and the name of the ring, where no annotation gives them. */
function defaultsOf({ app, pod }: Target): Pick<KnownApp, 'ports' | 'cluster'> {
  if (app === undefined) return GATEWAY;
  return { ports: app.ports, cluster: RELEASE_LABEL in pod.labels ? GATEWAY.cluster : app.cluster };
}

function unquotedAnnotations(metadata: unknown): [name: string, fault: string][] {
  return Object.entries(fieldsOf(valueAt(metadata, ['annotations'])))
    .filter(([key, value]) => key.startsWith(ANNOTATION_PREFIX) && typeof value !== 'string')
    .map(([key]) => [
      key.slice(ANNOTATION_PREFIX.length),
      `has a wrong annotation: ${key} must be text, so put its value in quotes`,
    ]);
}

/** The annotation by which the pod opts out, if it has one. */
export function optOut({ values }: Target): string | undefined {
  if (values.inject === false) return `${ANNOTATION_PREFIX}inject: disabled`;
  return values.fence === false && values.inject === undefined ? `${ANNOTATION_PREFIX}fence: off` : undefined;
}

/** Undefined for a member. A port alone proves little: charts list it on pods that never gossip. */
export function whyNoMember({ object, pod, values, around, app }: Target): string | undefined {
  // Other annotations do not count: charts put theirs on all pods.
  const isAnnotated = valueAt(object, ['metadata', 'annotations', `${ANNOTATION_PREFIX}inject`]) !== undefined;
  if (isAnnotated || hasMemberLabel(pod) || around.members === 'all') return undefined;
  if (app !== undefined && (around.members === 'listing' || values.inject === true)) return undefined;
  const [port] = listedPorts(pod, values.port ?? GATEWAY.ports);
  if (port === undefined) return 'lists no gossip port';
  if (around.members === 'listing' || values.inject === true) return undefined;
  const label = `${MEMBER_LABEL.key}=${MEMBER_LABEL.value}`;
  return `lists port ${port} but lacks the label ${label}: if it gossips, annotate it ${ANNOTATION_PREFIX}inject: enabled`;
}

export function ringsOf(target: Target): readonly Membership[] | Unknown {
  const pod = withoutAppPorts(target);
  const settings = { cluster: `${ANNOTATION_PREFIX}cluster`, ports: `${ANNOTATION_PREFIX}port` };
  const own = findMemberships(pod, target, { ...defaultsOf(target), rings: [] }, settings);
  return 'why' in own ? own : [...own, ...extraRings(pod, target.values, own, [])];
}

/** In listen mode, the port that the app binds is no ring of its own, whatever its name is. */
export function withoutAppPorts({ pod, values }: Target): Pod {
  const containers = pod.containers.map(({ name, ports }) => ({
    name,
    ports: ports.filter(({ port }) => !values['app-port']?.includes(port)),
  }));
  return { ...pod, containers };
}

/** The labels that all members of the pod's ring have; undefined where the ring's name has none in it. An extra ring has only the pods of one component. */
export function ringLabels(target: Target, { isExtra }: Pick<Membership, 'isExtra'>): Texts | undefined {
  const { pod, values, app } = target;
  const template = values.cluster ?? defaultsOf(target).cluster;
  const isOfApp = (key: string, value: string) =>
    app !== undefined && (key === APP_LABEL || app.selector.split(',').includes(`${key}=${value}`));
  const used = Object.entries(pod.labels).filter(
    ([key, value]) => (key !== 'namespace' && key !== 'port' && template.includes(`{${key}}`)) || isOfApp(key, value),
  );
  if (used.length === 0) return undefined;
  const member = hasMemberLabel(pod) ? { [MEMBER_LABEL.key]: MEMBER_LABEL.value } : {};
  const component = isExtra && pod.labels[COMPONENT_LABEL];
  return { ...Object.fromEntries(used), ...member, ...(component && { [COMPONENT_LABEL]: component }) };
}

export function selectorOf(labels: Texts): string {
  return Object.entries(labels)
    .map(([key, value]) => `${key}=${value}`)
    .sort()
    .join(',');
}

/** The images of the pod's containers, without registry, path and version. */
export function imageNames({ spec }: Target): readonly string[] {
  return listOf(spec['containers']).map(
    (one) => /([^/:@]*)(:[^/@]*)?(@.*)?$/.exec(textOf(valueAt(one, ['image'])))?.[1] ?? '',
  );
}

/** Whether nobody has named the pod's ring, so that its apps' label may become the ring's. */
export function hasDefaultName({ values }: Pick<Target, 'values'>): boolean {
  return values.cluster === undefined && values['config-map'] === undefined;
}

export function isListenMode({ values }: Target): boolean {
  return values['app-port'] !== undefined;
}

/** Why the member cannot gossip without a fence, where its annotations show that. */
export function whyFenceIsNeeded(target: Target): string | undefined {
  const { stage, wire, sends } = target.values;
  if (isListenMode(target)) return 'its app advertises a port that only the fence listens on';
  if (sends === 'own') return undefined;
  if (wire === 'own') return 'its ring uses a label, and its app sends none';
  if (stage === 'auto') return 'its app sends no label, which its ring needs once it advances to label';
  return stage === 'label' || stage === 'enforce' ? `its ring is at ${stage}, and its app sends no label` : undefined;
}

export function adminPortOf({ values }: Target): number {
  return values['admin-port'] ?? 9746;
}

/** The user ids that the pod's spec names. Those of its images cannot be seen. */
export function appUids({ spec, containers }: Target): readonly unknown[] {
  return [spec, ...containers].map((one) => valueAt(one, ['securityContext', 'runAsUser']));
}

/** The kernel rules let the fence's user pass, so it must not be the app's. */
export function uidOf(target: Target): number {
  let uid = target.values.uid ?? 7946;
  if (target.values.uid !== undefined || target.values['config-map'] !== undefined) return uid;
  const taken = new Set(appUids(target));
  while (taken.has(uid)) uid++;
  return uid;
}

/** Decides what becomes of a new pod. sidecar/inject.ts says what is injected; this adds opting in, the gateway, and skipping or denying. No I/O. */

import { oneLine } from '../../base/process/exit.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { meshOf } from '../../inputs/kubernetes/mesh.ts';
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../inputs/kubernetes/pod.ts';
import { ANNOTATIONS, readAnnotated } from '../gateway/annotations.ts';
import { APP_LABEL, hasMemberLabel, KNOWN_NAMES, knownAppOf } from '../gateway/known-apps.ts';
import { forecastPod, type PodPlan } from '../gateway/plan.ts';
import { isSelected as isSelectedPod } from '../gateway/selection.ts';
import { jsonPatch, withValue } from '../sidecar/changes.ts';
import { type Injection, injectPod, type Patched, uninjectPod } from '../sidecar/inject.ts';
import { meshObstacle } from '../sidecar/obstacles.ts';
import { imageNames, readTarget, type SidecarOptions, type Surroundings, whyFenceIsNeeded } from '../sidecar/target.ts';
import type { Decision, NewPod } from './review.ts';

/** A label on a namespace, and an annotation on a pod. */
const INJECT = `${ANNOTATION_PREFIX}inject`;
/** Controllers drop the warnings of a webhook, so the pod itself keeps the reason. */
const SKIPPED = ['metadata', 'annotations', `${ANNOTATION_PREFIX}skipped`];
/** A gateway plans no fence for a pod without an address, and a new pod has none. */
const SOME_ADDRESS = '192.0.2.1';

export interface Policy extends SidecarOptions {
  /** What becomes of a member that cannot have a sidecar. */
  readonly unfit: 'deny' | 'skip';
  /** The settings of the cluster's gateways, if it has any. */
  readonly gateway?: GatewayFile | undefined;
}

/** The chart has the API server select in the same way. Any value of the annotation counts, so that a misspelled one is reported. */
export function isSelected({ summary }: NewPod, { labels }: Namespace): boolean {
  return 'inject' in summary.annotations || ANNOTATIONS.inject.safeParse(labels[INJECT]).data === true;
}

export function decide(pod: NewPod, namespace: Namespace, policy: Policy): Decision {
  if (!isSelected(pod, namespace)) return { outcome: 'ignored', why: sentence('did not opt in') };
  const injection = injectPod(pod.object, policy, surroundingsOf(namespace));
  if (injection.kind === 'already-injected') return reconsider(pod, namespace, policy);
  if (injection.kind === 'opted-out') return { outcome: 'ignored', why: sentence(injection.why) };
  if (injection.kind === 'no-member')
    return { outcome: 'ignored', why: sentence(injection.why), ...leftOutWarning(pod) };
  const conflict = gatewayConflict(pod.summary, namespace, injection, policy.gateway);
  if (conflict !== undefined) return refuse(pod, conflict, policy);
  if (injection.kind !== 'patched') return refuseUnfit(pod, namespace, injection.why, policy);
  // The pod may be a copy of one that was skipped.
  const patch = jsonPatch(pod.object, withValue(injection.pod, SKIPPED, undefined));
  const warnings = [...injection.warnings, ...leavesGateway(pod.summary, namespace, injection, policy)];
  return { outcome: 'injected', patch, warnings: warnings.map(sentence) };
}

/** The webhook sees one pod at a time, so it can tell a sibling only in the apps that it knows. */
function leftOutWarning({ object, summary }: NewPod): Pick<Decision, 'warnings'> {
  const name = summary.labels[APP_LABEL] ?? '';
  if (!KNOWN_NAMES.includes(name) || !imageNames(readTarget(object, {})).includes(name)) return {};
  return { warnings: [sentence(`gets no fence, but runs ${name}: if it gossips, annotate it ${INJECT}: enabled`)] };
}

/** Listing a gossip port is enough to count as a member, because a member without a fence would be cut off once its ring advances. */
function surroundingsOf({ name, labels, annotations, mesh }: Namespace): Surroundings {
  return {
    namespace: name,
    namespaceLabels: labels,
    namespaceAnnotations: annotations,
    namespaceMesh: mesh,
    members: 'listing',
  };
}

/** A sidecar stays as it is, unless another webhook has since put the pod into a mesh that takes its gossip port. */
function reconsider(pod: NewPod, namespace: Namespace, policy: Policy): Decision {
  const why =
    meshOf(pod.summary.mesh) && meshObstacle(readTarget(uninjectPod(pod.object).pod, surroundingsOf(namespace)));
  return why === undefined ? { outcome: 'present' } : refuseUnfit(pod, namespace, why, policy);
}

/** Denies or skips the pod. The message also says if skipping cuts it off. */
function refuseUnfit(pod: NewPod, namespace: Namespace, why: string, policy: Policy): Decision {
  const target = readTarget(pod.object, surroundingsOf(namespace));
  // An upgrade of the webhook must not stop the pods of an app that it has only just learnt of.
  const unfit = target.app === undefined ? policy.unfit : 'skip';
  const need = policy.unfit === 'skip' && target.app === undefined && whyFenceIsNeeded(target);
  return refuse(pod, need ? `IS CUT OFF without a fence: ${need}. It ${why}` : why, { ...policy, unfit });
}

function refuse({ object }: NewPod, words: string, { unfit }: Policy): Decision {
  const why = sentence(words);
  if (unfit === 'deny') return { outcome: 'denied', why };
  return { outcome: 'skipped', why, patch: jsonPatch(object, withValue(uninjectPod(object).pod, SKIPPED, why)) };
}

/** A gateway skips a pod that has a sidecar. So the pod must ask for the sidecar explicitly, and the sidecar must keep the label of the pod's ring. */
function gatewayConflict(
  pod: Pod,
  namespace: Namespace,
  injection: Injection,
  gateway: GatewayFile | undefined,
): string | undefined {
  // A known app that has opted in may have had sidecars since before the gateway knew the app.
  const rings = gateway && isSelectedPod(pod, gateway) ? gatewayRingsOf(pod, namespace, gateway) : undefined;
  if (rings === undefined) return undefined;
  if (readAnnotated(pod.annotations, namespace.annotations).values.inject === undefined) {
    return `is guarded by the gateway already: annotate it ${INJECT}: enabled for a sidecar instead, or disabled to keep the gateway`;
  }
  const own = injection.kind === 'patched' ? injection.rings : [];
  const renamed = rings.find(({ port, cluster }) => own.some((ring) => ring.port === port && ring.cluster !== cluster));
  if (renamed === undefined) return undefined;
  return `is in the gateway's ring ${renamed.cluster}, and a sidecar with another label would cut it off: annotate it ${ANNOTATION_PREFIX}cluster: ${renamed.cluster}`;
}

/** The rings in which a gateway will guard the new pod; undefined where none will. */
export function gatewayRingsOf(
  pod: Pod,
  { annotations, mesh }: Namespace,
  gateway: GatewayFile | undefined,
): PodPlan['rings'] {
  if (gateway === undefined || (gateway.namespaces.length > 0 && !gateway.namespaces.includes(pod.namespace)))
    return undefined;
  const app = gateway.selector === undefined && !hasMemberLabel(pod) ? knownAppOf(pod) : undefined;
  if (app === undefined && !isSelectedPod(pod, gateway)) return undefined;
  const known = { pod: { ...pod, addresses: [SOME_ADDRESS] }, ofNamespace: annotations, origin: app ? { app } : {} };
  const { rings, alone } = forecastPod({ ...known, namespaceMesh: mesh }, gateway);
  return alone === undefined ? rings : undefined;
}

/** Warns where the sidecar takes a pod of a known app out of a ring that the gateway may be guarding under another label. */
function leavesGateway(pod: Pod, namespace: Namespace, { rings }: Patched, { gateway }: Policy): readonly string[] {
  const left = gatewayRingsOf(pod, namespace, gateway)?.find(({ port, cluster }) =>
    rings.some((ring) => ring.port === port && ring.cluster !== cluster),
  );
  if (left === undefined) return [];
  return [
    `would be in the gateway's ring ${left.cluster}. If that ring has advanced, the sidecar's label cuts the pod off: annotate it ${ANNOTATION_PREFIX}cluster: ${left.cluster}`,
  ];
}

function sentence(words: string): string {
  return oneLine(`the pod ${words}`);
}

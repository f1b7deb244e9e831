/**
 * Decides how the webhook handles a new pod. sidecar/inject.ts builds the sidecar. This module checks that the pod has
 * opted in to injection, and that a sidecar would not conflict with a gateway. If the pod cannot have a sidecar, this
 * module either denies the pod or admits it without one. No I/O.
 */

import { oneLine } from '../../base/process/exit.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { meshOf } from '../../inputs/kubernetes/mesh.ts';
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import { ANNOTATION_PREFIX, type Pod } from '../../inputs/kubernetes/pod.ts';
import { ANNOTATIONS, parseAnnotations } from '../gateway/members/annotations.ts';
import { appNameIn, hasMemberLabel, KNOWN_NAMES, knownAppOf } from '../gateway/members/known-apps.ts';
import { isSelected as isSelectedPod } from '../gateway/members/selection.ts';
import { forecastPod, type PodPlan } from '../gateway/plan.ts';
import { jsonPatch, withValue } from '../sidecar/changes.ts';
import { type Injection, injectPod, type Patched } from '../sidecar/inject.ts';
import { meshObstacle } from '../sidecar/obstacles.ts';
import { withoutSidecar } from '../sidecar/pod-parts.ts';
import {
  type InjectionContext,
  imageNames,
  readTarget,
  type SidecarOptions,
  whyFenceIsNeeded,
} from '../sidecar/target.ts';
import type { NewPod, ReviewDecision } from './review.ts';

/** This key is a Kubernetes label on a namespace, and an annotation on a pod. */
const INJECT = `${ANNOTATION_PREFIX}inject`;
/**
 * The annotation that records why a pod got no sidecar. An admission warning is not enough, because the controllers
 * that create pods discard warnings.
 */
const SKIPPED_ANNOTATION_PATH = ['metadata', 'annotations', `${ANNOTATION_PREFIX}skipped`];
/** A placeholder address. A new pod has none yet, and a gateway plans no fence for a pod without an address. */
const PLACEHOLDER_ADDRESS = '192.0.2.1';

export interface Policy extends SidecarOptions {
  /** What to do with a member that cannot have a sidecar. */
  readonly unfit: 'deny' | 'skip';
  /** The settings of the cluster's gateways, if it has any. */
  readonly gateway?: GatewayFile | undefined;
}

/**
 * Whether the pod has opted in to sidecar injection. The chart's webhook configuration selects pods by the same rule.
 * Any value of the `inject` annotation counts, so that the webhook can report a misspelled value.
 */
export function hasOptedIn({ summary }: NewPod, { labels }: Namespace): boolean {
  return 'inject' in summary.annotations || ANNOTATIONS.inject.safeParse(labels[INJECT]).data === true;
}

export function decideInjection(pod: NewPod, namespace: Namespace, policy: Policy): ReviewDecision {
  if (!hasOptedIn(pod, namespace)) return { outcome: 'ignored', why: podMessage('did not opt in') };
  const injection = injectPod(pod.object, policy, injectionContextOf(namespace));
  if (injection.kind === 'already-injected') return recheckInjected(pod, namespace, policy);
  if (injection.kind === 'opted-out') return { outcome: 'ignored', why: podMessage(injection.why) };
  if (injection.kind === 'no-member')
    return { outcome: 'ignored', why: podMessage(injection.why), ...siblingWarning(pod) };
  const conflict = gatewayConflict(pod.summary, namespace, injection, policy.gateway);
  if (conflict !== undefined) return denyOrSkip(pod, conflict, policy);
  if (injection.kind !== 'patched') return denyOrSkipIneligible(pod, namespace, injection.why, policy);
  // Remove the `skipped` annotation, which the pod has if it is a copy of a skipped pod.
  const patch = jsonPatch(pod.object, withValue(injection.pod, SKIPPED_ANNOTATION_PATH, undefined));
  const warnings = [...injection.warnings, ...leavesGatewayRingWarning(pod.summary, namespace, injection, policy)];
  return { outcome: 'injected', patch, warnings: warnings.map(podMessage) };
}

/**
 * Warns about a pod that may gossip although it does not count as a member, and so gets no fence. The webhook sees one
 * pod at a time, so it can recognise such a pod only by the name of its app (KNOWN_NAMES).
 */
function siblingWarning({ object, summary }: NewPod): Pick<ReviewDecision, 'warnings'> {
  const name = appNameIn(summary.labels) ?? '';
  if (!KNOWN_NAMES.includes(name) || !imageNames(readTarget(object, {})).includes(name)) return {};
  return {
    warnings: [podMessage(`gets no fence, but runs ${name}: if it gossips, annotate it with ${INJECT}: enabled`)],
  };
}

/**
 * Returns the context for injection. Any pod that lists a gossip port counts as a member. If a real member were left
 * without a fence, it would be cut off when its ring advances.
 */
function injectionContextOf({ name, labels, annotations, mesh }: Namespace): InjectionContext {
  return {
    namespace: name,
    namespaceLabels: labels,
    namespaceAnnotations: annotations,
    namespaceMesh: mesh,
    members: 'listing',
  };
}

/**
 * Handles a pod that already has a sidecar. The pod normally keeps the sidecar. However, another webhook may since have
 * added the pod to a service mesh. If that mesh intercepts the gossip port, this webhook denies the pod or removes the
 * sidecar.
 */
function recheckInjected(pod: NewPod, namespace: Namespace, policy: Policy): ReviewDecision {
  const why =
    meshOf(pod.summary.mesh) && meshObstacle(readTarget(withoutSidecar(pod.object), injectionContextOf(namespace)));
  return why === undefined ? { outcome: 'present' } : denyOrSkipIneligible(pod, namespace, why, policy);
}

/** If the pod would be cut off without a sidecar, the message says so. */
function denyOrSkipIneligible(pod: NewPod, namespace: Namespace, why: string, policy: Policy): ReviewDecision {
  const target = readTarget(pod.object, injectionContextOf(namespace));
  // Never deny a pod of an app that Ringfence recognises by itself. Otherwise an upgrade that teaches the webhook to
  // recognise a new app could block that app's pods.
  const unfit = target.app === undefined ? policy.unfit : 'skip';
  const need = policy.unfit === 'skip' && target.app === undefined && whyFenceIsNeeded(target);
  return denyOrSkip(pod, need ? `IS CUT OFF without a fence: ${need}. The pod ${why}` : why, { ...policy, unfit });
}

function denyOrSkip({ object }: NewPod, reason: string, { unfit }: Policy): ReviewDecision {
  const why = podMessage(reason);
  if (unfit === 'deny') return { outcome: 'denied', why };
  return {
    outcome: 'skipped',
    why,
    patch: jsonPatch(object, withValue(withoutSidecar(object), SKIPPED_ANNOTATION_PATH, why)),
  };
}

/**
 * Returns why the pod must not get a sidecar, if a gateway would otherwise fence it. A gateway skips any pod that has a
 * sidecar, so injection moves the pod from the gateway to the sidecar. That is allowed only if an `inject` annotation
 * asks for it, and if the sidecar uses the same cluster label as the gateway.
 */
function gatewayConflict(
  pod: Pod,
  namespace: Namespace,
  injection: Injection,
  gateway: GatewayFile | undefined,
): string | undefined {
  // Check only the pods that match the gateway's selector. Skip the apps that a gateway recognises automatically
  // (known-apps.ts), because they may have opted in to sidecars before gateways could recognise them.
  const rings = gateway && isSelectedPod(pod, gateway) ? gatewayPlanOf(pod, namespace, gateway)?.rings : undefined;
  if (rings === undefined) return undefined;
  if (parseAnnotations(pod.annotations, namespace.annotations).values.inject === undefined) {
    return `is already protected by the gateway. To switch to a sidecar, annotate the pod with ${INJECT}: enabled. To keep using the gateway, annotate it with ${INJECT}: disabled`;
  }
  const own = injection.kind === 'patched' ? injection.rings : [];
  const renamed = rings.find(({ port, cluster }) => own.some((ring) => ring.port === port && ring.cluster !== cluster));
  if (renamed === undefined) return undefined;
  return `is in the ring ${renamed.cluster}, which gateways protect. The sidecar would use a different cluster label and cut the pod off: annotate the pod with ${ANNOTATION_PREFIX}cluster: ${renamed.cluster}`;
}

/** Predicts how a gateway will fence the new pod. Undefined if no gateway will. */
export function gatewayPlanOf(
  pod: Pod,
  { annotations, mesh }: Namespace,
  gateway: GatewayFile | undefined,
): PodPlan | undefined {
  if (gateway === undefined || (gateway.namespaces.length > 0 && !gateway.namespaces.includes(pod.namespace)))
    return undefined;
  const app = gateway.selector === undefined && !hasMemberLabel(pod) ? knownAppOf(pod) : undefined;
  if (app === undefined && !isSelectedPod(pod, gateway)) return undefined;
  const known = {
    pod: { ...pod, addresses: [PLACEHOLDER_ADDRESS] },
    namespaceAnnotations: annotations,
    origin: app ? { app } : {},
  };
  const plan = forecastPod({ ...known, namespaceMesh: mesh }, gateway);
  return plan.skipped === undefined ? plan : undefined;
}

/**
 * Warns if the sidecar would take the pod out of its ring. Gateways may already fence the ring, because they recognise
 * the app automatically (known-apps.ts). The pod leaves that ring if its sidecar uses a different cluster label from
 * the gateways.
 */
function leavesGatewayRingWarning(
  pod: Pod,
  namespace: Namespace,
  { rings }: Patched,
  { gateway }: Policy,
): readonly string[] {
  const left = gatewayPlanOf(pod, namespace, gateway)?.rings?.find(({ port, cluster }) =>
    rings.some((ring) => ring.port === port && ring.cluster !== cluster),
  );
  if (left === undefined) return [];
  return [
    `gets a sidecar with a different cluster label from its ring ${left.cluster}, which gateways protect. If that ring is above observe, the pod is cut off: annotate the pod with ${ANNOTATION_PREFIX}cluster: ${left.cluster}`,
  ];
}

function podMessage(reason: string): string {
  return oneLine(`the pod ${reason}`);
}

/**
 * Decides whether a new pod waits for its fence. The chart's webhook/_await.tpl chooses the default mode. No I/O.
 *
 * The API server sends the webhook only the pods that match both `gateway.namespaces` and `gateway.selector`. By
 * default, these settings match ring members, the apps that Ringfence recognises, and their possible siblings. If
 * either setting contains a `${VARIABLE}`, the API server does not filter pods by that setting.
 */

import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import { fieldsOf, listOf } from '../../inputs/kubernetes/fields.ts';
import { objectNameOf, type RingObject } from '../../inputs/kubernetes/gossip-ring.ts';
import type { LimitRange } from '../../inputs/kubernetes/limit-range.ts';
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { appIdOf, appNameIn, MEMBER_LABEL, NAMES_WITH_SIBLINGS } from '../gateway/members/known-apps.ts';
import type { PodPlan } from '../gateway/plan.ts';
import { isMemberByLabels, siblingAppOf, waitObstacleOf } from '../gateway/wait/may-wait.ts';
import { readStatus } from '../leader/status/status.ts';
import { jsonPatch, type PatchOperation } from '../sidecar/changes.ts';
import { type AwaitContainerOptions, withAwaitContainer } from './await-container.ts';
import { gatewayPlanOf } from './decide.ts';
import type { NewPod } from './review.ts';

export interface AwaitPolicy extends AwaitContainerOptions {
  readonly gateway?: GatewayFile | undefined;
  readonly imagePullSecrets: readonly string[];
}

export interface AwaitContext {
  /**
   * With `always`, every member waits. With `auto`, a member waits only if its ring filters gossip or is about to, and
   * only if it has the image's pull secrets.
   */
  readonly mode: 'always' | 'auto';
  readonly namespace: Namespace;
  readonly gossipRings: readonly RingObject[];
  /** The LimitRanges of all namespaces. Undefined if they cannot be read. */
  readonly limitRanges?: readonly LimitRange[] | undefined;
}

/** Returns the patch that adds the init container. It is empty if the pod does not wait, or already has one. */
export function awaitGatewayPatch(pod: NewPod, context: AwaitContext, policy: AwaitPolicy): readonly PatchOperation[] {
  if (!shouldWait(pod.summary, context, policy)) return [];
  const containerLimits = context.limitRanges
    ?.filter(({ namespace }) => namespace === pod.summary.namespace)
    .flatMap((range) => range.containerLimits);
  return jsonPatch(pod.object, withAwaitContainer(pod.object, policy, containerLimits));
}

function shouldWait(pod: Pod, context: AwaitContext, { gateway, imagePullSecrets }: AwaitPolicy): boolean {
  // With `always`, the chart's matchConditions decide which pods can get the image.
  const neededSecrets = context.mode === 'auto' ? imagePullSecrets : [];
  if (gateway === undefined || pod.awaitsFence || waitObstacleOf(pod, neededSecrets) !== undefined) return false;
  const local = context.gossipRings.filter((object) => coversNamespace(object, pod.namespace));
  const ofApp = local.filter((object) => namingIn(object, pod) !== undefined);
  // The table of known apps finds all members of its rings. Their siblings, such as a Prometheus server, need not wait.
  const hasRing = ofApp.some((object) => namingIn(object, pod) !== 'table');
  const member = asMember(pod, gateway, hasRing);
  const plan = member && gatewayPlanOf(member, context.namespace, gateway);
  if (plan === undefined) return false;
  if (context.mode === 'always') return true;
  // A ring can keep a name that its new pods no longer imply (app-namings.ts), so look it up by its app too.
  const names = (plan.rings ?? []).map(({ cluster }) => objectNameOf(cluster));
  const objects = [...ofApp, ...local.filter(({ name }) => names.includes(name))];
  return objects.length === 0 ? isConfiguredToFilter(plan) : objects.some((object) => mayFilter(object, plan));
}

/** Anyone can create a GossipRing with any name in their own namespace. It must not affect other namespaces' pods. */
function coversNamespace(object: RingObject, namespace: string): boolean {
  return object.namespace === namespace || listOf(object.status['namespaces']).includes(namespace);
}

/** Returns how the ring's name was derived for the pod's app, or undefined if that app is not in the ring. */
function namingIn({ status }: RingObject, pod: Pod): unknown {
  const appId = appIdOf(pod);
  return Object.entries(fieldsOf(status['namings'])).find(([id]) => id === appId)?.[1];
}

/**
 * Returns the pod as a member, or undefined if it cannot be one. Only its gateway can tell whether a sibling gossips,
 * and only after the app has started. So every sibling waits, and is planned as if it had the members' label.
 *
 * A new Helm release has no GossipRing yet. Its siblings are recognised by the app's name.
 */
function asMember(pod: Pod, gateway: GatewayFile, hasRing: boolean): Pod | undefined {
  if (isMemberByLabels(pod, gateway)) return pod;
  const mayHaveMembers = hasRing || NAMES_WITH_SIBLINGS.includes(appNameIn(pod.labels) ?? '');
  if (!mayHaveMembers || siblingAppOf(pod, gateway) === undefined) return undefined;
  return { ...pod, labels: { ...pod.labels, [MEMBER_LABEL.key]: MEMBER_LABEL.value } };
}

/** Whether the ring is above `observe`, or will advance. The order of the sources is that of target-stage.ts. */
function mayFilter(object: RingObject, plan: PodPlan): boolean {
  const { stages = [], step, heldAt, goal } = readStatus(object.status) ?? {};
  if ([...stages, step?.to].some(isAboveObserve)) return true;
  if (heldAt !== undefined) return isAboveObserve(heldAt);
  const specStage = object.spec['stage'];
  if (specStage !== undefined) return isAboveObserve(specStage);
  return isAboveObserve(goal) || isConfiguredToFilter(plan);
}

/** Whether the chart's values or an annotation configure a stage above `observe`, or settings that need one. */
function isConfiguredToFilter({ configuredStages = [], fences }: PodPlan): boolean {
  const stages = configuredStages.map((configured) => configured?.stage);
  return [...stages, ...fences.map(({ floor }) => floor)].some(isAboveObserve);
}

function isAboveObserve(stage: unknown): boolean {
  return stage !== undefined && stage !== 'observe';
}

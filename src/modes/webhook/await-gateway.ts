/**
 * Adds an init container that delays a new member's app until the gateway has fenced its pod. No I/O.
 *
 * The API server sends the webhook only the pods that match both `gateway.namespaces` and `gateway.selector`. By
 * default, these settings match ring members and the apps that Ringfence recognises. If either setting contains a
 * `${VARIABLE}`, the API server does not filter pods by that setting.
 */

import { valueAt } from '../../inputs/config/file/fields.ts';
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import { AWAIT_CONTAINER, fieldsOf, listOf, textOf } from '../../inputs/kubernetes/pod.ts';
import { parseQuantity } from '../../inputs/kubernetes/quantity.ts';
import { jsonPatch, type PatchOperation, withValue } from '../sidecar/changes.ts';
import { gatewayRingsOf, type Policy } from './decide.ts';
import type { NewPod } from './review.ts';

/**
 * After this timeout the app starts without a fence, so that a missing gateway does not block it. A gateway needs about
 * ten seconds after a node boots.
 */
const WAIT_TIMEOUT = '60s';

/**
 * The init container runs `ringfence await`, which needs about 40 MB of its own memory and maps 50 MB of files. If the
 * init container ran out of memory, the app would not start.
 */
const MEMORY_MIN_BYTES = 100e6;

/**
 * Returns the patch that adds the init container. The patch is empty if no gateway will fence the pod, if the pod
 * already has the init container, or if the pod's memory limits are too low to run it.
 */
export function awaitGatewayPatch(
  pod: NewPod,
  namespace: Namespace,
  { gateway, image }: Policy,
): readonly PatchOperation[] {
  if (pod.summary.awaitsFence || gatewayRingsOf(pod.summary, namespace, gateway) === undefined) return [];
  const spec = fieldsOf(fieldsOf(pod.object)['spec']);
  const others = listOf(spec['initContainers']);
  const app = listOf(spec['containers']).find(hasEnoughMemory);
  if (app === undefined || !hasEnoughMemory(spec)) return [];
  const container = containerOf(image, app, spec);
  // The new init container goes first, because another init container may be a native sidecar that gossips.
  return jsonPatch(pod.object, withValue(pod.object, ['spec', 'initContainers'], [container, ...others]));
}

/** Whether the memory limit of a container or pod is high enough to run `ringfence await`. */
function hasEnoughMemory(owner: unknown): boolean {
  const bytes = parseQuantity(textOf(valueAt(owner, ['resources', 'limits', 'memory'])));
  return !bytes || bytes >= MEMORY_MIN_BYTES;
}

/**
 * Builds the init container, with the same resources and user as the app's container. Any LimitRange, quota or
 * OpenShift SCC that allows the app therefore also allows the init container.
 */
function containerOf(image: string, app: unknown, spec: unknown): object {
  const amounts = (kind: 'requests' | 'limits'): object =>
    pick(valueAt(app, ['resources', kind]), ['cpu', 'memory', 'ephemeral-storage']);
  const context = { ...fieldsOf(valueAt(spec, ['securityContext'])), ...fieldsOf(valueAt(app, ['securityContext'])) };
  return {
    name: AWAIT_CONTAINER,
    image,
    // Avoid pulling the image, because this pod may lack the pull secret. The image is already on the node, because the
    // gateway uses it.
    imagePullPolicy: 'IfNotPresent',
    command: ['sh', '-c', `ringfence await --timeout ${WAIT_TIMEOUT} || echo 'The app starts without a fence.'`],
    // An init container's resources are not added to the app's, so the pod keeps its totals and its QoS class.
    resources: { requests: amounts('requests'), limits: amounts('limits') },
    securityContext: {
      runAsNonRoot: true,
      runAsUser: context['runAsUser'] || 7946,
      ...pick(context, ['runAsGroup']),
      readOnlyRootFilesystem: true,
      allowPrivilegeEscalation: false,
      capabilities: { drop: ['ALL'] },
      // Set a profile only if the app has one. The Pod Security level `restricted` requires a profile, but OpenShift's
      // SCC `anyuid` rejects all profiles.
      ...(context['seccompProfile'] !== undefined && { seccompProfile: { type: 'RuntimeDefault' } }),
    },
  };
}

function pick(fields: unknown, keys: readonly string[]): object {
  return Object.fromEntries(Object.entries(fieldsOf(fields)).filter(([key]) => keys.includes(key)));
}

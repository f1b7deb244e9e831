/**
 * Adds an init container that delays a new member's app until the gateway has fenced its pod. No I/O.
 *
 * The API server sends the webhook only pods that match `gateway.namespaces` and `gateway.selector` (by default,
 * members and known apps). If one of these two settings contains a `${VARIABLE}`, it matches all pods for this purpose.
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
 * The command needs about 40 MB of its own memory and maps 50 MB of files. An init container that runs out of memory
 * would keep the app from starting.
 */
const MEMORY_MIN_BYTES = 100e6;

/**
 * Returns the patch that adds the init container. It is empty if no gateway will fence the pod, if the pod already has
 * the container, or if its memory limit is too low.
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
  // The container goes first, because one of the others may be a native sidecar that also gossips.
  return jsonPatch(pod.object, withValue(pod.object, ['spec', 'initContainers'], [container, ...others]));
}

/** Whether the memory limit of a container or pod is high enough for the command. */
function hasEnoughMemory(owner: unknown): boolean {
  const bytes = parseQuantity(textOf(valueAt(owner, ['resources', 'limits', 'memory'])));
  return !bytes || bytes >= MEMORY_MIN_BYTES;
}

/**
 * Builds the init container. It copies the resources and user of the app's container, so that any LimitRange, quota or
 * OpenShift SCC that allows the app also allows it.
 */
function containerOf(image: string, app: unknown, spec: unknown): object {
  const amounts = (kind: 'requests' | 'limits'): object =>
    pick(valueAt(app, ['resources', kind]), ['cpu', 'memory', 'ephemeral-storage']);
  const context = { ...fieldsOf(valueAt(spec, ['securityContext'])), ...fieldsOf(valueAt(app, ['securityContext'])) };
  return {
    name: AWAIT_CONTAINER,
    image,
    // The gateway has already pulled the image to the node, and this pod may lack the pull secret.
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

/** Holds the app of a new member back until the gateway has given its pod a fence, by an init container. No I/O. */

import { valueAt } from '../../inputs/config/file/fields.ts';
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import { AWAIT_CONTAINER, fieldsOf, listOf, textOf } from '../../inputs/kubernetes/pod.ts';
import { parseQuantity } from '../../inputs/kubernetes/quantity.ts';
import { jsonPatch, type PatchOperation, withValue } from '../sidecar/changes.ts';
import { gatewayRingsOf, type Policy } from './decide.ts';
import type { NewPod } from './review.ts';

/** After a boot a gateway needs some ten seconds. An app starts without a fence after this time, so that a missing gateway stops nothing. */
const WAIT_MAX = '60s';

/** The command needs some 40 MB of its own and maps 50 MB of files. An init container that runs out of memory would keep the app from starting. */
const MEMORY_MIN_BYTES = 100e6;

/** The patch that adds the init container. Empty for a pod that no gateway will guard, that has the container already, or that has too little memory for it. */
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
  // It comes first, because a native sidecar among the others may gossip too.
  return jsonPatch(pod.object, withValue(pod.object, ['spec', 'initContainers'], [container, ...others]));
}

/** Whether the memory limit of a container or a pod lets the command run. */
function hasEnoughMemory(owner: unknown): boolean {
  const bytes = parseQuantity(textOf(valueAt(owner, ['resources', 'limits', 'memory'])));
  return !bytes || bytes >= MEMORY_MIN_BYTES;
}

/** The init container takes after the app's container, so that a LimitRange, a quota or an SCC of OpenShift that admits the one admits the other. */
function containerOf(image: string, app: unknown, spec: unknown): object {
  const amounts = (kind: 'requests' | 'limits'): object =>
    pick(valueAt(app, ['resources', kind]), ['cpu', 'memory', 'ephemeral-storage']);
  const context = { ...fieldsOf(valueAt(spec, ['securityContext'])), ...fieldsOf(valueAt(app, ['securityContext'])) };
  return {
    name: AWAIT_CONTAINER,
    image,
    // The gateway has brought the image to the node, and the pod may lack the secret to pull it.
    imagePullPolicy: 'IfNotPresent',
    command: ['sh', '-c', `ringfence await --timeout ${WAIT_MAX} || echo 'The app starts without a fence.'`],
    // An init container's amounts are not added to the app's, so the pod keeps its totals and its QoS class.
    resources: { requests: amounts('requests'), limits: amounts('limits') },
    securityContext: {
      runAsNonRoot: true,
      runAsUser: context['runAsUser'] || 7946,
      ...pick(context, ['runAsGroup']),
      readOnlyRootFilesystem: true,
      allowPrivilegeEscalation: false,
      capabilities: { drop: ['ALL'] },
      // Pod Security's level restricted demands a profile, and OpenShift's SCC anyuid refuses every profile.
      ...(context['seccompProfile'] !== undefined && { seccompProfile: { type: 'RuntimeDefault' } }),
    },
  };
}

function pick(fields: unknown, keys: readonly string[]): object {
  return Object.fromEntries(Object.entries(fieldsOf(fields)).filter(([key]) => keys.includes(key)));
}

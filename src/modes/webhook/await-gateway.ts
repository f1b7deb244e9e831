/** Holds the app of a new member back until the gateway has given its pod a fence, by an init container. No I/O. */
import type { Namespace } from '../../inputs/kubernetes/namespace-watch.ts';
import { fieldsOf } from '../../inputs/kubernetes/pod.ts';
import { jsonPatch, type PatchOperation, withValue } from '../sidecar/changes.ts';
import { gatewayRingsOf, type Policy } from './decide.ts';
import type { NewPod } from './review.ts';

const CONTAINER = 'ringfence-await';

/** After a boot a gateway needs some ten seconds. An app starts without a fence after this time, so that a missing gateway stops nothing. */
const WAIT_MAX = '60s';

const RESOURCES = { cpu: '100m', memory: '128Mi' } as const;

/** The patch that adds the init container. Empty for a pod that no gateway will guard, and for one that has the container already. */
export function awaitGatewayPatch(
  pod: NewPod,
  namespace: Namespace,
  { gateway, image }: Policy,
): readonly PatchOperation[] {
  if (gatewayRingsOf(pod.summary, namespace, gateway) === undefined) return [];
  const { initContainers } = fieldsOf(fieldsOf(pod.object)['spec']);
  const others: readonly unknown[] = Array.isArray(initContainers) ? initContainers : [];
  if (others.some((container) => fieldsOf(container)['name'] === CONTAINER)) return [];
  // It comes first, because a native sidecar among the others may gossip too.
  return jsonPatch(pod.object, withValue(pod.object, ['spec', 'initContainers'], [containerOf(image), ...others]));
}

/** Pod Security admits it at every level, and a ResourceQuota finds its requests and limits. */
function containerOf(image: string): object {
  return {
    name: CONTAINER,
    image,
    // The gateway has brought the image to the node, and the pod may lack the secret to pull it.
    imagePullPolicy: 'IfNotPresent',
    command: ['sh', '-c', `ringfence await --timeout ${WAIT_MAX} || echo 'The app starts without a fence.'`],
    // Requests that differ from the limits would take a pod out of the QoS class Guaranteed.
    resources: { requests: RESOURCES, limits: RESOURCES },
    securityContext: {
      runAsNonRoot: true,
      runAsUser: 7946,
      readOnlyRootFilesystem: true,
      allowPrivilegeEscalation: false,
      capabilities: { drop: ['ALL'] },
      seccompProfile: { type: 'RuntimeDefault' },
    },
  };
}

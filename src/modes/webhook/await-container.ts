/** Builds the init container that delays a member's app until the gateway has fenced its pod. No I/O. */

import { valueAt } from '../../inputs/config/file/fields.ts';
import { AWAIT_CONTAINER, templateContainerOf } from '../../inputs/kubernetes/fence-wait.ts';
import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import { withValue } from '../sidecar/changes.ts';

/**
 * The timeout of every start but the pod's first. It is short, because the init container outlives an uninstall. A
 * gateway needs about ten seconds after a node reboots.
 */
const LATER_TIMEOUT = '60s';

/** An emptyDir volume, which survives a reboot. A file in it records that the app has started before. */
const VOLUME = AWAIT_CONTAINER;
const MOUNT_PATH = `/run/${VOLUME}`;

/** A pod's emptyDir volume keeps the Cluster Autoscaler from removing its node, unless this lists the volume. */
const EVICTABLE_VOLUMES = ['metadata', 'annotations', 'cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes'];

export interface AwaitContainerOptions {
  readonly image: string;
  /** The timeout of the pod's first start, as a duration. On a new node, the gateway can take minutes to start. */
  readonly awaitTimeout?: string | undefined;
  /** The pod waits for as long as this Service exists. Its form is NAME.NAMESPACE.svc. */
  readonly awaitService?: string | undefined;
}

/** Returns a copy of the pod's manifest with the init container and its volume. */
export function withAwaitContainer(pod: unknown, options: AwaitContainerOptions): unknown {
  const spec = fieldsOf(fieldsOf(pod)['spec']);
  // The new init container goes first, because another init container may be a native sidecar that gossips.
  const initContainers = [containerOf(spec, options), ...listOf(spec['initContainers'])];
  // A tool that copies a pod may drop its init containers and keep its volumes.
  const otherVolumes = listOf(spec['volumes']).filter((volume) => fieldsOf(volume)['name'] !== VOLUME);
  const volumes = [...otherVolumes, { name: VOLUME, emptyDir: { sizeLimit: '1Mi' } }];
  const evictable = [textOf(valueAt(pod, EVICTABLE_VOLUMES)), VOLUME].filter((names) => names !== '');
  const annotated = withValue(pod, EVICTABLE_VOLUMES, evictable.join());
  return withValue(annotated, ['spec'], { ...spec, initContainers, volumes });
}

/**
 * Returns the container's shell script. It succeeds even if the wait fails, so that the app always starts.
 *
 * PID 1 ignores SIGTERM unless it has a handler, and a shell runs handlers only between commands or in `wait`. Without
 * the handler, deleting a waiting pod would take its whole termination grace period.
 */
export function awaitScript(firstTimeout: string, directory: string = MOUNT_PATH): string {
  return [
    "trap 'exit 143' TERM",
    `if [ -e ${directory}/started ]; then limit=${LATER_TIMEOUT}; else limit=${firstTimeout}; fi`,
    'echo "Waiting up to $limit for the Ringfence gateway on this node."',
    'ringfence await --timeout $limit &',
    "wait $! || echo 'The app starts without a fence.'",
    `true >${directory}/started || true`,
  ].join('\n');
}

/**
 * Builds the init container, with the same resources and user as the app's container. Any LimitRange, quota or
 * OpenShift SCC that allows the app therefore also allows the init container.
 */
function containerOf(spec: unknown, { image, awaitTimeout }: AwaitContainerOptions): object {
  const app = templateContainerOf(spec);
  const amounts = (kind: 'requests' | 'limits'): object =>
    pick(valueAt(app, ['resources', kind]), ['cpu', 'memory', 'ephemeral-storage']);
  const context = { ...fieldsOf(valueAt(spec, ['securityContext'])), ...fieldsOf(valueAt(app, ['securityContext'])) };
  return {
    name: AWAIT_CONTAINER,
    image,
    // The gateway uses the same image, so it is usually on the node, and the pod starts even if the registry is down.
    imagePullPolicy: 'IfNotPresent',
    command: ['sh', '-c', awaitScript(awaitTimeout || '10m')],
    volumeMounts: [{ name: VOLUME, mountPath: MOUNT_PATH }],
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

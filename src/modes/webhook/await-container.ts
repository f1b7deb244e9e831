/** Builds the init container that delays a member's app until the gateway has fenced its pod. No I/O. */

import { valueAt } from '../../inputs/config/file/fields.ts';
import { AWAIT_CONTAINER, AWAIT_SERVICE_VARIABLE, templateContainerOf } from '../../inputs/kubernetes/fence-wait.ts';
import { fieldsOf, listOf } from '../../inputs/kubernetes/fields.ts';
import type { ContainerLimit } from '../../inputs/kubernetes/limit-range.ts';
import { mayBeOutOfReach } from '../../inputs/kubernetes/pod-platform.ts';
import { withValue } from '../sidecar/changes.ts';
import { NO_ANSWER_MS } from './await-evidence.ts';
import { awaitResources } from './await-resources.ts';

/** The timeout of a pod that cannot tell whether a gateway will ever come. */
const FALLBACK_TIMEOUT = `${NO_ANSWER_MS / 60_000}m`;

/** A shell pattern for the usual names of nodes without gateways. A pod that tolerates all taints can land there. */
const VIRTUAL_NODE_NAMES = 'fargate-*|virtual-kubelet*|virtual-node*';

export interface AwaitContainerOptions {
  readonly image: string;
  /** The longest wait, as a duration. */
  readonly awaitTimeout?: string | undefined;
  /** The pod waits for as long as this Service exists. Its form is NAME.NAMESPACE.svc. */
  readonly awaitService?: string | undefined;
}

/**
 * Returns a copy of the pod's manifest with the init container. `containerLimits` come from the namespace's
 * LimitRanges, and are undefined if unknown.
 */
export function withAwaitContainer(
  pod: unknown,
  options: AwaitContainerOptions,
  containerLimits?: readonly ContainerLimit[],
): unknown {
  const spec = fieldsOf(fieldsOf(pod)['spec']);
  // The new init container goes first, because another init container may be a native sidecar that gossips.
  const initContainers = [containerOf(spec, options, containerLimits), ...listOf(spec['initContainers'])];
  return withValue(pod, ['spec'], { ...spec, initContainers });
}

/**
 * Returns the container's shell script. It succeeds even if the wait fails, so that the app then starts.
 *
 * PID 1 ignores SIGTERM unless it has a handler, and a shell runs handlers only between commands or in `wait`. Without
 * the handler, deleting a waiting pod would take its whole termination grace period.
 */
export function awaitScript(timeout: string | undefined): string {
  return [
    "trap 'exit 143' TERM",
    timeout === undefined
      ? `case $NODE_NAME in ${VIRTUAL_NODE_NAMES}) limit=${FALLBACK_TIMEOUT} ;; *) limit= ;; esac`
      : `limit=${timeout}`,
    // biome-ignore-start lint/suspicious/noTemplateCurlyInString: the shell expands these.
    'echo "Waiting ${limit:+up to $limit }for the Ringfence gateway on node $NODE_NAME."',
    'ringfence await ${limit:+--timeout $limit} &',
    // biome-ignore-end lint/suspicious/noTemplateCurlyInString: the shell expands these.
    "wait $! || echo 'The app starts without a fence.'",
  ].join('\n');
}

function timeoutOf(spec: unknown, { awaitTimeout, awaitService }: AwaitContainerOptions): string | undefined {
  if (awaitTimeout) return awaitTimeout;
  return !awaitService || mayBeOutOfReach(spec) ? FALLBACK_TIMEOUT : undefined;
}

/** Builds the init container, with the app's user. Any OpenShift SCC that allows the app therefore allows it too. */
function containerOf(
  spec: unknown,
  options: AwaitContainerOptions,
  containerLimits: readonly ContainerLimit[] | undefined,
): object {
  const { image, awaitService } = options;
  const app = templateContainerOf(spec);
  const context = { ...fieldsOf(valueAt(spec, ['securityContext'])), ...fieldsOf(valueAt(app, ['securityContext'])) };
  return {
    name: AWAIT_CONTAINER,
    image,
    // The gateway uses the same image, so it is usually on the node, and the pod starts even if the registry is down.
    imagePullPolicy: 'IfNotPresent',
    command: ['sh', '-c', awaitScript(timeoutOf(spec, options))],
    env: [
      { name: 'NODE_NAME', valueFrom: { fieldRef: { fieldPath: 'spec.nodeName' } } },
      // This is not a flag, because a rollback can point the image's tag at a release that would reject the flag.
      ...(awaitService ? [{ name: AWAIT_SERVICE_VARIABLE, value: awaitService }] : []),
    ],
    // If the image is for another architecture, only the log says so. This copies it into the pod's status.
    terminationMessagePolicy: 'FallbackToLogsOnError',
    resources: awaitResources(valueAt(app, ['resources']), containerLimits),
    securityContext: {
      runAsNonRoot: true,
      runAsUser: context['runAsUser'] || 7946,
      ...(context['runAsGroup'] !== undefined && { runAsGroup: context['runAsGroup'] }),
      readOnlyRootFilesystem: true,
      allowPrivilegeEscalation: false,
      capabilities: { drop: ['ALL'] },
      // Set a profile only if the app has one. The Pod Security level `restricted` requires a profile, but OpenShift's
      // SCC `anyuid` rejects all profiles.
      ...(context['seccompProfile'] !== undefined && { seccompProfile: { type: 'RuntimeDefault' } }),
    },
  };
}

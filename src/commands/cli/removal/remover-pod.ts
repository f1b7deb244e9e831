/** The one-off pod that changes a node's leftover nftables rules, and how to read its result. No I/O. */

import { fieldsOf, listOf, textOf } from '../../../inputs/kubernetes/fields.ts';
import { APP_NAME_LABEL } from '../../../modes/gateway/members/known-apps.ts';
import type { RemovalTarget } from './installation.ts';

export type RemovalRound = 'allow' | 'remove';
export type RemoverContainer = Readonly<Record<string, unknown>> & { readonly name: string };

/** `why` is undefined if the container has succeeded. `isRejected` means that the kubelet did not admit the pod. */
export interface RemoverResult {
  readonly why: string | undefined;
  readonly isRejected?: boolean;
}

/** The label whose value identifies one run of the command. */
export const RUN_LABEL = 'ringfence.dev/removal';

/** Both rounds do this, because a gateway that returns after the first must not resume its stored stages. */
const DELETE_STORED_FILES = 'rm -f /var/lib/ringfence/state.json /var/lib/ringfence/state.json.pods*';

const SCRIPTS: Readonly<Record<RemovalRound, string>> = {
  // Rules that cannot be changed, as with an image of 0.4.0, must still stop filtering.
  allow: `${DELETE_STORED_FILES}; ringfence gateway --allow-all || exec ringfence gateway --remove`,
  remove: `${DELETE_STORED_FILES} && exec ringfence gateway --remove`,
};

/** The kubelet's reasons for a container that will not start without help. */
const STUCK = /Image|^CreateContainer/;

/** Has a gateway's privileges and volume names, so that it can also run in a gateway's pod. */
export function removerContainer(name: string, round: RemovalRound, { image }: RemovalTarget): RemoverContainer {
  return {
    name,
    image,
    imagePullPolicy: 'IfNotPresent',
    command: ['sh', '-c', SCRIPTS[round]],
    terminationMessagePolicy: 'FallbackToLogsOnError',
    securityContext: {
      runAsUser: 7946,
      runAsGroup: 7946,
      readOnlyRootFilesystem: true,
      allowPrivilegeEscalation: true,
      capabilities: { drop: ['ALL'], add: ['SYS_ADMIN', 'NET_RAW', 'NET_ADMIN', 'DAC_READ_SEARCH'] },
      seLinuxOptions: { type: 'spc_t' },
      seccompProfile: { type: 'RuntimeDefault' },
    },
    volumeMounts: [
      { name: 'netns', mountPath: '/run/netns', readOnly: true, mountPropagation: 'HostToContainer' },
      { name: 'state', mountPath: '/var/lib/ringfence' },
    ],
  };
}

/**
 * The pod fits on a full node: it bypasses the scheduler, needs no pod IP, and requests nothing. Without the explicit
 * zeros, a LimitRange would add its defaults. Without the label `app.kubernetes.io/instance`, Argo CD ignores the pod.
 */
export function removerPod(node: string, container: object, installation: RemovalTarget, run: string): object {
  const { release, netnsDir = '/var/run/netns', pullSecrets } = installation;
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: {
      generateName: `${release}-remover-`,
      // Istio and Linkerd skip pods in the host's network, so they need no opt-out.
      labels: { [APP_NAME_LABEL]: 'ringfence-remover', [RUN_LABEL]: run, 'kuma.io/sidecar-injection': 'disabled' },
      annotations: { 'consul.hashicorp.com/connect-inject': 'false' },
    },
    spec: {
      nodeName: node,
      hostNetwork: true,
      restartPolicy: 'Never',
      tolerations: [{ operator: 'Exists' }],
      automountServiceAccountToken: false,
      enableServiceLinks: false,
      terminationGracePeriodSeconds: 0,
      imagePullSecrets: pullSecrets.map((name) => ({ name })),
      containers: [{ ...container, resources: { requests: { cpu: '0', memory: '0', 'ephemeral-storage': '0' } } }],
      volumes: [
        { name: 'netns', hostPath: { path: netnsDir, type: 'DirectoryOrCreate' } },
        { name: 'state', hostPath: { path: '/var/lib/ringfence', type: 'DirectoryOrCreate' } },
      ],
    },
  };
}

/** `result` is that of the container `name`, or undefined if it has none yet. */
export function readRemover(pod: unknown, name: string): { uid: string; result: RemoverResult | undefined } {
  const { metadata, status } = fieldsOf(pod);
  return { uid: textOf(fieldsOf(metadata)['uid']), result: resultOf(status, name) };
}

function resultOf(status: unknown, name: string): RemoverResult | undefined {
  const { phase, reason, message, containerStatuses, ephemeralContainerStatuses } = fieldsOf(status);
  const containers = [...listOf(containerStatuses), ...listOf(ephemeralContainerStatuses)].map(fieldsOf);
  const { terminated, waiting } = fieldsOf(containers.find((one) => one['name'] === name)?.['state']);
  const { exitCode, message: log } = fieldsOf(terminated);
  if (exitCode === 0) return { why: undefined };
  if (phase === 'Failed' && reason !== undefined)
    return { why: `the kubelet rejected the pod: ${textOf(message) || reason}`, isRejected: true };
  if (terminated !== undefined) {
    const lastLine = textOf(log).trim().split('\n').at(-1);
    return { why: `the container exited with code ${exitCode}${lastLine ? `: ${lastLine}` : ''}` };
  }
  const { reason: obstacle, message: details } = fieldsOf(waiting);
  if (!STUCK.test(textOf(obstacle))) return undefined;
  return { why: `the image cannot be run, so pass another with --image (${obstacle}: ${textOf(details)})` };
}

/**
 * Builds the commands that remove the kernel rules left behind by deleted gateways. They need only kubectl and a POSIX
 * shell, not the chart. No I/O.
 */

import { fieldsOf, listOf, textOf } from '../../inputs/kubernetes/fields.ts';
import { readAnnotations } from '../../inputs/kubernetes/pod.ts';
import type { Collection } from '../../inputs/kubernetes/watch.ts';
import { APP_NAME_LABEL } from '../../modes/gateway/known-apps.ts';
import { GATEWAY_PODS } from '../../modes/gateway/other-gateways.ts';
import { POD_SECURITY_LABEL } from '../../modes/sidecar/obstacles.ts';
import { type Node, whyUnfit } from './gateway-fit.ts';
import { someOf } from './some-of.ts';

/**
 * The installation details that the chart records on its ClusterRoleBinding. The binding remains even if the gateways'
 * namespace is deleted. Older versions of the chart record only the namespace.
 */
export interface RecordedInstallation {
  readonly uid: string;
  readonly namespace: string | undefined;
  readonly image: string | undefined;
  readonly netnsDir: string | undefined;
  readonly pullSecrets: readonly string[];
}

export interface Removal {
  /** What the user should know before running the command. */
  readonly notes: readonly string[];
  /** A multi-line shell script. */
  readonly command: string;
}

const BINDINGS = `${APP_NAME_LABEL}=ringfence`;

/**
 * The removal pods run a container image with a gateway's privileges. The image name is therefore read from the
 * ClusterRoleBinding, which only an administrator can write, and never from a pod.
 */
export const INSTALLATIONS: Collection<RecordedInstallation> = {
  path: '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings',
  query: { labelSelector: BINDINGS },
  read: readInstallation,
};

/**
 * The name of the DaemonSet that removes the rules. If the gateways' namespace no longer exists, the DaemonSet runs in
 * a namespace with this name too.
 */
const NAME = 'ringfence-removal';

/** How long the pods may take to start, and then to remove the rules, in seconds. */
const STEP_MAX_S = 300;

/**
 * The script schedules the removal for the same moment on all nodes. The delay until then is this many seconds, plus
 * twice the time that the script took to reach all nodes.
 */
const MARGIN_S = 10;

/** How many nodes are contacted concurrently. */
const LANES = 16;

/**
 * Whether the text is safe both in a shell and in quoted YAML. Text from the cluster goes into the commands only if it
 * passes this test.
 */
const isPlain = (text: string): boolean => /^[\w/][\w.:@/-]*$/.test(text);

function readInstallation(object: unknown): RecordedInstallation {
  const { metadata, subjects } = fieldsOf(object);
  const { uid, annotations } = fieldsOf(metadata);
  const noted = readAnnotations(annotations);
  const plain = (value: unknown) => [textOf(value)].find(isPlain);
  return {
    uid: textOf(uid),
    namespace: plain(fieldsOf(listOf(subjects)[0])['namespace']),
    image: plain(noted['image']),
    netnsDir: plain(noted['netns-dir']),
    pullSecrets: textOf(noted['pull-secrets']).split(' ').filter(isPlain),
  };
}

/**
 * Builds the commands that remove the leftover nftables rules. A ring splits if its rules are removed on only some
 * nodes, and the removal pods start many seconds apart. Each pod therefore waits after it starts. Once the script has
 * reached every pod, it tells them all to remove their node's rules at the same moment. The commands use the text in
 * `kubectl` to run kubectl.
 */
export function removalOf(
  installation: RecordedInstallation | undefined,
  nodes: readonly Node[],
  kubectl: string,
): Removal {
  const { namespace = NAME, image, netnsDir, pullSecrets = [] } = installation ?? {};
  const down = nodes.filter(({ isDown }) => isDown).map(({ name }) => name);
  const skipped = [...down, ...nodes.filter(whyUnfit).map(({ name }) => name)].filter(isPlain);
  const command = `sh -eu <<'END'
image=${image ?? `\${RINGFENCE_IMAGE:?export it as the image of the gateways, with its tag}`}
netns=${netnsDir ?? `\${RINGFENCE_NETNS_DIR:-/var/run/netns}`}
ns=${namespace}
refuse_beside_gateways() {
  found=$(${kubectl} get pods -A -l ${GATEWAY_PODS} --field-selector status.phase!=Failed,status.phase!=Succeeded -o name)
  [ -z "$found" ] || { echo "No rule was removed, because these gateways are still running:" $found >&2; exit 1; }
}
on_every_node() { echo "$pods" | xargs -P ${LANES} -I {} ${kubectl} exec -n $ns {} -- sh -c "$1"; }
refuse_beside_gateways
if [ "$(${kubectl} get namespace $ns --ignore-not-found -o 'jsonpath={.status.phase}')" != Active ]; then
  ns=${NAME}
  ${kubectl} create namespace $ns --dry-run=client -o yaml | ${kubectl} apply -f -
fi
${kubectl} label --overwrite namespace $ns ${POD_SECURITY_LABEL}=privileged
${kubectl} delete -n $ns ds/${NAME} --ignore-not-found --cascade=foreground --timeout=${STEP_MAX_S}s
${kubectl} create -n $ns -f - <<YAML
${daemonSetOf(pullSecrets, skipped)}
YAML
${kubectl} rollout status -n $ns ds/${NAME} --timeout=${STEP_MAX_S}s ||
  { echo "No rule was removed, because some of these pods are not running:" >&2; ${kubectl} get pods -n $ns -o wide; exit 1; }
pods=$(${kubectl} get pods -n $ns -l app=${NAME} -o name)
began=$(date +%s)
on_every_node 'ls /run/netns | grep -q . || { echo "No rule was removed, because netnsDir is wrong on $NODE." >&2; exit 1; }'
refuse_beside_gateways
now=$(${kubectl} exec -n $ns ds/${NAME} -- date +%s)
at=$((now + 2 * ($(date +%s) - began) + ${MARGIN_S}))
echo "Removing the rules on all nodes in $((at - now)) s. If the script fails after this point, run it again immediately."
on_every_node "echo $at >/removal/at" || on_every_node "echo $at >/removal/at"
on_every_node 'cd /removal; timeout ${STEP_MAX_S} sh -c "until [ -s code ]; do sleep 1; done"; echo "$NODE: $(cat log)"; grep -qx 0 code'
${kubectl} get gossiprings -A --no-headers -o custom-columns=:metadata.namespace,:metadata.name | while read -r namespace name; do
  ${kubectl} patch gossipring -n "$namespace" "$name" --subresource=status --type=merge -p '{"status": null}'
done
${kubectl} label clusterrolebindings -l ${BINDINGS} ${APP_NAME_LABEL}-
${kubectl} delete -n $ns ds/${NAME}
[ $ns != ${NAME} ] || ${kubectl} delete namespace $ns --wait=false
echo "The rules are removed, and the rings gossip without fences."
END`;
  const notes = [
    image === undefined &&
      `The gateways' image is not known. Export it, with its tag, as RINGFENCE_IMAGE. To look for it in the nodes' image lists, run: ${kubectl} get nodes -o yaml | grep ringfence`,
    netnsDir === undefined && "If you set the chart's netnsDir, export its value as RINGFENCE_NETNS_DIR.",
    pullSecrets.length > 0 &&
      `The pods that remove the rules need the pull secret ${someOf(pullSecrets)}. Kubernetes 1.35 or later requires it even on nodes that still have the image. If the namespace ${namespace} is gone, first recreate the namespace and the secret.`,
    down.length > 0 &&
      `Nodes that are not ready are skipped: ${someOf(down)}. Members that still run on those nodes are cut off until their pods are replaced.`,
  ];
  return { notes: notes.filter((note) => note !== false), command };
}

/**
 * Returns the manifest of the removal DaemonSet. The script puts it in a here-document, where the shell expands
 * `$image` and `$netns`. The pods have the same privileges as the chart's gateways. They have no priority class: the
 * chart's PriorityClass may have been deleted, and any other class might preempt running pods. They request some CPU,
 * because otherwise a busy node would remove its rules late.
 */
function daemonSetOf(pullSecrets: readonly string[], skippedNodes: readonly string[]): string {
  const fields = skippedNodes.map((name) => `{ key: metadata.name, operator: NotIn, values: ["${name}"] }`);
  return `apiVersion: apps/v1
kind: DaemonSet
metadata: { name: ${NAME} }
spec:
  selector: { matchLabels: { app: ${NAME} } }
  template:
    metadata: { labels: { app: ${NAME}, sidecar.istio.io/inject: "false" }, annotations: { linkerd.io/inject: disabled } }
    spec:
      affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: [{
        matchExpressions: [{ key: kubernetes.io/os, operator: In, values: [linux] }], matchFields: [${fields.join(', ')}] }] } } }
      tolerations: [{ operator: Exists }]
      imagePullSecrets: [${pullSecrets.map((name) => `{ name: "${name}" }`).join(', ')}]
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 0
      containers:
        - name: remove
          image: "$image"
          imagePullPolicy: IfNotPresent
          command: [sh, -c, 'cd /removal; until [ -s at ] && [ \\$(date +%s) -ge \\$(cat at) ]; do sleep 0.2; done;
            rm -f /var/lib/ringfence/state.json /var/lib/ringfence/state.json.pods; ringfence gateway --remove >log 2>&1; echo \\$? >code; exec sleep infinity']
          env: [{ name: NODE, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }]
          resources: { requests: { cpu: 50m } }
          securityContext: { runAsUser: 7946, runAsGroup: 7946, readOnlyRootFilesystem: true, allowPrivilegeEscalation: true,
            capabilities: { drop: [ALL], add: [SYS_ADMIN, NET_RAW, NET_ADMIN, DAC_READ_SEARCH] },
            seLinuxOptions: { type: spc_t }, seccompProfile: { type: RuntimeDefault } }
          volumeMounts:
            - { name: netns, mountPath: /run/netns, readOnly: true, mountPropagation: HostToContainer }
            - { name: state, mountPath: /var/lib/ringfence }
            - { name: removal, mountPath: /removal }
      volumes:
        - { name: netns, hostPath: { path: "$netns", type: DirectoryOrCreate } }
        - { name: state, hostPath: { path: /var/lib/ringfence, type: DirectoryOrCreate } }
        - { name: removal, emptyDir: {} }`;
}

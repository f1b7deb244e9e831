/** Finds the gateway pods of one installation. */

import { groups } from '../../base/process/group-by.ts';
import { fieldsOf, listOf } from '../../inputs/kubernetes/fields.ts';
import { type Pod, readPod } from '../../inputs/kubernetes/pod.ts';
import { GATEWAY_PODS } from '../../modes/gateway/installation/other-gateways.ts';
import { RELEASE_LABEL } from '../../modes/gateway/members/known-apps.ts';
import { commandFor } from '../check/target.ts';
import { type Cluster, describeCluster } from './context.ts';
import { explainNoGateways, explainOff } from './inactive.ts';
import { KubectlError, queryKubectl } from './kubectl.ts';
import { forbidden, type InstallationFlags, pluginError, withAdvice } from './messages.ts';

/** The namespace that the documentation installs into. */
const USUAL_NAMESPACE = 'ringfence';

export interface GatewayFilter extends InstallationFlags {
  readonly node?: string | undefined;
}

export interface Installation {
  readonly pods: readonly Pod[];
  /** The running gateways that match the filter, ready ones first. */
  readonly candidates: readonly Pod[];
}

/** Rejects with a CliError unless the filter matches exactly one installation, and a running gateway. */
export async function findInstallation(cluster: Cluster, filter: GatewayFilter): Promise<Installation> {
  const { namespace, release, node } = filter;
  const pods = namespace === undefined ? await searchCluster(cluster) : await searchNamespace(cluster, namespace);
  if (pods.length === 0) throw pluginError((await explainNoGateways(cluster, filter)) ?? notInstalled(cluster, filter));
  const installations = groups(pods, flagsOf);
  const matching = installations.filter(([pod]) => release === undefined || pod.labels[RELEASE_LABEL] === release);
  const [installation] = matching;
  if (installation === undefined || matching.length > 1) {
    const problem = installation === undefined ? `no installation named ${release}` : 'several installations';
    const choices = installations.map(([pod]) => flagsOf(pod)).join(', or ');
    throw pluginError(`${describeCluster(cluster)} has ${problem}. Use ${choices}`);
  }
  const running = installation.filter((pod) => pod.running && (node === undefined || pod.node === node));
  if (running.length === 0) {
    const where = node === undefined ? '' : ` on node ${node}`;
    const error = pluginError(`no gateway is running${where}. See ${listCommand(cluster, installation[0])}`);
    throw withAdvice(error, await explainOff(cluster, filter, installation[0]));
  }
  return { pods: installation, candidates: running.toSorted((a, b) => rankOf(a) - rankOf(b)) };
}

/** The command that shows the state of the pods in a gateway's namespace. */
export function listCommand(cluster: Cluster, { namespace }: Pod): string {
  return `${commandFor('kubectl', cluster)} get pods -n ${namespace} -o wide`;
}

function flagsOf({ namespace, labels }: Pod): string {
  return `-n ${namespace} --release ${labels[RELEASE_LABEL]}`;
}

/**
 * A gateway that is not ready ranks lower, but is still tried. In an emergency, it may be the only gateway that
 * responds.
 */
function rankOf({ ready, leaving }: Pod): number {
  if (leaving) return 2;
  return ready ? 0 : 1;
}

async function searchNamespace(cluster: Cluster, namespace: string): Promise<readonly Pod[]> {
  const pods = await listPods(cluster, `--namespace=${namespace}`);
  if (pods === 'forbidden') throw forbidden('list on pods', namespace);
  return pods;
}

async function searchCluster(cluster: Cluster): Promise<readonly Pod[]> {
  const pods = await listPods(cluster, '--all-namespaces');
  return pods === 'forbidden' ? searchLikelyNamespaces(cluster) : pods;
}

function notInstalled(cluster: Cluster, { namespace }: GatewayFilter): string {
  return namespace === undefined
    ? `${describeCluster(cluster)} has no Ringfence gateways. Choose another cluster with --context, or install them: docs/install/kubernetes.md`
    : `namespace ${namespace} of ${describeCluster(cluster)} has no gateways. Pass the namespace that Ringfence is installed in, or omit -n`;
}

/** The fallback for a user who may not list pods across the cluster. */
async function searchLikelyNamespaces(cluster: Cluster): Promise<readonly Pod[]> {
  const namespaces = [...new Set([USUAL_NAMESPACE, cluster.defaultNamespace ?? USUAL_NAMESPACE])];
  const lists = await Promise.all(namespaces.map((namespace) => listPods(cluster, `--namespace=${namespace}`)));
  const pods = lists.flatMap((list) => (list === 'forbidden' ? [] : list));
  if (pods.length > 0) return pods;
  throw pluginError(
    `you lack the RBAC permission to list pods across the cluster, and no gateway is visible in namespace ${namespaces.join(' or ')}. Pass the gateways' namespace with -n`,
  );
}

async function listPods(cluster: Cluster, scope: string): Promise<readonly Pod[] | 'forbidden'> {
  try {
    const json = await queryKubectl(cluster, ['get', 'pods', scope, `--selector=${GATEWAY_PODS}`, '--output=json']);
    const pods = listOf(fieldsOf(JSON.parse(json))['items']).flatMap((item) => readPod(item) ?? []);
    // Accept only privileged pods as gateways. Anyone who can create a pod can copy a gateway's pod labels, but not its
    // privileges.
    return pods.filter(({ isPrivileged }) => isPrivileged);
  } catch (error) {
    if (!(error instanceof KubectlError)) throw error;
    if (error.isForbidden) return 'forbidden';
    throw pluginError(
      `cannot list pods in ${describeCluster(cluster)}. Check --context and your login: ${error.message}`,
    );
  }
}

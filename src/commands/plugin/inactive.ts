/** Explains why gateways are missing or do nothing: Ringfence is off, was deleted, or its gateways are retired. */

import { parseJson } from '../../base/process/json.ts';
import { fieldsOf, listOf } from '../../inputs/kubernetes/fields.ts';
import { offServiceNameOf } from '../../inputs/kubernetes/off-switch.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/members/known-apps.ts';
import { readStatus } from '../../modes/leader/status/status.ts';
import { INSTALLATIONS } from '../check/recorded-installation.ts';
import { commandFor } from '../check/target.ts';
import type { Cluster } from './context.ts';
import { execArgs } from './exec.ts';
import { runKubectlWithin } from './kubectl.ts';
import { type InstallationFlags, pluginCommand } from './messages.ts';
import { printPageScript } from './probe.ts';
import { PROBE_MAX_MS } from './search.ts';

/** Returns a sentence if the installation of `gateway` is off. Never rejects. */
export async function explainOff(
  cluster: Cluster,
  filter: InstallationFlags,
  gateway?: Pod,
): Promise<string | undefined> {
  const namespace = gateway?.namespace ?? filter.namespace;
  const name = offServiceNameOf(gateway?.labels[RELEASE_LABEL] ?? filter.release ?? 'ringfence');
  const scope = namespace === undefined ? '--all-namespaces' : `--namespace=${namespace}`;
  const services = await list(cluster, ['services', scope, `--field-selector=metadata.name=${name}`]);
  if (services.length === 0) return undefined;
  return `Ringfence is off, so nothing protects the rings. To undo that, run: ${pluginCommand({ ...cluster, ...filter })} on`;
}

/** For a cluster without gateway pods. Returns undefined if it has no trace of an installation. Never rejects. */
export async function explainNoGateways(cluster: Cluster, filter: InstallationFlags): Promise<string | undefined> {
  const [off, bindings, rings] = await Promise.all([
    explainOff(cluster, filter),
    list(cluster, ['clusterrolebindings', `--selector=${INSTALLATIONS.query['labelSelector']}`]),
    list(cluster, ['gossiprings.ringfence.dev', '--all-namespaces']),
  ]);
  if (off !== undefined) return `no gateway exists. ${off}`;
  const namespaces = bindings.map((binding) => INSTALLATIONS.read(binding)?.namespace);
  // The user has named the wrong namespace.
  if (filter.namespace !== undefined && !namespaces.includes(filter.namespace)) return undefined;
  const statuses = rings.flatMap((ring) => readStatus(fieldsOf(fieldsOf(ring)['status'])) ?? []);
  if (bindings.length + statuses.length === 0) return undefined;
  const command = `${pluginCommand({ ...cluster, ...filter })} off`;
  if (statuses.length > 0 && statuses.every(({ verdict }) => verdict === 'Off'))
    return `Ringfence was turned off, and its gateways are gone. If \`off\` did not reach every node, run it again: ${command}`;
  return `the gateways are gone, so nothing protects the rings, whatever the GossipRings say. A gateway that was not running has left its nftables rules behind, which can block new members. Reinstall Ringfence, or remove any such rules with: ${command}`;
}

/** Returns a sentence if `gateway` is retired. Only the metrics of 0.4.0 show that. Never rejects. */
export async function explainRetired(cluster: Cluster, gateway: Pod): Promise<string | undefined> {
  const metrics = await run(cluster, execArgs(gateway, [], ['node', '-e', printPageScript('/metrics')]));
  if (!/^ringfence_gateway_retired(\{.*\})? 1$/m.test(metrics)) return undefined;
  const restart = `${commandFor('kubectl', cluster)} rollout restart -n ${gateway.namespace} ds/${gateway.labels[RELEASE_LABEL]}`;
  return `The gateway on ${gateway.node} is retired, and fences no pod. An uninstall hook or \`ringfence gateway --remove\` does that. To protect the rings again, delete any DaemonSet or Job named *-remover, and run: ${restart}`;
}

/** A failure, such as a missing RBAC permission, counts as an empty list. */
async function list(cluster: Cluster, args: readonly string[]): Promise<readonly unknown[]> {
  return listOf(fieldsOf(parseJson(await run(cluster, ['get', ...args, '--output=json'])))['items']);
}

function run(cluster: Cluster, args: readonly string[]): Promise<string> {
  return runKubectlWithin(cluster, args, PROBE_MAX_MS).catch(() => '');
}

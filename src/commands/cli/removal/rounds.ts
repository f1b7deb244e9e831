/**
 * Removes the nftables rules that no running gateway removes. Leftover rules block a member that has lost its own, so
 * this takes two rounds. The first makes the rules pass all gossip, which is harmless in any order. The second removes
 * them, once nothing filters anywhere.
 */

import { oneLine } from '../../../base/process/exit.ts';
import { groups } from '../../../base/process/group-by.ts';
import { listOf } from '../../../inputs/kubernetes/fields.ts';
import { switchPathOf } from '../../../inputs/kubernetes/off-switch.ts';
import { nodeNameOf, type Pod } from '../../../inputs/kubernetes/pod.ts';
import { listPods } from '../../../inputs/kubernetes/pod-watch.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { readNode, whyUnfit } from '../../check/gateway-fit.ts';
import { getObject, listOthers, listOwnGateways, listOwnRings, type RemovalContext } from './installation.ts';
import type { Failures, Removers } from './removers.ts';

/** By node: why its gateway may still filter, or undefined if it has removed its rules. Other nodes need a remover. */
export type StopOutcome = Map<string, string | undefined>;

/** Logs the nodes that were not reached, and resolves with their number. Rejects with an ApiError. */
export async function removeInRounds(
  context: RemovalContext,
  removers: Removers,
  stopGateways: (gateways: readonly Pod[]) => Promise<StopOutcome>,
): Promise<number> {
  const { api, log } = context;
  const [allNodes, gateways, shared] = await Promise.all([
    listAll(api, [{ path: '/api/v1/nodes', query: {}, read: readNode }]),
    listOwnGateways(context),
    findSharedNodes(context),
  ]);
  const nodes = allNodes.filter((node) => whyUnfit(node) === undefined);
  const up = new Set(nodes.filter(({ isDown }) => !isDown).map(({ name }) => name));
  const served = new Set(gateways.filter(({ ready }) => ready).map(nodeNameOf));
  const failures: Failures = new Map();
  for (const { name, isDown } of nodes) {
    const why = isDown ? 'the node is not ready' : !served.has(name) && shared.get(name);
    if (why) failures.set(name, why);
  }
  const allowed: string[] = [];
  const allowOn = async (isChosen: (node: string) => boolean): Promise<void> => {
    const chosen = [...up].filter((node) => !shared.has(node) && isChosen(node));
    for (const [node, why] of await removers.runOn(chosen, 'allow')) failures.set(node, why);
    allowed.push(...chosen.filter((node) => !failures.has(node)));
  };
  const stopAndAllow = async (): Promise<void> => {
    const outcome = await stopGateways(gateways.filter(({ node = '' }) => up.has(node)));
    for (const [node, why] of outcome) if (why !== undefined) failures.set(node, why);
    await allowOn((node) => served.has(node) && (!outcome.has(node) || failures.has(node)));
  };

  try {
    await Promise.all([allowOn((node) => !served.has(node)), stopAndAllow()]);
    await forgetUninvolved(context, gateways, failures);
    // A node that is down may stay down, and its members are probably dead.
    if (![...failures.keys()].some((node) => up.has(node))) {
      for (const [node, why] of await removers.runOn(allowed, 'remove')) failures.set(node, why);
    } else if (allowed.length > 0) {
      log('Leftover rules now pass all gossip. They stay until every ready node is reached, so no member is cut off.');
    }
  } finally {
    await removers.cleanUp().catch(({ message }: Error) => log(`Could not delete the one-off pods: ${message}`));
  }
  for (const same of groups([...failures].sort(), ([, why]) => why))
    log(`FAILED  ${same.map(([node]) => node).join(', ')}: ${oneLine(same[0][1])}`);
  return failures.size;
}

/** All gateways' rules look alike, so a remover must not run beside a gateway of another installation that is on. */
async function findSharedNodes(context: RemovalContext): Promise<Failures> {
  const shared: Failures = new Map();
  for (const other of await listOthers(context)) {
    if (await getObject(context.api, switchPathOf(other)).catch(() => undefined)) continue;
    const why = `the installation ${other.namespace}/${other.release} runs there, and would lose its rules too. Turn it off first`;
    for (const pod of other.pods) shared.set(nodeNameOf(pod), why);
  }
  return shared;
}

/** Drops the failures of nodes that have neither a gateway nor a pod in a ring's namespace, and so have no rules. */
async function forgetUninvolved(context: RemovalContext, gateways: readonly Pod[], failures: Failures): Promise<void> {
  const withGateway = new Set(gateways.map(nodeNameOf));
  const doubtful = [...failures.keys()].filter((node) => !withGateway.has(node));
  if (doubtful.length === 0) return;
  const rings = await listOwnRings(context);
  // Without GossipRings, the rings may be anywhere.
  if (rings.length === 0) return;
  const namespaces = rings.flatMap(({ namespace, status }) => [namespace, ...listOf(status['namespaces']).map(String)]);
  const used = new Set((await listPods(context.api, [''], namespaces)).map(({ node }) => node));
  for (const node of doubtful) if (!used.has(node)) failures.delete(node);
}

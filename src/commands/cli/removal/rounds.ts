/**
 * Removes the nftables rules that no running gateway removes. Leftover rules block a member that has lost its own, so
 * this takes two rounds. The first makes the rules pass all gossip, which is harmless in any order. The second removes
 * them, once nothing filters anywhere.
 */

import { oneLine } from '../../../base/process/exit.ts';
import { groups } from '../../../base/process/group-by.ts';
import { listOf } from '../../../inputs/kubernetes/fields.ts';
import { type Pod, readPod } from '../../../inputs/kubernetes/pod.ts';
import { podPaths } from '../../../inputs/kubernetes/pod-watch.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { readNode, whyUnfit } from '../../check/gateway-fit.ts';
import {
  type ClusterApi,
  getObject,
  installationNameOf,
  isSameInstallation,
  listAllGateways,
  listOwnGateways,
  listOwnRings,
  otherInstallations,
  type RemovalTarget,
  switchPathOf,
} from './installation.ts';
import type { Failures, Removers } from './removers.ts';

/** What has become of the gateways that were ready. */
export interface StopOutcome {
  /** The nodes whose gateways have confirmed that they remove their own rules. */
  readonly confirmed: ReadonlySet<string>;
  /** The nodes whose gateways may keep filtering, or install their rules again. */
  readonly failures: Failures;
}

/** How the running gateways end their part. Neither method rejects. */
export interface RunningGateways {
  /** Resolves once each of `gateways` has stopped filtering, is about to, or has failed to. */
  stopFiltering(gateways: readonly Pod[]): Promise<StopOutcome>;
  /** Resolves once the confirmed gateways have removed their rules. */
  awaitRemoval(): Promise<void>;
}

export interface RoundsResult {
  readonly failures: Failures;
  /** The nodes that keep rules which pass all gossip, because a node that was not reached may still filter. */
  readonly postponed: readonly string[];
}

/** Rejects with an ApiError if the cluster cannot be read. */
export async function removeInRounds(
  api: ClusterApi,
  installation: RemovalTarget,
  removers: Removers,
  running: RunningGateways,
): Promise<RoundsResult> {
  const [allNodes, gateways] = await Promise.all([
    listAll(api, [{ path: '/api/v1/nodes', query: {}, read: readNode }]),
    listAllGateways(api),
  ]);
  const own = gateways.filter((pod) => isSameInstallation(installationNameOf(pod), installation));
  const nodes = allNodes.filter((node) => whyUnfit(node) === undefined);
  const down = new Set(nodes.filter(({ isDown }) => isDown).map(({ name }) => name));
  const up = nodes.map(({ name }) => name).filter((node) => !down.has(node));
  const shared = await findSharedNodes(api, gateways, installation);
  const failures: Failures = new Map([...down].map((node) => [node, 'the node is not ready']));
  const allowed: string[] = [];
  const allowOn = async (some: readonly string[]): Promise<void> => {
    const ours = some.filter((node) => !shared.has(node));
    for (const [node, why] of await removers.runOn(ours, 'allow')) failures.set(node, why);
    allowed.push(...ours.filter((node) => !failures.has(node)));
  };

  const reachable = own.filter(({ node = '' }) => !down.has(node));
  const served = readyNodesOf(reachable);
  for (const [node, why] of shared) if (!served.has(node) && !down.has(node)) failures.set(node, why);
  const [, confirmed] = await Promise.all([
    allowOn(up.filter((node) => !served.has(node))),
    running.stopFiltering(reachable).then(async (outcome) => {
      for (const [node, why] of outcome.failures) failures.set(node, why);
      await allowOn(up.filter((node) => served.has(node) && !outcome.confirmed.has(node)));
      return [...outcome.confirmed].filter((node) => served.has(node));
    }),
  ]);
  await running.awaitRemoval();
  // A gateway may have crashed since it confirmed.
  const stillServed = readyNodesOf(await listOwnGateways(api, installation));
  await allowOn(confirmed.filter((node) => !stillServed.has(node)));
  await forgetUninvolved(api, installation, own, failures);
  // A node that is down may stay down, and its members are probably dead.
  if ([...failures.keys()].some((node) => !down.has(node))) return { failures, postponed: allowed };
  for (const [node, why] of await removers.runOn(allowed, 'remove')) failures.set(node, why);
  return { failures, postponed: [] };
}

/** Returns the lines that describe the nodes that were not reached. */
export function failureLines({ failures, postponed }: RoundsResult): readonly string[] {
  const sorted = [...failures].sort(([a], [b]) => a.localeCompare(b));
  const lines = groups(sorted, ([, why]) => why).map(
    (same) => `FAILED  ${same.map(([node]) => node).join(', ')}: ${oneLine(same[0][1])}`,
  );
  if (postponed.length === 0) return lines;
  return [
    ...lines,
    'Leftover rules on the other nodes now pass all gossip. They stay until every ready node is reached, so that no member is cut off.',
  ];
}

function readyNodesOf(gateways: readonly Pod[]): ReadonlySet<string | undefined> {
  return new Set(gateways.filter(({ ready }) => ready).map(({ node }) => node));
}

/** All gateways' rules look alike, so a remover must not run beside a gateway of another installation that is on. */
async function findSharedNodes(api: ClusterApi, gateways: readonly Pod[], own: RemovalTarget): Promise<Failures> {
  const shared: Failures = new Map();
  for (const pods of otherInstallations(gateways, own)) {
    const other = installationNameOf(pods[0]);
    if (await getObject(api, switchPathOf(other)).catch(() => undefined)) continue;
    const why = `the installation ${other.namespace}/${other.release} runs there, and would lose its rules too. Turn it off first`;
    for (const { node } of pods) if (node !== undefined) shared.set(node, why);
  }
  return shared;
}

/** Drops the failures of nodes that have neither a gateway nor a pod in a ring's namespace, and so have no rules. */
async function forgetUninvolved(
  api: ClusterApi,
  installation: RemovalTarget,
  gateways: readonly Pod[],
  failures: Failures,
): Promise<void> {
  const withGateway = new Set(gateways.map(({ node, unschedulable }) => node ?? unschedulable?.node));
  const doubtful = [...failures.keys()].filter((node) => !withGateway.has(node));
  if (doubtful.length === 0) return;
  const rings = await listOwnRings(api, installation);
  // Without GossipRings, the rings may be anywhere.
  if (rings.length === 0) return;
  const namespaces = new Set(rings.flatMap(({ namespace, status }) => [namespace, ...listOf(status['namespaces'])]));
  const collections = podPaths([...namespaces].map(String)).map((path) => ({ path, query: {}, read: readPod }));
  const used = new Set((await listAll(api, collections)).map(({ node }) => node));
  for (const node of doubtful) if (!used.has(node)) failures.delete(node);
}

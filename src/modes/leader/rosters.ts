/**
 * Builds each ring's roster: a list of which fence is at which address. Without a roster, every fence would have to
 * query port 9746 of every member. Pure.
 */
import { groupBy } from '../../base/process/group-by.ts';
import type { DigestedRoster, NodeResult } from './collect-reports.ts';
import type { Roster, RosterFence } from './messages.ts';
import { digestOf } from './status/status.ts';

/**
 * Lists a node's fences only if its gateway answered the leader's latest request. A node that did not answer may have
 * lost power, and its addresses may be reused.
 */
export function rostersOf(answers: ReadonlyMap<string, NodeResult>): ReadonlyMap<string, DigestedRoster> {
  const parts = [...answers]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([node, { last, isFresh }]) =>
      (last?.report.rings ?? []).map(({ ring, outsiders, fences }) => ({
        ring,
        outsiders,
        gateway: { node, address: last?.address ?? '' },
        fences: isFresh ? fences.map(rosterFenceOf) : [],
      })),
    );
  const byAddress = groupBy(
    parts.flatMap(({ fences }) => fences),
    ({ addresses }) => addresses,
  );
  const rosters = new Map<string, DigestedRoster>();
  for (const [ring, nodes] of groupBy(parts, (part) => part.ring)) {
    // Gossip may contain members that are not among the pods selected for this ring. Include their fences too, because
    // each fence's entry says which ring its member belongs to.
    const outside = [...new Set(nodes.flatMap(({ outsiders }) => outsiders))].sort();
    const fences = [...nodes.flatMap((node) => node.fences), ...outside.flatMap((one) => byAddress.get(one) ?? [])];
    const roster: Roster = { fences: [...new Set(fences)], gateways: nodes.map(({ gateway }) => gateway) };
    const text = JSON.stringify(roster);
    rosters.set(ring, { roster, digest: digestOf(text), bytes: Buffer.byteLength(text) });
  }
  return rosters;
}

function rosterFenceOf(fence: RosterFence): RosterFence {
  const { addresses, cluster, label, member, appLabel, refusedLabels, stage, starting, isAppAlone, isUnused } = fence;
  const { podUid, podNamespace, podName } = fence;
  return {
    addresses,
    ...(podUid !== undefined && { podUid, podNamespace, podName }),
    cluster,
    label,
    member,
    ...(fence.advertises !== undefined && { advertises: fence.advertises }),
    appLabel,
    ...(refusedLabels && { refusedLabels }),
    stage,
    starting,
    ...(isAppAlone && { isAppAlone }),
    ...(isUnused && { isUnused }),
  };
}

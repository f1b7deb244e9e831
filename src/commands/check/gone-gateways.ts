/**
 * Finds rings that have lost their gateways but still have the gateways' nftables rules. The check cannot see these
 * rules, so it infers them. `helm uninstall` removes the rules, clears the status of the GossipRings, and deletes the
 * chart's ClusterRoleBinding. If a status or the binding remains, the rules are therefore assumed to remain too. No
 * I/O.
 */
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/known-apps.ts';
import type { RingSurvey } from '../../modes/gateway/survey.ts';
import type { RingStatus } from '../../modes/leader/status.ts';
import { type CheckFinding, findingOf } from './finding.ts';
import { someOf } from './some-of.ts';

export interface GatewayFacts {
  readonly rings: readonly RingSurvey[];
  readonly statuses: readonly RingStatus[];
  /** All gateway pods that are not terminating. Undefined if they could not be listed. */
  readonly gateways: readonly Pod[] | undefined;
  /** Whether the cluster has the chart's ClusterRoleBinding. */
  readonly hasBinding: boolean;
}

const WITHOUT_OBJECT: CheckFinding = findingOf(
  'protection_unknown',
  'No gateway is running, but the chart was not uninstalled. If gateways protected this ring, their nftables rules are still in place, and may block new members.',
);

/**
 * Returns a finding for each ring that may have lost its gateways, keyed by ring name. The gateways may have used a
 * different pod selector from this check. The check may then find a ring's GossipRing but none of its pods. The result
 * includes such rings too.
 */
export function findGoneGateways({
  rings,
  statuses,
  gateways,
  hasBinding,
}: GatewayFacts): ReadonlyMap<string, CheckFinding> {
  const findings = new Map<string, CheckFinding>();
  if (hasBinding && gateways?.length === 0) for (const { cluster } of rings) findings.set(cluster, WITHOUT_OBJECT);
  for (const status of statuses) {
    if (status.ring === undefined || status.stage === undefined) continue;
    const ring = rings.find((one) => ringIdOf(one) === status.ring);
    const finding = judgeRing(status, ring, gateways);
    if (finding !== undefined) findings.set(ring?.cluster ?? status.ring, finding);
  }
  return findings;
}

function judgeRing(
  status: RingStatus,
  ring: RingSurvey | undefined,
  gateways: GatewayFacts['gateways'],
): CheckFinding | undefined {
  const highest = status.stages?.at(-1) ?? status.stage;
  const isOpen = highest === 'observe';
  if (gateways === undefined) {
    const text = `Its GossipRing reports stage ${highest}, but the check could not find out whether the ring's gateways are still running.`;
    return isOpen || ring === undefined ? undefined : findingOf('protection_unknown', text);
  }
  const own = gateways.filter(({ labels }) => [undefined, labels[RELEASE_LABEL]].includes(status.release));
  if (own.length === 0) {
    const effect = isOpen ? 'allow all gossip' : 'block new members';
    const wayOn =
      gateways.length === 0
        ? ''
        : ` Reinstall the release ${status.release}. Do not remove the nftables rules. Another Ringfence installation is still running, and its rules would be removed too.`;
    const text = `Its gateways are gone, and its GossipRing is out of date. The pods still have the nftables rules for stage ${highest}, which ${effect}.${wayOn}`;
    return findingOf('gateways_gone', text);
  }
  const served = new Set(own.map(({ node }) => node));
  const members = (ring?.members ?? []).filter(({ pod, fence }) => pod.running && !pod.leaving && fence !== undefined);
  const left = [...new Set(members.flatMap(({ pod }) => pod.node ?? []))].filter((node) => !served.has(node)).sort();
  if (left.length === 0) return undefined;
  return findingOf(
    // The nodes in `left` may never have had a gateway. That is harmless if the ring is at `observe`.
    isOpen ? 'protection_unknown' : 'gateways_gone',
    `It has members on ${someOf(left)}, where no gateway is running. Leftover nftables rules may block new members, but removing the rules from only some nodes can split the ring. Run a gateway on every node that has a member (see the chart's nodeSelector, affinity and tolerations), or move the pods to other nodes.`,
  );
}

/**
 * Finds rings that have lost their gateways, and may still have the gateways' nftables rules. The check cannot see
 * them. `helm uninstall` removes them, clears the GossipRings, and deletes the chart's ClusterRoleBinding. After any
 * other removal, they remain on each node whose gateway was not running. No I/O.
 */
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/members/known-apps.ts';
import type { RingSurvey } from '../../modes/gateway/members/survey.ts';
import type { RingStatus } from '../../modes/leader/status/status.ts';
import { type CheckFinding, findingOf } from './finding.ts';
import type { RecordedInstallation } from './recorded-installation.ts';
import { someOf } from './some-of.ts';

export interface GatewayFacts {
  readonly rings: readonly RingSurvey[];
  readonly statuses: readonly RingStatus[];
  /** All gateway pods that are not terminating. Undefined if they could not be listed. */
  readonly gateways: readonly Pod[] | undefined;
  /** Whether the cluster has the chart's ClusterRoleBinding. */
  readonly hasBinding: boolean;
}

const MAY_HAVE_RULES: CheckFinding = findingOf(
  'protection_unknown',
  'The gateways were deleted without helm uninstall. If one was not running at that time, its nftables rules are still in place, and may block new members.',
);

export interface Removal {
  /** What the user should know before running the command. */
  readonly notes: readonly string[];
  readonly command: string;
}

/** `kubectl` is the start of a kubectl command. */
export function removalOf(installation: RecordedInstallation | undefined, kubectl: string): Removal {
  const command = `${kubectl.replace('kubectl', 'kubectl ringfence')} off`;
  if (installation?.image !== undefined) return { notes: [], command };
  const note = `The gateways' image is not recorded. Export it, with its tag, as RINGFENCE_IMAGE. To look for it in the nodes' image lists, run: ${kubectl} get nodes -o yaml | grep ringfence`;
  return { notes: [note], command: `${command} --image "$RINGFENCE_IMAGE"` };
}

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
  if (hasBinding && gateways?.length === 0) for (const { cluster } of rings) findings.set(cluster, MAY_HAVE_RULES);
  for (const status of statuses) {
    if (status.ring === undefined) continue;
    const ring = rings.find((one) => ringIdOf(one) === status.ring);
    // `kubectl ringfence off` has dealt with the rules, or has said where it could not.
    if (ring !== undefined && status.verdict === 'Off') findings.delete(ring.cluster);
    if (ring !== undefined && status.verdict === 'Uninstalled' && gateways?.length === 0)
      findings.set(ring.cluster, MAY_HAVE_RULES);
    if (status.stage === undefined) continue;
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
        : ` Reinstall the release ${status.release}. Its rules cannot be removed on nodes where another Ringfence installation is still running.`;
    const confirmed = status.confirmedAt === undefined ? '' : ` (last confirmed at ${status.confirmedAt})`;
    const text = `Its gateways are gone, and its GossipRing is out of date${confirmed}. The pods may still have the nftables rules for stage ${highest}, which ${effect}.${wayOn}`;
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

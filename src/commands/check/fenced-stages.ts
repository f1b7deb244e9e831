/** Decides from the GossipRings which rings are fully fenced. No I/O. */
import type { Stage } from '../../core/policy/stage.ts';
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { RingSurvey } from '../../modes/gateway/members/survey.ts';
import { podDigestsOf } from '../../modes/leader/status/pod-digests.ts';
import type { RingStatus } from '../../modes/leader/status/status.ts';

/**
 * Returns the stage of each ring in which every pod has a fence. A status can lag behind the pods, and outlives the
 * gateways. So it must describe the pods that run now, and every member's node must have a ready gateway.
 */
export function fencedStages(
  rings: readonly RingSurvey[],
  statuses: readonly RingStatus[],
  gateways: readonly Pod[],
): ReadonlyMap<string, Stage> {
  const guardedNodes = new Set(gateways.filter(({ ready }) => ready).map(({ node }) => node));
  const stages = new Map<string, Stage>();
  for (const ring of rings) {
    const { stage, members, fenced = 0, podDigests } = statuses.find((status) => status.ring === ringIdOf(ring)) ?? {};
    const running = ring.members.filter(({ pod }) => pod.running && !pod.leaving);
    // With an earlier release's leader or CRD, only the counts can be compared.
    const hasSamePods = podDigests === undefined || podDigestsOf(running).every((one) => podDigests.includes(one));
    const isCovered = hasSamePods && fenced === members && fenced >= running.length;
    if (stage !== undefined && isCovered && running.every(({ pod }) => guardedNodes.has(pod.node)))
      stages.set(ring.cluster, stage);
  }
  return stages;
}

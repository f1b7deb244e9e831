/** Collects the facts for a ring's verdict: the nodes' observations, and what only the leader can detect. Pure. */

import { groups } from '../../../base/process/group-by.ts';
import { stageAbove } from '../../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, lowestOf, STAGE_INDEX, type Stage } from '../../../core/policy/stage.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { type Finding, found } from '../../../report/findings/finding.ts';
import { isoSeconds, nameList } from '../../../report/findings/words.ts';
import { labelSplitFinding } from '../../../report/handover/label-split.ts';
import type { RingObservation, VerdictFacts } from '../../../report/verdict/facts.ts';
import { receivedObservation } from '../../../report/verdict/received.ts';
import type { ReportedRing } from '../messages.ts';
import type { StepDecision } from '../stage/step.ts';
import { finalStageOf } from '../stage/target-stage.ts';
import type { NodeFacts, RingFacts } from './ring-facts.ts';
import type { RingStatus, WaitingPod } from './status.ts';

export function verdictFactsOf(
  facts: RingFacts,
  decision: StepDecision,
  { labelProblem, outsideMembers }: Pick<RingStatus, 'outsideMembers' | 'labelProblem'>,
): VerdictFacts {
  const { ring, wallMs, nodes, specError, gatewayProblems = [], waitingPods = [], before, mirroredMerges } = facts;
  const reports = nodes.flatMap(({ report }) => report ?? []);
  const { stages } = decision;
  const indices = stages.map((stage) => STAGE_INDEX[stage]);
  const [unfenced] = nodes.flatMap(({ waiting }) => waiting);
  const silence = describeUnresponsive(nodes);
  const hasSidecars = reports.some(({ otherStages }) => otherStages.length > 0);
  const outsiders = outsideMembers?.map((address) => escapeText(address));
  return {
    ring,
    wallMs,
    observations: nodes.flatMap((node) => observationOf(node, wallMs) ?? []),
    wereAllAsked: true,
    hasUnobservedFences: hasSidecars || nodes.some(({ isFresh }) => !isFresh),
    gaps: [...(unfenced === undefined ? [] : [`The pod ${unfenced}.`]), ...(silence ? [`${silence}.`] : [])],
    merges: [...(before?.merges ?? []), ...(mirroredMerges ?? [])],
    findings: [
      coverageFinding(facts),
      waitingPods.length > 0 && waitingFinding(ring, waitingPods),
      labelSplitOverNodes(facts),
      ...cutOffOverNodes(reports),
      ...unsupportedKernels(nodes),
      specError !== undefined && found('spec_refused', specError),
      manualStepDown(ring, decision),
      Math.max(...indices) - Math.min(...indices) > 1 && found('stages_apart', stages),
      stages.some((stage) => stage !== 'observe') && unfencedStartFinding(facts),
      labelProblem !== undefined && found('shared_label', labelProblem),
      outsiders && found('admits_by_label', outsiders, ''),
      ...gatewayProblems,
    ],
  };
}

/** A gateway of Ringfence 0.4.0 sends no view. Its fences' stages are known, but not what those fences have done. */
function observationOf({ report, ageMs }: NodeFacts, wallMs: number): RingObservation | undefined {
  if (report === undefined) return undefined;
  const observation = receivedObservation(report, ageMs);
  if (observation.view !== undefined) return observation;
  const active = report.fences.filter(({ isUnused }) => !isUnused);
  const view = {
    fences: active.length,
    stage: lowestOf((active.length > 0 ? active : report.fences).map(({ stage }) => stage)) ?? 'observe',
    members: active.length + report.outsiders.length,
    otherStage: lowestOf(report.otherStages),
    unknownStages: report.outsiders.length,
    since: isoSeconds(wallMs + 1_000),
    merges: [],
  };
  return { ...observation, view };
}

/** Merges the `cut_off` findings that have the same cause, because each node may know only about its own pods. */
function cutOffOverNodes(reports: readonly ReportedRing[]): Finding[] {
  return groups(
    reports.flatMap(({ cutOff }) => cutOff ?? []),
    ({ why }) => why,
  ).map((group) => found('cut_off', { ...group[0], who: [...new Set(group.flatMap(({ who }) => who))].sort() }));
}

function labelSplitOverNodes({ ring, nodes }: RingFacts): Finding | undefined {
  const fences = nodes.flatMap(({ isFresh, report }) => (isFresh ? (report?.fences ?? []) : []));
  const members = fences.flatMap(({ handoverFacts, starting, isAppAlone }) =>
    handoverFacts === undefined || starting ? [] : { ...handoverFacts, isAlone: isAppAlone },
  );
  return labelSplitFinding(ring, members);
}

function waitingFinding(ring: string, pods: readonly WaitingPod[]): Finding {
  return found('pods_waiting', { ring, pods, who: pods.map(({ pod }) => pod) });
}

function unfencedStartFinding({ unfencedStarts }: RingFacts): Finding | undefined {
  if (unfencedStarts === undefined) return undefined;
  const { pods, newPodsProblem } = unfencedStarts;
  return pods.length > 0 || newPodsProblem !== undefined ? found('start_unfenced', unfencedStarts) : undefined;
}

/** Groups the nodes by which kernel modules they lack, and returns one finding for each group. */
function unsupportedKernels(nodes: readonly NodeFacts[]): Finding[] {
  const affected = nodes.flatMap(({ node, kernelProblem: why }) => (why === undefined ? [] : { node, why }));
  return groups(affected, ({ why }) => why).map((group) =>
    found('kernel_unsupported', { nodes: group.map(({ node }) => node).sort(), why: group[0].why }),
  );
}

/** Returns a finding if the reports do not cover the whole ring, or if no node has reported at all. */
function coverageFinding({ ring, nodes, hasOptedOut }: RingFacts): Finding | undefined {
  const isUnfenced = nodes.every(({ report }) => report === undefined);
  if (isUnfenced && hasOptedOut) return found('opted_out', { ring });
  const gossipsElsewhere = nodes.some(({ report }) => report?.verdict.code === 'gossip_port_differs');
  if (nodes.length > 0 && nodes.every(({ isIdle }) => isIdle) && !gossipsElsewhere) return found('no_gossip', { ring });
  const description = describeUnresponsive(nodes);
  if (description !== undefined)
    return found('node_silent', { ring, nodes: unresponsiveNodes(nodes).length, silence: description });
  if (isUnfenced) return found('no_fence', { ring });
  const hasGaps = nodes.some(({ report, waiting }) => report === undefined || waiting.length > 0);
  return hasGaps ? found('pods_unreported', { ring }) : undefined;
}

export function unresponsiveNodes(nodes: readonly NodeFacts[]): readonly NodeFacts[] {
  return nodes.filter(({ whyUnresponsive }) => whyUnresponsive !== undefined);
}

/** Describes the unresponsive nodes. Undefined if every node responds. */
export function describeUnresponsive(nodes: readonly NodeFacts[]): string | undefined {
  const silent = unresponsiveNodes(nodes);
  const [first] = silent;
  if (first === undefined) return undefined;
  const why = silent.length === 1 ? first.whyUnresponsive : `on ${first.node}, ${first.whyUnresponsive}`;
  return `No response from ${nameList(silent.map(({ node }) => node))} (${why})`;
}

function manualStepDown(id: string, { heldAt, target, stages }: StepDecision): Finding | undefined {
  const configured = target?.configured && finalStageOf(target.configured.stage);
  if (heldAt === undefined || configured === undefined || !isBelow(heldAt, configured)) return undefined;
  // Only a command that raises a fence ends the step down, and annotations may have raised all fences above `heldAt`.
  const current = highestOf([heldAt, stages[0]]) as Stage;
  return found('held_down', { id, stage: heldAt, next: lowestOf([stageAbove(current), configured]) as Stage });
}

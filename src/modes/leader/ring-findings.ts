/** The findings of a ring over all nodes: what the gateways report, and what only the elected one can see. Pure. */

import { groups } from '../../base/process/group-by.ts';
import { stageAbove } from '../../control/adoption/stage-guard.ts';
import { isBelow, STAGE_INDEX } from '../../core/policy/stage.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { headlineOf } from '../../report/admin/overview/verdict.ts';
import { type Finding, found, oneOfEachCode, ranked, worstFirst } from '../../report/findings/finding.ts';
import { nameList, sentences } from '../../report/findings/words.ts';
import { endOf } from './goal.ts';
import type { ReportedRing } from './messages.ts';
import type { NodeFacts, RingFacts } from './ring-facts.ts';
import type { RingStatus } from './status.ts';
import type { StepDecision } from './step.ts';

export interface Judged {
  /** The worst first. */
  readonly findings: readonly Finding[];
  readonly verdict: NonNullable<RingStatus['findings']>;
}

export function judgeRing(
  facts: RingFacts,
  decision: StepDecision,
  { labelProblem, wentBack, outsideMembers }: Pick<RingStatus, 'outsideMembers' | 'labelProblem' | 'wentBack'>,
): Judged {
  const { nodes, refusal, gatewayProblems = [] } = facts;
  const reports = nodes.flatMap(({ report }) => report ?? []);
  const gap = gapIn(facts);
  const cutOff = cutOffOverNodes(reports);
  const verdicts = [
    ...cutOff.map((one) => headlineOf([one])),
    // Of equal verdicts the first counts, and a ring is no better protected than at its lowest fence.
    ...informed(reports)
      .toSorted((a, b) => lowestIndex(a) - lowestIndex(b))
      .map(({ verdict }) => verdict),
    ...(gap ? [headlineOf([gap])] : []),
  ];
  const worst = verdicts.reduce((a, b) => (worstFirst(b, a) < 0 ? b : a));
  const [unfenced] = nodes.flatMap(({ waiting }) => waiting);
  const isSilenceUntold = gap?.code === 'node_silent' && worst.code !== gap.code;
  const text = sentences(
    unfenced !== undefined && `The pod ${unfenced}.`,
    worst.text,
    isSilenceUntold && `${silenceOf(nodes)}.`,
  );
  const { heldAt, goal, stages } = decision;
  const isHeld = heldAt !== undefined && isBelow(heldAt, endOf(goal?.configured?.stage ?? heldAt));
  const indices = stages.map((stage) => STAGE_INDEX[stage]);
  const areAllFenced = gap === undefined && reports.flatMap(({ fences }) => fences).length >= facts.pods;
  const findings = ranked([
    gap,
    ...oneOfEachCode([...cutOff, ...reports.flatMap(({ findings = [] }) => findings)]).filter(
      ({ code }) => code !== 'idle',
    ),
    ...unsupportedKernels(nodes),
    refusal !== undefined && found('spec_refused', refusal),
    isHeld && found('held_down', { id: facts.ring, stage: heldAt, next: stageAbove(heldAt) ?? heldAt }),
    Math.max(...indices) - Math.min(...indices) > 1 && found('stages_apart', stages),
    wentBack && found('protection_reduced', { members: wentBack.members, areAllFenced }),
    labelProblem !== undefined && found('shared_label', labelProblem),
    outsideMembers &&
      found(
        'admits_by_label',
        outsideMembers.map((address) => escapeText(address)),
        '',
      ),
    ...gatewayProblems,
  ]);
  // The worst verdict may be that of an earlier release, which reports no findings.
  return {
    verdict: { ...worst, text },
    findings: findings.filter(({ code }) => code !== 'isolated' || worst.kind === 'own'),
  };
}

/** A node that has only idle pods of the ring knows nothing about it, so its verdict counts only if there is no other. */
function informed(reports: readonly ReportedRing[]): readonly ReportedRing[] {
  const active = reports.filter(({ verdict }) => verdict.code !== 'idle');
  return active.length > 0 ? active : reports;
}

function lowestIndex({ fences }: ReportedRing): number {
  return Math.min(...fences.map(({ stage }) => STAGE_INDEX[stage]));
}

/** Each node may know only of its own pods, so the members that are cut off for one reason are named together. */
function cutOffOverNodes(reports: readonly ReportedRing[]): Finding[] {
  return groups(
    reports.flatMap(({ cutOff }) => cutOff ?? []),
    ({ why }) => why,
  ).map((alike) => found('cut_off', { ...alike[0], who: [...new Set(alike.flatMap(({ who }) => who))].sort() }));
}

/** Nodes whose kernels lack the same modules are named together. */
function unsupportedKernels(nodes: readonly NodeFacts[]): Finding[] {
  const affected = nodes.flatMap(({ node, kernelProblem: why }) => (why === undefined ? [] : { node, why }));
  return groups(affected, ({ why }) => why).map((alike) =>
    found('kernel_unsupported', { nodes: alike.map(({ node }) => node).sort(), why: alike[0].why }),
  );
}

/** Without the word of every node, a ring is never called isolated. There is always a gap if no node has reported. */
function gapIn({ ring, nodes, hasOptedOut }: RingFacts): Finding | undefined {
  const isUnfenced = nodes.every(({ report }) => report === undefined);
  if (isUnfenced && hasOptedOut) return found('opted_out', { ring });
  if (nodes.length > 0 && nodes.every(({ isIdle }) => isIdle)) return found('no_gossip', { ring });
  const silence = silenceOf(nodes);
  if (silence !== undefined) return found('node_silent', { ring, nodes: silentAmong(nodes).length, silence });
  if (isUnfenced) return found('no_fence', { ring });
  const hasGaps = nodes.some(({ report, waiting }) => report === undefined || waiting.length > 0);
  return hasGaps ? found('pods_unreported', { ring }) : undefined;
}

export function silentAmong(nodes: readonly NodeFacts[]): readonly NodeFacts[] {
  return nodes.filter(({ silence }) => silence !== undefined);
}

/** Undefined if every node answers. */
export function silenceOf(nodes: readonly NodeFacts[]): string | undefined {
  const silent = silentAmong(nodes);
  const [first] = silent;
  if (first === undefined) return undefined;
  const why = silent.length === 1 ? first.silence : `on ${first.node}, ${first.silence}`;
  return `No answer from ${nameList(silent.map(({ node }) => node))} (${why})`;
}

/** Joins what all nodes report of one ring into the status of its object, and finds the Events that a change is worth. Pure. */

import { groups } from '../../base/process/group-by.ts';
import type { Settling } from '../../control/adoption/settling.ts';
import { type FleetStep, stageAbove, wouldPartReleases } from '../../control/adoption/stage-guard.ts';
import { highestOf, isBelow, STAGE_INDEX } from '../../core/policy/stage.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { RingSpec } from '../../inputs/config/ring-spec.ts';
import { verdictRank } from '../../report/admin/overview/verdict.ts';
import { nameList, sentences, some } from '../../report/admin/overview/words.ts';
import { newestOf } from './fleet-steps.ts';
import { endOf, type GoalFacts } from './goal.ts';
import { LISTED_MAX, type ReportedRing } from './messages.ts';
import { decideLabel, type LabelFacts } from './ring-label.ts';
import { type Condition, digestOf, type RingStatus } from './status.ts';
import { decideStep, type StepDecision } from './step.ts';

/** Characters of a message, and silent nodes that are listed. Every gateway watches every object, so they must stay small. */
const MESSAGE_MAX_CHARS = 1_000;
const SILENT_MAX = 20;
const GATEWAY_PROBLEMS_MAX = 3;

/** What is known of one node that has pods of the ring. */
export interface NodeFacts {
  /** Escaped. */
  readonly node: string;
  /** Undefined while the node has no fence in the ring, or is silent. */
  readonly report: ReportedRing | undefined;
  /** Its pods of the ring that wait for their fence, and why. Nobody has judged the next step for them. */
  readonly waiting: readonly string[];
  /** Whether its gateway answered the last question. Otherwise `report` is an older one. */
  readonly isFresh: boolean;
  /** Why it has not answered for a while, escaped. */
  readonly silence: string | undefined;
  readonly fleetStep?: FleetStep | undefined;
}

export interface RingFacts {
  readonly nowMs: number;
  readonly installation: string;
  readonly generation: number;
  /** The ring's name, escaped. */
  readonly ring: string;
  readonly labelFacts: Pick<LabelFacts, 'ring' | 'isWritten' | 'configuredStages' | 'before' | 'othersWith'>;
  /** The addresses of the pods that people have put into a ring, whichever that is. */
  readonly selectedAddresses?: ReadonlySet<string>;
  readonly app: string;
  readonly pods: number;
  readonly nodes: readonly NodeFacts[];
  readonly ofPods: GoalFacts['ofPods'];
  /** As in the status: escaped sentences. */
  readonly gatewayProblems?: readonly string[];
  /** Whether pods that only the table of known apps has found are in it, or gossip with it. */
  readonly hasUnaskedPods?: boolean;
  /** The accepted spec, as it was written and as it was read. */
  readonly written: RingStatus['settings'];
  readonly spec: RingSpec;
  /** Why the present spec is refused, escaped. */
  readonly refusal: string | undefined;
  /** The status that this installation wrote last. */
  readonly before: RingStatus | undefined;
  readonly settling: Settling | undefined;
}

type Findings = NonNullable<RingStatus['findings']>;
type Finding = Pick<Condition, 'type' | 'status' | 'reason' | 'message'>;

/** The column VERDICT, and the status of the condition Isolated, for each kind of verdict. */
const VERDICTS: Readonly<Record<string, readonly [reason: string, status: Condition['status']]>> = {
  own: ['Isolated', 'True'],
  no_merge_seen: ['NoMergeSeen', 'Unknown'],
  split: ['Split', 'False'],
  merged: ['Merged', 'False'],
};
const UNSURE = ['Unsure', 'Unknown'] as const;

export function ringStatusOf(facts: RingFacts): {
  readonly status: RingStatus;
  readonly settling: Settling | undefined;
  /** Whether fences have yet to take the labels of the status. */
  readonly isRelabelling: boolean;
} {
  const { nowMs, nodes, before, written } = facts;
  const reports = nodes.flatMap(({ report }) => report ?? []);
  const fences = reports.flatMap((report) => report.fences);
  const settings = digestOf(written);
  const waiting = [
    ...nodes.flatMap((node) => node.waiting),
    ...unaskedSplit(facts, reports),
    ...unreportedAnnotations(facts, fences),
  ];
  const isComplete =
    waiting.length === 0 &&
    nodes.every(({ isFresh, report }) => isFresh && (report?.settings ?? settings) === settings);
  const otherStages = reports.flatMap((report) => report.otherStages);
  const labels = decideLabel({
    ...facts.labelFacts,
    fences,
    isComplete: isComplete && otherStages.length === 0,
    isFullyFenced: fences.length >= facts.pods && reports.every(({ outsiders }) => outsiders.length === 0),
    admittedByLabel: admittedByLabel(facts, reports),
  });
  const { labelProblem } = labels.status;
  const decision = decideStep({
    nowMs,
    specified: facts.spec.stage,
    ofPods: facts.ofPods,
    fences,
    otherStages,
    // What the fences found safe under other labels does not count.
    isComplete: isComplete && labels.isInForce && labels.status.secondLabel === undefined,
    before,
    settling: facts.settling,
  });
  // While no fence knows its stage, as after a power cut of all nodes, the ring is where it was.
  const isKnown = fences.some(({ starting }) => !starting);
  const stages = isKnown ? [...decision.stages] : (before?.stages ?? []);
  const silent = nodes.filter(({ silence }) => silence !== undefined);
  const found = findingsOf(
    facts.ring,
    reports,
    silent,
    nodes.some(({ report, waiting }) => report === undefined || waiting.length > 0),
  );
  const [unfenced] = nodes.flatMap((node) => node.waiting);
  const findings = { ...found, text: clipped(sentences(unfenced !== undefined && `The pod ${unfenced}.`, found.text)) };
  const [verdict, isolated] = VERDICTS[findings.kind] ?? UNSURE;
  const next = nextOf(decision, reports, [...(silent.length > 0 ? [silenceOf(silent)] : []), ...waiting]);
  const isolation = { type: 'Isolated', status: isolated, reason: verdict, message: sentenceOf(findings) };
  const problems = (facts.gatewayProblems ?? []).slice(0, GATEWAY_PROBLEMS_MAX).map(clipped);
  const status: RingStatus = {
    ...frameOf(facts, conditionsOf(facts, decision, next, isolation, silent.length > 0)),
    ring: facts.ring,
    settings: written,
    ...labels.status,
    labelProblem: labelProblem && clipped(labelProblem),
    app: facts.app,
    members: facts.pods,
    fenced: fences.filter(({ isUnused }) => !isUnused).length,
    foreign: new Set(reports.flatMap(({ foreigners }) => foreigners)).size,
    stage: stages[0] ?? decision.stages[0],
    stages,
    goal: decision.goal?.stage,
    goalSource: decision.goal?.source,
    configured: decision.goal?.configured,
    verdict,
    findings,
    knocks: knocksOf(reports),
    silentNodes: silent.slice(0, SILENT_MAX).map(({ node }) => node),
    next,
    gatewayProblems: problems.length > 0 ? problems : undefined,
    step: decision.step,
    fleetStep: newestOf(nodes.map(({ fleetStep }) => fleetStep)),
    raisedTo: decision.goal?.raisedTo,
    heldAt: decision.heldAt,
  };
  return { status, settling: decision.settling, isRelabelling: isComplete && !labels.isInForce };
}

/** The pod of another ring does not count, because a merge looks the same. */
function admittedByLabel(
  { selectedAddresses }: RingFacts,
  reports: readonly ReportedRing[],
): LabelFacts['admittedByLabel'] {
  if (reports.every(({ unadmitted }) => unadmitted === undefined)) return undefined;
  const addresses = new Set(reports.flatMap(({ unadmitted = [] }) => unadmitted));
  return [...addresses].filter((address) => !selectedAddresses?.has(address)).map((address) => escapeText(address));
}

/** An earlier release reports a foreigner without a fence only as an outsider that `unadmitted` lacks. An admitted outsider looks the same, until the update. */
function foreignersOf({ foreigners, foreignAddresses, outsiders, unadmitted }: ReportedRing): readonly string[] {
  return [...foreigners, ...(foreignAddresses ?? outsiders.filter((address) => !unadmitted?.includes(address)))];
}

/** A stage in the spec is a person's decision to part two releases. */
function unaskedSplit(
  { hasUnaskedPods = false, spec }: RingFacts,
  reports: readonly ReportedRing[],
): readonly string[] {
  const to = stageAbove(highestOf(reports.flatMap(({ fences }) => fences.map(({ stage }) => stage))) ?? 'observe');
  if (spec.stage !== undefined || !wouldPartReleases(to, reports.flatMap(foreignersOf), () => hasUnaskedPods))
    return [];
  return [
    'It gossips with another release, perhaps on purpose: give the pods of both one ringfence.dev/cluster, or split them by a stage in this spec',
  ];
}

/** A gateway of an earlier release reports no `isRaised` and no `ownStage`, and would take an annotated pod along with any step. */
function unreportedAnnotations({ ofPods, spec }: RingFacts, fences: ReportedRing['fences']): readonly string[] {
  const isAnnotated = ofPods.some((written) => written?.source === 'pod annotation' && written.stage !== 'auto');
  if (spec.stage !== undefined || !isAnnotated || fences.every(({ isRaised }) => isRaised !== undefined)) return [];
  return ['A pod has a stage annotation, so the ring waits until all gateways are updated'];
}

type Frame = Pick<RingFacts, 'nowMs' | 'installation' | 'generation' | 'before'>;

/** The status of an object that stands for no ring. Its settings and its stage stay for the time when the ring's pods come back. */
export function idleStatusOf(
  facts: Frame,
  reason: 'NoPods' | 'Duplicate',
  message: string,
  keepsSettings = false,
): RingStatus {
  const { settings, label, isLabelShared, appLabels, heldAt, raisedTo, stages, goal, goalSource, configured } =
    (keepsSettings && facts.before) || {};
  const conditions = [{ type: 'Ready', status: 'False', reason, message } as const];
  return {
    ...frameOf(facts, conditions),
    members: 0,
    fenced: 0,
    verdict: reason,
    settings,
    label,
    isLabelShared,
    appLabels,
    ...{ heldAt, raisedTo, stages, goal, goalSource, configured },
  };
}

function frameOf({ nowMs, installation, generation, before }: Frame, found: readonly Finding[]) {
  const now = new Date(nowMs).toISOString().replace(/\.\d+/, '');
  const conditions = found.map((one): Condition => {
    const last = before?.conditions.find(({ type, status }) => type === one.type && status === one.status);
    const lastTransitionTime = last?.lastTransitionTime ?? now;
    return { ...one, message: clipped(one.message), observedGeneration: generation, lastTransitionTime };
  });
  return { observedGeneration: generation, installation, conditions };
}

/** The worst verdict of any node. Without the word of every node, a ring is never called isolated. */
function findingsOf(
  ring: string,
  reports: readonly ReportedRing[],
  silent: readonly NodeFacts[],
  hasGaps: boolean,
): Findings {
  const [worst] = reports.map(({ verdict }) => verdict).sort((a, b) => verdictRank(a.kind) - verdictRank(b.kind));
  const unheard = silent.length > 0 && `${silenceOf(silent)}.`;
  if (worst?.kind === 'own' && hasGaps && unheard === false) {
    const text = 'Not every pod has a fence that has reported.';
    return { kind: 'no_merge_seen', head: `No merge seen in ${ring}`, text, short: 'No merge seen' };
  }
  if (worst !== undefined && (unheard === false || verdictRank(worst.kind) < verdictRank('unsure')))
    return { ...worst, head: clipped(worst.head), text: clipped(sentences(worst.text, unheard)) };
  if (unheard === false) return { kind: 'unsure', head: `No pod of ${ring} has a fence`, text: '', short: 'No fence' };
  const short = `${some(silent.length, 'node is', 'nodes are')} silent`;
  return { kind: 'unsure', head: `A part of ${ring} cannot be seen`, text: clipped(unheard), short };
}

/** Frames that were let in matter more than those that were rejected. */
function knocksOf(reports: readonly ReportedRing[]): RingStatus['knocks'] {
  const [worst] = ['let_in', 'rejected'].flatMap(
    (kind) => reports.find(({ knocks }) => knocks.kind === kind)?.knocks ?? [],
  );
  return worst && { ...worst, head: clipped(worst.head), text: clipped(worst.text) };
}

function silenceOf(silent: readonly NodeFacts[]): string {
  const why = silent.length === 1 ? silent[0]?.silence : `on ${silent[0]?.node}, ${silent[0]?.silence}`;
  return `No answer from ${nameList(silent.map(({ node }) => node))} (${why})`;
}

/** `missing` names the nodes and pods whose evidence is missing. */
function nextOf(
  { stages, behindAt = stages[0], isSafe }: StepDecision,
  reports: readonly ReportedRing[],
  missing: readonly string[],
): RingStatus['next'] {
  const stage = behindAt && stageAbove(behindAt);
  const steps = reports.flatMap(({ next }) => (next !== undefined && next.to === stage ? next : []));
  if (stage === undefined || steps.length === 0) return undefined;
  // Most nodes object to the same member, and only the figures in their texts differ.
  const texts = steps.toSorted((a, b) => Number(b.isUnsafe) - Number(a.isUnsafe)).flatMap(({ against }) => against);
  const against = [...missing, ...groups(texts, withoutFigures).map(([first]) => first)];
  const isUnsafe = steps.some((step) => step.isUnsafe);
  return {
    stage,
    readiness: isUnsafe ? 'unsafe' : isSafe ? 'safe' : 'unknown',
    against: against.slice(0, LISTED_MAX.against).map(clipped),
    againstTotal: Math.max(against.length, ...steps.map(({ againstTotal }) => againstTotal)),
  };
}

/** Reconciling and Stalled mean what kstatus takes them for. */
function conditionsOf(
  { refusal, gatewayProblems = [] }: RingFacts,
  decision: StepDecision,
  next: RingStatus['next'],
  isolation: Finding,
  isSilent: boolean,
): readonly Finding[] {
  const stalled = whyStalled(refusal, decision);
  const reconciling = stalled === undefined ? whyReconciling(decision, next) : undefined;
  const isTroubled = isolation.status === 'False' || isSilent || decision.stages.length === 0;
  const unready = stalled ?? whyApart(decision) ?? reconciling ?? (isTroubled ? isolation : undefined);
  const well = { reason: 'AtStage', message: `The ring is at ${decision.stages.join(' and ')}.` };
  const none = { reason: 'None', message: '' };
  const finding = (type: string, is: boolean, { reason, message }: Why): Finding => ({
    type,
    status: is ? 'True' : 'False',
    reason,
    message,
  });
  const { reason, message } = unready ?? well;
  return [
    finding('Ready', unready === undefined, { reason, message: sentences(message, gatewayProblems[0] ?? false) }),
    isolation,
    finding('Reconciling', reconciling !== undefined, reconciling ?? none),
    finding('Stalled', stalled !== undefined, stalled ?? none),
  ];
}

type Why = Pick<Condition, 'reason' | 'message'>;

function whyStalled(refusal: string | undefined, { heldAt, goal }: StepDecision): Why | undefined {
  if (refusal !== undefined)
    return { reason: 'InvalidSpec', message: `The spec is refused, and the ring keeps its settings: ${refusal}.` };
  if (heldAt === undefined || !isBelow(heldAt, endOf(goal?.configured?.stage ?? heldAt))) return undefined;
  const message = `An operator took the ring down to ${heldAt}, which outranks the spec, the values and auto. To take that back, run ringfence stage ${stageAbove(heldAt) ?? heldAt} --fleet --ring NAME in a gateway's pod.`;
  return { reason: 'Held', message };
}

function whyApart({ stages }: StepDecision): Why | undefined {
  const indices = stages.map((stage) => STAGE_INDEX[stage]);
  const message = `There are fences at ${stages.join(' and ')}. Those that are more than one stage apart cut each other off.`;
  return Math.max(...indices) - Math.min(...indices) > 1 ? { reason: 'StagesApart', message } : undefined;
}

function whyReconciling(
  { step, goal, behindAt, highestOther }: StepDecision,
  next: RingStatus['next'],
): Why | undefined {
  if (step !== undefined) return { reason: 'Stepping', message: `The fences go from ${step.from} to ${step.to}.` };
  if (goal !== undefined && highestOther !== undefined && STAGE_INDEX[highestOther] - STAGE_INDEX[goal.atMost] > 1) {
    const message = `Sidecars, gateways of an earlier release or pods with a stage annotation are at ${highestOther}, and the ring stays within one stage of them. Take them down too.`;
    return { reason: 'Waiting', message };
  }
  if (goal === undefined || behindAt === undefined || !isBelow(behindAt, goal.atLeast)) return undefined;
  if (next?.readiness === 'safe')
    return { reason: 'Settling', message: `The step to ${next.stage} is safe, and is taken once it has stayed so.` };
  const how = next?.readiness === 'unsafe' ? 'not safe' : 'not known to be safe';
  const why = next?.against[0] === undefined ? '' : `: ${next.against[0]}`;
  return { reason: 'Waiting', message: `The step to ${stageAbove(behindAt)} is ${how}${why}.` };
}

export interface RingEvent {
  readonly type: 'Normal' | 'Warning';
  readonly reason: string;
  readonly message: string;
}

/** Merges, splits and their ends, steps, and whatever stalls the ring. */
export function eventsOf(before: RingStatus | undefined, after: RingStatus): readonly RingEvent[] {
  const conditionOf = (status: RingStatus | undefined, wanted: string) =>
    status?.conditions.find(({ type }) => type === wanted);
  const events: RingEvent[] = [];
  for (const [type, bad] of [
    ['Isolated', 'False'],
    ['Stalled', 'True'],
  ] as const) {
    const [was, is] = [conditionOf(before, type), conditionOf(after, type)];
    if (is === undefined || is.reason === was?.reason) continue;
    if (is.status === bad) events.push({ type: 'Warning', reason: is.reason, message: is.message });
    else if (type === 'Isolated' && was?.status === bad)
      events.push({ type: 'Normal', reason: is.reason, message: is.message });
  }
  const { step, label, labelProblem } = after;
  if (label !== before?.label && after.ring !== undefined) {
    const message = `The ring takes ${label === undefined ? 'its name as its label' : `the label of its apps, "${label}"`}.`;
    events.push({ type: 'Normal', reason: 'Label', message });
  }
  if (labelProblem !== undefined && labelProblem !== before?.labelProblem)
    events.push({ type: 'Warning', reason: 'SharedLabel', message: labelProblem });
  const known = before?.gatewayProblems?.map(withoutFigures) ?? [];
  for (const message of after.gatewayProblems ?? [])
    if (!known.includes(withoutFigures(message))) events.push({ type: 'Warning', reason: 'Gateways', message });
  if (step !== undefined && step.to !== before?.step?.to) {
    const gap = `Fences at ${after.stages?.join(' and ')} cut each other off, so those at ${step.from} go to ${step.to}.`;
    if (step.closesGap) events.push({ type: 'Warning', reason: 'StagesApart', message: gap });
    else events.push({ type: 'Normal', reason: 'Step', message: `The ring goes from ${step.from} to ${step.to}.` });
  }
  return events;
}

/** Whether two statuses differ in more than the counts and spans of time in their sentences, which change all the time. */
export function differs(a: RingStatus | undefined, b: RingStatus): boolean {
  const essence = (status: RingStatus | undefined) =>
    digestOf(
      status && {
        ...status,
        conditions: status.conditions.map((one) => ({ ...one, message: withoutFigures(one.message) })),
        findings: status.findings && { ...status.findings, text: withoutFigures(status.findings.text) },
        knocks: status.knocks?.kind,
        next: status.next && { ...status.next, against: status.next.against.map(withoutFigures) },
      },
    );
  return essence(a) !== essence(b);
}

/** Figures that stand alone go, with their unit of time. Those in names and addresses stay. */
function withoutFigures(text: string): string {
  return text.replace(/(?<=^|[ (])\d[\d,]*(?: (?:s|min|h)\b)?(?= |[,.;)](?!\d)|$)/g, '#');
}

function sentenceOf({ head, text }: Findings): string {
  return sentences(`${head}.`, text);
}

function clipped(text: string): string {
  return text.length > MESSAGE_MAX_CHARS ? `${text.slice(0, MESSAGE_MAX_CHARS - 3)}...` : text;
}

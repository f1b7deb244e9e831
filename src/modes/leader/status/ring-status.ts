/** Combines the reports of all nodes about one ring into the status of its GossipRing. Pure. */

import { groups } from '../../../base/process/group-by.ts';
import { type FleetStep, isBehind } from '../../../control/adoption/manual-step.ts';
import { longestWait } from '../../../control/adoption/readiness/readiness.ts';
import { spanText } from '../../../control/adoption/readiness/texts.ts';
import type { Settling } from '../../../control/adoption/settling.ts';
import { stageAbove, wouldSeparateReleases } from '../../../control/adoption/stage-guard.ts';
import type { ReportedSignal, WordedAnswer } from '../../../control/api/summaries.ts';
import { joinMerges, mergesKey } from '../../../control/health/past-merges.ts';
import { highestOf, isBelow, STAGE_INDEX, type Stage } from '../../../core/policy/stage.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { keyOf, rowOf, withFenceNames } from '../../../report/findings/finding.ts';
import { isoSeconds, sentences } from '../../../report/findings/words.ts';
import { type DecidedRing, decideVerdict } from '../../../report/verdict/decide.ts';
import { NOT_THE_CAUSE } from '../../../report/verdict/wording.ts';
import { LISTED_MAX, type ReportedRing } from '../messages.ts';
import { decideAllowlistStatus } from '../outside-members.ts';
import { decideLabel, type LabelFacts } from '../ring-label.ts';
import {
  isWithdrawn,
  latestFleetStepOf,
  NO_FLEET_STEP,
  newCommandSince,
  reachedStageOf,
  ringFleetStep,
} from '../stage/fleet-steps.ts';
import { rollbackOf } from '../stage/rollback.ts';
import { decideStep, type StepDecision } from '../stage/step.ts';
import { finalStageOf } from '../stage/target-stage.ts';
import type { NodeFacts, RingFacts } from './ring-facts.ts';
import { describeUnresponsive, unresponsiveNodes, verdictFactsOf } from './ring-findings.ts';
import { statusSignalOf, unreadySignal } from './ring-signals.ts';
import { type Condition, digestOf, type RingStatus, toFleetStepFields, truncateMessage } from './status.ts';

/** The maximum numbers of unresponsive nodes, of pods in each list, and of findings in a status. */
const UNRESPONSIVE_NODES_MAX = 20;
const LISTED_PODS_MAX = 20;
const FINDINGS_MAX = 16;

const MINUTE_MS = 60_000;

type ConditionFields = Pick<Condition, 'type' | 'status' | 'reason' | 'message'>;

/** The value of the VERDICT column and the status of the Isolated condition, for each kind of verdict. */
const VERDICTS: Readonly<Record<string, readonly [reason: string, status: Condition['status']]>> = {
  own: ['Isolated', 'True'],
  no_merge_seen: ['NoMergeSeen', 'Unknown'],
  split: ['Split', 'False'],
  cut_off: ['CutOff', 'False'],
  merged: ['Merged', 'False'],
};
const UNSURE = ['Unsure', 'Unknown'] as const;

export function ringStatusOf(facts: RingFacts): {
  readonly status: RingStatus;
  readonly settling: Settling | undefined;
  /** Whether some fences have yet to switch to the cluster labels that the status specifies. */
  readonly isRelabelling: boolean;
  /** Changes when the status's messages change in meaning. It ignores the counts and durations in them. */
  readonly messageDigest: string;
} {
  const { nowMs, nodes, before, rawSpec } = facts;
  const reports = nodes.flatMap(({ report }) => report ?? []);
  const manualStep = manualStepOf(facts);
  const fences = nodes.flatMap((node) => reportedFencesOf(node, manualStep));
  const settings = digestOf(rawSpec);
  // A pod that is waiting for its fence or for new settings blocks the ring's next stage change. There is one
  // exception. A pod's annotation may ask for a stage that is not safe yet. That stage may become safe only after the
  // ring changes its stage or cluster label. So a pod that waits only for that stage does not block the ring.
  const waiting = nodes.flatMap((node) => node.waiting.filter((text) => !node.waitingForStage?.includes(text)));
  const isComplete =
    waiting.length === 0 &&
    nodes.every(({ isFresh, report }) => isFresh && (report?.settings ?? settings) === settings);
  const otherStages = reports.flatMap((report) => report.otherStages);
  const labels = decideLabel({
    ...facts.labelFacts,
    fences,
    isComplete: isComplete && otherStages.length === 0,
    isFullyFenced: fences.length >= facts.pods && reports.every(({ outsiders }) => outsiders.length === 0),
    allowedOnlyByLabel: allowedOnlyByLabel(facts, reports),
  });
  const { labelProblem } = labels.status;
  const { hasExplicitName } = facts.labelFacts;
  const listing = decideAllowlistStatus({
    ...facts,
    hasExplicitName,
    reports,
    isComplete: nodes.every(({ isFresh }) => isFresh),
  });
  const unconfirmed = unconfirmedSeparation(facts, reports);
  const decision = decideStep({
    nowMs,
    specStage: facts.spec.stage,
    podStages: facts.podStages,
    fences,
    otherStages,
    unresponsiveStage: unresponsiveStageOf(facts, fences),
    // Do not advance the stage while the cluster label is changing, because the fences' safety checks are valid only if
    // all fences used the same label.
    isComplete: isComplete && labels.isApplied && labels.status.secondLabel === undefined && unconfirmed.length === 0,
    before,
    newCommand: newCommandSince(before, manualStep),
    settling: facts.settling,
  });
  // While no fence knows its stage, for example after a power cut of all nodes, the status keeps the previous stages.
  const isKnown = fences.some(({ starting }) => !starting);
  // If a service mesh intercepts every pod's gossip port, the ring gossips without fences. The status must then forget
  // the ring's previous stages. Otherwise a new fence would start at a previous stage, and cut its member off.
  const portsTaken = nodes.reduce((sum, node) => sum + (node.interceptedPods ?? 0), 0);
  const isUnfenced = portsTaken > 0 && portsTaken >= facts.pods;
  const stages = isKnown || isUnfenced ? [...decision.stages] : (before?.stages ?? []);
  const decided = decideVerdict(verdictFactsOf(facts, decision, { labelProblem, ...listing }));
  const findings = truncated(decided.verdict);
  const [ofKind, isolated] = VERDICTS[findings.kind] ?? UNSURE;
  const verdict = rowOf(findings).object?.reason ?? ofKind;
  const missing = [describeUnresponsive(nodes) ?? [], waiting, unconfirmed].flat();
  const next = nextOf(decision, reports, missing);
  const waitMs = missing.length > 0 ? undefined : waitOverNodes(reports, next);
  const message = sentences(`${findings.head}.`, findings.text);
  const isolation = { type: 'Isolated', status: isolated, reason: verdict, message };
  const problems = (facts.gatewayProblems ?? []).map(({ text }) => truncateMessage(text));
  const signals = decided.signals.map((signal) => statusSignalOf(signal, before, facts.wallMs));
  const badSignal = unreadySignal(signals, facts.wallMs);
  const startFields = startFieldsOf(facts);
  // `auto` cannot check the next stage of a ring whose gossip is unreadable, so such a ring has nothing to wait for.
  const isFinal =
    findings.code === 'address_only' && decision.target?.configured?.stage === 'auto' && decision.step === undefined;
  const progress = isFinal ? undefined : whyReconciling(facts, decision, next, waitMs);
  const status: RingStatus = {
    ...baseStatusOf(facts, conditionsOf(facts, decided, progress, decision, isolation, badSignal)),
    ring: facts.ring,
    settings: rawSpec,
    ...labels.status,
    ...listing,
    labelProblem: labelProblem && truncateMessage(labelProblem),
    app: facts.app,
    members: facts.pods,
    fenced: fences.length,
    podDigests: facts.podDigests,
    idle: fences.filter(({ isUnused }) => isUnused).length || undefined,
    ...startFields,
    foreign: new Set(reports.flatMap(({ foreigners }) => foreigners)).size,
    stage: stages[0] ?? decision.stages[0],
    stages,
    otherStage: highestOf(reports.map(({ externalStage }) => externalStage)),
    goal: decision.target?.stage,
    goalSource: decision.target?.source,
    configured: decision.target?.configured,
    verdict,
    findings,
    signals,
    allFindings: decided.findings
      .slice(0, FINDINGS_MAX)
      .map((one) => withFenceNames({ ...one, text: truncateMessage(one.text) })),
    merges: decided.merges.length > 0 ? [...decided.merges] : undefined,
    knocks: decided.knocks && decided.knocks.kind !== 'none' ? truncated(decided.knocks) : undefined,
    silentNodes: unresponsiveNodes(nodes)
      .slice(0, UNRESPONSIVE_NODES_MAX)
      .map(({ node }) => node),
    next,
    gatewayProblems: problems.length > 0 ? problems : undefined,
    step: decision.step,
    ...toFleetStepFields(manualStep ?? (decision.heldAt && NO_FLEET_STEP)),
    rollback: rollbackOf(fences, before, facts.hasCopies),
    raisedTo: decision.target?.raisedTo,
    heldAt: decision.heldAt,
  };
  const { highestOther } = decision;
  const messageDigest = digestOf([
    decided.findings.map(keyOf),
    signals.map(({ state, peers }) => [state, peers]),
    facts.podDigests,
    startFields,
    [findings.protection, findings.isRingfenceRuledOut, findings.seen?.members === findings.seen?.of],
    next?.objections,
    waitMs !== undefined,
    waiting[0] ?? unconfirmed[0],
    mergesKey(decided.merges),
    highestOther,
    manualStep,
    status.rollback,
  ]);
  return { status, messageDigest, settling: decision.settling, isRelabelling: isComplete && !labels.isApplied };
}

/** Returns the fields about the init container that waits for the fence. */
function startFieldsOf({ waitingPods = [], unfencedStarts }: RingFacts): Partial<RingStatus> {
  const listed = <T>(all: readonly T[]): T[] | undefined =>
    all.length > 0 ? all.slice(0, LISTED_PODS_MAX) : undefined;
  const newPodsProblem = unfencedStarts?.newPodsProblem;
  return {
    startUnfenced: unfencedStarts?.pods.length,
    startUnfencedPods: listed(unfencedStarts?.pods ?? []),
    newPodsProblem: newPodsProblem && truncateMessage(newPodsProblem),
    waitingPods: listed(waitingPods),
  };
}

function manualStepOf({ nodes, before, stepsOfFormerNodes = [] }: RingFacts): FleetStep | undefined {
  const started = nodes.flatMap(({ report }) => report?.fences ?? []).filter(({ starting }) => !starting);
  // A user may have lowered the ring's stage with a `--fleet` command. That command stops applying once all fences are
  // above the stage that it set. The leader cannot check this while a node is still starting its fences, because the
  // node's gateway may have stored the lower stage for them.
  const isOpening = ({ report, waiting }: NodeFacts) =>
    waiting.length > 0 && !report?.fences.some(({ starting }) => !starting);
  // Fences that have yet to apply the command are above its stage too, although nobody has raised them.
  const last = latestFleetStepOf([before]);
  const hasYetToApply = ({ report }: NodeFacts) =>
    report?.fences.some(({ starting }) => !starting) && isBehind(report.recordedOrder, last);
  const isComplete = nodes.every((node) => node.isFresh && !isOpening(node) && !hasYetToApply(node));
  const lowest = isComplete ? reachedStageOf(started) : undefined;
  return ringFleetStep({ before, reported: [...nodes, ...stepsOfFormerNodes], lowest });
}

/**
 * Returns the node's fences. `isHeld` marks a fence whose stage a user has lowered manually. A later `--fleet` command
 * may have cancelled that manual change without the node knowing yet. In that case this function clears `isHeld`. The
 * node's gateway will do the same once it learns of the later command. It will not do so for a fence that was lowered
 * without `--fleet` (`afterFleetStep`).
 */
function reportedFencesOf(node: NodeFacts, manualStep: FleetStep | undefined): ReportedRing['fences'] {
  const fences = node.report?.fences ?? [];
  const isStepWithdrawn = node.manualStep !== undefined && isWithdrawn(node, manualStep);
  return isStepWithdrawn ? fences.map((fence) => ({ ...fence, isHeld: fence.isHeldLocally === true })) : fences;
}

function unresponsiveStageOf({ nodes, podStages, spec }: RingFacts, fences: ReportedRing['fences']): Stage | undefined {
  if (spec.stage !== undefined || unresponsiveNodes(nodes).length === 0) return undefined;
  const annotated = podStages.flatMap((podStage) =>
    podStage?.source === 'pod annotation' ? finalStageOf(podStage.stage) : [],
  );
  const reported = fences.filter(({ ownStage }) => ownStage !== undefined);
  return annotated.length > reported.length ? highestOf(annotated) : undefined;
}

/**
 * Returns the addresses of members that are allowed only because they send the cluster label. Pods of other rings are
 * excluded, because such pods may have entered this ring through a merge.
 */
function allowedOnlyByLabel(
  { selectedAddresses }: RingFacts,
  reports: readonly ReportedRing[],
): LabelFacts['allowedOnlyByLabel'] {
  if (reports.every(({ unadmitted }) => unadmitted === undefined)) return undefined;
  const addresses = new Set(reports.flatMap(({ unadmitted = [] }) => unadmitted));
  return [...addresses].filter((address) => !selectedAddresses?.has(address)).map((address) => escapeText(address));
}

/**
 * The next stage change may separate pods that gossip together on purpose. For example, the pods may belong to two Helm
 * releases, or some may already belong to another ring (RingFacts.doubt). In those cases, this function returns a
 * message that blocks the change. A user can confirm the separation by setting a stage in the GossipRing's spec, or by
 * explicitly setting `quarantine: true`.
 */
function unconfirmedSeparation({ spec, doubt }: RingFacts, reports: readonly ReportedRing[]): readonly string[] {
  const to = stageAbove(highestOf(reports.flatMap(({ fences }) => fences.map(({ stage }) => stage))) ?? 'observe');
  const hasQuarantine = reports.every((report) => report.hasQuarantine);
  const isDecided = hasQuarantine || (spec.stage !== undefined && spec.stage !== 'auto');
  if (doubt !== undefined && to === 'accept' && !isDecided)
    return [`${doubt}, or set stage: enforce in the spec of this GossipRing`];
  const foreign = reports.flatMap(({ foreigners, foreignAddresses }) => [...foreigners, ...foreignAddresses]);
  if (!wouldSeparateReleases(to, foreign, isDecided)) return [];
  return [
    'The ring gossips with another Helm release, perhaps on purpose. To keep both releases in one ring, give all their pods the same ringfence.dev/cluster annotation. To separate them, set stage: enforce in the GossipRing of each release',
  ];
}

type StatusContext = Pick<RingFacts, 'wallMs' | 'installation' | 'generation' | 'before'>;

const KEPT_WITHOUT_PODS: readonly (keyof RingStatus)[] = [
  ...(['settings', 'namespaces', 'handovers'] as const),
  ...(['label', 'isLabelShared', 'appLabels', 'needsListing', 'outsideMembers'] as const),
  ...([
    'manualStep',
    'fleetStep',
    'rollback',
    'heldAt',
    'raisedTo',
    'stages',
    'goal',
    'goalSource',
    'configured',
  ] as const),
];

/**
 * Returns the status of an unused GossipRing: either its ring has no pods, or it duplicates another GossipRing. If
 * `keepsSettings` is true, the status keeps the settings and stage for when the ring's pods return.
 */
export function unusedStatusOf(
  facts: StatusContext,
  reason: 'NoPods' | 'Duplicate' | 'Off' | 'Uninstalled',
  message: string,
  keepsSettings = false,
): RingStatus {
  const conditions = [{ type: 'Ready', status: 'False', reason, message } as const];
  const kept = Object.fromEntries(
    KEPT_WITHOUT_PODS.map((key) => [key, keepsSettings ? facts.before?.[key] : undefined]),
  );
  const merges = keepsSettings ? joinMerges(facts.before?.merges ?? [], facts.wallMs) : [];
  const counts = { members: 0, fenced: 0, ...(merges.length > 0 && { merges }) };
  return { ...baseStatusOf(facts, conditions), ...counts, verdict: reason, ...kept };
}

function baseStatusOf({ wallMs, installation, generation, before }: StatusContext, found: readonly ConditionFields[]) {
  const now = isoSeconds(wallMs);
  const conditions = found.map((one): Condition => {
    const last = before?.conditions.find(({ type, status }) => type === one.type && status === one.status);
    const lastTransitionTime = last?.lastTransitionTime ?? now;
    return { ...one, message: truncateMessage(one.message), observedGeneration: generation, lastTransitionTime };
  });
  return { observedGeneration: generation, installation, confirmedAt: now, conditions };
}

function truncated<Answer extends WordedAnswer>(answer: Answer): Answer {
  return { ...answer, head: truncateMessage(answer.head), text: truncateMessage(answer.text) };
}

/**
 * Returns `status.next`, which describes the ring's next stage change. `missing` has a message for each node or pod
 * about which the leader lacks the information to evaluate that change.
 */
function nextOf(
  { stages, lowestMovableStage = stages[0], isSafe }: StepDecision,
  reports: readonly ReportedRing[],
  missing: readonly string[],
): RingStatus['next'] {
  const stage = lowestMovableStage && stageAbove(lowestMovableStage);
  const steps = reports.flatMap(({ next }) => (next !== undefined && next.to === stage ? next : []));
  if (stage === undefined || steps.length === 0) return undefined;
  const reported = steps.flatMap(({ against, objections }) =>
    objections.map((objection, i) => ({ ...objection, text: against[i] ?? '' })),
  );
  const missingEvidence = missing.map((text) => ({ text, cuts: false, key: digestOf(text) }));
  const against = groups(
    [...missingEvidence, ...reported.sort((a, b) => Number(b.cuts) - Number(a.cuts))],
    ({ key }) => key,
  );
  const listed = against.slice(0, LISTED_MAX.against).map(([first]) => first);
  const isUnsafe = steps.some((step) => step.isUnsafe);
  return {
    stage,
    readiness: isUnsafe ? 'unsafe' : isSafe ? 'safe' : 'unknown',
    against: listed.map(({ text }) => truncateMessage(text)),
    objections: listed.map(({ key, cuts }) => ({ key, cuts })),
    againstTotal: Math.max(against.length, ...steps.map(({ againstTotal }) => againstTotal)),
  };
}

/**
 * Returns how long the ring must still wait for its next stage change. Undefined if any node has a problem that waiting
 * alone does not solve.
 */
function waitOverNodes(reports: readonly ReportedRing[], next: RingStatus['next']): number | undefined {
  const steps = reports.flatMap((report) => report.next ?? []);
  return longestWait(steps.filter(({ to, againstTotal }) => to === next?.stage && againstTotal > 0));
}

/**
 * Formats the time at which a wait ends, rounded up to the minute, such as "14:05 UTC". The leader does not rewrite a
 * status just because time passes, so a remaining duration would become wrong.
 */
function timeOfDayText(wallMs: number): string {
  return `${new Date(Math.ceil(wallMs / MINUTE_MS) * MINUTE_MS).toISOString().slice(11, 16)} UTC`;
}

/** Returns the conditions of the status. Reconciling and Stalled follow the kstatus conventions. */
function conditionsOf(
  { gatewayProblems = [] }: RingFacts,
  { findings, verdict: { isRingfenceRuledOut } }: DecidedRing,
  progress: ConditionReason | undefined,
  decision: StepDecision,
  isolation: ConditionFields,
  badSignal: ReportedSignal | undefined,
): readonly ConditionFields[] {
  const effects = findings.flatMap((one) => {
    const { object, verdict } = rowOf(one);
    return object?.effect === undefined ? [] : { ...object, message: one.text, isHeadline: verdict !== undefined };
  });
  const stalled = effects.find(({ effect }) => effect === 'stalled');
  const reconciling = stalled === undefined ? progress : undefined;
  const hasProblems = isolation.status === 'False' || effects.length > 0 || decision.stages.length === 0;
  // Choose the reason why the ring is not Ready. A cut-off member takes precedence over all other reasons. Any other
  // problem that the Isolated condition reports comes last, because users can already see it in that condition.
  const cutOff = findings[0]?.code === 'cut_off' ? isolation : undefined;
  const unready =
    cutOff ??
    stalled ??
    effects.find(({ isHeadline }) => !isHeadline) ??
    reconciling ??
    (hasProblems ? isolation : undefined) ??
    (badSignal && { reason: 'Unhealthy', message: `The signal ${badSignal.name} is bad. ${badSignal.text}` });
  const merge = cutOff && findings.find((one) => rowOf(one).verdict === 'merged');
  const readyReason = { reason: 'AtStage', message: `The ring is at ${decision.stages.join(' and ')}.` };
  const none = { reason: 'None', message: '' };
  const condition = (type: string, is: boolean, { reason, message }: ConditionReason): ConditionFields => ({
    type,
    status: is ? 'True' : 'False',
    reason,
    message,
  });
  const { reason, message } = unready ?? readyReason;
  const cause = isRingfenceRuledOut === true && unready !== isolation && NOT_THE_CAUSE;
  return [
    condition('Ready', unready === undefined, {
      reason,
      message: sentences(message, cause, gatewayProblems[0]?.text ?? false),
    }),
    merge === undefined ? isolation : condition('Isolated', false, { reason: 'Merged', message: merge.text }),
    condition('Reconciling', reconciling !== undefined, reconciling ?? none),
    condition('Stalled', stalled !== undefined, stalled ?? none),
  ];
}

type ConditionReason = Pick<Condition, 'reason' | 'message'>;

function whyReconciling(
  { wallMs }: RingFacts,
  { step, target, lowestMovableStage, highestOther, settleMs = 0 }: StepDecision,
  next: RingStatus['next'],
  waitMs: number | undefined,
): ConditionReason | undefined {
  if (step !== undefined)
    return { reason: 'Stepping', message: `The fences are changing from ${step.from} to ${step.to}.` };
  if (
    target !== undefined &&
    highestOther !== undefined &&
    STAGE_INDEX[highestOther] - STAGE_INDEX[target.atMost] > 1
  ) {
    const message = `Some fences are still at ${highestOther}, and the ring can go at most one stage below them. Lower those fences too. They are in sidecars, or in pods with a stage annotation.`;
    return { reason: 'Waiting', message };
  }
  if (target === undefined || lowestMovableStage === undefined || !isBelow(lowestMovableStage, target.atLeast))
    return undefined;
  if (next?.readiness === 'safe') {
    const when =
      settleMs > 0 ? `that stage has stayed safe for ${spanText(settleMs)}` : 'all members have passed a final check';
    return { reason: 'Settling', message: `Advancing to ${next.stage} is safe. The ring advances once ${when}.` };
  }
  const how = next?.readiness === 'unsafe' ? 'not safe' : 'not known to be safe';
  const why = next?.against[0] === undefined ? '' : `: ${next.against[0]}`;
  const wait = waitMs === undefined ? '' : ` No action is needed: wait until about ${timeOfDayText(wallMs + waitMs)}.`;
  return { reason: 'Waiting', message: `Advancing to ${stageAbove(lowestMovableStage)} is ${how}${why}.${wait}` };
}

/**
 * Whether two statuses differ in anything but their messages. The messages are ignored because the numbers in them
 * change constantly. To find out whether the messages have changed in meaning, compare `messageDigest`.
 */
export function differsBeyondMessages(a: RingStatus | undefined, b: RingStatus): boolean {
  const comparable = (status: RingStatus | undefined) =>
    digestOf(
      status && {
        ...status,
        confirmedAt: undefined,
        conditions: status.conditions.map((one) => ({ ...one, message: '' })),
        findings: status.findings?.kind,
        // If the installed CRD is from an older Ringfence release, the API server prunes these keys. Ignore them, or
        // the leader would rewrite the status in every round.
        allFindings: [],
        merges: undefined,
        signals: [],
        podDigests: [],
        startUnfencedPods: undefined,
        newPodsProblem: undefined,
        waitingPods: undefined,
        manualStep: undefined,
        rollback: undefined,
        labelHandover: undefined,
        knocks: status.knocks?.kind,
        next: status.next && { ...status.next, against: [], objections: [] },
      },
    );
  return comparable(a) !== comparable(b);
}

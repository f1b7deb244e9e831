/** What `/api/v1/status` of a gateway says besides its fences: rings first, then pods by name, then the API server. Keys are part of the API. */

import { onceEach } from '../adoption/readiness/marks.ts';
import {
  type Objection,
  objectionText,
  type Readiness,
  type Step,
  unmarkedNote,
} from '../adoption/readiness/readiness.ts';
import { KEYS_MISMATCH_TEXT } from '../gossip/key-fit.ts';
import { alarmText, warningText } from '../gossip/merge/merged-rings.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../policy/stage.ts';
import { type FenceState, otherPortsNote, type ProcessState } from '../telemetry/fence-state.ts';
import {
  findingsOf,
  type GatewayState,
  type LocalPodState,
  type LocalRing,
  ringsOf,
} from '../telemetry/gateway-state.ts';
import type { PeerText } from '../telemetry/peer-text.ts';
import type { RejectionRow } from '../telemetry/recent-rejections.ts';
import { nextStage } from './adoption.ts';
import { awayStatus, marksStatus } from './hold.ts';
import { time, timeOrNull } from './http.ts';
import { appLabelNote, failedJoinsNote } from './notes.ts';

/** Findings, objections and rejected peers that are listed for a ring. */
const ROWS_MAX = 5;
/** Rejections of a fence that are looked through, and how old they may be, ms. */
const REJECTIONS_MAX = 100;
const LATELY_MS = 600_000;

export function gatewayStatus(gateway: GatewayState, state: ProcessState) {
  const pods = gateway.pods();
  const { isKnown, lastAnswerMs, problem } = gateway.apiServer();
  return {
    node: gateway.node,
    rings: withPods(ringsOf(state.fences), pods).map((ring) => ringStatus(ring, pods, gateway)),
    pods: podsStatus(pods, state),
    apiServer: { isKnown, lastAnswer: timeOrNull(lastAnswerMs), problem: problem ?? null },
    away: awayStatus(state.fences),
  };
}

export function podsStatus(pods: readonly LocalPodState[], { fences, notReady }: ProcessState) {
  return pods.map(({ name, state, rings, why, faults }) => ({
    name,
    rings,
    state,
    why: why ?? null,
    problems: [...faults, ...fencesOf(name, fences).flatMap((fence) => problemsOf(fence, notReady))],
  }));
}

/** Rings of which no member here has a fence are shown too. */
function withPods(rings: readonly LocalRing[], pods: readonly LocalPodState[]): readonly LocalRing[] {
  const known = new Set(rings.map(({ cluster }) => cluster));
  const others = new Set(pods.flatMap((pod) => pod.rings).filter((cluster) => !known.has(cluster)));
  const all = [...rings, ...[...others].map((cluster) => ({ cluster, fences: [] }))];
  return all.sort((a, b) => (a.cluster < b.cluster ? -1 : 1));
}

function fencesOf(pod: string, fences: readonly FenceState[]): readonly FenceState[] {
  // One for each gossip port; a pod's name has no colon.
  return fences.filter(({ config: { name } }) => name === pod || name.startsWith(`${pod}:`));
}

/** What needs an operator at one fence. */
export function problemsOf(fence: FenceState, notReady: ProcessState['notReady']): readonly string[] {
  const { config, tls, inspection } = fence;
  const files = [tls.problem(), inspection.keys.problem()].filter((problem) => problem !== undefined);
  const keys = inspection.keysMismatch() === true ? [KEYS_MISMATCH_TEXT] : [];
  return [
    ...notReady(config.name),
    ...files,
    ...keys,
    ...appLabelNote(fence),
    ...otherPortsNote(fence),
    ...failedJoinsNote(fence),
  ];
}

function ringStatus(ring: LocalRing, pods: readonly LocalPodState[], gateway: GatewayState) {
  const { cluster, fences } = ring;
  const nowMs = fences[0]?.context.now() ?? 0;
  const ours = pods.filter(({ rings }) => rings.includes(cluster));
  const { alarms, warnings } = findingsOf(ring, nowMs) ?? { alarms: [], warnings: [] };
  const stages = fences.map(({ adoption }) => adoption.machine.stage());
  return {
    name: cluster,
    pods: { total: ours.length, fenced: ours.filter(({ state }) => state === 'fenced').length },
    stages: Object.fromEntries(
      STAGES.flatMap((stage) => {
        const count = stages.filter((one) => one === stage).length;
        return count === 0 ? [] : [[stage, count]];
      }),
    ) as Partial<Record<Stage, number>>,
    mergeAlarms: { total: alarms.length, shown: alarms.slice(0, ROWS_MAX).map(alarmText) },
    mergeWarnings: { total: warnings.length, shown: warnings.slice(0, ROWS_MAX).map(warningText) },
    doubt: gateway.doubts().get(cluster) ?? null,
    next: nextStep(fences, gateway),
    rejected: rejectedPeers(fences, nowMs, gateway),
    marks: marksStatus(fences),
  };
}

/** The next step of the fences that are furthest behind; null where there is none. */
function nextStep(fences: readonly FenceState[], { peerText }: GatewayState) {
  const lowest = Math.min(...fences.map(({ adoption }) => STAGE_INDEX[adoption.machine.stage()]));
  const behind = fences.filter(({ adoption }) => STAGE_INDEX[adoption.machine.stage()] === lowest);
  const steps = behind.flatMap((fence) => {
    const to = nextStage(fence);
    return to === undefined ? [] : { ...fence.adoption.evidence.step(to), fence: fence.config.name };
  });
  const [first] = steps;
  if (first === undefined) return null;
  const { readiness, against, marksNotes } = joinSteps(steps);
  const machines = behind.map(({ adoption }) => adoption.machine);
  return {
    to: first.to,
    readiness,
    /** How many fences the step is ahead of, and for how many of them it is safe. */
    fences: steps.length,
    safe: steps.filter(({ readiness }) => readiness === 'safe').length,
    againstTotal: against.length,
    against: against
      .slice(0, ROWS_MAX)
      .map(({ objection, fences }) => ({ text: sayObjection(objection, peerText), cuts: objection.cuts, fences })),
    auto: machines.every((machine) => machine.auto()),
    waitsFor: machines.map((machine) => machine.waitsFor()).find((text) => text !== undefined) ?? null,
    /** What the step would cost where marks do not arrive. It does not stand against the step. */
    marksNote: marksNotes[0] ?? null,
  };
}

/** The same step of several fences as one: the worst readiness, each objection once with the fences that have it, and one note on marks. */
export function joinSteps(steps: readonly (Step & { readonly fence: string })[]) {
  // Most fences say the same of the same member; figures in their texts differ.
  const objections = new Map<string, { objection: Objection; readonly fences: string[] }>();
  for (const { fence, against } of steps) {
    for (const objection of against) {
      const key = JSON.stringify([objection.code, objection.name, objection.address, objection.port]);
      const known = objections.get(key) ?? { objection, fences: [] };
      if (objection.cuts && !known.objection.cuts) known.objection = objection;
      if (!known.fences.includes(fence)) known.fences.push(fence);
      objections.set(key, known);
    }
  }
  const against = [...objections.values()].sort(
    (a, b) => Number(b.objection.cuts) - Number(a.objection.cuts) || b.fences.length - a.fences.length,
  );
  const verdicts = new Set(steps.map((step) => step.readiness));
  const readiness: Readiness = verdicts.has('unsafe') ? 'unsafe' : verdicts.has('unknown') ? 'unknown' : 'safe';
  const marksNotes = unmarkedNote(onceEach(steps.flatMap(({ unmarked = [] }) => unmarked)));
  return { readiness, against, marksNotes } as const;
}

/** Whom gossip does not name, or the rules do not, may be known as a pod. */
function sayObjection(row: Objection, peerText: PeerText): string {
  const { code, name, address, text } = row;
  const isUnclear = name === undefined || code === 'not_admitted';
  const pod = isUnclear && address !== undefined ? peerText({ peer: { address } }) : undefined;
  return pod === undefined ? objectionText(row) : `${pod}: ${text}`;
}

/** Whom the fences of a ring rejected lately, or would at the next stage: each peer once for a reason. */
function rejectedPeers(fences: readonly FenceState[], nowMs: number, { peerText }: GatewayState) {
  const peers = new Map<string, RejectionRow[]>();
  for (const row of fences.flatMap(({ rejections }) => rejections.rejections(REJECTIONS_MAX))) {
    if (nowMs - row.lastMs > LATELY_MS) continue;
    const key = `${row.peer.address} ${row.reason} ${row.wouldRejectAt ?? ''}`;
    peers.set(key, [...(peers.get(key) ?? []), row]);
  }
  const found = [...peers.values()].map((rows) => {
    const latest = rows.reduce((a, b) => (b.lastMs > a.lastMs ? b : a));
    const { peer, reason, label, wouldRejectAt, unlisted, lastMs } = latest;
    return {
      address: peer.address,
      why: peerText({ peer, unlisted }) ?? null,
      directions: [...new Set(rows.map(({ direction }) => direction))].sort(),
      reason,
      label,
      wouldRejectAt: wouldRejectAt ?? null,
      count: rows.reduce((sum, { count }) => sum + count, 0),
      lastSeen: time(lastMs),
    };
  });
  return { total: found.length, shown: found.sort((a, b) => b.count - a.count).slice(0, ROWS_MAX) };
}

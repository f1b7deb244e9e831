/**
 * The gateway section of `/api/v1/status`: the rings, the pods by name, and the state of the API server. The keys are
 * part of the API.
 */

import { groups } from '../../base/process/group-by.ts';
import { type Objection, objectionText } from '../../control/adoption/readiness/readiness.ts';
import type { PodRow } from '../../control/api/overview.ts';
import type { GatewayRingStatus, GatewayStatus, RingStepStatus } from '../../control/api/status.ts';
import type { FenceState } from '../../control/fence/state.ts';
import type { RingReport } from '../../control/ring/report.ts';
import type { GatewayState, LocalPodState } from '../../control/telemetry/gateway-state.ts';
import type { PeerText } from '../../control/telemetry/peer-text.ts';
import { alarmText, warningText } from '../../core/gossip/merge/texts.ts';
import { STAGES, type Stage } from '../../core/policy/stage.ts';
import { problemsOf } from '../findings/of-fence.ts';
import { time } from './http.ts';
import { downtimeStatus, marksStatus } from './kernel-fallback.ts';
import { type StepOverCluster, stepOverCluster } from './overview/cluster.ts';
import type { ProcessState } from './state.ts';

/**
 * The maximum length of each of a ring's lists: merge alarms, merge warnings, reasons not to advance, and rejected
 * peers.
 */
const ROWS_MAX = 5;
const REJECTION_AGE_MAX_MS = 600_000;

export async function gatewayStatus(gateway: GatewayState, state: ProcessState): Promise<GatewayStatus> {
  const reports = new Map((await state.rings.reports()).map((report) => [report.id, report]));
  const pods = gateway.pods();
  const { isKnown, lastAnswerMs, problem } = gateway.apiServer();
  // Include a ring even if none of its pods on this node has a fence.
  const names = [...new Set([...reports.keys(), ...pods.flatMap(({ rings }) => rings)])].sort();
  return {
    node: gateway.node,
    rings: names.map((name) => ringStatus(name, reports.get(name), pods, gateway)),
    pods: podsStatus(pods, state),
    apiServer: {
      isKnown,
      lastAnswer: lastAnswerMs > 0 ? new Date(lastAnswerMs).toISOString() : null,
      problem: problem ?? null,
    },
    isConfined: gateway.whyUnconfined === undefined,
    away: downtimeStatus(state.fences),
  };
}

export function podsStatus(pods: readonly LocalPodState[], process: ProcessState): PodRow[] {
  return pods.map(({ name, state, rings, why, faults }) => {
    const fences = fencesOf(name, process.fences);
    const problems = fences.flatMap((fence) => problemsOf(fence, process).map(({ text }) => text));
    const idlePorts = fences.flatMap(({ adoption }) => (adoption.unusedPort.isIdle() ? adoption.own.port : []));
    return {
      name,
      rings,
      state,
      why: why ?? null,
      problems: [...faults, ...problems],
      ...(idlePorts.length > 0 && { idle: `nothing listens on port ${idlePorts.join(' or ')}` }),
    };
  });
}

function fencesOf(pod: string, fences: readonly FenceState[]): readonly FenceState[] {
  // A pod has one fence per gossip port. The colon is a safe separator, because a pod's name cannot contain one.
  return fences.filter(({ config: { name } }) => name === pod || name.startsWith(`${pod}:`));
}

function ringStatus(
  cluster: string,
  report: RingReport | undefined,
  pods: readonly LocalPodState[],
  gateway: GatewayState,
): GatewayRingStatus {
  const { fences = [], alarms = [], warnings = [], marks } = report ?? {};
  const next = report && stepOverCluster(report, gateway);
  const ours = pods.filter(({ rings }) => rings.includes(cluster));
  return {
    name: cluster,
    pods: { total: ours.length, fenced: ours.filter(({ state }) => state === 'fenced').length },
    stages: Object.fromEntries(
      STAGES.flatMap((stage) => {
        const count = fences.filter((fence) => fence.stage === stage).length;
        return count === 0 ? [] : [[stage, count]];
      }),
    ) as Partial<Record<Stage, number>>,
    mergeAlarms: { total: alarms.length, shown: alarms.slice(-ROWS_MAX).reverse().map(alarmText) },
    mergeWarnings: { total: warnings.length, shown: warnings.slice(0, ROWS_MAX).map(warningText) },
    doubt: gateway.doubts().get(cluster) ?? null,
    next: next === undefined ? null : nextStatus(next, gateway),
    rejected: report === undefined ? { total: 0, shown: [] } : rejectedPeers(report, gateway),
    marks: marksStatus(marks, fences.length),
  };
}

function nextStatus(
  { to, readiness, fences, safe, againstTotal, against, auto, waitsFor, marksNote, elsewhere }: StepOverCluster,
  { peerText }: GatewayState,
): RingStepStatus {
  return {
    to,
    readiness,
    fences,
    safe,
    againstTotal,
    against: [
      ...elsewhere.map(({ text, cuts }) => ({ text, cuts, fences: [] })),
      ...against
        .slice(0, ROWS_MAX)
        .map(({ objection, fences }) => ({ text: sayObjection(objection, peerText), cuts: objection.cuts, fences })),
    ],
    auto,
    waitsFor: waitsFor ?? null,
    marksNote: marksNote ?? null,
  };
}

/**
 * Formats a reason not to change the stage. If the gateway knows the peer's pod, the text names that pod in two cases:
 * gossip has no name for the peer, or the peer is missing from the allowlist.
 */
export function sayObjection(row: Objection, peerText: PeerText): string {
  const { code, name, address, text } = row;
  const isUnclear = name === undefined || code === 'not_admitted';
  const pod = isUnclear && address !== undefined ? peerText({ peer: { address } }) : undefined;
  return pod === undefined ? objectionText(row) : `${pod}: ${text}`;
}

/**
 * Returns the peers that a ring's fences rejected in the last 10 minutes. Also returns the peers that the fences would
 * reject at the next stage. A peer appears once for each reason and cluster label.
 */
function rejectedPeers(
  { fences, clock, nowMs }: RingReport,
  { peerText }: GatewayState,
): GatewayRingStatus['rejected'] {
  const recent = fences
    .flatMap(({ rejections }) => rejections)
    .filter((row) => nowMs - row.lastMs <= REJECTION_AGE_MAX_MS);
  const found = groups(recent, (row) => `${row.peer.address} ${row.reason} ${row.wouldRejectAt} ${row.label}`).map(
    (rows) => {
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
        isExact: rows.every(({ isExact }) => isExact),
        lastSeen: time(clock, lastMs),
      };
    },
  );
  return { total: found.length, shown: found.sort((a, b) => b.count - a.count).slice(0, ROWS_MAX) };
}

/**
 * Builds the response of `/api/v1/adoption`: a fence's stage, which stage changes are safe, and which members block
 * each one. Text from the network is escaped.
 */

import type { Clock } from '../../base/process/clock.ts';
import { groups } from '../../base/process/group-by.ts';
import { reportedCommandOf, stageSettingOf } from '../../control/adoption/missed-command.ts';
import { type Evidence, hasOutdatedFence, type ProbeLeg } from '../../control/adoption/readiness/evidence.ts';
import { unusedFenceOf } from '../../control/adoption/readiness/idle.ts';
import { marksOf } from '../../control/adoption/readiness/marks.ts';
import { type Belonging, reportedLabelOf } from '../../control/adoption/readiness/ownership.ts';
import type { Step } from '../../control/adoption/readiness/readiness.ts';
import type {
  Adoption,
  AdoptionFence,
  AdoptionMember,
  AdoptionProbeLeg,
  AdoptionStep,
  BriefAdoption,
  BriefFence,
} from '../../control/api/adoption.ts';
import type { LabelFallback, ReportedSource } from '../../control/api/peer-parts.ts';
import type { FenceState } from '../../control/fence/state.ts';
import {
  labelledSenders,
  natEndpointOf,
  nextStage,
  podFieldsOf,
  readyToAdvance,
  wantedLabelOf,
} from '../../control/fence/state.ts';
import { fixedPortsOf } from '../../control/fence/unfenced-ports.ts';
import { REFUSALS_MAX } from '../../control/probe/fleet.ts';
import { classifiedMembers } from '../../control/ring/members.ts';
import { sourceText } from '../../core/policy/source.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../../core/policy/stage.ts';
import { escapeBytes, escapeText, hexOf } from '../../core/protocol/codec/text.ts';
import { ringIdOf, ringKeyOf } from '../../inputs/config/resolve.ts';
import { time, timeOrNull } from './http.ts';
import { showUnlabelled } from './peers.ts';
import { showAgainst } from './stage-change.ts';
import type { ProcessState } from './state.ts';

/**
 * The maximum number of members in one response. The same limit applies separately to the list of peers that have
 * stopped sending the cluster label.
 */
export const ADOPTION_ROWS_MAX = 1_000;

/** With `brief`, the response has only the fields that other fences need. */
export function adoptionOf(
  { version, gateway, rings }: Pick<ProcessState, 'version' | 'gateway' | 'rings'>,
  fences: readonly FenceState[],
  brief: boolean,
): BriefAdoption | Adoption {
  const node = gateway === undefined ? {} : { node: gateway.node };
  if (brief) return { version, ...node, ...(gateway?.isOff() && { isOff: true }), fences: fences.map(briefOf) };
  return {
    version,
    ...node,
    ...(gateway !== undefined && { gateways: showGateways(rings) }),
    fences: fences.map((fence) => fullOf(fence, { gateway, rings })),
  };
}

/**
 * The brief response at a member's address, which any pod can read. It leaves out what names other members. A fence
 * needs `refusals` to learn why its member is cut off, so the ring's members and the refused peers still get them.
 */
export function memberAdoptionOf(
  { version }: Pick<ProcessState, 'version'>,
  fences: readonly FenceState[],
  client: string,
): BriefAdoption {
  const describe = (fence: FenceState): BriefFence => {
    const { refusals, ...brief } = briefOf(fence);
    const isConcerned =
      refusals !== undefined &&
      (refusals.some(({ address }) => address === client) || fence.context.admission().admits(client));
    return { ...brief, waitsFor: null, ...(isConcerned && { refusals }) };
  };
  return { version, fences: fences.map(describe) };
}

/**
 * Lists the gateways that share a ring with this gateway, according to the leader's last report. Commands that run with
 * `--fleet` use the list to find those gateways without the API server.
 */
function showGateways(rings: ProcessState['rings']): Adoption['gateways'] {
  const rows = rings.list().flatMap((ring) => ring.gateways().map((gateway) => ({ ...gateway, ring: ring.id })));
  return groups(rows, ({ address }) => address).map((ours) => ({
    node: escapeText(ours[0].node),
    address: ours[0].address,
    rings: ours.map(({ ring }) => ring),
  }));
}

function briefOf(fence: FenceState): BriefFence {
  const { config, adoption, inspection } = fence;
  const { machine } = adoption;
  const { clock } = fence.env;
  const wantedLabel = wantedLabelOf(fence);
  const ports = fixedPortsOf(fence);
  const setting = fence.env.podUid === undefined ? stageSettingOf(config) : 'gateway';
  const command = reportedCommandOf(machine.manualStep(), machine.stage(), setting);
  const refusals = adoption
    .cutOffs()
    .flatMap(({ cause, address, isApp }) =>
      cause.code === 'refused' && !cause.isReportedByPeer ? { address, reason: cause.reason, isApp } : [],
    );
  return {
    name: config.name,
    cluster: ringIdOf(config),
    label: hexOf(config.label),
    ringKey: ringKeyOf(config),
    ...(wantedLabel !== undefined && { wantedLabel }),
    ...(config.isLabelConfirmed && { isLabelConfirmed: true }),
    ...(config.installation !== undefined && { installation: config.installation }),
    ...podFieldsOf(fence),
    member: inspection.gossip?.app() ?? null,
    ...natEndpointOf(fence),
    ...(ports !== undefined && { ports }),
    stage: machine.stage(),
    origin: machine.origin(),
    since: time(clock, machine.sinceMs()),
    auto: machine.auto(),
    waitsFor: machine.waitsFor() ?? null,
    starting: machine.starting(),
    isProvisional: machine.isProvisional(),
    ...(command !== undefined && { command }),
    ...(adoption.loneApp.isIsolated() && { isAppAlone: true }),
    ...(adoption.unusedPort.isUnused() && { isUnused: true }),
    ...(fence.path.whyBypassed?.() !== undefined && { isBypassed: true }),
    ...(refusals.length > 0 && { refusals: refusals.slice(0, REFUSALS_MAX) }),
  };
}

function fullOf(fence: FenceState, { gateway, rings }: Pick<ProcessState, 'gateway' | 'rings'>): AdoptionFence {
  const { evidence } = fence.adoption;
  const { clock } = fence.env;
  const situation = evidence.situation();
  const idle = new Set(situation.idle);
  const rows = [...evidence.evidence(), ...idle].sort(aliveFirst);
  const judged = new Map<string | undefined, Belonging>(classifiedMembers(fence).map((one) => [one.member.name, one]));
  const { arriving = [], missing = [] } = marksOf(situation) ?? {};
  const marks = new Map([
    ...arriving.map((row) => [row.address, 'arrive'] as const),
    ...missing.map((row) => [row.address, 'missing'] as const),
  ]);
  const ring = rings.list().find(({ name }) => name === fence.config.cluster);
  return {
    ...briefOf(fence),
    ...peersWithoutRow(fence, new Set(rows.map(({ address }) => address))),
    at: time(clock, fence.context.now()),
    next: nextStage(fence) ?? null,
    readyToAdvance: readyToAdvance(fence),
    steps: possibleSteps(fence).map((to) => showStep(evidence.step(to))),
    membersTotal: rows.length,
    members: rows.slice(0, ADOPTION_ROWS_MAX).map((row) => ({
      ...showMember(row, judged.get(row.name), clock),
      marks: marks.get(row.address) ?? null,
      ...(idle.has(row) && { idle: unusedFenceOf(row) }),
      whySkipped: gateway?.podAt(row.address)?.whySkipped,
    })),
    fallbacks: showFallbacks(fence, ADOPTION_ROWS_MAX),
    removable: evidence.removable(),
    dns: showDns(fence),
    lastOrder: ring?.lastOrder(),
  };
}

/** Lists the allowlisted addresses that recently sent the cluster label, but at which gossip shows no member. */
function peersWithoutRow(fence: FenceState, rows: ReadonlySet<string>): Partial<AdoptionFence> {
  const { adoption, context, inspection } = fence;
  const { tableMs, nowMs, windowMs } = adoption.evidence.situation();
  const peers = labelledSenders(fence, windowMs, nowMs).filter(
    (address) => !rows.has(address) && context.admission().admits(address) && !adoption.own.has(address),
  );
  if (peers.length === 0) return {};
  if (tableMs <= 0) return { labelledPeers: peers.slice(0, ADOPTION_ROWS_MAX) };
  const former = new Set(inspection.gossip?.members(nowMs).map(({ address }) => address));
  const unjoinedPeers = peers.filter((address) => !former.has(address)).slice(0, ADOPTION_ROWS_MAX);
  return unjoinedPeers.length === 0 ? {} : { unjoinedPeers };
}

/** Returns the stages that the fence can move to, in order. */
function possibleSteps({ config, adoption }: FenceState): readonly Stage[] {
  const top = STAGE_INDEX[config.ceiling?.stage ?? 'enforce'];
  const bottom = STAGE_INDEX[config.floor];
  const present = adoption.machine.stage();
  return STAGES.filter((to) => to !== present && STAGE_INDEX[to] <= top && STAGE_INDEX[to] >= bottom);
}

function showStep({ to, readiness, againstTotal, against, notes }: Step): AdoptionStep {
  return { to, readiness, againstTotal, against: against.map(showAgainst), notes };
}

/** Lists up to `limit` peers that used to send the cluster label, but have gone back to sending unlabelled frames. */
export function showFallbacks({ adoption, env: { clock } }: FenceState, limit: number): LabelFallback[] {
  return adoption.evidence
    .labelRegressions()
    .slice(0, limit)
    .map(({ name, address, lastMs }) => ({
      name: name === undefined ? null : escapeText(name),
      address,
      last: time(clock, lastMs),
    }));
}

/** A DNS answer can have thousands of addresses, and the status repeats it for each fence. */
const ANSWER_ADDRESSES_MAX = 20;

/** Lists each source of the fence's allowlist, with its last result. */
export function showDns({ adoption, env: { clock } }: FenceState): ReportedSource[] {
  return adoption.admission.sources().map(({ lastSuccessMs, problem, addresses, answer, ...source }) => ({
    name: escapeText(sourceText(source)),
    lastSuccess: timeOrNull(clock, lastSuccessMs),
    problem: problem ?? null,
    addresses,
    kind: source.kind,
    ...(answer && {
      origin: escapeText(answer.origin),
      answer: [...answer.addresses].sort().slice(0, ANSWER_ADDRESSES_MAX),
    }),
  }));
}

function aliveFirst(a: Evidence, b: Evidence): number {
  const rank = ({ state }: Evidence) => (state === 'alive' || state === 'suspect' ? 0 : state === undefined ? 1 : 2);
  const who = ({ name, address, port }: Evidence) => `${name ?? ''} ${address} ${port}`;
  return rank(a) - rank(b) || (who(a) < who(b) ? -1 : 1);
}

/** `belonging` is undefined if gossip has no member at the address. */
function showMember(row: Evidence, belonging: Belonging | undefined, clock: Clock): AdoptionMember {
  const { probe, fence, unlabelled } = row;
  const { name, address, port, state, listed, admitted, ambiguous, ownMs } = row;
  const foreignLabel = reportedLabelOf(row);
  return {
    name: name === undefined ? null : escapeText(name),
    address,
    port,
    state: state ?? null,
    inDns: listed,
    admitted,
    ambiguous,
    foreignLabel: foreignLabel === undefined ? null : escapeBytes(foreignLabel),
    quarantined: row.quarantined === true,
    lastOwn: timeOrNull(clock, ownMs),
    unlabelled: showUnlabelled(unlabelled, clock),
    probe: probe === undefined ? null : { packet: showLeg(probe.packet, clock), stream: showLeg(probe.stream, clock) },
    fence:
      fence === undefined
        ? null
        : {
            outcome: fence.outcome,
            stage: fence.outcome === 'fence' ? fence.stage : null,
            problem: fence.outcome === 'unknown' ? fence.problem : null,
            at: time(clock, fence.atMs),
            ...(hasOutdatedFence(row) && { isOutdated: true }),
          },
    belongs: belonging?.belongs ?? null,
    evidence: belonging?.evidence ?? null,
  };
}

function showLeg(leg: ProbeLeg | undefined, clock: Clock): AdoptionProbeLeg {
  if (leg === undefined) return null;
  const { askedMs, answeredMs, answer, silentSinceMs } = leg;
  return {
    asked: timeOrNull(clock, askedMs),
    answered: timeOrNull(clock, answeredMs),
    answer: answer ?? null,
    silentSince: timeOrNull(clock, silentSinceMs),
  };
}

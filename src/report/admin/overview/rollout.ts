/**
 * Builds the overview of a ring's stages. It shows how many fences are at each stage, whether the next stage is safe,
 * and which command advances the ring.
 */

import { currentStageOf } from '../../../control/adoption/readiness/evidence.ts';
import { waitText } from '../../../control/adoption/readiness/texts.ts';
import type { RingStep } from '../../../control/ring/next-step.ts';
import { objectionKey } from '../../../control/ring/next-step.ts';
import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../../../core/policy/stage.ts';
import { formatEndpoint } from '../../../core/protocol/address.ts';
import { escapeBytes, escapeText, shellWord } from '../../../core/protocol/codec/text.ts';
import { ringKeyOf } from '../../../inputs/config/resolve.ts';
import { isLoopback } from '../../../proxy/addresses.ts';
import type { Endpoint } from '../../../proxy/contract.ts';
import { IN_ANY_GATEWAY, podProgram } from '../../findings/commands.ts';
import type { RingReading } from '../../findings/reading.ts';
import { andList, asSentence, nameList, sentences, shortName } from '../../findings/words.ts';
import { DEFAULT_ADMIN, time } from '../http.ts';
import type { StepOverCluster } from './cluster.ts';
import { foreignPeerTest } from './doubts.ts';
import { remainingRepairOf } from './merge.ts';
import type { Advice, Ladder, NextStep, Obstacle, Rung } from './model.ts';

/** The overview lists at most this many reasons not to advance, and this many notes. `ringfence stage` lists more. */
const ROWS_MAX = 20;

const DOES: Readonly<Record<Stage, string>> = {
  observe: 'Monitors gossip without filtering it.',
  accept: "Rejects gossip that has another cluster's label, or comes from an address that is not on the allowlist.",
  label: 'Adds the cluster label to all outbound gossip.',
  enforce: 'Rejects all gossip without the cluster label.',
};

const ACCEPT_WITHOUT_ALLOWLIST = "Rejects gossip that has another cluster's label.";

/** The facts about the process that determine the flags of a suggested command. */
export interface CommandTarget {
  readonly admin: Endpoint;
  readonly isGateway: boolean;
  /** Whether the process has a write token, which `--fleet` needs. */
  readonly takesToken: boolean;
  /** How many fences the process has, in all rings. */
  readonly fences: number;
}

export function rolloutOf(ring: RingReading, step: StepOverCluster | undefined, target: CommandTarget): Ladder {
  const ofUnreadable = unreadAdvice(ring);
  const next = step === undefined || ofUnreadable !== undefined ? null : nextOf(ring, step, target);
  const repair = remainingRepairOf(ring, next);
  return {
    stage: ring.lowest.stage,
    since: time(ring.clock, ring.lowest.stageSinceMs),
    advice: ofUnreadable ?? (step === undefined ? topAdvice(ring) : stepAdvice(ring, step)),
    rungs: stagesOf(ring),
    next,
    ...(repair !== undefined && { repair }),
  };
}

function stagesOf({ fences, members, lowest }: RingReading): Rung[] {
  const local = new Set(fences.map(({ app }) => app));
  const others = members
    .filter(({ member }) => isAliveOrSuspect(member) && !local.has(member.name))
    .flatMap(({ directEvidence }) => currentStageOf(directEvidence?.fence) ?? []);
  const all = [...fences.map(({ stage }) => stage), ...others];
  const does = lowest.admission.hasRules ? DOES : { ...DOES, accept: ACCEPT_WITHOUT_ALLOWLIST };
  return STAGES.map((stage) => ({ stage, does: does[stage], fences: all.filter((one) => one === stage).length }));
}

function unreadAdvice({ lowest: { stage, unreadProtection } }: RingReading): Advice | undefined {
  if (unreadProtection === undefined) return undefined;
  const text = 'The safety checks for a higher stage need the keys or certificates.';
  return {
    kind: 'top',
    head: `The ring stays at ${stage}`,
    text: stage === 'enforce' ? 'It is the last stage.' : text,
    short: `${stage}, gossip is unreadable`,
  };
}

function topAdvice({ lowest: { stage, config, isIdle } }: RingReading): Advice {
  if (isIdle) {
    const text = "If the app starts to gossip, its fence will be at the ring's stage.";
    return { kind: 'top', head: "An idle fence follows its ring's stage", text, short: `${stage}, follows the ring` };
  }
  if (stage === 'enforce') {
    const text = `Only gossip with the cluster label ${shortName(escapeBytes(config.label, config.label.length))} is allowed.`;
    return { kind: 'top', head: 'At enforce, the last stage', text, short: 'enforce, the last stage' };
  }
  const head = `This fence cannot advance beyond ${stage}`;
  return {
    kind: 'top',
    head,
    text: config.ceiling === undefined ? '' : asSentence(config.ceiling.why),
    short: `${stage}, the highest possible`,
  };
}

function stepAdvice(ring: RingReading, { to, readiness: kind, against, againstTotal, waitMs }: RingStep): Advice {
  const { stage } = ring.lowest;
  if (kind === 'safe') {
    const text = 'None of your members would be cut off.';
    return { kind, head: `Safe to advance to ${to}`, text, short: `${stage}, safe to advance` };
  }
  if (kind === 'unknown') {
    const text =
      waitMs === undefined
        ? 'The safety check does not have enough information.'
        : `The safety check needs more time: ${waitText(waitMs)}.`;
    return { kind, head: `Not known yet whether ${to} is safe`, text, short: `${stage}, ${to} not known to be safe` };
  }
  const cut = obstaclesOf(ring, against).filter(({ cuts }) => cuts);
  const namesOf = (isForeign: boolean) =>
    cut
      .filter(({ mayBeForeign = false }) => mayBeForeign === isForeign)
      .map(({ name, address }) => name ?? address ?? 'the app behind the fence');
  const [own, foreign] = [namesOf(false), namesOf(true)];
  // `against` lists the reasons not to advance, and may be truncated. It starts with the members that would be cut off.
  // So more such members can exist only if they fill the whole list.
  const atLeast = cut.length === against.length && againstTotal > cut.length ? 'at least ' : '';
  const text = sentences(
    cut.length === 0 && 'A fence on another node reports that advancing would cut off a member.',
    own.length > 0 && `Advancing would cut off ${atLeast}${nameList(own)}.`,
    foreign.length > 0 &&
      `Advancing would block ${atLeast}${nameList(foreign)}, which may be foreign. Check the ownership first.`,
  );
  return { kind, head: `Do not advance to ${to} yet`, text, short: `${stage}, ${to} is not safe` };
}

function nextOf(ring: RingReading, step: StepOverCluster, target: CommandTarget): NextStep {
  const { to, against, againstTotal, marksNote, notes, auto, caution = '' } = step;
  const { flags, ...whom } = whomToAsk(ring, to, target);
  const admin = localEndpoint(target.admin);
  const url = `http://${formatEndpoint(admin)}`;
  // Do not suggest `--fleet` if a fence is already above the next stage, because the command would lower that fence. Do
  // not suggest `--fleet` if a member has no fence, because the command would refuse to run.
  const isFleet =
    target.takesToken &&
    !ring.members.some(
      ({ member, belongs, directEvidence }) =>
        isAliveOrSuspect(member) && belongs !== 'foreign' && directEvidence?.fence?.outcome === 'none',
    ) &&
    stagesOf(ring).every(({ stage, fences }) => fences === 0 || STAGE_INDEX[stage] <= STAGE_INDEX[to]);
  const fleetFlags = ['--fleet', ...(target.isGateway || target.fences > 1 ? ['--ring', ring.id] : [])];
  const words = ['stage', to, ...(isFleet ? fleetFlags : flags), ...(url === DEFAULT_ADMIN ? [] : ['--admin', url])];
  const { program, where } = placeOf(ring, target.isGateway, isFleet);
  return {
    to,
    against: {
      total: againstTotal,
      rows: [
        ...step.elsewhere.map((one) => ({ name: null, address: null, ...one })),
        ...obstaclesOf(ring, against.slice(0, ROWS_MAX)),
      ],
    },
    notes: [marksNote ?? [], notes].flat().slice(0, ROWS_MAX),
    auto,
    ...(step.waitMs !== undefined && { wait: waitText(step.waitMs) }),
    lead: sentences(caution, leadOf(step, where, isFleet && !target.isGateway, admin)),
    command: [program, ...words.map(shellWord)].join(' '),
    ...(step.withoutTarget !== undefined && { viaGossipRing: viaGossipRing(step.withoutTarget, caution) }),
    request: { stage: to, ...whom },
  };
}

/** The same command as in docs/install/kubernetes.md. */
function viaGossipRing(
  { namespace, name }: { readonly namespace: string; readonly name: string },
  caution: string,
): Pick<NextStep, 'lead' | 'command'> {
  return {
    lead: sentences(caution, 'To advance to enforce, one safe step at a time, run:'),
    command: `kubectl patch gossipring -n ${shellWord(namespace)} ${shellWord(name)} --type=merge -p '{"spec": {"stage": "enforce"}}'`,
  };
}

function whomToAsk({ id, fences, lowest: { config } }: RingReading, to: Stage, target: CommandTarget) {
  // A request to the whole ring would lower any fence that is already above `to`.
  const isAnyAbove = fences.some(({ stage }) => STAGE_INDEX[stage] > STAGE_INDEX[to]);
  if (!isAnyAbove && (target.isGateway || fences.length > 1)) {
    return { flags: ['--ring', id], label: ringKeyOf(config) };
  }
  return { flags: target.fences > 1 ? ['--fence', config.name] : [], fence: config.name };
}

/** Returns the address at which a command on the fence's host reaches the admin API. */
function localEndpoint({ address, port }: Endpoint): Endpoint {
  return { address: address === '0.0.0.0' || address === '::' ? '127.0.0.1' : address, port };
}

/** Returns how a stage command starts, and the phrase that says where to run it. */
function placeOf({ gatewayNamespace }: RingReading, isGateway: boolean, isFleet: boolean) {
  if (!isGateway) return { program: 'ringfence', where: isFleet ? ' on any one member' : ' on every member' };
  if (isFleet) return { program: 'ringfence', where: IN_ANY_GATEWAY };
  return gatewayNamespace === undefined
    ? { program: 'ringfence', where: " in the gateway's pod on every node of the ring" }
    : { program: podProgram(gatewayNamespace), where: " for every node of the ring, with its gateway's pod as POD" };
}

/** In a gateway's pod, the write token is already in the environment, so only other fleets need it from the user. */
function leadOf({ auto, readiness }: RingStep, where: string, isOtherFleet: boolean, { address }: Endpoint): string {
  const needsToken = !isLoopback(address) || isOtherFleet;
  const needs = [
    ...(address === '127.0.0.1' || address === '::1' ? [] : ["that fence's admin address"]),
    ...(needsToken ? ['the write token in RINGFENCE_TOKEN'] : []),
  ];
  const how = `this${where}${needs.length > 0 ? `, with ${andList(needs)}` : ''}:`;
  if (auto) return `The ring advances automatically once the next stage is safe. To advance manually, run ${how}`;
  return readiness === 'safe' ? `Run ${how}` : `Once nothing blocks the next stage, run ${how}`;
}

/** Formats the reasons not to advance. If a peer has no member name but the gateway knows its pod, names the pod. */
function obstaclesOf(ring: RingReading, against: RingStep['against']): Obstacle[] {
  const mayBeForeign = foreignPeerTest(ring);
  return against.map(({ objection }) => {
    const { name, address, cuts, text } = objection;
    const pod = name === undefined && address !== undefined ? ring.peerText({ peer: { address } }) : undefined;
    return {
      key: objectionKey(objection),
      name: name === undefined ? null : escapeText(name),
      address: address ?? null,
      cuts,
      ...(address !== undefined && mayBeForeign(address, name) && { mayBeForeign: true }),
      text: pod === undefined ? text : `${text} (${pod})`,
    };
  });
}

/**
 * Whether a step of adoption is safe, by the evidence: pure functions. Missing evidence makes a step `unknown`, never safe. The order here: what
 * a step is judged by and the verdict, the ring as a whole, then each member.
 */

import { appLabelMismatch } from '../../../core/gossip/app-label.ts';
import { oversizeStateText } from '../../../core/gossip/app-state-size.ts';
import { endpointKey } from '../../../core/gossip/gossip.ts';
import { isLiving } from '../../../core/gossip/members.ts';
import {
  type LabelModes,
  needsTranslation,
  STAGE_INDEX,
  type Stage,
  wireLabelMode,
} from '../../../core/policy/stage.ts';
import { type Evidence, hasOutdatedFence, type ProbeLeg } from './evidence.ts';
import { isBeforeLabelling, isFullyFenced, QUIET_MS, withoutEarlierFrames } from './fully-fenced.ts';
import { canJoinAt, isWithinOneStage, unusedFenceOf } from './idle.ts';
import { joinText } from './joins.ts';
import { exposedByStep } from './marks.ts';
import { lossAt, rejectedText } from './rejected-traffic.ts';
import { lately, type Situation, whyUnreadable } from './situation.ts';
import { hasForeignFence, isForeigner } from './standing.ts';
import {
  FENCE_PROBLEM_TEXTS,
  fenceSuffix,
  membersText,
  outdatedText,
  quotedLabel,
  spanText,
  whoText,
  withAge,
} from './texts.ts';

/** `unknown`: evidence is missing. It never counts as safe. */
export type Readiness = 'safe' | 'unsafe' | 'unknown';

/** What can stand against a step. A closed list. Each is evidence that the step cuts somebody, or the lack of evidence. */
export const OBJECTION_CODES = [
  /** The admission rules do not name it: its unlabelled frames would be rejected. */
  'not_admitted',
  /** It did not answer labelled pings, on UDP or TCP. */
  'drops_labelled',
  /** It was not asked by a ping yet, or not often enough. */
  'not_asked_yet',
  /** DNS lists it, and gossip does not know it. */
  'never_seen',
  /** It sent unlabelled frames within the window. */
  'sends_unlabelled',
  /** It sent nothing with the own label within the window. */
  'not_heard',
  /** The step would cut its fence, which is at a lower stage. */
  'fence_behind',
  /** Going down: its fence is at a stage that would cut us. */
  'fence_ahead',
  /** Going down: it sends the own label and no fence answers there, so it may take no unlabelled frames. */
  'bare_labelled',
  /** What answers at its admin port does not prove to be its fence, or was not asked yet. */
  'fence_unknown',
  /** Several members share its address, so that what the address shows proves nothing. */
  'ambiguous',
  /** The ring: no full member table was seen yet. */
  'members_unknown',
  /** The ring: the fence has not watched for a whole window yet. */
  'window_short',
  /** The ring: a table was full within the window, and forgot something. */
  'memory_evicted',
  /** The ring: gossip is encrypted, and there are no keys to ping with. */
  'sealed_without_keys',
  /** The ring: DNS has not answered yet. */
  'dns_unknown',
  /** The app's own frames do not carry the label that the settings say. */
  'app_label',
  /** The stage would have rejected its join, or some of its traffic within the window, or sent it in fragments that may not arrive. */
  'would_reject',
] as const;
export type ObjectionCode = (typeof OBJECTION_CODES)[number];

export interface Objection {
  readonly code: ObjectionCode;
  /** Whether it is evidence that the step cuts somebody. Otherwise evidence is missing. */
  readonly cuts: boolean;
  /** The member's name. Undefined where gossip gave none, and where the ring is meant. Anybody may have chosen it: escape it before showing it. */
  readonly name: string | undefined;
  readonly address: string | undefined;
  readonly port: number | undefined;
  /** One line without the member's name: "drops labelled pings (its fence is at observe)". */
  readonly text: string;
  /** Set if it is expected to end without any action: about how long that takes, ms. */
  readonly waitMs?: number;
}

/** What is known of going from the present stage to `to`, up or down. */
export interface Step {
  readonly to: Stage;
  readonly readiness: Readiness;
  /** At most OBJECTIONS_MAX, those that cut first. */
  readonly against: readonly Objection[];
  /** How many there are in all. */
  readonly againstTotal: number;
  /** Set if every objection ends without any action: the longest of their waits, ms. */
  readonly waitMs?: number;
  /** What does not stand against the step, but should be said: no admission rules, a half-labelled ring, foreigners that it cuts. */
  readonly notes: readonly string[];
  /** The members that `unmarkedNote` is about, if the step has that note. */
  readonly unmarked?: readonly Evidence[];
}

/** Objections of one step that are kept; the rest is counted. */
export const OBJECTIONS_MAX = 200;

/** Foreigners, and dead members, that the notes spell out; the rest is counted. */
const NOTED_MAX = 5;

/** memberlist's default interval between two push/pulls, ms. */
const PUSH_PULL_MS = 30_000;

export const NO_RULES_NOTE =
  'No allowlist (admit) is configured, so every unlabelled peer counts as a member, and foreign members can join until the ring reaches enforce.';

/** Whether the fence can go to `to` from where it is. Several steps at once must meet the conditions of each. */
export function readiness(to: Stage, situation: Situation): Step {
  const { stage, evidence, followedStages } = situation;
  if (followedStages !== undefined) return stepOfUnusedFence(to, followedStages);
  const superseded = supersededRows(evidence);
  const ours = evidence.filter((row) => !isForeigner(row) && !superseded.has(row));
  const up = STAGE_INDEX[to] > STAGE_INDEX[stage];
  const steps = UPPER_STAGES.filter(
    (step) => STAGE_INDEX[step] > STAGE_INDEX[stage] && STAGE_INDEX[step] <= STAGE_INDEX[to],
  );
  const rows = up
    ? [
        ...ringAgainst(steps, situation),
        ...trafficAgainst(to, situation),
        ...joinsAgainst(situation),
        ...idleAgainst(to, situation),
        ...steps.flatMap((step) => upAgainst(step, ours, situation)),
      ]
    : to === stage
      ? []
      : [...downRingAgainst(to, situation), ...downAgainst(to, ours, situation)];
  const against = distinct(rows).sort(mostCertainFirst);
  const unmarked = exposedByStep(to, situation);
  const waitMs = longestWait(against);
  return {
    to,
    readiness: verdictOf(against),
    against: against.slice(0, OBJECTIONS_MAX),
    againstTotal: against.length,
    ...(waitMs !== undefined && { waitMs }),
    notes: up ? [...unmarkedNote(unmarked), ...upNotes(to, situation, ours, superseded)] : [],
    ...(unmarked.length > 0 && { unmarked }),
  };
}

/** The fence's app does not gossip, so a step cuts nobody off. The fence only has to stay within one stage of its ring. */
function stepOfUnusedFence(to: Stage, ringStages: readonly Stage[]): Step {
  const far = ringStages.find((stage) => !isWithinOneStage(stage, to));
  const against: Objection[] = [];
  if (ringStages.length === 0)
    against.push(unknown('members_unknown', 'the app does not gossip, and no fence of a gossiping member is known'));
  if (far !== undefined)
    against.push(unknown('members_unknown', `another fence of the ring is at ${far}, more than one stage from ${to}`));
  return { to, readiness: verdictOf(against), against, againstTotal: against.length, notes: [] };
}

/** An idle pod may start to gossip at any time, so the ring does not leave its fence two stages behind. */
function idleAgainst(to: Stage, { idle = [] }: Situation): Objection[] {
  return idle.flatMap((row) => {
    const fence = unusedFenceOf(row);
    if (fence === undefined || canJoinAt(to, fence)) return [];
    return against(row, 'fence_behind', false, `does not gossip, but its fence is still at ${fence.stage}`);
  });
}

/** Undefined unless there is something to wait for, and waiting is enough for all. */
export function longestWait(all: readonly { readonly waitMs?: number | undefined }[]): number | undefined {
  if (all.length === 0 || all.some(({ waitMs }) => waitMs === undefined)) return undefined;
  return all.reduce((longest, { waitMs = 0 }) => Math.max(longest, waitMs), 0);
}

/** Marks an objection that is expected to end at `endMs`. Once that time has passed, waiting is no longer the advice. */
function endingAt(endMs: number, objection: Objection, { nowMs }: Situation): Objection {
  return endMs >= nowMs ? { ...objection, waitMs: endMs - nowMs } : objection;
}

/** Marks an objection that ends with the member's next answer. The current round has to finish, and the next one to reach the member. */
function endingWithAnswer(objection: Objection, { roundMs }: Situation): Objection {
  return { ...objection, waitMs: 2 * roundMs };
}

function verdictOf(against: readonly Objection[]): Readiness {
  if (against.length === 0) return 'safe';
  return against.some(({ cuts }) => cuts) ? 'unsafe' : 'unknown';
}

/** Two steps may say the same of a member. */
function distinct(rows: readonly Objection[]): Objection[] {
  return [
    ...new Map(
      rows.map((row) => [JSON.stringify([row.code, row.name, row.address, row.port, row.text]), row]),
    ).values(),
  ];
}

function mostCertainFirst(a: Objection, b: Objection): number {
  const rank = ({ cuts, address }: Objection) => (cuts ? 0 : address === undefined ? 1 : 2);
  const who = ({ name, address, port }: Objection) => `${name ?? ''} ${address ?? ''} ${port ?? 0}`;
  return rank(a) - rank(b) || (who(a) < who(b) ? -1 : who(a) > who(b) ? 1 : 0);
}

function unknown(code: ObjectionCode, text: string): Objection {
  return { code, cuts: false, name: undefined, address: undefined, port: undefined, text };
}

const WRITTEN_MODES_TEXT =
  'the app sets the cluster label itself, but app.takes or wire is set to none: remove that setting';

/** What keeps `steps`, all of them up, from being safe although no single member does. */
function ringAgainst(steps: readonly Stage[], situation: Situation): Objection[] {
  const { nowMs, windowMs, watchedSinceMs } = situation;
  const rows = memberTableAgainst(situation);
  const mismatch = appLabelMismatch(situation.appLabel, situation.labelModes.sends);
  if (steps.includes('accept') && mismatch !== undefined) rows.push({ ...unknown('app_label', mismatch), cuts: true });
  else if (steps.includes('accept') && needsTranslation(situation.labelModes))
    rows.push({ ...unknown('app_label', WRITTEN_MODES_TEXT), cuts: true });
  if (steps.includes('accept') && situation.oversizeState !== undefined)
    rows.push({ ...unknown('would_reject', oversizeStateText(situation.oversizeState)), cuts: true });
  if (steps.includes('label') && situation.sealedWithoutKeys) {
    rows.push(
      unknown(
        'sealed_without_keys',
        'gossip is encrypted and the fence has no keys (encryption.keyFiles), so it cannot probe members with labelled pings',
      ),
    );
  }
  if (!steps.includes('enforce')) return rows;
  const isShort = QUIET_MS < windowMs && isFullyFenced(situation);
  const missingMs = watchedSinceMs + (isShort ? QUIET_MS : windowMs) - nowMs;
  if (missingMs > 0) {
    const span = isShort ? spanText(QUIET_MS) : `${spanText(windowMs)} (memory.window)`;
    const text = `the fence must monitor traffic for ${span}, with ${spanText(missingMs)} to go`;
    rows.push({ ...unknown('window_short', text), waitMs: missingMs });
  }
  if (lately(situation.peersEvictedMs, situation)) {
    const text = 'the peer table was full recently and evicted entries early (memory.peers)';
    rows.push(endingAt(situation.peersEvictedMs + windowMs, unknown('memory_evicted', text), situation));
  }
  return rows;
}

/** What one stage would reject, every stage above it would reject too. */
function trafficAgainst(to: Stage, situation: Situation): Objection[] {
  return situation.rejected.flatMap((traffic): Objection[] => {
    const loss = lossAt(to, traffic);
    if (loss === 'none') return [];
    const { name, address, port } = traffic.member;
    const text = rejectedText(traffic, spanText(situation.nowMs - traffic.frames.lastMs));
    const objection: Objection = { code: 'would_reject', cuts: loss === 'lost', name, address, port, text };
    const awaitsPing = loss === 'unknown' && situation.stage !== 'observe';
    return [awaitsPing ? endingWithAnswer(objection, situation) : objection];
  });
}

/** While the frames of a join are within the window, they have an objection already. */
function joinsAgainst({ joins = [], rejected }: Situation): Objection[] {
  return joins
    .filter(
      ({ address }) =>
        !rejected.some(({ frames }) => frames.address === address && frames.reason === 'peer_not_admitted'),
    )
    .map((join) => ({ ...unknown('would_reject', joinText(join)), cuts: true, address: join.address }));
}

function memberTableAgainst(situation: Situation): Objection[] {
  const { inspects, tableMs, windowMs, membersEvictedMs, dnsUnknown } = situation;
  const rows: Objection[] = [];
  if (!inspects) {
    rows.push(
      unknown('members_unknown', 'inspection is off (limits.inspectBytesPerSecond: 0), so the members are unknown'),
    );
  } else if (!lately(tableMs, situation) && !situation.alone) {
    rows.push(missingTable(situation));
  }
  if (lately(membersEvictedMs, situation)) {
    const text = 'the member table was full recently and evicted entries early';
    rows.push(endingAt(membersEvictedMs + windowMs, unknown('memory_evicted', text), situation));
  }
  for (const { kind, name } of dnsUnknown) {
    const text =
      kind === 'pods' ? `the API server has listed no pods of ${name} yet` : `DNS name ${name} has not resolved yet`;
    rows.push(unknown('dns_unknown', text));
  }
  return rows;
}

function missingTable(situation: Situation): Objection {
  const { tableMs, windowMs, watchedSinceMs } = situation;
  const unreadable = whyUnreadable(situation);
  if (unreadable !== undefined) return unknown('members_unknown', unreadable);
  if (tableMs === 0 && lately(watchedSinceMs, situation)) {
    const text = 'waiting for the next push/pull to provide the full member list';
    return endingAt(watchedSinceMs + PUSH_PULL_MS, unknown('members_unknown', text), situation);
  }
  const advice = 'check that the app is running, can reach a peer, and gossips through this fence';
  return unknown('members_unknown', `no full member list was seen in the last ${spanText(windowMs)}: ${advice}`);
}

/** Going down, unknown members matter only where our unlabelled frames may meet one that takes none. */
function downRingAgainst(to: Stage, situation: Situation): Objection[] {
  if (to === 'observe' && situation.labelModes.appLabel !== undefined) {
    const text =
      "the app's cluster label differs from the ring's, and observe does not replace it: lower all fences at once with --fleet --force";
    return [{ ...unknown('app_label', text), cuts: true }];
  }
  const cutsNobody = to === 'label' || situation.labelModes.wire === 'own';
  return cutsNobody ? [] : memberTableAgainst(situation);
}

/**
 * Dead members who cannot come back at their address. A living member of ours has it now, whom a ping there would ask; or it is outside of the admission
 * rules and behind another cluster's fence.
 */
function supersededRows(evidence: readonly Evidence[]): ReadonlySet<Evidence> {
  const living = new Set(
    evidence.filter((row) => isLiving(row) && !isForeigner(row)).map(({ address, port }) => endpointKey(address, port)),
  );
  const isTaken = (row: Evidence): boolean =>
    living.has(endpointKey(row.address, row.port)) || (hasForeignFence(row) && !row.admitted && !row.ambiguous);
  return new Set(evidence.filter((row) => row.state === 'dead' && isTaken(row)));
}

function upNotes(
  to: Stage,
  situation: Situation,
  ours: readonly Evidence[],
  superseded: ReadonlySet<Evidence>,
): string[] {
  const foreigners = situation.evidence.flatMap((row) => {
    if (row.foreignLabel === undefined) {
      return row.quarantined ? [`${whoText(row)} is quarantined as a foreign member: advancing cuts it off`] : [];
    }
    const stays = to === 'accept' && row.admitted && row.unlabelled !== undefined;
    const what = stays
      ? 'its address is on the allowlist, so its unlabelled gossip is allowed until stage label'
      : 'advancing cuts it off, as intended';
    return [`foreign member ${whoText(row)} (${quotedLabel(row.foreignLabel)}): ${what}`];
  });
  const dead = Array.from(superseded, (row) => `${whoText(row)} is dead, and another member has its address now`);
  const notes = [...(situation.hasRules ? [] : [NO_RULES_NOTE]), ...few(foreigners), ...few(dead)];
  if (to !== 'enforce') return notes;
  const members = ours.filter(isLiving);
  const labelled = members.filter(({ ownMs }) => lately(ownMs, situation)).length;
  if (labelled > 0 && labelled < members.length) {
    notes.push(
      `Partly labelled ring: ${labelled} of ${members.length} members sent the cluster label in the last ${spanText(situation.windowMs)}.`,
    );
  }
  const silent = members.filter(({ fence }) => fence?.outcome === 'none').length;
  if (silent > 0)
    notes.push(
      `No fence responds for ${silent} of ${members.length} members: either there is no fence, or its admin API is unreachable.`,
    );
  return notes;
}

/** For the step that puts the label on the wire of an app that cannot speak it. Empty without members. */
export function unmarkedNote(members: readonly Evidence[]): string[] {
  if (members.length === 0) return [];
  const them = members.length === 1 ? 'that member' : 'those members';
  return [
    `No DSCP marks arrive from ${membersText(members)}. At stage label or higher, gossip with ${them} would stop while the fence at either end is down, because the app does not support the cluster label. This does not block the stage change.`,
  ];
}

function few(lines: readonly string[]): string[] {
  const more = lines.length - NOTED_MAX;
  return more > 0 ? [...lines.slice(0, NOTED_MAX), `and ${more} more of the same kind`] : [...lines];
}

/** The stages that a fence can advance to. */
const UPPER_STAGES = ['accept', 'label', 'enforce'] as const satisfies readonly Stage[];
type UpperStage = (typeof UPPER_STAGES)[number];

/** What stands against entering `to` from the stage below it, by member. */
function upAgainst(to: UpperStage, rows: readonly Evidence[], situation: Situation): Objection[] {
  const find = UP[to];
  const judged = isFullyFenced(situation) ? rows.map((row) => withoutEarlierFrames(row, situation)) : rows;
  return judged.flatMap((row) => {
    const objection = find(row, situation);
    return objection?.code === 'fence_behind' ? (outdatedFence(row, situation) ?? objection) : (objection ?? []);
  });
}

/** A stage that may no longer apply still blocks a step up, but as missing evidence. */
function outdatedFence(row: Evidence, situation: Situation): Objection | undefined {
  const { fence } = row;
  if (fence?.outcome !== 'fence' || !fence.isOutdated) return undefined;
  return endingWithAnswer(against(row, 'fence_unknown', false, outdatedText(fence)), situation);
}

/** What stands against going down to `to`, by member. */
function downAgainst(to: Stage, rows: readonly Evidence[], situation: Situation): Objection[] {
  return rows.filter(isMember).flatMap((row) => downRow(to, row, situation) ?? []);
}

type Condition = (row: Evidence, situation: Situation) => Objection | undefined;

const UP: Readonly<Record<UpperStage, Condition>> = {
  accept: namedByRules,
  label: (row, situation) => namedByRules(row, situation) ?? takesLabelled(row, situation),
  enforce: sendsLabelled,
};

function against(row: Evidence, code: ObjectionCode, cuts: boolean, text: string): Objection {
  const { name, address, port } = row;
  return { code, cuts, name, address, port, text };
}

/** Whether gossip or DNS names it. Other rows are addresses that sent unlabelled frames. */
function isMember({ state, listed }: Evidence): boolean {
  return state !== undefined || listed;
}

function listingWords({ listing = 'dns' }: Situation): { readonly listed: string; readonly left: string } {
  return {
    dns: { listed: 'is in DNS', left: 'is no longer in DNS' },
    pods: { listed: 'is a pod of the ring', left: 'is not listed as a pod of the ring' },
    both: { listed: 'is in DNS or is a pod of the ring', left: 'is neither in DNS nor a pod of the ring' },
  }[listing];
}

function namedByRules(row: Evidence, situation: Situation): Objection | undefined {
  if (row.leaving && isLiving(row) && !lately(row.ownMs, situation)) {
    const { left } = listingWords(situation);
    return against(row, 'not_admitted', false, `${left}, and is allowed only for the grace period (admit.grace)`);
  }
  if (row.admitted || !isMember(row)) return undefined;
  const text =
    'is not on the allowlist: unlabelled gossip from it and all gossip to it would be rejected, unless its fence confirms that it belongs to this ring';
  // The label that it showed admits a member while that is remembered.
  return against(row, 'not_admitted', !lately(row.ownMs, situation), text);
}

function takesLabelled(row: Evidence, situation: Situation): Objection | undefined {
  if (!isMember(row)) return undefined;
  const { probe } = row;
  const legs = legsOf(row);
  const answered = (leg: ProbeLeg) =>
    leg.silentSinceMs === 0 && leg.answeredMs > 0 && situation.nowMs - leg.answeredMs <= situation.answerLifeMs;
  if (legs.length > 0 && legs.every(answered)) return farBehind(row, situation);
  if (!isLiving(row)) return notThere(row, situation);
  // One objection for the whole ring says it.
  if (situation.sealedWithoutKeys) return undefined;
  const silent = legs.filter(({ silentSinceMs }) => silentSinceMs > 0);
  const suffix = fenceSuffix(row, situation.nowMs);
  if (silent.length === 0 && row.fence !== undefined && dropsUnasked(row, situation)) {
    const text = 'its fence is at observe and forwards labelled gossip unchanged, which its app drops';
    return against(row, 'fence_behind', true, withAge(text, row.fence, situation.nowMs));
  }
  if (silent.length === 0) {
    const lastMs = Math.max(0, ...legs.map(({ answeredMs }) => answeredMs));
    const last = lastMs === 0 ? '' : `, last answered ${spanText(situation.nowMs - lastMs)} ago`;
    const objection = against(
      row,
      'not_asked_yet',
      false,
      `has not been probed with a labelled ping yet${last}${suffix}`,
    );
    // A fence at observe sends no pings.
    return situation.stage === 'observe' ? objection : endingWithAnswer(objection, situation);
  }
  const only = silent.length === legs.length ? '' : silent[0] === probe?.packet ? ' on UDP' : ' on TCP';
  return against(row, 'drops_labelled', only === '', `drops labelled pings${only}${suffix}`);
}

function legsOf({ probe }: Evidence): readonly ProbeLeg[] {
  if (probe === undefined) return [];
  return probe.packet === undefined ? [probe.stream] : [probe.packet, probe.stream];
}

/**
 * Whether a ping would tell nothing new: the member's fence is at observe, in a ring whose apps take no label. A memberlist that predates labels
 * logs an error for each such ping.
 */
export function dropsUnasked({ fence }: Evidence, { labelModes }: Pick<Situation, 'labelModes'>): boolean {
  return (
    fence?.outcome === 'fence' &&
    fence.stage === 'observe' &&
    !fence.starting &&
    labelModes.takes === 'none' &&
    labelModes.wire === 'none'
  );
}

/** A fence at observe translates nothing, so its app itself answers labelled pings. Still, fences may be one stage apart at most. */
function farBehind(row: Evidence, { nowMs }: Situation): Objection | undefined {
  const { fence } = row;
  if (fence?.outcome !== 'fence' || fence.stage !== 'observe' || fence.starting) return undefined;
  const text = 'answers labelled pings, but its fence is at observe, two stages below';
  return against(row, 'fence_behind', false, withAge(text, fence, nowMs));
}

/** For a member that should be there and is not, as far as gossip knows. */
function notThere(row: Evidence, situation: Situation): Objection {
  const { listed } = listingWords(situation);
  const unused = unusedFenceOf(row);
  if (unused !== undefined && !canJoinAt(situation.stage, unused))
    return against(row, 'fence_behind', false, `does not gossip, but its fence is at ${unused.stage}`);
  if (row.state === undefined) return against(row, 'never_seen', false, `${listed}, but has never appeared in gossip`);
  if (row.state === 'left') return against(row, 'never_seen', false, `${listed}, but has left the ring`);
  return against(
    row,
    'not_asked_yet',
    false,
    'is marked dead, so it cannot be probed, and it may not be ready for this stage when it returns',
  );
}

function sendsLabelled(row: Evidence, situation: Situation): Objection | undefined {
  if (row.unlabelled !== undefined) return sentUnlabelled(row, row.unlabelled, situation);
  if (!isMember(row)) return undefined;
  const { fence } = row;
  if (fence?.outcome === 'fence' && !fence.starting && STAGE_INDEX[fence.stage] < STAGE_INDEX.label) {
    const text = withAge(`its fence is at ${fence.stage}`, fence, situation.nowMs);
    // If the ring's wire carries the label already, a lower fence sends it too.
    return against(row, 'fence_behind', situation.labelModes.wire === 'none', text);
  }
  if (!lately(row.ownMs, situation)) return notHeard(row, situation);
  return changedSince(row) ?? fenceUnknown(row);
}

/** A member that was rolled back, or lost its fence, may be silent for long. What it sent before proves nothing then. */
function changedSince(row: Evidence): Objection | undefined {
  const silent = legsOf(row).map(({ silentSinceMs }) => silentSinceMs);
  if (!isLiving(row) || silent.includes(0) || Math.max(0, ...silent) <= row.ownMs) return undefined;
  return against(row, 'drops_labelled', false, 'sent the cluster label earlier, but now drops labelled pings');
}

function sentUnlabelled(
  row: Evidence,
  { count, sinceMs, lastMs }: NonNullable<Evidence['unlabelled']>,
  situation: Situation,
): Objection {
  const { nowMs, windowMs } = situation;
  const { fence } = row;
  const sent = `${count} unlabelled ${count === 1 ? 'packet' : 'packets'} in the last ${spanText(nowMs - sinceMs)}`;
  if (row.ambiguous && row.name !== undefined) {
    return against(row, 'ambiguous', false, `shares its address with other members, and that address sent ${sent}`);
  }
  const labels = fence?.outcome === 'fence' && !fence.starting && STAGE_INDEX[fence.stage] >= STAGE_INDEX.label;
  const changed = row.ownMs > lastMs || (labels && fence.atMs > lastMs);
  const text = `sent ${sent}${changed ? `, none for ${spanText(nowMs - lastMs)}` : ''}${fenceSuffix(row, nowMs)}`;
  const objection = against(row, 'sends_unlabelled', !changed && !hasOutdatedFence(row), text);
  // Waiting helps only if the unlabelled frames have stopped.
  if (!changed) return objection;
  const isShort = QUIET_MS < windowMs && isFullyFenced(situation) && isBeforeLabelling(row, lastMs, situation);
  return endingAt(lastMs + (isShort ? QUIET_MS : windowMs), objection, situation);
}

function notHeard(row: Evidence, situation: Situation): Objection {
  const { windowMs, nowMs } = situation;
  const text = `sent no labelled gossip in the last ${spanText(windowMs)}`;
  if (!isLiving(row))
    return row.state === 'dead'
      ? against(row, 'not_heard', false, `is marked dead, and ${text}`)
      : notThere(row, situation);
  if (row.ambiguous) {
    return against(
      row,
      'ambiguous',
      false,
      'shares its address with other members, so its traffic cannot be identified',
    );
  }
  const objection = against(row, 'not_heard', false, `${text}${fenceSuffix(row, nowMs)}`);
  // A member whose fence has just begun to add the label shows it with its next frame.
  const labellingSinceMs = situation.labellingSinceMs?.get(row.address);
  return labellingSinceMs === undefined ? objection : endingAt(labellingSinceMs + PUSH_PULL_MS, objection, situation);
}

/** For a member whose fence is starting, cannot be asked, or does not prove to be its fence. */
function fenceUnknown(row: Evidence): Objection | undefined {
  const { fence, admitted } = row;
  if (fence?.outcome === 'none' || (fence?.outcome === 'fence' && !fence.starting)) return undefined;
  if (fence?.outcome === 'fence') return against(row, 'fence_unknown', false, 'its fence is starting');
  const why = fence === undefined ? undefined : FENCE_PROBLEM_TEXTS[fence.problem];
  const asked = admitted ? 'it has not been queried yet' : 'its address is not on the allowlist, so it is not queried';
  return against(row, 'fence_unknown', false, `cannot verify its fence: ${why ?? asked}`);
}

function downRow(to: Stage, row: Evidence, situation: Situation): Objection | undefined {
  const { labelModes, nowMs } = situation;
  const { fence, unlabelled } = row;
  if (to === 'observe' && labelModes.takes === 'own' && unlabelled !== undefined) {
    const text = `sent unlabelled packets ${spanText(nowMs - unlabelled.lastMs)} ago, which the app drops at observe`;
    return against(row, 'sends_unlabelled', true, text);
  }
  if (fence?.outcome === 'fence' && !fence.starting) {
    const cuts = wouldCut(to, fence.stage, labelModes);
    if (!cuts && STAGE_INDEX[fence.stage] - STAGE_INDEX[to] <= 1) return undefined;
    const text = `its fence is at ${fence.stage}, more than one stage above ${to}`;
    return against(row, 'fence_ahead', cuts, withAge(text, fence, nowMs));
  }
  // At label, and in a ring whose wire carries the label, neither side loses a frame of the other.
  if (to === 'label' || labelModes.wire === 'own') return undefined;
  return fence?.outcome === 'none' ? bareRow(row, situation) : fenceUnknown(row);
}

/** For a member at whose address no fence answers: it has none, or one whose admin API cannot be reached. */
function bareRow(row: Evidence, situation: Situation): Objection | undefined {
  const { stage, labelModes, windowMs } = situation;
  if (row.fenced)
    return against(row, 'fence_unknown', false, 'cannot verify its fence: its admin API cannot be reached');
  // At accept the fence sends no label yet, and an app that takes both kinds loses nothing at observe.
  if (stage === 'accept' && labelModes.takes === 'any') return undefined;
  if (lately(row.ownMs, situation)) {
    const text =
      'sends the cluster label and has no reachable fence: it may drop unlabelled gossip, and the app may drop its labelled gossip';
    return against(row, 'bare_labelled', true, text);
  }
  if (row.unlabelled !== undefined) return undefined;
  return against(
    row,
    'not_heard',
    false,
    `sent no gossip in the last ${spanText(windowMs)}, so it is unknown whether it accepts unlabelled gossip`,
  );
}

/** Whether two fences that admit each other, ours and theirs, would lose frames at these stages. */
export function wouldCut(ours: Stage, theirs: Stage, { sends, takes, wire }: LabelModes): boolean {
  const weSend = ours === 'observe' ? sends : wireLabelMode(ours, wire);
  const theySend = theirs === 'observe' ? wire : wireLabelMode(theirs, wire);
  return (weSend === 'none' && theirs === 'enforce') || (theySend === 'own' && ours === 'observe' && takes === 'none');
}
/** Whether the fence could be taken away without anybody noticing, because every member speaks the label itself. */
export interface Removable {
  readonly yes: boolean;
  /** One line, escaped. */
  readonly why: string;
}

/** Judged as a step to enforce: without the fence the app sends what it sends itself, and takes whatever comes. */
export function removable(situation: Situation): Removable {
  const { stage, labelModes } = situation;
  const no = (why: string) => ({ yes: false, why });
  if (labelModes.sends !== 'own') return no('the app does not send the cluster label itself (app.sends)');
  if (labelModes.appLabel !== undefined) return no("the app's cluster label differs from the ring's");
  if (situation.isLabelShared)
    return no('another ring may use the same cluster label, and only the fences keep the two apart');
  if (labelModes.takes === 'none') return no('the app does not accept the cluster label itself (app.takes)');
  if (stage !== 'enforce' && labelModes.wire !== 'own') return no(`the fence is at ${stage}, and not at enforce yet`);
  // A fence that goes from accept to enforce meets what the bare app would meet: its own label out, and nothing else in.
  // The other fences may be taken away too, so that the ring does not count as fully fenced.
  const bare = { ...situation, stage: 'accept', rejected: [], joins: [], admitsOnlyPods: false } as const;
  const { against, againstTotal } = readiness('enforce', bare);
  const [first] = against;
  if (first !== undefined) {
    const more = againstTotal > 1 ? `, and ${againstTotal - 1} more` : '';
    return no(`not every member is known to use the cluster label: ${objectionText(first)}${more}`);
  }
  return {
    yes: true,
    why: 'every member uses the cluster label itself, so removing the fence loses only its malformed-message filter (shield) and its metrics',
  };
}

/** The whole line: "tempo-ingester-3 10.0.3.7: drops labelled pings". Escaped. */
export function objectionText({ name, address, text }: Objection): string {
  return address === undefined ? text : `${whoText({ name, address })}: ${text}`;
}

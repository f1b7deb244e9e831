/**
 * Pure functions that decide from the evidence whether a stage change is safe. If evidence is missing, the result is
 * `unknown`, never safe.
 */

import { appLabelMismatch } from '../../../core/gossip/app-label.ts';
import { oversizeStateText } from '../../../core/gossip/app-state-size.ts';
import { endpointKey } from '../../../core/gossip/gossip.ts';
import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { replacesAppLabel } from '../../../core/policy/learned-label.ts';
import {
  isBelow,
  type LabelModes,
  needsTranslation,
  STAGE_INDEX,
  type Stage,
  wireLabelMode,
} from '../../../core/policy/stage.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { type Evidence, hasOutdatedFence, hasReached, isMember, type ProbeLeg, startedStageOf } from './evidence.ts';
import { isBeforeLabelling, isFullyFenced, QUIET_MS, withoutEarlierFrames } from './fully-fenced.ts';
import { canJoinAt, isWithinOneStage, unusedFenceOf } from './idle.ts';
import { joinText } from './joins.ts';
import { exposedByStep } from './marks.ts';
import { hasForeignFence, isForeignMember, reportedLabelOf } from './ownership.ts';
import { lossAt, rejectedText } from './rejected-traffic.ts';
import { isWithinWindow, type Situation, whyUnreadable } from './situation.ts';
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

/** `unknown` means that evidence is missing. It never counts as safe. */
export type Readiness = 'safe' | 'unsafe' | 'unknown';

/**
 * All reasons that can block a stage change. Each is either evidence that the change would cut a member off, or a lack
 * of evidence.
 */
export const OBJECTION_CODES = [
  /** The member is not on the allowlist, so its unlabelled frames would be rejected. */
  'not_admitted',
  /** The member did not respond to labelled pings, on UDP or TCP. */
  'drops_labelled',
  /** The member has not been pinged yet, or not often enough. */
  'not_asked_yet',
  /** DNS lists the address, but gossip has no member there. */
  'never_seen',
  /** The member sent unlabelled frames within memory.window. */
  'sends_unlabelled',
  /** The member sent nothing with this ring's cluster label within `memory.window`. */
  'not_heard',
  /** The member's fence is at a lower stage, so advancing the local fence would cut that member off. */
  'fence_behind',
  /** The member's fence is at a higher stage, so lowering the local fence's stage would cut the local app off. */
  'fence_ahead',
  /**
   * The member sends this ring's cluster label and has no reachable fence, so its app may require the label. If the
   * local fence's stage were lowered, that app might drop the resulting unlabelled frames.
   */
  'bare_labelled',
  /**
   * This fence has not queried the admin port at the member's address yet, or the response does not prove that the
   * member's fence is there.
   */
  'fence_unknown',
  /** Several members share the address, so its traffic cannot be attributed to this member. */
  'ambiguous',
  /** The fence has not seen a full member table yet. This problem concerns the whole ring. */
  'members_unknown',
  /** The fence has monitored traffic for less than `memory.window`. This problem concerns the whole ring. */
  'window_short',
  /** A full table evicted peers or members within `memory.window`. This problem concerns the whole ring. */
  'memory_evicted',
  /** Gossip is encrypted, and the fence has no keys to encrypt its pings. This problem concerns the whole ring. */
  'sealed_without_keys',
  /** DNS has not responded yet. This problem concerns the whole ring. */
  'dns_unknown',
  /** The label on the app's own frames does not match the settings. */
  'app_label',
  /**
   * The new stage would have rejected the member's join, or traffic that the member exchanged within memory.window.
   * This code is also used if the new stage would have split that traffic into IP fragments, because fragments may not
   * arrive.
   */
  'would_reject',
  /** The outbound gossip of the local app or of the member bypasses its fence, because of the app's uid. */
  'fence_bypassed',
] as const;
export type ObjectionCode = (typeof OBJECTION_CODES)[number];

export interface Objection {
  readonly code: ObjectionCode;
  /** True if there is evidence that the stage change cuts a member off. False if evidence is missing. */
  readonly cuts: boolean;
  /**
   * The member's name. Undefined if gossip provided none, or if the problem concerns the whole ring. The name is
   * untrusted input: escape it before showing it.
   */
  readonly name: string | undefined;
  readonly address: string | undefined;
  readonly port: number | undefined;
  /** One line without the member's name: "drops labelled pings (its fence is at observe)". */
  readonly text: string;
  /** Approximately how long the problem will take to clear. Set only if it is expected to clear without any action. */
  readonly waitMs?: number;
}

/** The evaluation of a change from the current stage to `to`, up or down. */
export interface Step {
  readonly to: Stage;
  readonly readiness: Readiness;
  /** Up to OBJECTIONS_MAX. Those that are known to cut a member off come first. */
  readonly against: readonly Objection[];
  readonly againstTotal: number;
  /** How long until all blocking problems have cleared. Set only if they all clear without any action. */
  readonly waitMs?: number;
  /**
   * Remarks that do not block the stage change. For example, there is no allowlist, only some members send the cluster
   * label, or the change will cut off foreign members.
   */
  readonly notes: readonly string[];
  /** The members from which no DSCP marks arrive. Set only if `notes` includes the note about them (`unmarkedNote`). */
  readonly unmarked?: readonly Evidence[];
}

/** The maximum number of blocking problems that are kept for one stage change. The rest are only counted. */
export const OBJECTIONS_MAX = 200;

/** How many foreign members, and how many dead members, the notes list individually. The rest are only counted. */
const NOTED_MAX = 5;

/** memberlist's default interval between two push/pulls. */
const PUSH_PULL_MS = 30_000;

export const NO_RULES_NOTE =
  'No allowlist (admit) is configured, so every unlabelled peer counts as a member, and foreign members can join until the ring reaches enforce.';

/**
 * Evaluates whether the fence can go from its current stage to `to`. If the change spans several stages, it must meet
 * the conditions of every one of those stages.
 */
export function readiness(to: Stage, situation: Situation): Step {
  const { stage, evidence, followedStages } = situation;
  if (followedStages !== undefined) return stepOfUnusedFence(to, followedStages);
  const superseded = supersededRows(evidence);
  const ours = evidence.filter((row) => !isForeignMember(row) && !superseded.has(row));
  const up = isBelow(stage, to);
  const steps = UPPER_STAGES.filter((step) => isBelow(stage, step) && !isBelow(to, step));
  const rows = up
    ? [
        ...bypassObjections(ours, situation),
        ...ringObjections(steps, situation),
        ...trafficObjections(to, situation),
        ...joinObjections(situation),
        ...idleObjections(to, situation),
        ...steps.flatMap((step) => stepUpObjections(step, ours, situation)),
      ]
    : to === stage
      ? []
      : [...stepDownRingObjections(to, situation), ...stepDownObjections(to, ours, situation)];
  const against = withNameWarnings(distinct(rows), ours).sort(mostCertainFirst);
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

/**
 * Evaluates a stage change for a fence whose app does not gossip. Such a change cannot cut off any member, so the fence
 * only has to stay within one stage of the ring's other fences (`ringStages`).
 */
function stepOfUnusedFence(to: Stage, ringStages: readonly Stage[]): Step {
  const far = ringStages.find((stage) => !isWithinOneStage(stage, to));
  const text =
    far === undefined
      ? "the app does not gossip, and this fence does not know the ring's stage yet. It must first find the fence of a member that does gossip"
      : `another fence of the ring is at ${far}, more than one stage from ${to}`;
  const against = ringStages.length === 0 || far !== undefined ? [missingEvidence('members_unknown', text)] : [];
  return { to, readiness: verdictOf(against), against, againstTotal: against.length, notes: [] };
}

/**
 * An app that bypasses its fence can join a foreign ring at any stage, and its unlabelled connections are rejected at
 * `enforce`. With `auto`, each fence advances by itself, so the other members' fences must wait too.
 */
function bypassObjections(ours: readonly Evidence[], { whyBypassed }: Situation): Objection[] {
  const text =
    'its outbound gossip bypasses its fence, because the app runs as the wrong user: see the status of that fence';
  const ofMembers = ours
    .filter(({ fence }) => fence?.outcome !== 'none' && fence?.isBypassed)
    .map((row) => objectionTo(row, 'fence_bypassed', true, text));
  if (whyBypassed === undefined) return ofMembers;
  const ofApp = `the local app: its outbound gossip bypasses the fence, because ${whyBypassed}`;
  return [certainHarm('fence_bypassed', ofApp), ...ofMembers];
}

/**
 * Checks whether any idle pod blocks the stage change. An idle pod is listed as a member but does not gossip. It may
 * start to gossip at any time, so the ring must not get two stages ahead of that pod's fence.
 */
function idleObjections(to: Stage, { idle = [] }: Situation): Objection[] {
  return idle.flatMap((row) => {
    const fence = unusedFenceOf(row);
    if (fence === undefined || canJoinAt(to, fence)) return [];
    return objectionTo(
      row,
      'fence_behind',
      false,
      `does not gossip, but may start at any time. Its fence is still at ${fence.stage} and must advance first`,
    );
  });
}

/** Returns the longest `waitMs`. Undefined if the list is empty, or if waiting cannot resolve one of its entries. */
export function longestWait(all: readonly { readonly waitMs?: number | undefined }[]): number | undefined {
  if (all.length === 0 || all.some(({ waitMs }) => waitMs === undefined)) return undefined;
  return all.reduce((longest, { waitMs = 0 }) => Math.max(longest, waitMs), 0);
}

/** Records that a blocking problem is expected to clear at `endMs`, unless that time has passed. */
function endingAt(endMs: number, objection: Objection, { nowMs }: Situation): Objection {
  return endMs >= nowMs ? { ...objection, waitMs: endMs - nowMs } : objection;
}

/**
 * Records that a blocking problem is expected to clear when the member next responds. The fence queries the members in
 * rounds, so that takes up to two rounds: the current round has to finish, and the next round has to reach the member.
 */
function endingWithAnswer(objection: Objection, { roundMs }: Situation): Objection {
  return { ...objection, waitMs: 2 * roundMs };
}

function verdictOf(against: readonly Objection[]): Readiness {
  if (against.length === 0) return 'safe';
  return against.some(({ cuts }) => cuts) ? 'unsafe' : 'unknown';
}

/** Removes duplicates, because the checks for two stages can report the same problem with a member. */
function distinct(rows: readonly Objection[]): Objection[] {
  const keyOf = ({ code, name, address, port, text }: Objection) => JSON.stringify([code, name, address, port, text]);
  return [...new Map(rows.map((row) => [keyOf(row), row])).values()];
}

/** A member with an unexpected name blocks a stage change like any other, but the user may want to cut it off. */
function withNameWarnings(against: readonly Objection[], members: readonly Evidence[]): Objection[] {
  const misnamed = new Set(members.flatMap(({ name, isMisnamed }) => (isMisnamed && name !== undefined ? name : [])));
  return against.map((objection) =>
    objection.name !== undefined && misnamed.has(objection.name)
      ? { ...objection, text: `${objection.text}. Its name does not match admit.names, so it may be foreign` }
      : objection,
  );
}

function mostCertainFirst(a: Objection, b: Objection): number {
  const rank = ({ cuts, address }: Objection) => (cuts ? 0 : address === undefined ? 1 : 2);
  const who = ({ name, address, port }: Objection) => `${name ?? ''} ${address ?? ''} ${port ?? 0}`;
  return rank(a) - rank(b) || (who(a) < who(b) ? -1 : who(a) > who(b) ? 1 : 0);
}

function missingEvidence(code: ObjectionCode, text: string): Objection {
  return { code, cuts: false, name: undefined, address: undefined, port: undefined, text };
}

function certainHarm(code: ObjectionCode, text: string): Objection {
  return { ...missingEvidence(code, text), cuts: true };
}

const CONFIGURED_MODES_TEXT =
  'the app sets the cluster label itself, but the configuration has app.takes: none or wire: none. Remove that setting';

function ringObjections(steps: readonly Stage[], situation: Situation): Objection[] {
  const { nowMs, windowMs, watchedSinceMs } = situation;
  const rows = memberTableObjections(situation);
  if (steps.includes('accept')) {
    const { appLabel, labelModes, oversizeState } = situation;
    const mismatch = appLabelMismatch(appLabel, labelModes.sends);
    if (mismatch !== undefined) rows.push(certainHarm('app_label', mismatch));
    else if (needsTranslation(labelModes)) rows.push(certainHarm('app_label', CONFIGURED_MODES_TEXT));
    if (oversizeState !== undefined) rows.push(certainHarm('would_reject', oversizeStateText(oversizeState)));
  }
  if (steps.includes('label') && situation.sealedWithoutKeys) {
    const text =
      'gossip is encrypted and the fence has no keys (encryption.keyFiles), so it cannot probe members with labelled pings';
    rows.push(missingEvidence('sealed_without_keys', text));
  }
  if (!steps.includes('enforce')) return rows;
  const isShort = QUIET_MS < windowMs && isFullyFenced(situation);
  const missingMs = watchedSinceMs + (isShort ? QUIET_MS : windowMs) - nowMs;
  if (missingMs > 0) {
    const span = isShort ? spanText(QUIET_MS) : `${spanText(windowMs)} (memory.window)`;
    const text = `the fence must monitor traffic for ${span} first, with ${spanText(missingMs)} to go`;
    rows.push({ ...missingEvidence('window_short', text), waitMs: missingMs });
  }
  if (isWithinWindow(situation.peersEvictedMs, situation)) {
    const text =
      'the peer table was full recently and evicted entries early, so some peers may be unknown (memory.peers)';
    rows.push(endingAt(situation.peersEvictedMs + windowMs, missingEvidence('memory_evicted', text), situation));
  }
  return rows;
}

/**
 * Returns the problems caused by member traffic that stage `to` would reject. If one stage would reject a frame, every
 * higher stage would too.
 */
function trafficObjections(to: Stage, situation: Situation): Objection[] {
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

/**
 * An app may join through an address that belongs to no member, such as a load balancer's. Returns a problem for each
 * such join that would be rejected if it were repeated. Omits a join if its frames were seen within `memory.window`,
 * because `trafficObjections` already reports those frames.
 */
function joinObjections({ joins = [], rejected }: Situation): Objection[] {
  return joins
    .filter(
      ({ address }) =>
        !rejected.some(({ frames }) => frames.address === address && frames.reason === 'peer_not_admitted'),
    )
    .map((join) => ({ ...certainHarm('would_reject', joinText(join)), address: join.address }));
}

function memberTableObjections(situation: Situation): Objection[] {
  const { inspects, tableMs, windowMs, membersEvictedMs, dnsUnknown } = situation;
  const rows: Objection[] = [];
  if (!inspects) {
    rows.push(
      missingEvidence(
        'members_unknown',
        'inspection is off (limits.inspectBytesPerSecond: 0), so the members are unknown',
      ),
    );
  } else if (!isWithinWindow(tableMs, situation) && !situation.isSingleMember) {
    rows.push(missingTable(situation));
  }
  if (isWithinWindow(membersEvictedMs, situation)) {
    const text = 'the member table was full recently and evicted entries early, so some members may be unknown';
    rows.push(endingAt(membersEvictedMs + windowMs, missingEvidence('memory_evicted', text), situation));
  }
  for (const { kind, name } of dnsUnknown) {
    const text =
      kind === 'pods' ? `the API server has listed no pods of ${name} yet` : `DNS name ${name} has not resolved yet`;
    rows.push(missingEvidence('dns_unknown', text));
  }
  return rows;
}

function missingTable(situation: Situation): Objection {
  const { tableMs, windowMs, watchedSinceMs } = situation;
  const unreadable = whyUnreadable(situation);
  if (unreadable !== undefined) return missingEvidence('members_unknown', unreadable);
  if (tableMs === 0 && isWithinWindow(watchedSinceMs, situation)) {
    const text = 'waiting for the next push/pull to provide the full member list';
    return endingAt(watchedSinceMs + PUSH_PULL_MS, missingEvidence('members_unknown', text), situation);
  }
  const advice = 'check that the app is running, can reach a peer, and gossips through this fence';
  return missingEvidence(
    'members_unknown',
    `no full member list was seen in the last ${spanText(windowMs)}: ${advice}`,
  );
}

/**
 * Returns the ring-wide problems that block a change to a lower stage. An incomplete member list matters only if the
 * local fence would then send unlabelled frames, which an unknown member might not accept.
 */
function stepDownRingObjections(to: Stage, situation: Situation): Objection[] {
  if (to === 'observe' && replacesAppLabel(situation.labelModes)) {
    const text =
      "the app's cluster label differs from the ring's, and a fence at observe does not rewrite labels: lower all fences at once with --fleet --force";
    return [certainHarm('app_label', text)];
  }
  const cutsNobody = to === 'label' || situation.labelModes.wire === 'own' || situation.tlsWithoutCertificates?.();
  return cutsNobody ? [] : memberTableObjections(situation);
}

/**
 * Returns the dead members whose address has been taken over, so that they cannot return there. There are two cases:
 * - An alive member of this ring now has the address, and would receive any ping.
 * - The address is not on the allowlist, and another ring's fence responds there.
 */
function supersededRows(evidence: readonly Evidence[]): ReadonlySet<Evidence> {
  const aliveEndpoints = new Set(
    evidence
      .filter((row) => isAliveOrSuspect(row) && !isForeignMember(row))
      .map(({ address, port }) => endpointKey(address, port)),
  );
  const isTaken = (row: Evidence): boolean =>
    aliveEndpoints.has(endpointKey(row.address, row.port)) || (hasForeignFence(row) && !row.admitted && !row.ambiguous);
  return new Set(evidence.filter((row) => row.state === 'dead' && isTaken(row)));
}

function upNotes(
  to: Stage,
  situation: Situation,
  ours: readonly Evidence[],
  superseded: ReadonlySet<Evidence>,
): string[] {
  const foreignNotes = situation.evidence.flatMap((row) => {
    const label = reportedLabelOf(row);
    if (label === undefined) {
      return row.quarantined ? [`${whoText(row)} is quarantined as a foreign member: advancing cuts it off`] : [];
    }
    const stays = to === 'accept' && row.admitted && row.unlabelled !== undefined;
    const why = situation.hasRules ? 'its address is on the allowlist' : 'no allowlist is configured';
    const what = stays
      ? `${why}, so its unlabelled gossip is allowed until the ring reaches the label stage`
      : 'advancing cuts it off, as intended';
    return [`foreign member ${whoText(row)} (${quotedLabel(label)}): ${what}`];
  });
  const dead = Array.from(superseded, (row) => `${whoText(row)} is dead, and another member has its address now`);
  const notes = [
    ...(situation.hasRules ? [] : [NO_RULES_NOTE]),
    ...truncateNotes(foreignNotes),
    ...truncateNotes(dead),
  ];
  if (to !== 'enforce') return notes;
  const members = ours.filter(isAliveOrSuspect);
  const labelled = members.filter(({ ownMs }) => isWithinWindow(ownMs, situation)).length;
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

/**
 * Returns a note that no DSCP marks arrive from `members`, or an empty list if there are no such members. The note
 * applies if the apps do not support the cluster label. It is shown for the stage change at which the fences start to
 * add the label.
 */
export function unmarkedNote(members: readonly Evidence[]): string[] {
  if (members.length === 0) return [];
  const them = members.length === 1 ? 'that member' : 'those members';
  return [
    `No DSCP marks arrive from ${membersText(members)}. Fences set these marks in the IP header, and the kernel fallback relies on them while a fence is down. The app does not support the cluster label. So at stage label or higher, gossip with ${them} would stop while the sender's or the receiver's fence is down. This does not block the stage change.`,
  ];
}

function truncateNotes(lines: readonly string[]): string[] {
  const more = lines.length - NOTED_MAX;
  return more > 0 ? [...lines.slice(0, NOTED_MAX), `and ${more} more of the same kind`] : [...lines];
}

const UPPER_STAGES = ['accept', 'label', 'enforce'] as const satisfies readonly Stage[];
type UpperStage = (typeof UPPER_STAGES)[number];

/** Checks each member, and returns the problems that block advancing to `to` from the stage below it. */
function stepUpObjections(to: UpperStage, rows: readonly Evidence[], situation: Situation): Objection[] {
  const find = UP[to];
  const judged = isFullyFenced(situation) ? rows.map((row) => withoutEarlierFrames(row, situation)) : rows;
  return judged.flatMap((row) => {
    const objection = find(row, situation);
    return objection?.code === 'fence_behind' ? (outdatedFence(row, situation) ?? objection) : (objection ?? []);
  });
}

/**
 * Checks whether the member's fence last reported its stage before the local fence changed stage. Such a report is
 * outdated. It still stops the local fence from advancing, but it does not prove that the member would be cut off.
 */
function outdatedFence(row: Evidence, situation: Situation): Objection | undefined {
  const { fence } = row;
  if (fence?.outcome !== 'fence' || !fence.isOutdated) return undefined;
  return endingWithAnswer(objectionTo(row, 'fence_unknown', false, outdatedText(fence)), situation);
}

function stepDownObjections(to: Stage, rows: readonly Evidence[], situation: Situation): Objection[] {
  return rows.filter(isMember).flatMap((row) => checkStepDown(to, row, situation) ?? []);
}

type Condition = (row: Evidence, situation: Situation) => Objection | undefined;

const UP: Readonly<Record<UpperStage, Condition>> = {
  accept: checkAllowlisted,
  label: (row, situation) => checkAllowlisted(row, situation) ?? checkAcceptsLabel(row, situation),
  enforce: checkSendsLabel,
};

function objectionTo(row: Evidence, code: ObjectionCode, cuts: boolean, text: string): Objection {
  const { name, address, port } = row;
  return { code, cuts, name, address, port, text };
}

function listingWords({ listing = 'dns' }: Situation): { readonly listed: string; readonly left: string } {
  return {
    dns: { listed: 'is in DNS', left: 'is no longer in DNS' },
    pods: { listed: 'is a pod of the ring', left: 'is not listed as a pod of the ring' },
    both: {
      listed: "is listed in DNS or among the ring's pods",
      left: "is not listed in DNS or among the ring's pods",
    },
  }[listing];
}

function checkAllowlisted(row: Evidence, situation: Situation): Objection | undefined {
  if (row.leaving && isAliveOrSuspect(row) && !isWithinWindow(row.ownMs, situation)) {
    const { left } = listingWords(situation);
    return objectionTo(row, 'not_admitted', false, `${left}, and is allowed only for the grace period (admit.grace)`);
  }
  if (row.admitted || !isMember(row)) return undefined;
  const text =
    "is not on the allowlist: the local fence would reject the member's unlabelled gossip and send the member nothing. This does not apply if the member's own fence confirms that it belongs to this ring";
  // After a member sends this ring's cluster label, the fence keeps allowing that member for `memory.window`. So the
  // stage change does not immediately cut off a member that sent the label recently.
  return objectionTo(row, 'not_admitted', !isWithinWindow(row.ownMs, situation), text);
}

function checkAcceptsLabel(row: Evidence, situation: Situation): Objection | undefined {
  if (!isMember(row)) return undefined;
  const legs = legsOf(row);
  const answered = (leg: ProbeLeg) =>
    leg.silentSinceMs === 0 && leg.answeredMs > 0 && situation.nowMs - leg.answeredMs <= situation.answerLifeMs;
  if (legs.length > 0 && legs.every(answered)) return checkFenceNotAtObserve(row, situation);
  // Encrypted gossip without keys affects every member, so `ringObjections` reports it once for the whole ring.
  if (situation.sealedWithoutKeys) return undefined;
  // So does TLS without certificates, where no member ever appears in gossip.
  if (!isWithinWindow(situation.tableMs, situation) && situation.tlsWithoutCertificates?.()) return undefined;
  if (!isAliveOrSuspect(row)) return absentMemberObjection(row, situation);
  const silent = legs.filter(({ silentSinceMs }) => silentSinceMs > 0);
  const suffix = fenceSuffix(row, situation.nowMs);
  if (silent.length === 0 && row.fence !== undefined && isKnownToDropLabel(row, situation)) {
    const text = 'its fence is at observe and does not strip the cluster label, so its app drops labelled gossip';
    return objectionTo(row, 'fence_behind', true, withAge(text, row.fence, situation.nowMs));
  }
  if (silent.length === 0) {
    const lastMs = Math.max(0, ...legs.map(({ answeredMs }) => answeredMs));
    const last = lastMs === 0 ? '' : `, last answered ${spanText(situation.nowMs - lastMs)} ago`;
    const objection = objectionTo(
      row,
      'not_asked_yet',
      false,
      `has not been probed with a labelled ping yet${last}${suffix}`,
    );
    // A fence at observe sends no pings.
    return situation.stage === 'observe' ? objection : endingWithAnswer(objection, situation);
  }
  return objectionTo(row, 'drops_labelled', silent.length === legs.length, `${silenceText(row)}${suffix}`);
}

/** Silence shows that a member drops the cluster label only if it accepts connections and answers no labelled ping. */
function silenceText(row: Evidence): string {
  const answering = legsOf(row).find(({ silentSinceMs }) => silentSinceMs === 0);
  if (answering !== undefined)
    return `does not respond to labelled pings over ${answering === row.probe?.packet ? 'TCP' : 'UDP'}`;
  return row.probe?.stream.isUnreachable ? 'cannot be reached on its gossip port' : 'drops labelled pings';
}

function legsOf({ probe }: Evidence): readonly ProbeLeg[] {
  if (probe === undefined) return [];
  return probe.packet === undefined ? [probe.stream] : [probe.packet, probe.stream];
}

/**
 * Whether we can tell, without a ping, that the member drops labelled pings. That is so if its fence is at `observe`
 * and the ring's apps accept no label. Skipping the ping matters: memberlist versions that predate labels log an error
 * for each labelled ping.
 */
export function isKnownToDropLabel({ fence }: Evidence, { labelModes }: Pick<Situation, 'labelModes'>): boolean {
  return startedStageOf(fence) === 'observe' && labelModes.takes === 'none' && labelModes.wire === 'none';
}

/**
 * Blocks the stage change if the member's fence is still at `observe`, because fences may be at most one stage apart.
 * Such a fence does not strip cluster labels, but the member can still answer labelled pings if its app supports the
 * label.
 */
function checkFenceNotAtObserve(row: Evidence, { nowMs }: Situation): Objection | undefined {
  const { fence } = row;
  if (fence?.outcome !== 'fence' || fence.stage !== 'observe' || fence.starting) return undefined;
  const text = 'answers labelled pings, but its fence is at observe and must advance to accept first';
  return objectionTo(row, 'fence_behind', false, withAge(text, fence, nowMs));
}

/** Describes why a member blocks the stage change when that member is expected but gossip does not show it as alive. */
function absentMemberObjection(row: Evidence, situation: Situation): Objection {
  const { listed } = listingWords(situation);
  const unused = unusedFenceOf(row);
  if (unused !== undefined && !canJoinAt(situation.stage, unused))
    return objectionTo(
      row,
      'fence_behind',
      false,
      `does not gossip, but may start at any time. Its fence is at ${unused.stage}, and must first come within one stage of the other fences`,
    );
  if (row.state === undefined)
    return objectionTo(row, 'never_seen', false, `${listed}, but has never appeared in gossip`);
  if (row.state === 'left') return objectionTo(row, 'never_seen', false, `${listed}, but has left the ring`);
  return objectionTo(
    row,
    'not_asked_yet',
    false,
    'is marked dead and cannot be probed, so it may not be ready for the new stage when it returns',
  );
}

function checkSendsLabel(row: Evidence, situation: Situation): Objection | undefined {
  if (row.unlabelled !== undefined) return unlabelledObjection(row, row.unlabelled, situation);
  if (!isMember(row)) return undefined;
  const { fence } = row;
  if (fence?.outcome === 'fence' && !fence.starting && STAGE_INDEX[fence.stage] < STAGE_INDEX.label) {
    const text = withAge(`its fence is at ${fence.stage}`, fence, situation.nowMs);
    // If the ring's gossip already carries the label (`wire: own`), a fence at a lower stage sends it too, and is not
    // cut off.
    return objectionTo(row, 'fence_behind', situation.labelModes.wire === 'none', text);
  }
  if (!isWithinWindow(row.ownMs, situation)) return noLabelSeenObjection(row, situation);
  return checkStillAcceptsLabel(row) ?? checkFenceVerified(row);
}

/**
 * A member may stop using the cluster label, for example after a rollback or the loss of its fence. It may then send
 * nothing for a long time. So if the member now drops labelled pings, its earlier labelled frames no longer count as
 * evidence.
 */
function checkStillAcceptsLabel(row: Evidence): Objection | undefined {
  const silent = legsOf(row).map(({ silentSinceMs }) => silentSinceMs);
  if (!isAliveOrSuspect(row) || silent.includes(0) || Math.max(0, ...silent) <= row.ownMs) return undefined;
  return objectionTo(row, 'drops_labelled', false, `sent the cluster label earlier, but now ${silenceText(row)}`);
}

function unlabelledObjection(
  row: Evidence,
  { count, sinceMs, lastMs }: NonNullable<Evidence['unlabelled']>,
  situation: Situation,
): Objection {
  const { nowMs, windowMs } = situation;
  const { fence } = row;
  const sent = `${count} unlabelled ${count === 1 ? 'packet' : 'packets'} in the last ${spanText(nowMs - sinceMs)}`;
  if (row.ambiguous && row.name !== undefined) {
    return objectionTo(row, 'ambiguous', false, `shares its address with other members, and that address sent ${sent}`);
  }
  const labels = fence !== undefined && hasReached(fence, 'label');
  const changed = row.ownMs > lastMs || (labels && fence.atMs > lastMs);
  // Another pod may have reused a dead member's address, so it is unknown whether the step would cut off the member.
  const isDead = row.state === 'dead';
  const sender = isDead ? 'is marked dead, but its address ' : '';
  const text = `${sender}sent ${sent}${changed ? `, none for ${spanText(nowMs - lastMs)}` : ''}${fenceSuffix(row, nowMs)}`;
  const objection = objectionTo(row, 'sends_unlabelled', !changed && !isDead && !hasOutdatedFence(row), text);
  // Waiting helps only if the unlabelled frames have stopped.
  if (!changed) return objection;
  const isShort = QUIET_MS < windowMs && isFullyFenced(situation) && isBeforeLabelling(row, lastMs, situation);
  return endingAt(lastMs + (isShort ? QUIET_MS : windowMs), objection, situation);
}

function noLabelSeenObjection(row: Evidence, situation: Situation): Objection {
  const { windowMs, nowMs } = situation;
  const text = `sent no labelled gossip in the last ${spanText(windowMs)}`;
  if (!isAliveOrSuspect(row))
    return row.state === 'dead'
      ? objectionTo(row, 'not_heard', false, `is marked dead, and ${text}`)
      : absentMemberObjection(row, situation);
  if (row.ambiguous) {
    return objectionTo(
      row,
      'ambiguous',
      false,
      'shares its address with other members, so its traffic cannot be identified',
    );
  }
  const objection = objectionTo(row, 'not_heard', false, `${text}${fenceSuffix(row, nowMs)}`);
  // If the member's fence has just begun to add the cluster label, a labelled frame should arrive by the next
  // push/pull. The problem is expected to clear by then.
  const labellingSinceMs = situation.labellingSinceMs?.get(row.address);
  return labellingSinceMs === undefined ? objection : endingAt(labellingSinceMs + PUSH_PULL_MS, objection, situation);
}

/**
 * Returns a blocking problem if the member's fence is starting or cannot be queried. It also does so if a fence
 * responds, but we cannot verify that it belongs to this member.
 */
function checkFenceVerified(row: Evidence): Objection | undefined {
  const { fence, admitted } = row;
  if (fence?.outcome === 'none' || (fence?.outcome === 'fence' && !fence.starting)) return undefined;
  if (fence?.outcome === 'fence') return objectionTo(row, 'fence_unknown', false, 'its fence is starting');
  const why = fence === undefined ? undefined : FENCE_PROBLEM_TEXTS[fence.problem];
  const otherRing = fence?.otherRing === undefined ? '' : ` (${escapeText(fence.otherRing)})`;
  const asked = admitted
    ? 'its admin API has not been queried yet'
    : 'its address is not on the allowlist, so it is not queried';
  return objectionTo(row, 'fence_unknown', false, `cannot verify its fence: ${why ?? asked}${otherRing}`);
}

function checkStepDown(to: Stage, row: Evidence, situation: Situation): Objection | undefined {
  const { labelModes, nowMs } = situation;
  const { fence, unlabelled } = row;
  if (to === 'observe' && labelModes.takes === 'own' && unlabelled !== undefined) {
    const text = `sent unlabelled packets ${spanText(nowMs - unlabelled.lastMs)} ago, which the app drops at observe`;
    return objectionTo(row, 'sends_unlabelled', true, text);
  }
  if (fence?.outcome === 'fence' && !fence.starting) {
    const cuts = wouldCutOff(to, fence.stage, labelModes);
    if (!cuts && STAGE_INDEX[fence.stage] - STAGE_INDEX[to] <= 1) return undefined;
    const text = `its fence is at ${fence.stage}, more than one stage above ${to}`;
    return objectionTo(row, 'fence_ahead', cuts, withAge(text, fence, nowMs));
  }
  // The stage of the member's fence is unknown. That does not matter if the local fence still sends the cluster label
  // at its new stage, because fences at every stage then accept its frames as before. The local fence still sends the
  // label if the new stage is `label`, or if the ring's gossip carries the label at every stage (`wire: own`).
  if (to === 'label' || labelModes.wire === 'own') return undefined;
  return fence?.outcome === 'none' ? checkUnfencedStepDown(row, situation) : checkFenceVerified(row);
}

/**
 * Checks a member at whose address no fence responds. Either the member has no fence, or the fence's admin API is
 * unreachable. Returns a problem if the member prevents the local fence from changing to a lower stage.
 */
function checkUnfencedStepDown(row: Evidence, situation: Situation): Objection | undefined {
  const { stage, labelModes, windowMs } = situation;
  if (row.fenced)
    return objectionTo(row, 'fence_unknown', false, 'cannot verify its fence: its admin API cannot be reached');
  // In this case, going from `accept` to `observe` does not affect the member. The local fence adds no cluster label at
  // either stage. The local app accepts both labelled and unlabelled frames without the fence's help.
  if (stage === 'accept' && labelModes.takes === 'any') return undefined;
  if (isWithinWindow(row.ownMs, situation)) {
    const text =
      "sends the cluster label and has no reachable fence. If the stage is lowered, this member and the local app may drop each other's gossip";
    return objectionTo(row, 'bare_labelled', true, text);
  }
  if (row.unlabelled !== undefined) return undefined;
  return objectionTo(
    row,
    'not_heard',
    false,
    `sent no gossip in the last ${spanText(windowMs)}, so it is unknown whether it accepts unlabelled gossip`,
  );
}

/**
 * Whether gossip would be dropped in either direction if the local fence is at stage `ours` and a peer's fence is at
 * stage `theirs`. Assumes that each fence allows the other's address.
 */
export function wouldCutOff(ours: Stage, theirs: Stage, { sends, takes, wire }: LabelModes): boolean {
  const weSend = ours === 'observe' ? sends : wireLabelMode(ours, wire);
  const theySend = theirs === 'observe' ? wire : wireLabelMode(theirs, wire);
  return (weSend === 'none' && theirs === 'enforce') || (theySend === 'own' && ours === 'observe' && takes === 'none');
}
/** Whether the fence could be removed without affecting gossip, because every member uses the label natively. */
export interface Removable {
  readonly yes: boolean;
  /** One line, escaped. */
  readonly why: string;
}

/**
 * Evaluates whether the fence can be removed, with the same checks as for a change to `enforce`. Without the fence, the
 * app sends its own frames unchanged and receives all frames unfiltered.
 */
export function removable(situation: Situation): Removable {
  const { stage, labelModes } = situation;
  const no = (why: string) => ({ yes: false, why });
  if (labelModes.sends !== 'own') return no('the app does not send the cluster label itself (app.sends)');
  if (labelModes.appLabel !== undefined) return no("the app's cluster label differs from the ring's");
  if (situation.isLabelShared)
    return no('another ring may use the same cluster label, and only the fences keep the two apart');
  if (labelModes.takes === 'none') return no('the app does not accept the cluster label itself (app.takes)');
  if (stage !== 'enforce' && labelModes.wire !== 'own') return no(`the fence is at ${stage}, and not at enforce yet`);
  // Without a fence, the app sends the ring's cluster label and accepts only that label. This is safe under the same
  // conditions as a change from `accept` to `enforce`, so evaluate that change.
  //
  // If every member has a fence, the checks normally accept a shorter period without unlabelled frames. But the other
  // fences may be removed too, so `admitsOnlyPods: false` makes the checks require the full period.
  const bare = { ...situation, stage: 'accept', rejected: [], joins: [], admitsOnlyPods: false } as const;
  const { against, againstTotal } = readiness('enforce', bare);
  const [first] = against;
  if (first !== undefined) {
    const more = againstTotal > 1 ? `, and ${againstTotal - 1} more` : '';
    return no(`not every member is known to use the cluster label: ${objectionText(first)}${more}`);
  }
  return {
    yes: true,
    why: 'gossip would continue without this fence, because every app uses the cluster label itself. Whether the label alone keeps other rings out is reported in labelHandover',
  };
}

/** Formats a blocking problem as one escaped line: "tempo-ingester-3 10.0.3.7: drops labelled pings". */
export function objectionText({ name, address, text }: Objection): string {
  return address === undefined ? text : `${whoText({ name, address })}: ${text}`;
}

/** The notes of `/api/v1/status`, a sentence each: what a fence does not protect, cannot detect, or needs an operator for. Text from the network is escaped. */

import type { Evidence } from '../../control/adoption/readiness/evidence.ts';
import { spanText, whoText } from '../../control/adoption/readiness/texts.ts';
import { type FenceState, guardsOutbound, otherPortsNote } from '../../control/fence/state.ts';
import { dnsText, type PeerText } from '../../control/telemetry/peer-text.ts';
import { appLabelMismatch } from '../../core/gossip/app-label.ts';
import { SPLIT_RINGS_TEXT } from '../../core/gossip/merge/texts.ts';
import { readCounters } from '../../core/policy/counters.ts';
import { NOT_LISTED_YET } from '../../core/policy/reason.ts';
import { listingOf } from '../../core/policy/source.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { escapeBytes, escapeText } from '../../core/protocol/codec/text.ts';
import type { SourceStatus } from '../../inputs/discovery/resolver.ts';
import type { EncryptionStatus } from './encryption.ts';
import { encryptionNotes } from './encryption.ts';
import { time } from './http.ts';

/** Members or addresses that have a note of their own; the others are counted in one more. */
const LINES_MAX = 5;

export function notesOf(
  fence: FenceState,
  encryption: EncryptionStatus,
  fileProblems: readonly string[],
  peerText: PeerText,
): string[] {
  const { config, context, adoption, tls } = fence;
  const stage = adoption.machine.stage();
  const notes = stage === 'enforce' ? keptOutNotes(fence) : [NOT_PROTECTED[stage], ...halfLabelledNote(fence)];
  if (config.labelWarning !== undefined) notes.unshift(config.labelWarning);
  notes.unshift(
    ...otherPortsNote(fence),
    ...appLabelNote(fence),
    ...replacedLabelNote(fence),
    ...failedJoinsNote(fence),
  );
  if (config.isLabelShared) notes.push(SHARED_LABEL);
  if (!context.admission().hasRules && stage !== 'observe') notes.push(NO_RULES[stage]);
  notes.push(...fixedLabelNote(fence));
  if (!guardsOutbound(config)) {
    notes.push('A listen fence guards inbound gossip only: what the app itself dials does not pass it.');
  } else if (stage !== 'observe') notes.push(ANSWERS);
  notes.push(...kernelPathNote(fence));
  if (config.ceiling !== undefined) notes.push(config.ceiling.why);
  notes.push(...dnsNotes(fence, peerText), ...leftDnsNotes(fence), ...ringNotes(fence), ...encryptionNotes(encryption));
  notes.push(...fileProblems.map((problem) => `${problem}.`));
  const tlsProblem = tls.problem();
  if (tlsProblem !== undefined) notes.push(`TLS: ${tlsProblem}.`);
  return notes;
}

const LATER = 'unlabelled frames of admitted addresses pass, whoever sends them; enforce ends that.';
const NOT_PROTECTED = {
  observe: 'NOT PROTECTED YET: at observe every frame passes, those with a foreign label too.',
  accept: `NOT PROTECTED YET: at accept ${LATER}`,
  label: `NOT PROTECTED YET: at label ${LATER}`,
} as const satisfies Record<Exclude<Stage, 'enforce'>, string>;

const NO_RULES = {
  accept: 'No admission rules: every unlabelled peer counts as a member, and outbound frames go to anyone.',
  label: 'No admission rules: every unlabelled peer counts as a member, and outbound frames go to anyone.',
  enforce: 'No admission rules: outbound frames go to anyone.',
} as const;

const SHARED_LABEL =
  'Another ring may have the same label. So a peer must be admitted by its address, although it shows the label.';

const ANSWERS =
  'Replies on TCP carry no label, and a foreigner that skips verification replies to anyone. So only the admission rules protect connections that the app opens.';

function ownMembers({ evidence }: FenceState['adoption']): readonly Evidence[] {
  return evidence.evidence().filter(({ foreignLabel }) => foreignLabel === undefined);
}

function kernelPathNote(fence: FenceState): string[] {
  const state = fence.adoption.kernelPath.state();
  if (state === undefined) return [];
  if (state.whyClosed !== undefined) return [`The kernel path is closed, because ${state.whyClosed}.`];
  return [
    readCounters(fence.counterBuffers()).inKernel > 0
      ? 'The kernel path is open: most connections with members whose own path is open bypass the fence. The shield and the counts of passed frames see only a sample of them.'
      : "The kernel path is open, but no connection has taken it yet. If that lasts, the other members' paths are closed, or their DSCP marks do not arrive.",
  ];
}

function replacedLabelNote({ adoption, labelModes: { appLabel } }: FenceState): string[] {
  if (adoption.machine.stage() === 'observe' || appLabel === undefined) return [];
  return [
    `The app sets the label "${escapeBytes(appLabel, appLabel.length)}", which is not the ring's, so the fence replaces it in both directions. The app's gossip stops while the fence is away.`,
  ];
}

/** Says so ahead of a rollout if the fence cannot follow a change of its app's label. The note has no title, because nothing is wrong yet. */
export function fixedLabelNote(fence: FenceState): string[] {
  const why = whyLabelIsFixed(fence);
  if (why === undefined) return [];
  return [
    `This fence does not follow a change of its app's label, because ${why}. From accept on, an update that sets, changes or drops the label cuts the app off.`,
  ];
}

function whyLabelIsFixed({ config, adoption }: FenceState): string | undefined {
  const { learnedModes, mode, inspectBytesPerSecond } = config;
  if (learnedModes.includes('sends') && learnedModes.includes('takes')) {
    const { sealedWithoutKeys } = adoption.evidence.situation();
    return sealedWithoutKeys ? 'gossip is encrypted and the fence has no keys (encryption.keyFiles)' : undefined;
  }
  if (mode.kind === 'listen') return 'it does not see what the app dials';
  if (inspectBytesPerSecond === 0) return 'inspection is off';
  return `${learnedModes.includes('sends') ? 'app.takes' : 'app.sends'} is written`;
}

/** At `observe` the next step says the same. */
export function appLabelNote({ adoption, inspection, labelModes }: FenceState): string[] {
  if (adoption.machine.stage() === 'observe' || labelModes.appLabel !== undefined) return [];
  const mismatch = appLabelMismatch(inspection.gossip?.appLabel(), labelModes.sends);
  return mismatch === undefined ? [] : [`WRONG SETTINGS: ${mismatch}.`];
}

/** Names the members whose join a fence has cost and cannot make up for, and the ways out. Empty when there are none. */
export function failedJoinsNote({ adoption }: FenceState): string[] {
  const addresses = adoption.joinsWithoutKeys();
  if (addresses.length === 0) return [];
  const more = addresses.length > LINES_MAX ? ` and ${addresses.length - LINES_MAX} more` : '';
  return [
    `THE RING MAY BE SPLIT: a join with ${addresses.slice(0, LINES_MAX).join(', ')}${more} failed before both members had their fences. The fence cannot make up for it, because gossip is encrypted. Give the fence the keys (encryption.keyFiles), or have the app join again.`,
  ];
}

function halfLabelledNote({ adoption }: FenceState): string[] {
  const { nowMs, windowMs } = adoption.evidence.situation();
  const living = ownMembers(adoption).filter(({ state }) => state === 'alive' || state === 'suspect');
  const labelled = living.filter(({ ownMs }) => ownMs > 0 && nowMs - ownMs <= windowMs).length;
  if (labelled === 0 || labelled === living.length) return [];
  return [
    `HALF-LABELLED RING: ${labelled} of ${living.length} other members sent the label in the last ${spanText(windowMs)}.`,
  ];
}

/** Admitted addresses whose unlabelled frames are rejected now, although they may be ours. */
function keptOutNotes({ adoption, inspection, config: { mode } }: FenceState): string[] {
  const { nowMs } = adoption.evidence.situation();
  // A member that the app dials past the fence is not kept out.
  const unfenced = new Set(inspection.gossip?.onOtherPorts(nowMs).map(({ address }) => address));
  // Frames from before the step to enforce were not kept out.
  const rows = ownMembers(adoption).filter(
    ({ unlabelled, address }) =>
      unlabelled !== undefined && unlabelled.lastMs >= adoption.machine.sinceMs() && !unfenced.has(address),
  );
  const notes = bounded(
    rows,
    (row) => {
      const { count = 0, sinceMs = nowMs } = row.unlabelled ?? {};
      return `KEPT OUT: ${whoText(row)} is admitted and sent ${count} frames without the label in the last ${spanText(nowMs - sinceMs)}: it has no fence, or one below label.`;
    },
    (more) => `KEPT OUT: ${more} more admitted addresses send without the label.`,
  );
  // Where gossip names nobody, the port is not known.
  if (mode.kind !== 'transparent' || rows.every(({ name }) => name !== undefined)) return notes;
  const ports = [mode.port, ...mode.peerPorts].join(', ');
  return [
    ...notes,
    `The app can still dial these peers on other ports than ${ports}: if they gossip on one, add it to transparent.peerPorts.`,
  ];
}

function leftDnsNotes({ config, adoption, context }: FenceState): string[] {
  const left = { dns: 'left DNS', pods: 'was last listed as a pod', both: 'was last listed' }[
    listingOf(config.sources)
  ];
  return bounded(
    adoption.evidence.leftDns(),
    (row) =>
      `STALE DESTINATION: the app still sends to ${whoText(row)}, which ${left} ${spanText(context.now() - row.leftMs)} ago; the address may have a new owner by now.`,
    (more) => `STALE DESTINATION: ${more} more addresses.`,
  );
}

function bounded<Row>(rows: readonly Row[], show: (row: Row) => string, showMore: (more: number) => string): string[] {
  const more = rows.length - LINES_MAX;
  return [...rows.slice(0, LINES_MAX).map(show), ...(more > 0 ? [showMore(more)] : [])];
}

/** How much is shown of a problem with DNS. */
const PROBLEM_BYTES = 300;

/** Notes on sources that admit nobody or whose answers are old, and on peers that are rejected only because no source lists them. */
export function dnsNotes(fence: FenceState, peerText: PeerText): string[] {
  return [
    ...fence.adoption.admission.sources().flatMap((one) => (one.kind === 'pods' ? podsNote(one) : nameNote(one))),
    ...unlistedNote(fence, peerText),
  ];
}

function nameNote({ name, lastSuccessMs, problem, addresses }: SourceStatus): string[] {
  const what = `DNS name ${escapeText(name)}`;
  const why = problem === undefined ? '' : ` (${escapeText(problem, PROBLEM_BYTES)})`;
  if (lastSuccessMs === 0) return [`${what} has not answered yet${why}: nobody is admitted by it.`];
  // This also holds when later look-ups failed.
  if (addresses === 0) return [`${what} has no addresses${why}: nobody is admitted by it once admit.grace is over.`];
  if (why === '') return [];
  return [
    `${what} cannot be looked up${why}: its last good answer stays, ${addresses} addresses of ${time(lastSuccessMs)}.`,
  ];
}

function podsNote({ name, lastSuccessMs, problem, addresses }: SourceStatus): string[] {
  const why = problem === undefined ? '' : ` (${escapeText(problem, PROBLEM_BYTES)})`;
  if (addresses === 0) return [`No pods of ${escapeText(name)} are known${why}: nobody is admitted as one.`];
  if (why === '') return [];
  return [
    `The pods of ${escapeText(name)} cannot be watched${why}: the ${addresses} addresses of ${time(lastSuccessMs)} stay admitted.`,
  ];
}

/** How many rejections are looked through, how old they may be, ms, and how many peers are named. */
const REJECTIONS_MAX = 500;
const LATELY_MS = 60_000;
const PEERS_NAMED_MAX = 3;

function unlistedNote({ adoption, rejections, context }: FenceState, peerText: PeerText): string[] {
  const lately = rejections
    .rejections(REJECTIONS_MAX)
    .filter(({ unlisted, lastMs }) => unlisted && context.now() - lastMs <= LATELY_MS);
  if (lately.length === 0) return [];
  const admitted = new Set(adoption.evidence.evidence().flatMap((row) => (row.admitted ? row.address : [])));
  const peers = [...new Set(lately.map(({ peer }) => peer.address))].filter((address) => !admitted.has(address));
  if (peers.length === 0) return [];
  const more = peers.length > PEERS_NAMED_MAX ? ` and ${peers.length - PEERS_NAMED_MAX} more` : '';
  const named = peers.slice(0, PEERS_NAMED_MAX);
  if (peerText === dnsText) {
    return [`Not admitted: ${named.join(', ')}${more}: ${NOT_LISTED_YET}. DNS answers may be a minute old.`];
  }
  const who = named.map((address) => peerText({ peer: { address }, unlisted: true }) ?? address);
  return [`Not admitted: ${who.join('; ')}${more}.`];
}

/** What inspection has found, or cannot tell. */
function ringNotes({ inspection: { gossip }, context }: FenceState): string[] {
  if (gossip === undefined) {
    return ['Inspection is off (limits.inspectBytesPerSecond: 0): members and merges are unknown.'];
  }
  const nowMs = context.now();
  return [
    ...(gossip.alarms(nowMs).length > 0 ? [SPLIT_RINGS_TEXT] : []),
    ...(gossip.canTellMerges()
      ? []
      : [
          'Merges cannot be detected here: gossip carries no cluster identity, there are no identity rules (admit.cidrs, admit.dns, admit.pods, admit.names) in force, and no frame with a foreign label was seen yet.',
        ]),
    ...(gossip.warmingUp(nowMs)
      ? [
          'Warming up: a foreigner that joined before this fence started raises an alarm only once it, or its fence, shows another label.',
        ]
      : []),
  ];
}

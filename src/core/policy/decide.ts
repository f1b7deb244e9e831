/**
 * The decision that all data paths share: what happens to a frame, given its direction, its label, its peer and the
 * stage.
 *
 * Every input has a finite set of values. A snapshot therefore precomputes the decision for every combination when the
 * policy changes, and `decide` only looks it up.
 */

import type { SealForm } from '../protocol/encryption.ts';
import { encodeLabelHeader } from '../protocol/label.ts';
import { MALFORMED_REASONS, type MalformedReason } from '../protocol/reason.ts';
import { isLabelProof, type LabelDoubts } from './admission.ts';
import type { AppModes } from './learned-label.ts';
import { type RejectReason, SHIELD_REASONS, type ShieldReason } from './reason.ts';
import type { StreamShieldLimits } from './shield.ts';
import { type LabelMode, type LabelModes, STAGE_INDEX, STAGES, type Stage, wireLabelMode } from './stage.ts';

export const DIRECTIONS = ['inbound', 'outbound'] as const;
export type Direction = (typeof DIRECTIONS)[number];

export const KINDS = ['packet', 'stream'] as const;
export type Kind = (typeof KINDS)[number];

/** `opaque`: the label cannot be read, because the frame is TLS that the fence does not terminate. */
export const LABEL_STATES = ['own', 'none', 'foreign', 'malformed', 'opaque'] as const;
export type LabelState = (typeof LABEL_STATES)[number];

/**
 * Like LABEL_STATES, but with one value for each kind of header error in place of `malformed`. `sealed`: the frame is
 * encrypted with the app's own cluster label, and the fence has no keys. It is reported as `own`.
 */
export const FRAME_STATES = ['own', 'none', 'foreign', 'opaque', 'sealed', ...MALFORMED_REASONS] as const;
export type FrameState = (typeof FRAME_STATES)[number];

export const STATE_INDEX = Object.fromEntries(FRAME_STATES.map((state, i) => [state, i])) as Record<FrameState, number>;

const MALFORMED: ReadonlySet<string> = new Set(MALFORMED_REASONS);

export function isMalformed(state: FrameState): state is MalformedReason {
  return MALFORMED.has(state);
}

export function labelStateOf(state: FrameState): LabelState {
  if (state === 'sealed') return 'own';
  return isMalformed(state) ? 'malformed' : state;
}

export interface FrameFacts {
  readonly direction: Direction;
  readonly state: FrameState;
  /** Set by the shield (shield.ts), which scans only frames that pass the label check. */
  readonly exploit?: ShieldReason | undefined;
}

/** What is known of a frame's remote peer. */
export interface PeerView {
  /** The peer's address is on the allowlist. */
  readonly admitted: boolean;
  /** The peer sent our label within `memory.window`. */
  readonly proven: boolean;
  /** The peer's address recently sent a foreign label. Never set if several members share the address. */
  readonly foreign: boolean;
  /**
   * The address may have been reassigned: gossip lists a member there, but that member no longer responds there. The
   * other fields may therefore describe the address's previous owner.
   */
  readonly newOwner?: boolean;
}

/** A PeerView as a number: one bit for each field that is true. */
export const VIEW = { admitted: 1, proven: 2, foreign: 4, newOwner: 8 } as const;

/** Every PeerView, indexed by its VIEW bits. */
export const PEER_VIEWS: readonly PeerView[] = Array.from({ length: 16 }, (_, bits) =>
  Object.freeze({
    admitted: (bits & VIEW.admitted) !== 0,
    proven: (bits & VIEW.proven) !== 0,
    foreign: (bits & VIEW.foreign) !== 0,
    newOwner: (bits & VIEW.newOwner) !== 0,
  }),
);

/** What happens to the label of a frame that passes. `add` replaces the label that the frame has, if any. */
export type Rewrite = 'keep' | 'add' | 'strip';

/**
 * What the current stage does with a frame, and what each later stage would do. Decisions are frozen, because many
 * frames share the same object.
 */
export interface Decision {
  readonly verdict: 'pass' | 'reject';
  /** Undefined when the frame passes. */
  readonly reason: RejectReason | undefined;
  /** `keep` when the frame is rejected. */
  readonly rewrite: Rewrite;
  /** Later stages that would reject the frame. */
  readonly wouldReject: readonly { readonly stage: Stage; readonly reason: RejectReason }[];
  /**
   * The later stages that might cut the peer off. These stages would add the label to this outbound frame, although the
   * peer has not shown that it accepts the label.
   */
  readonly wouldStrand: readonly Stage[];
  /**
   * Whether the frame is unlabelled although its peer recently sent our label. This means that the peer was restarted
   * or rolled back. The fence only counts such frames, and never rejects a frame for this reason.
   */
  readonly fallback: boolean;
}

export interface PolicySettings extends AppModes, LabelDoubts {
  readonly stage: Stage;
  /**
   * A second cluster label that counts as `own` on inbound frames. The fence replaces it with the label that the app
   * expects.
   */
  readonly secondLabel?: Uint8Array | undefined;
  /** Whether to pass or reject a TLS connection that the fence does not terminate. Applies at `accept` or higher. */
  readonly unterminatedTls: 'pass' | 'reject';
  /** Whether frames that are known to crash or exhaust receivers are rejected at `accept` or higher. */
  readonly shield: boolean;
  /** The limits as of the last reload. If undefined, the data path uses those that it was started with. */
  readonly shieldLimits?: StreamShieldLimits;
}

/** The policy settings, and the precomputed decision for every combination of FrameFacts and PeerView. Immutable. */
export interface Snapshot {
  readonly settings: PolicySettings;
  /** Indexed by `tableIndex`. */
  readonly table: readonly Decision[];
  /**
   * The cluster label that the app itself uses, and its encoded header. Set while the fence replaces that label with
   * the ring's cluster label.
   */
  readonly app?: { readonly label: Uint8Array; readonly header: Uint8Array };
}

export function decide(facts: FrameFacts, view: PeerView, snapshot: Snapshot): Decision {
  return snapshot.table[tableIndex(facts, view)] as Decision;
}

const EXPLOITS = [undefined, ...SHIELD_REASONS] as const;
const EXPLOIT_INDEX = new Map<ShieldReason | undefined, number>(EXPLOITS.map((exploit, i) => [exploit, i]));

function tableIndex(
  { direction, state, exploit }: FrameFacts,
  { admitted, proven, foreign, newOwner }: PeerView,
): number {
  const bits =
    (admitted ? VIEW.admitted : 0) |
    (proven ? VIEW.proven : 0) |
    (foreign ? VIEW.foreign : 0) |
    (newOwner ? VIEW.newOwner : 0);
  const inside = exploit === undefined ? 0 : (EXPLOIT_INDEX.get(exploit) as number);
  const place = (direction === 'inbound' ? 0 : FRAME_STATES.length) + STATE_INDEX[state];
  return (inside * DIRECTIONS.length * FRAME_STATES.length + place) * PEER_VIEWS.length + bits;
}

/**
 * The decision tables built so far, keyed by the settings that affect them. They are cached because they are large, and
 * a hundred fences may have the same settings.
 */
const tables = new Map<string, Snapshot['table']>();

/** Snapshots share one table if their settings differ only in the values of the labels or in the limits. */
export function createSnapshot(settings: PolicySettings): Snapshot {
  const { stage, takes, wire, appLabel, secondLabel, isLabelShared = false, unterminatedTls, shield } = settings;
  const labels = `${appLabel !== undefined} ${secondLabel !== undefined} ${isLabelShared} ${settings.needsListing === true}`;
  const key = `${stage} ${takes} ${wire} ${labels} ${unterminatedTls} ${shield}`;
  const table = tables.get(key) ?? tableOf(settings);
  tables.set(key, table);
  const app = appLabel && stage !== 'observe' && { app: { label: appLabel, header: encodeLabelHeader(appLabel) } };
  return Object.freeze({ settings: Object.freeze({ ...settings }), table, ...app });
}

function tableOf(settings: PolicySettings): readonly Decision[] {
  const table = new Array<Decision>(EXPLOITS.length * DIRECTIONS.length * FRAME_STATES.length * PEER_VIEWS.length);
  const shared = new Map<string, Decision>();
  // Startup waits for this table, so this cache avoids repeated work. Suppose that two harmless frames get the same
  // decision. If both contained the same exploit, they would again get the same decision. So the key is the decision
  // for a harmless frame, and the value holds the decision for each exploit.
  const byExploit = new Map<Decision, readonly Decision[]>();
  for (const direction of DIRECTIONS) {
    for (const state of FRAME_STATES) {
      for (const view of PEER_VIEWS) {
        const decided = (exploit: FrameFacts['exploit']) =>
          shareDecision(decideStages({ direction, state, exploit }, view, settings), shared);
        const harmless = decided(undefined);
        const decisions = byExploit.get(harmless) ?? EXPLOITS.map(decided);
        byExploit.set(harmless, decisions);
        EXPLOITS.forEach((exploit, i) => {
          table[tableIndex({ direction, state, exploit }, view)] = decisions[i] as Decision;
        });
      }
    }
  }
  return Object.freeze(table);
}

/** Returns one object for equal decisions. A table has thousands of entries, but only a few dozen differ. */
function shareDecision(decision: Decision, shared: Map<string, Decision>): Decision {
  const { reason, rewrite, wouldReject, wouldStrand, fallback } = decision;
  let key = `${reason} ${rewrite} ${fallback} ${wouldStrand}`;
  for (const later of wouldReject) key += ` ${later.stage} ${later.reason}`;
  const known = shared.get(key);
  if (known !== undefined) return known;
  shared.set(key, Object.freeze(decision));
  return decision;
}

function decideStages(facts: FrameFacts, view: PeerView, settings: PolicySettings): Decision {
  const now = verdictAt(settings.stage, facts, view, settings);
  const wouldReject: { stage: Stage; reason: RejectReason }[] = [];
  const wouldStrand: Stage[] = [];
  for (const stage of STAGES.slice(STAGE_INDEX[settings.stage] + 1)) {
    const later = verdictAt(stage, facts, view, settings);
    if (later.verdict === 'reject') wouldReject.push({ stage, reason: later.reason });
    else if (now.verdict === 'pass' && mayCutOff(stage, facts, view, settings)) wouldStrand.push(stage);
  }
  return {
    verdict: now.verdict,
    reason: now.verdict === 'reject' ? now.reason : undefined,
    rewrite: now.verdict === 'pass' ? now.rewrite : 'keep',
    wouldReject,
    wouldStrand,
    fallback: facts.direction === 'inbound' && facts.state === 'none' && view.proven,
  };
}

type StageVerdict =
  | { readonly verdict: 'pass'; readonly rewrite: Rewrite }
  | { readonly verdict: 'reject'; readonly reason: RejectReason };

const UNCHANGED: StageVerdict = { verdict: 'pass', rewrite: 'keep' };

export function verdictAt(stage: Stage, facts: FrameFacts, view: PeerView, settings: PolicySettings): StageVerdict {
  if (stage === 'observe') return UNCHANGED;
  const byLabel = labelVerdict(stage, facts, view, settings);
  if (byLabel.verdict === 'reject' || facts.exploit === undefined || !settings.shield) return byLabel;
  return { verdict: 'reject', reason: facts.exploit };
}

function labelVerdict(
  stage: Exclude<Stage, 'observe'>,
  { direction, state }: FrameFacts,
  known: PeerView,
  settings: PolicySettings,
): StageVerdict {
  const { wire, takes, appLabel, secondLabel } = settings;
  const goesByAddress = !isLabelProof(settings, known.admitted);
  const view = goesByAddress ? { ...known, proven: false } : known;
  if (isMalformed(state)) return { verdict: 'reject', reason: state };
  if (state === 'foreign') return { verdict: 'reject', reason: 'label_foreign' };
  if (state === 'opaque') {
    if (settings.unterminatedTls === 'reject') return { verdict: 'reject', reason: 'tls_unterminated' };
    // The fence cannot ping a member that speaks TLS, so its silence is no sign of a new owner.
    return direction === 'outbound' && view.proven ? UNCHANGED : admissionVerdict(view, 'keep');
  }
  // memberlist authenticates the label as associated data. So only a member with the app's label can decrypt the
  // frame, whatever the address sent earlier, and the fence cannot replace the label.
  if (state === 'sealed') return view.admitted ? UNCHANGED : { verdict: 'reject', reason: 'peer_not_admitted' };
  if (direction === 'outbound')
    return outboundVerdict(view, rewriteTo(wireLabelMode(stage, wire), state, appLabel !== undefined));
  const rewrite = takes === 'any' ? 'keep' : rewriteTo(takes, state, (appLabel ?? secondLabel) !== undefined);
  if (state === 'own') return goesByAddress ? admissionVerdict(view, rewrite) : { verdict: 'pass', rewrite };
  if (stage === 'enforce') return { verdict: 'reject', reason: 'label_missing' };
  return admissionVerdict(view, rewrite);
}

/** Allows an allowlisted peer, unless its address recently sent a foreign label. */
function admissionVerdict(view: PeerView, rewrite: Rewrite): StageVerdict {
  if (view.foreign) return { verdict: 'reject', reason: 'peer_foreign' };
  return view.admitted ? { verdict: 'pass', rewrite } : { verdict: 'reject', reason: 'peer_not_admitted' };
}

function outboundVerdict(view: PeerView, rewrite: Rewrite): StageVerdict {
  if (view.newOwner) return { verdict: 'reject', reason: 'peer_changed' };
  return view.proven ? { verdict: 'pass', rewrite } : admissionVerdict(view, rewrite);
}

/**
 * Returns how to rewrite a frame whose label state is `state`, for a receiver that expects `target`. Up to three
 * cluster labels count as `own`: the ring's, the app's and `secondLabel`. If more than one is in use, `mayDiffer` is
 * true, and the label is replaced even if the frame is already `own`.
 */
function rewriteTo(target: LabelMode, state: LabelMode, mayDiffer: boolean): Rewrite {
  if (target === state && (state === 'none' || !mayDiffer)) return 'keep';
  return target === 'own' ? 'add' : 'strip';
}

function mayCutOff(stage: Stage, { direction, state }: FrameFacts, view: PeerView, { wire }: PolicySettings): boolean {
  if (stage === 'observe' || direction === 'inbound' || (state !== 'own' && state !== 'none')) return false;
  return wireLabelMode(stage, wire) === 'own' && !view.proven;
}

/**
 * Returns the AES-GCM associated data that the app uses to decrypt a frame. `labelled` is true if the frame reaches the
 * app with a label header.
 *
 * An app that sends a cluster label also uses the label as associated data, even if the frame has no label header. See
 * `ingestPacket` and `handleConn` in memberlist's net.go: with SkipInboundLabelCheck, they set the label "so that the
 * auth data assertions work". Grafana's fork does the same. An app that predates cluster labels uses no associated
 * data.
 */
export function appSealForm({ sends }: Pick<LabelModes, 'sends'>, labelled: boolean): SealForm {
  return labelled || sends === 'own' ? 'label' : 'empty';
}

/**
 * Returns the associated data that an unfenced member uses to decrypt a frame. A member with native label support
 * requires the label both as a header and as associated data. An older member accepts neither.
 */
export function wireSealForm(labelled: boolean): SealForm {
  return labelled ? 'label' : 'empty';
}

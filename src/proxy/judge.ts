/** Evaluates a frame in the same way on every data path: looks up its peer, decides, and records the decision. */

import { MEMORY, type PeerHandle } from '../core/gossip/peers.ts';
import { SENDER_FRESH_MS } from '../core/gossip/read-gossip.ts';
import { type FrameCells, frameCells, type TrafficClass } from '../core/policy/counters.ts';
import {
  type Decision,
  type Direction,
  decide,
  FRAME_STATES,
  type FrameState,
  type Kind,
  type LabelState,
  labelStateOf,
  PEER_VIEWS,
  type PeerView,
  type Snapshot,
  STATE_INDEX,
  VIEW,
} from '../core/policy/decide.ts';
import { isUnexpectedLabel } from '../core/policy/learned-label.ts';
import type { LimitedReason, RejectReason, ShieldReason } from '../core/policy/reason.ts';
import { wireLabelMode } from '../core/policy/stage.ts';
import { ADDRESS_BYTES, parseAddress } from '../core/protocol/address.ts';
import { sameBytes } from '../core/protocol/label.ts';
import type { Transport } from '../core/protocol/stream-header.ts';
import type { Endpoint, FenceContext, UnclearPeer } from './contract.ts';
import { PRESENCE_VALID_MS } from './pending-frames.ts';

/** One frame (a datagram or a stream), as the fence received it. */
export interface SeenFrame {
  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind: Kind;
  readonly state: FrameState;
  /** The remote member, whichever side dialled. */
  readonly peer: Endpoint;
  /** The frame's label. It may be a view of a larger buffer. */
  readonly label: Uint8Array;
  /** The size of the frame, as far as it is known when the frame is evaluated. */
  readonly bytes: number;
  /** Whether the peer completed a TCP handshake, which proves that its address is not spoofed. */
  readonly handshake: boolean;
  /**
   * Scans the payload for an exploit that would crash a receiver. Called at most once, and only if the `shield` setting
   * is on and the frame passes the label check.
   */
  findExploit?(): ShieldReason | undefined;
  /**
   * Whether the frame is a ping that a fence generated, or any ping that is sent on a stream. The fence cannot tell
   * from such a ping whether the sender's app uses a cluster label.
   */
  isProbe?(): boolean;
  /**
   * Called only if another process has taken over the destination member's address. Returns whether the fence may still
   * send the frame. The frame may contain only the messages that memberlist needs for failure detection, so this
   * function may strip the other messages. If the function is omitted, the fence may send only pings on streams.
   */
  readonly mayReachNewOwner?: (() => boolean) | undefined;
  /** The cache of decisions to use. Set for datagrams only. */
  readonly rulings?: RulingCache;
}

/**
 * A callback that saves a frame when the frame has to wait. It copies the frame's data, because buffers are reused. It
 * returns a function that resumes processing the frame.
 */
export type Keep = () => () => void;

const NO_LABEL = new Uint8Array(0);

/** Classifies a frame's label. An empty `label` means that the frame has none. */
export function stateOfLabel(label: Uint8Array, own: Uint8Array, second = own): 'own' | 'none' | 'foreign' {
  if (label.length === 0) return 'none';
  return sameBytes(label, own) || sameBytes(label, second) ? 'own' : 'foreign';
}

/** Classifies a frame's label according to the fence's current rules. */
export function labelStateAt(context: FenceContext, direction: Direction, label: Uint8Array): FrameState {
  const second = direction === 'inbound' ? context.snapshot().settings.secondLabel : undefined;
  return stateOfLabel(label, ownLabelOf(context, direction), second);
}

/**
 * Whether a frame with this label is `sealed`, provided that it is encrypted. The fence trusts the label of its app's
 * own frames, because it cannot confirm the label with a ping.
 */
export function isSealedLabel(context: FenceContext, direction: Direction, label: Uint8Array): boolean {
  if (label.length === 0 || !learnsWithoutKeys(context)) return false;
  return direction === 'outbound' || !isUnexpectedLabel(context.snapshot().settings, context.label, label);
}

/** Whether the fence learns its app's cluster label, and has no gossip keys. */
export function learnsWithoutKeys(context: FenceContext): boolean {
  return context.snapshot().settings.learnsLabel === true && context.payload.keyring() === undefined;
}

/**
 * Returns the label that counts as `own` for frames in this direction. That is the ring's label, except for frames from
 * an app that uses a different label, which the fence replaces.
 */
export function ownLabelOf(context: FenceContext, direction: Direction): Uint8Array {
  return (direction === 'outbound' && context.snapshot().app?.label) || context.label;
}

/**
 * The cluster labels for decrypting and re-encrypting a message. Encryption needs a label, because memberlist
 * authenticates it as associated data. `label` is the label that the sender used, and `releaseLabel` is the label that
 * the receiver expects. The two are the same object unless the fence replaces the label.
 */
export interface SealLabels {
  readonly label: Uint8Array;
  readonly releaseLabel: Uint8Array;
}

/** `keepsSeal` is true if the peer needs the message as the app encrypted it (peer-seals.ts). */
export function sealLabelsOf(context: FenceContext, toApp: boolean, keepsSeal = false): SealLabels {
  const app = ownLabelOf(context, 'outbound');
  const ring = keepsSeal ? app : context.label;
  return toApp ? { label: ring, releaseLabel: app } : { label: app, releaseLabel: ring };
}

/** Whether the app's encrypted frames may have to be re-encrypted for the network. */
export function resealsForWire(context: FenceContext): boolean {
  return context.payload.reseal() || context.snapshot().app !== undefined;
}

/** Returns the header with the ring's label, or with the app's if the frame goes to an app with another one. */
export function headerToAdd(context: FenceContext, direction: Direction, ringHeader: Uint8Array): Uint8Array {
  return (direction === 'inbound' && context.snapshot().app?.header) || ringHeader;
}

/** Evaluates a frame, and records the decision. `peer` is the cached state of the frame's peer. */
export function judge(context: FenceContext, frame: SeenFrame, peer: CachedPeer = peerOf(frame)): Decision {
  const nowMs = context.now();
  const view = viewOf(context, frame, peer, nowMs);
  const ruling = decideFrame(context, frame, view);
  recordRuling(context, frame, peer, view, ruling, nowMs);
  return ruling.decision;
}

/** A decision and its derived values. Frames of the same kind, label state and `viewOf` can share one. */
export interface Ruling {
  readonly decision: Decision;
  /** The counters to increment for the frame. */
  readonly cells: FrameCells;
  readonly isReported: boolean;
  /** Whether the stage is `observe`, so that the frame is forwarded unchanged whatever later stages would do. */
  readonly isObserved: boolean;
}

/**
 * Caches the decisions for datagrams, which arrive too often to evaluate each one from scratch. A decision is computed
 * on first use, and discarded when the policy changes.
 */
export class RulingCache {
  #snapshot: Snapshot | undefined;
  #rulings: (Ruling | undefined)[] = [];

  get(frame: SeenFrame, view: number, snapshot: Snapshot): Ruling {
    if (snapshot !== this.#snapshot) {
      this.#snapshot = snapshot;
      this.#rulings = new Array<Ruling | undefined>(FRAME_STATES.length * PEER_VIEWS.length).fill(undefined);
    }
    const place = STATE_INDEX[frame.state] * PEER_VIEWS.length + view;
    const ruling = this.#rulings[place] ?? rulingOn(frame, view, snapshot);
    this.#rulings[place] = ruling;
    return ruling;
  }
}

function rulingOn(frame: SeenFrame, view: number, snapshot: Snapshot, exploit?: ShieldReason): Ruling {
  const { direction, state } = frame;
  const decision = decide({ direction, state, exploit }, PEER_VIEWS[view] as PeerView, snapshot);
  const isReported = decision.reason !== undefined || observedIn(snapshot, decision) !== undefined;
  const isObserved = snapshot.settings.stage === 'observe';
  return { decision, cells: frameCells(frame, state, decision), isReported, isObserved };
}

/**
 * Returns what is known about the frame's peer, as a bit set of VIEW flags. The `newOwner` flag means that another
 * process has taken over a member's address, and it blocks frames to that address. But memberlist declares a member
 * dead if pings do not reach it. So this function clears the flag for probes and similar messages.
 */
export function viewOf(context: FenceContext, frame: SeenFrame, peer: CachedPeer, nowMs: number): number {
  const view = peer.view(context, nowMs);
  return (view & VIEW.newOwner) !== 0 && mayReachNewOwner(frame) ? view & ~VIEW.newOwner : view;
}

function mayReachNewOwner(frame: SeenFrame): boolean {
  if (frame.mayReachNewOwner !== undefined) return frame.mayReachNewOwner();
  return frame.kind === 'stream' && frame.isProbe?.() === true;
}

/**
 * Decides on a frame from its cluster label and its peer. If the frame would be allowed, scans it for exploits. Records
 * nothing yet, because the frame may have to wait.
 */
export function decideFrame(context: FenceContext, frame: SeenFrame, view: number): Ruling {
  const snapshot = context.snapshot();
  const ruling = frame.rulings?.get(frame, view, snapshot) ?? rulingOn(frame, view, snapshot);
  if (ruling.decision.verdict === 'reject' || !snapshot.settings.shield) return ruling;
  const exploit = frame.findExploit?.();
  return exploit === undefined ? ruling : rulingOn(frame, view, snapshot, exploit);
}

/**
 * Counts an evaluated frame, updates the peer table, and reports the frame if it was rejected. If the frame passes,
 * `passedBytes` is added to the byte counter. The bytes of a stream are counted later.
 */
export function recordRuling(
  context: FenceContext,
  frame: SeenFrame,
  peer: CachedPeer,
  view: number,
  { decision, cells, isReported }: Ruling,
  nowMs: number,
  passedBytes = 0,
): void {
  const passes = decision.verdict === 'pass';
  context.counters.counted(cells, passes ? passedBytes : 0);
  if (frame.direction === 'inbound') learn(context, frame, peer, view, nowMs);
  else if (passes) peer.known(context).sent(nowMs);
  if (passes && frame.direction === 'inbound' && hasWireLabel(context, frame)) peer.known(context).heard(nowMs);
  if (isReported) report(context, frame, decision, nowMs);
}

/** Whether the frame is labelled as the ring's fences label theirs. Otherwise, it may have bypassed a fence. */
function hasWireLabel(context: FenceContext, { state }: SeenFrame): boolean {
  const { stage, wire } = context.snapshot().settings;
  return stage !== 'observe' && state === wireLabelMode(stage, wire);
}

/**
 * Records an inbound frame's cluster label in the peer table, whether or not the frame was allowed. A label that
 * arrives over TCP is trusted. A datagram's source can be spoofed, so its label is trusted only if it is the ring's
 * label and the app recently sent traffic to that address. A foreign label in a datagram is ignored, because otherwise
 * one spoofed datagram could cut a member off.
 */
function learn(context: FenceContext, frame: SeenFrame, peer: CachedPeer, view: number, nowMs: number): void {
  const { handshake } = frame;
  const state = frame.state === 'sealed' && (view & VIEW.admitted) !== 0 ? 'own' : frame.state;
  if (state !== 'own' && state !== 'none' && state !== 'foreign') return;
  if (state !== 'foreign' && frame.isProbe?.() === true) return;
  const known = peer.known(context);
  if (state === 'own') {
    if (handshake || known.expectsAnswer(nowMs)) known.learn('own', nowMs);
    return;
  }
  if (handshake) known.learn(state, nowMs);
  if (state === 'foreign' || (view & VIEW.admitted) === 0 || (view & VIEW.foreign) !== 0) return;
  // Record that an allowed peer sends frames without a label. If there is no allowlist, every sender is allowed, even a
  // spoofed one. An unlabelled datagram then counts only if the peer has sent the ring's label before, or if the app
  // has sent traffic to the peer.
  const isKnown = (view & VIEW.proven) !== 0 || context.admission().hasRules;
  if (handshake || isKnown || known.expectsAnswer(nowMs)) known.unlabelled(nowMs);
}

function peerOf({ peer }: SeenFrame): CachedPeer {
  return new CachedPeer(peer.address, peer.port);
}

export function isAboutPeer(reason: RejectReason | undefined): boolean {
  return reason === 'peer_not_admitted' || reason === 'peer_foreign' || reason === 'peer_changed';
}

/**
 * Builds the request to look up a frame's peer. Set `isReal` if something other than this frame shows that the peer's
 * address is not spoofed.
 */
export function unclearPeerOf(
  peer: Endpoint,
  direction: Direction,
  isReal: boolean,
  mayHaveLeft = false,
  isUrgent = false,
): UnclearPeer {
  const unclear = { address: peer.address, reached: isReal || direction === 'outbound' };
  if (isUrgent) return { ...unclear, mayHaveLeft, isUrgent };
  return mayHaveLeft ? { ...unclear, mayHaveLeft } : unclear;
}

/**
 * Returns what `judge` would decide without scanning the payload, and records nothing. Used for a stream that has not
 * fully arrived yet.
 */
export function preview(context: FenceContext, frame: SeenFrame, peer: CachedPeer): Decision {
  const view = viewOf(context, frame, peer, context.now());
  return decide(frame, PEER_VIEWS[view] as PeerView, context.snapshot());
}

/** What only the payload can show: an exploit, or that it is too large to buffer for the exploit scan. */
export type LateReason = ShieldReason | 'hold_limit';

/**
 * Records an exploit that was found after its frame was forwarded. That happens at `observe`, where frames do not wait
 * for the exploit scan. Counts and reports each higher stage that would reject the frame because of the exploit.
 * `first` is the decision that was made before the scan. If `first` already says that a stage would reject the frame,
 * that stage is not counted again.
 */
export function judgeLate(context: FenceContext, frame: SeenFrame, first: Decision, reason: LateReason): void {
  // `hold_limit` means that the payload was too large to scan. The same stages reject such a payload and an exploit, so
  // evaluate the frame as if it had the exploit `shield_memory`.
  const exploit = reason === 'hold_limit' ? 'shield_memory' : reason;
  const nowMs = context.now();
  const view = peerOf(frame).view(context, nowMs);
  const { decision } = decideFrame(context, { ...frame, findExploit: () => exploit }, view);
  const wouldReject = decision.wouldReject
    .filter(({ stage }) => !first.wouldReject.some((known) => known.stage === stage))
    .map((later) => (later.reason === exploit ? { ...later, reason } : later));
  context.counters.wouldReject(frame, wouldReject);
  report(context, frame, { ...decision, reason: undefined, wouldReject }, nowMs);
}

/**
 * At `observe`, returns the rejection that would happen at `accept`. The fence still forwards the frame, but reports
 * this rejection, so that users can see which peers `accept` would cut off.
 */
function observedIn({ settings }: Snapshot, { wouldReject }: Decision): Decision['wouldReject'][number] | undefined {
  const [next] = wouldReject;
  return settings.stage === 'observe' && next?.stage === 'accept' ? next : undefined;
}

function report(context: FenceContext, frame: SeenFrame, decision: Decision, nowMs: number): void {
  const observed = observedIn(context.snapshot(), decision);
  const reason = decision.reason ?? observed?.reason;
  if (reason === undefined) return;
  const { direction, transport, kind, peer, handshake, bytes } = frame;
  // The fence needs to know whether the peer is a member before it enters the next stage. So look up the peer now,
  // although at `observe` the frame is forwarded without waiting for the result.
  if (isAboutPeer(observed?.reason)) context.pendingFrames.ask(unclearPeerOf(peer, direction, handshake));
  context.onRejection({
    atMs: nowMs,
    direction,
    transport,
    kind,
    peer: { address: peer.address, port: peer.port },
    labelState: labelStateOf(frame.state),
    reason,
    ...(observed === undefined ? {} : { wouldRejectAt: observed.stage }),
    label: Uint8Array.from(frame.label),
    bytes,
  });
}

/** A frame that is refused because of a limit, before its label was read. */
interface UnreadFrame extends TrafficClass {
  readonly labelState: LabelState;
  readonly peer: Endpoint;
  readonly bytes: number;
}

/** Counts and reports a frame that is refused without having been read. */
export function refuseUnread(context: FenceContext, frame: UnreadFrame, reason: LimitedReason): void {
  context.counters.limited(frame, frame.labelState, reason);
  context.onRejection({ ...frame, atMs: context.now(), reason, label: NO_LABEL });
}

/** Counts and reports a connection that the fence refuses before it could see the cluster label. */
export function refuseUnreadStream(
  context: FenceContext,
  { direction, peer }: Pick<UnreadFrame, 'direction' | 'peer'>,
  reason: LimitedReason,
): void {
  const frame = { direction, transport: 'unknown', kind: 'stream', labelState: 'opaque', peer, bytes: 0 } as const;
  refuseUnread(context, frame, reason);
}

// The rest of this file caches facts about a remote peer, so that they need not be computed for each frame.

const UNKNOWN_ADDRESS = new Uint8Array(ADDRESS_BYTES);

/**
 * Caches one peer's allowlist status and its entry in the peer table. A peer is an address and a port. Each CachedPeer
 * belongs to one fence in one thread. It takes about half a kilobyte, so callers must limit how many they create.
 */
export class CachedPeer implements Endpoint {
  readonly address: string;
  readonly port: number;
  /** The address as 16 bytes; undefined if it is not a valid address. */
  readonly bytes: Uint8Array | undefined;
  /** Whether the peer's last SYN-ACK had the ring's tag (protocol/ring-tag.ts), which shows that it is a member. */
  wasTagged = false;
  #known: PeerHandle | undefined;
  /** The allowlist revision from which the next three fields were computed. */
  #revision = 0;
  #admitted = false;
  #shared = false;
  #changed = false;
  /** When the fence last checked that this address still belongs to the member that gossip lists for it. */
  #askedMs = 0;
  /** The label state and the time of the peer's last frame that was queued for inspection. */
  #toldState: FrameState | undefined;
  #toldMs = 0;

  constructor(address: string, port: number) {
    this.address = address;
    this.port = port;
    this.bytes = parseAddress(address);
  }

  /** Returns the peer's entry in the fence's peer table. */
  known(context: FenceContext): PeerHandle {
    this.#known ??= context.peers.handle(this.bytes ?? UNKNOWN_ADDRESS, this.port);
    return this.#known;
  }

  /** Records that a frame of this peer was queued for inspection. `state` is undefined if it was rejected. */
  inspected(state: FrameState | undefined, nowMs: number): void {
    this.#toldState = state;
    this.#toldMs = nowMs;
  }

  wasInspected(state: FrameState, nowMs: number): boolean {
    return this.#toldState === state && nowMs - this.#toldMs < SENDER_FRESH_MS;
  }

  /** Whether a presence check (pending-frames.ts) is due before the fence sends broadcasts to this address. */
  needsCheck(nowMs: number): boolean {
    return nowMs - this.#askedMs >= PRESENCE_VALID_MS;
  }

  checked(nowMs: number): void {
    this.#askedMs = nowMs;
  }

  /** Returns the facts about the peer as a bit set of VIEW flags (decide.ts). */
  view(context: FenceContext, nowMs: number): number {
    const admission = context.admission();
    if (admission.revision !== this.#revision) {
      this.#revision = admission.revision;
      this.#admitted = admission.admits(this.address);
      this.#shared = admission.shared(this.address);
      this.#changed = admission.hasNewOwner(this.address);
    }
    const memory = this.known(context).memory(nowMs);
    return (
      (this.#admitted ? VIEW.admitted : 0) |
      ((memory & MEMORY.proven) !== 0 ? VIEW.proven : 0) |
      ((memory & MEMORY.foreign) !== 0 && !this.#shared ? VIEW.foreign : 0) |
      (this.#changed ? VIEW.newOwner : 0)
    );
  }
}

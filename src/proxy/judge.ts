/** Judges a frame, in the same way on every path: looks up its peer, decides, and records the decision. */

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
import type { LimitedReason, RejectReason, ShieldReason } from '../core/policy/reason.ts';
import { ADDRESS_BYTES, parseAddress } from '../core/protocol/address.ts';
import { sameBytes } from '../core/protocol/label.ts';
import type { Transport } from '../core/protocol/stream-header.ts';
import type { Endpoint, FenceContext, UnclearPeer } from './contract.ts';
import { PRESENCE_VALID_MS } from './pending-frames.ts';

/** One frame as a path saw it. */
export interface SeenFrame {
  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind: Kind;
  readonly state: FrameState;
  /** The remote member, whichever side dialled. */
  readonly peer: Endpoint;
  /** Label bytes that the frame carried; a view is fine. */
  readonly label: Uint8Array;
  /** Bytes of the frame, as far as they are known when it is judged. */
  readonly bytes: number;
  /** Whether the peer completed a TCP handshake, so that its address cannot be spoofed. */
  readonly handshake: boolean;
  /** Scans the payload for an exploit that would crash a receiver. Called at most once, and only if the label's verdict lets the frame pass. */
  findExploit?(): ShieldReason | undefined;
  /**
   * Whether the frame is a fence's own ping or a ping on a stream. The label of those, or its absence, says nothing about the app behind
   * the sender.
   */
  isProbe?(): boolean;
  /**
   * Whether the frame may go to a new owner of the address. It may if it has only messages that memberlist's failure detection needs, or
   * once the others are stripped. Called only when the address has a new owner. By default only pings on streams may.
   */
  readonly mayReachNewOwner?: (() => boolean) | undefined;
  /** Set for datagrams only. */
  readonly rulings?: RulingCache;
}

/** Called when a frame has to wait. It copies what the frame needs, because buffers are reused, and returns the function that resumes the frame. */
export type Keep = () => () => void;

const NO_LABEL = new Uint8Array(0);

/** The state of a frame whose label bytes are `label` (empty: none). */
export function stateOfLabel(label: Uint8Array, own: Uint8Array, second = own): 'own' | 'none' | 'foreign' {
  if (label.length === 0) return 'none';
  return sameBytes(label, own) || sameBytes(label, second) ? 'own' : 'foreign';
}

/** The same by the present rules of a fence. */
export function labelStateAt(context: FenceContext, direction: Direction, label: Uint8Array): FrameState {
  const second = direction === 'inbound' ? context.snapshot().settings.secondLabel : undefined;
  return stateOfLabel(label, ownLabelOf(context, direction), second);
}

/** The label that counts as `own` on the frames of a direction. */
export function ownLabelOf(context: FenceContext, direction: Direction): Uint8Array {
  return (direction === 'outbound' && context.snapshot().app?.label) || context.label;
}

/** The labels that an encrypted message may have as associated data: where it comes from, and where it goes. They are the same object unless the fence replaces the label. */
export interface SealLabels {
  readonly label: Uint8Array;
  readonly releaseLabel: Uint8Array;
}

export function sealLabelsOf(context: FenceContext, toApp: boolean): SealLabels {
  const [ring, app] = [context.label, ownLabelOf(context, 'outbound')];
  return toApp ? { label: ring, releaseLabel: app } : { label: app, releaseLabel: ring };
}

/** Whether what the app encrypted may have to be encrypted again for the wire: by the setting `reseal`, or because its label is replaced. */
export function resealsForWire(context: FenceContext): boolean {
  return context.payload.reseal() || context.snapshot().app !== undefined;
}

/** The header that `add` puts on the frames of a direction. `ringHeader` is that of the ring's label. */
export function headerToAdd(context: FenceContext, direction: Direction, ringHeader: Uint8Array): Uint8Array {
  return (direction === 'inbound' && context.snapshot().app?.header) || ringHeader;
}

/** Judges a frame: decides, and records the decision. `peer` is the cached state of the frame's peer. */
export function judge(context: FenceContext, frame: SeenFrame, peer: CachedPeer = peerOf(frame)): Decision {
  const nowMs = context.now();
  const view = viewOf(context, frame, peer, nowMs);
  const ruling = decideFrame(context, frame, view);
  recordRuling(context, frame, peer, view, ruling, nowMs);
  return ruling.decision;
}

/** A decision, with what follows from it for every frame of the same kind, label state and peer view. */
export interface Ruling {
  readonly decision: Decision;
  /** The counters of such a frame. */
  readonly cells: FrameCells;
  readonly isReported: boolean;
  /** The stage is `observe`: the frame goes on as it came, whatever later stages would do. */
  readonly isObserved: boolean;
}

/**
 * Caches the rulings on datagrams, which come too often to compute one for each. A ruling is made when first needed, and discarded when the
 * policy changes.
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
 * Returns what is known of the frame's peer, as the number of a PeerView. Probes and the like may go to a new owner of the address, because
 * a member that gets no pings is declared dead.
 */
export function viewOf(context: FenceContext, frame: SeenFrame, peer: CachedPeer, nowMs: number): number {
  const view = peer.view(context, nowMs);
  return (view & VIEW.newOwner) !== 0 && mayReachNewOwner(frame) ? view & ~VIEW.newOwner : view;
}

function mayReachNewOwner(frame: SeenFrame): boolean {
  if (frame.mayReachNewOwner !== undefined) return frame.mayReachNewOwner();
  return frame.kind === 'stream' && frame.isProbe?.() === true;
}

/** Decides by the label and the peer, then looks inside what would pass. Records nothing yet, because the frame may have to wait. */
export function decideFrame(context: FenceContext, frame: SeenFrame, view: number): Ruling {
  const snapshot = context.snapshot();
  const ruling = frame.rulings?.get(frame, view, snapshot) ?? rulingOn(frame, view, snapshot);
  if (ruling.decision.verdict === 'reject' || !snapshot.settings.shield) return ruling;
  const exploit = frame.findExploit?.();
  return exploit === undefined ? ruling : rulingOn(frame, view, snapshot, exploit);
}

/**
 * Counts a frame that was decided, learns from it, and reports it if it was rejected. `passedBytes` are counted if it passes; a stream's
 * bytes are counted later.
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
  if (isReported) report(context, frame, decision, nowMs);
}

/**
 * The peer memory learns from bytes that arrive, never from verdicts: from inbound TCP, and from own-labelled datagrams that come from an
 * address that we lately sent to. A foreign label on UDP teaches nothing, because one spoofed datagram could cut a member off.
 */
function learn(context: FenceContext, frame: SeenFrame, peer: CachedPeer, view: number, nowMs: number): void {
  const { state, handshake } = frame;
  if (state !== 'own' && state !== 'none' && state !== 'foreign') return;
  if (state !== 'foreign' && frame.isProbe?.() === true) return;
  const known = peer.known(context);
  if (state === 'own') {
    if (handshake || known.expectsAnswer(nowMs)) known.learn('own', nowMs);
    return;
  }
  if (handshake) known.learn(state, nowMs);
  if (state === 'foreign' || (view & VIEW.admitted) === 0 || (view & VIEW.foreign) !== 0) return;
  // Without admission rules everybody is admitted, spoofed senders too. Then count only peers that have shown the own
  // label, or that we sent to.
  const isKnown = (view & VIEW.proven) !== 0 || context.admission().hasRules;
  if (handshake || isKnown || known.expectsAnswer(nowMs)) known.unlabelled(nowMs);
}

function peerOf({ peer }: SeenFrame): CachedPeer {
  return new CachedPeer(peer.address, peer.port);
}

/** Whether a frame was rejected because of who its peer is. */
export function isAboutPeer(reason: RejectReason | undefined): boolean {
  return reason === 'peer_not_admitted' || reason === 'peer_foreign' || reason === 'peer_changed';
}

/** Describes the frame's peer for a look-up. `isReal` says that there is evidence beyond this frame that the address is not spoofed. */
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

/** Returns what `judge` would decide by the label alone, and records nothing. It is for a stream that has not fully arrived yet. */
export function preview(context: FenceContext, frame: SeenFrame, peer: CachedPeer): Decision {
  const view = viewOf(context, frame, peer, context.now());
  return decide(frame, PEER_VIEWS[view] as PeerView, context.snapshot());
}

/** The reasons that only the payload reveals: an exploit, or a message that is too large for the shield to buffer. */
export type LateReason = ShieldReason | 'hold_limit';

/**
 * Records an exploit that was found in a frame after the decision `first` was carried out. At `observe` no frame waits for the scan. So
 * this counts and reports the later stages that would reject the frame for the exploit, and would not already for its label.
 */
export function judgeLate(context: FenceContext, frame: SeenFrame, first: Decision, reason: LateReason): void {
  // The stages that reject exploits are the ones that buffer streams.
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
 * In `observe` nothing is rejected: what the next stage would reject is reported instead, so that the operator knows which peers that stage
 * would cut off.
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
  // In `observe` the frame does not wait for an answer, but whether its peer is a member should be known before the next stage.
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

/** What is known of a frame that is refused because of a limit, before its label was read. */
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

/** The same for a connection. Its label is as unknown as one inside TLS. */
export function refuseUnreadStream(
  context: FenceContext,
  { direction, peer }: Pick<UnreadFrame, 'direction' | 'peer'>,
  reason: LimitedReason,
): void {
  const frame = { direction, transport: 'unknown', kind: 'stream', labelState: 'opaque', peer, bytes: 0 } as const;
  refuseUnread(context, frame, reason);
}

// What a path caches about a remote peer, so that it need not be computed again for each frame.

const UNKNOWN_ADDRESS = new Uint8Array(ADDRESS_BYTES);

/**
 * One address and port, for one fence in one thread. It caches what the fence's admission rules say about the peer, and its place in the
 * peer table. Each takes about half a kilobyte, and whoever creates them must bound their number.
 */
export class CachedPeer implements Endpoint {
  readonly address: string;
  readonly port: number;
  /** The address as 16 bytes; undefined if it is not a valid address. */
  readonly bytes: Uint8Array | undefined;
  /** Whether the last connection to the peer had the ring's tag in its handshake. */
  wasTagged = false;
  #known: PeerHandle | undefined;
  /** The revision of the admission rules from which the next three fields were computed. */
  #revision = 0;
  #admitted = false;
  #shared = false;
  #changed = false;
  /** When it was last checked that the member that gossip lists at the address is still there. */
  #askedMs = 0;
  /** The label state of the peer's last frame that was given to inspection, and its time. */
  #toldState: FrameState | undefined;
  #toldMs = 0;

  constructor(address: string, port: number) {
    this.address = address;
    this.port = port;
    this.bytes = parseAddress(address);
  }

  /** The peer's records in the fence's peer table. */
  known(context: FenceContext): PeerHandle {
    this.#known ??= context.peers.handle(this.bytes ?? UNKNOWN_ADDRESS, this.port);
    return this.#known;
  }

  /** Records that a frame of the peer was given to inspection. `state` is undefined if the frame was rejected. */
  inspected(state: FrameState | undefined, nowMs: number): void {
    this.#toldState = state;
    this.#toldMs = nowMs;
  }

  /** Whether inspection got a frame of the peer with the same label state within SENDER_FRESH_MS. */
  wasInspected(state: FrameState, nowMs: number): boolean {
    return this.#toldState === state && nowMs - this.#toldMs < SENDER_FRESH_MS;
  }

  /** Whether to check that the member still has the address before broadcasts are sent there. A check is valid for PRESENCE_VALID_MS. */
  needsCheck(nowMs: number): boolean {
    return nowMs - this.#askedMs >= PRESENCE_VALID_MS;
  }

  checked(nowMs: number): void {
    this.#askedMs = nowMs;
  }

  /** What the current rules and the peer memory say about the peer, as the number of a PeerView (decide.ts VIEW). */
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

/** The way of a frame through the core, the same on every path: look up, decide, record. */

import { MEMORY, type PeerHandle } from '../gossip/peers.ts';
import { SENDER_FRESH_MS } from '../gossip/read-gossip.ts';
import { type FrameCells, frameCells, type TrafficClass } from '../policy/counters.ts';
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
} from '../policy/decide.ts';
import type { LimitedReason, RejectReason, ShieldReason } from '../policy/reason.ts';
import { ADDRESS_BYTES, parseAddress } from '../protocol/address.ts';
import { sameBytes } from '../protocol/label.ts';
import type { Transport } from '../protocol/stream-header.ts';
import type { Endpoint, FenceContext, UnclearPeer } from './engine.ts';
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
  /** Whether the peer's address is beyond one spoofed datagram: it completed a TCP handshake. */
  readonly handshake: boolean;
  /** Looks inside for what would crash a receiver; asked at most once, and only when the label's verdict lets the frame pass. */
  findExploit?(): ShieldReason | undefined;
  /** Whether a label, or none, on it says nothing about the app behind its sender: fences' own pings, pings on streams. Asked after `look`. */
  isProbe?(): boolean;
  /**
   * Whether it may go to whoever lives at the address now: it holds nothing but what memberlist needs to know who lives, or is left without the rest.
   * Asked only where that matters; by default pings on streams.
   */
  readonly mayReachNewOwner?: (() => boolean) | undefined;
  /** Given for datagrams. */
  readonly rulings?: RulingCache;
}

/** Called when a frame is to wait: keeps what the frame needs (buffers are reused) and returns how it goes on. */
export type Keep = () => () => void;

const NO_LABEL = new Uint8Array(0);

/** The state of a frame whose label bytes are `label` (empty: none). */
export function stateOfLabel(label: Uint8Array, own: Uint8Array): 'own' | 'none' | 'foreign' {
  if (label.length === 0) return 'none';
  return sameBytes(label, own) ? 'own' : 'foreign';
}

/** Judges a frame: decides, and records the decision. `peer`: what is cached of the frame's peer. */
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

/** Rulings on datagrams, which come too often to work them out for each: made when first needed, dropped with the policy. */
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
 * Who the frame's peer is, as the number of a PeerView. Members take one that gets no pings for dead, so what memberlist needs to know who lives may go to
 * whoever has the address now.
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

/** Counts a frame that was decided, learns from it, and reports it if it was rejected. `passedBytes`: what to count if it passes; a stream's bytes are counted later. */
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
 * Memory learns from bytes that arrive, never from verdicts: from inbound TCP, and from own-labelled datagrams that come from where
 * we lately sent. A foreign label on UDP teaches nothing, because one spoofed datagram could cut a member off.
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
  // Without admission rules everybody is admitted, made-up senders too: count only those that the label proved or that we sent to.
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

/** The frame's peer, to ask about it. `isReal`: more than this frame shows that somebody has its address. */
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

/** What `judge` would decide by the label alone, without recording it: for a stream that has to wait for the rest of itself. */
export function preview(context: FenceContext, frame: SeenFrame, peer: CachedPeer): Decision {
  const view = viewOf(context, frame, peer, context.now());
  return decide(frame, PEER_VIEWS[view] as PeerView, context.snapshot());
}

/** What shows only inside a frame: harm, or that it is too large for the shield to hold. */
export type LateReason = ShieldReason | 'hold_limit';

/**
 * Records harm that was found in a frame after `first` was decided and carried out. In `observe` nothing waits to be looked into, so this
 * counts and reports which later stages would reject the frame for it, besides those that would by its label.
 */
export function judgeLate(context: FenceContext, frame: SeenFrame, first: Decision, reason: LateReason): void {
  // The stages that reject harm are the ones that hold streams.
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

/** In `observe` nothing is rejected: what the next stage would reject is reported instead, so that the operator knows whom entering it would cut. */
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

/** What is known of a frame that a bound refuses before its label was read. */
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

// What a path keeps of a remote peer between its frames, so that nothing of it is worked out for each.

const UNKNOWN_ADDRESS = new Uint8Array(ADDRESS_BYTES);

/**
 * One address and port, of one fence in one thread: it remembers what that fence's rules said, and where its table has it. Whoever makes
 * it bounds how many there are; about half a kilobyte each.
 */
export class CachedPeer implements Endpoint {
  readonly address: string;
  readonly port: number;
  /** The address as 16 bytes; undefined when it is none. */
  readonly bytes: Uint8Array | undefined;
  #known: PeerHandle | undefined;
  /** Of the rules that said the next two. */
  #revision = 0;
  #admitted = false;
  #shared = false;
  #changed = false;
  /** When it was last made sure that the member that gossip has at the address is still there. */
  #askedMs = 0;
  /** Under what label inspection was last told of it, and when. */
  #toldState: FrameState | undefined;
  #toldMs = 0;

  constructor(address: string, port: number) {
    this.address = address;
    this.port = port;
    this.bytes = parseAddress(address);
  }

  /** Its records in the fence's table. */
  known(context: FenceContext): PeerHandle {
    this.#known ??= context.peers.handle(this.bytes ?? UNKNOWN_ADDRESS, this.port);
    return this.#known;
  }

  /** Inspection is told that it spoke in a frame of `state`; undefined: in one that was rejected. */
  inspected(state: FrameState | undefined, nowMs: number): void {
    this.#toldState = state;
    this.#toldMs = nowMs;
  }

  /** Whether that was just now, and of the same state. */
  wasInspected(state: FrameState, nowMs: number): boolean {
    return this.#toldState === state && nowMs - this.#toldMs < SENDER_FRESH_MS;
  }

  /** Whether the member at the address should be asked for before it gets news of the ring; not again within PRESENCE_VALID_MS. */
  needsCheck(nowMs: number): boolean {
    return nowMs - this.#askedMs >= PRESENCE_VALID_MS;
  }

  checked(nowMs: number): void {
    this.#askedMs = nowMs;
  }

  /** Who it is by the rules and the memory of now, as the number of a PeerView (decide.ts VIEW). */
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

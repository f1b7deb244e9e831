/** Evaluates one exchange, and counts and reports its outcome. */

import type { FrameSource } from '../../core/gossip/gossip.ts';
import type { TrafficClass } from '../../core/policy/counters.ts';
import { type Decision, type FrameState, type LabelState, labelStateOf } from '../../core/policy/decide.ts';
import type { LimitedReason, RejectReason, ShieldReason } from '../../core/policy/reason.ts';
import type { StreamHeader, Transport } from '../../core/protocol/stream-header.ts';
import type { AcceptedStream, FenceContext, UnclearPeer } from '../contract.ts';
import {
  type CachedPeer,
  isSealedLabel,
  judge,
  judgeLate,
  type LateReason,
  labelStateAt,
  preview,
  refuseUnreadStream,
  type SeenFrame,
  unclearPeerOf,
} from '../judge.ts';
import { isEncryptedStream } from './header.ts';
import { OutcomeWatch } from './outcome.ts';
import { PROGRESS, type SlotProgress } from './slots.ts';

const NO_LABEL = new Uint8Array(0);

/** What the counters and reports need to know about a stream that has been evaluated. */
interface Judged extends TrafficClass {
  readonly labelState: LabelState;
  readonly label: Uint8Array;
}

export class ExchangeRecord {
  /** Set once a connection from the app has been evaluated, unless it carries a gossip packet or a ping. */
  outcome: OutcomeWatch | undefined;
  readonly #context: FenceContext;
  readonly #stream: AcceptedStream;
  readonly #peer: CachedPeer;
  /** The time at which the stream's header had fully arrived. Any buffering of the stream happens after this time. */
  #headerAtMs: number | undefined;
  #judged: Judged | undefined;
  #verdict: { readonly frame: SeenFrame; readonly decision: Decision } | undefined;
  #connected = false;
  #forwarded = false;
  #bytes = 0;
  #uncounted = 0;

  constructor(context: FenceContext, stream: AcceptedStream, peer: CachedPeer) {
    this.#context = context;
    this.#stream = stream;
    this.#peer = peer;
  }

  /** Whether the stream has been evaluated, or was ended by a limit. */
  judged(): boolean {
    return this.#judged !== undefined;
  }

  /** Returns the decision without scanning the payload, and counts nothing. `isProbe` is true for a ping. */
  preview(header: StreamHeader, isProbe: boolean): Decision {
    this.#headerAtMs ??= this.#context.now();
    return preview(this.#context, this.#frame(header, 0, isProbe, undefined), this.#peer);
  }

  /**
   * Whether the fence must check who is at the destination address before it forwards the app's broadcasts or ring
   * state. The address may have been reassigned from the expected member to another pod.
   */
  checksMember(): boolean {
    return this.#stream.direction === 'outbound' && this.#context.admission().asksMembers;
  }

  /**
   * Whether the peer will probably identify itself as a member in the TCP handshake (protocol/ring-tag.ts). If so, the
   * fence can dial the peer without pinging it first.
   */
  expectsTag(): boolean {
    return this.#peer.wasTagged && !this.#context.admission().hasNewOwner(this.#peer.address);
  }

  noteHandshake(isTagged: boolean): void {
    this.#peer.wasTagged = isTagged;
  }

  unclearPeer(mayHaveLeft: boolean, isUrgent = false): UnclearPeer {
    return unclearPeerOf(this.#stream.peer, this.#stream.direction, true, mayHaveLeft, isUrgent);
  }

  /** Decides whether to allow the stream, and counts and reports the decision. Call it only once. */
  judge(
    header: StreamHeader,
    bytes: number,
    isProbe: boolean,
    { exploit, mayReachNewOwner }: { readonly exploit?: ShieldReason | undefined; mayReachNewOwner?(): boolean } = {},
  ): Decision {
    this.#headerAtMs ??= this.#context.now();
    const frame = this.#frame(header, bytes, isProbe, exploit, mayReachNewOwner);
    this.#judged = judgedOf(frame, header.label);
    const decision = judge(this.#context, frame, this.#peer);
    this.#verdict = { frame, decision };
    if (decision.verdict === 'pass') this.#noteForwarded();
    if (frame.direction === 'outbound' && header.kind === 'stream' && !isProbe) this.#watchOutcome(decision);
    return decision;
  }

  /** Counts and reports an exploit that was found only after the stream was forwarded, at `observe`. */
  judgeLate(reason: LateReason): void {
    if (this.#verdict !== undefined) judgeLate(this.#context, this.#verdict.frame, this.#verdict.decision, reason);
  }

  /** Counts and reports a stream that hit a limit before it was evaluated. */
  limited(where: TrafficClass, labelState: LabelState, label: Uint8Array, bytes: number, reason: LimitedReason): void {
    this.#bytes = bytes;
    const { direction, transport, kind } = where;
    this.#judged = { direction, transport, kind, labelState, label };
    this.#context.counters.limited(where, labelState, reason);
    this.#report(this.#judged, reason);
  }

  /** Counts and reports a stream whose header timed out. `head` contains the bytes that did arrive. */
  headerLate(head: Uint8Array, transport: Transport): void {
    const where = { direction: this.#stream.direction, transport, kind: 'stream' } as const;
    this.limited(where, 'malformed', NO_LABEL, head.length, 'header_timeout');
  }

  /** Counts and reports a stream that hit a limit after its header was read. */
  limitedAfterHeader(header: StreamHeader, bytes: number, reason: LimitedReason): void {
    const frame = this.#frame(header, bytes, false, undefined);
    this.limited(frame, labelStateOf(frame.state), header.label, bytes, reason);
  }

  progress(): SlotProgress {
    if (this.#verdict?.decision.verdict === 'pass') return PROGRESS.passing;
    return this.#judged === undefined && this.#headerAtMs !== undefined ? PROGRESS.held : PROGRESS.idle;
  }

  /**
   * Counts and reports a stream that the fence closes to make room for another stream. Does nothing if the stream was
   * already rejected.
   */
  displaced(reason: LimitedReason): void {
    if (this.#judged === undefined) refuseUnreadStream(this.#context, this.#stream, reason);
    else if (this.progress() === PROGRESS.passing) this.cut(reason);
  }

  /** Records that the stream's destination has accepted the fence's connection. */
  connected(): void {
    this.#connected = true;
    this.#noteForwarded();
  }

  isConnected(): boolean {
    return this.#connected;
  }

  /** Counts bytes in either direction. The verdict selects their counter, so earlier bytes wait for it. */
  count(bytes: number): void {
    this.outcome?.progressed();
    this.#bytes += bytes;
    this.#uncounted += bytes;
    if (this.#judged === undefined) return;
    this.#context.counters.bytes(this.#judged, this.#uncounted);
    this.#uncounted = 0;
  }

  /**
   * Counts and reports a stream that was aborted during forwarding. Does nothing if the fence has made no decision on
   * the stream. In that case the client sent no bytes, and is assumed to have only checked that the port is open.
   */
  cut(reason: RejectReason): void {
    if (this.#judged === undefined) return;
    this.outcome?.rejected(reason);
    this.#context.counters.cut(this.#judged, reason);
    this.#report(this.#judged, reason);
  }

  source(header: StreamHeader, rejected: boolean, answer: boolean): FrameSource {
    const { direction, peer } = this.#stream;
    const { transport, kind, label } = header;
    const labelState = labelStateOf(this.#stateOf(header));
    return { atMs: this.#context.now(), direction, transport, kind, peer, labelState, label, rejected, answer };
  }

  #watchOutcome({ verdict, reason }: Decision): void {
    const context = this.#context;
    const { address, port } = this.#stream.peer;
    this.outcome = new OutcomeWatch(context.now, (result) => {
      // A dial that fails or times out is reported separately.
      if (this.#connected || result === 'rejected')
        context.onExchange?.({ peer: { address, port }, result, bytes: this.#bytes });
    });
    if (verdict === 'reject' && reason !== undefined) this.outcome.rejected(reason);
  }

  #stateOf(header: StreamHeader): FrameState {
    const { transport, label, malformed } = header;
    const { direction, outerLabel } = this.#stream;
    if (malformed !== undefined) return malformed;
    if (transport === 'tls') {
      const isAllowed = this.#context.snapshot().settings.unterminatedTls === 'pass';
      return outerLabel !== undefined && isAllowed ? labelStateAt(this.#context, direction, outerLabel) : 'opaque';
    }
    if (isEncryptedStream(header) && isSealedLabel(this.#context, direction, label)) return 'sealed';
    return labelStateAt(this.#context, direction, label);
  }

  #frame(
    header: StreamHeader,
    bytes: number,
    isProbe: boolean,
    exploit: ShieldReason | undefined,
    mayReachNewOwner?: () => boolean,
  ): SeenFrame {
    const { direction, peer, outerLabel: label = header.label } = this.#stream;
    const { transport, kind } = header;
    return {
      direction,
      transport,
      kind,
      state: this.#stateOf(header),
      peer,
      label,
      bytes,
      handshake: true,
      findExploit: () => exploit,
      isProbe: () => isProbe,
      mayReachNewOwner,
    };
  }

  /** Records the forwarding delay, once the stream is both allowed and connected. */
  #noteForwarded(): void {
    if (this.#verdict === undefined || !this.#connected || this.#forwarded || this.#headerAtMs === undefined) return;
    this.#forwarded = true;
    const { direction, kind } = this.#verdict.frame;
    this.#context.counters.forwarded(direction, kind, (this.#context.now() - this.#headerAtMs) / 1000);
  }

  #report(what: Judged, reason: RejectReason): void {
    const { direction, transport, kind, labelState, label } = what;
    const { peer } = this.#stream;
    const atMs = this.#context.now();
    this.#context.onRejection({
      atMs,
      direction,
      transport,
      kind,
      peer,
      labelState,
      reason,
      label,
      bytes: this.#bytes,
    });
  }
}

function judgedOf({ direction, transport, kind, state }: SeenFrame, label: Uint8Array): Judged {
  return { direction, transport, kind, labelState: labelStateOf(state), label };
}

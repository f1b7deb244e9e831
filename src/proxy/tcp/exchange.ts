/**
 * An exchange is one accepted TCP connection plus the connection that the fence dials for it.
 *
 * At `observe` the other side is dialled immediately and every byte passes unchanged. The header is parsed in passing,
 * only for the counters. At `accept` or higher the exchange reads the header, buffers the stream for as long as a rule
 * needs more of it, evaluates it once, and only then dials. So the other side never sees a rejected stream, not even
 * its connection.
 */

import { type Rewrite, VIEW } from '../../core/policy/decide.ts';
import { isUnexpectedLabel } from '../../core/policy/learned-label.ts';
import type { LimitedReason, RejectReason, ShieldReason } from '../../core/policy/reason.ts';
import { choosePod } from '../../core/policy/ring-services.ts';
import { createDskitRewriter, type DskitRewriter } from '../../core/protocol/dskit.ts';
import { DSKIT_DIGEST_BYTES, DSKIT_PACKET_MAX_BYTES } from '../../core/protocol/limits.ts';
import { detectTransport, type StreamHeader } from '../../core/protocol/stream-header.ts';
import { sizeOf, type Work } from '../../core/protocol/work.ts';
import { noteDialOfApp } from '../app.ts';
import type { AcceptedStream, Endpoint } from '../contract.ts';
import { headerToAdd, isAboutPeer, learnsWithoutKeys } from '../judge.ts';
import type { Timer } from '../timers.ts';
import { type Held, HeldRequest, type HeldRequestHandler, type HoldRefusal } from './buffer.ts';
import type { ExchangeParts } from './exchange-parts.ts';
import { ExchangeRecord } from './exchange-record.ts';
import { createHeaderTap, type HeaderHandler, HeaderReader, isEncryptedStream, isPingStream } from './header.ts';
import { StreamPayload } from './payload.ts';
import { rejectStream } from './reject.ts';
import { type FlowOf, passing, startRelay, transforming } from './relay.ts';
import type { StreamScan } from './scan.ts';
import type { SlotProgress } from './slots.ts';
import { IdleOwner, reset, type SocketOwner, type StreamSocket } from './socket.ts';

const NO_BYTES = Buffer.alloc(0);
const NOBODY: SocketOwner = new IdleOwner();

/**
 * Before it dials a member, the fence may have pinged the member to confirm that the address has not been reassigned.
 * The confirmation stays valid only if the dial takes at most this long. During a slower dial, another pod may have
 * taken over the address.
 */
const PROMPT_CONNECT_MS = 20;

/**
 * A complete dskit packet of up to this size is sent in a single write, without setting up a two-way relay or a
 * timeout. The kernel accepts this much in one write, even under memory pressure.
 */
const ONE_WAY_MAX_BYTES = 4_096;

/**
 * When the app dials a ClusterIP, the fence redirects the stream to a pod behind it, and may have to look up several
 * pods to find a suitable one. The stream waits for at most this many lookups. Each may take two seconds, and
 * memberlist gives up on a join after ten.
 */
const PODS_ASKED_MAX = 3;

/** The data to relay for a stream that the fence has allowed. */
interface Passing {
  /** The request bytes that were already read, in the form in which they are to be sent. */
  readonly first: readonly Uint8Array[];
  readonly request: FlowOf;
  /** The dskit packet after its label, if it was buffered completely. */
  readonly packet: Uint8Array | undefined;
  /** Whether the request is known to be complete. */
  readonly ended: boolean;
}

export class Exchange implements SocketOwner, HeaderHandler, HeldRequestHandler {
  readonly #parts: ExchangeParts;
  readonly #socket: StreamSocket;
  /** The stream as it was accepted, before any redirection. */
  readonly #stream: AcceptedStream;
  /** These two fields are replaced when the stream is redirected from a ClusterIP to a pod (`#redirectToPod`). */
  #record: ExchangeRecord;
  #inspection: StreamPayload;
  /** The pod that is dialled in place of the ClusterIP that the app dialled. */
  #pod: Endpoint | undefined;
  #podsAsked = 0;
  /**
   * The object that currently handles the events of both sockets. Depending on the phase, it reads the header, buffers
   * the request (HeldRequest), relays the stream, or discards the rest of a rejected stream.
   */
  #phase: SocketOwner = NOBODY;
  #upstream: StreamSocket | undefined;
  #dialTimer: Timer | undefined;
  /** When the fence decided to dial. Rewriting a large request delays the dial itself. */
  #decidedMs: number | undefined;
  /**
   * Starts the relay once the other side has accepted the connection and is confirmed as the expected member. Undefined
   * if the request needs no such confirmation, in which case the relay starts immediately.
   */
  #onceConnected: (() => void) | undefined;
  /** Whether the exchange has already waited for a lookup of its peer (`#wait`). */
  #waited = false;
  /** Whether the exchange has already waited for a check of the app's cluster label (`#waitForApp`). */
  #waitedForApp = false;
  /** The result of `#needsMember`. */
  #isForMember = false;
  /** Parses the header at `observe`, while the bytes are being relayed. */
  #headerTap: ((chunk: Uint8Array, ended: boolean) => void) | undefined;
  /**
   * At `observe`, the parsed header and the bytes that were read after it. Kept only until inspection of the stream
   * starts.
   */
  #observed: { readonly header: StreamHeader; readonly seen: Uint8Array } | undefined;
  /** While the request is being buffered: its header, the first bytes that were read, and the scan of its message. */
  #holding: { readonly header: StreamHeader; readonly head: Buffer; readonly scan: StreamScan } | undefined;
  /**
   * Whether the exchange was evicted for another one. The eviction has already been counted, so the exchange does not
   * evaluate the bytes that it had received.
   */
  #isDisplaced = false;
  #onDone: (() => void) | undefined;

  constructor(parts: ExchangeParts, socket: StreamSocket, stream: AcceptedStream) {
    this.#parts = parts;
    this.#socket = socket;
    this.#stream = stream;
    // The source port of an inbound stream is ephemeral, so it does not identify the peer.
    const peer = parts.peers(stream.peer.address, stream.direction === 'inbound' ? 0 : stream.peer.port);
    this.#record = new ExchangeRecord(parts.context, stream, peer);
    this.#inspection = new StreamPayload(parts, stream, peer, this.#record);
  }

  /** Starts to read. Calls `onDone` once, when every socket of the exchange has closed. */
  start(onDone: () => void): void {
    this.#onDone = onDone;
    this.#socket.owner = this;
    // Read nothing until the initial stage is known.
    if (!this.#parts.context.starting() || !this.#wait(() => this.#begin())) this.#begin();
  }

  progress(): SlotProgress {
    return this.#record.progress();
  }

  /** Resets both sides immediately. If the exchange is being evicted, `reason` is the limit that was reached. */
  cut(reason?: LimitedReason): void {
    if (reason !== undefined) {
      this.#record.displaced(reason);
      this.#isDisplaced = true;
      this.#headerTap = undefined;
      this.#holding = undefined;
    }
    if (this.#upstream !== undefined) reset(this.#upstream);
    reset(this.#socket);
  }

  onData(socket: StreamSocket, chunk: Buffer): void {
    this.#phase.onData(socket, chunk);
  }

  onEnd(socket: StreamSocket): void {
    this.#phase.onEnd(socket);
  }

  onDrain(socket: StreamSocket): void {
    this.#phase.onDrain(socket);
  }

  onConnect(socket: StreamSocket): void {
    if (socket === this.#socket) return;
    this.#dialTimer?.clear();
    if (this.#stream.direction === 'inbound') this.#parts.health.connected();
    this.#record.connected();
    this.#onceConnected?.();
  }

  onError(socket: StreamSocket, error: Error): void {
    if (socket !== this.#socket && !this.#record.isConnected()) this.#unreachable(error.message);
    if (socket === this.#socket) this.#record.outcome?.appClosed();
    else this.#record.outcome?.peerReset();
    this.#phase.onError(socket, error);
  }

  onClose(socket: StreamSocket, hadError: boolean): void {
    if (socket === this.#socket) this.#headerTap?.(NO_BYTES, true);
    else this.#dialTimer?.clear();
    this.#phase.onClose(socket, hadError);
    if (this.#upstream?.closed === false || !this.#socket.closed) return;
    this.#record.outcome?.finish();
    this.#inspection.close();
    this.#onDone?.();
    this.#onDone = undefined;
  }

  #begin(): void {
    // The stream was aborted while it waited.
    if (this.#socket.destroyed) return;
    if (this.#inspection.observes()) {
      this.#observe();
      return;
    }
    const { settings, timers } = this.#parts;
    const reader = new HeaderReader(settings.transport, this);
    this.#phase = reader;
    reader.start(this.#socket, timers, settings.limits.headerTimeoutMs);
  }

  /**
   * Pauses the socket until the peer has been looked up or the initial stage is known, and then calls `again`. An
   * exchange normally waits at most once. If it is redirected from a ClusterIP, it may wait once for each pod that it
   * tries, up to PODS_ASKED_MAX pods. Returns whether the exchange is now waiting.
   */
  #wait(again: () => void, mayHaveLeft = false, isUrgent = false): boolean {
    if (this.#waited) return false;
    this.#waited = this.#parts.context.pendingFrames.wait(this.#record.unclearPeer(mayHaveLeft, isUrgent), 0, () => {
      if (!this.#isDisplaced) again();
    });
    return this.#waited;
  }

  /**
   * If the app dialled a ClusterIP of its ring, picks a pod behind that ClusterIP (policy/ring-services.ts). The fence
   * evaluates the stream against that pod, and sends the stream there. At `observe` the stream still goes to the
   * ClusterIP. If the pod turns out to be unsuitable, a later call picks another one. Returns whether the chosen pod is
   * the app's own pod.
   */
  #redirectToPod(): boolean {
    const { context, peers } = this.#parts;
    const { peer: dialled, from } = this.#stream;
    if (from === undefined) return false;
    const service = context
      .admission()
      .services.find(({ address, port }) => address === dialled.address && port === dialled.port);
    const isFit = ({ address, port }: Endpoint): boolean =>
      (peers(address, port).view(context, context.now()) & ~VIEW.proven) === VIEW.admitted;
    if (service === undefined || (this.#pod !== undefined && isFit(this.#pod))) return false;
    const other = choosePod(service, from, Math.random(), isFit);
    const pod = other ?? (service.pods[0] as Endpoint);
    const observes = this.#inspection.observes();
    if (!observes) this.#pod = pod;
    if (++this.#podsAsked <= PODS_ASKED_MAX) this.#waited = false;
    const stream = observes ? this.#stream : { ...this.#stream, peer: pod };
    const peer = peers(pod.address, pod.port);
    this.#record = new ExchangeRecord(context, stream, peer);
    this.#inspection = new StreamPayload(this.#parts, stream, peer, this.#record);
    return other === undefined;
  }

  /**
   * If the app's stream has an unexpected cluster label, the exchange waits while the fence checks whether the app has
   * changed its label. A peer's stream waits too if the fence cannot decrypt it: an app that joins no peer reveals no
   * label, and the fence could not retry the peer's join later. An exchange waits for this at most once. Returns
   * whether the exchange is now waiting.
   */
  #waitForApp(header: StreamHeader, head: Buffer, again: () => void): boolean {
    const { label, transport, kind, bodyAt, malformed } = header;
    const { context } = this.#parts;
    const isFromPeer = this.#stream.direction === 'inbound';
    const isReadable = malformed === undefined && transport !== 'tls' && transport !== 'unknown';
    if (this.#waitedForApp || !isReadable) return false;
    if (isFromPeer && !(isEncryptedStream(header) && learnsWithoutKeys(context))) return false;
    if (!isUnexpectedLabel(context.snapshot().settings, context.label, label)) return false;
    this.#waitedForApp = true;
    // The fence is about to query the app to check its cluster label. If the app encrypts its gossip, the query must be
    // encrypted too. This may be the first frame from the app, so record now whether it is encrypted.
    if (!isFromPeer) noteDialOfApp(context, kind, head.subarray(bodyAt));
    const peer = {
      ...this.#record.unclearPeer(false),
      needsNewAnswer: !isFromPeer,
      appFrame: { label: Uint8Array.from(label), transport, isFromPeer },
    };
    return context.pendingFrames.wait(peer, 0, () => {
      if (!this.#isDisplaced) again();
    });
  }

  #headerToAdd(): Uint8Array {
    return headerToAdd(this.#parts.context, this.#stream.direction, this.#parts.labelHeader);
  }

  headerRead(header: StreamHeader, head: Buffer): void {
    if (this.#waitForApp(header, head, () => this.headerRead(header, head))) return;
    if (this.#redirectToPod() && !this.#socket.destroyed) {
      // The ClusterIP leads back to the app's own pod. Relay the stream unchanged, just as if the app had dialled its
      // own address.
      this.#relay([head], passing, passing, false);
      return;
    }
    const isProbe = isPingStream(header, head);
    const { reason } = this.#record.preview(header, isProbe);
    const checksMember = this.#record.checksMember() && header.transport !== 'tls';
    // If a request may carry broadcasts or ring state, the fence must check that the member still has its address. The
    // fence cannot tell what a dskit packet carries until it has read the whole packet. So for a packet, `requestHeld`
    // does the check later.
    const checksLater = checksMember && header.kind === 'packet';
    const checksNow = checksMember && !checksLater && !isProbe && reason === undefined && !this.#expectsTag();
    const isRejected = reason !== undefined && !(checksLater && reason === 'peer_changed');
    const isUnclear = checksNow || (isRejected && isAboutPeer(reason));
    if (isUnclear && this.#wait(() => this.headerRead(header, head), checksNow)) return;
    if (this.#socket.destroyed) {
      // The client disconnected while the stream waited.
      this.#record.judge(header, head.length, isProbe);
      return;
    }
    const scan = isRejected ? undefined : this.#inspection.scanRequest(header, head);
    if (scan === undefined) this.#decide(header, head, undefined, undefined);
    else {
      this.#holding = { header, head, scan };
      const hold = new HeldRequest(this.#socket, this.#inspection.holdSettings(scan), this);
      this.#phase = hold;
      hold.start(head.subarray(header.bodyAt));
    }
  }

  /** A connection that never sent a byte was only testing whether the port is open, so it is not counted. */
  headerGone(header: StreamHeader | undefined, head: Buffer): void {
    if (header === undefined || this.#isDisplaced) return;
    this.#record.judge(header, head.length, isPingStream(header, head));
  }

  headerLate(head: Buffer): void {
    const first = head[0];
    if (first === undefined) this.#socket.destroy();
    else {
      this.#record.headerLate(head, detectTransport(first, this.#parts.settings.transport));
      reset(this.#socket);
    }
  }

  requestHeld(held: Held, ended: boolean): void {
    this.#inspection.keep(held);
    const holding = this.#holding;
    this.#holding = undefined;
    if (holding === undefined) return;
    const { header, head, scan } = holding;
    const decide = () => this.#decide(header, head, scan, scan.exploit(), ended);
    if (header.kind !== 'packet' || this.#record.expectsTag() || !this.#needsMember(header, scan)) {
      decide();
      return;
    }
    const isUrgent = scan.isUrgent();
    const afterWait = (): void => {
      if (isUrgent && this.#parts.context.pendingFrames.isUnanswered(this.#stream.peer.address)) scan.stripBroadcasts();
      decide();
    };
    if (!this.#wait(afterWait, true, isUrgent)) afterWait();
  }

  requestGone(): void {
    if (this.#holding === undefined) return;
    const { header, scan } = this.#holding;
    this.#record.judge(header, header.bodyAt + sizeOf(scan.taken()), scan.isProbe());
  }

  requestRefused(reason: HoldRefusal): void {
    if (this.#holding === undefined) return;
    const { header, head, scan } = this.#holding;
    const seen = scan.taken();
    if (reason !== 'shield_memory') this.#record.limitedAfterHeader(header, header.bodyAt + sizeOf(seen), reason);
    if (reason === 'shield_memory') this.#decide(header, head, scan, reason);
    else if (reason === 'hold_timeout') reset(this.#socket);
    else this.#reject(header, seen, reason, scan);
  }

  /**
   * Whether the fence can skip the ping before it dials, because the TCP handshake will identify the member. Always
   * false for a pod behind a ClusterIP. The fence pings such a pod first, so that it can choose another pod if the
   * first one has died.
   */
  #expectsTag(): boolean {
    return this.#pod === undefined && this.#record.expectsTag();
  }

  /** Whether the request may carry broadcasts or ring state, which must reach only the member that was dialled. */
  #needsMember({ kind, transport }: StreamHeader, scan: StreamScan | undefined, isProbe = false): boolean {
    if (!this.#record.checksMember() || transport === 'tls') return false;
    // A packet with broadcasts needs proof that the right member accepted the connection. If the TCP handshake will
    // provide that proof anyway (protocol/ring-tag.ts), assume that the packet has broadcasts. That is cheaper than
    // decoding it.
    return kind === 'packet' ? this.#record.expectsTag() || scan?.hasBroadcasts() === true : !isProbe;
  }

  /** Evaluates the stream and applies the verdict. */
  #decide(
    known: StreamHeader,
    head: Buffer,
    scan: StreamScan | undefined,
    exploit: ShieldReason | undefined,
    ended = false,
  ): void {
    const malformed = scan?.malformed();
    const header = malformed === undefined ? known : { ...known, malformed };
    const seen = scan?.taken() ?? [head.subarray(header.bodyAt)];
    const bytes = header.bodyAt + sizeOf(seen);
    const isProbe = scan?.isProbe() ?? isPingStream(header, head);
    const mayReachNewOwner = () => (header.kind === 'packet' ? scan?.stripBroadcasts() === true : isProbe);
    const { reason, rewrite } = this.#record.judge(header, bytes, isProbe, { exploit, mayReachNewOwner });
    this.#isForMember = this.#needsMember(header, scan, isProbe);
    if (reason !== undefined) {
      this.#reject(header, seen, reason, scan);
      return;
    }
    this.#record.count(bytes);
    if (scan === undefined && header.kind === 'packet') {
      this.#passPacket(header, head, rewrite, seen);
      return;
    }
    const packet = scan?.packet();
    const front = header.transport === 'tls' ? [] : rewriteHead(header, head, rewrite, this.#headerToAdd());
    const forward = (rest: readonly Uint8Array[] | undefined): void => {
      // Quarantine filtered out everything in the request, and has already updated the counters. There is nothing left
      // to send, so do not dial.
      if (rest === undefined) reset(this.#socket);
      else this.#pass(header, { first: inFewWrites(header, [...front, ...rest]), request: passing, packet, ended });
    };
    if (scan === undefined) {
      this.#inspection.watchPassing(header, seen);
      forward(seen);
      return;
    }
    this.#decidedMs = this.#parts.context.now();
    const release = this.#inspection.releaseRequest(scan, sendsLabel(header, rewrite));
    const work = packet === undefined ? this.#releaseAndWatch(release, header, seen) : release;
    this.#inspection.whenReleased(work, forward, () => {
      this.#record.cut('hold_timeout');
      this.cut();
    });
  }

  *#releaseAndWatch<Rest>(release: Work<Rest>, header: StreamHeader, seen: readonly Uint8Array[]): Work<Rest> {
    const rest = yield* release;
    if (rest !== undefined) yield* this.#inspection.watchHeld(header, seen);
    return rest;
  }

  #reject(header: StreamHeader, seen: readonly Uint8Array[], reason: RejectReason, scan: StreamScan | undefined): void {
    if (reason === 'dskit_oversize') {
      // Do not drain the stream, because it is already too long.
      reset(this.#socket);
      return;
    }
    const watch = this.#inspection.watchRejected(header, seen);
    const seal = this.#inspection.sealerOf(header, scan);
    const { direction } = this.#stream;
    const { settings, timers } = this.#parts;
    this.#phase = rejectStream(this.#socket, { header, direction, reason, seal, watch, timers }, settings);
  }

  /**
   * Forwards a dskit packet without buffering it, because no rule needs to scan its content. The label is rewritten as
   * the bytes pass through.
   */
  #passPacket(header: StreamHeader, head: Buffer, rewrite: Rewrite, seen: readonly Uint8Array[]): void {
    const transform = packetTransform(header, rewrite, this.#headerToAdd());
    const first = transform.push(head);
    if (first.ok) {
      const request = transforming(transform);
      this.#inspection.watchPassing(header, seen);
      this.#pass(header, { first: inFewWrites(header, first.value), request, packet: undefined, ended: false });
    } else {
      reset(this.#socket);
      this.#record.cut(first.reason);
    }
  }

  /** Inspection of a stream must have started, because the relay may report the end of the request immediately. */
  #pass(header: StreamHeader, { first, request, packet, ended }: Passing): void {
    const answer = this.#inspection.answerFlow(header, () => this.cut());
    const isOneWay = packet !== undefined && ended && first.length === 1 && sizeOf(first) <= ONE_WAY_MAX_BYTES;
    this.#relay(first, request, answer, ended, isOneWay);
    if (packet !== undefined) this.#inspection.passed(header, packet);
  }

  #observe(): void {
    this.#redirectToPod();
    this.#headerTap = createHeaderTap(this.#parts.settings.transport, (header, head) => {
      // `observe` rejects nothing, so a rejection here means that the stage has changed since the stream was accepted.
      if (this.#record.judge(header, head.length, isPingStream(header, head)).verdict === 'reject') this.cut();
      else {
        this.#record.count(0);
        this.#observed = { header, seen: head.subarray(header.bodyAt) };
      }
    });
    this.#relay([], passing, passing, false);
  }

  /**
   * At `observe`, starts inspecting the stream once its header has been forwarded. Returns true if this call started
   * the inspection.
   */
  #watchObserved(): boolean {
    if (this.#observed === undefined) return false;
    const { header, seen } = this.#observed;
    this.#observed = undefined;
    this.#inspection.watchPassing(header, [seen]);
    return true;
  }

  /**
   * Dials the other side and relays between the two. `isOneWay` means that `first` is a complete dskit packet, which
   * gets no response.
   */
  #relay(
    buffered: readonly Uint8Array[],
    request: FlowOf,
    answer: FlowOf,
    requestEnded: boolean,
    isOneWay = false,
  ): void {
    const upstream = this.#dial();
    if (upstream === undefined) return;
    // The callbacks below live as long as the connection, and must not keep a large request in memory.
    const unsent = [...buffered];
    const start = (): void => {
      const first = unsent.splice(0);
      if (isOneWay && upstream.writeAndClose !== undefined) {
        this.#phase = NOBODY;
        upstream.writeAndClose(first[0] as Uint8Array, (error) => (error ? this.cut() : this.#socket.destroy()));
        return;
      }
      this.#phase = startRelay(first, {
        downstream: this.#socket,
        upstream,
        requestEnded,
        request,
        answer,
        timers: this.#parts.timers,
        idleTimeoutMs: this.#parts.settings.limits.idleTimeoutMs,
        onFirstWritten: () => this.#inspection.firstWritten(),
        onRequest: (chunk) => {
          this.#headerTap?.(chunk, false);
          // `#headerTap` evaluates the header once it is complete, so the call above may have rejected the stream.
          if (!this.#socket.destroyed) this.#record.count(chunk.length);
        },
        onAnswer: (chunk) => {
          this.#record.outcome?.responded();
          this.#record.count(chunk.length);
        },
        afterRequest: (chunk) => {
          if (!this.#watchObserved()) this.#inspection.sawRequest(chunk);
        },
        afterAnswer: (chunk) => this.#inspection.sawAnswer(chunk),
        isWatched: (direction) => !this.#record.judged() || this.#inspection.isWatching(direction),
        onMoved: (bytes) => this.#record.count(bytes),
        onRequestEnd: () => {
          this.#headerTap?.(NO_BYTES, true);
          this.#watchObserved();
          this.#record.outcome?.appClosed();
          this.#inspection.requestEnded();
        },
        onAnswerEnd: () => {
          this.#record.outcome?.peerFinished();
          this.#inspection.answerEnded();
        },
        onCut: (reason) => {
          // At `observe`, the stream may be cut before its header is complete. Evaluate the part of the header that
          // arrived.
          this.#headerTap?.(NO_BYTES, true);
          this.#record.cut(reason);
        },
      });
    };
    if (this.#isForMember) this.#onceConnected = () => this.#confirmMember(upstream, start);
    else start();
  }

  /** Opens the connection to the other side, with a timeout. Returns undefined if no socket could be created. */
  #dial(): StreamSocket | undefined {
    const { connectTimeoutMs } = this.#parts.settings.limits;
    let upstream: StreamSocket;
    this.#decidedMs ??= this.#parts.context.now();
    try {
      upstream = this.#stream.dial(this.#pod);
    } catch (cause) {
      this.#unreachable(cause instanceof Error ? cause.message : 'no socket could be opened');
      return undefined;
    }
    this.#dialTimer = this.#parts.timers.set(connectTimeoutMs, () => {
      upstream.destroy(new Error(`no connection within ${connectTimeoutMs} ms`));
    });
    upstream.owner = this;
    this.#upstream = upstream;
    return upstream;
  }

  /**
   * Calls `start` once it is certain that the expected member accepted the connection. There are two kinds of proof:
   * - The handshake has the ring's tag as its TCP window size (protocol/ring-tag.ts).
   * - The member responds to a ping. A ping from before the dial counts only if the dial was fast. TCP retries a SYN
   *   for seconds, and another pod may have taken over the address in that time.
   */
  #confirmMember(upstream: StreamSocket, start: () => void): void {
    const { context, settings } = this.#parts;
    const window = upstream.firstWindow?.();
    const isTagged = window !== undefined && (window === settings.ringTag || window === settings.kernelPathTag);
    this.#record.noteHandshake(isTagged);
    const startIfOpen = (): void => (this.#socket.destroyed || upstream.destroyed ? this.cut() : start());
    if (this.#record.expectsTag()) {
      startIfOpen();
      return;
    }
    const needsNewAnswer = context.now() - (this.#decidedMs ?? 0) > PROMPT_CONNECT_MS;
    const peer = { ...this.#record.unclearPeer(true), needsNewAnswer };
    const go = (): void => {
      const isChanged =
        context.admission().hasNewOwner(peer.address) || context.pendingFrames.isUnanswered(peer.address);
      if (!isChanged) startIfOpen();
      else {
        this.#record.cut('peer_changed');
        this.cut();
      }
    };
    if (!context.pendingFrames.wait(peer, 0, go)) go();
  }

  /** Handles a failed dial: counts the fault and resets the client's connection. */
  #unreachable(why: string): void {
    const isInbound = this.#stream.direction === 'inbound';
    const { context, health } = this.#parts;
    context.counters.dropped(isInbound ? 'app_unreachable' : 'peer_unreachable');
    if (isInbound) health.failed(why);
    else {
      const { address, port } = this.#pod ?? this.#stream.peer;
      this.#record.noteHandshake(false);
      context.onFailedDial?.({ peer: { address, port }, cause: why });
    }
    reset(this.#socket);
  }
}

function sendsLabel({ label }: StreamHeader, rewrite: Rewrite): boolean {
  return rewrite === 'add' || (rewrite === 'keep' && label.length > 0);
}

/**
 * Returns the bytes to send before the message, as a list of non-empty views. The label header gets a view of its own.
 * `head` is everything that has been read from the stream.
 */
function rewriteHead(
  { labelAt, bodyAt }: StreamHeader,
  head: Uint8Array,
  rewrite: Rewrite,
  labelHeader: Uint8Array,
): readonly Uint8Array[] {
  const out: Uint8Array[] = [];
  const add = (bytes: Uint8Array): void => void (bytes.length > 0 && out.push(bytes));
  add(head.subarray(0, labelAt));
  if (rewrite === 'add') add(labelHeader);
  else if (rewrite === 'keep') add(head.subarray(labelAt, bodyAt));
  return out;
}

/** Initial chunks up to this total length are concatenated, because a copy is cheaper than a second write. */
const JOINED_MAX_BYTES = 16 * 1024;

/**
 * Concatenates the initial chunks of a stream if that saves a write. Alertmanager needs separate writes
 * (tls-socket.ts).
 */
function inFewWrites({ transport }: StreamHeader, first: readonly Uint8Array[]): readonly Uint8Array[] {
  if (first.length < 2 || transport === 'alertmanager') return first;
  const bytes = sizeOf(first);
  return bytes > JOINED_MAX_BYTES ? first : [Buffer.concat(first, bytes)];
}

/** Returns the transform that forwards a dskit packet. Pass it the whole stream, including the header. */
function packetTransform(header: StreamHeader, rewrite: Rewrite, labelHeader: Uint8Array): DskitRewriter {
  return rewrite === 'keep' ? capPacket(header) : createDskitRewriter({ header, rewrite, labelHeader });
}

/** Forwards a dskit packet unchanged, but limits its size, because dskit's receiver has no limit of its own. */
function capPacket({ labelAt }: StreamHeader): DskitRewriter {
  let bytes = 0;
  return {
    push(chunk) {
      bytes += chunk.length;
      if (bytes - labelAt - DSKIT_DIGEST_BYTES > DSKIT_PACKET_MAX_BYTES) {
        return { ok: false, reason: 'dskit_oversize', at: bytes };
      }
      return { ok: true, value: [chunk] };
    },
    end: () => ({ ok: true, value: [] }),
  };
}

/**
 * Handles a connection that carries Alertmanager's packets: many frames, in one direction only. Each packet is
 * evaluated, counted and rewritten individually. A rejected packet is omitted, and the connection stays open. Packets
 * that pass share one connection to the other side, which is dialled for the first of them.
 *
 * Alertmanager keeps these connections open indefinitely and never reads from them (connection_pool.go). So there is no
 * idle timeout: closing a connection would lose the next packet, and TCP keep-alive detects dead peers. There are
 * timeouts for an incomplete frame, and for a receiver that stops reading while data is pending. If the rest of the
 * data cannot be parsed, both sides are closed. Otherwise the sender would keep writing packets that are never
 * delivered.
 *
 * The fence buffers at most one frame and one TLS record, plus the write buffer of the other side's socket. It resumes
 * reading when that buffer has drained.
 */
import type { Socket } from 'node:net';
import type { FrameState } from '../../core/policy/decide.ts';
import type { LimitedReason } from '../../core/policy/reason.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import {
  type AlertmanagerFrame,
  decodeAlertmanagerFrame,
  encodeAlertmanagerFrame,
} from '../../core/protocol/alertmanager.ts';
import { ALERTMANAGER_FRAME_MAX_BYTES } from '../../core/protocol/limits.ts';
import type { AcceptedStream } from '../contract.ts';
import { CachedPeer, judge, type Keep, refuseUnread, refuseUnreadStream } from '../judge.ts';
import { createPacketGate, type PacketGate, passedPacket } from '../packets.ts';
import type { ExchangeParts } from '../tcp/exchange-parts.ts';
import { PROGRESS, type SlotProgress } from '../tcp/slots.ts';
import { reset } from '../tcp/socket.ts';
import type { Connection } from '../tcp/streams.ts';

const NO_BYTES = Buffer.alloc(0);
const WHERE = { transport: 'alertmanager', kind: 'packet' } as const;

/** How much the length fields of a frame may grow when a label or encryption makes its packet longer. */
const LENGTH_FIELDS_MAX_BYTES = 8;

/**
 * How many chunks of an incomplete frame are buffered before they are concatenated. A one-byte chunk uses far more than
 * one byte of memory.
 */
export const HELD_CHUNKS_MAX = 1024;

export class AlertmanagerPackets implements Connection {
  readonly #parts: ExchangeParts;
  readonly #socket: Socket;
  readonly #stream: AcceptedStream<Socket>;
  readonly #gate: PacketGate;
  readonly #peer: CachedPeer;
  /** The connection to the app for inbound packets, and to the peer for outbound ones. */
  #upstream: Socket | undefined;
  /** The bytes that have arrived and have not been forwarded yet. */
  #chunks: Buffer[] = [];
  #heldBytes = 0;
  /** How many bytes must be buffered before decoding the frame is attempted again. */
  #needBytes = 0;
  /** Runs from the first bytes of a frame until the frame is complete. */
  #frameTimer: NodeJS.Timeout | undefined;
  /**
   * Runs while the receiving side is not reading. Also runs after the sender has finished, until the receiving side has
   * read the remaining data.
   */
  #stallTimer: NodeJS.Timeout | undefined;
  #ended = false;
  /**
   * `waits` means that the current frame is waiting for a lookup of the peer, and reading is paused. `waited` means
   * that it has already waited, and must not wait again.
   */
  #pending: 'waits' | 'waited' | undefined;
  /**
   * Whether the connection has delivered bytes that are not a valid frame. If so, the fence forwards all further bytes
   * without parsing them. This happens only at `observe`.
   */
  #isUnreadable = false;

  /** `socket` must be paused, and its first frame must be a packet that has not been consumed yet. */
  constructor(parts: ExchangeParts, socket: Socket, stream: AcceptedStream<Socket>) {
    this.#parts = parts;
    this.#socket = socket;
    this.#stream = stream;
    this.#gate = createPacketGate(parts.context, stream.direction, 'alertmanager');
    this.#peer = new CachedPeer(stream.peer.address, stream.peer.port);
  }

  start(onDone: () => void): void {
    const socket = this.#socket;
    socket.on('data', (chunk: Buffer) => {
      this.#chunks.push(chunk);
      this.#heldBytes += chunk.length;
      if (this.#chunks.length > HELD_CHUNKS_MAX) this.#join();
      this.#read();
    });
    socket.on('end', () => {
      this.#ended = true;
      this.#read();
    });
    socket.on('close', () => {
      clearTimeout(this.#frameTimer);
      const upstream = this.#upstream;
      // If the sender's connection broke without an orderly end, reset the receiver's connection too, so that the
      // failure does not look like a clean close.
      if (upstream !== undefined && !this.#ended) reset(upstream);
      if (upstream === undefined || upstream.closed) onDone();
      else upstream.on('close', onDone);
    });
    socket.resume();
  }

  progress(): SlotProgress {
    return this.#upstream === undefined ? PROGRESS.held : PROGRESS.passing;
  }

  cut(reason?: LimitedReason): void {
    if (reason !== undefined) refuseUnreadStream(this.#parts.context, this.#stream, reason);
    if (this.#upstream !== undefined) reset(this.#upstream);
    reset(this.#socket);
  }

  /** Forwards the buffered frames, until a frame is incomplete or the other side's write buffer is full. */
  #read(): void {
    while (!this.#socket.destroyed && !this.#isFull() && this.#pending !== 'waits') {
      if (this.#heldBytes === 0 || this.#heldBytes < this.#needBytes) break;
      if (this.#isUnreadable) {
        if (this.#parts.context.snapshot().settings.stage === 'observe') this.#write(this.#take(this.#heldBytes));
        else this.#malformed('alertmanager_malformed');
        break;
      }
      const held = this.#join();
      const frame = decodeAlertmanagerFrame(held);
      if (frame.ok && !frame.done) {
        this.#needBytes = frame.needBytes;
        break;
      }
      // Alertmanager never sends a stream frame after packets, so that counts as malformed too.
      if (!frame.ok) this.#malformed(frame.reason);
      else if (frame.kind === 'stream') this.#malformed('alertmanager_malformed');
      else this.#packet(frame, held.subarray(0, frame.end));
    }
    if (!this.#socket.destroyed) this.#awaitMore();
  }

  /**
   * Waits for one of three events, each with a timeout: the sender sends more bytes, the receiver reads the pending
   * data, or the lookup of the peer finishes. If the sender has finished, closes both connections instead.
   */
  #awaitMore(): void {
    const waits = this.#pending === 'waits';
    if (waits || this.#isFull()) {
      this.#socket.pause();
      if (!waits) this.#startStallTimer();
      // The fence is delaying a complete frame while it looks up the peer. That is not the sender's fault, so stop the
      // timer that limits how long the sender may take over a frame.
      else clearTimeout(this.#frameTimer);
      return;
    }
    if (!this.#ended) {
      clearTimeout(this.#stallTimer);
      this.#stallTimer = undefined;
      this.#socket.resume();
      if (this.#heldBytes > 0) {
        const { headerTimeoutMs } = this.#parts.settings.limits;
        this.#frameTimer ??= setTimeout(() => this.#cutFor('header_timeout'), headerTimeoutMs);
      }
      return;
    }
    if (this.#heldBytes > 0) this.#judge('alertmanager_malformed');
    if (this.#upstream === undefined) this.#socket.destroy();
    else {
      const upstream = this.#upstream;
      this.#startStallTimer();
      // Destroy the socket as soon as the FIN is sent, because Alertmanager never responds by closing its own side
      // (tls_transport.go `handle`).
      upstream.end(() => upstream.destroy());
      this.#socket.end();
    }
  }

  /** Starts the stall timer. The receiving side must read the pending data within the idle timeout. */
  #startStallTimer(): void {
    const { settings, context } = this.#parts;
    const { direction, peer } = this.#stream;
    const { idleTimeoutMs } = settings.limits;
    this.#stallTimer ??= setTimeout(() => {
      const side = direction === 'inbound' ? 'the app' : `the peer ${formatEndpoint(peer)}`;
      context.counters.cut({ ...WHERE, direction }, 'idle_timeout');
      context.onFault({
        code: `packets_stalled_${direction}`,
        message: `${side} read no packet for ${idleTimeoutMs} ms, so the connection was closed`,
      });
      this.cut();
    }, idleTimeoutMs);
  }

  #packet(frame: AlertmanagerFrame, whole: Buffer): void {
    const { context } = this.#parts;
    const gate = this.#gate;
    const { msg } = frame;
    const atMs = context.now();
    const keep = this.#pending === 'waited' ? undefined : this.#keep;
    const passes = gate.pass(msg, 0, msg.length, this.#peer, atMs, keep);
    if (this.#pending === 'waits') return;
    this.#pending = undefined;
    if (!passes) {
      this.#take(frame.end);
      return;
    }
    const isUnchanged = gate.memory === msg && gate.length === msg.length && !gate.prefixed;
    const grownBytes = (gate.prefixed ? gate.header.length : 0) + gate.length - msg.length;
    if (isUnchanged) this.#write(whole);
    else if (frame.end + grownBytes + LENGTH_FIELDS_MAX_BYTES > ALERTMANAGER_FRAME_MAX_BYTES) {
      context.counters.dropped('send_failed');
    } else {
      this.#write(encodeAlertmanagerFrame({ kind: 'packet', from: frame.from, msg: passedPacket(gate) }));
    }
    this.#take(frame.end);
    context.counters.forwarded(this.#stream.direction, 'packet', (context.now() - atMs) / 1000);
  }

  readonly #keep: Keep = () => {
    this.#pending = 'waits';
    return () => {
      this.#pending = 'waited';
      this.#read();
    };
  };

  #malformed(state: FrameState): void {
    if (this.#judge(state) === 'reject') this.cut();
    else this.#isUnreadable = true;
  }

  #judge(state: FrameState): 'pass' | 'reject' {
    const { context } = this.#parts;
    const { direction, peer } = this.#stream;
    const bytes = this.#heldBytes;
    return judge(context, { ...WHERE, direction, state, peer, label: NO_BYTES, bytes, handshake: true }).verdict;
  }

  #cutFor(reason: LimitedReason): void {
    const { direction, peer } = this.#stream;
    const frame = { ...WHERE, direction, peer, labelState: 'malformed', bytes: this.#heldBytes } as const;
    refuseUnread(this.#parts.context, frame, reason);
    this.cut();
  }

  #join(): Buffer {
    if (this.#chunks.length < 2) return this.#chunks[0] ?? NO_BYTES;
    const held = Buffer.concat(this.#chunks);
    this.#chunks = [held];
    return held;
  }

  #take(bytes: number): Buffer {
    const held = this.#join();
    this.#heldBytes -= bytes;
    this.#needBytes = 0;
    clearTimeout(this.#frameTimer);
    this.#frameTimer = undefined;
    this.#chunks = this.#heldBytes === 0 ? [] : [held.subarray(bytes)];
    return held.subarray(0, bytes);
  }

  #isFull(): boolean {
    return this.#upstream?.writableNeedDrain === true;
  }

  /** Writes each frame separately, because Alertmanager needs it in its own TLS records (tls-socket.ts). */
  #write(bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    this.#upstream ??= this.#dial();
    this.#upstream?.write(bytes);
  }

  /**
   * Opens the connection to the other side, within the connect timeout. Returns undefined, and closes this connection,
   * if no socket could be opened.
   */
  #dial(): Socket | undefined {
    const { context, settings, health } = this.#parts;
    const inbound = this.#stream.direction === 'inbound';
    const { address, port } = this.#stream.peer;
    const unreachable = (why: string): void => {
      context.counters.dropped(inbound ? 'app_unreachable' : 'peer_unreachable');
      if (inbound) health.failed(why);
      else context.onFailedDial?.({ peer: { address, port }, cause: why });
    };
    let upstream: Socket;
    try {
      upstream = this.#stream.dial();
    } catch (cause) {
      unreachable(cause instanceof Error ? cause.message : 'no socket could be opened');
      reset(this.#socket);
      return undefined;
    }
    let connected = false;
    const { connectTimeoutMs } = settings.limits;
    const late = new Error(`no connection within ${connectTimeoutMs} ms`);
    const timer = setTimeout(() => upstream.destroy(late), connectTimeoutMs);
    upstream.on('connect', () => {
      clearTimeout(timer);
      connected = true;
      if (inbound) health.connected();
    });
    upstream.on('error', (error) => {
      if (!connected) unreachable(error.message);
    });
    upstream.on('drain', () => this.#read());
    upstream.on('close', () => {
      clearTimeout(timer);
      clearTimeout(this.#stallTimer);
      reset(this.#socket);
    });
    // The receiver never sends data, but the fence must read this socket to notice when the receiver closes it. The
    // fence then resets the sender's connection, so that the sender reconnects. The stall timer keeps running, because
    // the half-closed connection to the receiver may still be stuck on unsent data.
    upstream.on('end', () => reset(this.#socket));
    upstream.resume();
    return upstream;
  }
}

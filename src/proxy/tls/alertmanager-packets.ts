/**
 * A connection that carries Alertmanager's packets: many frames, in one direction only. Each packet is judged, counted and rewritten by
 * itself; a rejected one is left out, and the connection lives on. What passes goes over one connection to the other side, dialled for the
 * first such packet.
 *
 * Alertmanager keeps these connections open indefinitely and never reads from them (connection_pool.go). So there is no limit on idle time:
 * cutting a connection costs the next packet, and TCP keep-alive finds peers that are gone. There is a timeout on a frame that does not
 * end, and on a receiver that takes nothing while something waits. When the rest cannot be read both sides are closed, or the sender would
 * write to nobody.
 *
 * The fence holds at most one frame and one TLS record, beside what the other side's socket holds: it reads on when that has drained.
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
import type { AppHealth } from '../app.ts';
import type { AcceptedStream, FenceContext, StreamSettings } from '../contract.ts';
import { CachedPeer, judge, type Keep, refuseUnread, refuseUnreadStream } from '../judge.ts';
import { createPacketGate, type PacketGate, passedPacket } from '../packets.ts';
import { PROGRESS, type Progress } from '../tcp/slots.ts';
import { reset } from '../tcp/socket.ts';
import type { Connection } from '../tcp/streams.ts';

const NO_BYTES = Buffer.alloc(0);
const WHERE = { transport: 'alertmanager', kind: 'packet' } as const;

/** How much the length fields of a frame may grow when a label or encryption makes its packet longer. */
const LENGTH_FIELDS_MAX_BYTES = 8;

/**
 * So many chunks of an unfinished frame are held before they are joined: a chunk of one byte costs far more memory than
 * that.
 */
export const HELD_CHUNKS_MAX = 1024;

/** What a connection needs of its fence. */
export interface AlertmanagerParts {
  readonly context: FenceContext;
  readonly settings: StreamSettings;
  readonly health: AppHealth;
}

export class AlertmanagerPackets implements Connection {
  readonly #parts: AlertmanagerParts;
  readonly #socket: Socket;
  readonly #stream: AcceptedStream<Socket>;
  readonly #gate: PacketGate;
  readonly #peer: CachedPeer;
  /** The connection to the other side. */
  #upstream: Socket | undefined;
  /** What has arrived and was not passed on yet. */
  #chunks: Buffer[] = [];
  #heldBytes = 0;
  /** How much must have arrived before the frame is worth reading again. */
  #needBytes = 0;
  /** Runs from the first bytes of a frame until it is whole. */
  #frameTimer: NodeJS.Timeout | undefined;
  /** Runs while the other side takes no more, or has not taken all that came before the end. */
  #stallTimer: NodeJS.Timeout | undefined;
  #ended = false;
  /**
   * `waits`: the current frame waits until it is known who the peer is, and nothing is read meanwhile. `waited`: it has waited, and must
   * not wait again.
   */
  #pending: 'waits' | 'waited' | undefined;
  /** The bytes that arrived are not a frame, and everything from there on passes unread. This happens at `observe` only. */
  #isUnreadable = false;

  /** `socket` is paused, and its first frame, not yet read, is a packet. */
  constructor(parts: AlertmanagerParts, socket: Socket, stream: AcceptedStream<Socket>) {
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
      // Only whole frames were sent, but a broken connection must not look like one that has ended.
      if (upstream !== undefined && !this.#ended) reset(upstream);
      if (upstream === undefined || upstream.closed) onDone();
      else upstream.on('close', onDone);
    });
    socket.resume();
  }

  progress(): Progress {
    return this.#upstream === undefined ? PROGRESS.held : PROGRESS.passing;
  }

  cut(reason?: LimitedReason): void {
    if (reason !== undefined) refuseUnreadStream(this.#parts.context, this.#stream, reason);
    if (this.#upstream !== undefined) reset(this.#upstream);
    reset(this.#socket);
  }

  /** Passes on what has arrived, until a frame needs more bytes or the other side is full. */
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
      // A stream after packets: Alertmanager never sends that.
      if (!frame.ok) this.#malformed(frame.reason);
      else if (frame.kind === 'stream') this.#malformed('alertmanager_malformed');
      else this.#packet(frame, held.subarray(0, frame.end));
    }
    if (!this.#socket.destroyed) this.#awaitMore();
  }

  /**
   * Waits for more bytes, for the other side or for an answer about the peer, each for a bounded time; or ends both
   * connections.
   */
  #awaitMore(): void {
    const waits = this.#pending === 'waits';
    if (waits || this.#isFull()) {
      this.#socket.pause();
      if (!waits) this.#startStallTimer();
      // The frame is complete, so the delay is now the fence's and must not time out the sender.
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
      // Alertmanager does not close a connection that has ended (tls_transport.go `handle`).
      upstream.end(() => upstream.destroy());
      this.#socket.end();
    }
  }

  /** Gives the other side the idle timeout to read what was sent to it. */
  #startStallTimer(): void {
    const { settings, context } = this.#parts;
    const { direction, peer } = this.#stream;
    const { idleTimeoutMs } = settings.limits;
    this.#stallTimer ??= setTimeout(() => {
      const side = direction === 'inbound' ? 'the app' : `the peer ${formatEndpoint(peer)}`;
      context.counters.cut({ ...WHERE, direction }, 'idle_timeout');
      context.onFault({
        code: `packets_stalled_${direction}`,
        message: `${side} read no packet for ${idleTimeoutMs} ms; the connection was cut`,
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

  /** Joins all that is held. */
  #join(): Buffer {
    if (this.#chunks.length < 2) return this.#chunks[0] ?? NO_BYTES;
    const held = Buffer.concat(this.#chunks);
    this.#chunks = [held];
    return held;
  }

  /** Removes the first `bytes` of what is held and returns them. */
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

  /** Sends a frame, in one write of its own: see tls-socket.ts. */
  #write(bytes: Uint8Array): void {
    if (bytes.length === 0) return;
    this.#upstream ??= this.#dial();
    this.#upstream?.write(bytes);
  }

  /**
   * Opens the connection to the other side, within the connect timeout. Returns undefined, and closes this connection, if no socket could
   * be opened.
   */
  #dial(): Socket | undefined {
    const { context, settings, health } = this.#parts;
    const inbound = this.#stream.direction === 'inbound';
    const { address, port } = this.#stream.peer;
    const startedMs = context.now();
    const unreachable = (why: string): void => {
      context.counters.dropped(inbound ? 'app_unreachable' : 'peer_unreachable');
      if (inbound) health.failed(why);
      else context.onFailedDial?.({ peer: { address, port }, startedMs, cause: why });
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
    // The other side never answers, but only a socket that is read shows its end. Then the sender has to dial again.
    // The stall timer runs on: a connection that has ended may still hang with what it was sent.
    upstream.on('end', () => reset(this.#socket));
    upstream.resume();
    return upstream;
  }
}

/**
 * Handles an Alertmanager connection inside TLS. Its first frame shows whether it carries many packets
 * (AlertmanagerPackets) or one stream (Exchange).
 */
import type { Socket } from 'node:net';
import type { LimitedReason } from '../../core/policy/reason.ts';
import { decodeAlertmanagerFrame } from '../../core/protocol/alertmanager.ts';
import type { AcceptedStream } from '../contract.ts';
import { judge, refuseUnreadStream } from '../judge.ts';
import type { ExchangeParts } from '../tcp/exchange-parts.ts';
import { PROGRESS, type SlotProgress } from '../tcp/slots.ts';
import { reset } from '../tcp/socket.ts';
import type { Connection } from '../tcp/streams.ts';
import { AlertmanagerPackets, HELD_CHUNKS_MAX } from './alertmanager-packets.ts';

const NO_BYTES = Buffer.alloc(0);

export class AlertmanagerConnection implements Connection {
  readonly #parts: ExchangeParts;
  readonly #socket: Socket;
  readonly #stream: AcceptedStream<Socket>;
  readonly #exchange: () => Connection;
  #inner: Connection | undefined;

  /** `exchange` creates the handler for a connection that does not carry packets. `socket` must be paused. */
  constructor(parts: ExchangeParts, socket: Socket, stream: AcceptedStream<Socket>, exchange: () => Connection) {
    this.#parts = parts;
    this.#socket = socket;
    this.#stream = stream;
    this.#exchange = exchange;
  }

  start(onDone: () => void): void {
    const socket = this.#socket;
    let chunks: Buffer[] = [];
    let bytes = 0;
    let needBytes = 0;
    const proceed = (make: () => Connection): void => {
      clearTimeout(timer);
      socket.off('data', onData).off('end', onEnd).off('close', onClose);
      socket.pause();
      socket.unshift(Buffer.concat(chunks));
      this.#inner = make();
      this.#inner.start(onDone);
    };
    const onData = (chunk: Buffer): void => {
      chunks.push(chunk);
      bytes += chunk.length;
      if (chunks.length > HELD_CHUNKS_MAX) chunks = [Buffer.concat(chunks)];
      // Decode only when enough bytes have arrived, so that many tiny chunks cost no more than one long chunk.
      if (bytes < needBytes) return;
      const frame = decodeAlertmanagerFrame(Buffer.concat(chunks));
      if (frame.ok && !frame.done) needBytes = frame.needBytes;
      else if (frame.ok && frame.kind === 'packet') {
        proceed(() => new AlertmanagerPackets(this.#parts, socket, this.#stream));
      } else proceed(this.#exchange);
    };
    const onEnd = (): void => {
      this.#endedEarly(bytes);
      socket.destroy();
    };
    const onClose = (): void => {
      clearTimeout(timer);
      onDone();
    };
    // If the first frame is not complete in time, Exchange counts the connection as having no header, or closes it
    // silently if the client never sent a byte.
    const timer = setTimeout(() => proceed(this.#exchange), this.#parts.settings.limits.headerTimeoutMs);
    socket.on('data', onData).once('end', onEnd).once('close', onClose);
    socket.resume();
  }

  progress(): SlotProgress {
    return this.#inner?.progress() ?? PROGRESS.idle;
  }

  cut(reason?: LimitedReason): void {
    if (this.#inner !== undefined) {
      this.#inner.cut(reason);
      return;
    }
    if (reason !== undefined) refuseUnreadStream(this.#parts.context, this.#stream, reason);
    reset(this.#socket);
  }

  /**
   * Counts a connection that ended within its first frame as malformed. A connection that never sent a byte is a port
   * probe, and is not counted.
   */
  #endedEarly(bytes: number): void {
    if (bytes === 0) return;
    const { direction, peer } = this.#stream;
    judge(this.#parts.context, {
      direction,
      transport: 'alertmanager',
      kind: 'stream',
      state: 'alertmanager_malformed',
      peer,
      label: NO_BYTES,
      bytes,
      handshake: true,
    });
  }
}

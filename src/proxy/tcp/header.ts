/** Reads the start of a stream: before anything of it is passed on (HeaderReader), or while it flows (createHeaderTap). */
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { isFencePing } from '../../core/protocol/messages.ts';
import { decodeStreamHeader, type StreamHeader, type TransportSetting } from '../../core/protocol/stream-header.ts';
import type { Timer, Timers } from '../timers.ts';
import { IdleOwner, type StreamSocket } from './socket.ts';

/** Gets the result of a HeaderReader: one call, once. */
export interface HeaderHandler {
  /** The header is known, and the socket is paused. `head` is everything read so far. */
  headerRead(header: StreamHeader, head: Buffer): void;
  /** The dialler closed or reset the connection; with a header if it had sent anything. The socket is closed or closing. */
  headerGone(header: StreamHeader | undefined, head: Buffer): void;
  /** Time is up, and the socket is paused. `head` may be empty. */
  headerLate(head: Buffer): void;
}

const NO_BYTES = Buffer.alloc(0);

/** Reads until the header is known. It must get the socket's events from `start` on. Holds at most STREAM_HEADER_MAX_BYTES and one chunk. */
export class HeaderReader extends IdleOwner {
  readonly #transport: TransportSetting;
  readonly #handler: HeaderHandler;
  #head: Buffer = NO_BYTES;
  #timer: Timer | undefined;
  #reads = true;

  constructor(transport: TransportSetting, handler: HeaderHandler) {
    super();
    this.#transport = transport;
    this.#handler = handler;
  }

  start(socket: StreamSocket, timers: Timers, timeoutMs: number): void {
    this.#timer = timers.set(timeoutMs, () => {
      this.#stop(socket);
      this.#handler.headerLate(this.#head);
    });
    socket.resume();
  }

  override onData(socket: StreamSocket, chunk: Buffer): void {
    if (!this.#reads) return;
    this.#head = this.#head.length === 0 ? chunk : Buffer.concat([this.#head, chunk]);
    const header = this.#decode(false);
    if (header === undefined) return;
    this.#stop(socket);
    this.#handler.headerRead(header, this.#head);
  }

  override onEnd(socket: StreamSocket): void {
    if (!this.#reads) return;
    this.#stop(socket);
    const header = this.#decode(true);
    if (header !== undefined) this.#handler.headerRead(header, this.#head);
    else {
      socket.destroy();
      this.#handler.headerGone(undefined, this.#head);
    }
  }

  override onClose(socket: StreamSocket): void {
    if (!this.#reads) return;
    this.#stop(socket);
    this.#handler.headerGone(this.#decode(true), this.#head);
  }

  #decode(ended: boolean): StreamHeader | undefined {
    const state = decodeStreamHeader(this.#head, ended, this.#transport);
    return state.done ? state.header : undefined;
  }

  #stop(socket: StreamSocket): void {
    this.#reads = false;
    this.#timer?.clear();
    socket.pause();
  }
}

/**
 * Reads the header of a stream while it flows. Give it every chunk, and `ended` when no more will come. It calls `onHeader` once, with
 * everything read so far. Holds at most STREAM_HEADER_MAX_BYTES and one chunk.
 */
export function createHeaderTap(
  transport: TransportSetting,
  onHeader: (header: StreamHeader, head: Buffer) => void,
): (chunk: Uint8Array, ended: boolean) => void {
  let head: Buffer | undefined = NO_BYTES;
  return (chunk, ended) => {
    if (head === undefined) return;
    head = Buffer.concat([head, chunk]);
    const state = decodeStreamHeader(head, ended, transport);
    if (!state.done) return;
    const all = head;
    head = undefined;
    onHeader(state.header, all);
  };
}

/** Whether the message can be read: it is not inside TLS, and the header before it is well-formed. */
export function hasMessage({ transport, malformed }: StreamHeader): boolean {
  return malformed === undefined && transport !== 'tls' && transport !== 'unknown';
}

/**
 * Whether it is a ping, as far as the header and the first bytes after it show. An encrypted ping is found later (StreamScan.isProbe). A ping does
 * not show whether its sender's app uses labels: fences ping members with labels (protocol/messages.ts), and memberlist pings on a stream only when
 * its datagrams fail (state.go `probeNode`).
 */
export function isPingStream({ kind, messageType, bodyAt }: StreamHeader, head: Uint8Array): boolean {
  return kind === 'stream' ? messageType === MESSAGE_TYPE.ping : isFencePing(head.subarray(bodyAt));
}

/**
 * Reads the header of a stream, either before anything is forwarded (HeaderReader) or during forwarding
 * (createHeaderTap).
 */
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { isFencePing } from '../../core/protocol/messages.ts';
import { decodeStreamHeader, type StreamHeader, type TransportSetting } from '../../core/protocol/stream-header.ts';
import type { Timer, Timers } from '../timers.ts';
import { IdleOwner, type StreamSocket } from './socket.ts';

/** Receives the result of a HeaderReader. Exactly one method is called, once. */
export interface HeaderHandler {
  /** The header is known, and the socket is paused. `head` is everything read so far. */
  headerRead(header: StreamHeader, head: Buffer): void;
  /**
   * The client closed or reset the connection, and the socket is closed or closing. `header` is undefined if the client
   * sent nothing.
   */
  headerGone(header: StreamHeader | undefined, head: Buffer): void;
  /** The header timed out, and the socket is paused. `head` may be empty. */
  headerLate(head: Buffer): void;
}

const NO_BYTES = Buffer.alloc(0);

/**
 * Reads from a socket until the stream's header is known. After calling `start`, the caller must forward the socket's
 * events to this reader. The reader buffers at most STREAM_HEADER_MAX_BYTES plus one chunk.
 */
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
 * Returns a function that parses the header of a stream during forwarding. Pass it every chunk, and set `ended` at the
 * end of the stream. It calls `onHeader` once, with everything read so far. Buffers at most STREAM_HEADER_MAX_BYTES
 * plus one chunk.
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

export function isEncryptedStream({ kind, messageType }: StreamHeader): boolean {
  return kind === 'stream' && messageType === MESSAGE_TYPE.encrypt;
}

/**
 * Whether the stream is a ping, judging by the header and the first bytes after it. An encrypted ping is detected later
 * (StreamScan.isProbe).
 *
 * Pings need special handling, because fences send pings too (protocol/messages.ts). A cluster label on a ping
 * therefore does not prove that the sender's app uses that label. memberlist itself pings over TCP only when its UDP
 * pings fail (state.go `probeNode`).
 */
export function isPingStream({ kind, messageType, bodyAt }: StreamHeader, head: Uint8Array): boolean {
  return kind === 'stream' ? messageType === MESSAGE_TYPE.ping : isFencePing(head.subarray(bodyAt));
}

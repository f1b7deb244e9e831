/**
 * A fence's streams on Node.js sockets, used for listen mode, TLS and Alertmanager. NodeSocket adapts a Node.js socket
 * to StreamSocket.
 */
import type { Socket } from 'node:net';
import { type AppHealth, createAppHealth } from '../app.ts';
import type { AcceptedStream, Endpoint, FenceContext, StreamSettings } from '../contract.ts';
import { NODE_TIMERS } from '../timers.ts';
import { AlertmanagerConnection } from '../tls/alertmanager.ts';
import { TlsConnection } from '../tls/tls.ts';
import { Exchange } from './exchange.ts';
import type { ExchangeParts } from './exchange-parts.ts';
import { nodeMd5 } from './packet-scan.ts';
import type { SocketOwner, StreamSocket } from './socket.ts';
import { type Connection, createStreamsOf, type Streams } from './streams.ts';

/** A Node.js socket with a reference to its NodeSocket, so that all sockets can share the same listeners. */
type Adapted = Socket & { adapter?: NodeSocket };

/**
 * A StreamSocket over a Node.js socket. Pausing and resuming a Node.js socket is expensive. So if the owner calls both
 * `pause` and `resume` while it handles one chunk, only the last call takes effect.
 */
export class NodeSocket implements StreamSocket {
  owner: SocketOwner | undefined = undefined;
  /**
   * Set if the `end` event always means an orderly close. That holds for TLS sockets (tls-socket.ts). On a plain
   * socket, Node.js can also report a reset as `end`.
   */
  readonly endIsFin?: true;
  closed = false;
  readableEnded = false;
  readonly #socket: Socket;
  #shouldFlow: boolean;
  #isFlowing: boolean;
  #isTakingChunk = false;

  /**
   * Takes ownership of `socket`. If the caller has already read bytes from the socket, it must have put them back with
   * `unshift`. A new socket starts reading immediately. A paused socket starts reading when it is resumed.
   */
  constructor(socket: Socket) {
    this.#socket = socket;
    if ('endIsFin' in socket) this.endIsFin = true;
    this.#isFlowing = !socket.isPaused();
    this.#shouldFlow = this.#isFlowing;
    (socket as Adapted).adapter = this;
    // A TLS socket emits `connect` once it is secure, even if `connecting` was not set.
    if (socket.connecting || this.endIsFin) socket.on('connect', onConnect);
    socket.on('data', onData).on('end', onEnd).on('drain', onDrain).on('error', onError).on('close', onClose);
  }

  get destroyed(): boolean {
    return this.#socket.destroyed;
  }

  get connecting(): boolean {
    return this.#socket.connecting;
  }

  get writableEnded(): boolean {
    return this.#socket.writableEnded;
  }

  get writableFinished(): boolean {
    return this.#socket.writableFinished;
  }

  pause(): this {
    this.#shouldFlow = false;
    this.#settle();
    return this;
  }

  resume(): this {
    this.#shouldFlow = true;
    this.#settle();
    return this;
  }

  write(bytes: Uint8Array, written?: (error?: Error | null) => void): boolean {
    return this.#socket.write(bytes, written);
  }

  end(bytes?: Uint8Array): this {
    if (bytes === undefined) this.#socket.end();
    else this.#socket.end(bytes);
    return this;
  }

  destroy(error?: Error): this {
    this.#socket.destroy(error);
    return this;
  }

  resetAndDestroy(): this {
    this.#socket.resetAndDestroy();
    return this;
  }

  onData(chunk: Buffer): void {
    this.#isTakingChunk = true;
    this.owner?.onData(this, chunk);
    this.#isTakingChunk = false;
    this.#settle();
  }

  #settle(): void {
    if (this.#isTakingChunk || this.#shouldFlow === this.#isFlowing || this.readableEnded) return;
    this.#isFlowing = this.#shouldFlow;
    if (this.#shouldFlow) this.#socket.resume();
    else this.#socket.pause();
  }
}

function onData(this: Adapted, chunk: Buffer): void {
  this.adapter?.onData(chunk);
}

function onEnd(this: Adapted): void {
  const { adapter } = this;
  if (adapter === undefined) return;
  adapter.readableEnded = true;
  adapter.owner?.onEnd(adapter);
}

function onDrain(this: Adapted): void {
  this.adapter?.owner?.onDrain(this.adapter);
}

function onConnect(this: Adapted): void {
  this.adapter?.owner?.onConnect(this.adapter);
}

function onError(this: Adapted, error: Error): void {
  this.adapter?.owner?.onError(this.adapter, error);
}

function onClose(this: Adapted, hadError: boolean): void {
  const { adapter } = this;
  if (adapter === undefined) return;
  adapter.closed = true;
  adapter.owner?.onClose(adapter, hadError);
}

function nodeExchange(parts: ExchangeParts, socket: Socket, stream: AcceptedStream<Socket>): Connection {
  const dial = (to?: Endpoint) => new NodeSocket(stream.dial(to));
  // Pause first, because a socket inside TLS would start reading as soon as it has a listener.
  return new Exchange(parts, new NodeSocket(socket.pause()), { ...stream, dial });
}

/**
 * Creates the handler for one fence's TCP connections, with support for TLS and Alertmanager. `health` tracks whether
 * the app accepts connections, and is shared with all other code that dials the app.
 */
export function createNodeStreams(
  context: FenceContext,
  settings: StreamSettings,
  health: AppHealth = createAppHealth(context),
): Streams<Socket> {
  const { tls: terms, transport } = settings;
  const plain = (parts: ExchangeParts, socket: Socket, stream: AcceptedStream<Socket>): Connection => {
    const exchange = () => nodeExchange(parts, socket, stream);
    if (transport !== 'alertmanager') return exchange();
    return new AlertmanagerConnection(parts, socket, stream, exchange);
  };
  const streams = createStreamsOf(
    { context, settings, health, timers: NODE_TIMERS, md5: nodeMd5 },
    (parts, socket: Socket, stream) => {
      if (terms === undefined) return plain(parts, socket, stream);
      const inner = (tls: Socket, within: AcceptedStream<Socket>) => plain(parts, tls, within);
      const detecting = { ...parts, settings: { ...settings, transport: 'auto' } } as const;
      const unread = (unchanged: AcceptedStream<Socket>) => nodeExchange(detecting, socket, unchanged);
      return new TlsConnection({ context, settings, terms, inner, unread }, socket, stream);
    },
  );
  return {
    ...streams,
    accept(socket, stream) {
      // Without an `error` listener a reset would crash the process. The `close` event reports the error too.
      socket.on('error', () => undefined);
      streams.accept(socket, stream);
    },
  };
}

/**
 * The interface of a TCP connection. Node.js sockets (node-sockets.ts) and the Linux engine's sockets (raw-socket.ts)
 * both implement it, so the same code evaluates, buffers and relays streams for both kinds. A socket delivers its
 * events to its owner. The owner stays the same for the whole life of the connection.
 */

const NO_BYTES = Buffer.alloc(0);

/** Socket events are delivered one at a time, and never synchronously from one of the socket's methods. */
export interface SocketOwner {
  /**
   * Never called while the socket is paused. The owner may keep the chunk, because the socket does not reuse its
   * memory.
   */
  onData(socket: StreamSocket, chunk: Buffer): void;
  /** The other side has finished sending. */
  onEnd(socket: StreamSocket): void;
  onDrain(socket: StreamSocket): void;
  onConnect(socket: StreamSocket): void;
  /** Always followed by `onClose`. */
  onError(socket: StreamSocket, error: Error): void;
  /** Called once, as the last event. */
  onClose(socket: StreamSocket, hadError: boolean): void;
}

/** An owner that does nothing. Extend it to handle only some of the events. */
export class IdleOwner implements SocketOwner {
  onData(_socket: StreamSocket, _chunk: Buffer): void {}
  onEnd(_socket: StreamSocket): void {}
  onDrain(_socket: StreamSocket): void {}
  onConnect(_socket: StreamSocket): void {}
  onError(_socket: StreamSocket, _error: Error): void {}
  onClose(_socket: StreamSocket, _hadError: boolean): void {}
}

export interface Resettable {
  /** Whether the socket is closed or closing. */
  readonly destroyed: boolean;
  readonly connecting: boolean;
  /** Whether `end` has been called. */
  readonly writableEnded: boolean;
  /** Whether the FIN has been passed to the kernel. */
  readonly writableFinished: boolean;
  /** Closes the socket. If `error` is given, `onError` is called too. */
  destroy(error?: Error): this;
  /** Closes the socket with a RST. */
  resetAndDestroy(): this;
}

/**
 * A socket reads nothing while it is paused or has no owner. After a FIN in one direction, the other direction stays
 * open.
 */
export interface StreamSocket extends Resettable {
  owner?: SocketOwner | undefined;
  /** Whether `onClose` was called, or is about to be. */
  readonly closed: boolean;
  /** Whether `onEnd` was called. */
  readonly readableEnded: boolean;
  pause(): this;
  resume(): this;
  /**
   * Writes `bytes`. The caller must not modify them until they are written. Returns false if the queued data exceeds
   * the high-water mark. In that case the socket calls `onDrain` later. `written` receives an error if the bytes cannot
   * be written.
   */
  write(bytes: Uint8Array, written?: (error?: Error | null) => void): boolean;
  /** Sends a FIN after all written data, including `bytes`. */
  end(): this;
  end(bytes: Uint8Array): this;
  /** If set, `onEnd` always means a FIN. Otherwise it may be a reset that Node.js reports as an end (`confirmFin`). */
  readonly endIsFin?: true;
  /**
   * Sends the bytes and the FIN in one segment, and closes the socket. Use it as the only write on a socket that
   * expects no response. `written` works as for `write`.
   */
  writeAndClose?(bytes: Uint8Array, written: (error?: Error | null) => void): void;
  /**
   * From now on, the socket may forward the bytes that it receives straight to the socket `to`, without calling
   * `onData`. `onMoved` receives the number of forwarded bytes. Any bytes that `to` cannot accept immediately still go
   * to `onData`.
   */
  moveTo?(to: StreamSocket, onMoved: (bytes: number) => void): void;
  /**
   * Returns the TCP window that the other side announced in the handshake. Call it before the first write. Undefined if
   * the kernel does not report it.
   */
  firstWindow?(): number | undefined;
}

/**
 * Resets a connection (RST). A socket that is still connecting, or whose FIN is pending, is closed normally instead.
 * Resetting a socket with a pending FIN would fail with EINVAL in libuv (uv_tcp_close_reset) and leave it open forever,
 * and all of its bytes are already written anyway.
 */
export function reset(socket: Resettable): void {
  if (socket.destroyed) return;
  const finOnTheWay = socket.writableEnded && !socket.writableFinished;
  if (socket.connecting || finOnTheWay) socket.destroy();
  else socket.resetAndDestroy();
}

type FinSource = Pick<StreamSocket, 'writableEnded' | 'destroyed' | 'endIsFin' | 'write'>;

/**
 * Call this when `socket` reports the end of its input. It calls `onFin` only if the peer really sent a FIN. When a
 * reset arrives together with data, libuv reports the reset as an orderly end (uv__stream_io, POLLHUP after a partial
 * read). This function detects that case with an empty write. After a reset the write fails, and the socket reports an
 * error instead.
 *
 * The function skips the write in two cases, and treats the end as a FIN. The first case is that the fence has already
 * ended its own side, so nothing can be written. The second case is a socket with `endIsFin`, which means a raw socket
 * or a TLS socket (tls-socket.ts). The peer of a TLS socket may legitimately have disconnected already.
 */
export function confirmFin(socket: FinSource, onFin: () => void): void {
  if (socket.writableEnded || socket.destroyed || socket.endIsFin === true) onFin();
  else {
    socket.write(NO_BYTES, (error) => {
      if (!error) onFin();
    });
  }
}

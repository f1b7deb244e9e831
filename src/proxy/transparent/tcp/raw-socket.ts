/**
 * Implements StreamSocket (socket.ts) directly on a file descriptor and epoll. It runs in the event loop of the engine
 * thread. epoll is edge-triggered, so pausing and resuming need no system call. A socket is registered with epoll only
 * when it has to wait, and most short connections end before that.
 *
 * `onEnd` always means a FIN, never a reset. Bytes that arrived before a reset are delivered before the error, even if
 * a write hit the reset first. Only the `written` callback may run before `write` returns. All other callbacks run from
 * the loop.
 */
import { getSystemErrorName } from 'node:util';
import { noteBufferBytes } from '../../../base/process/heap.ts';
import type { SocketOwner, StreamSocket } from '../../tcp/socket.ts';
import {
  EPOLLERR,
  EPOLLET,
  EPOLLHUP,
  EPOLLIN,
  EPOLLOUT,
  EPOLLRDHUP,
  type Pipe,
  SO_ERROR,
  SOL_SOCKET,
  SOL_TCP,
  type Syscalls,
  SystemError,
  TCP_INFO,
  TCP_NODELAY,
} from '../syscalls.ts';
import type { Deferred, Loop, Watched } from '../thread/loop.ts';

const ENDED = EPOLLRDHUP | EPOLLHUP | EPOLLERR;

/** At this many unsent bytes, `write` returns false to signal backpressure. */
const HIGH_WATER_BYTES = 64 * 1024;

type Written = (error?: Error | null) => void;

interface Unsent {
  readonly bytes: Uint8Array;
  readonly written: Written | undefined;
}

export class RawSocket implements StreamSocket, Watched, Deferred {
  readonly endIsFin = true;
  readonly fd: number;
  owner: SocketOwner | undefined;
  connecting: boolean;
  destroyed = false;
  closed = false;
  readableEnded = false;
  writableEnded = false;
  writableFinished = false;
  readonly #io: RawIo;
  /** The events registered with epoll, or 0 if the socket is not registered. */
  #watched = 0;
  #paused: boolean;
  /** Whether there may be data to read. */
  #readable: boolean;
  /**
   * Whether epoll has reported the end of the stream or an error. This is remembered because epoll reports it only
   * once.
   */
  #endNear = false;
  #isDeferred = false;
  /** What `later` must do: try the first write of a socket that is still connecting, and read. */
  #firstWrites: boolean;
  #reads = false;
  /** The writes that the kernel has not fully accepted yet, in order. */
  #unsent: Unsent[] = [];
  #unsentBytes = 0;
  #needsDrain = false;
  #writes = 0;
  #closesAfterWrite = false;
  #moving: { readonly to: RawSocket; onMoved(bytes: number): void } | undefined;
  /** The error that prevents further writes. */
  #fault: Error | undefined;
  #error: Error | undefined;

  /**
   * Takes ownership of `fd`, a non-blocking TCP socket that is either newly accepted or still connecting. An accepted
   * socket starts paused. If the socket could not be opened, pass -1 as `fd` and the error as `failed`. The new object
   * then reports that error.
   */
  constructor(io: RawIo, fd: number, connecting: boolean, failed?: Error) {
    this.#io = io;
    this.fd = fd;
    this.connecting = connecting;
    this.#paused = !connecting;
    this.#readable = !connecting;
    this.#firstWrites = connecting;
    if (failed !== undefined) this.destroy(failed);
    else if (connecting) this.#defer();
    else this.#readLater();
  }

  pause(): this {
    this.#paused = true;
    return this;
  }

  resume(): this {
    this.#paused = false;
    if (this.#readable && this.#wantsRead()) this.#readLater();
    return this;
  }

  write(bytes: Uint8Array, written?: Written): boolean {
    if (this.destroyed || this.writableEnded || this.#fault !== undefined) return this.#refuse(written);
    this.#countWrite();
    let rest = bytes;
    if (!this.connecting && this.#unsent.length === 0) {
      const sent = bytes.length === 0 ? 0 : this.#io.calls.send(this.fd, bytes, this.#closesAfterWrite);
      if (sent === bytes.length) {
        written?.();
        return true;
      }
      if (sent < 0 && !this.#mayRetry()) return this.#refuse(written);
      if (sent > 0) rest = bytes.subarray(sent);
      this.#watch(EPOLLOUT);
    }
    this.#unsent.push({ bytes: rest, written });
    this.#unsentBytes += rest.length;
    this.#needsDrain ||= this.#unsentBytes >= HIGH_WATER_BYTES;
    return !this.#needsDrain;
  }

  writeAndClose(bytes: Uint8Array, written: Written): void {
    this.#closesAfterWrite = true;
    this.write(bytes, (error) => {
      if (!error) this.destroy();
      written(error);
    });
  }

  end(bytes?: Uint8Array): this {
    if (bytes !== undefined) this.write(bytes);
    if (this.destroyed || this.writableEnded) return this;
    this.writableEnded = true;
    if (!this.connecting && this.#unsent.length === 0 && this.#fault === undefined) this.#finish();
    return this;
  }

  destroy(error?: Error): this {
    if (this.destroyed) return this;
    this.destroyed = true;
    this.connecting = false;
    if (this.fd >= 0) this.#io.close(this.fd);
    this.#error = error;
    this.#defer();
    return this;
  }

  resetAndDestroy(): this {
    if (!this.destroyed) this.#io.calls.lingerZero(this.fd);
    return this.destroy();
  }

  moveTo(to: StreamSocket, onMoved: (bytes: number) => void): void {
    if (to instanceof RawSocket) this.#moving ??= { to, onMoved };
  }

  firstWindow(): number | undefined {
    const { calls, tcpInfo } = this.#io;
    const hasInfo = !this.destroyed && calls.getBytes(this.fd, SOL_TCP, TCP_INFO, tcpInfo) === tcpInfo.length;
    return hasInfo ? tcpInfo.readUInt32LE(SEND_WINDOW_AT) : undefined;
  }

  /** Called by the loop when epoll reports a change. */
  ready(events: number): void {
    if (this.connecting) this.#endConnect();
    this.#readable ||= (events & (EPOLLIN | ENDED)) !== 0;
    this.#endNear ||= (events & ENDED) !== 0;
    if (this.#readable && this.#wantsRead()) this.#read();
    else if ((events & EPOLLERR) !== 0) this.#reportFailure();
    if ((events & EPOLLOUT) !== 0 && this.#unsent.length > 0) this.#flush();
  }

  later(): void {
    this.#isDeferred = false;
    if (!this.destroyed && this.#reads) this.#readNow();
    if (!this.destroyed && this.#firstWrites) this.#firstWrite();
    if (this.destroyed && !this.closed) this.#close();
  }

  #defer(toNextTurn = false): void {
    if (this.#isDeferred) return;
    this.#isDeferred = true;
    if (toNextTurn) this.#io.loop.deferToNext(this);
    else this.#io.loop.defer(this);
  }

  /** Registers with epoll for data, the end of the stream, and the events in `more`. */
  #watch(more: number): void {
    if (this.destroyed) return;
    const events = EPOLLIN | EPOLLRDHUP | EPOLLET | this.#watched | more;
    if (events === this.#watched) return;
    const known = this.#watched !== 0;
    this.#watched = events;
    try {
      if (known) this.#io.loop.change(this.fd, events);
      else this.#io.loop.watch(this.fd, events, this);
    } catch (error) {
      this.destroy(error as Error);
    }
  }

  /**
   * Tries to write without waiting for epoll to report the connection. If both ends are on one machine, the connection
   * is already established when `connect` returns, although `connect` does not report that.
   */
  #firstWrite(): void {
    this.#firstWrites = false;
    if (!this.connecting) return;
    if (this.#unsent.length === 0) this.#watch(EPOLLOUT);
    else this.#flush();
    if (this.connecting) return;
    // Most peers respond or close before the next loop iteration ends. So read at the end of that iteration, and
    // register with epoll only if nothing has arrived.
    this.#readable = true;
    this.#readLater(true);
  }

  #endConnect(): void {
    const code = this.#io.pendingError(this.fd);
    if (code !== undefined) this.destroy(new SystemError('connect', code));
    else {
      this.#connected();
      this.#flush();
    }
  }

  #connected(): void {
    this.connecting = false;
    this.owner?.onConnect(this);
  }

  #wantsRead(): boolean {
    return !this.#paused && !this.destroyed && !this.connecting && !this.readableEnded && this.owner !== undefined;
  }

  #readLater(inNextTurn = false): void {
    this.#reads = true;
    this.#defer(inNextTurn);
  }

  #readNow(): void {
    this.#reads = false;
    if (this.#wantsRead()) this.#read();
    else if (this.#fault !== undefined) this.#reportFailure();
    // Register with epoll to wait for more data, unless the stream has ended. A write that has to wait registers the
    // socket itself.
    if (!this.readableEnded) this.#watch(0);
  }

  /** Reads the available data, but at most 64 KiB per loop iteration, so that other sockets are served too. */
  #read(): void {
    if (this.#move()) return;
    const { calls, memory, memoryAt } = this.#io;
    for (let bytes = 0, length = 0; bytes < memory.length; bytes += length) {
      length = calls.recv(this.fd, memoryAt, memory.length);
      if (length <= 0) {
        this.#endRead(length, length < 0 ? this.#io.failure() : undefined);
        return;
      }
      noteBufferBytes(length);
      this.owner?.onData(this, Buffer.from(memory.subarray(0, length)));
      // Stop if `owner.onData` paused the socket. #readable stays set, so `resume` continues reading.
      if (!this.#wantsRead()) return;
      const more = this.#watched === 0 || this.#endNear || this.#fault !== undefined;
      if (length < memory.length && !more) {
        this.#readable = false;
        return;
      }
    }
    this.#readLater(true);
  }

  /**
   * Moves bytes to the other socket inside the kernel (splice). Returns false if the caller should continue with recv,
   * which also detects the end of the stream.
   */
  #move(): boolean {
    if (this.#moving === undefined) return false;
    const { to, onMoved } = this.#moving;
    const { calls } = this.#io;
    const pipe = to.#takesAtOnce() ? this.#io.pipe() : undefined;
    if (pipe === undefined) return false;
    for (let moves = 0; moves < MOVES_MAX; moves++) {
      const length = calls.splice(this.fd, pipe.writeFd, READ_BYTES);
      if (length <= 0) {
        const code = length < 0 ? this.#io.failure() : undefined;
        // The kernel reports a broken connection only once, so handle the error here. A later recv would see an orderly
        // end of the stream.
        const isBroken = code !== undefined && !SPLICE_REFUSALS.has(code);
        if (isBroken) this.#endRead(length, code);
        return isBroken;
      }
      to.#countWrite();
      const moved = calls.splice(pipe.readFd, to.fd, length);
      if (moved > 0) onMoved(moved);
      if (moved === length) continue;
      // The splice left some bytes in the pipe. All sockets share the pipe, so read those bytes out and pass them to
      // `owner.onData`. The owner forwards them with an ordinary write, which hits the same error or full buffer as the
      // splice did.
      const rest = Buffer.allocUnsafeSlow(length - Math.max(0, moved));
      calls.read(pipe.readFd, rest);
      this.owner?.onData(this, rest);
      break;
    }
    if (this.#wantsRead()) this.#readLater(true);
    return true;
  }

  #takesAtOnce(): boolean {
    return (
      !this.destroyed &&
      !this.connecting &&
      !this.writableEnded &&
      this.#fault === undefined &&
      this.#unsent.length === 0
    );
  }

  /**
   * Disables Nagle's algorithm at the second write. The algorithm never delays a first write, and most sockets write at
   * most once, so this usually saves a system call.
   */
  #countWrite(): void {
    if (++this.#writes === 2) this.#io.calls.setInt(this.fd, SOL_TCP, TCP_NODELAY, 1);
  }

  /**
   * Handles a read that returned no data. `length` is the result of recv: 0 means the end of the stream, and -1 means a
   * failure. For a failure, `code` is the error, or undefined if there is merely nothing to read yet.
   */
  #endRead(length: number, code: string | undefined): void {
    this.#readable = false;
    if (this.#fault !== undefined) this.destroy(this.#fault);
    else if (code !== undefined) this.destroy(new SystemError('read', code));
    else if (length < 0) this.#watch(0);
    else {
      this.readableEnded = true;
      this.owner?.onEnd(this);
      if (this.writableFinished) this.destroy();
    }
  }

  /**
   * Handles a connection that failed while it was not being read. Reports the error now, unless there are bytes to read
   * first.
   */
  #reportFailure(): void {
    if (this.destroyed) return;
    const waits = this.readableEnded ? -1 : this.#io.calls.peek(this.fd);
    if (waits > 0 || (waits === 0 && this.#fault === undefined)) {
      this.#readable = true;
      return;
    }
    const code = this.readableEnded ? this.#io.pendingError(this.fd) : this.#io.failure();
    this.destroy(this.#fault ?? new SystemError('read', code ?? 'ECONNRESET'));
  }

  /**
   * Writes as many of the queued bytes as the kernel accepts. Once the queue is empty, this method sends the FIN or
   * calls `onDrain`.
   */
  #flush(): void {
    for (;;) {
      const [first] = this.#unsent;
      if (first === undefined || this.destroyed || this.#fault !== undefined) break;
      const { bytes, written } = first;
      const sent = this.#io.calls.send(this.fd, bytes, this.#closesAfterWrite);
      if (sent < 0) {
        if (this.#mayRetry()) this.#watch(EPOLLOUT);
        return;
      }
      // The kernel accepted bytes, so the connection is established.
      if (this.connecting) this.#connected();
      this.#unsentBytes -= sent;
      if (sent < bytes.length) {
        this.#unsent[0] = { bytes: bytes.subarray(sent), written };
        this.#watch(EPOLLOUT);
        return;
      }
      this.#unsent.shift();
      written?.();
    }
    if (this.destroyed || this.#fault !== undefined) return;
    if (this.writableEnded) {
      if (!this.writableFinished) this.#finish();
    } else if (this.#needsDrain) {
      this.#needsDrain = false;
      this.owner?.onDrain(this);
    }
  }

  /** Sends the FIN. Call it only after the kernel has accepted all written bytes. */
  #finish(): void {
    this.writableFinished = true;
    // If the other side has finished too, close the socket, which also sends the FIN.
    if (this.readableEnded) this.destroy();
    else if (this.#io.calls.shutdown(this.fd) < 0) this.#breakWriting(this.#io.failure() ?? 'ENOTCONN');
  }

  /**
   * Whether the last send failed only because it would have blocked. After any other error, this method stops all
   * further writes.
   */
  #mayRetry(): boolean {
    const code = this.#io.failure();
    if (code === undefined) return true;
    if (this.connecting) this.destroy(new SystemError('connect', code));
    else this.#breakWriting(code);
    return false;
  }

  /** Ends writing. Data that has already arrived is still read before the error is reported. */
  #breakWriting(code: string): void {
    this.#fault = new SystemError('write', code);
    this.#failWrites(this.#fault);
    this.#readLater();
  }

  #refuse(written: Written | undefined): false {
    const error = this.#fault ?? new SystemError('write', this.destroyed ? 'ECANCELED' : 'EPIPE');
    written?.(error);
    // Node.js also destroys a socket on a write after `end`.
    if (this.writableEnded) this.destroy(error);
    return false;
  }

  /** Discards all queued writes, and reports `error` to each. */
  #failWrites(error: Error): void {
    const unsent = this.#unsent;
    this.#unsent = [];
    this.#unsentBytes = 0;
    for (const { written } of unsent) written?.(error);
  }

  /** Emits the socket's last events. */
  #close(): void {
    const { owner } = this;
    const error = this.#error;
    // Most connections end with nothing left to write. Avoid creating an error for them, because its stack trace is
    // expensive.
    if (this.#unsent.length > 0) this.#failWrites(error ?? new SystemError('write', 'ECANCELED'));
    if (error !== undefined) owner?.onError(this, error);
    this.closed = true;
    this.owner = undefined;
    owner?.onClose(this, error !== undefined);
  }
}

const READ_BYTES = 64 * 1024;

/**
 * The maximum number of consecutive splices for one socket, each of up to READ_BYTES. Other sockets are served after
 * that. Together, these splices still cost less than one ordinary read, which copies the data.
 */
const MOVES_MAX = 4;
/** The errors that splice returns if a sandbox forbids it or memory is short. They leave the connection intact. */
const SPLICE_REFUSALS: ReadonlySet<string> = new Set(['EINVAL', 'ENOSYS', 'EPERM', 'EACCES', 'ENOMEM']);

/** The offset of tcpi_snd_wnd in struct tcp_info, since Linux 5.4. */
const SEND_WINDOW_AT = 228;

/** The resources that all raw sockets in one event loop share. */
export class RawIo {
  readonly loop: Loop;
  readonly calls: Syscalls;
  /** All sockets read into this buffer, and immediately copy what they read. */
  readonly memory = Buffer.from(new ArrayBuffer(READ_BYTES));
  readonly memoryAt: number;
  readonly tcpInfo = Buffer.alloc(SEND_WINDOW_AT + 4);
  #pipe: Pipe | undefined;

  constructor(loop: Loop, calls: Syscalls) {
    this.loop = loop;
    this.calls = calls;
    this.memoryAt = calls.address(this.memory);
  }

  /** Returns the pipe through which all sockets splice bytes, or undefined if it cannot be opened. */
  pipe(): Pipe | undefined {
    this.#pipe ??= this.calls.pipe();
    return this.#pipe;
  }

  /** Returns the errno of the last call, or undefined if the call would only have blocked. */
  failure(): string | undefined {
    const code = this.calls.errno();
    return code === 'EAGAIN' ? undefined : code;
  }

  /** Returns the connection's pending error, if any. The kernel reports it only once. */
  pendingError(fd: number): string | undefined {
    const errno = this.calls.getInt(fd, SOL_SOCKET, SO_ERROR) ?? 0;
    return errno === 0 ? undefined : getSystemErrorName(-errno);
  }

  close(fd: number): void {
    this.loop.unwatch(fd);
    this.calls.close(fd);
  }
}

/** Accepts TCP connections in the event loop of the engine thread (thread/loop.ts). */
import { formatAddress } from '../../../core/protocol/address.ts';
import type { Endpoint } from '../../contract.ts';
import { readSockaddr, SOCKADDR_MAX_BYTES } from '../sockaddr.ts';
import { AF_INET, EPOLLIN, SystemError } from '../syscalls.ts';
import { type RawIo, RawSocket } from './raw-socket.ts';

/** The maximum number of connections that the kernel queues for `accept`. */
export const BACKLOG = 1_024;
/** How many connections are accepted before other sockets are served. */
const ACCEPTS_MAX = 32;
/** How long accepting pauses after file descriptors or memory ran out. Connections wait in the backlog meanwhile. */
const EXHAUSTED_WAIT_MS = 50;

const EXHAUSTED: ReadonlySet<string> = new Set(['EMFILE', 'ENFILE', 'ENOBUFS', 'ENOMEM']);

interface AcceptEvents {
  /**
   * `destination` is the connection's original destination, before tproxy. The socket is paused, and nothing has been
   * read from it.
   */
  onStream(socket: RawSocket, source: Endpoint, destination: Endpoint): void;
  /** Called when nothing can be accepted for now, for example because no descriptor is left. It may be called often. */
  onFault(error: SystemError): void;
}

/** Takes ownership of the bound TCP socket `fd`, and listens on it until `close`. Throws a SystemError. */
export function acceptStreams(io: RawIo, fd: number, events: AcceptEvents): { close(): void } {
  const { calls, loop } = io;
  const readEndpoint = createEndpointReader();
  const name = Buffer.alloc(SOCKADDR_MAX_BYTES);
  let closed = false;
  const close = () => {
    if (closed) return;
    closed = true;
    io.close(fd);
  };
  const take = (accepted: number): void => {
    const source = readEndpoint(name);
    const destination = calls.getsockname(accepted, name) < 0 ? undefined : readEndpoint(name);
    if (source === undefined || destination === undefined) io.close(accepted);
    else events.onStream(new RawSocket(io, accepted, false), source, destination);
  };
  const ready = (): void => {
    for (let accepts = 0; accepts < ACCEPTS_MAX && !closed; accepts++) {
      const accepted = calls.accept(fd, name);
      if (accepted >= 0) {
        take(accepted);
        continue;
      }
      const code = io.failure();
      if (code === undefined) return;
      // Any other error concerns a single connection that closed before it was accepted.
      if (!EXHAUSTED.has(code)) continue;
      // File descriptors or memory have run out. The connection is still queued, so epoll would report the listener
      // again immediately. Stop watching it for a while, to avoid a busy loop.
      loop.change(fd, 0);
      loop.timers.set(EXHAUSTED_WAIT_MS, () => {
        if (!closed) loop.change(fd, EPOLLIN);
      });
      events.onFault(new SystemError('accept', code));
      return;
    }
  };
  try {
    if (calls.listen(fd, BACKLOG) < 0) throw new SystemError('listen', calls.errno());
    loop.watch(fd, EPOLLIN, { ready });
  } catch (error) {
    close();
    throw error;
  }
  return { close };
}

/** How many IPv4 addresses a listener caches as text. The cache is cleared when it is full. */
const TEXTS_MAX = 1_024;

/** Returns a function that parses sockaddrs. The same peers connect repeatedly, so IPv4 texts are cached. */
function createEndpointReader(): (name: Buffer) => Endpoint | undefined {
  const texts = new Map<number, string>();
  return (name) => {
    const isV4 = name.readUInt16LE(0) === AF_INET;
    const known = isV4 ? texts.get(name.readUInt32BE(4)) : undefined;
    if (known !== undefined) return { address: known, port: name.readUInt16BE(2) };
    const read = readSockaddr(name);
    if (read === undefined) return undefined;
    const address = formatAddress(read.address);
    if (isV4) {
      if (texts.size >= TEXTS_MAX) texts.clear();
      texts.set(name.readUInt32BE(4), address);
    }
    return { address, port: read.port };
  };
}

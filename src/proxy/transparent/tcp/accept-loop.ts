/** Accepts connections in the engine's loop. */
import { formatAddress } from '../../../core/protocol/address.ts';
import type { Endpoint } from '../../contract.ts';
import { readSockaddr, SOCKADDR_MAX_BYTES } from '../sockaddr.ts';
import { AF_INET, EPOLLIN, SystemError } from '../syscalls.ts';
import { type RawIo, RawSocket } from './raw-socket.ts';

/** Connections that the kernel keeps until they are accepted. */
export const BACKLOG = 1_024;
/** Connections accepted before other sockets are served. */
const ACCEPTS_MAX = 32;
/** How long nothing is accepted after descriptors or memory ran out, ms; connections wait in the backlog. */
const EXHAUSTED_WAIT_MS = 50;

const EXHAUSTED: ReadonlySet<string> = new Set(['EMFILE', 'ENFILE', 'ENOBUFS', 'ENOMEM']);

export interface AcceptEvents {
  /** `destination`: where the connection was dialled to before tproxy. The socket is paused, and nothing of it is read yet. */
  onStream(socket: RawSocket, source: Endpoint, destination: Endpoint): void;
  /** Nothing can be accepted for now, for example because no descriptor is left. May come often. */
  onFault(error: SystemError): void;
}

/** Listens on `fd`, a bound TCP socket that it owns from here on, until `close`. Throws a SystemError. */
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
      // Every other failure is of one connection, which ended before it was accepted.
      if (!EXHAUSTED.has(code)) continue;
      // The loop would report the listener again at once, so it is not watched for a while.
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

/** IPv4 addresses that a listener remembers as text; the cache is emptied when it is full. */
const TEXTS_MAX = 1_024;

/** Reads sockaddrs. Peers connect again and again, so the text of each IPv4 address is cached. */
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

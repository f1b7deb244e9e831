/** Dials peers and the app from the event loop of the engine thread (thread/loop.ts). */
import type { Endpoint } from '../../contract.ts';
import type { Resettable } from '../../tcp/socket.ts';
import { cachedSockaddr } from '../sockaddr.ts';
import type { PeerBinder } from '../sockets.ts';
import { type Family, IP_BIND_ADDRESS_NO_PORT, SOCK_STREAM, SOL_IP, type Syscalls, SystemError } from '../syscalls.ts';
import { type RawIo, RawSocket } from './raw-socket.ts';

/** Both methods return a socket that is still connecting, and that reports any failure as an error event. */
export interface Diallers<S extends Resettable> {
  /** `from` is the local address to use. If it is undefined, the kernel chooses one. */
  plain(to: Endpoint, from?: string): S;
  /**
   * Connects to the app from the address of `peer`. `busy` returns true for the source ports that the peer itself is
   * using, and the connection avoids those ports.
   */
  asPeer(peer: string, app: Endpoint, busy: (port: number) => boolean): S;
}

/** `calls` must open its sockets in the app's network namespace. */
export function rawDiallers(io: RawIo, calls: Syscalls, bindPeer: PeerBinder): Diallers<RawSocket> {
  /** `open` returns the socket to connect, or throws. */
  const dial = ({ address, port }: Endpoint, open: (family: Family) => number): RawSocket => {
    let fd = -1;
    try {
      fd = open(address.includes(':') ? 6 : 4);
      calls.handshakeWithData(fd);
      const code = calls.connect(fd, numeric(address, port, 'connect')) < 0 ? calls.errno() : undefined;
      if (code !== undefined && code !== 'EINPROGRESS') throw new SystemError('connect', code);
      return new RawSocket(io, fd, true);
    } catch (error) {
      if (fd >= 0) calls.close(fd);
      return new RawSocket(io, -1, true, error as Error);
    }
  };
  const openFrom = (family: Family, from: string | undefined): number => {
    const fd = calls.socket(family, SOCK_STREAM);
    if (from === undefined) return fd;
    try {
      // Let `connect` choose the source port, instead of `bind`. Only `connect` knows the destination, so it can use
      // the whole port range for each destination.
      calls.setInt(fd, SOL_IP, IP_BIND_ADDRESS_NO_PORT, 1);
      calls.bind(fd, numeric(from, 0, 'bind'));
      return fd;
    } catch (error) {
      calls.close(fd);
      throw error;
    }
  };
  return {
    plain: (to, from) => dial(to, (family) => openFrom(family, from)),
    asPeer: (peer, app, busy) => dial(app, () => bindPeer(peer, busy)),
  };
}

/** Returns the sockaddr, or throws the error that the system call `call` gives for an invalid address. */
function numeric(address: string, port: number, call: string): Uint8Array {
  const bytes = cachedSockaddr(address, port);
  if (bytes === undefined) throw new SystemError(call, 'EADDRNOTAVAIL');
  return bytes;
}

/**
 * Sockets that use non-local addresses (IP_TRANSPARENT, which needs CAP_NET_RAW). They either receive intercepted
 * traffic from tproxy, or dial the app from a peer's address.
 */
import { parseAddress } from '../../core/protocol/address.ts';
import { StartError } from '../contract.ts';
import { RECEIVE_BUFFER_BYTES } from '../listen/sockets.ts';
import { CAP_NET_RAW } from './kernel/host-checks.ts';
import { cachedSockaddr, sockaddr } from './sockaddr.ts';
import {
  type Family,
  IP_MTU,
  IP_RECVORIGDSTADDR,
  IP_TRANSPARENT,
  IPV6_MTU,
  IPV6_RECVORIGDSTADDR,
  IPV6_TRANSPARENT,
  IPV6_V6ONLY,
  markSocket,
  SO_RCVBUF,
  SO_REUSEADDR,
  SO_REUSEPORT,
  SOCK_DGRAM,
  SOCK_STREAM,
  SOL_IP,
  SOL_IPV6,
  SOL_SOCKET,
  type Syscalls,
  SystemError,
} from './syscalls.ts';

export const WILDCARD = { 4: '0.0.0.0', 6: '::' } as const;

const NET_RAW_MISSING =
  'CAP_NET_RAW is missing: set capabilities.add: ["NET_RAW"] on the container. This works only if the node binary in the image has that file capability. Alternatively, start with `setpriv --inh-caps +net_raw --ambient-caps +net_raw`';

/**
 * Makes CAP_NET_RAW effective in this thread, or throws a StartError. Each thread has its own capabilities. The Node.js
 * binary may have the file capability `cap_net_raw=p`, which a thread must raise itself. Unlike `cap_net_raw=ep`, that
 * setting lets the binary start even in a container that does not grant the capability.
 */
export function takeNetRaw(calls: Syscalls): void {
  if (!calls.raiseCapability(CAP_NET_RAW)) throw new StartError('no_net_raw', NET_RAW_MISSING);
}

/**
 * Opens a UDP socket on the proxy port that reports each datagram's original destination. Throws a StartError, for
 * example if another fence has the port.
 */
export function openPacketSocket(calls: Syscalls, family: Family, proxyPort: number): number {
  return open(calls, family, SOCK_DGRAM, proxyPort, (fd) => {
    calls.setInt(fd, SOL_SOCKET, SO_RCVBUF, RECEIVE_BUFFER_BYTES);
    if (family === 4) calls.setInt(fd, SOL_IP, IP_RECVORIGDSTADDR, 1);
    else calls.setInt(fd, SOL_IPV6, IPV6_RECVORIGDSTADDR, 1);
  });
}

/** Opens a TCP socket on the proxy port, bound but not yet listening. Throws a StartError. */
export function openStreamSocket(calls: Syscalls, family: Family, proxyPort: number): number {
  // SO_REUSEADDR lets a restarted fence bind while earlier connections are in TIME_WAIT. A second listener is still
  // refused.
  return open(calls, family, SOCK_STREAM, proxyPort, (fd) => calls.setInt(fd, SOL_SOCKET, SO_REUSEADDR, 1));
}

function open(calls: Syscalls, family: Family, type: number, port: number, prepare: (fd: number) => void): number {
  const protocol = type === SOCK_STREAM ? 'TCP' : 'UDP';
  let fd = -1;
  try {
    fd = calls.socket(family, type);
    setTransparent(calls, fd, family);
    if (family === 6) calls.setInt(fd, SOL_IPV6, IPV6_V6ONLY, 1);
    prepare(fd);
    if (calls.sharesPorts) calls.setInt(fd, SOL_SOCKET, SO_REUSEPORT, 1);
    calls.bind(fd, sockaddr(parseAddress(WILDCARD[family]) as Uint8Array, port));
    return fd;
  } catch (error) {
    if (fd >= 0) calls.close(fd);
    if (!(error instanceof SystemError)) throw error;
    if (error.code === 'EPERM') throw new StartError('no_net_raw', NET_RAW_MISSING, { cause: error });
    const where = `${protocol} port ${port} (IPv${family})`;
    if (error.code === 'EADDRINUSE') {
      const message = `${where} is in use: another fence or program is bound to the proxy port`;
      throw new StartError('port_in_use', message, { cause: error });
    }
    throw new StartError('socket_failed', `${where} could not be opened: ${error.message}`, { cause: error });
  }
}

/** Allows a socket to use non-local addresses. Throws a SystemError. */
export function setTransparent(calls: Syscalls, fd: number, family: Family): void {
  if (family === 4) calls.setInt(fd, SOL_IP, IP_TRANSPARENT, 1);
  else calls.setInt(fd, SOL_IPV6, IPV6_TRANSPARENT, 1);
}

/** Returns the route MTU of the connected UDP socket `fd`, or undefined if the kernel does not report it. */
export function routeMtu(calls: Syscalls, fd: number, family: Family): number | undefined {
  return family === 4 ? calls.getInt(fd, SOL_IP, IP_MTU) : calls.getInt(fd, SOL_IPV6, IPV6_MTU);
}

/**
 * The first source port for the connections that the fence opens to the app from a peer's address. Such a connection
 * has the same addresses and destination port as the peer's own connection, which the fence intercepted, so the source
 * ports must differ. The fence therefore uses ports above Linux's ephemeral range (32768–60999).
 */
export const PEER_PORT_FIRST = 61_000;
const PEER_PORT_COUNT = 65_536 - PEER_PORT_FIRST;
/** How many ports are tried before a dial fails. Other programs in the pod may have bound some of them. */
const PORT_TRIES_MAX = 16;

/**
 * Opens a TCP socket bound to the address of `peer`. It avoids the source ports that the peer itself is using, for
 * which `busy` returns true. The caller owns the socket. Throws a SystemError.
 */
export type PeerBinder = (peer: string, busy: (port: number) => boolean) => number;

export function createPeerBinder(calls: Syscalls): PeerBinder {
  let turn = Math.floor(Math.random() * PEER_PORT_COUNT);
  return (peer, busy) => {
    if (cachedSockaddr(peer, 0) === undefined) throw new SystemError('bind', 'EADDRNOTAVAIL');
    const family = peer.includes(':') ? 6 : 4;
    const fd = calls.socket(family, SOCK_STREAM);
    try {
      setTransparent(calls, fd, family);
      markSocket(calls, fd, calls.marks.asPeer);
      calls.setInt(fd, SOL_SOCKET, SO_REUSEADDR, 1);
      for (let tries = 1; ; tries++) {
        turn = (turn + 1) % PEER_PORT_COUNT;
        if (busy(PEER_PORT_FIRST + turn) && tries < PORT_TRIES_MAX) continue;
        try {
          calls.bind(fd, cachedSockaddr(peer, PEER_PORT_FIRST + turn) as Buffer);
          return fd;
        } catch (error) {
          if (tries >= PORT_TRIES_MAX) throw error;
        }
      }
    } catch (error) {
      calls.close(fd);
      throw error;
    }
  };
}

/**
 * The sockets that a fence binds in listen mode: TCP and UDP on one address and port. For a wildcard address there is
 * also one UDP socket per local address.
 */
import { createSocket, type Socket as UdpSocket } from 'node:dgram';
import { once } from 'node:events';
import { type AddressInfo, createServer, isIPv6, type Server } from 'node:net';
import { networkInterfaces } from 'node:os';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { isWildcard, numericLookup, socketAddressFor } from '../addresses.ts';
import { type Endpoint, StartError } from '../contract.ts';

/**
 * The receive buffer size to request. Linux silently caps it at net.core.rmem_max. Other systems refuse a size above
 * their limit (kern.ipc.maxsockbuf), so the request is halved until it succeeds or reaches the minimum.
 */
export const RECEIVE_BUFFER_BYTES = 8 * 1024 * 1024;
const RECEIVE_BUFFER_MIN_BYTES = 256 * 1024;

/** How many ports are tried if the configured port is 0. The one chosen for TCP may be taken on UDP. */
const PORT_TRIES_MAX = 16;

const WHY: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the port is in use by another process',
  EADDRNOTAVAIL: 'no interface on this machine has that address',
  EACCES: 'the process has no permission to bind that port (ports below 1024 need CAP_NET_BIND_SERVICE)',
  EPERM: 'the process has no permission to bind that port',
  EAFNOSUPPORT: 'this machine does not support that address family',
  EINVAL: 'the operating system rejected that address as invalid',
};

export interface BoundSockets {
  readonly tcp: Server;
  readonly udp: UdpSocket;
  /** The address, with the port that was actually bound. */
  readonly at: Endpoint;
}

/**
 * Binds TCP and UDP on `listen`. On failure it closes everything, and rejects with a StartError that includes the
 * address, port and protocol.
 */
export async function bindBoth(listen: Endpoint): Promise<BoundSockets> {
  for (let tries = 1; ; tries++) {
    const tcp = createServer({ allowHalfOpen: true, pauseOnConnect: true });
    try {
      tcp.listen({ host: listen.address, port: listen.port });
      await once(tcp, 'listening');
    } catch (cause) {
      throw startError('TCP', listen, cause);
    }
    const at = { address: listen.address, port: (tcp.address() as AddressInfo).port };
    try {
      return { tcp, at, udp: await bindUdp(at, { shared: isWildcard(at.address) }) };
    } catch (cause) {
      tcp.close();
      const isChosen = listen.port === 0 && codeOf(cause) === 'EADDRINUSE';
      if (!isChosen || tries === PORT_TRIES_MAX) throw cause;
    }
  }
}

/**
 * Binds UDP on `at`, or rejects with a StartError. `shared` allows the same port to be bound both on the wildcard and
 * on individual addresses.
 */
async function bindUdp(at: Endpoint, { shared }: { readonly shared: boolean }): Promise<UdpSocket> {
  const { address, port } = at;
  const type = isIPv6(address) ? 'udp6' : 'udp4';
  const udp = createSocket({ type, lookup: numericLookup, reuseAddr: shared });
  try {
    const listening = once(udp, 'listening');
    udp.bind({ address, port, exclusive: true });
    await listening;
    enlargeBuffer(udp);
    return udp;
  } catch (cause) {
    udp.close();
    throw startError('UDP', at, cause);
  }
}

/** Requests a large receive buffer. If even the minimum is refused, the socket keeps the system's default. */
function enlargeBuffer(udp: UdpSocket): void {
  for (let bytes = RECEIVE_BUFFER_BYTES; bytes >= RECEIVE_BUFFER_MIN_BYTES; bytes /= 2) {
    try {
      udp.setRecvBufferSize(bytes);
      return;
    } catch {
      // Too large for this system, so try half.
    }
  }
}

function codeOf(cause: unknown): string {
  return (cause as NodeJS.ErrnoException | undefined)?.code ?? 'unknown';
}

function startError(protocol: 'TCP' | 'UDP', at: Endpoint, cause: unknown): StartError {
  const code = codeOf(cause);
  const why = WHY[code] ?? `system error ${code}`;
  return new StartError(code, `cannot listen on ${formatEndpoint(at)} (${protocol}): ${why}`, { cause });
}

/**
 * The maximum number of local addresses that get their own socket. For any further local address, the kernel chooses
 * the source address of replies.
 */
const LOCAL_SOCKETS_MAX = 64;

/**
 * One UDP socket per local address, for a fence that listens on a wildcard address. A reply must come from the address
 * that the peer sent to. Otherwise the peer, and any firewall on the way, will not recognise the reply. Node.js does
 * not report a datagram's destination address. However, the kernel prefers a socket that is bound to that exact address
 * over the wildcard socket. So the receiving socket reveals the destination address.
 */
export class LocalSockets {
  readonly #at: Endpoint;
  readonly #onOpen: (socket: UdpSocket) => void;
  readonly #addresses = new Set<string>();
  readonly #sockets: UdpSocket[] = [];
  #stopped = false;

  /** `at` is the address and port of the wildcard socket, which stays open alongside these sockets. */
  constructor(at: Endpoint, onOpen: (socket: UdpSocket) => void) {
    this.#at = at;
    this.#onOpen = onOpen;
  }

  /** Opens a socket for each address that an interface has now. */
  async openAll(): Promise<void> {
    await Promise.all(interfaceAddresses().map((address) => this.open(address)));
  }

  /**
   * Opens a socket for `address`, unless one exists. Call this with the local address of each accepted TCP connection,
   * because `openAll` can miss that address. The address may be new, or may not be listed on any interface (such as
   * 127.0.0.2). If the socket cannot be opened, the wildcard socket keeps serving the address.
   */
  async open(address: string): Promise<void> {
    const local = socketAddressFor(address, this.#at.address);
    // Skip an address if its IP family differs from that of the wildcard socket. Also skip link-local addresses. An
    // interface has only one, so the kernel picks the right source for replies without a dedicated socket.
    if (isIPv6(local) !== isIPv6(this.#at.address) || local.startsWith('fe80:')) return;
    if (this.#addresses.has(local) || this.#addresses.size >= LOCAL_SOCKETS_MAX) return;
    this.#addresses.add(local);
    const at = { address: local, port: this.#at.port };
    const socket = await bindUdp(at, { shared: true }).catch(() => undefined);
    if (socket === undefined) this.#addresses.delete(local);
    else if (this.#stopped) socket.close();
    else {
      this.#sockets.push(socket);
      this.#onOpen(socket);
    }
  }

  stop(): void {
    this.#stopped = true;
    for (const socket of this.#sockets) socket.close();
  }
}

function interfaceAddresses(): string[] {
  try {
    return Object.values(networkInterfaces()).flatMap((list = []) => list.map(({ address }) => address));
  } catch {
    // Some sandboxes do not allow listing the interfaces.
    return [];
  }
}

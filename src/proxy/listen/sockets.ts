/**
 * The sockets that a fence in listen mode binds: TCP and UDP on one address and port, and on a wildcard a UDP socket
 * for each local address.
 */
import { createSocket, type Socket as UdpSocket } from 'node:dgram';
import { once } from 'node:events';
import { type AddressInfo, createServer, isIPv6, type Server } from 'node:net';
import { networkInterfaces } from 'node:os';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { isWildcard, numericLookup, socketAddressFor } from '../addresses.ts';
import { type Endpoint, StartError } from '../contract.ts';

/**
 * The receive buffer that is asked for. Linux gives as much of it as it allows (net.core.rmem_max). Other systems
 * refuse what is more than they allow (kern.ipc.maxsockbuf), and are asked for half as much, down to the minimum.
 */
export const RECEIVE_BUFFER_BYTES = 8 * 1024 * 1024;
const RECEIVE_BUFFER_MIN_BYTES = 256 * 1024;

/** How many ports are tried when port 0 is asked for: the one that the system chooses for TCP may be taken on UDP. */
const PORT_TRIES_MAX = 16;

const WHY: Readonly<Record<string, string>> = {
  EADDRINUSE: 'the port is in use by another process',
  EADDRNOTAVAIL: 'no interface of this machine has that address',
  EACCES: 'the process has no permission to bind that port (ports below 1024 need CAP_NET_BIND_SERVICE)',
  EPERM: 'the process has no permission to bind that port',
  EAFNOSUPPORT: 'this machine has no such address family',
  EINVAL: 'the system refuses that address as invalid',
};

export interface BoundSockets {
  readonly tcp: Server;
  readonly udp: UdpSocket;
  /** The address with the port that was really bound. */
  readonly at: Endpoint;
}

/**
 * Binds TCP and UDP on `listen`. Rejects with a StartError that names address, port and protocol; then nothing stays
 * open.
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
 * Binds UDP on `at`, or rejects with a StartError. With `shared`, sockets may have the same port on the wildcard and on
 * single addresses at once.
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

/** Asks for a large receive buffer. Where even the minimum is refused, the socket keeps the system's default. */
function enlargeBuffer(udp: UdpSocket): void {
  for (let bytes = RECEIVE_BUFFER_BYTES; bytes >= RECEIVE_BUFFER_MIN_BYTES; bytes /= 2) {
    try {
      udp.setRecvBufferSize(bytes);
      return;
    } catch {
      // Too much for this system: ask for half.
    }
  }
}

/** The errno of a failed call. */
function codeOf(cause: unknown): string {
  return (cause as NodeJS.ErrnoException | undefined)?.code ?? 'unknown';
}

function startError(protocol: 'TCP' | 'UDP', at: Endpoint, cause: unknown): StartError {
  const code = codeOf(cause);
  const why = WHY[code] ?? `the system says ${code}`;
  return new StartError(code, `cannot listen on ${formatEndpoint(at)} (${protocol}): ${why}`, { cause });
}

/**
 * With more local addresses than this, peers that send to the others are answered from the address that the kernel
 * chooses.
 */
const LOCAL_SOCKETS_MAX = 64;

/**
 * The UDP sockets of a fence on a wildcard, one for each local address. An answer must leave from the address that the
 * peer sent to, or the peer and the firewalls on the way do not recognise it, and node does not tell to which address a
 * datagram was sent. The kernel prefers the socket that is bound to that very address to the one on the wildcard.
 */
export class LocalSockets {
  readonly #at: Endpoint;
  readonly #onOpen: (socket: UdpSocket) => void;
  readonly #addresses = new Set<string>();
  readonly #sockets: UdpSocket[] = [];
  #stopped = false;

  /** `at`: the wildcard and port of the socket that stays open beside these. */
  constructor(at: Endpoint, onOpen: (socket: UdpSocket) => void) {
    this.#at = at;
    this.#onOpen = onOpen;
  }

  /** Opens a socket for each address that an interface has now. */
  async openAll(): Promise<void> {
    await Promise.all(interfaceAddresses().map((address) => this.open(address)));
  }

  /**
   * Opens a socket for `address`, unless there is one. To be called with the local address of connections too: it may
   * be new, or one that no interface lists, such as 127.0.0.2. Where it cannot be opened, the socket on the wildcard
   * goes on serving that address.
   */
  async open(address: string): Promise<void> {
    const local = socketAddressFor(address, this.#at.address);
    // An interface has one link-local address, so the kernel chooses the right one.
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
    // Some sandboxes do not allow it.
    return [];
  }
}

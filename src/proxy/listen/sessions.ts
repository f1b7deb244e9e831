/**
 * Forwards UDP to the app in listen mode. Each remote peer has a session, which is a dedicated socket that is connected
 * to the app. The socket on which a reply arrives tells the fence which peer the reply is for. When there are too many
 * sessions, the fence closes the least recently used one. Idle sessions expire.
 */
import { createSocket, type Socket } from 'node:dgram';
import { isIPv6 } from 'node:net';
import { endpointOf, numericLookup } from '../addresses.ts';
import { LinkedList, type Listed } from '../collections.ts';
import type { Endpoint, FenceContext, PathLimits } from '../contract.ts';
import { CachedPeer } from '../judge.ts';
import { BoundedSender, SentCounter } from './sender.ts';

/** How many datagrams a session queues if Node.js does not connect its socket immediately. */
const PENDING_PACKETS_MAX = 64;

interface SessionsOptions {
  readonly context: Pick<FenceContext, 'counters' | 'now' | 'onFault'>;
  readonly app: Endpoint;
  readonly limits: Pick<PathLimits, 'sessions' | 'sessionIdleMs'>;
  /** Called when the app replies on the session of `remote`. The callee may keep the buffer. */
  onAnswer(packet: Buffer, remote: Remote): void;
}

/**
 * The socket through which one remote peer's datagrams reach the app. The session is open as long as `remote.session`
 * refers to it.
 */
interface Session extends Listed<Session> {
  readonly remote: Remote;
  readonly socket: Socket;
  readonly out: BoundedSender;
  /** Datagrams that wait until the socket is connected; undefined once it is. */
  pending: Uint8Array[] | undefined;
  lastMs: number;
}

export class Sessions {
  readonly #options: SessionsOptions;
  readonly #sweeps: NodeJS.Timeout;
  readonly #sentCounter: SentCounter;
  readonly #ports: PortSearch;
  readonly #sessions = new LinkedList<Session>();
  #evictions = 0;

  constructor(options: SessionsOptions) {
    const { context, limits } = options;
    this.#options = options;
    this.#ports = new PortSearch(context);
    this.#sentCounter = new SentCounter(context.counters, 'inbound', context.now);
    this.#sweeps = setInterval(() => this.#sweep(), Math.max(10, Math.min(1_000, limits.sessionIdleMs / 2)));
  }

  /**
   * Sends a packet that arrived at `atMs` to the app, on the session of `remote`. Opens the session if necessary. Never
   * throws: failures are counted.
   */
  send(packet: Uint8Array, remote: Remote, nowMs: number, atMs = nowMs): void {
    this.#sentCounter.arrived(atMs);
    let { session } = remote;
    if (session === undefined) {
      if (!this.#ports.mayTry(nowMs)) return;
      while (this.#sessions.size >= this.#options.limits.sessions) this.#evict();
      session = this.#open(remote, nowMs);
      // If no file descriptor was free, the session has already failed and closed, and the datagram has been counted.
      if (remote.session !== session) return;
    } else this.#touch(session, nowMs);
    if (session.pending === undefined) session.out.send(packet);
    else if (session.pending.length < PENDING_PACKETS_MAX) session.pending.push(packet);
    else this.#options.context.counters.dropped('backlog_full');
  }

  count(): number {
    return this.#sessions.size;
  }

  evictions(): number {
    return this.#evictions;
  }

  /** Closes every session and returns how many there were. */
  stop(): number {
    clearInterval(this.#sweeps);
    const cut = this.#sessions.size;
    for (let next = this.#sessions.first; next !== undefined; next = this.#sessions.first) this.#close(next);
    return cut;
  }

  #open(remote: Remote, nowMs: number): Session {
    const { app, context, onAnswer } = this.#options;
    const { now, counters } = context;
    const socket = createSocket({ type: isIPv6(app.address) ? 'udp6' : 'udp4', lookup: numericLookup });
    const countFailure = (error: NodeJS.ErrnoException): void => {
      counters.dropped(error.code === 'ECONNREFUSED' ? 'app_unreachable' : 'send_failed');
    };
    const out = new BoundedSender(socket, { counters, sentCounter: this.#sentCounter, onFailure: countFailure });
    const links = { linked: false, before: undefined, after: undefined };
    const session: Session = { remote, socket, out, pending: [], lastMs: nowMs, ...links };
    /** The app's address in the kernel's format, for comparison with the source of a datagram. */
    let appAddress: { readonly address: string; readonly port: number } | undefined;
    socket.on('message', (packet, from) => {
      // Between bind and connect, any host could send to this socket, so check the source.
      if (from.port !== appAddress?.port || from.address !== appAddress.address) return;
      this.#touch(session, now());
      onAnswer(packet, remote);
    });
    const onConnect = (): void => {
      const waiting = session.pending;
      // The session has been closed, or this function has already run.
      if (waiting === undefined) return;
      appAddress = socket.remoteAddress();
      session.pending = undefined;
      for (const packet of waiting) out.send(packet);
    };
    socket.on('connect', onConnect);
    socket.on('error', (error: NodeJS.ErrnoException) => {
      countFailure(error);
      // If the socket could not be connected (no descriptor or no port), the queued datagrams are lost, and the next
      // datagram opens a new session.
      if (session.pending === undefined) return;
      this.#ports.failed(error.code, now());
      session.pending.shift();
      this.#close(session);
    });
    remote.session = session;
    this.#sessions.append(session);
    socket.connect(app.port, app.address);
    try {
      // With a numeric address Node.js has already connected the socket, although it emits 'connect' later.
      onConnect();
    } catch {
      // Not connected yet.
    }
    return session;
  }

  #touch(session: Session, nowMs: number): void {
    session.lastMs = nowMs;
    if (isOpen(session)) this.#sessions.moveToEnd(session);
  }

  #close(session: Session): void {
    if (isOpen(session)) {
      this.#sessions.remove(session);
      session.remote.session = undefined;
    }
    const lost = session.pending?.length ?? 0;
    if (lost > 0) this.#options.context.counters.dropped('send_failed', lost);
    session.pending = undefined;
    try {
      session.socket.close();
    } catch {
      // Closed already.
    }
  }

  #evict(): void {
    const oldest = this.#sessions.first;
    if (oldest === undefined) return;
    this.#evictions++;
    this.#close(oldest);
  }

  #sweep(): void {
    const { context, limits } = this.#options;
    const nowMs = context.now();
    for (;;) {
      const oldest = this.#sessions.first;
      if (oldest === undefined || nowMs - oldest.lastMs <= limits.sessionIdleMs) return;
      this.#close(oldest);
    }
  }
}

function isOpen(session: Session): boolean {
  return session.remote.session === session;
}

/** After the kernel fails to find a free port, the fence opens no new session for this long. */
export const SEARCH_PAUSE_MS = 100;

/** Errors of connect and bind when no port is left. */
const PORTLESS: ReadonlySet<string> = new Set(['EAGAIN', 'EADDRINUSE']);

/**
 * Backs off when ephemeral ports run out. Sessions share the ephemeral ports of the network namespace (28,232 by
 * default) with all other sockets. Once all ports are taken, the kernel spends milliseconds on each failed search for a
 * free one. Without a backoff, every datagram from a peer without a session would cause such a search. The searches
 * would delay all other peers' datagrams.
 */
class PortSearch {
  readonly #context: Pick<FenceContext, 'counters' | 'onFault'>;
  #untilMs = Number.NEGATIVE_INFINITY;

  constructor(context: Pick<FenceContext, 'counters' | 'onFault'>) {
    this.#context = context;
  }

  /** Whether a session may be opened now. If not, the packet that needs the session is counted as dropped. */
  mayTry(nowMs: number): boolean {
    if (nowMs >= this.#untilMs) return true;
    this.#context.counters.dropped('send_failed');
    return false;
  }

  /** Records that a session could not be opened because of `errno`. */
  failed(errno: string | undefined, nowMs: number): void {
    if (!PORTLESS.has(errno ?? '')) return;
    this.#untilMs = nowMs + SEARCH_PAUSE_MS;
    const what = 'no local port is free for UDP sessions to the app (net.ipv4.ip_local_port_range)';
    this.#context.onFault({ code: 'ports_exhausted', message: `${what}: packets from new peers are dropped` });
  }
}

/** The most cached peers without a session: rejected ones, and those that only an app in this process sends to. */
const IDLE_REMOTES_MAX = 1_024;

export class Remote {
  readonly peer: CachedPeer;
  /** The address in the format of Node.js sockets: with its zone, and with IPv4 mapped to IPv6 on an IPv6 socket. */
  readonly socketAddress: string;
  session: Session | undefined;
  /**
   * The socket that received this peer's most recent allowed packet. Replies to the peer must be sent from this socket.
   * Undefined until the fence has allowed a packet from the peer.
   */
  asked: BoundedSender | undefined;

  constructor(socketAddress: string, port: number) {
    const { address } = endpointOf(socketAddress, port);
    this.peer = new CachedPeer(address, port);
    this.socketAddress = socketAddress;
  }
}

export class Remotes {
  /** Keyed by address, then by port, so that a lookup does not have to build a key. */
  readonly #known = new Map<string, Map<number, Remote>>();
  #count = 0;
  /** When the cache holds this many peers, the peers without a session are evicted. */
  #sweepAt = IDLE_REMOTES_MAX;

  /** Returns the peer at an address and port. If the peer has no session, the next call may evict it from the cache. */
  of(socketAddress: string, port: number): Remote {
    let ports = this.#known.get(socketAddress);
    const known = ports?.get(port);
    if (known !== undefined) return known;
    if (this.#count >= this.#sweepAt) {
      this.#sweep();
      ports = this.#known.get(socketAddress);
    }
    const remote = new Remote(socketAddress, port);
    if (ports === undefined) this.#known.set(socketAddress, new Map([[port, remote]]));
    else ports.set(port, remote);
    this.#count++;
    return remote;
  }

  count(): number {
    return this.#count;
  }

  /** Evicts the peers without a session. The session limit already caps the number of peers that have one. */
  #sweep(): void {
    for (const [address, ports] of this.#known) {
      for (const [port, { session }] of ports) if (session === undefined && ports.delete(port)) this.#count--;
      if (ports.size === 0) this.#known.delete(address);
    }
    this.#sweepAt = this.#count + IDLE_REMOTES_MAX;
  }
}

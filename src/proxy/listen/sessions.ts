/**
 * UDP towards the app in listen mode. Each remote peer has a session, a socket of its own that is connected to the app, so that the fence
 * knows which peer the app answers. When there are too many sessions the least recently used one is closed; idle ones expire.
 */
import { createSocket, type Socket } from 'node:dgram';
import { isIPv6 } from 'node:net';
import { endpointOf, numericLookup } from '../addresses.ts';
import { LinkedList, type Listed } from '../collections.ts';
import type { Endpoint, FenceContext, PathLimits } from '../contract.ts';
import { CachedPeer } from '../judge.ts';
import { BoundedSender, SentCounter } from './sender.ts';

/** Datagrams of a session that wait for its socket, where node does not connect it at once. */
const PENDING_PACKETS_MAX = 64;

interface SessionsOptions {
  readonly context: Pick<FenceContext, 'counters' | 'now' | 'onFault'>;
  readonly app: Endpoint;
  readonly limits: Pick<PathLimits, 'sessions' | 'sessionIdleMs'>;
  /** The app answered on the session of `remote`. The receiver may keep the buffer. */
  onAnswer(packet: Buffer, remote: Remote): void;
}

/** A session is open while its remote refers to it. */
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
   * Sends a packet that arrived at `atMs` to the app, on the session of `remote`, and opens one if there is none. Never
   * throws: it counts failures.
   */
  send(packet: Uint8Array, remote: Remote, nowMs: number, atMs = nowMs): void {
    this.#sentCounter.arrived(atMs);
    let { session } = remote;
    if (session === undefined) {
      if (!this.#ports.mayTry(nowMs)) return;
      while (this.#sessions.size >= this.#options.limits.sessions) this.#evict();
      session = this.#open(remote, nowMs);
      // Without a free descriptor it has failed and closed already, and the datagram is counted.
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
    /** The app's address as the kernel writes it, to compare with the source of a datagram. */
    let appAddress: { readonly address: string; readonly port: number } | undefined;
    socket.on('message', (packet, from) => {
      // While the socket was bound and not yet connected, anybody could send to it.
      if (from.port !== appAddress?.port || from.address !== appAddress.address) return;
      this.#touch(session, now());
      onAnswer(packet, remote);
    });
    const onConnect = (): void => {
      const waiting = session.pending;
      // The session has closed meanwhile, or this was called before.
      if (waiting === undefined) return;
      appAddress = socket.remoteAddress();
      session.pending = undefined;
      for (const packet of waiting) out.send(packet);
    };
    socket.on('connect', onConnect);
    socket.on('error', (error: NodeJS.ErrnoException) => {
      countFailure(error);
      // The socket could not be connected (no descriptor, no port): what waited is lost, and the next datagram opens
      // another session.
      if (session.pending === undefined) return;
      this.#ports.failed(error.code, now());
      session.pending.shift();
      this.#close(session);
    });
    remote.session = session;
    this.#sessions.append(session);
    socket.connect(app.port, app.address);
    try {
      // With a numeric address node has connected the socket already, though it emits 'connect' later.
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

/** After the kernel found no free port, no session is opened for so long, in ms. */
export const SEARCH_PAUSE_MS = 100;

/** Errors of connect and bind when no port is left. */
const PORTLESS: ReadonlySet<string> = new Set(['EAGAIN', 'EADDRINUSE']);

/**
 * Whether to ask the kernel for another session's port. Sessions share the ports of a network namespace (28,232 by default) with every
 * other socket that chooses none. Once all are taken, the kernel searches for milliseconds in vain. It would do so for every datagram of a
 * peer without a session, and delay all other peers' datagrams.
 */
class PortSearch {
  readonly #context: Pick<FenceContext, 'counters' | 'onFault'>;
  #untilMs = Number.NEGATIVE_INFINITY;

  constructor(context: Pick<FenceContext, 'counters' | 'onFault'>) {
    this.#context = context;
  }

  /** False while a search would be in vain; the packet that needs the session is counted as dropped. */
  mayTry(nowMs: number): boolean {
    if (nowMs >= this.#untilMs) return true;
    this.#context.counters.dropped('send_failed');
    return false;
  }

  /** A session could not be opened, because of `errno`. */
  failed(errno: string | undefined, nowMs: number): void {
    if (!PORTLESS.has(errno ?? '')) return;
    this.#untilMs = nowMs + SEARCH_PAUSE_MS;
    const what = 'no port is left for sessions to the app (net.ipv4.ip_local_port_range)';
    this.#context.onFault({ code: 'ports_exhausted', message: `${what}: packets of further peers are dropped` });
  }
}

/** How many peers without a session are remembered. Their packets are rejected, or the app in this process only sends to them. */
const IDLE_REMOTES_MAX = 1_024;

/** What a fence knows of one remote peer from packet to packet. */
export class Remote {
  readonly peer: CachedPeer;
  /** The address in the form of node's sockets: with its zone, and IPv4 as IPv4-mapped IPv6 on an IPv6 socket. */
  readonly socketAddress: string;
  session: Session | undefined;
  /** Sends from the local address that this peer sent to last; undefined: it has sent nothing that passed. */
  asked: BoundedSender | undefined;

  constructor(socketAddress: string, port: number) {
    const { address } = endpointOf(socketAddress, port);
    this.peer = new CachedPeer(address, port);
    this.socketAddress = socketAddress;
  }
}

export class Remotes {
  /** By address, then by port, so that a look-up has to make no key. */
  readonly #known = new Map<string, Map<number, Remote>>();
  #count = 0;
  /** The count at which peers without a session are forgotten. */
  #sweepAt = IDLE_REMOTES_MAX;

  /** The peer at an address and port. Without a session it may be forgotten by the next call. */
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

  /** Forgets the peers without a session. Those with one are bounded by the limit of sessions. */
  #sweep(): void {
    for (const [address, ports] of this.#known) {
      for (const [port, { session }] of ports) if (session === undefined && ports.delete(port)) this.#count--;
      if (ports.size === 0) this.#known.delete(address);
    }
    this.#sweepAt = this.#count + IDLE_REMOTES_MAX;
  }
}

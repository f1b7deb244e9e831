/**
 * The data path for listen mode, on Node.js sockets. The fence binds the advertised address, and the app binds a
 * different address. The fence forwards peers' traffic to the app. This data path needs no capabilities, runs on any
 * platform, and filters only inbound gossip. An app in the same process, such as one of the demo's members, can also
 * send its outbound gossip through this data path.
 */
import type { Socket as UdpSocket } from 'node:dgram';
import { connect, isIPv6, type Server, type Socket } from 'node:net';
import type { Direction } from '../../core/policy/decide.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { UDP_PAYLOAD_MAX_BYTES } from '../../core/protocol/limits.ts';
import { endpointOf, isWildcard, socketAddressFor } from '../addresses.ts';
import { type AppHealth, createAppHealth, joinAppSeals } from '../app.ts';
import type { Cut, DataPath, Endpoint, FenceContext, ListenOptions, NotReady, OpenCounts } from '../contract.ts';
import { createListenGuard, type ListenGuard } from '../flood/listen-guard.ts';
import type { Keep } from '../judge.ts';
import { createPacketGate, type PacketGate, passedPacket } from '../packets.ts';
import { createNodeStreams } from '../tcp/node-sockets.ts';
import type { Streams } from '../tcp/streams.ts';
import { type AppWatch, UNREACHABLE, waitForAppToLeave, watchApp } from './app-watch.ts';
import { BoundedSender, SentCounter } from './sender.ts';
import { type Remote, Remotes, Sessions } from './sessions.ts';
import { type BoundSockets, bindBoth, LocalSockets } from './sockets.ts';

/**
 * The minimum interval between fault reports for the listening sockets. The limit is needed because every accept fails
 * when file descriptors run out.
 */
const FAULT_INTERVAL_MS = 1_000;

/** A packet that arrived at `atMs`. */
interface Arrived {
  readonly packet: Uint8Array;
  readonly direction: Direction;
  readonly remote: Remote;
  /** For an inbound packet, the socket that received it. Replies must be sent from the same socket. */
  readonly asked: BoundedSender | undefined;
  readonly atMs: number;
}

/** The data path of one fence in listen mode. Nothing is opened before `start`. */
export class ListenPath implements DataPath {
  readonly engine = 'portable';
  readonly #context: FenceContext;
  readonly #options: ListenOptions;
  readonly #gates: Readonly<Record<Direction, PacketGate>>;
  readonly #health: AppHealth;
  readonly #streams: Streams<Socket>;
  readonly #sentCounter: SentCounter;
  readonly #remotes = new Remotes();
  #bound: BoundSockets | undefined;
  #localSockets: LocalSockets | undefined;
  #toPeers: BoundedSender | undefined;
  #sessions: Sessions | undefined;
  #guard: ListenGuard | undefined;
  #appWatch: AppWatch | undefined;
  #stopped = false;
  #lastFaultMs = Number.NEGATIVE_INFINITY;
  /** The packet that is being evaluated. `#keep` reads it from here, which saves a closure for each packet. */
  #arrived: Arrived | undefined;
  readonly #keep: Keep = () => {
    const arrived = this.#arrived;
    // Copy the packet, because an app in this process may reuse its buffer.
    const kept = arrived === undefined ? undefined : { ...arrived, packet: Buffer.from(arrived.packet) };
    return () => {
      if (kept !== undefined) this.#pass(kept, this.#context.now());
    };
  };

  constructor(context: FenceContext, options: ListenOptions) {
    this.#context = context;
    this.#options = options;
    const guarded: FenceContext = {
      ...context,
      onRejection: (rejection) => {
        this.#guard?.rejected(rejection);
        context.onRejection(rejection);
      },
    };
    joinAppSeals(context, guarded);
    this.#gates = {
      inbound: createPacketGate(guarded, 'inbound', 'native'),
      outbound: createPacketGate(guarded, 'outbound', 'native'),
    };
    this.#health = createAppHealth(context);
    this.#streams = createNodeStreams(context, options.streams, this.#health);
    this.#sentCounter = new SentCounter(context.counters, 'outbound', () => context.now());
  }

  async start(): Promise<void> {
    const { app, listen, streams, flood } = this.#options;
    this.#guard = await createListenGuard(this.#context, flood);
    const bound = await bindBoth(listen);
    this.#bound = bound;
    this.#sessions = new Sessions({
      app,
      limits: streams.limits,
      context: this.#context,
      onAnswer: (packet, remote) => this.#forward(packet, 'outbound', remote),
    });
    this.#serveStreams(bound.tcp);
    this.#toPeers = this.#servePackets(bound.udp);
    this.#appWatch = watchApp(app, this.#health);
    if (!isWildcard(listen.address)) return;
    const localSockets = new LocalSockets(bound.at, (udp) => void this.#servePackets(udp));
    this.#localSockets = localSockets;
    bound.tcp.on('connection', ({ localAddress }) => {
      if (localAddress !== undefined) void localSockets.open(localAddress);
    });
    await localSockets.openAll();
  }

  /** Forwards the connections that `server` accepts to the app. */
  #serveStreams(server: Server): void {
    const { address: host, port } = this.#options.app;
    const dial = () => connect({ host, port, allowHalfOpen: true });
    server.on('connection', (socket) => {
      const { remoteAddress, remotePort } = socket;
      // A socket without an address is already closed.
      if (remoteAddress === undefined || remotePort === undefined || this.#stopped) socket.destroy();
      else this.#streams.accept(socket, { direction: 'inbound', peer: endpointOf(remoteAddress, remotePort), dial });
    });
    server.on('error', (error) => this.#reportFault('accept_failed', error));
  }

  /**
   * Forwards the packets that peers send to `udp`. Returns the sender for that socket, because a reply must come from
   * the address that the peer sent to.
   */
  #servePackets(udp: UdpSocket): BoundedSender {
    const { counters } = this.#context;
    const onFailure = ({ code }: NodeJS.ErrnoException) => {
      counters.dropped(UNREACHABLE.has(code ?? '') ? 'peer_unreachable' : 'send_failed');
    };
    const sender = new BoundedSender(udp, { counters, sentCounter: this.#sentCounter, onFailure });
    udp.on('message', (packet, { address, port }) => {
      this.#forward(packet, 'inbound', this.#remotes.of(address, port), sender);
    });
    udp.on('error', (error) => this.#reportFault('udp_failed', error));
    this.#guard?.watch(udp);
    return sender;
  }

  #reportFault(code: string, error: Error): void {
    const nowMs = this.#context.now();
    if (nowMs - this.#lastFaultMs < FAULT_INTERVAL_MS) return;
    this.#lastFaultMs = nowMs;
    this.#context.onFault({ code, message: `${formatEndpoint(this.listening())}: ${error.message}` });
  }

  /** Returns the address at which peers reach the fence. After `start` it has the port that was actually bound. */
  listening(): Endpoint {
    return this.#bound?.at ?? this.#options.listen;
  }

  /**
   * Evaluates a datagram from an app in this process as outbound, and sends it to the peer from the advertised address.
   * Never throws.
   */
  outboundPacket(packet: Uint8Array, to: Endpoint): void {
    const socketAddress = socketAddressFor(to.address, this.#options.listen.address);
    this.#forward(packet, 'outbound', this.#remotes.of(socketAddress, to.port));
  }

  /**
   * Evaluates a stream from an app in this process as outbound, and relays it to the peer from the advertised address.
   * `socket` is the fence's end of the app's connection, and must meet the requirements of Streams.accept.
   */
  outboundStream(socket: Socket, to: Endpoint): void {
    if (this.#stopped) {
      socket.destroy();
      return;
    }
    const { address } = this.#options.listen;
    const from = isWildcard(address) || isIPv6(address) !== isIPv6(to.address) ? {} : { localAddress: address };
    const dial = () => connect({ host: to.address, port: to.port, allowHalfOpen: true, ...from });
    this.#streams.accept(socket, { direction: 'outbound', peer: to, dial });
  }

  counts(): OpenCounts {
    const { inbound, outbound } = this.#streams.counts();
    return {
      sessions: this.#sessions?.count() ?? 0,
      sessionEvictions: this.#sessions?.evictions() ?? 0,
      streamsInbound: inbound,
      streamsOutbound: outbound,
      waitingFrames: this.#context.pendingFrames.waiting(),
    };
  }

  appUp(): boolean | undefined {
    return this.#health.up();
  }

  isPortClosed(): boolean {
    return this.#appWatch?.isRefused() ?? false;
  }

  async notReady(): Promise<NotReady> {
    const { listen, app } = this.#options;
    return {
      path: this.#bound === undefined ? [`the sockets on ${formatEndpoint(listen)} are not open`] : [],
      app: this.#health.up() === true ? [] : [`the app at ${formatEndpoint(app)} is not reachable`],
    };
  }

  floodGuard(): boolean | undefined {
    return this.#guard?.active();
  }

  /** Only the flood guard needs to be notified. All other code reads the current rules for every frame. */
  rulesChanged(): Promise<void> {
    this.#guard?.takeRules();
    return Promise.resolve();
  }

  answered(address?: string): void {
    this.#context.pendingFrames.answered(address);
  }

  /** Nothing needs to be notified, because keys and quarantine rules are read for every frame. */
  payloadRulesChanged(): void {}

  counterBuffers(): readonly ArrayBufferLike[] {
    return [];
  }

  async drain(graceMs: number): Promise<void> {
    await waitForAppToLeave(this.#options.app, graceMs, () => this.#stopped);
  }

  async stop(): Promise<Cut> {
    if (this.#stopped) return { streams: 0, sessions: 0 };
    this.#stopped = true;
    this.#appWatch?.stop();
    this.#guard?.stop();
    const bound = this.#bound;
    this.#bound = undefined;
    bound?.udp.close();
    this.#localSockets?.stop();
    // The server finishes closing only after all of its connections have closed, so reset them before waiting for it.
    const closed = new Promise<unknown>((resolve) => {
      if (bound === undefined) resolve(undefined);
      else bound.tcp.close(resolve);
    });
    const streams = this.#streams.stop();
    const sessions = this.#sessions?.stop() ?? 0;
    await closed;
    return { streams, sessions };
  }

  #forward(packet: Uint8Array, direction: Direction, remote: Remote, asked?: BoundedSender): void {
    const atMs = this.#context.now();
    this.#arrived = { packet, direction, remote, asked, atMs };
    this.#pass(this.#arrived, atMs, this.#keep);
  }

  #pass({ packet, direction, remote, asked, atMs }: Arrived, nowMs: number, keep?: Keep): void {
    const gate = this.#gates[direction];
    if (!gate.pass(packet, 0, packet.length, remote.peer, nowMs, keep)) return;
    // Remember the receiving socket only if the packet is allowed. Otherwise a spoofed datagram could change the source
    // address of replies to a member.
    if (asked !== undefined) remote.asked = asked;
    const out = passedPacket(gate);
    if (this.#bound === undefined || this.#stopped || out.length > UDP_PAYLOAD_MAX_BYTES) {
      this.#context.counters.dropped('send_failed');
      return;
    }
    if (direction === 'inbound') this.#sessions?.send(out, remote, nowMs, atMs);
    else {
      this.#sentCounter.arrived(atMs);
      (remote.asked ?? this.#toPeers)?.sendTo(out, remote.peer.port, remote.socketAddress);
    }
  }
}

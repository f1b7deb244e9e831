/** Handles the connections that the kernel rules redirect to the proxy port. */
import { networkInterfaces } from 'node:os';
import { createLocalAddresses, type LocalAddresses } from '../../addresses.ts';
import { createAppHealth } from '../../app.ts';
import { createTokenBucket } from '../../collections.ts';
import type { Endpoint, FenceContext, StreamSettings, TcpSource } from '../../contract.ts';
import { refuseUnread } from '../../judge.ts';
import type { Resettable } from '../../tcp/socket.ts';
import { createStreams, type Streams } from '../../tcp/streams.ts';
import { createPeerBinder, openStreamSocket, PEER_PORT_FIRST } from '../sockets.ts';
import { STATUS } from '../thread/messages.ts';
import type { WorkerFence } from '../thread/worker-fence.ts';
import { acceptStreams } from './accept-loop.ts';
import { type Diallers, rawDiallers } from './dial.ts';

/** The rate limit on reports of failed accepts. */
const FAULT_BURST = 1;
const FAULTS_PER_SECOND = 1;

export type OpenStreams = Pick<Streams, 'counts' | 'stop'>;

/** Wraps `streams` so that `stop` also closes `listeners`. */
export function withListeners(streams: OpenStreams, listeners: readonly { close(): unknown }[]): OpenStreams {
  return {
    counts: streams.counts,
    stop() {
      for (const listener of listeners) listener.close();
      return streams.stop();
    },
  };
}

/** Serves connections in the engine thread. On failure, closes all and throws a StartError or a SystemError. */
export function openRawStreams({ thread, start, context, status }: WorkerFence, settings: StreamSettings): OpenStreams {
  const { io, calls, loop } = thread;
  const health = createAppHealth(context, status.flag(STATUS.appUp));
  const streams = createStreams(context, settings, health, loop.timers, calls.md5);
  const diallers = rawDiallers(io, calls, createPeerBinder(calls));
  const local = createLocalAddresses(context.now, () => calls.inside(networkInterfaces));
  const onStream = createConnectionHandler(context, { ...start, local, diallers, streams });
  const listeners: { close(): void }[] = [];
  const open = withListeners(streams, listeners);
  try {
    for (const family of start.families) {
      const fd = openStreamSocket(calls, family, start.proxyPort);
      // In gossip the client always sends first, so have the kernel delay `accept` until its first bytes arrive.
      calls.handshakeWithData(fd);
      const faults = createTokenBucket(FAULT_BURST, FAULTS_PER_SECOND);
      const onFault = ({ message }: Error) => {
        if (!faults.take(context.now())) return;
        context.onFault({ code: 'accept_failed', message: `a socket of the fence failed: ${message}` });
      };
      listeners.push(acceptStreams(io, fd, { onStream, onFault }));
    }
  } catch (error) {
    open.stop();
    throw error;
  }
  return open;
}

/** Handles an accepted connection. `destination` is its original destination, before tproxy. */
export type ConnectionHandler<S extends Resettable> = (socket: S, source: Endpoint, destination: Endpoint) => void;

/**
 * Returns a handler that determines each connection's direction, and passes the connection to `streams` with a function
 * that dials its other side.
 */
export function createConnectionHandler<S extends Resettable>(
  context: FenceContext,
  options: {
    readonly proxyPort: number;
    readonly tcpSource: TcpSource;
    readonly local: LocalAddresses;
    readonly diallers: Diallers<S>;
    readonly streams: Streams<S>;
  },
): ConnectionHandler<S> {
  const { proxyPort, tcpSource, local, diallers, streams } = options;
  /**
   * The number of open streams from each peer endpoint, keyed by `address port`. The fence dials the app from the
   * peer's address, so it must avoid the source ports that the peer is using. It is a count because the peer may reuse
   * a port before the app's side of the previous stream has closed.
   */
  const portsInUse = new Map<string, number>();
  /** Marks a port as in use, and returns a function that releases it. */
  const notePort = (key: string): (() => void) => {
    portsInUse.set(key, (portsInUse.get(key) ?? 0) + 1);
    return () => {
      const left = (portsInUse.get(key) ?? 1) - 1;
      if (left > 0) portsInUse.set(key, left);
      else portsInUse.delete(key);
    };
  };
  const dialApp = (peer: Endpoint, app: Endpoint): S => {
    // If the app has dialled itself, there is no peer address to preserve.
    if (tcpSource === 'pod' || local.has(peer.address)) return diallers.plain(app);
    return diallers.asPeer(
      peer.address,
      app,
      (port) => portsInUse.size > 0 && portsInUse.has(`${peer.address} ${port}`),
    );
  };
  return (socket, source, destination) => {
    if (destination.port === proxyPort) {
      const frame = { direction: 'inbound', transport: 'unknown', kind: 'stream', labelState: 'opaque' } as const;
      refuseUnread(context, { ...frame, peer: source, bytes: 0 }, 'not_intercepted');
      socket.resetAndDestroy();
      return;
    }
    if (local.inbound(source.address, destination.address)) {
      const onClosed = source.port < PEER_PORT_FIRST ? undefined : notePort(`${source.address} ${source.port}`);
      const dial = () => dialApp(source, destination);
      streams.accept(socket, { direction: 'inbound', peer: source, dial, onClosed });
      return;
    }
    const family = destination.address.includes(':') ? 'IPv6' : 'IPv4';
    // Peers know the app by the address that it dialled from. If there are several local addresses, the kernel might
    // choose another one for the fence's connection, so specify the app's address.
    const from = local.several(family) ? source.address : undefined;
    const dial = (to: Endpoint = destination) => diallers.plain(to, from);
    streams.accept(socket, { direction: 'outbound', peer: destination, from: source.address, dial });
  };
}

/**
 * Manages the open TCP connections of a fence on every data path: limits them, counts them, and passes each to the
 * object that handles it.
 */
import type { LimitedReason } from '../../core/policy/reason.ts';
import { encodeLabelHeader } from '../../core/protocol/label.ts';
import { type AppHealth, createAppHealth } from '../app.ts';
import type { AcceptedStream, FenceContext, PathLimits, StreamSettings } from '../contract.ts';
import { refuseUnreadStream } from '../judge.ts';
import { NODE_TIMERS, type Timers } from '../timers.ts';
import { AnnouncedBudget, HoldBudget, type StreamBudgets } from './budget.ts';
import { Exchange } from './exchange.ts';
import type { ExchangeParts } from './exchange-parts.ts';
import { type Md5, nodeMd5 } from './packet-scan.ts';
import { INSPECTED_PACKET_MAX_BYTES } from './payload.ts';
import { createPeerCache } from './peer-cache.ts';
import { type SlotProgress, Slots } from './slots.ts';
import { type Resettable, reset, type StreamSocket } from './socket.ts';

/** An object that handles one connection for its whole life. */
export interface Connection {
  /** Starts reading. `onDone` is called once, when all of the connection's sockets have closed. */
  start(onDone: () => void): void;
  progress(): SlotProgress;
  /**
   * Immediately resets the connections to both the app and the peer. When the caller evicts a connection, it passes the
   * limit that was reached as `reason`. The eviction is then counted and reported.
   */
  cut(reason?: LimitedReason): void;
}

export interface Streams<S extends Resettable = StreamSocket> {
  /**
   * Takes ownership of a connection from which nothing has been read yet. A Node.js socket must come from a server with
   * `allowHalfOpen: true` and `pauseOnConnect: true`. Otherwise half-closes are lost, and the first bytes may be lost.
   */
  accept(socket: S, stream: AcceptedStream<S>): void;
  /** Open streams, including those that are being rejected. */
  counts(): { readonly inbound: number; readonly outbound: number };
  /** Whether the app was reachable when it was last dialled. Undefined before the first dial. */
  appUp(): boolean | undefined;
  /** Resets every open stream and returns how many there were. */
  stop(): number;
}

/**
 * The limit on the total size of the dskit packets that are buffered only for inspection. A packet that does not fit is
 * not inspected.
 */
const WATCHED_PACKETS_BYTES = 16 * 1024 * 1024;

/**
 * Creates the manager of one fence's TCP connections. It handles only plain connections: for TLS and Alertmanager, use
 * createNodeStreams. `health` is shared with all other code that dials the app.
 */
export function createStreams(
  context: FenceContext,
  settings: StreamSettings,
  health: AppHealth = createAppHealth(context),
  timers: Timers = NODE_TIMERS,
  md5: Md5 = nodeMd5,
): Streams {
  return createStreamsOf(
    { context, settings, health, timers, md5 },
    (parts, socket, stream) => new Exchange(parts, socket, stream),
  );
}

/** Like `createStreams`, for any kind of socket. */
export function createStreamsOf<S extends Resettable>(
  common: Omit<ExchangeParts, 'labelHeader' | 'budgets' | 'peers'>,
  createConnection: (parts: ExchangeParts, socket: S, stream: AcceptedStream<S>) => Connection,
): Streams<S> {
  const { context, settings, health } = common;
  const labelHeader = encodeLabelHeader(context.label);
  const partsOf = () => ({ ...common, labelHeader, peers: createPeerCache(), budgets: createBudgets(settings.limits) });
  const parts = { inbound: partsOf(), outbound: partsOf() };
  // Unknown peers can keep inbound connections open. Each direction has its own limits, so that those connections
  // cannot prevent the app from dialling its peers.
  const open = { inbound: new Slots<Connection>(), outbound: new Slots<Connection>() };

  /**
   * If a connection limit is reached, evicts a connection of lower priority. If no connection can be evicted, returns
   * which limit was reached.
   */
  const makeRoom = ({ direction, peer: { address } }: AcceptedStream<S>, view: number): LimitedReason | undefined => {
    const slots = open[direction];
    const isPeerFull = slots.heldBy(address) >= settings.limits.streamsPerPeer;
    if (!isPeerFull && slots.size < settings.limits.streams) return undefined;
    const reason = isPeerFull ? 'peer_streams_limit' : 'streams_limit';
    // All outbound connections are the app's own, so none is evicted.
    if (direction === 'outbound') return reason;
    const slot = isPeerFull ? slots.idleOf(address) : slots.yieldingTo(address, view);
    if (slot === undefined) return reason;
    slots.free(slot);
    slot.connection.cut(reason);
    return undefined;
  };

  return {
    accept(socket, stream) {
      const { direction, peer } = stream;
      if (socket.destroyed) {
        stream.onClosed?.();
        return;
      }
      const view = direction === 'inbound' ? parts.inbound.peers(peer.address, 0).view(context, context.now()) : 0;
      const limit = makeRoom(stream, view);
      if (limit !== undefined) {
        refuseUnreadStream(context, stream, limit);
        reset(socket);
        stream.onClosed?.();
        return;
      }
      const connection = createConnection(parts[direction], socket, stream);
      const slot = open[direction].take(connection, peer.address, view);
      connection.start(() => {
        open[direction].free(slot);
        stream.onClosed?.();
      });
    },
    counts: () => ({ inbound: open.inbound.size, outbound: open.outbound.size }),
    appUp: () => health.up(),
    stop() {
      const all = [...open.inbound.connections(), ...open.outbound.connections()];
      for (const connection of all) connection.cut();
      return all.length;
    },
  };
}

function createBudgets({ holdBytes, holdBytesTotal, announcedBytes }: PathLimits): StreamBudgets {
  const watched = () => new HoldBudget(WATCHED_PACKETS_BYTES, INSPECTED_PACKET_MAX_BYTES);
  return {
    held: new HoldBudget(holdBytesTotal, holdBytes),
    announced: new AnnouncedBudget(announcedBytes),
    watched: watched(),
    watchedRejected: watched(),
  };
}

/** The open TCP connections of a fence, the same for every data path: bounds them, counts them, and hands each to the object that carries it. */
import type { LimitedReason } from '../../core/policy/reason.ts';
import { encodeLabelHeader } from '../../core/protocol/label.ts';
import { type AppHealth, createAppHealth } from '../app.ts';
import type { AcceptedStream, FenceContext, PathLimits, StreamSettings } from '../contract.ts';
import { refuseUnreadStream } from '../judge.ts';
import { NODE_TIMERS, type Timers } from '../timers.ts';
import { AnnouncedBudget, HoldBudget, type StreamBudgets } from './budget.ts';
import { Exchange } from './exchange.ts';
import type { ExchangeParts } from './exchange-parts.ts';
import { INSPECTED_PACKET_MAX_BYTES } from './payload.ts';
import { createPeerCache } from './peer-cache.ts';
import { type Md5, nodeMd5 } from './scan.ts';
import { type Progress, Slots } from './slots.ts';
import { type Resettable, reset, type StreamSocket } from './socket.ts';

/** Something that owns a connection from its first byte to its last. */
export interface Connection {
  /** Starts reading; `onDone` is called once, when every socket of it has closed. */
  start(onDone: () => void): void;
  progress(): Progress;
  /** Resets both sides now. `reason`: the limit for which it is closed to make room for another; that is counted and reported. */
  cut(reason?: LimitedReason): void;
}

export interface Streams<S extends Resettable = StreamSocket> {
  /**
   * Takes over a connection from which nothing was read yet. A Node.js socket must come from a server with `allowHalfOpen: true`, or
   * half-closes are lost, and with `pauseOnConnect: true`, or the first bytes may be.
   */
  accept(socket: S, stream: AcceptedStream<S>): void;
  /** Open streams, including those that are being rejected. */
  counts(): { readonly inbound: number; readonly outbound: number };
  /** Whether the app was reachable when it was last dialled; undefined before the first time. */
  appUp(): boolean | undefined;
  /** Resets every open stream and returns how many there were. */
  stop(): number;
}

/** Bytes of dskit packets that are collected at once only to inspect them. A packet that finds no room is not inspected. */
const WATCHED_PACKETS_BYTES = 16 * 1024 * 1024;

/**
 * Makes the streams of one fence, for plain connections: createNodeStreams also terminates TLS and splits Alertmanager's connections.
 * `health` is shared with everything else that dials the app.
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

/** The same for any kind of connection; `createConnection` makes the object that owns one. */
export function createStreamsOf<S extends Resettable>(
  common: Omit<ExchangeParts, 'labelHeader' | 'budgets' | 'peers'>,
  createConnection: (parts: ExchangeParts, socket: S, stream: AcceptedStream<S>) => Connection,
): Streams<S> {
  const { context, settings, health } = common;
  const labelHeader = encodeLabelHeader(context.label);
  const partsOf = () => ({ ...common, labelHeader, peers: createPeerCache(), budgets: createBudgets(settings.limits) });
  const parts = { inbound: partsOf(), outbound: partsOf() };
  // Each direction has its own bounds: unknown peers that hold connections open must not keep the app from dialling its peers.
  const open = { inbound: new Slots<Connection>(), outbound: new Slots<Connection>() };

  /** If a limit is reached, closes a connection of lower priority. Returns the limit if there is no such connection. */
  const makeRoom = ({ direction, peer: { address } }: AcceptedStream<S>, view: number): LimitedReason | undefined => {
    const slots = open[direction];
    const isPeerFull = slots.heldBy(address) >= settings.limits.streamsPerPeer;
    if (!isPeerFull && slots.size < settings.limits.streams) return undefined;
    const reason = isPeerFull ? 'peer_streams_limit' : 'streams_limit';
    // All outbound connections are the app's own.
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

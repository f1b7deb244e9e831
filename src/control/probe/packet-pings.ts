/** Sends a fence's UDP pings, and reads whatever the pinged members send back. */

import type { Socket as DatagramSocket, RemoteInfo } from 'node:dgram';
import { isIPv6 } from 'node:net';
import type { Clock } from '../../base/process/clock.ts';
import { endpointKey } from '../../core/gossip/gossip.ts';
import { endpointOf } from '../../proxy/addresses.ts';
import type { Network } from '../../proxy/network.ts';
import { PRESENCE_WAIT_MS } from '../../proxy/pending-frames.ts';
import { responseTimeout, resultOfError, SILENT, UNABLE } from './ping-results.ts';
import type { PingResult, ProbeTarget } from './prober.ts';

export const PACKET_WAIT_MS = 1_000;

/**
 * After a ping, datagrams from the member are read for at least this long. Piggybacked broadcasts may arrive long after
 * the ping has ended: the member may be stalled, and its fence may send the ack first and hold the broadcasts back for
 * a presence check.
 */
export const LISTEN_MS = 3 * PRESENCE_WAIT_MS;

/** The maximum number of datagrams that are read from the target per ping. Gossip may arrive before the response. */
const READ_MAX = 8;

interface PacketResponse {
  readonly result: PingResult;
  readonly hasBroadcasts: boolean;
}

/** Returns undefined unless the datagram is a readable response to the ping. */
type ReadResponse = (datagram: Uint8Array) => PacketResponse | undefined;

interface PacketPingsOptions {
  readonly clock: Clock;
  readonly network: Network;
  /** The address to bind to, used only for peers in the same address family. If undefined, the system chooses. */
  readonly localAddress: string | undefined;
  /** Receives each datagram from a pinged member, unless it is known to carry no broadcasts. */
  onBroadcasts(member: ProbeTarget, datagram: Uint8Array): void;
}

interface PendingPing {
  readonly read: ReadResponse;
  settle(result: PingResult): void;
}

interface PingedMember {
  readonly target: ProbeTarget;
  readonly pingedMs: number;
  readonly pending: Set<PendingPing>;
  readsLeft: number;
}

interface PingSocket {
  readonly socket: DatagramSocket;
  /** Keyed by `endpointKey`, and ordered by the time of the last ping. */
  readonly members: Map<string, PingedMember>;
}

/**
 * A socket is opened by the first ping that needs it, and stays open until it fails or the fence stops. That also keeps
 * the source port stable, which matters because the pinged member's fence stores one peer record and two UDP flows for
 * every source port that it sees.
 */
export class PacketPings {
  readonly #options: PacketPingsOptions;
  readonly #sockets = new Map<string, PingSocket>();
  #isStopped = false;

  constructor(options: PacketPingsOptions) {
    this.#options = options;
  }

  /** Sends `datagram` to `target`. Resolves within a few times PACKET_WAIT_MS, and never rejects. */
  ping(target: ProbeTarget, datagram: Uint8Array, read: ReadResponse): Promise<PingResult> {
    const open = this.#socketFor(target);
    if (open === undefined) return Promise.resolve(UNABLE);
    const { pending } = this.#listenTo(target, open);
    const { promise, resolve } = Promise.withResolvers<PingResult>();
    const settle = (result: PingResult): void => {
      cancel();
      pending.delete(ping);
      resolve(result);
    };
    const ping = { read, settle };
    const cancel = responseTimeout(this.#options.clock, PACKET_WAIT_MS, (wasResponsive) =>
      settle(wasResponsive ? SILENT : UNABLE),
    );
    pending.add(ping);
    try {
      open.socket.send(datagram, target.port, target.address, (error) => {
        if (error !== null) settle(resultOfError(error));
      });
    } catch {
      // The socket has failed since it was opened.
      settle(UNABLE);
    }
    return promise;
  }

  stop(): void {
    this.#isStopped = true;
    for (const key of this.#sockets.keys()) this.#close(key);
  }

  /** Returns undefined if the socket cannot be bound. Some failures are reported only later, as 'error' events. */
  #socketFor({ name, address }: ProbeTarget): PingSocket | undefined {
    const { network, localAddress } = this.#options;
    const family = isIPv6(address) ? 6 : 4;
    // A foreign member may respond to a ping without a name. Such pings have their own socket, so that a late response
    // cannot be attributed to a named member at the same address.
    const key = `${family} ${name === undefined ? 'unnamed' : 'named'}`;
    if (this.#isStopped || this.#sockets.has(key)) return this.#sockets.get(key);
    const isSameFamily = localAddress !== undefined && isIPv6(localAddress) === (family === 6);
    let socket: DatagramSocket;
    try {
      socket = network.datagrams(family, isSameFamily ? localAddress : undefined);
    } catch {
      return undefined;
    }
    const open: PingSocket = { socket, members: new Map() };
    this.#sockets.set(key, open);
    socket.on('message', (datagram: Uint8Array, from: RemoteInfo) => {
      // memberlist responds from its gossip port, which is the port that the ping was sent to.
      const { address, port } = endpointOf(from.address, from.port);
      const member = open.members.get(endpointKey(address, port));
      if (member !== undefined) this.#receive(member, datagram);
    });
    socket.on('error', () => {
      if (this.#sockets.get(key) === open) this.#close(key);
    });
    return open;
  }

  /** Starts or extends the time for which `target`'s datagrams are read, and forgets the members whose time is over. */
  #listenTo(target: ProbeTarget, { members }: PingSocket): PingedMember {
    const nowMs = this.#options.clock.now();
    for (const [key, { pingedMs, pending }] of members) {
      if (nowMs - pingedMs <= LISTEN_MS || pending.size > 0) break;
      members.delete(key);
    }
    const key = endpointKey(target.address, target.port);
    const member = { target, pingedMs: nowMs, pending: members.get(key)?.pending ?? new Set(), readsLeft: READ_MAX };
    members.delete(key);
    members.set(key, member);
    return member;
  }

  #receive(member: PingedMember, datagram: Uint8Array): void {
    if (member.readsLeft-- <= 0) return;
    let response: PacketResponse | undefined;
    for (const { read, settle } of member.pending) {
      response = read(datagram);
      if (response === undefined) continue;
      settle(response.result);
      break;
    }
    // The app may be able to read a datagram that the fence cannot, such as one with a new key.
    if (response?.hasBroadcasts !== false) this.#options.onBroadcasts(member.target, datagram);
  }

  #close(key: string): void {
    const { socket, members } = this.#sockets.get(key) as PingSocket;
    this.#sockets.delete(key);
    for (const { pending } of members.values()) for (const { settle } of pending) settle(UNABLE);
    socket.close();
  }
}

/**
 * Finds the port on which an app really gossips, if nothing listens on the port that its pod declares. Loki's and
 * Tempo's charts, for example, keep `containerPort: 7946` when `bind_port` changes. The gateway only reports that port,
 * because the evidence is not proof, and a fence on another protocol's port would break the app. No I/O.
 *
 * A single replica makes no connections, so only a flag such as `-memberlist.bind-port` reveals its port.
 */

import type { MovedPort } from '../../../control/telemetry/gateway-state.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { Membership } from '../members/membership.ts';

/** The sockets of a pod, except its fences' and those on loopback. */
export interface PodSockets {
  readonly tcpListeners: readonly number[];
  readonly udpPorts: readonly number[];
  /** The connections that the pod has closed within the last minute (TIME_WAIT). `id` is unique to each. */
  readonly closed: readonly { readonly id: string; readonly remotePort: number }[];
}

/** Reads the sockets in the network namespace at the path `file`. Undefined if that is not possible. */
export type SocketReader = (file: string) => PodSockets | undefined;

/** The interval between readings. dskit probes a member every 5 s, so each interval contains new connections. */
export const READ_INTERVAL_MS = 10_000;

/** gRPC also connects to peers on the port that it listens on, but it closes connections only now and then. */
const BUSY_INTERVALS_MIN = 2;

/** Evaluates successive readings of one pod's sockets. */
export class GossipPortSearch {
  #undeclared: readonly number[] = [];
  #found: number | undefined;
  /** The IDs of the closed connections in the previous reading. */
  #closed: ReadonlySet<string> | undefined;
  /** For each port, the number of consecutive intervals in which the pod has closed connections to that port. */
  #busyIntervals: ReadonlyMap<number, number> = new Map();

  /** The port that carries gossip. It stays set while the app restarts, so that the finding does not flap. */
  found(): number | undefined {
    return this.#found;
  }

  /** The TCP ports on which the pod listens without declaring them. A lone dskit member shows no other sign. */
  undeclared(): readonly number[] {
    return this.#undeclared;
  }

  /** `rings` are all of the pod's rings. */
  record(pod: Pod, rings: readonly Pick<Membership, 'port'>[], sockets: PodSockets): void {
    const declared = pod.containers.flatMap(({ ports }) => ports);
    const known = new Set([...declared, ...rings].map(({ port }) => port).concat(pod.httpPorts ?? []));
    this.#undeclared = [...new Set(sockets.tcpListeners)].filter((port) => !known.has(port)).sort((a, b) => a - b);
    this.#countIntervals(sockets.closed);
    // memberlist's own transport listens on the same port for TCP and UDP. dskit's transport has only TCP, and opens a
    // connection for every packet, to the port on which its peers listen too.
    const looksLikeGossip = (port: number): boolean =>
      sockets.udpPorts.includes(port) || (this.#busyIntervals.get(port) ?? 0) >= BUSY_INTERVALS_MIN;
    const configured = sockets.tcpListeners.find((port) => port === portInArguments(pod, rings));
    this.#found ??= configured ?? this.#undeclared.find(looksLikeGossip);
  }

  #countIntervals(closed: PodSockets['closed']): void {
    const before = this.#closed;
    const relevant = closed.filter(({ remotePort }) => this.#undeclared.includes(remotePort));
    const recent = before === undefined ? [] : relevant.filter(({ id }) => !before.has(id));
    this.#busyIntervals = new Map(
      recent.map(({ remotePort }) => [remotePort, (this.#busyIntervals.get(remotePort) ?? 0) + 1]),
    );
    this.#closed = new Set(relevant.map(({ id }) => id));
  }
}

/** Returns the gossip port from the pod's command line, unless one of its rings already has that port. */
export function portInArguments({ bindPort }: Pod, rings: readonly Pick<Membership, 'port'>[]): number | undefined {
  return rings.some(({ port }) => port === bindPort) ? undefined : bindPort;
}

/** Describes that the ring on the port `expected` really gossips on `actual`. `rings` are all of the pod's rings. */
export function movedPortOf(
  expected: number,
  actual: number,
  rings: readonly Pick<Membership, 'port' | 'isExtra'>[],
): MovedPort {
  const ports = rings.filter(({ isExtra }) => !isExtra).map(({ port }) => (port === expected ? actual : port));
  return { expected, actual, annotation: ports.join() };
}

/**
 * Limits the connections that clients keep open to a server. A full server closes an old connection instead of refusing
 * a new one, so that idle and slow clients cannot lock others out.
 */
import type { Server, Socket } from 'node:net';

/**
 * When the server is full, it closes a connection of the client that uses the most capacity, but only if that client
 * uses more than this fraction. This protects clients that open a few connections at once, as the kubelet does for its
 * probes.
 */
const FAIR_SHARE = 1 / 32;

interface Slot {
  readonly socket: Pick<Socket, 'remoteAddress' | 'destroy'>;
  readonly client: string | undefined;
  readonly size: number;
}

export class ConnectionLimiter {
  readonly #capacity: number;
  /** Ordered oldest first. */
  readonly #slots = new Set<Slot>();
  #used = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /**
   * Reserves capacity for `socket`, and destroys other sockets until enough capacity is free. Returns a function that
   * releases the reservation.
   */
  enter(socket: Slot['socket'], size = 1): () => void {
    const place: Slot = { socket, client: socket.remoteAddress, size };
    this.#slots.add(place);
    this.#used += size;
    while (this.#used > this.#capacity) {
      const evicted = this.#nextToEvict();
      this.#leave(evicted);
      evicted.socket.destroy();
    }
    return () => this.#leave(place);
  }

  #leave(place: Slot): void {
    if (this.#slots.delete(place)) this.#used -= place.size;
  }

  /**
   * Returns the oldest connection of the client that uses the most capacity, or the oldest overall if every client is
   * within its fair share.
   */
  #nextToEvict(): Slot {
    const held = new Map<Slot['client'], number>();
    for (const { client, size } of this.#slots) held.set(client, (held.get(client) ?? 0) + size);
    const weigh = ({ client }: Slot): number => Math.max(held.get(client) ?? 0, this.#capacity * FAIR_SHARE);
    return [...this.#slots].reduce((chosen, place) => (weigh(place) > weigh(chosen) ? place : chosen));
  }
}

export function boundConnections(server: Server, max: number): void {
  const room = new ConnectionLimiter(max);
  server.on('connection', (socket) => socket.once('close', room.enter(socket)));
}

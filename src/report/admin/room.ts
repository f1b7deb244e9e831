/** Bounds what clients hold at a server. A full server closes an old connection instead of refusing a new one, so that idle and slow clients shut nobody out. */
import type { Server, Socket } from 'node:net';

/** A client with at most this part of the room is not singled out. The kubelet, for one, sends several probes at once. */
const MODEST_SHARE = 1 / 32;

interface Place {
  readonly socket: Pick<Socket, 'remoteAddress' | 'destroy'>;
  readonly client: string | undefined;
  readonly size: number;
}

export class Room {
  readonly #capacity: number;
  /** The oldest place comes first. */
  readonly #places = new Set<Place>();
  #used = 0;

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** Gives the socket a place, and destroys other sockets until that place fits. The returned function gives the place back. */
  enter(socket: Place['socket'], size = 1): () => void {
    const place: Place = { socket, client: socket.remoteAddress, size };
    this.#places.add(place);
    this.#used += size;
    while (this.#used > this.#capacity) {
      const evicted = this.#nextToEvict();
      this.#leave(evicted);
      evicted.socket.destroy();
    }
    return () => this.#leave(place);
  }

  #leave(place: Place): void {
    if (this.#places.delete(place)) this.#used -= place.size;
  }

  /** Returns the oldest place of the client that holds the most, or the oldest of all places if every client is modest. */
  #nextToEvict(): Place {
    const held = new Map<Place['client'], number>();
    for (const { client, size } of this.#places) held.set(client, (held.get(client) ?? 0) + size);
    const weigh = ({ client }: Place): number => Math.max(held.get(client) ?? 0, this.#capacity * MODEST_SHARE);
    return [...this.#places].reduce((chosen, place) => (weigh(place) > weigh(chosen) ? place : chosen));
  }
}

export function boundConnections(server: Server, max: number): void {
  const room = new Room(max);
  server.on('connection', (socket) => socket.once('close', room.enter(socket)));
}

/** Sending on node's UDP sockets: bounded, and counted once node reports what became of a datagram. */
import type { Socket } from 'node:dgram';
import type { Counters } from '../../core/policy/counters.ts';
import type { Direction } from '../../core/policy/decide.ts';

/**
 * Datagrams that node may hold for a socket while the kernel takes no more. Further ones are dropped as `backlog_full`.
 */
export const SEND_QUEUE_MAX = 1_024;

/** Counts the datagrams of one direction that the kernel took, once for each turn of the event loop. */
export class SentCounter {
  readonly #counters: Pick<Counters, 'forwarded'>;
  readonly #direction: Direction;
  readonly #now: () => number;
  #arrivedMs = 0;
  #count = 0;
  readonly #report = (): void => {
    const seconds = Math.max(0, this.#now() - this.#arrivedMs) / 1_000;
    this.#counters.forwarded(this.#direction, 'packet', seconds, this.#count);
    this.#count = 0;
  };

  constructor(counters: Pick<Counters, 'forwarded'>, direction: Direction, now: () => number) {
    this.#counters = counters;
    this.#direction = direction;
    this.#now = now;
  }

  /** Sets the arrival time of the datagrams that are sent from now on. One that Node.js has to queue is counted with a later one's time. */
  arrived(atMs: number): void {
    this.#arrivedMs = atMs;
  }

  /** Records that the kernel took a datagram. Node.js runs the callbacks of one turn in a row, and the next tick counts them together. */
  sent(): void {
    if (this.#count++ === 0) process.nextTick(this.#report);
  }
}

interface SenderOptions {
  readonly counters: Pick<Counters, 'dropped'>;
  readonly sentCounter: SentCounter;
  /** The kernel refused a datagram. */
  onFailure(error: NodeJS.ErrnoException): void;
}

/** Sends on one socket. Never throws: a datagram that cannot be handed to the kernel is counted as dropped. */
export class BoundedSender {
  readonly #socket: Socket;
  readonly #counters: Pick<Counters, 'dropped'>;
  /**
   * Sends that node has not reported on yet. It reports even those that the kernel took at once a little later, so the
   * queue may be shorter.
   */
  #unreported = 0;
  readonly #done: (error: NodeJS.ErrnoException | null) => void;

  constructor(socket: Socket, { counters, sentCounter, onFailure }: SenderOptions) {
    this.#socket = socket;
    this.#counters = counters;
    this.#done = (error) => {
      this.#unreported--;
      if (error) onFailure(error);
      else sentCounter.sent();
    };
  }

  /** Sends to the address that the socket is connected to. */
  send(packet: Uint8Array): void {
    if (this.#isFull()) return;
    try {
      this.#unreported++;
      this.#socket.send(packet, this.#done);
    } catch {
      this.#refused();
    }
  }

  sendTo(packet: Uint8Array, port: number, address: string): void {
    if (this.#isFull()) return;
    try {
      this.#unreported++;
      this.#socket.send(packet, port, address, this.#done);
    } catch {
      this.#refused();
    }
  }

  #isFull(): boolean {
    if (this.#unreported < SEND_QUEUE_MAX || this.#queued() < SEND_QUEUE_MAX) return false;
    this.#counters.dropped('backlog_full');
    return true;
  }

  #queued(): number {
    try {
      return this.#socket.getSendQueueCount();
    } catch {
      // The socket has closed meanwhile; `send` counts that.
      return 0;
    }
  }

  /** The socket has closed meanwhile, or node refuses the address. */
  #refused(): void {
    this.#unreported--;
    this.#counters.dropped('send_failed');
  }
}

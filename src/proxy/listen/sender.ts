/** Sends on Node.js UDP sockets, with a limited queue. Each datagram is counted when Node.js reports its result. */
import type { Socket } from 'node:dgram';
import type { Counters } from '../../core/policy/counters.ts';
import type { Direction } from '../../core/policy/decide.ts';

/**
 * Node.js queues datagrams while the kernel cannot accept them. This is the maximum length of that queue for one
 * socket. Further datagrams are dropped as `backlog_full`.
 */
export const SEND_QUEUE_MAX = 1_024;

/** Counts the datagrams of one direction that the kernel accepted, in one batch per iteration of the event loop. */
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

  /**
   * Records when the next datagrams to be sent arrived at the fence. Their forwarding latency is measured from that
   * time. Only the latest time is kept. So if Node.js has to queue a datagram, its latency is measured from the arrival
   * of a later datagram.
   */
  arrived(atMs: number): void {
    this.#arrivedMs = atMs;
  }

  /**
   * Records that the kernel accepted a datagram. Node.js runs all send callbacks of one event loop iteration back to
   * back. So a single `process.nextTick` callback can count their datagrams together.
   */
  sent(): void {
    if (this.#count++ === 0) process.nextTick(this.#report);
  }
}

interface SenderOptions {
  readonly counters: Pick<Counters, 'dropped'>;
  readonly sentCounter: SentCounter;
  /** Called when the kernel refuses a datagram. */
  onFailure(error: NodeJS.ErrnoException): void;
}

/** Sends on one socket. Never throws: a datagram that cannot be handed to the kernel is counted as dropped. */
export class BoundedSender {
  readonly #socket: Socket;
  readonly #counters: Pick<Counters, 'dropped'>;
  /**
   * The number of sends whose callback has not run yet. Node.js defers the callback even if the kernel accepted the
   * datagram immediately, so the real queue may be shorter.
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
      // The socket has been closed. `send` counts that failure.
      return 0;
    }
  }

  /** Counts a send that threw, because the socket is closed or Node.js refuses the address. */
  #refused(): void {
    this.#unreported--;
    this.#counters.dropped('send_failed');
  }
}

/** Runs the flood filter on datagrams that were queued before the filter was attached to their socket. */
import { letsIn, type ReceivedDatagram } from '../../flood/interpreter.ts';
import { AF_INET } from '../syscalls.ts';
import type { ReceiveBatch } from './batch.ts';

/** The offset of the address in a sockaddr (sockaddr.ts). */
const IPV4_ADDRESS_AT = 4;
const IPV6_ADDRESS_AT = 8;

/**
 * Presents a datagram of a receive batch to the flood filter. One instance is reused for all datagrams, so that nothing
 * is allocated per datagram.
 */
export class QueuedDatagram implements ReceivedDatagram {
  readonly memory: Buffer;
  payloadAt = 0;
  payloadBytes = 0;
  sourceAt = 0;
  isIpv4 = true;
  /**
   * The flood filter recognises the app's own datagrams by the index of the interface on which they arrived. No
   * interface has index 0, so the filter treats this datagram as one from the network.
   */
  readonly interfaceIndex = 0;
  readonly #received: ReceiveBatch;

  constructor(received: ReceiveBatch) {
    this.#received = received;
    this.memory = received.memory;
  }

  random(): number {
    return Math.floor(Math.random() * 2 ** 32);
  }

  /** Whether `filter` allows datagram `i` of the batch. Call this only for a datagram that came from the network. */
  passes(filter: Uint32Array, i: number): boolean {
    const received = this.#received;
    const sockaddrAt = received.sourceAt(i);
    this.isIpv4 = this.memory[sockaddrAt] === AF_INET;
    this.sourceAt = sockaddrAt + (this.isIpv4 ? IPV4_ADDRESS_AT : IPV6_ADDRESS_AT);
    this.payloadAt = received.payloadAt(i);
    this.payloadBytes = received.lengthOf(i);
    return letsIn(filter, this);
  }
}

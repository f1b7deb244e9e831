/**
 * A flow consists of all datagrams from one address and port to another. This module caches the direction, peer and
 * headers of each flow. It looks a flow up by the two raw sockaddrs from the kernel, so handling a datagram of a known
 * flow allocates no string or object.
 */
import { randomFillSync } from 'node:crypto';
import { formatAddress, isV4Mapped } from '../../../core/protocol/address.ts';
import type { LocalAddresses } from '../../addresses.ts';
import { LinkedList, type Listed } from '../../collections.ts';
import { CachedPeer } from '../../judge.ts';
import { readSockaddr, SOCKADDR_IN_BYTES, SOCKADDR_IN6_BYTES } from '../sockaddr.ts';
import { AF_INET, AF_INET6 } from '../syscalls.ts';
import { createFlowHeaders, type FlowHeaders } from './headers.ts';

/** How many flows are cached per direction. */
const FLOWS_MAX = 4_096;
/**
 * The value of Flow.revision for a flow whose direction is uncertain, because both or neither of its addresses are
 * local. Such a flow is not cached, so the direction is determined again for the next datagram.
 */
const UNCLEAR = -1;

export class Flows {
  readonly #local: LocalAddresses;
  readonly #inbound = new FlowTable();
  readonly #outbound = new FlowTable();
  #revision = UNCLEAR;
  #lastInbound: DatagramFlow | undefined;

  constructor(local: LocalAddresses) {
    this.#local = local;
  }

  /** Call this before each batch, so that directions are determined again if the local addresses have changed. */
  refresh(): void {
    this.#revision = this.#local.revision();
  }

  /**
   * Checks quickly whether a datagram is inbound, without creating a flow. The datagram's destination is the sockaddr
   * at index `at` of `words`. Returns true if the latest inbound flow has the same destination, because every datagram
   * to that address is inbound. If this returns false, the datagram may still be inbound.
   */
  isInboundTo(words: Int32Array, at: number): boolean {
    const flow = this.#lastInbound;
    return flow?.revision === this.#revision && isSameAddress(words, at, flow.own);
  }

  /**
   * Returns the flow of a datagram. `sourceAt` and `destinationAt` are the byte offsets of its two sockaddrs in
   * `memory`. Both sockaddrs must be IPv4 or IPv6. `words` is a view of the same memory.
   */
  find(memory: Buffer, words: Int32Array, sourceAt: number, destinationAt: number): DatagramFlow {
    const source = sourceAt >> 2;
    const destination = destinationAt >> 2;
    const inbound = this.#inbound.find(words, source);
    if (inbound?.revision === this.#revision && isSameAddress(words, destination, inbound.own)) {
      this.#inbound.touch(inbound);
      this.#lastInbound = inbound;
      return inbound;
    }
    const outbound = this.#outbound.find(words, destination);
    if (outbound?.revision === this.#revision && isSameAddress(words, source, outbound.own)) {
      this.#outbound.touch(outbound);
      return outbound;
    }
    return this.#learn(new SocketAddress(memory, sourceAt), new SocketAddress(memory, destinationAt));
  }

  #learn(source: SocketAddress, destination: SocketAddress): DatagramFlow {
    const local = this.#local;
    const inbound = local.inbound(source.address, destination.address);
    this.#revision = local.revision();
    const clear = local.has(source.address) !== local.has(destination.address);
    const flow = new DatagramFlow(source, destination, inbound, clear ? this.#revision : UNCLEAR);
    if (clear) (inbound ? this.#inbound : this.#outbound).add(flow);
    if (clear && inbound) this.#lastInbound = flow;
    return flow;
  }
}

/** The datagrams in one direction between a peer's address and port and a local address and port. */
export class DatagramFlow implements Listed<DatagramFlow> {
  readonly inbound: boolean;
  readonly remote: SocketAddress;
  readonly own: SocketAddress;
  /** The cached state of the remote peer (judge.ts). */
  readonly peer: CachedPeer;
  /** The destination of the datagrams. */
  readonly to: SocketAddress;
  /** The destination in the form that a raw socket needs: a sockaddr without a port. */
  readonly sendTo: Int32Array;
  readonly headers: FlowHeaders;
  /** The revision of the local addresses from which the flow's direction was determined. */
  readonly revision: number;
  /** Only the FlowTable that contains this flow may change the following fields. */
  hash = 0;
  next: DatagramFlow | undefined;
  linked = false;
  before: DatagramFlow | undefined;
  after: DatagramFlow | undefined;

  constructor(source: SocketAddress, destination: SocketAddress, inbound: boolean, revision: number) {
    this.inbound = inbound;
    this.revision = revision;
    this.remote = inbound ? source : destination;
    this.own = inbound ? destination : source;
    this.peer = new CachedPeer(this.remote.address, this.remote.port);
    this.to = destination;
    this.sendTo = destination.words.map((word, k) => (k === 0 ? word & FAMILY_MASK : word));
    // A datagram to a local address never leaves this host, so over IPv4 it needs no UDP checksum
    // (`createFlowHeaders`).
    const stays = inbound && revision !== UNCLEAR;
    const family = isV4Mapped(destination.bytes) ? 4 : 6;
    this.headers = createFlowHeaders(source.bytes, source.port, destination.bytes, destination.port, family, stays);
  }
}

/**
 * The sizes of the sockaddrs, in 32-bit words. The first word holds the family and the port. In IPv4, the address and
 * zero padding follow. In IPv6, the flow info, the address (4 words) and the scope follow.
 */
const IN6_WORDS = SOCKADDR_IN6_BYTES / 4;
const IN_WORDS = SOCKADDR_IN_BYTES / 4;
const FLOW_WORD = 1;
const FAMILY_MASK = 0xffff;

export class SocketAddress {
  /** The sockaddr, with the IPv6 flow info cleared. */
  readonly words: Int32Array;
  /** The address as 16 bytes, and as text. */
  readonly bytes: Uint8Array;
  readonly address: string;
  readonly port: number;

  /** Reads the sockaddr that starts at byte offset `at` in `memory`. The sockaddr must be IPv4 or IPv6. */
  constructor(memory: Buffer, at: number) {
    const read = readSockaddr(memory, at);
    if (read === undefined) throw new TypeError('not an IP address');
    this.bytes = read.address;
    this.address = formatAddress(read.address);
    this.port = read.port;
    const isIn = memory.readUInt16LE(at) === AF_INET;
    this.words = new Int32Array(isIn ? IN_WORDS : IN6_WORDS);
    for (let k = 0; k < (isIn ? 2 : IN6_WORDS); k++) {
      if (isIn || k !== FLOW_WORD) this.words[k] = memory.readInt32LE(at + 4 * k);
    }
  }
}

/** Whether the sockaddr at word `at` is IPv4 or IPv6. */
export function isIpAddress(words: Int32Array, at: number): boolean {
  const family = (words[at] as number) & FAMILY_MASK;
  return family === AF_INET || family === AF_INET6;
}

/** Whether the sockaddr at word `at` is `address`. */
function isSameAddress(words: Int32Array, at: number, { words: known }: SocketAddress): boolean {
  if (words[at] !== known[0]) return false;
  if (((words[at] as number) & FAMILY_MASK) === AF_INET) return words[at + 1] === known[1];
  for (let k = FLOW_WORD + 1; k < IN6_WORDS; k++) if (words[at + k] !== known[k]) return false;
  return true;
}

const FIRST_BUCKETS = 64;

/**
 * An LRU hash table of the flows of one direction, keyed by remote address. The hash uses random keys, because senders
 * choose their addresses and could otherwise force collisions.
 */
class FlowTable {
  readonly #order = new LinkedList<DatagramFlow>();
  #buckets: (DatagramFlow | undefined)[] = new Array(FIRST_BUCKETS).fill(undefined);
  readonly #keys = randomFillSync(new Int32Array(IN6_WORDS)).map((key) => key | 1);

  /** Returns the flow that has the sockaddr at word `at` as its remote address. */
  find(words: Int32Array, at: number): DatagramFlow | undefined {
    const hash = this.#hash(words, at);
    let flow = this.#buckets[hash & (this.#buckets.length - 1)];
    while (flow !== undefined && !(flow.hash === hash && isSameAddress(words, at, flow.remote))) flow = flow.next;
    return flow;
  }

  /** Adds a flow. It replaces one with the same remote address, or in a full table the least recently used one. */
  add(flow: DatagramFlow): void {
    const { words } = flow.remote;
    const leaves = this.find(words, 0) ?? (this.#order.size >= FLOWS_MAX ? this.#order.first : undefined);
    if (leaves !== undefined) this.#remove(leaves);
    if (this.#order.size >= this.#buckets.length) this.#grow();
    flow.hash = this.#hash(words, 0);
    this.#link(flow);
    this.#order.append(flow);
  }

  touch(flow: DatagramFlow): void {
    this.#order.moveToEnd(flow);
  }

  #remove(flow: DatagramFlow): void {
    const bucket = flow.hash & (this.#buckets.length - 1);
    let before = this.#buckets[bucket];
    if (before === flow) this.#buckets[bucket] = flow.next;
    else {
      while (before !== undefined && before.next !== flow) before = before.next;
      if (before !== undefined) before.next = flow.next;
    }
    flow.next = undefined;
    this.#order.remove(flow);
  }

  #hash(words: Int32Array, at: number): number {
    const keys = this.#keys;
    const first = words[at] as number;
    let hash = Math.imul(first, keys[0] as number);
    if ((first & FAMILY_MASK) === AF_INET) hash += Math.imul(words[at + 1] as number, keys[1] as number);
    else {
      for (let k = FLOW_WORD + 1; k < IN6_WORDS; k++) {
        hash = (hash + Math.imul(words[at + k] as number, keys[k] as number)) | 0;
        hash = Math.imul(hash ^ (hash >>> 15), 0x2c1b_3c6d);
      }
    }
    hash = Math.imul(hash ^ (hash >>> 16), 0x45d9_f3b5);
    return (hash ^ (hash >>> 15)) | 0;
  }

  #link(flow: DatagramFlow): void {
    const bucket = flow.hash & (this.#buckets.length - 1);
    flow.next = this.#buckets[bucket];
    this.#buckets[bucket] = flow;
  }

  #grow(): void {
    const buckets = this.#buckets;
    this.#buckets = new Array(buckets.length * 2).fill(undefined);
    for (const first of buckets) {
      for (let flow = first; flow !== undefined;) {
        const { next } = flow;
        this.#link(flow);
        flow = next;
      }
    }
  }
}

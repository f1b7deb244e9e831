/**
 * Sends datagrams from any address and port through a raw socket, in batches. A raw socket refuses datagrams above the
 * route's MTU, so this file fragments them. Needs CAP_NET_RAW.
 *
 * A UDP socket bound to the peer's address and port would be slightly cheaper. But while such a socket is open, no
 * local program can bind that port on the wildcard address. The app uses the same port as its peers, so the app could
 * not restart.
 */
import { randomBytes } from 'node:crypto';
import type { DropReason } from '../../../core/policy/counters.ts';
import { SOCKADDR_MAX_BYTES, sockaddr } from '../sockaddr.ts';
import { routeMtu } from '../sockets.ts';
import {
  type Family,
  IP_NODEFRAG,
  IPPROTO_RAW,
  markSocket,
  SO_SNDBUF,
  SOCK_DGRAM,
  SOCK_RAW,
  SOL_IP,
  SOL_SOCKET,
  type Syscalls,
} from '../syscalls.ts';
import { BATCH_SIZE, type DatagramBatches, type SendFailures } from './batch.ts';
import type { DatagramFlow } from './flows.ts';
import { createFragmenter, fitsDatagram, MTU_EVERYWHERE, packetBytes, writeHeaders } from './headers.ts';

/**
 * For each datagram passed to `send`, the sender calls either `onSent` or `onFailed` exactly once. It does so
 * immediately, or at the latest during the next flush.
 */
export interface SenderEvents {
  onSent(flow: DatagramFlow): void;
  /** `bytes` is the length of the payload. */
  onFailed(flow: DatagramFlow, bytes: number, reason: DropReason, errno: string): void;
  /** The datagram is larger than the route's MTU. `onSent` or `onFailed` is called as well. */
  onOversize(flow: DatagramFlow): void;
}

export class PacketSender implements SendFailures {
  readonly #calls: Syscalls;
  readonly #family: Family;
  readonly #batches: DatagramBatches;
  readonly #events: SenderEvents;
  readonly #fd: number;
  readonly #mtus: RouteMtus;
  readonly #sendFragments = createFragmenter(randomBytes(4).readUInt32LE());
  /**
   * The flow and payload length of each datagram in the send batch. A length becomes FAILED when the kernel refuses the
   * datagram.
   */
  readonly #flows: DatagramFlow[] = [];
  readonly #bytes = new Int32Array(BATCH_SIZE);

  /**
   * Opens the raw socket. Throws a SystemError (EPERM without CAP_NET_RAW), or a StartError if the kernel refuses to
   * set the socket's mark.
   */
  constructor(calls: Syscalls, family: Family, batches: DatagramBatches, events: SenderEvents) {
    this.#calls = calls;
    this.#family = family;
    this.#batches = batches;
    this.#events = events;
    this.#fd = openRaw(calls, family);
    try {
      this.#mtus = new RouteMtus(calls, family);
    } catch (error) {
      calls.close(this.#fd);
      throw error;
    }
  }

  /**
   * Sends a payload from the receive batch's memory. `at` is the payload's offset, and `bytes` is its length. This
   * method writes the headers in front of the payload. The caller must not change the payload until the next flush.
   */
  send(flow: DatagramFlow, at: number, bytes: number, nowMs: number): void {
    if (!fitsDatagram(this.#family, bytes)) {
      this.#events.onOversize(flow);
      this.#events.onFailed(flow, bytes, 'send_failed', 'EMSGSIZE');
      return;
    }
    const whole = packetBytes(this.#family, bytes);
    const mtu = this.exceededMtu(flow, bytes, nowMs);
    if (mtu !== undefined) {
      this.#fragment(flow, at, bytes, mtu);
      return;
    }
    const { sends, received } = this.#batches;
    if (sends.count === BATCH_SIZE) this.flush();
    this.#flows[sends.count] = flow;
    this.#bytes[sends.count] = bytes;
    sends.add(writeHeaders(received.view, at, bytes, flow.headers), whole, flow.sendTo);
  }

  /** Returns the MTU of the flow's route if a datagram with `bytes` of payload exceeds it, and undefined otherwise. */
  exceededMtu(flow: DatagramFlow, bytes: number, nowMs: number): number | undefined {
    const whole = packetBytes(this.#family, bytes);
    // Small packets fit on every route, so skip the lookup.
    const mtu = whole <= MTU_EVERYWHERE ? undefined : this.#mtus.find(flow, nowMs);
    return mtu !== undefined && whole > mtu ? mtu : undefined;
  }

  flush(): void {
    const { sends } = this.#batches;
    const { count } = sends;
    if (count === 0) return;
    const failed = count - sends.flush(this.#fd, this);
    for (let i = 0; i < count; i++) {
      if (failed === 0 || this.#bytes[i] !== FAILED) this.#events.onSent(this.#flows[i] as DatagramFlow);
    }
  }

  close(): void {
    this.#calls.close(this.#fd);
    this.#mtus.close();
  }

  onFailure(errno: string, first: number, count: number): void {
    for (let i = first; i < first + count; i++) {
      this.#events.onFailed(this.#flows[i] as DatagramFlow, this.#bytes[i] as number, reasonOf(errno), errno);
      this.#bytes[i] = FAILED;
    }
  }

  #fragment(flow: DatagramFlow, at: number, bytes: number, mtu: number): void {
    // Flush first, to preserve the order of datagrams.
    this.flush();
    this.#events.onOversize(flow);
    const to = new Uint8Array(flow.sendTo.buffer);
    const { view } = this.#batches.received;
    const send = (memory: Buffer, length: number) => this.#calls.sendto(this.#fd, memory, length, to) >= 0;
    if (this.#sendFragments(view, at, bytes, flow.headers, mtu, send)) this.#events.onSent(flow);
    else {
      const errno = this.#calls.errno();
      this.#events.onFailed(flow, bytes, reasonOf(errno), errno);
    }
  }
}

const FAILED = -1;

/** The send buffer size to request. The kernel caps it at net.core.wmem_max. */
const SEND_BUFFER_BYTES = 4 * 1024 * 1024;

function openRaw(calls: Syscalls, family: Family): number {
  const fd = calls.socket(family, SOCK_RAW, IPPROTO_RAW);
  try {
    // Without the mark, the kernel rules would redirect some of the fence's own fragments back to it.
    markSocket(calls, fd, calls.marks.fence);
  } catch (error) {
    calls.close(fd);
    throw error;
  }
  const optional = (level: number, option: number, value: number) => {
    try {
      calls.setInt(fd, level, option, value);
    } catch {
      // The option is only an optimisation, so the socket works without it.
    }
  };
  optional(SOL_SOCKET, SO_SNDBUF, SEND_BUFFER_BYTES);
  // Without this option netfilter reassembles the fragments, and kernels before 6.9 then forget which socket sent them.
  if (family === 4) optional(SOL_IP, IP_NODEFRAG, 1);
  return fd;
}

function reasonOf(errno: string): DropReason {
  if (errno === 'EAGAIN' || errno === 'ENOBUFS' || errno === 'ENOMEM') return 'backlog_full';
  if (errno === 'ENETUNREACH' || errno === 'EHOSTUNREACH') return 'peer_unreachable';
  return 'send_failed';
}

/** How long a route's MTU is cached. Path MTU discovery and route changes may alter it. */
const REMEMBER_MS = 5_000;
/** How many destinations are cached. The oldest is evicted first. */
const DESTINATIONS_MAX = 1_024;
/** connect needs a port; nothing is sent to it (RFC 863, discard). */
const DISCARD_PORT = 9;
/** A sockaddr of family AF_UNSPEC (0). Connecting to it disconnects the socket. */
const UNSPECIFIED = Buffer.alloc(SOCKADDR_MAX_BYTES);

/** Caches the route MTU of each destination. It reads an MTU by connecting a UDP socket, which sends nothing. */
class RouteMtus {
  readonly #calls: Syscalls;
  readonly #family: Family;
  readonly #fd: number;
  readonly #known = new Map<string, { readonly mtu: number | undefined; readonly atMs: number }>();

  /** Throws a SystemError. */
  constructor(calls: Syscalls, family: Family) {
    this.#calls = calls;
    this.#family = family;
    this.#fd = calls.socket(family, SOCK_DGRAM);
  }

  /** Returns undefined if there is no route, or the kernel does not report its MTU. */
  find({ to }: DatagramFlow, nowMs: number): number | undefined {
    const before = this.#known.get(to.address);
    if (before !== undefined && nowMs - before.atMs < REMEMBER_MS) return before.mtu;
    // Disconnect first. A socket keeps the source address of its first connection, which may no longer be local, or may
    // have no route to the next destination.
    this.#calls.connect(this.#fd, UNSPECIFIED);
    const connected = this.#calls.connect(this.#fd, sockaddr(to.bytes, DISCARD_PORT)) >= 0;
    const mtu = connected ? routeMtu(this.#calls, this.#fd, this.#family) : undefined;
    this.#known.delete(to.address);
    this.#known.set(to.address, { mtu, atMs: nowMs });
    if (this.#known.size > DESTINATIONS_MAX) this.#known.delete(this.#known.keys().next().value as string);
    return mtu;
  }

  close(): void {
    this.#calls.close(this.#fd);
  }
}

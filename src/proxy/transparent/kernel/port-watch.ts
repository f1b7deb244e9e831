/**
 * Detects whether another program intercepts the gossip port, using the rules in port-watch-rules.ts. It sends SYN
 * probes in both directions between a local address and the same address with its last bit flipped. The probes traverse
 * other programs' rules as gossip does. Ringfence's rules then drop the probes before they are delivered. Needs
 * NET_RAW.
 */
import { networkInterfaces } from 'node:os';
import { parseAddress } from '../../../core/protocol/address.ts';
import { boundAddress, sockaddr } from '../sockaddr.ts';
import { type Family, SOCK_DGRAM, SOCK_RAW, SocketGroup, type Syscalls } from '../syscalls.ts';
import { PROBE, PROBE_SOURCE_PORT, QUESTION } from './port-watch-rules.ts';
import { LOOPBACK } from './self-test.ts';
import { arriveOnLoopback, IPPROTO_TCP, type Syn, synOf } from './syn-probe.ts';

export interface OwnAddress {
  readonly family: Family;
  readonly bytes: Uint8Array;
}

/** Returns one address of the namespace for each of `families`, if it has one. */
export function ownAddresses(calls: Syscalls, families: readonly Family[]): readonly OwnAddress[] {
  const all = Object.values(calls.inside(networkInterfaces)).flatMap((rows = []) => rows);
  const usable = all.filter(({ internal, address }) => !internal && !address.startsWith('fe80:'));
  return families.flatMap((family) => {
    const bytes = parseAddress(usable.find((row) => row.family === `IPv${family}`)?.address ?? '');
    return bytes === undefined ? [] : [{ family, bytes }];
  });
}

export function neighbourOf(address: Uint8Array): Uint8Array {
  return address.map((byte, i) => (i === address.length - 1 ? byte ^ 1 : byte));
}

/** Reports the intercepted ports and the fix, for when the fence does not know which service mesh is involved. */
export function takenText(ports: readonly number[]): string {
  return `another program, such as a service mesh proxy, intercepts connections on gossip port ${ports.join(' or ')}: exclude the port from the mesh in both directions, which turns off its mTLS and authorization. With Istio, first read docs/install/networks.md#service-meshes, or the rollout can split the ring`;
}

export class PortWatch {
  readonly #calls: Syscalls;
  readonly #ports: readonly number[];
  #addresses: readonly OwnAddress[] = [];
  #isTaken: boolean | undefined;
  #questions: number | undefined;
  /** The packet socket for inbound probes. It stays open, because closing a packet socket blocks for milliseconds. */
  #arrivals: number | undefined;

  constructor(calls: Syscalls, ports: readonly number[]) {
    this.#calls = calls;
    this.#ports = ports;
  }

  /**
   * Sends the probes, and returns whether another program intercepted them. Ringfence's nftables rules record that
   * result. Returns undefined if the result cannot be read, because the rules are missing or an earlier Ringfence
   * release installed them.
   */
  isTaken(): boolean | undefined {
    try {
      this.#isTaken = this.#hasRules() ? this.#probe() : undefined;
    } catch {
      // If no socket can be opened, keep the previous result.
    }
    return this.#isTaken;
  }

  #probe(): boolean {
    if (this.#addresses.length === 0) this.#addresses = ownAddresses(this.#calls, [4, 6]);
    for (const { family, bytes } of this.#addresses) {
      for (const port of this.#ports) {
        const syn = { family, port, sourcePort: PROBE_SOURCE_PORT, sequence: PROBE.nat };
        this.#send({ ...syn, from: bytes, to: neighbourOf(bytes) });
        this.#arrive({ ...syn, from: neighbourOf(bytes), to: bytes });
      }
    }
    return this.#ask(QUESTION.isTaken);
  }

  /**
   * Whether the pod's firewall allows the fence's connections to `peer`. Undefined if the nftables rules that this test
   * needs are not installed. Throws a SystemError.
   */
  canDial({ family, bytes }: OwnAddress, peer: Uint8Array): boolean | undefined {
    if (!this.#hasRules()) return undefined;
    return this.#ports.every((port) => {
      this.#send({ family, from: bytes, to: peer, port, sourcePort: PROBE_SOURCE_PORT, sequence: PROBE.exit });
      return this.#ask(QUESTION.hasExited);
    });
  }

  close(): void {
    for (const fd of [this.#questions, this.#arrivals]) if (fd !== undefined) this.#calls.close(fd);
    this.#questions = undefined;
    this.#arrivals = undefined;
  }

  /**
   * Whether Ringfence's rules are installed. Without them, a SYN probe would leave the network namespace.
   *
   * To ask the rules a question, the fence sends a datagram, which the rules drop if the answer is yes. This method
   * asks both "is the port taken?" and "is the port free?". Ringfence's rules drop exactly one of the two datagrams,
   * whereas another program's firewall drops both or neither.
   */
  #hasRules(): boolean {
    return this.#ask(QUESTION.isTaken) !== this.#ask(QUESTION.isFree);
  }

  #ask(question: string): boolean {
    const calls = this.#calls;
    if (this.#questions === undefined) {
      const loopback = parseAddress(LOOPBACK[4]) as Uint8Array;
      const fd = calls.socket(4, SOCK_DGRAM);
      // The first connect assigns the socket's port. It fails while lo is down, as in a newly created namespace.
      if (calls.connect(fd, sockaddr(loopback, 1)) < 0) {
        calls.close(fd);
        return false;
      }
      calls.connect(fd, sockaddr(loopback, boundAddress(calls, fd).port));
      this.#questions = fd;
    }
    const datagram = Buffer.from(question);
    if (calls.send(this.#questions, datagram) < 0) return calls.errno() === 'EPERM';
    calls.read(this.#questions, datagram);
    return false;
  }

  #send(syn: Syn): void {
    using sockets = new SocketGroup(this.#calls);
    const fd = sockets.open(syn.family, SOCK_RAW, IPPROTO_TCP);
    const segment = synOf(syn);
    this.#calls.sendto(fd, segment, segment.length, sockaddr(syn.to, 0));
  }

  #arrive(syn: Syn): void {
    try {
      this.#arrivals ??= this.#calls.packetSocket();
    } catch {
      // A sandbox may forbid packet sockets, so skip the inbound probe. In a pod, the first connection from a peer
      // reveals the interception anyway.
      return;
    }
    arriveOnLoopback(this.#calls, this.#arrivals, syn);
  }
}

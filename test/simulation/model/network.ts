/** The pod network. It delays traffic by about a millisecond, and loses only what a firewall or a partition drops, or what is sent to an address that nobody has. */

import type { Socket as DatagramSocket } from 'node:dgram';
import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';
import type { Endpoint } from '../../../src/proxy/contract.ts';
import { drops, type FirewallRule, type Protocol } from './firewall.ts';
import { canReach, type Machine, type SimulatedProcess } from './process.ts';
import { MemorySocket, systemError } from './socket.ts';

export interface Listener {
  readonly process: SimulatedProcess;
  accept(socket: Socket): void;
}

export interface Receiver {
  readonly process: SimulatedProcess;
  receive(datagram: Uint8Array, from: Endpoint): void;
}

/** What happens to a SYN. */
export type SynOutcome = Listener | 'refused' | 'dropped';

const FIRST_EPHEMERAL_PORT = 32_768;
/** Linux sends a SYN again after these times. */
const SYN_RETRIES_MS = [1_000, 2_000, 4_000, 8_000];

export const latencyMs = (): number => 0.2 + Math.random();

/** No two listening sockets get the same number. */
let lastInode = 0;

/** The hosts by their address. */
export type PodNetwork = Map<string, Host>;

/** A network namespace with one address. */
export class Host {
  readonly network: PodNetwork;
  readonly address: string;
  readonly node: Machine | undefined;
  firewall: FirewallRule | undefined;
  readonly #listeners = new Map<number, Listener>();
  readonly #receivers = new Map<number, Receiver>();
  #nextPort = FIRST_EPHEMERAL_PORT;
  readonly #inodes = new Map<number, number>();

  constructor(network: PodNetwork, address: string, node?: Machine) {
    this.node = node;
    this.network = network;
    this.address = address;
    network.set(address, this);
  }

  /** Whether it still has its address. Sockets can outlive that, but reach nobody. */
  get isAttached(): boolean {
    return this.network.get(this.address) === this;
  }

  detach(): void {
    if (this.isAttached) this.network.delete(this.address);
  }

  /** Opens a TCP port until the returned function is called, or the process dies. */
  listen(port: number, listener: Listener): () => void {
    this.#inodes.set(port, ++lastInode);
    return occupy(this.#listeners, port, listener);
  }

  /** Stands for the inode of the listening socket. */
  listenerId(port: number): string | undefined {
    return this.listens(port) ? String(this.#inodes.get(port)) : undefined;
  }

  /** Opens a UDP port until the returned function is called, or the process dies. */
  bind(port: number, receiver: Receiver): () => void {
    return occupy(this.#receivers, port, receiver);
  }

  listens(port: number): boolean {
    return this.#listeners.has(port);
  }

  /** The program on the port, whatever kernel rules there are. */
  listenerAt(port: number): SynOutcome {
    return this.#listeners.get(port) ?? 'refused';
  }

  /** Hands a datagram to the program on the port, whatever kernel rules there are. */
  deliver(port: number, datagram: Uint8Array, from: Endpoint): void {
    const receiver = this.#receivers.get(port);
    receiver?.process.after(latencyMs(), () => receiver.receive(datagram, from));
  }

  /** Takes a SYN from the network. */
  receiveSyn(port: number, _from: string): SynOutcome {
    return this.listenerAt(port);
  }

  /** Takes a datagram from the network. */
  receiveDatagram(port: number, datagram: Uint8Array, from: Endpoint): void {
    this.deliver(port, datagram, from);
  }

  send(fromPort: number, to: Endpoint, datagram: Uint8Array): void {
    const from = { address: this.address, port: fromPort };
    this.reachablePeer('udp', to)?.receiveDatagram(to.port, Buffer.from(datagram), from);
  }

  connect(process: SimulatedProcess, to: Endpoint): Socket {
    const route = () => this.reachablePeer('tcp', to)?.receiveSyn(to.port, this.address) ?? 'dropped';
    return dial(process, this.address, route, to.address);
  }

  /** A socket with the part of node:dgram's interface that the fence's pings use. With port 0 the system chooses one. */
  openDatagramSocket(process: SimulatedProcess): DatagramSocket {
    const port = this.#nextPort++;
    const events = new EventEmitter();
    const close = this.bind(port, { process, receive: (datagram, from) => events.emit('message', datagram, from) });
    const send = (datagram: Uint8Array, toPort: number, address: string, sent?: (error: null) => void): void => {
      this.send(port, { address, port: toPort }, datagram);
      queueMicrotask(() => sent?.(null));
    };
    return Object.assign(events, { close, send }) as unknown as DatagramSocket;
  }

  protected peerAt(address: string): Host | undefined {
    return this.isAttached ? this.network.get(address) : undefined;
  }

  /** The host at `to`, unless a partition, its firewall or ours drops the packet. */
  protected reachablePeer(protocol: Protocol, { address, port }: Endpoint): Host | undefined {
    const peer = this.peerAt(address);
    if (peer === this) return peer;
    const isDropped =
      !canReach(this.node, peer?.node) ||
      drops(this.firewall, { direction: 'out', protocol, port, peer: address }) ||
      drops(peer?.firewall, { direction: 'in', protocol, port, peer: this.address });
    return isDropped ? undefined : peer;
  }
}

/** Opens a connection from `process`. `route` is asked for each SYN. Only the admin API reads `toAddress`. */
export function dial(
  process: SimulatedProcess,
  fromAddress: string,
  route: () => SynOutcome,
  toAddress?: string,
): Socket {
  const client = new MemorySocket(process);
  const sendSyn = (retries: number): void => {
    if (client.destroyed) return;
    const outcome = route();
    if (outcome === 'refused') client.destroy(systemError('ECONNREFUSED'));
    else if (outcome === 'dropped') {
      const waitMs = SYN_RETRIES_MS[retries];
      if (waitMs === undefined) client.destroy(systemError('ETIMEDOUT'));
      else process.after(waitMs, () => sendSyn(retries + 1));
    } else {
      const server = new MemorySocket(outcome.process);
      server.on('error', () => {});
      outcome.process.after(0, () => outcome.accept(server.asSocket()));
      client.establish(server, fromAddress, toAddress);
    }
  };
  process.after(latencyMs(), () => sendSyn(0));
  return client.asSocket();
}

function occupy<T extends Listener | Receiver>(ports: Map<number, T>, port: number, owner: T): () => void {
  if (ports.has(port)) throw systemError('EADDRINUSE');
  ports.set(port, owner);
  const release = (): void => {
    cancelExit();
    if (ports.get(port) === owner) ports.delete(port);
  };
  const cancelExit = owner.process.onExit(release);
  return release;
}

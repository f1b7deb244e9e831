/**
 * The network namespace of an app's pod, with a model of the kernel rules. They redirect gossip to the fence, and fall
 * back to filtering by address while the fence is down (docs/design/hold.md).
 */

import type { Socket } from 'node:net';
import { type ProofKind, type ProofReceiver, proofFor } from '../../../src/core/protocol/member-proof.ts';
import type { Endpoint, PeerPod } from '../../../src/proxy/contract.ts';
import type { MemoryPath } from './data-path.ts';
import { dial, Host, latencyMs, type SynOutcome } from './network.ts';
import type { SimulatedProcess } from './process.ts';

export const GOSSIP_PORT = 7946;
const MEMBER_TIMEOUT_MS = 900_000;

export class Sandbox extends Host {
  hasRules = false;
  /** The data path that started last. The kernel keeps its stage and its members after it has stopped. */
  path: MemoryPath | undefined;
  /** Identifies the proofs that the rules accept. */
  receiver: ProofReceiver | undefined;
  /** When each address last proved its membership while the fence was down. */
  readonly #provenMs = new Map<string, number>();

  /** Sends a proof in a SYN. */
  sendProof(kind: ProofKind, pod: PeerPod): void {
    const peer = this.reachablePeer('tcp', pod);
    if (peer instanceof Sandbox && pod.port === GOSSIP_PORT) peer.#receiveProof(proofFor(kind, pod), this.address);
  }

  #receiveProof(proof: Buffer, from: string): void {
    const { path, receiver } = this;
    if (!this.hasRules || receiver === undefined || path === undefined || path.isResponsive) return;
    if (proof.equals(proofFor('member', receiver))) this.#provenMs.set(from, path.process.clock.now());
    if (proof.equals(proofFor('release', receiver))) path.allowAll();
  }

  /** A running fence takes charge of the members that it knows, and removes them from the kernel when they leave. */
  forgetProven(isKnownToFence: (address: string) => boolean): void {
    for (const address of this.#provenMs.keys()) if (isKnownToFence(address)) this.#provenMs.delete(address);
  }

  #hasMember(address: string): boolean {
    const { path } = this;
    if (path === undefined) return false;
    const provenMs = this.#provenMs.get(address) ?? Number.NEGATIVE_INFINITY;
    return path.isMember(address) || path.process.clock.now() - provenMs < MEMBER_TIMEOUT_MS;
  }

  /** Sends a datagram from the app's gossip port. */
  sendGossip(to: Endpoint, datagram: Uint8Array): void {
    const peer = this.reachablePeer('udp', to);
    if (peer !== undefined && this.#bypassesFences(peer)) {
      peer.deliver(to.port, datagram, { address: this.address, port: GOSSIP_PORT });
      return;
    }
    const route = this.#routeFor(to.address);
    if (route === 'passed') this.send(GOSSIP_PORT, to, datagram);
    else if (route !== 'dropped') route.process.after(0, () => route.takePacket('outbound', to, datagram));
  }

  /** Opens a gossip connection of the app. */
  dialGossip(app: SimulatedProcess, to: Endpoint): Socket {
    return dial(app, this.address, () => {
      const peer = this.reachablePeer('tcp', to);
      if (peer !== undefined && this.#bypassesFences(peer)) return peer.listenerAt(to.port);
      const route = this.#routeFor(to.address);
      if (route === 'passed') return peer?.receiveSyn(to.port, this.address) ?? 'dropped';
      return route === 'dropped' ? route : route.listenerFor('outbound', to);
    });
  }

  override receiveDatagram(port: number, datagram: Uint8Array, from: Endpoint): void {
    const route = port === GOSSIP_PORT ? this.#routeFor(from.address) : 'passed';
    if (route === 'passed') this.deliver(port, datagram, from);
    else if (route !== 'dropped') route.process.after(latencyMs(), () => route.takePacket('inbound', from, datagram));
  }

  override receiveSyn(port: number, from: string): SynOutcome {
    const route = port === GOSSIP_PORT ? this.#routeFor(from) : 'passed';
    // A closed port refuses a connection, whether the fence is running or down.
    if (route === 'passed' || !this.listens(port)) return this.listenerAt(port);
    return route === 'dropped' ? route : route.listenerFor('inbound', { address: from, port: 0 });
  }

  /** Where the rules send gossip from or to `address`. A frozen fence gets what the fallback does not pass. */
  #routeFor(address: string): MemoryPath | 'passed' | 'dropped' {
    const { path } = this;
    if (!this.hasRules || path === undefined || address === this.address) return 'passed';
    if (path.isResponsive) return path;
    if (path.passesAllWhenDown || this.#isMutualMember(this.peerAt(address))) return 'passed';
    return path.isOpen ? path : 'dropped';
  }

  /** The fallback passes a member only if its packets have DSCP marks, which the rules of a pod add for that pod's own members. */
  #isMutualMember(peer: Host | undefined): peer is Sandbox {
    if (!(peer instanceof Sandbox) || !this.hasRules || !peer.hasRules) return false;
    return this.#hasMember(peer.address) && peer.#hasMember(this.address);
  }

  /** An app whose fence is down cannot add or remove the ring's label, so the kernels of the other members let it gossip without one. */
  #bypassesFences(peer: Host): boolean {
    if (!(peer instanceof Sandbox) || !(needsBypass(this.path) || needsBypass(peer.path))) return false;
    return this.#isMutualMember(peer);
  }
}

function needsBypass(path: MemoryPath | undefined): boolean {
  return path !== undefined && !path.isResponsive && path.stage !== 'observe' && !path.appSendsLabel;
}

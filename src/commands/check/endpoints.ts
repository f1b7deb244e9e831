/**
 * Maps an address and a port to a pod. A pod's own IP address identifies it on any port. A node's address is shared by
 * all pods on the node, so it identifies a pod only together with one of the pod's host ports. No I/O.
 */

import { groupBy } from '../../base/process/group-by.ts';
import { memoize } from '../../base/process/memoize.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import { type CheckedRing, type Peer, podPortsOf } from './rings.ts';

export function isPeerAt({ pod, port: gossipPort }: Peer, { address, port }: Endpoint): boolean {
  if (pod.addresses.includes(address) && (!pod.hostNetwork || port === gossipPort)) return true;
  return pod.hostEndpoints?.some((one) => one.address === address && one.port === port) ?? false;
}

/**
 * Whether the endpoint might reach the peer. A `hostNetwork` pod need not declare its ports. Unlike `isPeerAt`, this
 * function therefore matches such a pod on any port of its node's address.
 */
export function mayPeerBeAt(peer: Peer, endpoint: Endpoint): boolean {
  return peer.pod.addresses.includes(endpoint.address) || isPeerAt(peer, endpoint);
}

/** Returns the endpoints that reach the peer's gossip port, and not another port of its pod. */
export function gossipEndpointsOf({ pod, port }: Peer): readonly Endpoint[] {
  const onNode = pod.hostEndpoints?.filter(({ containerPort }) => containerPort === port) ?? [];
  return [...pod.addresses.map((address) => ({ address, port })), ...onNode];
}

export class PeerIndex {
  readonly #byAddress: ReadonlyMap<string, readonly Peer[]>;

  constructor(peers: readonly Peer[]) {
    this.#byAddress = groupBy(peers, ({ pod: { addresses, hostEndpoints = [] } }) => [
      ...new Set([...addresses, ...hostEndpoints.map(({ address }) => address)]),
    ]);
  }

  /** Returns the peers that are known to be at this address and port (`isPeerAt`). */
  at(endpoint: Endpoint): readonly Peer[] {
    return this.#byAddress.get(endpoint.address)?.filter((peer) => isPeerAt(peer, endpoint)) ?? [];
  }

  /**
   * Returns the peers that are known to be at the endpoint (`isPeerAt`). If there are none, returns the peers that
   * might be there (`mayPeerBeAt`).
   */
  candidatesAt(endpoint: Endpoint): readonly Peer[] {
    const identified = this.at(endpoint);
    if (identified.length > 0) return identified;
    return this.#byAddress.get(endpoint.address)?.filter((peer) => mayPeerBeAt(peer, endpoint)) ?? [];
  }

  /** Returns the first address of the pod at `endpoint`. If no pod is there, returns `endpoint.address`. */
  primaryAddressOf(endpoint: Endpoint): string {
    return this.candidatesAt(endpoint)[0]?.pod.addresses[0] ?? endpoint.address;
  }
}

export const peerIndexOf: (ring: CheckedRing) => PeerIndex = memoize((ring) => new PeerIndex(podPortsOf(ring)));

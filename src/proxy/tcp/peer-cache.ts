/** Caches each peer's state across TCP connections. */
import { CachedPeer } from '../judge.ts';

/**
 * The maximum number of cached peers in each direction. Each takes half a kilobyte. A whole ring must fit, because an
 * evicted member loses `wasTagged`, and must be pinged before the next broadcast.
 */
const PEERS_MAX = 10_000;

export type PeerCache = (address: string, port: number) => CachedPeer;

/** Creates a size-limited cache. It is simply cleared when it is full, because its entries can be rebuilt. */
export function createPeerCache(): PeerCache {
  const peers = new Map<string, CachedPeer>();
  return (address, port) => {
    // Port 0 stands for the peer of an inbound stream, whose source port is ephemeral.
    const key = port === 0 ? address : `${address} ${port}`;
    const known = peers.get(key);
    if (known !== undefined) return known;
    if (peers.size >= PEERS_MAX) peers.clear();
    const peer = new CachedPeer(address, port);
    peers.set(key, peer);
    return peer;
  };
}

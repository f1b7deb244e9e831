/** Caches each peer's state across TCP connections. */
import { CachedPeer } from '../judge.ts';

/**
 * The maximum number of cached peers in each direction. Each peer takes half a kilobyte. The cache records which peers
 * have shown that they are members, by sending the ring's tag in the TCP handshake (protocol/ring-tag.ts). If a member
 * is evicted, the fence has to ping that member before the next broadcast. So a whole ring must fit in the cache.
 */
const PEERS_MAX = 10_000;

/** Returns the cached state of a peer, creating it if needed. */
export type PeerCache = (address: string, port: number) => CachedPeer;

/** Creates a size-limited cache. It is simply cleared when it is full, because its entries can be rebuilt. */
export function createPeerCache(): PeerCache {
  const peers = new Map<string, CachedPeer>();
  return (address, port) => {
    // Port 0 stands for the peer of an inbound stream, whose source port is ephemeral. Such a peer is cached by address
    // alone.
    const key = port === 0 ? address : `${address} ${port}`;
    const known = peers.get(key);
    if (known !== undefined) return known;
    if (peers.size >= PEERS_MAX) peers.clear();
    const peer = new CachedPeer(address, port);
    peers.set(key, peer);
    return peer;
  };
}

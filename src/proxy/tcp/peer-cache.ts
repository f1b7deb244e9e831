/** Keeps what the rules said about a peer from one TCP connection to the next. */
import { CachedPeer } from '../judge.ts';

/** Peers that are cached for each direction; half a kilobyte each. A whole ring must fit, because a member whose tag is forgotten is pinged before its next broadcast. */
const PEERS_MAX = 10_000;

/** Returns what is cached of a peer from one connection to the next. */
export type PeerCache = (address: string, port: number) => CachedPeer;

/** Makes a bounded cache. It is emptied when it is full, because its entries can be made again. */
export function createPeerCache(): PeerCache {
  const peers = new Map<string, CachedPeer>();
  return (address, port) => {
    // Peers of inbound streams are cached without a port (Exchange).
    const key = port === 0 ? address : `${address} ${port}`;
    const known = peers.get(key);
    if (known !== undefined) return known;
    if (peers.size >= PEERS_MAX) peers.clear();
    const peer = new CachedPeer(address, port);
    peers.set(key, peer);
    return peer;
  };
}

/** Looks up whether an address has sent the ring's cluster label. Unlike the peer table, it takes text. */
import { BoundedTable } from '../core/gossip/bounded.ts';
import { MEMORY, type PeerHandle, type PeerTable } from '../core/gossip/peers.ts';
import { parseAddress } from '../core/protocol/address.ts';

export interface LabelProofs {
  /** Returns when the address last sent the ring's label, or 0 if it never did. */
  ownLabelMs(address: string): number;
  /** Whether the address sent the ring's label within `memory.window`. */
  sentOwnLabelRecently(address: string, nowMs: number): boolean;
}

/**
 * The maximum number of cached lookups in the peer table. The cache helps because the fence looks up an address twice
 * for each alive message that it inspects.
 */
const PROVEN_KEPT = 256;

/** `isShared` returns true if another ring may use the same label at an address, where the label proves nothing. */
export function createLabelProofs(peers: PeerTable, isShared: (address: string) => boolean | undefined): LabelProofs {
  const found = new BoundedTable<PeerHandle>(PROVEN_KEPT);
  const find = (address: string): PeerHandle | undefined => {
    const bytes = parseAddress(address);
    if (bytes === undefined) return undefined;
    const peer = peers.handle(bytes, 0);
    found.put(address, peer, false);
    return peer;
  };
  return {
    ownLabelMs(address) {
      const bytes = parseAddress(address);
      return bytes === undefined || isShared(address) ? 0 : peers.ownLabelMs(bytes);
    },
    sentOwnLabelRecently(address, nowMs) {
      const peer = isShared(address) ? undefined : (found.get(address) ?? find(address));
      return peer !== undefined && (peer.memory(nowMs) & MEMORY.proven) !== 0;
    },
  };
}

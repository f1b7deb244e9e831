/** Tells which addresses have proved by the ring's label that they are members. The table of peers takes bytes, and these questions take text. */
import { BoundedTable } from '../core/gossip/bounded.ts';
import { MEMORY, type PeerHandle, type PeerTable } from '../core/gossip/peers.ts';
import { parseAddress } from '../core/protocol/address.ts';

export interface LabelProofs {
  /** When the address last showed the own label, ms; 0 if it never did. */
  ownLabelMs(address: string): number;
  /** Whether the address lately showed the own label. */
  isProven(address: string, nowMs: number): boolean;
}

/** Addresses whose place in the table of peers is remembered, because inspection asks twice for each alive message. */
const PROVEN_KEPT = 256;

/** `isShared` says that the label at an address may be another ring's. That address does not count as having shown it. */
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
    isProven(address, nowMs) {
      const peer = isShared(address) ? undefined : (found.get(address) ?? find(address));
      return peer !== undefined && (peer.memory(nowMs) & MEMORY.proven) !== 0;
    },
  };
}

/** Looks peers up by their address as text. The table of peers takes bytes, as the data path has them. */
import { BoundedTable } from '../gossip/bounded.ts';
import { MEMORY, type PeerHandle, type PeerTable } from '../gossip/peers.ts';
import { parseAddress } from '../protocol/address.ts';

/** When the address last showed the own label, ms; 0 if it never did. */
export function ownLabelMsAt(peers: PeerTable, address: string): number {
  const bytes = parseAddress(address);
  return bytes === undefined ? 0 : peers.ownLabelMs(bytes);
}

/** Addresses whose place in the table of peers is remembered. */
const PROVEN_KEPT = 256;

/** Returns a function that tells whether an address (text) lately showed the own label. Inspection calls it twice for each alive message, so places in the table are remembered. */
export function provenBy(peers: PeerTable): (address: string, nowMs: number) => boolean {
  const found = new BoundedTable<PeerHandle>(PROVEN_KEPT);
  const find = (address: string): PeerHandle | undefined => {
    const bytes = parseAddress(address);
    if (bytes === undefined) return undefined;
    const peer = peers.handle(bytes, 0);
    found.put(address, peer, false);
    return peer;
  };
  return (address, nowMs) => {
    const peer = found.get(address) ?? find(address);
    return peer !== undefined && (peer.memory(nowMs) & MEMORY.proven) !== 0;
  };
}

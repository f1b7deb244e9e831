/**
 * Computes the addresses for the kernel fallback. The fallback allows the addresses that DNS or the API server lists,
 * and this module adjusts that list in two ways. `members` adds the alive members from gossip that are on the allowlist
 * or have sent the ring's label. `foreign` blocks listed addresses that the fence knows to be foreign.
 */

import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import type { PeerRecord } from '../../core/gossip/peers.ts';
import type { Stage } from '../../core/policy/stage.ts';
import type { KnownAddresses } from '../../proxy/contract.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { hasForeignFence, mayBeForeignMember } from '../adoption/readiness/ownership.ts';

type LabelTimes = Pick<PeerRecord, 'address' | 'lastOwnMs' | 'lastForeignMs'>;

export function knownAddresses(
  evidence: readonly Evidence[],
  records: readonly LabelTimes[],
  stage: Stage,
  presumedMembers: readonly string[] = [],
): KnownAddresses {
  const isMember = (row: Evidence) =>
    isAliveOrSuspect(row) && !mayBeForeignMember(row) && (row.admitted || row.ownMs > 0);
  const isBlocked = (row: Evidence) =>
    mayBeForeignMember(row) ||
    hasForeignFence(row) ||
    (stage === 'enforce' && row.unlabelled !== undefined && row.ownMs === 0);
  const members = addressesOf(evidence.filter(isMember));
  const showedForeignLabel = records.filter(({ lastOwnMs, lastForeignMs }) => lastForeignMs > lastOwnMs);
  const listed = new Set(evidence.filter(({ admitted }) => admitted).map(({ address }) => address));
  // Never block an alive member's address. The evidence that the address is foreign may be about its previous owner.
  for (const address of members) listed.delete(address);
  const blocked = addressesOf([...evidence.filter(isBlocked), ...showedForeignLabel]);
  const presumed = presumedMembers.filter((address) => !blocked.includes(address));
  return {
    members: [...new Set([...members, ...presumed])].sort(),
    foreign: blocked.filter((address) => listed.has(address)),
  };
}

function addressesOf(rows: readonly { readonly address: string }[]): readonly string[] {
  return [...new Set(rows.map(({ address }) => address))].sort();
}

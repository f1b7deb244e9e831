/** The addresses that the kernel passes while a fence is away, beyond those that the sources list, and the listed addresses that it must not pass. */

import type { PeerRecord } from '../../core/gossip/peers.ts';
import type { Stage } from '../../core/policy/stage.ts';
import type { KnownAddresses } from '../../proxy/contract.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { isAtForeignAddress, isForeigner } from '../adoption/readiness/standing.ts';

type Shown = Pick<PeerRecord, 'address' | 'lastOwnMs' | 'lastForeignMs'>;

export function knownAddresses(evidence: readonly Evidence[], records: readonly Shown[], stage: Stage): KnownAddresses {
  const isMember = (row: Evidence) =>
    (row.state === 'alive' || row.state === 'suspect') && !isForeigner(row) && (row.admitted || row.ownMs > 0);
  const isKeptOut = (row: Evidence) =>
    isAtForeignAddress(row) || (stage === 'enforce' && row.unlabelled !== undefined && row.ownMs === 0);
  const members = addressesOf(evidence.filter(isMember));
  const showedForeignLabel = records.filter(({ lastOwnMs, lastForeignMs }) => lastForeignMs > lastOwnMs);
  const listed = new Set(evidence.filter(({ admitted }) => admitted).map(({ address }) => address));
  // What is known against a living member's address may be about a former owner.
  for (const address of members) listed.delete(address);
  const foreigners = addressesOf([...evidence.filter(isKeptOut), ...showedForeignLabel]);
  return { members, foreigners: foreigners.filter((address) => listed.has(address)) };
}

function addressesOf(rows: readonly { readonly address: string }[]): readonly string[] {
  return [...new Set(rows.map(({ address }) => address))].sort();
}

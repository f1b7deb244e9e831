/** Whom the kernel lets through while a fence is away, beyond the addresses that DNS or the API server list, and whom it must not although they do. */
import { type Evidence, isForeigner } from '../adoption/readiness/evidence.ts';
import type { KnownAddresses } from '../proxy/engine.ts';

export function knownAddresses(evidence: readonly Evidence[]): KnownAddresses {
  const isLiving = ({ state }: Evidence) => state === 'alive' || state === 'suspect';
  const members = addressesOf(
    evidence.filter((row) => isLiving(row) && !isForeigner(row) && (row.admitted || row.ownMs > 0)),
  );
  // A foreigner that gossip still has at a member's address may be a former owner of it.
  const foreigners = addressesOf(evidence.filter((row) => isLiving(row) && isForeigner(row)));
  const own = new Set(members);
  return { members, foreigners: foreigners.filter((address) => !own.has(address)) };
}

function addressesOf(rows: readonly Evidence[]): readonly string[] {
  return [...new Set(rows.map(({ address }) => address))].sort();
}

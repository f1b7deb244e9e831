/** Chooses the port at which the fence contacts the member at an address. Pure. */

import { groupBy } from '../../base/process/group-by.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';

type Row = Pick<Evidence, 'name' | 'address' | 'port' | 'listedPort' | 'state' | 'lastMentionedMs'>;

/**
 * Returns the gossip port for each address in `evidence`. An address can have several members, such as the agents of
 * one host, or a dead member and its successor. The order of preference is:
 * 1. The listed port, or `ownPort` if none is listed, provided that gossip knows a member on it.
 * 2. The port of an alive member.
 * 3. The listed port.
 * 4. The port of the member that gossip mentioned last.
 */
export function portsByAddress(evidence: readonly Row[], ownPort: number): ReadonlyMap<string, number> {
  const ports = new Map<string, number>();
  for (const [address, rows] of groupBy(evidence, (row) => row.address)) {
    const { listedPort } = rows[0];
    const expected = rows.find(({ name, port }) => name !== undefined && port === (listedPort ?? ownPort));
    const member = expected ?? rows.find(isAliveOrSuspect);
    const latest = rows.reduce((a, b) => (b.lastMentionedMs > a.lastMentionedMs ? b : a));
    ports.set(address, member?.port ?? listedPort ?? latest.port);
  }
  return ports;
}

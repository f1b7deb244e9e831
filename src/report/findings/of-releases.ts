/**
 * Reports that fences reject joins between this ring and another Helm release in the same namespace. During a migration
 * between charts, the two releases are meant to be one ring.
 */
import { FOREIGN_TRAFFIC_REASONS, FOREIGN_TRAFFIC_WINDOW_MS } from '../../control/telemetry/foreign-traffic-counts.ts';
import { type Finding, found } from './finding.ts';
import type { RingReading } from './reading.ts';
import { NAMED_MAX } from './words.ts';

/**
 * Returns a finding for each other Helm release whose joins with this ring are rejected. The finding assumes that the
 * release that opened the connection is the newer one. The fence that rejects the join may belong to either release.
 */
export function refusedReleases({ id, fences, members, neighbourAt, nowMs }: RingReading): Finding[] {
  // An app keeps dialling a member's address even after another pod has reused the address, or after someone has
  // separated the rings. So ignore any address that has belonged to a member of this ring.
  const known = new Set(members.map(({ member }) => member.address));
  const refused = fences
    .flatMap(({ rejections }) => rejections)
    .filter(({ lastMs }) => nowMs - lastMs <= FOREIGN_TRAFFIC_WINDOW_MS)
    .filter(
      ({ kind, reason, wouldRejectAt }) => kind === 'stream' && FOREIGN_TRAFFIC_REASONS.has(reason) && !wouldRejectAt,
    );
  const findings = new Map<string, Finding>();
  for (const { peer, direction } of refused) {
    const other = known.has(peer.address) ? undefined : neighbourAt(peer.address);
    if (other === undefined) continue;
    const facts = direction === 'inbound' ? { release: other, ring: id } : { release: id, ring: other };
    findings.set(other, found('release_refused', facts, other));
  }
  return [...findings.values()].slice(0, NAMED_MAX);
}

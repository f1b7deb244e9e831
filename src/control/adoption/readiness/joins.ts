/**
 * Evaluates indirect joins (gossip/indirect-joins.ts). An indirect join goes through an address that belongs to no
 * member, such as a load balancer's. An app joins only when it starts, and repeats the same join after a restart. So if
 * the next stage would reject a join, that join blocks the stage change, however old it is. No I/O.
 *
 * A fence cannot see the joins from before its first start. If the cluster masquerades Service traffic, a join arrives
 * from a node's address, and can delay `accept` for up to `memory.window`.
 */
import type { IndirectJoin } from '../../../core/gossip/indirect-joins.ts';
import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { isLabelProofAt } from '../../../core/policy/admission.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { Evidence, EvidenceSources } from './evidence.ts';
import { isForeignMember, ownershipOf } from './ownership.ts';
import { REMEDIES } from './rejected-traffic.ts';

export interface JoinSources extends Pick<EvidenceSources, 'admission' | 'local' | 'tableMs' | 'isLabelShared'> {
  readonly evidence: readonly Evidence[];
}

/**
 * Whether the join can be forgotten: its address is now allowed, it reached another ring, or the member that joined is
 * gone.
 */
export function isJoinObsolete(join: IndirectJoin, { admission, local, tableMs, evidence }: JoinSources): boolean {
  const { address, direction } = join;
  const rows = rowsOf(join, evidence);
  if (local.has(address) || (admission.hasRules && admission.admits(address)) || isOtherRing(rows)) return true;
  if (direction === 'outbound') return admission.services.some((service) => service.address === address);
  // The member joined through an address that belongs to no member, such as a Service's address. If the member has a
  // fence and later joins through one of the ring's Services, that fence sends the join directly to a pod. The join
  // then avoids the Service's NAT, and arrives from the member's own address.
  if (admission.services.length > 0 && rows.some(({ fence }) => fence?.outcome === 'fence')) return true;
  return tableMs > 0 && rows.every(({ state }) => state === 'left');
}

/**
 * Whether `accept` and higher stages would reject the join if it were repeated. Call it only for joins that are not
 * obsolete (`isJoinObsolete`).
 */
export function wouldRejectJoin(join: IndirectJoin, sources: JoinSources): boolean {
  const { admission, evidence } = sources;
  if (admission.admits(join.address)) return false;
  if (join.direction === 'outbound') return true;
  const isAllowedByLabel = join.hasLabel && isLabelProofAt(sources, admission, join.address);
  return !isAllowedByLabel && rowsOf(join, evidence).some(isAliveOrSuspect);
}

/**
 * Whether a join reached another ring. `rows` describes the members that were found through the join. If two rings have
 * merged, even a join through this ring's load balancer finds foreign members. So the result is true only if the join
 * found foreign members and no member of this ring.
 */
function isOtherRing(rows: readonly Evidence[]): boolean {
  const isOurs = (row: Evidence) => !isForeignMember(row) && (row.listed || ownershipOf(row, row).is === 'own');
  return rows.some(isForeignMember) && !rows.some(isOurs);
}

function rowsOf({ members }: IndirectJoin, evidence: readonly Evidence[]): readonly Evidence[] {
  return evidence.filter((row) => members.some(({ name, address }) => row.name === name && row.address === address));
}

/** Describes the join in one escaped line, without its address. */
export function joinText({ direction, members: [member] }: IndirectJoin): string {
  const who = direction === 'inbound' && member !== undefined ? escapeText(member.name) : 'the app';
  return `${who} joined through this address, which is not on the allowlist. If ${who} restarts, the same join would be rejected (peer_not_admitted): ${REMEDIES.peer_not_admitted}, or remove it from the join addresses and restart ${who}`;
}

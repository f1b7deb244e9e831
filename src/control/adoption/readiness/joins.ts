/** Judges the joins that went through an address which no member has (gossip/indirect-joins.ts). They stand against a step however old they are. Pure. */
import type { IndirectJoin } from '../../../core/gossip/indirect-joins.ts';
import { isLiving } from '../../../core/gossip/members.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { Evidence, EvidenceSources } from './evidence.ts';
import { REMEDIES } from './rejected-traffic.ts';
import { isForeigner, standingOf } from './standing.ts';

export interface JoinSources extends Pick<EvidenceSources, 'admission' | 'local' | 'tableMs' | 'isLabelShared'> {
  readonly evidence: readonly Evidence[];
}

/** Whether the join says nothing any more: the rules admit its way, it was with another ring, or the member that joined is gone. */
export function isJoinOver(join: IndirectJoin, { admission, local, tableMs, evidence }: JoinSources): boolean {
  const { address, direction } = join;
  const rows = rowsOf(join, evidence);
  if (local.has(address) || (admission.hasRules && admission.admits(address)) || isOtherRing(rows)) return true;
  if (direction === 'outbound') return admission.services.some((service) => service.address === address);
  // A member's fence takes its join past the ring's Services, and so past their NAT.
  if (admission.services.length > 0 && rows.some(({ fence }) => fence?.outcome === 'fence')) return true;
  return tableMs > 0 && rows.every(({ state }) => state === 'left');
}

/** Whether the stages from `accept` on would reject a join that is not over, when it is repeated. */
export function wouldRejectJoin(join: IndirectJoin, { admission, evidence, isLabelShared }: JoinSources): boolean {
  if (admission.admits(join.address)) return false;
  if (join.direction === 'outbound') return true;
  return (!join.hasLabel || isLabelShared === true) && rowsOf(join, evidence).some(isLiving);
}

/** While two rings are merged, our own load balancer answers with the members of both. So foreigners show another ring only if none of ours is among them. */
function isOtherRing(rows: readonly Evidence[]): boolean {
  const isOurs = (row: Evidence) => !isForeigner(row) && (row.listed || standingOf(row, row).is === 'own');
  return rows.some(isForeigner) && !rows.some(isOurs);
}

function rowsOf({ members }: IndirectJoin, evidence: readonly Evidence[]): readonly Evidence[] {
  return evidence.filter((row) => members.some(({ name, address }) => row.name === name && row.address === address));
}

/** One escaped line, without the address. */
export function joinText({ direction, members: [member] }: IndirectJoin): string {
  const who = direction === 'inbound' && member !== undefined ? escapeText(member.name) : 'the app';
  return `${who} joined through this address, so its join would be rejected after a restart (peer_not_admitted): ${REMEDIES.peer_not_admitted}, or restart ${who} without that join address`;
}

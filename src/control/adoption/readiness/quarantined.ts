/**
 * Identifies the members that quarantine is meant to remove. The user asked for these members to be cut off, so they do
 * not block a stage change. No I/O.
 */
import { type Tuple, tupleKey } from '../../../core/gossip/gossip.ts';
import { isAliveOrSuspect, type MemberView } from '../../../core/gossip/members.ts';
import type { SecondAddress } from '../../../core/gossip/second-addresses.ts';
import type { Evidence, EvidenceSources } from './evidence.ts';

export interface QuarantineSources extends Pick<EvidenceSources, 'admission'> {
  /** The members that quarantine strips from gossip at `accept` or higher. */
  readonly stripped: readonly Tuple[];
  readonly members: readonly Pick<MemberView, 'state' | 'outside'>[];
  readonly records: readonly { readonly address: string }[];
  secondAddress(address: string): SecondAddress | undefined;
}

/**
 * Sets `quarantined` on the row of each member that quarantine removes from gossip. A member is not marked if it may
 * belong to this ring. That is the case if it has one of this ring's fences, or if it sends from an allowed address.
 */
export function markQuarantined(evidence: readonly Evidence[], sources: QuarantineSources): readonly Evidence[] {
  const { stripped, members, records, admission } = sources;
  // If the allowlist matches no alive member, not even the local app, then the allowlist is wrong. Quarantine would
  // then cut off the whole ring, so do not mark any member.
  const rulesFit = members.some((member) => isAliveOrSuspect(member) && member.outside === undefined);
  if (stripped.length === 0 || !rulesFit) return evidence;
  const foreignMembers = new Set(stripped.map(tupleKey));
  for (const { address } of records) {
    const sender = admission.admits(address) ? sources.secondAddress(address)?.member : undefined;
    if (sender !== undefined) foreignMembers.delete(tupleKey(sender));
  }
  return evidence.map((row) => {
    const { name, address, port, fence } = row;
    const isStripped = name !== undefined && foreignMembers.has(tupleKey({ name, address, port }));
    return isStripped && fence?.outcome !== 'fence' ? { ...row, quarantined: true } : row;
  });
}

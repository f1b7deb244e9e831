/** The members that quarantine is meant to remove. A step that cuts them off does what the operator asked for. Pure. */
import { type Tuple, tupleKey } from '../../../core/gossip/gossip.ts';
import { isLiving, type MemberView } from '../../../core/gossip/members.ts';
import type { SecondAddress } from '../../../core/gossip/second-addresses.ts';
import type { Evidence, EvidenceSources } from './evidence.ts';

export interface QuarantineSources extends Pick<EvidenceSources, 'admission'> {
  /** The members that quarantine strips from gossip, from accept on. */
  readonly stripped: readonly Tuple[];
  readonly members: readonly Pick<MemberView, 'state' | 'outside'>[];
  readonly records: readonly { readonly address: string }[];
  secondAddress(address: string): SecondAddress | undefined;
}

/** Marks the rows of those members. A member stays protected if it shows a sign of being ours: a fence of our cluster, or frames from an admitted address. */
export function markQuarantined(evidence: readonly Evidence[], sources: QuarantineSources): readonly Evidence[] {
  const { stripped, members, records, admission } = sources;
  // Rules that even our own app does not match are a mistake, and would cut off the whole ring.
  const rulesFit = members.some((member) => isLiving(member) && member.outside === undefined);
  if (stripped.length === 0 || !rulesFit) return evidence;
  const foreigners = new Set(stripped.map(tupleKey));
  for (const { address } of records) {
    const sender = admission.admits(address) ? sources.secondAddress(address)?.member : undefined;
    if (sender !== undefined) foreigners.delete(tupleKey(sender));
  }
  return evidence.map((row) => {
    const { name, address, port, fence } = row;
    const isStripped = name !== undefined && foreigners.has(tupleKey({ name, address, port }));
    return isStripped && fence?.outcome !== 'fence' ? { ...row, quarantined: true } : row;
  });
}

/** What a fence knows of who belongs to its ring, in the form that a rejoin is judged by (identity/rejoin-decision.ts). */

import type { Tuple } from '../../core/gossip/gossip.ts';
import { isLiving } from '../../core/gossip/members.ts';
import { createIdentity } from '../../core/policy/admission.ts';
import type { FenceAdmission } from '../../inputs/discovery/admission.ts';
import { belongingOf } from '../adoption/readiness/belonging.ts';
import type { Situation } from '../adoption/readiness/situation.ts';
import type { RejoinOptions } from '../identity/rejoin.ts';
import { knownForeigners } from './known-foreigners.ts';
import type { OwnAddresses } from './own-addresses.ts';
import type { FenceParts } from './parts.ts';

export function rejoinFacts(
  { inspection: { gossip }, context, config }: FenceParts,
  admission: FenceAdmission,
  own: OwnAddresses,
): ReturnType<RejoinOptions['facts']> {
  const foreignerAt = gossip && knownForeigners(gossip, context.now());
  const { outsideName } = createIdentity({ cidrs: [], names: config.names });
  const listed = new Set(admission.listed());
  return {
    isForeign: (name, address) =>
      outsideName(name) || (address !== undefined && foreignerAt?.(name, address) !== undefined),
    isListed: (address) => listed.has(address),
    isAdmitted: (address) => own.has(address) || admission.namedBy(address) !== undefined,
  };
}

/** The living members that have shown the ring's label or a fence since they are at their addresses. */
export function ownMembers({ inspection: { gossip } }: FenceParts, situation: Situation): Tuple[] {
  const rows = new Map(situation.evidence.map((row) => [row.name, row]));
  return (gossip?.members(situation.nowMs) ?? []).filter((member) => {
    const row = rows.get(member.name);
    return isLiving(member) && row?.address === member.address && belongingOf(member, row, situation).belongs === 'own';
  });
}

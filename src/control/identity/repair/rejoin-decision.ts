/**
 * Decides whether `ringfence rejoin` may join two halves of a split ring. A member that is known to be foreign blocks
 * every kind of join (join-veto.ts). A rejoin is stricter: every member and dskit instance must be known to be ours.
 * Of dskit's state, only the hash rings are checked. No I/O.
 *
 * A rejoin requires that:
 * - Every alive member is on the allowlist. Each must also send the ring's label, or run behind a fence that is
 *   configured for this ring.
 * - Every hash ring instance matches one of those members by name or address, or has an address that DNS or the API
 *   server lists. Partition rings are not checked.
 * - No entry is foreign or violates `admit.names`, and no name has two addresses.
 * - The halves are at most one stage apart.
 *
 * A sidecar cannot recognise a foreign instance that has the name or the address of one of our members.
 */

import { instanceIds, type Tuple } from '../../../core/gossip/gossip.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { type HalfInstance, type JoinFacts, type RingHalf, vetoOf } from './join-veto.ts';

export interface RejoinFacts extends JoinFacts {
  /**
   * Whether this specific member has sent the ring's label, or runs behind a fence that is configured for this ring.
   */
  isVerifiedForRejoin(member: Tuple): boolean;
}

/**
 * Decides whether two halves of a split ring, `here` and `there`, may be joined. Returns undefined if they may.
 * Otherwise returns the reason, escaped for display. If the ring has split into more than two parts, `others` holds the
 * remaining parts. They are needed because a dskit instance in either half may belong to a member in another part.
 */
export function refusalOfRejoin(
  here: RingHalf,
  there: RingHalf,
  others: readonly RingHalf[],
  facts: RejoinFacts,
): string | undefined {
  const ours = [here, there, ...others].flatMap(({ members }) => members).filter((one) => !whyNotVerified(one, facts));
  const ids = new Set(ours.flatMap(({ name }) => instanceIds(name)));
  const addresses = new Set(ours.map(({ address }) => address));
  // After a member restarts, its hash ring instance may still have the old address. So match an instance to our members
  // by ID as well as by address. The instance of a member that is down matches in neither way. So also accept an
  // instance if DNS or the API server lists its address.
  const isOurs = ({ id, ip }: HalfInstance) =>
    ids.has(id) || (ip !== undefined && (addresses.has(ip) || facts.isListed(ip)));
  for (const [which, { members, instances }] of [
    ['this half', here],
    ['the other half', there],
  ] as const) {
    for (const member of members) {
      const doubt = whyNotVerified(member, facts);
      if (doubt !== undefined)
        return `${which} has the member ${escapeText(member.name)} (${member.address}), ${doubt}`;
    }
    if (instances === undefined) return `the hash rings of ${which} cannot be read`;
    const unknownInstance = instances.find((one) => vetoOf(facts.ownershipOf(one.id, one.ip)) || !isOurs(one));
    if (unknownInstance !== undefined) {
      return `${which} has the instance ${escapeText(unknownInstance.id)} in the hash ring ${escapeText(unknownInstance.key)}. That instance is not known to be yours: forget it on the app's ring page first`;
    }
  }
  const addressOf = new Map(here.members.map(({ name, address }) => [name, address]));
  const twin = there.members.find(({ name, address }) => (addressOf.get(name) ?? address) !== address);
  return twin && `both halves have a member named ${escapeText(twin.name)}, at different addresses`;
}

function whyNotVerified(member: Tuple, facts: RejoinFacts): string | undefined {
  const ownership = facts.ownershipOf(member.name, member.address);
  // One of our own pods can have a different label too, for example during a rollout.
  if (ownership.is === 'foreign' && ownership.by === 'label')
    return 'which was seen with a different cluster label, and may belong to another ring';
  if (vetoOf(ownership)) return 'which belongs to another ring';
  if (!facts.isAdmitted(member.address))
    return 'which is not on the allowlist; if it has just crashed, wait until it is declared dead';
  return facts.isVerifiedForRejoin(member)
    ? undefined
    : "which has not sent this ring's cluster label and has no known fence";
}

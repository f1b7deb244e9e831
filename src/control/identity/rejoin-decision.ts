/**
 * Decides whether `ringfence rejoin` may join two halves of a split ring. Any join is blocked by a member that is known
 * to be foreign (join-veto.ts). A rejoin is stricter: it is also blocked by any member or instance that is not known to
 * be ours. Of dskit's state, only the hash rings are checked. No I/O.
 *
 * A rejoin requires that:
 * - Every alive member is on the allowlist, and sends the ring's label or has a fence of the ring.
 * - Every hash ring instance matches one of those members by name or address, or has an address that DNS or the API
 *   server lists. Partition rings are not checked.
 * - No entry is foreign or violates `admit.names`, and no name has two addresses.
 * - The halves are at most one stage apart.
 */

import { instanceIds, type Tuple } from '../../core/gossip/gossip.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { type HalfInstance, type JoinFacts, type RingHalf, vetoOf } from './join-veto.ts';

export interface RejoinFacts extends JoinFacts {
  /** Whether this specific member has sent the ring's label, or has a fence of the ring. */
  isVerifiedForRejoin(member: Tuple): boolean;
}

/**
 * Returns the reason, escaped for display, why the halves `here` and `there` must not be joined, or undefined if they
 * may be. A ring can split into more than two parts. `others` are the remaining parts, which are needed because a dskit
 * instance in either half may belong to a member in one of them.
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
  // Match an instance to our members by ID as well as by address, because a restarted member's instance may still have
  // its old address. If the member is down, neither matches, so also accept an address that DNS or the API server
  // lists.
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
  if (vetoOf(facts.ownershipOf(member.name, member.address))) return 'which belongs to another ring';
  if (!facts.isAdmitted(member.address))
    return 'which is not on the allowlist; if it has just crashed, wait until it is declared dead';
  return facts.isVerifiedForRejoin(member)
    ? undefined
    : "which has not sent this ring's cluster label and has no known fence";
}

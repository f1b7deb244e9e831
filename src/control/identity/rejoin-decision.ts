/**
 * Decides whether `ringfence rejoin` may join two halves of a ring. Beyond the veto (join-veto.ts), whatever is not known to be ours counts against it. Pure.
 */

import { instanceIds, type Tuple } from '../../core/gossip/gossip.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { type Half, type HalfInstance, type JoinFacts, vetoOf } from './join-veto.ts';

export interface RejoinFacts extends JoinFacts {
  /** Whether this very member has shown the ring's label, or has a fence of the ring. */
  isProven(member: Tuple): boolean;
}

/** Why `here` and `there` must not be joined, escaped; undefined if they may be. `others` are further halves, whose members may explain an instance. */
export function refusalOfRejoin(
  here: Half,
  there: Half,
  others: readonly Half[],
  facts: RejoinFacts,
): string | undefined {
  const ours = [here, there, ...others].flatMap(({ members }) => members).filter((one) => !doubtOf(one, facts));
  const ids = new Set(ours.flatMap(({ name }) => instanceIds(name)));
  const addresses = new Set(ours.map(({ address }) => address));
  // A member that restarted has left its instance at its old address, and a member that is down has its instance at a listed one.
  const isOurs = ({ id, ip }: HalfInstance) =>
    ids.has(id) || (ip !== undefined && (addresses.has(ip) || facts.isListed(ip)));
  for (const [which, { members, instances }] of [
    ['this half', here],
    ['the other half', there],
  ] as const) {
    for (const member of members) {
      const doubt = doubtOf(member, facts);
      if (doubt !== undefined)
        return `${which} has the member ${escapeText(member.name)} (${member.address}), ${doubt}`;
    }
    if (instances === undefined) return `the hash rings of ${which} cannot be read`;
    const odd = instances.find((one) => vetoOf(facts.standingOf(one.id, one.ip)) || !isOurs(one));
    if (odd !== undefined) {
      return `${which} has the instance ${escapeText(odd.id)} in ${escapeText(odd.key)}, which is not known to belong to this ring; forget it on the app's ring page first`;
    }
  }
  const addressOf = new Map(here.members.map(({ name, address }) => [name, address]));
  const twin = there.members.find(({ name, address }) => (addressOf.get(name) ?? address) !== address);
  return twin && `both halves have a member named ${escapeText(twin.name)}, at different addresses`;
}

function doubtOf(member: Tuple, facts: RejoinFacts): string | undefined {
  if (vetoOf(facts.standingOf(member.name, member.address))) return 'which belongs to another ring';
  if (!facts.isAdmitted(member.address))
    return 'which is not on the allowlist; if it has just crashed, wait until it is declared dead';
  return facts.isProven(member) ? undefined : "which has not sent this ring's cluster label and has no known fence";
}

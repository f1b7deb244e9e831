/**
 * Decides whether a member table belongs to another ring. A member of ours lists our other members in its table. A table that lists none of
 * them is another ring's, which is merging with ours. Newcomers of ours that have so far found only each other must not be mistaken for
 * that, even if DNS does not list them yet.
 */
import { endpointKey, type FrameSource } from '../gossip.ts';
import { isLiving, type Member, REAPED_MS } from '../members.ts';

interface HeardTable extends Pick<FrameSource, 'peer' | 'atMs'> {
  readonly names: readonly string[];
}

/**
 * Call when our app dialled `peer`, which answered with its table. If the table is another ring's, returns its members that break the
 * identity rules. If it may be ours, returns none. `members` are all members in our gossip except our app, which another ring may have
 * heard of by now.
 */
export function foreignersIn({ peer, atMs, names }: HeardTable, members: readonly Member[]): readonly Member[] {
  const named = new Set(names);
  const rows = members.filter(({ name }) => named.has(name));
  const foreigners = rows.filter(({ outside }) => outside !== undefined);
  // A single member is not a ring.
  if (foreigners.length === 0 || rows.length < 2) return [];
  const first = firstAtEndpoints(members);
  const isFirst = (member: Member) => first.get(endpointOfMember(member)) === member;
  // DNS may still list a dead member's address, which is somebody else's now. But apps also restart at the same address
  // under a new name. Tables list the old name for REAPED_MS, and after that the new one counts.
  const isOurs = (member: Member) => member.admitted && (isFirst(member) || atMs - member.addressSinceMs > REAPED_MS);
  if (rows.some(isOurs) || !foreigners.some(isFirst)) return [];
  // Newcomers may so far have heard only of our app. But if the app dialled the address of a member of ours, that
  // member should answer, and it knows the others.
  const dialled = first.get(endpointKey(peer.address, peer.port));
  if (dialled === undefined || !isOurs(dialled)) return [];
  const endpoints = new Set(rows.map(endpointOfMember));
  const isLeftOut = (member: Member) => isLiving(member) && isOurs(member) && !endpoints.has(endpointOfMember(member));
  return members.some(isLeftOut) ? foreigners : [];
}

function endpointOfMember({ address, port }: Member): string {
  return endpointKey(address, port);
}

/** The first member that was seen at each address and port. */
function firstAtEndpoints(members: readonly Member[]): ReadonlyMap<string, Member> {
  const first = new Map<string, Member>();
  for (const member of members) {
    const before = first.get(endpointOfMember(member));
    if (before === undefined || member.addressSinceMs < before.addressSinceMs)
      first.set(endpointOfMember(member), member);
  }
  return first;
}

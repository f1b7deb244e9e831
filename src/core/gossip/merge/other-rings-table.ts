/**
 * Decides whether a member table belongs to another ring. A member of ours lists our other members in its table. So if
 * a table lists none of our members, it comes from another ring that is merging with ours. There is one exception: new
 * members of ours may have found only each other so far, and DNS may not list them yet.
 */
import { endpointKey, type FrameSource } from '../gossip.ts';
import { isAliveOrSuspect, type Member, REAPED_MS } from '../members.ts';

interface HeardTable extends Pick<FrameSource, 'peer' | 'atMs'> {
  readonly names: readonly string[];
}

/**
 * Call this when our app has connected to `peer` and received its member table. If the table belongs to another ring,
 * this function returns the members in it that violate the identity rules. Those members are reported as a suspected
 * merge immediately, without the grace period (`admit.grace`). `members` must hold every member in our gossip except
 * our app, because the other ring may already know our app.
 *
 * If the table may be ours, the result is empty and the grace period applies. That happens in these cases:
 * - Gossip packets mentioned the other ring's members before its first full table arrived.
 * - The peer has not joined its own ring yet.
 * - We remember no member of ours at the peer's address. Members are remembered for GONE_MS or `memory.window`,
 *   whichever is longer.
 * - Our ring has no members other than our app and the member that it tried to reach.
 * - The other ring's members have the same names as ours.
 *
 * The grace period also applies if the other ring dialled ours, or if the kernel fallback forwarded the first table
 * while the fence was down.
 */
export function foreignMembersInTable(
  { peer, atMs, names }: HeardTable,
  members: readonly Member[],
): readonly Member[] {
  const named = new Set(names);
  const rows = members.filter(({ name }) => named.has(name));
  const foreignRows = rows.filter(({ outside }) => outside !== undefined);
  // A single member is not a ring.
  if (foreignRows.length === 0 || rows.length < 2) return [];
  const first = firstAtEndpoints(members);
  const isFirst = (member: Member) => first.get(endpointOfMember(member)) === member;
  // Whether a member counts as ours. Its address must be on the allowlist. But if the member took over the address from
  // a dead member, the allowlist proves nothing, because DNS may still list the address for the dead one. Such a member
  // may still be ours, because our own apps can restart at the same address under a new name. So it counts as ours
  // after REAPED_MS, when member tables no longer list the dead member.
  const isOurs = (member: Member) => member.admitted && (isFirst(member) || atMs - member.addressSinceMs > REAPED_MS);
  if (rows.some(isOurs) || !foreignRows.some(isFirst)) return [];
  // A table without our other members may come from new members of ours that know only our app so far. An established
  // member of ours, however, would have listed the others. So continue only if our app dialled the address of an
  // established member.
  const dialled = first.get(endpointKey(peer.address, peer.port));
  if (dialled === undefined || !isOurs(dialled)) return [];
  const endpoints = new Set(rows.map(endpointOfMember));
  const isLeftOut = (member: Member) =>
    isAliveOrSuspect(member) && isOurs(member) && !endpoints.has(endpointOfMember(member));
  return members.some(isLeftOut) ? foreignRows : [];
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

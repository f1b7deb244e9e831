/**
 * Whose table is it? A member of ours names our others in its table. One that names nobody of them is another ring's, which merges with ours. Newcomers of ours
 * that have only found each other so far must not look like that, even if DNS does not list them yet.
 */
import { endpointKey, type FrameSource } from '../gossip.ts';
import { isLiving, type Member, REAPED_MS } from '../members.ts';

interface HeardTable extends Pick<FrameSource, 'peer' | 'atMs'> {
  readonly names: readonly string[];
}

/**
 * Our app dialled `peer`, which answered with its table. Gives those in it that break the identity rules if it is another ring's, and nobody if it may be ours.
 * `members` are all that gossip has, without our app: another ring may have heard of that by now.
 */
export function strangersIn({ peer, atMs, names }: HeardTable, members: readonly Member[]): readonly Member[] {
  const named = new Set(names);
  const rows = members.filter(({ name }) => named.has(name));
  const strangers = rows.filter(({ outside }) => outside !== undefined);
  // One alone is no ring.
  if (strangers.length === 0 || rows.length < 2) return [];
  const first = firstAtPlaces(members);
  const isFirst = (member: Member) => first.get(placeOf(member)) === member;
  // DNS may still list a dead member's address, which is somebody else's now. But apps also restart in their places under new names: tables name the old
  // ones for REAPED_MS, and after that the new ones count.
  const isOurs = (member: Member) => member.admitted && (isFirst(member) || atMs - member.addressSinceMs > REAPED_MS);
  if (rows.some(isOurs) || !strangers.some(isFirst)) return [];
  // Newcomers may have heard of our app alone so far. But at the place of a member of ours that member should answer, who knows the others.
  const sought = first.get(endpointKey(peer.address, peer.port));
  if (sought === undefined || !isOurs(sought)) return [];
  const places = new Set(rows.map(placeOf));
  const isLeftOut = (member: Member) => isLiving(member) && isOurs(member) && !places.has(placeOf(member));
  return members.some(isLeftOut) ? strangers : [];
}

function placeOf({ address, port }: Member): string {
  return endpointKey(address, port);
}

/** Who came first to each address and port. */
function firstAtPlaces(members: readonly Member[]): ReadonlyMap<string, Member> {
  const first = new Map<string, Member>();
  for (const member of members) {
    const before = first.get(placeOf(member));
    if (before === undefined || member.addressSinceMs < before.addressSinceMs) first.set(placeOf(member), member);
  }
  return first;
}

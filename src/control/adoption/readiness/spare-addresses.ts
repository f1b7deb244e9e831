/**
 * A dual-stack member is listed with two addresses, but gossips at only one. The other is its spare address: the fence
 * does not expect a member there, ping it, or report it as missing. No I/O.
 *
 * If some members have only IPv4 and others only IPv6, a member that gossip does not list can be taken for a spare
 * address.
 */
import { isAliveOrSuspect, type MemberView } from '../../../core/gossip/members.ts';

interface ListedRing {
  readonly listed: readonly string[];
  /** The addresses of each host that is known to have several. DNS does not provide this. */
  readonly hosts: readonly (readonly string[])[];
  readonly members: readonly Pick<MemberView, 'address' | 'state' | 'outside'>[];
  readonly local: { has(address: string): boolean };
  /** The addresses that the previous call to `spareAddresses` returned. */
  readonly before: ReadonlySet<string>;
}

const isV6 = (address: string) => address.includes(':');

/**
 * The API server says which addresses belong to one pod. DNS does not say which A and AAAA records belong together, so
 * the fence has to infer which DNS addresses are spare. For example, if all members gossip over IPv4, the IPv6
 * addresses count as spare under two conditions:
 * - DNS lists our own host in both families.
 * - There are no more IPv6 addresses than IPv4 addresses. If there are more, one of them may belong to a single-stack
 *   member, so only the addresses that were already spare stay spare.
 */
export function spareAddresses({ listed, hosts, members, local, before }: ListedRing): ReadonlySet<string> {
  if (listed.every(isV6) || !listed.some(isV6)) return new Set();
  const inUse = new Set(members.filter(isAliveOrSuspect).map(({ address }) => address));
  const families = new Set(
    members.filter((one) => isAliveOrSuspect(one) && !one.outside).map(({ address }) => isV6(address)),
  );
  const usesV6 = families.has(true);
  const isOfRingFamily = (address: string) => families.size === 1 && isV6(address) === usesV6;
  const ofPods = hosts.flatMap((host) => {
    const used = host.find((address) => inUse.has(address)) ?? host.find(isOfRingFamily) ?? host[0];
    return host.filter((address) => address !== used && !inUse.has(address));
  });
  const isListedTwice = new Set(listed.filter((address) => local.has(address)).map(isV6)).size === 2;
  if (families.size !== 1 || !isListedTwice) return new Set(ofPods);
  const named = new Set(members.map(({ address }) => address));
  const others = listed.filter((address) => !isOfRingFamily(address) && !named.has(address));
  const hasSurplus = others.length > new Set([...listed, ...inUse].filter(isOfRingFamily)).size;
  return new Set([...ofPods, ...others.filter((address) => !hasSurplus || before.has(address))]);
}

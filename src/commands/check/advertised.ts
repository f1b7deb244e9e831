/**
 * Evaluates members that advertise an address other than their pod's. No I/O.
 *
 * A member must advertise its pod's IP address, or its node's address with the pod's host port. The check reports any
 * other address as `wrong_address` if the address is unroutable, if another member advertises it too, or if the member
 * lists no peers. In the remaining cases, such as NAT, the check gives the ring the verdict `UNKNOWN`.
 */

import { groupBy } from '../../base/process/group-by.ts';
import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { memberText, type Reader } from './cluster.ts';
import { mayPeerBeAt } from './endpoints.ts';
import { type CheckFinding, findingOf } from './finding.ts';
import { JOIN_SETTINGS } from './joining.ts';
import type { ListedMember } from './pages.ts';
import { someOf } from './some-of.ts';

export interface AdvertisedVerdict {
  readonly findings: readonly CheckFinding[];
  /** The pods that advertise a wrong address. */
  readonly unreachable: ReadonlySet<Reader>;
  /** The members whose address is already covered by these findings, keyed by `memberText`. */
  readonly explained: ReadonlySet<string>;
}

/** A pod, and its own entry in its member list. */
interface Advertiser {
  readonly reader: Reader;
  readonly self: ListedMember;
}

/**
 * Evaluates the members that advertise an address other than their pod's. Such an address may still reach the pod
 * through NAT. So the address counts as wrong in only three cases: no other host can dial it, another member also
 * advertises it, or the member's own member list contains nobody else.
 *
 * `listed` holds the ring's members, except those known to belong to another ring. `podCount` is the number of pods in
 * the ring that might be gossiping.
 */
export function judgeAdvertised(
  readers: readonly Reader[],
  listed: readonly ListedMember[],
  podCount: number,
): AdvertisedVerdict {
  const notForeign = new Set(listed.map(memberText));
  const all = readers.flatMap((reader) =>
    [...reader.selves].filter(([text]) => notForeign.has(text)).map(([, self]): Advertiser => ({ reader, self })),
  );
  const byEndpoint = groupBy(all, ({ self }) => formatEndpoint(self));
  const isShared = ({ reader, self }: Advertiser): boolean =>
    byEndpoint.get(formatEndpoint(self))?.some((one) => one.reader !== reader && one.self.name !== self.name) ?? false;
  const isWrong = (one: Advertiser): boolean =>
    isHostLocal(one.self.address) || isShared(one) || one.reader.members.size === 1;

  const elsewhere = all.filter(({ reader, self }) => !mayPeerBeAt(reader, self));
  // A single-instance app is never dialled, so it may advertise a loopback address.
  const hasPeers = podCount > 1 || listed.length > 1;
  const wrong = hasPeers ? elsewhere.filter(isWrong) : [];
  const unverified = elsewhere.filter((one) => !wrong.includes(one) && !isHostLocal(one.self.address));
  return {
    findings: [...wrongFindings(wrong), ...unverifiedFindings(unverified)],
    unreachable: new Set(wrong.map(({ reader }) => reader)),
    explained: new Set(elsewhere.map(({ self }) => memberText(self))),
  };
}

function wrongFindings(wrong: readonly Advertiser[]): readonly CheckFinding[] {
  if (wrong[0] === undefined) return [];
  const who = someOf([...new Set(wrong.map(({ reader, self }) => `${reader.pod.name} advertises ${self.address}`))]);
  const fix = `Set ${JOIN_SETTINGS[wrong[0].reader.app].advertise} to the pod's own address (status.podIP).`;
  return [
    findingOf(
      'wrong_address',
      `A member advertises an address that is not its own, so it cannot be reached: ${who}. ${fix}`,
    ),
  ];
}

function unverifiedFindings(unverified: readonly Advertiser[]): readonly CheckFinding[] {
  if (unverified.length === 0) return [];
  const who = someOf(unverified.map(({ reader, self }) => `${reader.pod.name} advertises ${formatEndpoint(self)}`));
  const text = `${who}. The advertised address is neither the pod's IP nor one of its host ports, so the check cannot verify that peers can reach the pod.`;
  return [findingOf('members_unknown', text)];
}

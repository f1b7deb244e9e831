/**
 * Finds the hash ring instances that have registered an address at which the other members cannot reach them. No I/O.
 *
 * In a ring of several members, a live hash ring instance is a `wrong_instance_address` if its address is loopback,
 * link-local, unspecified or duplicate.
 */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { isStale } from '../../control/ring/orphans.ts';
import { instanceIds } from '../../core/gossip/gossip.ts';
import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { PeerIndex } from './endpoints.ts';
import type { Instance, ListedMember } from './pages.ts';

export interface InstanceAddressFacts {
  /** The members that at least one pod of the ring reports as alive. */
  readonly members: readonly ListedMember[];
  /** The ring's own peers. */
  readonly peers: PeerIndex;
  readonly nowS: number;
}

/**
 * Returns the instances that have registered a wrong address. All of `instances` must belong to one hash ring. Dead
 * instances are ignored, because they need to be removed from the hash ring, not given another address.
 */
export function wronglyAddressed(instances: readonly Instance[], facts: InstanceAddressFacts): readonly Instance[] {
  const { members, peers, nowS } = facts;
  // A single-instance app can reach itself at any of its addresses.
  if (members.length < 2) return [];
  const membersById = groupBy(members, ({ name }) => instanceIds(name));
  const live = instances.filter((one) => one.address !== '' && (membersById.has(one.id) || !isStale(one, nowS)));

  const runsInAnotherPod = (instance: Instance): boolean => {
    const named = membersById.get(instance.id);
    if (named === undefined || instance.isLeaving || isStale(instance, nowS)) return false;
    return named.every((member) => peers.primaryAddressOf(member) !== peers.primaryAddressOf(instance));
  };
  const isWrong = (sharers: readonly [Instance, ...Instance[]]): boolean => {
    const [first] = sharers;
    const isShared = sharers.length > 1;
    // An instance can still look alive after its pod is gone, and a new pod can reuse that pod's address. Two instances
    // then share an address, but this is not a configuration error.
    if (peers.candidatesAt(first).length > 0) return isShared && sharers.some(runsInAnotherPod);
    return isShared || isHostLocal(first.address) || first.address === 'localhost';
  };
  return groups(live, formatEndpoint).filter(isWrong).flat();
}

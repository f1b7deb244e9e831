/**
 * Collects what one fence knows about dskit's partition rings. It also lists the keys in the app's KV store that the
 * fence cannot parse. Strings are not escaped.
 */

import type { KvKey } from '../../core/gossip/instances.ts';
import { PARTITION_RING_CODEC } from '../../core/protocol/dskit-partitions.ts';
import { RING_CODEC } from '../../core/protocol/dskit-ring.ts';
import type { CodecReason } from '../../core/protocol/reason.ts';
import { ownershipLookup } from '../adoption/readiness/ownership.ts';
import { isWithinWindow, knowsMembers } from '../adoption/readiness/situation.ts';
import type { FenceState } from '../fence/state.ts';
import type { OwnerInstance, PartitionRing } from './partitions.ts';

export interface PartitionFacts {
  /** The partition rings for which the fence has data that is complete and recent enough to evaluate. */
  readonly rings: readonly PartitionRing[];
  /** The hash ring instances that may own partitions. Empty if `rings` is empty. */
  readonly instances: readonly OwnerInstance[];
  readonly unreadRings: readonly { readonly key: string; readonly reason: CodecReason }[];
  /** The keys in the app's KV store that hold neither a hash ring nor a partition ring. */
  readonly otherKeys: readonly Pick<KvKey, 'key' | 'codec'>[];
}

export const NO_PARTITION_FACTS: PartitionFacts = { rings: [], instances: [], unreadRings: [], otherKeys: [] };

export function partitionFactsOf({ inspection: { gossip }, adoption, context }: FenceState): PartitionFacts {
  if (gossip === undefined) return NO_PARTITION_FACTS;
  const nowMs = context.now();
  const situation = adoption.evidence.situation();
  const { keys, instances } = gossip.instances(nowMs);
  const all = gossip.partitionRings();
  const rings = knowsMembers(situation) ? all.filter(({ wholeMs }) => isWithinWindow(wholeMs, situation)) : [];
  const unreadRings = all.flatMap(({ key, unread }) =>
    unread !== undefined && isWithinWindow(unread.atMs, situation) ? { key, reason: unread.reason } : [],
  );
  const otherKeys = keys.filter(
    ({ key, codec, deleted }) => key !== '' && !deleted && codec !== RING_CODEC && codec !== PARTITION_RING_CODEC,
  );
  if (rings.length === 0) return { ...NO_PARTITION_FACTS, unreadRings, otherKeys };
  const ownershipOfMember = ownershipLookup(gossip.signs(nowMs), situation.evidence);
  return {
    rings,
    instances: instances.map(({ id, ip, state, latestTimestamp }) => ({
      id,
      heartbeatS: latestTimestamp,
      hasLeft: state === 'LEFT',
      isForeign: ownershipOfMember(id, ip).is === 'foreign',
    })),
    unreadRings,
    otherKeys,
  };
}

/**
 * Checks dskit's partition rings for partitions without a live owner, and for owners that belong to another cluster.
 * Both the fences and `ringfence check` use this. No I/O.
 *
 * When a partition has no live owner, dskit was observed to behave as follows:
 * - Tempo queries every partition, so its queries fail whatever the partition's state is.
 * - A query with a lookback period fails if the partition is active. If the partition is inactive, the query fails
 *   until the lookback period is over.
 * - Starting the owner again fixes queries at once. This is the only immediate fix.
 * - Making the partition inactive (`change_state`) does not fix queries by itself. They work again once the partition
 *   is deleted. Any other partition's lifecycler deletes a partition that has been inactive for
 *   `delete_inactive_partition_after` (13 hours by default).
 * - A partition is never deleted while it has a registered owner, and an owner that was killed stays registered. No
 *   admin page removes an owner or deletes a partition. The owner must start again, and then remove itself in a
 *   graceful shutdown.
 *
 * Ringfence normally reports a missing owner after 1 minute. It waits 10 minutes instead if the owner may come back:
 * its pod exists, its StatefulSet is waiting for an earlier pod, or the fence has no list of pods.
 */

import { groups } from '../../base/process/group-by.ts';
import { instanceIds } from '../../core/gossip/gossip.ts';
import type { Partition, PartitionOwner, PartitionRingDesc } from '../../core/protocol/dskit-partitions.ts';
import { isStale, RESTART_MAX_S, type RingPod, splitOrdinal } from './orphans.ts';

/**
 * A partition ring with its key. The ring must include its tombstones. They show when an owner left, and that time
 * distinguishes a restart from a scale-down.
 */
export interface PartitionRing extends PartitionRingDesc {
  /** The key under which the partition ring is stored in dskit's KV store. */
  readonly key: string;
}

/** An instance in any hash ring that is in the same KV store as the partition rings. */
export interface OwnerInstance {
  readonly id: string;
  /** The instance's last heartbeat, in Unix seconds. */
  readonly heartbeatS: number;
  readonly hasLeft: boolean;
  /** Whether the instance is proven to belong to another cluster. */
  readonly isForeign: boolean;
}

export interface PartitionContext {
  readonly instances: readonly OwnerInstance[];
  /** The members that are alive. `isForeign` means proven to belong to another cluster. */
  readonly members: readonly { readonly name: string; readonly isForeign: boolean }[];
  /** The ring's pods, including those that do not run yet. Empty if they are not known. */
  readonly pods: readonly RingPod[];
  /** The current time, in Unix seconds. */
  readonly nowS: number;
}

/** A partition without a live owner. Its strings are not escaped. */
export interface UnownedPartition extends Partition {
  readonly key: string;
  /** The IDs of the owners that are still registered. None of them is alive. */
  readonly deadOwners: readonly string[];
  /**
   * A pod that should own the partition, but has not registered as an owner within RESTART_MAX_S. If this is set, that
   * pod is the reason why the partition has no owner.
   */
  readonly pod: string | undefined;
  /**
   * Whether queries are certain to fail. This is false if queries fail only until the app's lookback period ends,
   * because that period may already have ended.
   */
  readonly failsQueries: boolean;
}

/** A partition owner that belongs to another cluster. Its strings are not escaped. */
export interface ForeignOwner {
  readonly key: string;
  readonly id: string;
  /** The ID of the foreign instance. */
  readonly instanceId: string;
  readonly partition: number;
}

export interface PartitionProblems {
  readonly unowned: readonly UnownedPartition[];
  readonly foreignOwners: readonly ForeignOwner[];
}

/**
 * How long a partition may lack a live owner before Ringfence reports it. The wait allows for gossip delays. If a pod
 * may still start and own the partition, RESTART_MAX_S applies instead.
 */
export const UNOWNED_GRACE_S = 60;

/** The longest default lookback period, Mimir's `query_ingesters_within`, in seconds. */
const LOOKBACK_MAX_S = 13 * 3_600;

/** The key of Tempo's partition ring, without its prefix. Tempo queries every partition, whatever its state. */
const TEMPO_KEY = 'livestore-partitions';

export function checkPartitions(rings: readonly PartitionRing[], context: PartitionContext): PartitionProblems {
  const ids = indexIds(context);
  return {
    unowned: rings.flatMap((ring) => unownedPartitions(ring, ids, context)),
    foreignOwners: rings.flatMap((ring) => foreignOwners(ring, ids)),
  };
}

interface IdIndex {
  readonly live: ReadonlySet<string>;
  readonly own: ReadonlySet<string>;
  readonly foreign: ReadonlySet<string>;
  readonly heartbeatS: ReadonlyMap<string, number>;
  /**
   * Whether members are named after their instances or pods. If so, a live partition owner can be found by name in the
   * member list.
   */
  readonly haveMembersIds: boolean;
}

function indexIds({ instances, members, pods, nowS }: PartitionContext): IdIndex {
  const live = new Set<string>();
  const own = new Set(pods.map(({ name }) => name));
  const foreign = new Set<string>();
  const heartbeatS = new Map<string, number>();
  for (const instance of instances) {
    const { id } = instance;
    (instance.isForeign ? foreign : own).add(id);
    heartbeatS.set(id, Math.max(instance.heartbeatS, heartbeatS.get(id) ?? 0));
    if (!instance.hasLeft && !isStale(instance, nowS)) live.add(id);
  }
  const haveMembersIds = members.some(({ name }) => instanceIds(name).some((id) => own.has(id)));
  // A partition's owner also counts as live if an alive member has its name. Hash ring heartbeats are not enough, for
  // two reasons. They can be turned off, and a starting owner registers in the partition ring before it registers in
  // the hash ring.
  for (const { name, isForeign } of members) {
    for (const id of instanceIds(name)) {
      live.add(id);
      if (!isForeign) own.add(id);
    }
  }
  return { live, own, foreign, heartbeatS, haveMembersIds };
}

function instanceIdOf({ id, partition }: PartitionOwner): string {
  const suffix = `/${partition}`;
  return id.endsWith(suffix) ? id.slice(0, -suffix.length) : id;
}

/**
 * Returns the partition owners that belong to another cluster. An owner has an ID but no address, and two clusters can
 * use the same IDs. So an owner counts as foreign only if our own cluster does not use its ID too.
 */
function foreignOwners({ key, owners }: PartitionRing, ids: IdIndex): ForeignOwner[] {
  return owners
    .filter(({ isDeleted }) => !isDeleted)
    .map((owner) => ({ key, id: owner.id, instanceId: instanceIdOf(owner), partition: owner.partition }))
    .filter(({ instanceId }) => ids.foreign.has(instanceId) && !ids.own.has(instanceId))
    .sort((a, b) => (a.id < b.id ? -1 : 1));
}

function unownedPartitions(ring: PartitionRing, ids: IdIndex, { pods, nowS }: PartitionContext): UnownedPartition[] {
  const ownerIds = ring.owners.map(instanceIdOf);
  // Whether we have any way to tell that an owner is alive. The owners' hash ring may be in another KV store, where we
  // cannot see their heartbeats. The only evidence is then a member that has the owner's name. If we have no way to
  // tell, every registered owner counts as alive.
  const canSeeOwners = ids.haveMembersIds || ownerIds.some((id) => ids.own.has(id) || ids.foreign.has(id));
  const ownersByPartition = new Map(
    groups(ring.owners, ({ partition }) => String(partition)).map((same) => [same[0].partition, same]),
  );
  const ownerPods = findOwnerPods(ownerIds, pods);
  const unowned: UnownedPartition[] = [];
  for (const partition of ring.partitions) {
    const effect = effectOnQueries(ring.key, partition, nowS);
    const owners = ownersByPartition.get(partition.id) ?? [];
    const registered = owners.filter(({ isDeleted }) => !isDeleted);
    if (effect === 'none' || registered.some((owner) => !canSeeOwners || ids.live.has(instanceIdOf(owner)))) continue;
    const lastOwnedS = owners.reduce(
      (latest, owner) => Math.max(latest, owner.updatedS, ids.heartbeatS.get(instanceIdOf(owner)) ?? 0),
      0,
    );
    const pod = ownerPods.byOrdinal.get(partition.id);
    const mayComeBack = pod !== undefined || ownerPods.lowestUnready < partition.id || ownerPods.byOrdinal.size === 0;
    if (nowS - lastOwnedS <= (mayComeBack ? RESTART_MAX_S : UNOWNED_GRACE_S)) continue;
    unowned.push({
      ...partition,
      key: ring.key,
      deadOwners: registered.map(({ id }) => id).sort(),
      pod,
      failsQueries: effect === 'fail',
    });
  }
  return unowned.sort((a, b) => a.id - b.id);
}

function effectOnQueries(key: string, { state, stateChangedS }: Partition, nowS: number): 'fail' | 'may_fail' | 'none' {
  if (state === 'deleted') return 'none';
  if (state === 'active' || key.endsWith(TEMPO_KEY)) return 'fail';
  return state === 'inactive' && nowS - stateChangedS <= LOOKBACK_MAX_S ? 'may_fail' : 'none';
}

interface OwnerPods {
  /**
   * Maps each StatefulSet ordinal to a pod's name. The ordinal is also the ID of the pod's partition. Empty if the
   * owners' pods are not known.
   */
  readonly byOrdinal: ReadonlyMap<number, string>;
  /**
   * The lowest ordinal of an unready pod, or Infinity if all are ready. A StatefulSet creates a pod only once the pods
   * before it are ready.
   */
  readonly lowestUnready: number;
}

/** Finds the pods of the StatefulSets that the owners belong to. There is one StatefulSet for each zone. */
function findOwnerPods(ownerIds: readonly string[], pods: readonly RingPod[]): OwnerPods {
  const statefulSets = new Set(ownerIds.map((id) => splitOrdinal(id)?.statefulSet));
  const byOrdinal = new Map<number, string>();
  let lowestUnready = Number.POSITIVE_INFINITY;
  for (const { name, ready } of pods) {
    const parts = splitOrdinal(name);
    if (parts === undefined || !statefulSets.has(parts.statefulSet)) continue;
    byOrdinal.set(parts.ordinal, name);
    if (!ready) lowestUnready = Math.min(lowestUnready, parts.ordinal);
  }
  return { byOrdinal, lowestUnready };
}

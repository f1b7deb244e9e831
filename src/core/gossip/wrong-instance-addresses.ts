/** Finds the instances in hash rings that have registered an address at which the other members cannot reach them. */
import type { KvInstance } from './instances.ts';
import { isAliveOrSuspect, type Member } from './members.ts';
import { isHostLocal } from './wrong-addresses.ts';

/** An instance counts as running for this long after a new heartbeat. This is dskit's default heartbeat timeout. */
const RUNNING_MS = 60_000;

/**
 * Two instances count as sharing an address once both have sent heartbeats from it for this long. An instance and its
 * replacement overlap only briefly.
 */
const OVERLAP_MS = 30_000;

type Instance = Pick<KvInstance, 'key' | 'address' | 'ip' | 'state' | 'firstSeenMs' | 'heartbeatMs'>;

/**
 * Returns the hash ring instances that registered a wrong address. An address is wrong if several running instances
 * share it. In a ring that spans several hosts, an address is also wrong if it works only within one host, such as
 * 127.0.0.1. `leadsHere` recognises an instance that runs on another host but registered one of this host's addresses.
 */
export function withWrongAddress<One extends Instance>(
  instances: readonly One[],
  members: readonly Pick<Member, 'address' | 'state'>[],
  nowMs: number,
  leadsHere: (instance: One) => boolean,
): ReadonlySet<One> {
  const running = instances.filter(
    ({ state, heartbeatMs }) => state !== 'LEFT' && heartbeatMs > 0 && nowMs - heartbeatMs <= RUNNING_MS,
  );
  const hosts = new Set(
    members.filter(isAliveOrSuspect).flatMap(({ address }) => (isHostLocal(address) ? [] : address)),
  );
  const hostLocal = hosts.size > 1 ? running.filter(({ ip = '' }) => isHostLocal(ip)) : [];
  const byAddress = Map.groupBy(running, ({ key, address }) => JSON.stringify([key, address]));
  return new Set([...hostLocal, ...running.filter(leadsHere), ...[...byAddress.values()].flatMap(concurrent)]);
}

function concurrent<One extends Instance>(atOneAddress: readonly One[]): readonly One[] {
  const newestMs = atOneAddress.reduce((latest, { firstSeenMs }) => Math.max(latest, firstSeenMs), 0);
  const overlapping = atOneAddress.filter(({ heartbeatMs }) => heartbeatMs - newestMs >= OVERLAP_MS);
  return overlapping.length > 1 ? overlapping : [];
}

/**
 * dskit never deletes the KV key of a hash ring. When a component is turned off or moves to another key prefix, its
 * last instances stay in gossip for ever. These instances do no harm, and none of the app's status pages can remove
 * them.
 */
import { hashRingRows } from './hash-ring-table.ts';
import { HEARTBEAT_MS, type KvInstance } from './instances.ts';

type Heartbeat = Pick<KvInstance, 'key' | 'state' | 'latestTimestamp'>;

/** Returns the KV keys of the hash rings in which at least one instance has a recent heartbeat. */
export function keysWithHeartbeats(instances: readonly Heartbeat[], wallMs: number): ReadonlySet<string> {
  const recent = instances.filter(
    ({ state, latestTimestamp }) => state !== 'LEFT' && wallMs - latestTimestamp * 1_000 <= HEARTBEAT_MS,
  );
  return new Set(recent.map(({ key }) => key));
}

/**
 * Returns the KV keys of the hash rings that appear to be unused, because none of their instances sends heartbeats.
 * Hash rings that hold data, such as the ingesters' hash ring, need more evidence. Their missing heartbeats may mean an
 * outage, and gossip does not show whether anything still reads them. Such a hash ring counts as unused only if it
 * appears to have a replacement: another hash ring that holds data and has heartbeats.
 */
export function unusedKeys(instances: readonly Heartbeat[], wallMs: number): ReadonlySet<string> {
  const live = keysWithHeartbeats(instances, wallMs);
  // If no hash ring has a recent heartbeat, heartbeats may simply be turned off, so no key is reported as unused.
  if (live.size === 0) return live;
  const silent = [...new Set(instances.map(({ key }) => key))].filter((key) => !live.has(key));
  return new Set([...live].some(holdsData) ? silent : silent.filter((key) => !holdsData(key)));
}

function holdsData(key: string): boolean {
  return hashRingRows(key).some((row) => row.holdsData);
}

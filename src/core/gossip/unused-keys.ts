/**
 * dskit never deletes the KV key of a hash ring. When a component is turned off or moves to another key prefix, its
 * last instances stay in gossip for ever. These instances do no harm, and none of the app's status pages can remove
 * them.
 */
import { hashRingRows } from './hash-ring-table.ts';
import { HEARTBEAT_MS, type KvInstance } from './instances.ts';

type Heartbeat = Pick<KvInstance, 'key' | 'state' | 'latestTimestamp'>;

/** The keys in which some instance has a recent heartbeat. */
export function keysWithHeartbeats(instances: readonly Heartbeat[], wallMs: number): ReadonlySet<string> {
  const recent = instances.filter(
    ({ state, latestTimestamp }) => state !== 'LEFT' && wallMs - latestTimestamp * 1_000 <= HEARTBEAT_MS,
  );
  return new Set(recent.map(({ key }) => key));
}

/**
 * Returns the KV keys that no component appears to use any more. Gossip shows who writes a key, but not who reads it.
 * So if a hash ring of ingesters has no heartbeats, it counts as an outage rather than as unused. The exception is when
 * another hash ring that holds data has replaced it.
 */
export function unusedKeys(instances: readonly Heartbeat[], wallMs: number): ReadonlySet<string> {
  const live = keysWithHeartbeats(instances, wallMs);
  // Heartbeats can be turned off, in which case their age is meaningless.
  if (live.size === 0) return live;
  const silent = [...new Set(instances.map(({ key }) => key))].filter((key) => !live.has(key));
  return new Set([...live].some(holdsData) ? silent : silent.filter((key) => !holdsData(key)));
}

function holdsData(key: string): boolean {
  return hashRingRows(key).some((row) => row.holdsData);
}

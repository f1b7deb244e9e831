/**
 * dskit never deletes the key of a hash ring. When a component is turned off or moves to another prefix, its last
 * instances stay in gossip for ever, where they do no harm and no page can remove them.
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
 * Returns the keys that no component appears to use any more. Gossip shows who writes a key, but not who reads it. A
 * hash ring of ingesters without heartbeats therefore counts as an outage, unless another hash ring that holds data has
 * replaced it.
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

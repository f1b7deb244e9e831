/**
 * Reads dskit's hash rings and partition rings from the members of one memberlist cluster. Gossip replicates this data
 * to every member, so querying one member is enough.
 */

import { groups } from '../../base/process/group-by.ts';
import { isStale } from '../../control/ring/orphans.ts';
import { hashRingRows, pagesOf } from '../../core/gossip/hash-ring-table.ts';
import { HEARTBEAT_MS } from '../../core/gossip/instances.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { PartitionRingDesc } from '../../core/protocol/dskit-partitions.ts';
import { BUFFERED_MAX_BYTES, type PageLimits } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { COMPONENT_LABEL } from '../../modes/gateway/members/known-apps.ts';
import { peerIndexOf } from './endpoints.ts';
import type { RingPage } from './forget-command.ts';
import { type HashRing, type HashRings, instancesWithoutMember } from './instances.ts';
import { type Instance, readHashRing, readPartitionRing, readRingPage } from './pages.ts';
import type { PodClient, PodSession } from './pod-client.ts';
import { type ReadPod, TIME_IS_OVER, whyUnread } from './read-pod.ts';
import { type CheckedRing, podsOf } from './rings.ts';

/** The limits for reading one hash ring. A hash ring of 500 instances with 512 tokens each is about 3 MB. */
const LIMITS: PageLimits = { maxMs: 5_000, maxBytes: BUFFERED_MAX_BYTES };
/** The maximum number of keys to read. The apps have up to ten hash rings. */
const KEYS_MAX = 32;
/**
 * The check requests the hash rings from at most `members` members. It searches at most `components` app components for
 * the HTTP page that lets a user remove an instance from a hash ring.
 */
const TRIED_MAX = { members: 2, components: 16 } as const;

export interface ReadMember {
  readonly pod: Pod;
  readonly reading: ReadPod;
}

/** Returns undefined if no member has a dskit key-value store, as in a ring of Alertmanagers. Never rejects. */
export async function readHashRings(
  client: PodClient,
  members: readonly ReadMember[],
  ring: CheckedRing,
  deadline: AbortSignal,
): Promise<HashRings | undefined> {
  // Prefer members with the longest member list, because one that has just started may not know all instances yet.
  const informed = members
    .filter(({ reading }) => reading.store !== undefined)
    .sort((a, b) => b.reading.members.length - a.reading.members.length);
  let store: Store | undefined;
  for (const member of informed.slice(0, TRIED_MAX.members)) {
    store = await readStore(client, member, deadline);
    if ((store.hashRings.whyUnread ?? store.partitionRings.whyUnread) === undefined || deadline.aborted) break;
  }
  if (store === undefined) return undefined;
  const { reading, hashRings, partitionRings } = store;
  const { nowS = Number.NaN, otherKeys = [] } = reading.store ?? {};
  const { values } = hashRings;
  const hasHeartbeat = (instance: Instance) => !isStale(instance, nowS, HEARTBEAT_MS / 1_000);
  const keysInUse = [...values].filter(([, instances]) => instances.some(hasHeartbeat)).map(([key]) => key);
  const pods = podsOf(ring);
  const rings: HashRing[] = [];
  for (const [key, instances] of values) {
    const orphans = instancesWithoutMember(instances, reading.members, peerIndexOf(ring), nowS);
    const podless = orphans.filter(({ id }) => !pods.some(({ name }) => name === id));
    const page =
      podless[0] && (await findPage(client, key, podless[0].id, likelyServersFirst(informed, instances), deadline));
    rings.push({
      key,
      instances,
      rows: hashRingRows(key, keysInUse),
      page: page === 'none' ? undefined : page,
      isUnused: page === 'none' && !keysInUse.includes(key) && podless.length === orphans.length,
    });
  }
  return {
    rings,
    nowS,
    whyUnread: hashRings.whyUnread,
    partitionRings: Array.from(partitionRings.values, ([key, value]) => ({ key, ...value })),
    whyPartitionsUnread: partitionRings.whyUnread,
    otherKeys,
  };
}

/** The content of one member's dskit key-value store. */
interface Store {
  readonly reading: ReadPod;
  readonly hashRings: Values<readonly Instance[]>;
  readonly partitionRings: Values<PartitionRingDesc>;
}

interface Values<Value> {
  /** Maps each key in dskit's KV store to its value. */
  readonly values: ReadonlyMap<string, Value>;
  /** Set if some keys could not be read. */
  readonly whyUnread: string | undefined;
}

interface Format<Value> {
  readonly name: string;
  read(text: string): Value | undefined;
}

const HASH_RING = { name: 'a hash ring', read: readHashRing };
const PARTITION_RING = { name: 'a partition ring', read: readPartitionRing };

function readStore(client: PodClient, { pod, reading }: ReadMember, deadline: AbortSignal): Promise<Store> {
  const { keys = [], partitionKeys = [] } = reading.store ?? {};
  return client.visit(pod, reading.httpPort, deadline, async (session) => ({
    reading,
    hashRings: await readValues(session, keys, HASH_RING, deadline),
    partitionRings: await readValues(session, partitionKeys, PARTITION_RING, deadline),
  }));
}

async function readValues<Value>(
  session: PodSession,
  keys: readonly string[],
  format: Format<Value>,
  deadline: AbortSignal,
): Promise<Values<Value>> {
  const { pod } = session.server();
  const values = new Map<string, Value>();
  let why = keys.length > KEYS_MAX ? `${pod.name} has more than ${KEYS_MAX} keys` : undefined;
  for (const key of keys.slice(0, KEYS_MAX)) {
    const page = await session.get(`/memberlist?${new URLSearchParams({ viewKey: key, format: 'json' })}`, LIMITS);
    const value = page instanceof ApiError ? undefined : format.read(page);
    if (value !== undefined) values.set(key, value);
    else if (deadline.aborted) return { values, whyUnread: TIME_IS_OVER };
    else why ??= whyUnread(`the key ${escapeText(key)} at ${pod.name}`, page, format.name);
  }
  return { values, whyUnread: why };
}

/**
 * Returns one pod per component. Components that are in the hash ring come first, because they usually serve its page.
 */
function likelyServersFirst(all: readonly ReadMember[], instances: readonly Instance[]): readonly ReadMember[] {
  const ids = new Set(instances.map(({ id }) => id));
  const isInstance = ({ pod }: ReadMember) => Number(ids.has(pod.name));
  // Grafana's jsonnet sets the pod label `name` to the component's name followed by the zone.
  const componentOf = ({ pod: { labels } }: ReadMember) =>
    (labels[COMPONENT_LABEL] ?? labels['name'] ?? '').replace(/-zone-\w+$/, '');
  return groups(
    all.toSorted((a, b) => isInstance(b) - isInstance(a)),
    componentOf,
  ).map(([first]) => first);
}

/**
 * Finds the HTTP page of a hash ring. Only some components serve such a page, and each shows the hash ring that it
 * currently uses, which may be stored under another key. A page therefore matches only if it lists the instance `id`.
 * Returns `none` if no component has a matching page, and undefined if some components did not respond.
 */
async function findPage(
  client: PodClient,
  key: string,
  id: string,
  servers: readonly ReadMember[],
  deadline: AbortSignal,
): Promise<RingPage | 'none' | undefined> {
  let haveAllAnswered = servers.length <= TRIED_MAX.components;
  for (const { pod, reading } of servers.slice(0, TRIED_MAX.components)) {
    const found = await client.visit(pod, reading.httpPort, deadline, async (session) => {
      for (const path of pagesOf(hashRingRows(key))) {
        const page = await session.get(path, LIMITS);
        if (typeof page === 'string' && readRingPage(page)?.includes(id)) return { server: session.server(), path };
        haveAllAnswered &&= typeof page === 'string' || page.status === 404;
      }
      return undefined;
    });
    if (found !== undefined) return found;
  }
  return haveAllAnswered ? 'none' : undefined;
}

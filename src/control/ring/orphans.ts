/**
 * Finds the hash ring instances that have no member. It also helps to build the request that tells the app to forget
 * such an instance. Both the fences and `ringfence check` use this. No I/O.
 */

import { instanceIds } from '../../core/gossip/gossip.ts';
import type { HashRingRow } from '../../core/gossip/hash-ring-table.ts';
import { encodeText } from '../../core/protocol/codec/text.ts';

/** An instance that is registered in a hash ring and has not left it. */
export interface ListedInstance {
  readonly id: string;
  /** The instance's IP address. Undefined if the instance registered with a host name instead. */
  readonly ip: string | undefined;
  /** Its last heartbeat, in Unix seconds. */
  readonly heartbeatS: number;
  /** Whether it is in the state LEAVING, as an ingester is before a restart. */
  readonly isLeaving: boolean;
}

export interface ListedHashRing {
  /** The hash ring's key in dskit's KV store. */
  readonly key: string;
  readonly instances: readonly ListedInstance[];
  /** The entries of HASH_RINGS that could be this hash ring. Empty if none has `key`. */
  readonly rows: readonly HashRingRow[];
}

/** A pod of the ring, which may not be running yet. */
export interface RingPod {
  readonly name: string;
  readonly namespace?: string;
  readonly node?: string | undefined;
  readonly addresses?: readonly string[];
  readonly ready?: true;
}

/**
 * dskit's default heartbeat timeout. A user may have made heartbeats less frequent or turned them off, so an older
 * heartbeat does not prove that a hash ring instance is dead. The heartbeat's age therefore matters only if no gossip
 * member has the instance's name.
 */
const HEARTBEAT_TIMEOUT_S = 60;
/** How long a restart may take, in seconds. */
export const RESTART_MAX_S = 600;

export const isStale = (
  { heartbeatS }: Pick<ListedInstance, 'heartbeatS'>,
  nowS: number,
  maxS = HEARTBEAT_TIMEOUT_S,
): boolean => nowS - heartbeatS > maxS;

/**
 * Returns the hash ring instances that match no gossip member. An instance matches a member that has the same name or
 * the same address. However, a new member may have taken over a dead instance's address. So if the instances are named
 * after their members, an instance with a stale heartbeat can match only by name.
 */
export function withoutMember<Instance extends ListedInstance>(
  instances: readonly Instance[],
  members: readonly { readonly name: string; readonly address: string }[],
  nowS: number,
): readonly Instance[] {
  const ids = new Set(members.flatMap(({ name }) => instanceIds(name)));
  const addresses = new Set<string | undefined>(members.map(({ address }) => address));
  const haveNames = instances.some(({ id }) => ids.has(id));
  return instances.filter((one) => !ids.has(one.id) && !(addresses.has(one.ip) && !(haveNames && isStale(one, nowS))));
}

/**
 * Returns how many seconds to wait before a hash ring instance that matches no gossip member counts as dead. During
 * that time, the instance may come back, or the app may forget it automatically. The result is infinite if a pod with
 * the instance's name exists, and 0 if waiting will not help. `pods` is empty if the pods are unknown.
 */
export function gracePeriodS(
  { id, isLeaving }: ListedInstance,
  ring: ListedHashRing,
  pods: readonly RingPod[],
): number {
  const names = new Set(pods.map(({ name }) => name));
  if (names.has(id)) return Number.POSITIVE_INFINITY;
  const autoForget = autoForgetS(ring);
  if (autoForget !== undefined) return Math.max(RESTART_MAX_S, autoForget + HEARTBEAT_TIMEOUT_S);
  const unready = pods.filter(({ ready }) => !ready);
  // The instance has no pod now, but its pod may still be created. A StatefulSet creates a pod only once the earlier
  // pods are ready. So if instances are named after pods, `ingester-2` may come back as long as `ingester-1` is
  // unready. If instances are not named after pods, any unready pod could be the instance's pod.
  const mayComeBack = ring.instances.some((one) => names.has(one.id))
    ? unready.some(({ name }) => precedes(name, id))
    : isLeaving || unready.length > 0;
  return mayComeBack || ring.rows.length === 0 ? RESTART_MAX_S : 0;
}

/**
 * Some apps forget a dead instance automatically. Returns after how many seconds, or undefined if the app never does.
 * If the hash ring could belong to several apps, returns the longest of their times.
 */
export function autoForgetS({ rows }: ListedHashRing): number | undefined {
  const minutes = rows.flatMap(({ forgetsAfterMinutes }) =>
    forgetsAfterMinutes === 'never' ? [] : forgetsAfterMinutes,
  );
  return minutes.length === 0 ? undefined : 60 * Math.max(...minutes);
}

function precedes(pod: string, other: string): boolean {
  const first = splitOrdinal(pod);
  const second = splitOrdinal(other);
  return first !== undefined && first.statefulSet === second?.statefulSet && first.ordinal < second.ordinal;
}

/** Splits the name of a StatefulSet's pod. Undefined if the name does not have that form. */
export function splitOrdinal(name: string): { readonly statefulSet: string; readonly ordinal: number } | undefined {
  const at = name.lastIndexOf('-');
  const digits = name.slice(at + 1);
  return at > 0 && /^\d+$/.test(digits) ? { statefulSet: name.slice(0, at), ordinal: Number(digits) } : undefined;
}

/**
 * Encodes an instance ID. Any peer can choose an ID, so the result must contain no character that is special in a URL,
 * a shell or a terminal.
 */
export function percentEncoded(id: string): string {
  const encode = (byte: number) => `%${byte.toString(16).padStart(2, '0')}`;
  return id.replace(/[^\w.-]+/g, (part) => Array.from(encodeText(part), encode).join(''));
}

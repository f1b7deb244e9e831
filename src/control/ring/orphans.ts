/** The instances in dskit's hash rings that have no member, and the apps' own request that forgets one. Fences and `ringfence check` both go by this. Pure. */

import { instanceIds } from '../../core/gossip/gossip.ts';
import { encodeText } from '../../core/protocol/codec/text.ts';

/** An instance of a hash ring that has not left. */
export interface ListedInstance {
  readonly id: string;
  /** Undefined where the instance has a host name. */
  readonly ip: string | undefined;
  /** Its last heartbeat, in Unix seconds. */
  readonly heartbeatS: number;
  /** Whether it has said goodbye, as an ingester does before a restart. */
  readonly isLeaving: boolean;
}

/** A pod of the ring, also one that does not run yet. */
export interface RingPod {
  readonly name: string;
  readonly ready?: true;
}

/** dskit's default heartbeat timeout, in seconds. Heartbeats may be rarer or off, so their age counts only for an instance without a member. */
const HEARTBEAT_TIMEOUT_S = 60;
/** How long a restart may take, and how long the apps may take to forget an instance by themselves, in seconds. */
export const RESTART_MAX_S = 600;

export const isStale = (
  { heartbeatS }: Pick<ListedInstance, 'heartbeatS'>,
  nowS: number,
  maxS = HEARTBEAT_TIMEOUT_S,
): boolean => nowS - heartbeatS > maxS;

/** The instances that no member stands for. Where instances have their members' names, a new member at a dead one's address does not stand for it. */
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
 * What becomes of an instance without a member. `has_pod`: it keeps its entry for that pod, and must not be forgotten. `may_end`: it may come back, or the
 * app may forget it, within RESTART_MAX_S. `stays`: nothing will end it. `ring` has all instances of its hash ring, and `pods` is empty where they are not known.
 */
export function prospectOf(
  { id, isLeaving }: ListedInstance,
  ring: { readonly key: string; readonly instances: readonly ListedInstance[] },
  pods: readonly RingPod[],
): 'has_pod' | 'may_end' | 'stays' {
  const names = new Set(pods.map(({ name }) => name));
  if (names.has(id)) return 'has_pod';
  const unready = pods.filter(({ ready }) => !ready);
  // A StatefulSet creates a pod only once those before it are ready. Instances without their pods' names could be those of any pod.
  const mayComeBack = ring.instances.some((one) => names.has(one.id))
    ? unready.some(({ name }) => precedes(name, id))
    : isLeaving || unready.length > 0;
  // Only ingesters hold data that nobody else has. The apps forget most other instances by themselves, or work around them.
  return mayComeBack || !isOfIngesters(ring.key) ? 'may_end' : 'stays';
}

function precedes(pod: string, other: string): boolean {
  const [[, set, ordinal] = [], [, otherSet, otherOrdinal] = []] = [pod, other].map(
    (name) => /^(.*)-(\d+)$/.exec(name) ?? [],
  );
  return set === otherSet && Number(ordinal) < Number(otherOrdinal);
}

function isOfIngesters(key: string): boolean {
  return key.split('/').at(-1) === 'ring' && !key.startsWith('rulers/');
}

/** The paths at which Cortex, Mimir, Loki, Tempo or Pyroscope may serve the page of the hash ring with this key. */
export function pagePathsOf(key: string): readonly string[] {
  const name = key.split('/').at(-1) ?? '';
  if (name === 'ring') return isOfIngesters(key) ? ['/ingester/ring', '/ring'] : ['/ruler/ring'];
  if (name === 'alertmanager') return ['/multitenant_alertmanager/ring'];
  return /^[a-z-]+$/.test(name) ? [...new Set([`/${name}/ring`, `/${name.replaceAll('-', '')}/ring`])] : [];
}

/** Anybody who can gossip may have chosen an id, so none of its characters may mean anything to a URL, a shell or a terminal. */
export function percentEncoded(id: string): string {
  const encode = (byte: number) => `%${byte.toString(16).padStart(2, '0')}`;
  return id.replace(/[^\w.-]+/g, (part) => Array.from(encodeText(part), encode).join(''));
}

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
}

/** dskit's default heartbeat timeout, in seconds. Heartbeats may be rarer or off, so their age counts only for an instance without a member. */
const HEARTBEAT_TIMEOUT_S = 60;
/** An instance keeps its entry while its pod restarts. It is named only if that takes longer than this, in seconds. */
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

/** The paths at which Cortex, Mimir, Loki, Tempo or Pyroscope may serve the page of the hash ring with this key. */
export function pagePathsOf(key: string): readonly string[] {
  const name = key.split('/').at(-1) ?? '';
  if (key.startsWith('rulers/')) return ['/ruler/ring'];
  if (name === 'ring') return ['/ingester/ring', '/ring'];
  if (name === 'alertmanager') return ['/multitenant_alertmanager/ring'];
  return /^[a-z-]+$/.test(name) ? [...new Set([`/${name}/ring`, `/${name.replaceAll('-', '')}/ring`])] : [];
}

/** Anybody who can gossip may have chosen an id, so none of its characters may mean anything to a URL, a shell or a terminal. */
export function percentEncoded(id: string): string {
  const encode = (byte: number) => `%${byte.toString(16).padStart(2, '0')}`;
  return id.replace(/[^\w.-]+/g, (part) => Array.from(encodeText(part), encode).join(''));
}

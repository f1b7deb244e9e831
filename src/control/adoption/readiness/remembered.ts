/**
 * What outlives a restart of the fence: the members' addresses and names, and when each was last certain. With that the fence admits them while DNS is
 * silent, and finds out whether an address has a new owner.
 */

import { isLiving } from '../../../core/gossip/members.ts';
import { canonicalAddress } from '../../../core/policy/admission.ts';
import type { Evidence } from './evidence.ts';

/** Names that are kept of one address. */
const MEMBERS_MAX = 4;

/** One address. Times in ms, 0 = never. */
export interface Remembered {
  readonly address: string;
  /** When a member of ours was last certainly there. */
  readonly atMs: number;
  /** When it last showed the own label; 0 also where it showed a foreign one later. */
  readonly ownMs: number;
  /** When several members, or a member and a foreigner, were last known to share it. */
  readonly sharedMs: number;
  /** By gossip; empty where it named nobody. */
  readonly members: readonly { readonly name: string; readonly port: number }[];
}

export interface RingNow {
  readonly nowMs: number;
  /** How long anything is remembered, ms. */
  readonly windowMs: number;
  /** What was remembered until now. */
  readonly before: ReadonlyMap<string, Remembered>;
  readonly evidence: readonly Pick<Evidence, 'address' | 'name' | 'port' | 'state' | 'admitted' | 'foreignLabel'>[];
  /** Whether the address is admitted by what was learned since the start. A memory must not confirm itself. */
  isCertain(address: string): boolean;
  isShared(address: string): boolean;
  /** When it last showed the own label, as in Remembered. */
  ownMs(address: string): number;
}

/** What to remember from now on, by address. No time gets later without new evidence. */
export function remember(ring: RingNow): Map<string, Remembered> {
  const { nowMs, windowMs, before } = ring;
  const members = new Map<string, { readonly name: string; readonly port: number }[]>();
  const certain = new Set<string>();
  // An app that restarts in place often leaves many names behind, and only a few are kept.
  const livingFirst = [...ring.evidence].sort((a, b) => Number(isLiving(b)) - Number(isLiving(a)));
  for (const { address, name, port, state, admitted, foreignLabel } of livingFirst) {
    // Gossip may give any bytes as an address.
    if (foreignLabel !== undefined || state === 'left' || canonicalAddress(address) !== address) continue;
    if (admitted && ring.isCertain(address)) certain.add(address);
    const named = members.get(address) ?? [];
    if (name !== undefined && named.length < MEMBERS_MAX) named.push({ name, port });
    members.set(address, named);
  }
  const kept = new Map<string, Remembered>();
  for (const address of new Set([...before.keys(), ...members.keys()])) {
    const old = before.get(address);
    const named = members.get(address) ?? [];
    const ownMs = ring.ownMs(address);
    const atMs = certain.has(address) ? nowMs : Math.max(ownMs, old?.atMs ?? 0);
    if (nowMs - atMs > windowMs) continue;
    const sharedMs = ring.isShared(address) ? nowMs : (old?.sharedMs ?? 0);
    // Gossip names nobody for a while after a start.
    kept.set(address, { address, atMs, ownMs, sharedMs, members: named.length > 0 ? named : (old?.members ?? []) });
  }
  return kept;
}

/** Whether both have the same members at the same addresses. Times do not count. */
export function sameMembers(a: ReadonlyMap<string, Remembered>, b: ReadonlyMap<string, Remembered>): boolean {
  if (a.size !== b.size) return false;
  for (const [address, { members }] of a) {
    const others = b.get(address)?.members;
    if (others?.length !== members.length) return false;
    if (!members.every(({ name, port }, i) => others[i]?.name === name && others[i]?.port === port)) return false;
  }
  return true;
}

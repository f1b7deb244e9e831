/**
 * The member data that survives a restart of the fence: addresses, names, and when each was last confirmed. The fence
 * uses this data to allow members while DNS is unavailable, and to detect that an address was reassigned.
 */

import { isAliveOrSuspect } from '../../../core/gossip/members.ts';
import { canonicalAddress } from '../../../core/policy/admission.ts';
import type { PodRef } from '../../../core/policy/allowances.ts';
import type { Evidence } from './evidence.ts';

const MEMBERS_MAX = 4;

/** The stored data for one address. A time of 0 means never. */
export interface RememberedAddress {
  readonly address: string;
  /** When one of our members was last confirmed at the address. */
  readonly atMs: number;
  /** When the address last sent our label. 0 if it never did, or has sent a foreign label since. */
  readonly ownMs: number;
  /** When the address was last known to be shared by several members, or by a member and a foreign member. */
  readonly sharedMs: number;
  /** The members that gossip listed at the address, if any. */
  readonly members: readonly { readonly name: string; readonly port: number }[];
  /** The members' pod. Only a gateway knows it, and earlier releases do not store it. */
  readonly pod?: PodRef;
}

export interface RememberSources {
  readonly nowMs: number;
  /** How long entries are kept. */
  readonly windowMs: number;
  /** The previous result of `updateRemembered`. */
  readonly before: ReadonlyMap<string, RememberedAddress>;
  readonly evidence: readonly Pick<Evidence, 'address' | 'name' | 'port' | 'state' | 'admitted' | 'foreignLabel'>[];
  /**
   * Whether data received since startup shows that the address is allowed. It is not enough that the fence remembers
   * the address from before. Otherwise a remembered address would keep renewing itself and never expire.
   */
  isCertain(address: string): boolean;
  isShared(address: string): boolean;
  /** When the address last sent our label. 0 if it never did, or has sent a foreign label since. */
  ownMs(address: string): number;
  /** Returns the pod that has the address, or had it recently. */
  holderOf(address: string): PodRef | undefined;
}

/**
 * Combines the stored member data with what the fence knows now, and returns the result by address. A timestamp
 * advances only when there is new evidence.
 */
export function updateRemembered(ring: RememberSources): Map<string, RememberedAddress> {
  const { nowMs, windowMs, before } = ring;
  const members = new Map<string, { readonly name: string; readonly port: number }[]>();
  const certain = new Set<string>();
  // An app that often restarts at the same address can leave many old member names in gossip. Only MEMBERS_MAX names
  // are kept for each address, so sort the alive members first.
  const aliveFirst = [...ring.evidence].sort((a, b) => Number(isAliveOrSuspect(b)) - Number(isAliveOrSuspect(a)));
  for (const { address, name, port, state, admitted, foreignLabel } of aliveFirst) {
    // An address from gossip can contain arbitrary bytes, so only addresses in canonical form are stored.
    if (foreignLabel !== undefined || state === 'left' || canonicalAddress(address) !== address) continue;
    if (admitted && ring.isCertain(address)) certain.add(address);
    const named = members.getOrInsert(address, []);
    if (name !== undefined && named.length < MEMBERS_MAX) named.push({ name, port });
  }
  const kept = new Map<string, RememberedAddress>();
  for (const address of new Set([...before.keys(), ...members.keys()])) {
    const old = before.get(address);
    const named = members.get(address) ?? [];
    const ownMs = ring.ownMs(address);
    const atMs = certain.has(address) ? nowMs : Math.max(ownMs, old?.atMs ?? 0);
    if (nowMs - atMs > windowMs) continue;
    const sharedMs = ring.isShared(address) ? nowMs : (old?.sharedMs ?? 0);
    // For a while after startup, gossip lists no members, so the old names are kept.
    const row = { address, atMs, ownMs, sharedMs, members: named.length > 0 ? named : (old?.members ?? []) };
    // If the address is allowed although its last pod is long gone, it has another owner by now.
    const pod = ring.holderOf(address) ?? (certain.has(address) ? undefined : old?.pod);
    kept.set(address, pod === undefined ? row : { ...row, pod });
  }
  return kept;
}

/** Whether both maps have the same members and pods at the same addresses. Timestamps are ignored. */
export function sameMembers(
  a: ReadonlyMap<string, RememberedAddress>,
  b: ReadonlyMap<string, RememberedAddress>,
): boolean {
  if (a.size !== b.size) return false;
  return a.entries().every(([address, { members, pod }]) => {
    const other = b.get(address);
    if (other?.members.length !== members.length || other.pod?.uid !== pod?.uid) return false;
    return members.every(({ name, port }, i) => other.members[i]?.name === name && other.members[i].port === port);
  });
}

/**
 * Detects ring problems other than foreign members: missing members, members with a different key, and suspicious hash
 * ring instances.
 */

import { wallTime } from '../../base/process/clock.ts';
import { instanceIds, tupleKey } from '../../core/gossip/gossip.ts';
import type { KvInstance } from '../../core/gossip/instances.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import type { MergeWarning } from '../../core/gossip/merge/warnings.ts';
import { unusedKeys } from '../../core/gossip/unused-keys.ts';
import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import { ownershipLookup } from '../adoption/readiness/ownership.ts';
import { MemberAddresses } from '../fence/member-addresses.ts';
import type { FenceState } from '../fence/state.ts';
import type { ClassifiedMember } from './members.ts';
import { isBehindOtherFence, isPresent } from './members.ts';

/** The two sides of a split ring. Names come from gossip, and are not escaped. */
export interface Split {
  /** The alive members of this half. */
  readonly here: readonly { readonly name: string; readonly address: string }[];
  /** The listed members that are running, but are not in this half. They may form several separate groups. */
  readonly apart: readonly { readonly name?: string; readonly address: string }[];
}

/** Returns the split, if the fence's app is running and listed members are running separately from it. */
export function splitOf({ inspection, context, path }: FenceState, { missing }: MemberAddresses): Split | undefined {
  const apart = missing.filter(({ isApart }) => isApart);
  if (apart.length === 0 || path.appUp() === false) return undefined;
  const aliveMembers = inspection.gossip?.members(context.now()).filter(isAliveOrSuspect) ?? [];
  return {
    here: aliveMembers.map(({ name, address }) => ({ name, address })),
    apart: apart.map(({ name, address }) => (name === undefined ? { address } : { name, address })),
  };
}

/** A hash ring instance that does not clearly belong to a member. Its strings are not escaped. */
export interface SuspectInstance extends Pick<KvInstance, 'key' | 'id' | 'address' | 'ip'> {
  /**
   * - `foreign`: it has the name and address of another ring's member.
   * - `wrong_address`: it is running, but the other members cannot reach it at its address.
   * - `outside`: it does not match the allowlist.
   * - `no_member`: it was ours and died, or no alive member has its name or its address.
   * - `unused_key`: no component uses its hash ring any more.
   */
  readonly kind: 'foreign' | 'wrong_address' | 'outside' | 'no_member' | 'unused_key';
  /** The label of a foreign instance's ring, if gossip revealed it. */
  readonly label: Uint8Array | undefined;
}

export function suspectInstancesOf(fence: FenceState, memberAddresses = new MemberAddresses(fence)): SuspectInstance[] {
  const { adoption, context, env } = fence;
  const { gossip } = fence.inspection;
  const nowMs = context.now();
  const instances = gossip?.instances(nowMs).instances.filter(({ state }) => state !== 'LEFT') ?? [];
  if (gossip === undefined || instances.length === 0) return [];
  const standingOf = ownershipLookup(gossip.signs(nowMs), adoption.evidence.situation().evidence);
  const aliveMembers = gossip.members(nowMs).filter(isAliveOrSuspect);
  const addresses = new Set(aliveMembers.map(({ address }) => address));
  const ids = new Set(aliveMembers.flatMap(({ name }) => instanceIds(name)));
  const unused = unusedKeys(instances, wallTime(env.clock, nowMs));
  const wrong = memberAddresses.wrongInstances(instances, aliveMembers);
  return instances.flatMap((instance): SuspectInstance[] => {
    const { key, id, address, ip } = instance;
    const standing = standingOf(id, ip);
    const found = { key, id, address, ip, label: undefined };
    const isApp = ip !== undefined && memberAddresses.isApp(id, ip);
    if (standing.is === 'foreign' && !isApp) return [{ ...found, kind: 'foreign', label: standing.label }];
    if (wrong.has(instance)) return [{ ...found, kind: 'wrong_address' }];
    // The app's own instance may be registered at a different address than the one that the app advertises in gossip.
    // If that address is not allowed, quarantine may remove the instance, so it is reported although it is ours.
    const isAppElsewhere = isApp && ip !== gossip.appAddress();
    const isExplained = ip !== undefined && (isHostLocal(ip) || (memberAddresses.explains(id, ip) && !isAppElsewhere));
    const isOutside = standing.is === 'outside' && (standing.isMisnamed || !isExplained);
    const hasMember = ip === undefined || addresses.has(ip) || ids.has(id);
    if (hasMember && !isOutside && standing.is !== 'former') return [];
    if (unused.has(key)) return [{ ...found, kind: 'unused_key' }];
    return [{ ...found, kind: isOutside ? 'outside' : 'no_member' }];
  });
}

export function foreignAmong(instances: readonly SuspectInstance[]): SuspectInstance[] {
  return instances.filter(({ kind }) => kind === 'foreign');
}

/** Whether the fence's keys decrypt a peer's gossip, but not that of its app. */
export function hasWrongAppKey({ inspection }: FenceState): boolean {
  return inspection.keysMismatch() === true && inspection.peerWithFittingKey() !== undefined;
}

/**
 * Returns the addresses of expected members that cannot exchange encrypted gossip with the app. Members of another ring
 * also have a different key, so an address counts only if it is listed or sends this ring's label. A member that is
 * alive in the ring has recovered, and is excluded.
 */
export function otherKeysOf(fence: FenceState): string[] {
  const { inspection, adoption, context } = fence;
  const apart = inspection.seals?.peers(context.now()).filter(({ state }) => state === 'apart') ?? [];
  if (apart.length === 0 || hasWrongAppKey(fence)) return [];
  const rows = new Map(adoption.evidence.situation().evidence.map((row) => [row.address, row]));
  return apart
    .filter(({ address, frames }) => {
      const row = rows.get(address);
      return row?.state !== 'alive' && (row?.listed === true || frames === 'labelled' || frames === 'both');
    })
    .map(({ address }) => address);
}

/**
 * Returns the disputed members, each with the other ring's escaped label. A member is disputed if it is alive, its
 * ownership is unknown, and another ring lists it too. It raises no merge alarm, because it is unknown which ring had
 * it first. `claims` holds the members that other rings list: it maps a member's `tupleKey` to that ring's label.
 */
export function disputedAmong(
  members: readonly ClassifiedMember[],
  claims: ReadonlyMap<string, Uint8Array>,
): ReadonlyMap<ClassifiedMember, string> {
  const disputed = new Map<ClassifiedMember, string>();
  for (const judged of members) {
    if (judged.belongs !== 'unknown' || !isPresent(judged)) continue;
    const label = claims.get(tupleKey(judged.member));
    if (label !== undefined) disputed.set(judged, escapeBytes(label));
  }
  return disputed;
}

interface Suspicions {
  readonly members: readonly ClassifiedMember[];
  readonly warnings: readonly MergeWarning[];
  readonly disputed: ReadonlyMap<ClassifiedMember, string>;
}

/** Returns the number of members and instances that are listed under the verdict "Foreign members may be in". */
export function countSuspects({ members, warnings, disputed }: Suspicions): number {
  const guarded = members.filter(isBehindOtherFence);
  const doubted = [...guarded, ...disputed.keys()].map(({ member }) => member);
  return new Set([...warnings, ...doubted].map(({ name }) => name)).size;
}

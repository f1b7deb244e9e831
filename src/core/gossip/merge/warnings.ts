/** Lists the members and dskit instances that look foreign without proof. */
import type { IdentityRules, Outside } from '../../policy/admission.ts';
import type { FrameSource } from '../gossip.ts';
import { type ForeignInstances, HEARTBEAT_MS, type KvInstance } from '../instances.ts';
import type { Member } from '../members.ts';
import { unusedKeys } from '../unused-keys.ts';

/** A member or instance that has looked foreign for longer than the grace period. That is a suspicion of a merge, not proof. */
export interface MergeWarning {
  readonly kind: 'member' | 'instance' | 'instance_without_member';
  /** The identity rule that it breaks; undefined for an instance without a member. */
  readonly outside: Outside | undefined;
  /** The settings that say which addresses are ours, such as "admit.dns". */
  readonly addressRules: string;
  /** The member's name or the instance's id, chosen by whoever sent it. */
  readonly name: string;
  /** Any text, in the case of an instance. */
  readonly address: string;
  /** The KV key of an instance's ring. */
  readonly key: string | undefined;
  /** Whether quarantine is about to remove it. */
  readonly leaving: boolean;
  readonly sinceMs: number;
  /** The peer whose member table brought the member, if that table was another ring's. */
  readonly broughtBy?: FrameSource['peer'] | undefined;
  /** Whether it is an instance that comes from another ring (KvInstance). */
  readonly fromOtherRing?: boolean;
}

interface WarningOptions {
  /** The rules by which `outside` was found. */
  readonly identity: IdentityRules;
  /** The present time by the wall clock, to compare heartbeats with. */
  readonly wallMs: number;
  readonly graceMs: number;
  readonly limit: number;
  /** Instances that quarantine removes. */
  readonly removed: ForeignInstances | undefined;
  readonly skips?: ((warning: MergeWarning) => boolean) | undefined;
}

/**
 * Living members and dskit instances that break the identity rules, and fresh instances at whose address no member is; the oldest first, at
 * most `limit`.
 */
export function mergeWarnings(
  members: Iterable<Member>,
  instances: readonly KvInstance[],
  nowMs: number,
  { identity, graceMs, limit, removed, wallMs, skips }: WarningOptions,
): MergeWarning[] {
  const out: MergeWarning[] = [];
  const { cidrs, dns, listedBy = 'admit.dns' } = identity;
  const set = [...(cidrs.length > 0 ? ['admit.cidrs'] : []), ...(dns === undefined ? [] : [listedBy])];
  const addressRules = set.join(' and ');
  for (const { state, name, address, outside, firstSeenMs, broughtBy } of members) {
    if (outside === undefined || (state !== 'alive' && state !== 'suspect')) continue;
    if (broughtBy === undefined && nowMs - firstSeenMs <= graceMs) continue;
    const row = { addressRules, name, address, key: undefined, leaving: false, sinceMs: firstSeenMs, broughtBy };
    out.push({ kind: 'member', outside, ...row });
  }
  const unused = unusedKeys(instances, wallMs);
  for (const instance of instances) {
    if (unused.has(instance.key)) continue;
    const { id, address, key, outside, firstSeenMs } = instance;
    const fromOtherRing = instance.fromOtherRing && outside !== undefined;
    if (instance.state === 'LEFT' || (!fromOtherRing && nowMs - firstSeenMs <= graceMs)) continue;
    const row = {
      addressRules,
      name: id,
      address,
      key,
      leaving: removed?.has(id, address) === true,
      sinceMs: firstSeenMs,
      fromOtherRing,
    };
    if (outside !== undefined) out.push({ kind: 'instance', outside, ...row });
    else if (lacksMember(instance, wallMs)) out.push({ kind: 'instance_without_member', outside, ...row });
  }
  const kept = skips === undefined ? out : out.filter((warning) => !skips(warning));
  return kept.sort((a, b) => a.sinceMs - b.sinceMs).slice(0, limit);
}

/** Whether a live instance that came after the warm-up was never seen at a member's address. */
function lacksMember({ atStart, ip, memberMs, timestamp }: KvInstance, wallMs: number): boolean {
  return !atStart && ip !== undefined && memberMs === 0 && wallMs - timestamp * 1_000 <= HEARTBEAT_MS;
}

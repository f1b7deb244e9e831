/**
 * Lists the members and hash ring instances that appear to be foreign, although there is no proof.
 *
 * The fence normally waits for `admit.grace` before it warns. It warns within seconds if a member or instance is not on
 * the allowlist and clearly comes from another ring. There are two such cases:
 * - The app connected to a former member's address, and received a member list with none of our members.
 * - An instance registered more than ten minutes before it appeared in our hash ring.
 */
import type { IdentityRules, Outside } from '../../policy/admission.ts';
import type { FrameSource } from '../gossip.ts';
import { type ForeignInstances, HEARTBEAT_MS, type KvInstance } from '../instances.ts';
import type { Member } from '../members.ts';
import { unusedKeys } from '../unused-keys.ts';

/** A suspected merge: a member or instance has looked foreign for longer than the grace period, without proof. */
export interface MergeWarning {
  readonly kind: 'member' | 'instance' | 'instance_without_member';
  /** Undefined if `kind` is `instance_without_member`. */
  readonly outside: Outside | undefined;
  /** The names of the settings that list the allowed addresses, such as "admit.dns". */
  readonly addressRules: string;
  /** The member's name or the instance's ID. This is untrusted text. */
  readonly name: string;
  /** The address of the member or instance. For an instance, this can be arbitrary text. */
  readonly address: string;
  /** The KV key of an instance's hash ring. */
  readonly key: string | undefined;
  /** Whether quarantine is about to remove the member or instance. */
  readonly leaving: boolean;
  readonly sinceMs: number;
  /** Set if the member first appeared in another ring's member table. The value is the peer that sent that table. */
  readonly broughtBy?: FrameSource['peer'] | undefined;
  /** Whether the warning is about a hash ring instance that comes from another ring. See `KvInstance.fromOtherRing`. */
  readonly fromOtherRing?: boolean;
}

interface WarningOptions {
  /** The rules from which the members' and instances' `outside` fields were computed. */
  readonly identity: IdentityRules;
  /** The current wall clock time, for comparison with heartbeats. */
  readonly wallMs: number;
  readonly graceMs: number;
  readonly limit: number;
  /** Instances that quarantine removes. */
  readonly removed: ForeignInstances | undefined;
  readonly skips?: ((warning: MergeWarning) => boolean) | undefined;
}

/**
 * Returns up to `limit` warnings, oldest first. They cover alive members and hash ring instances whose address or name
 * is not allowed, and new instances that have no member at their address.
 *
 * Early warnings (`broughtBy`, `fromOtherRing`) can also name a new member of ours that DNS does not list yet, or an
 * instance that registered during a partition.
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

/**
 * Whether the instance is new and running, although no member has ever been seen at its address. An instance is not new
 * if the fence first saw it just after starting, while still learning the members.
 */
function lacksMember({ atStart, ip, memberMs, timestamp }: KvInstance, wallMs: number): boolean {
  return !atStart && ip !== undefined && memberMs === 0 && wallMs - timestamp * 1_000 <= HEARTBEAT_MS;
}

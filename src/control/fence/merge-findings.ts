/** The merge alarms and warnings that users see. They come from the gossip view, without the known false positives. */
import { hostOf } from '../../core/gossip/gossip.ts';
import type { MergeAlarm } from '../../core/gossip/merge/alarms.ts';
import type { MergeWarning } from '../../core/gossip/merge/warnings.ts';
import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import { createIdentity } from '../../core/policy/admission.ts';
import { MemberAddresses } from './member-addresses.ts';
import type { FenceState } from './state.ts';

/**
 * Omits alarms about the fence's own app. After a merge, another ring's gossip can mention the app before the app has
 * identified itself.
 */
export function mergeAlarmsOf({ inspection: { gossip } }: FenceState, nowMs: number): readonly MergeAlarm[] {
  const isApp = ({ name, address }: MergeAlarm) => name === gossip?.app() && address === gossip.appAddress();
  return gossip?.alarms(nowMs).filter((alarm) => !isApp(alarm)) ?? [];
}

export function mergeWarningsOf(fence: FenceState, nowMs: number): readonly MergeWarning[] {
  const { gossip } = fence.inspection;
  if (gossip === undefined || gossip.warnings(nowMs).length === 0) return [];
  const addresses = new MemberAddresses(fence);
  const { outsideName } = createIdentity({ cidrs: [], names: fence.config.names });
  const wrongInstances = addresses.wrongInstances(gossip.instances(nowMs).instances, gossip.members(nowMs));
  const wrongIds = new Set(Array.from(wrongInstances, ({ key, id }) => JSON.stringify([key, id])));
  const confirmed = new Set(addresses.behindNat.flatMap(({ name, isConfirmed }) => (isConfirmed ? name : [])));
  const isExplained = ({ kind, key, name, address, broughtBy, fromOtherRing }: MergeWarning): boolean => {
    const ip = hostOf(address) ?? '';
    if (addresses.isApp(name, ip)) return true;
    // A name that does not match admit.names is suspicious at any address.
    if (outsideName(name)) return false;
    const isUnusable = isHostLocal(ip) || fence.adoption.own.has(ip) || ip === gossip.appAddress();
    if (kind === 'member') {
      if (gossip.member(name)?.mayHaveLeft) return true;
      // A member that sends from an allowed address may still be foreign, because a node may masquerade it. So if
      // another ring's member table introduced the member (`broughtBy`), more is needed: it must advertise an unusable
      // address, or its fence must confirm it.
      return addresses.explains(name, ip) && (broughtBy === undefined || isUnusable || confirmed.has(name));
    }
    if (addresses.explains(name, ip) || isHostLocal(ip) || wrongIds.has(JSON.stringify([key, name]))) return true;
    // An instance that has the ID of one of our verified members is that member's own, even at an unexpected address. A
    // member overwrites its instance with every heartbeat, so a foreign address would not have lasted through the
    // warning's grace period.
    return fromOtherRing !== true && addresses.isVerifiedMemberId(name);
  };
  return gossip.warnings(nowMs, { skips: isExplained });
}

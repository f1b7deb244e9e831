/** The merge alarms and warnings that users see: those of the gossip view, without the ones that are known to be false. */
import { hostOf } from '../../core/gossip/gossip.ts';
import type { MergeAlarm } from '../../core/gossip/merge/alarms.ts';
import type { MergeWarning } from '../../core/gossip/merge/warnings.ts';
import { isHostLocal } from '../../core/gossip/wrong-addresses.ts';
import { withWrongAddress } from '../../core/gossip/wrong-instance-addresses.ts';
import { createIdentity } from '../../core/policy/admission.ts';
import { MemberAddresses } from './member-addresses.ts';
import type { FenceState } from './state.ts';

/** After a merge, another ring's gossip can name the fence's own app before the app does. */
export function mergeAlarmsOf({ inspection: { gossip } }: FenceState, nowMs: number): readonly MergeAlarm[] {
  const isApp = ({ name, address }: MergeAlarm) => name === gossip?.app() && address === gossip.appAddress();
  return gossip?.alarms(nowMs).filter((alarm) => !isApp(alarm)) ?? [];
}

export function mergeWarningsOf(fence: FenceState, nowMs: number): readonly MergeWarning[] {
  const { gossip } = fence.inspection;
  const warnings = gossip?.warnings(nowMs) ?? [];
  if (gossip === undefined || warnings.length === 0) return warnings;
  const addresses = new MemberAddresses(fence);
  const { outsideName } = createIdentity({ cidrs: [], names: fence.config.names });
  const wrongInstances = withWrongAddress(gossip.instances(nowMs).instances, gossip.members(nowMs), nowMs);
  const wrongIds = new Set(Array.from(wrongInstances, ({ key, id }) => JSON.stringify([key, id])));
  const isExplained = ({ kind, key, name, address }: MergeWarning): boolean => {
    if (kind === 'member' && name === gossip.app()) return true;
    // No address explains a name that breaks admit.names.
    if (outsideName(name)) return false;
    const ip = hostOf(address) ?? '';
    if (addresses.explains(name, ip)) return true;
    return kind !== 'member' && (isHostLocal(ip) || wrongIds.has(JSON.stringify([key, name])));
  };
  return warnings.filter((warning) => !isExplained(warning));
}

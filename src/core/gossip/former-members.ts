/**
 * Recognises members and dskit instances that were ours, and died. DNS and the API server stop listing a dead member's address, while gossip goes on naming
 * it, so it would look like a foreigner. This only spares it the suspicion of a merge. It admits no address, and any sign of life ends it.
 */
import { createIdentity, type IdentityRules } from '../policy/admission.ts';
import { instanceIds } from './gossip.ts';
import { HEARTBEAT_MS, type KvInstance } from './instances.ts';
import { hasVanished, isLiving, type Member } from './members.ts';

interface RingHistory {
  readonly nowMs: number;
  /** When a full member table was last read; 0: never. */
  readonly tableMs: number;
  readonly identity: IdentityRules;
  readonly members: readonly Member[];
  readonly instances: readonly KvInstance[];
  /** When our own gossip last came from the address; 0: never. */
  heardMs(address: string): number;
}

/** Those of the members and instances that are outside of the rules only because they died. The caller leaves out proven foreigners. */
export function formerAmong({
  nowMs,
  tableMs,
  identity,
  members,
  instances,
  heardMs,
}: RingHistory): (Member | KvInstance)[] {
  const isUnlisted = ({ outside }: Member | KvInstance) => outside === 'address';
  // A CIDR goes on naming a member that died.
  if (identity.dns === undefined || !(members.some(isUnlisted) || instances.some(isUnlisted))) return [];
  const { outsideName } = createIdentity({ cidrs: [], names: identity.names });
  const workloads = new Set(members.filter(({ outside }) => outside === undefined).map(({ name }) => workloadOf(name)));
  const isBeating = ({ outsideBeatMs }: KvInstance) => outsideBeatMs > 0 && nowMs - outsideBeatMs <= HEARTBEAT_MS;
  const inDoubt = new Set(instances.filter(isBeating).map(({ ip }) => ip));
  const hasDied = ({ state, address, admitted, stateSinceMs, lastSeenMs }: Member) =>
    !isLiving({ state }) ||
    hasVanished({ lastSeenMs, lastHeardMs: heardMs(address) }, tableMs) ||
    (state === 'suspect' && heardMs(address) <= (admitted ? stateSinceMs : 0));
  for (const member of members.filter(isUnlisted)) {
    if (!hasDied(member) || member.broughtBy !== undefined) inDoubt.add(member.address);
  }
  const formerInstances = instances.filter(isUnlisted).filter((instance) => {
    const { id, ip, wasListed, atStart, outsideBeatMs, fromOtherRing } = instance;
    // A fence that started after the death has only the name to go by.
    const wasOurs = wasListed || (atStart && outsideBeatMs === 0 && workloads.has(workloadOf(id)));
    return wasOurs && !fromOtherRing && !inDoubt.has(ip) && !outsideName(id);
  });
  // A member stays in doubt as long as an instance at its address does.
  const cleared = new Set(formerInstances);
  for (const one of instances) if (one.state !== 'LEFT' && !cleared.has(one)) inDoubt.add(one.ip);
  const formerMembers = members.filter(isUnlisted).filter(({ name, address, admitted }) => {
    const wasOurs = admitted || workloads.has(workloadOf(name));
    return wasOurs && !inDoubt.has(address) && !outsideName(name);
  });
  return [...formerMembers, ...formerInstances];
}

/** What Kubernetes appends to a workload's name: a StatefulSet's ordinal, or five random characters, after a hash in the case of a Deployment. */
const POD_SUFFIX = /(-[b-df-hj-np-tv-xz24-9]{6,10})?-[b-df-hj-np-tv-xz24-9]{5}$|-\d+$/;

/** "ingester" for "ingester-3" and "ingester-3-0123abcd". */
function workloadOf(name: string): string {
  return (instanceIds(name).at(-1) as string).replace(POD_SUFFIX, '');
}

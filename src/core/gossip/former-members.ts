/**
 * Recognises members and dskit instances that belonged to this ring and have died. DNS and the API server stop listing
 * a dead member's address while gossip still mentions it, so the member would look foreign.
 *
 * A former member is only exempt from being reported as a suspected merge. Its address is not allowed, and any sign of
 * life ends the exemption.
 */
import { createIdentity, type IdentityRules } from '../policy/admission.ts';
import { instanceIds } from './gossip.ts';
import { HEARTBEAT_MS, type KvInstance } from './instances.ts';
import { hasVanished, isAliveOrSuspect, type Member } from './members.ts';

interface RingHistory {
  readonly nowMs: number;
  /** When a full member table was last read, or 0 if never. */
  readonly tableMs: number;
  readonly identity: IdentityRules;
  readonly members: readonly Member[];
  readonly instances: readonly KvInstance[];
  /** When our ring's gossip last arrived from the address, or 0 if never. */
  heardMs(address: string): number;
}

/**
 * Returns the members and instances that are off the allowlist only because they died. The caller excludes those that
 * are proven foreign.
 *
 * - A member was ours if it was once allowlisted at its address, or has the workload name of an allowlisted member. It
 *   has died if it is dead or left, is suspect and silent, or has been missing from the ring's tables for a minute.
 * - An instance was ours if its address was listed for an alive member, or if it has such a workload name and its
 *   heartbeat stopped before the fence started. It has died if no member is alive at its address, and it sent no
 *   heartbeat from an unlisted address within HEARTBEAT_MS.
 * - A name that violates `admit.names` never counts as ours.
 */
export function formerAmong({
  nowMs,
  tableMs,
  identity,
  members,
  instances,
  heardMs,
}: RingHistory): (Member | KvInstance)[] {
  const isUnlisted = ({ outside }: Member | KvInstance) => outside === 'address';
  // There are no former members unless the allowlist comes from DNS or the API server, which drop a dead member's
  // address. A CIDR still covers that address, so with CIDRs a dead member never looks foreign.
  if (identity.dns === undefined || !(members.some(isUnlisted) || instances.some(isUnlisted))) return [];
  const { outsideName } = createIdentity({ cidrs: [], names: identity.names });
  const workloads = new Set(members.filter(({ outside }) => outside === undefined).map(({ name }) => workloadOf(name)));
  const isBeating = ({ outsideBeatMs }: KvInstance) => outsideBeatMs > 0 && nowMs - outsideBeatMs <= HEARTBEAT_MS;
  const inDoubt = new Set(instances.filter(isBeating).map(({ ip }) => ip));
  const hasDied = ({ state, address, admitted, stateSinceMs, lastSeenMs }: Member) =>
    !isAliveOrSuspect({ state }) ||
    hasVanished({ lastSeenMs, lastHeardMs: heardMs(address) }, tableMs) ||
    (state === 'suspect' && heardMs(address) <= (admitted ? stateSinceMs : 0));
  for (const member of members.filter(isUnlisted)) {
    if (!hasDied(member) || member.broughtBy !== undefined) inDoubt.add(member.address);
  }
  const formerInstances = instances.filter(isUnlisted).filter((instance) => {
    const { id, ip, wasListed, atStart, outsideBeatMs, fromOtherRing } = instance;
    // If the instance died before the fence started, the instance's name is the only evidence that it was ours.
    const wasOurs = wasListed || (atStart && outsideBeatMs === 0 && workloads.has(workloadOf(id)));
    return wasOurs && !fromOtherRing && !inDoubt.has(ip) && !outsideName(id);
  });
  // Do not count a member as a former member while its address has an instance that has neither left nor been
  // recognised as a former instance.
  const cleared = new Set(formerInstances);
  for (const one of instances) if (one.state !== 'LEFT' && !cleared.has(one)) inDoubt.add(one.ip);
  const formerMembers = members.filter(isUnlisted).filter(({ name, address, admitted }) => {
    const wasOurs = admitted || workloads.has(workloadOf(name));
    return wasOurs && !inDoubt.has(address) && !outsideName(name);
  });
  return [...formerMembers, ...formerInstances];
}

/**
 * The suffix that Kubernetes appends to a workload's name: a StatefulSet's ordinal, or five random characters (preceded
 * by a hash for a Deployment).
 */
const POD_SUFFIX = /(-[b-df-hj-np-tv-xz24-9]{6,10})?-[b-df-hj-np-tv-xz24-9]{5}$|-\d+$/;

/** Returns the workload name, for example "ingester" for "ingester-3" and "ingester-3-0123abcd". */
function workloadOf(name: string): string {
  return (instanceIds(name).at(-1) as string).replace(POD_SUFFIX, '');
}

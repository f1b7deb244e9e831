/**
 * Recognises former members: members and dskit instances that belonged to this ring and have died. DNS and the API
 * server stop listing a dead member's address while gossip still mentions the member. The member would then look
 * foreign, as if this ring had merged with another.
 *
 * Recognising a former member only stops the fence from reporting a suspected merge. The member's address stays off the
 * allowlist. A member that shows any sign of life no longer counts as a former member.
 *
 * A sidecar that starts after a merge cannot attribute a dead member whose name both rings use, such as `ingester-3`.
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
 * Returns the members and dskit instances that belonged to this ring, and are off the allowlist only because they died.
 * The caller excludes those that are confirmed to be foreign.
 *
 * A member belonged to this ring if its address was once on the allowlist, or if it has the same workload name (such as
 * "ingester") as a member on the allowlist. It has died if any of these is true:
 * - Its state is dead or left.
 * - It is suspect and sends nothing.
 * - It has been missing from the ring's member tables for a minute.
 *
 * An instance belonged to this ring if either of these is true:
 * - DNS or the API server listed its address for an alive member.
 * - It has the same workload name as a member on the allowlist, and its heartbeat stopped before the fence started.
 *
 * An instance has died if both of these are true:
 * - No member is alive at its address.
 * - In the last HEARTBEAT_MS, it has sent no heartbeat while it was off the allowlist.
 *
 * A member or instance whose name violates `admit.names` never counts as belonging to this ring.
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
  // DNS and the API server stop listing a dead member's address, which makes the member look foreign. A CIDR still
  // covers that address. So if the allowlist has only CIDRs, there is nothing to recognise here.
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
    // If a dskit instance died before the fence started, the fence never saw its address on the allowlist. The
    // instance's workload name is then the only evidence that it belonged to this ring.
    const wasOurs = wasListed || (atStart && outsideBeatMs === 0 && workloads.has(workloadOf(id)));
    return wasOurs && !fromOtherRing && !inDoubt.has(ip) && !outsideName(id);
  });
  // A member counts as a former member only if every dskit instance at its address has left or is in `formerInstances`.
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

/**
 * Finds foreign, unreachable and dead instances in dskit's hash rings, which the apps use to route their data. No I/O.
 *
 * An instance may have a pod but no memberlist member. Once such an instance has sent no heartbeat for 10 minutes, the
 * check reports the memberlist ring as `UNKNOWN`. No instance counts as dead while the memberlist ring is split or
 * merged, or while a member is cut off.
 */

import { groupBy, groups } from '../../base/process/group-by.ts';
import { count } from '../../base/terminal/text.ts';
import {
  autoForgetS,
  gracePeriodS,
  isStale,
  type ListedHashRing,
  RESTART_MAX_S,
  withoutMember,
} from '../../control/ring/orphans.ts';
import type { PartitionRing } from '../../control/ring/partitions.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { DEAD_INSTANCE_ADVICE, FINDINGS } from '../../report/findings/table.ts';
import { sentences } from '../../report/findings/words.ts';
import type { PeerIndex } from './endpoints.ts';
import { type CheckFinding, findingOf } from './finding.ts';
import { forgetCommand, type RingPage } from './forget-command.ts';
import { type InstanceAddressFacts, wronglyAddressed } from './instance-addresses.ts';
import type { Instance, ListedMember, StoreIndex } from './pages.ts';
import { someOf } from './some-of.ts';

export interface HashRing extends ListedHashRing {
  readonly instances: readonly Instance[];
  /**
   * The app's HTTP page on which instances of this hash ring can be forgotten. It is looked up only if an instance has
   * neither a member nor a pod.
   */
  readonly page: RingPage | undefined;
  /**
   * Whether the hash ring is unused: none of its instances has a recent heartbeat, and no component shows it on an HTTP
   * page.
   */
  readonly isUnused: boolean;
}

export interface HashRings {
  readonly rings: readonly HashRing[];
  /** The current time according to the queried member, in Unix seconds. */
  readonly nowS: number;
  /** The reason, if some hash rings could not be read. */
  readonly whyUnread: string | undefined;
  readonly partitionRings: readonly PartitionRing[];
  readonly whyPartitionsUnread: string | undefined;
  readonly otherKeys: StoreIndex['otherKeys'];
}

export interface InstanceFacts extends HashRings, InstanceAddressFacts {
  /** The ring's pods, including those that are not running. */
  readonly pods: readonly Pod[];
  /**
   * Whether the ring is split, or has members that are cut off or belong to another ring. Forgetting instances is then
   * unsafe or useless. The instance of a cut-off member looks dead although it is alive, and another ring's member
   * would register its instance again.
   */
  readonly areMembersWrong: boolean;
  /** Returns the other ring or pod that the instance is known to belong to (owners.ts). */
  ownerOf(instance: Instance): string | undefined;
  /** The kubectl invocation to use in printed commands. */
  readonly kubectl: string;
}

const COMMANDS_MAX = 20;

type Placed = Instance & { readonly ring: HashRing };

export interface InstanceVerdict {
  readonly findings: readonly CheckFinding[];
  /** Messages that do not affect the verdict. */
  readonly notes: readonly string[];
  /** The owners of the foreign instances in the hash rings. Each owner is another ring or a pod. */
  readonly owners: readonly string[];
}

/**
 * The state of a hash ring instance that matches no memberlist member:
 *
 * - `dead`: its last heartbeat is so old that it is not expected to return.
 * - `awaited`: its pod exists, but it has sent no heartbeat for more than RESTART_MAX_S.
 * - `unclear`: its last heartbeat is recent.
 * - `expiring`: the app will remove it from the hash ring automatically.
 * - `restarting`: it may still come back.
 */
type OrphanState = 'dead' | 'awaited' | 'unclear' | 'expiring' | 'restarting';

function stateOf(orphan: Placed, { pods, nowS }: InstanceFacts): OrphanState {
  const graceS = gracePeriodS(orphan, orphan.ring, pods);
  if (graceS === Number.POSITIVE_INFINITY) return isStale(orphan, nowS, RESTART_MAX_S) ? 'awaited' : 'restarting';
  if (graceS === 0) return isStale(orphan, nowS) ? 'dead' : 'unclear';
  if (isStale(orphan, nowS, graceS)) return 'dead';
  return isStale(orphan, nowS) && autoForgetS(orphan.ring) !== undefined ? 'expiring' : 'restarting';
}

/**
 * Returns the hash ring instances that match no member. A member and its instance can use different addresses of the
 * same pod. So each address is replaced with the pod's first address before the comparison.
 */
export function instancesWithoutMember(
  instances: readonly Instance[],
  members: readonly ListedMember[],
  peers: PeerIndex,
  nowS: number,
): readonly Instance[] {
  const atPods = instances.map((instance) => ({ ...instance, ip: peers.primaryAddressOf(instance), instance }));
  const membersAtPods = members.map((member) => ({ name: member.name, address: peers.primaryAddressOf(member) }));
  return withoutMember(atPods, membersAtPods, nowS).map(({ instance }) => instance);
}

export function judgeInstances(facts: InstanceFacts): InstanceVerdict {
  const { rings, members, nowS, areMembersWrong, whyUnread } = facts;
  const owners = new Set<string>();
  const foreign: Placed[] = [];
  const misaddressed: Placed[] = [];
  const memberless: Placed[] = [];
  for (const ring of rings.filter(({ isUnused }) => !isUnused)) {
    const place = (instance: Instance): Placed => ({ ...instance, ring });
    const own = new Set(ring.instances);
    for (const instance of ring.instances) {
      const owner = facts.ownerOf(instance);
      if (owner === undefined) continue;
      owners.add(owner);
      foreign.push(place(instance));
      own.delete(instance);
    }
    for (const instance of wronglyAddressed([...own], facts)) misaddressed.push(place(instance));
    if (areMembersWrong) continue;
    for (const instance of instancesWithoutMember(ring.instances, members, facts.peers, nowS)) {
      if (own.has(instance)) memberless.push(place(instance));
    }
  }
  // An instance with a wrong address is not an orphan. The wrong address already explains why no member matches it.
  const misaddressedIds = new Set(misaddressed.map(({ id }) => id));
  const orphans = memberless.filter(({ id }) => !misaddressedIds.has(id));
  // An instance that is dead in one hash ring is dead in all of them.
  const deadIds = new Set(orphans.filter((one) => stateOf(one, facts) === 'dead').map(({ id }) => id));
  const byState = groupBy(orphans, (one) => (deadIds.has(one.id) ? 'dead' : stateOf(one, facts)));
  const inState = (state: OrphanState): readonly Placed[] => byState.get(state) ?? [];
  const dead = inState('dead');
  const awaited = inState('awaited');
  const unclear = inState('unclear');
  const findings = [
    foreign.length > 0 && foreignFinding(foreign, someOf([...owners].sort()), facts),
    misaddressed.length > 0 && wrongAddressFinding(misaddressed),
    dead.length > 0 && deadFinding(dead, facts),
    awaited.length > 0 &&
      findingOf(
        'instances_without_member',
        `Its hash rings list instances whose pods have not joined the ring: ${listOf(awaited)}. These instances have sent no heartbeat for more than ${RESTART_MAX_S / 60} minutes. Find out why those pods do not start.`,
      ),
    unclear.length > 0 &&
      findingOf(
        'instances_without_member',
        `Its hash rings have ${countIds(unclear, 'instance')} for which no member or pod exists: ${listOf(unclear)}. The last heartbeat is recent, so check again in a minute.`,
      ),
    whyUnread !== undefined && findingOf('members_unknown', `Some of its hash rings could not be read: ${whyUnread}.`),
  ];
  return {
    findings: findings.filter((one) => one !== false),
    notes: [...unusedNotes(rings), ...expiringNotes(inState('expiring'))],
    owners: [...owners],
  };
}

function unusedNotes(rings: readonly HashRing[]): readonly string[] {
  const keys = rings.filter(({ isUnused }) => isUnused).map(({ key }) => escapeText(key));
  if (keys.length === 0) return [];
  return [
    `The app no longer seems to use ${someOf(keys)}. No instance has a recent heartbeat, and the check found the instances on none of the app's status pages. Unused hash rings are harmless.`,
  ];
}

function expiringNotes(expiring: readonly Placed[]): readonly string[] {
  if (expiring.length === 0) return [];
  const minutes = expiring.reduce((most, { ring }) => Math.max(most, (autoForgetS(ring) ?? 0) / 60), 0);
  return [
    `The app may automatically forget ${countIds(expiring, 'dead instance')} within ${minutes} minutes of the last heartbeat: ${listOf(expiring)}. Check again after that time.`,
  ];
}

function foreignFinding(foreign: readonly Placed[], owners: string, facts: InstanceFacts): CheckFinding {
  const what = `Its hash rings have ${countIds(foreign, 'instance')} from ${owners}: ${listOf(foreign)}. Foreign instances may receive this ring's data.`;
  if (facts.areMembersWrong) return findingOf('foreign_instances', what);
  const cost =
    'Data that was already sent to them is not moved back. If you forget them while the rings can still reach each other, they reappear.';
  return withForgetting(findingOf('foreign_instances', `${what} ${cost}`), foreign, facts);
}

function wrongAddressFinding(misaddressed: readonly Placed[]): CheckFinding {
  const who = listOf(misaddressed, (instance) => escapeText(formatEndpoint(instance)));
  return findingOf(
    'wrong_instance_address',
    sentences(
      `The other members cannot reach ${countIds(misaddressed, 'hash ring instance')} at the registered address, so writes and queries can fail: ${who}.`,
      FINDINGS.wrong_instance_address.remedy ?? false,
    ),
  );
}

function deadFinding(dead: readonly Placed[], facts: InstanceFacts): CheckFinding {
  const what = `Its hash rings have ${countIds(dead, 'dead instance')} for which no member or pod exists: ${listOf(dead)}.`;
  return withForgetting(findingOf('dead_instance', `${what} ${DEAD_INSTANCE_ADVICE}`), dead, facts);
}

/** Adds the commands that make the app forget the instances. */
function withForgetting(finding: CheckFinding, instances: readonly Placed[], { kubectl }: InstanceFacts): CheckFinding {
  // Only the first COMMANDS_MAX commands are shown, and an instance needs one command for each hash ring that lists it.
  // So keep each instance's commands together. A user who runs a truncated list then removes a few instances
  // completely, instead of removing many instances partially.
  const entries = groups(instances, ({ id }) => id).flat();
  const all = entries.flatMap(({ id, ring: { page } }) => (page === undefined ? [] : forgetCommand(page, id, kubectl)));
  const commands = [...new Set(all)].slice(0, COMMANDS_MAX);
  const pageless = [...new Set(entries.flatMap(({ ring }) => (ring.page === undefined ? escapeText(ring.key) : [])))];
  const isComplete = pageless.length === 0 && all.length <= COMMANDS_MAX;
  const text = sentences(
    finding.text,
    pageless.length > 0 &&
      `No ring page was found for ${someOf(pageless)}: use the Forget button in the app's own web UI.`,
    commands.length > 0 &&
      (isComplete ? 'To forget the instances, run:' : `To forget ${commands.length} of the hash ring entries, run:`),
  );
  return { ...finding, text, ...(commands.length > 0 && { commands }) };
}

function countIds(instances: readonly Placed[], noun: string): string {
  return count(new Set(instances.map(({ id }) => id)).size, noun);
}

function listOf(instances: readonly Placed[], addressOf = ({ ip }: Instance): string | undefined => ip): string {
  const texts = groups(instances, (one) => `${addressOf(one)} ${one.id}`).map((same) => {
    const address = addressOf(same[0]);
    const keys = someOf(same.map(({ ring }) => escapeText(ring.key)));
    return `${escapeText(same[0].id)}${address ? ` at ${address}` : ''} in ${keys}`;
  });
  return someOf(texts);
}

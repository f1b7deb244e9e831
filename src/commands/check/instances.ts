/** Judges the instances in dskit's hash rings, by which the apps route their data: which are another ring's, and which are dead. No I/O. */

import { count } from '../../base/terminal/text.ts';
import {
  isStale,
  type ListedInstance,
  percentEncoded,
  prospectOf,
  RESTART_MAX_S,
  withoutMember,
} from '../../control/ring/orphans.ts';
import { escapeText, shellWord } from '../../core/protocol/codec/text.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { DEAD_INSTANCE_ADVICE } from '../../report/findings/table.ts';
import { type Finding, findingOf } from './finding.ts';
import type { ListedMember } from './pages.ts';
import { someOf } from './some-of.ts';

export interface HashRing {
  /** Its key in dskit's store. */
  readonly key: string;
  readonly instances: readonly ListedInstance[];
  /** The API server's path to the page that forgets its instances. It is looked for only if one of them has neither a member nor a pod. */
  readonly page: string | undefined;
}

export interface HashRings {
  readonly rings: readonly HashRing[];
  /** The time of the member that was asked, in Unix seconds. */
  readonly nowS: number;
  /** Set if some of them could not be read. */
  readonly whyUnread: string | undefined;
}

export interface InstanceFacts extends HashRings {
  /** The members that any pod of the ring lists. */
  readonly members: readonly ListedMember[];
  /** The ring's pods, also those that do not run. */
  readonly pods: readonly Pod[];
  /** Whether members are cut off, split or foreign. A cut-off instance looks dead too, and a foreign member would bring its instance back. */
  readonly areMembersWrong: boolean;
  /** The other ring or pod that the instance surely belongs to. */
  ownerOf(instance: ListedInstance): string | undefined;
  /** How a printed command calls kubectl. */
  readonly kubectl: string;
}

/** The commands that one finding prints. */
const COMMANDS_MAX = 20;

/** The app confirms the request with a redirect, which kubectl prints as an error. Real errors pass. */
const SAY_FORGOTTEN = "2>&1 | sed 's/.*status code 302.*/forgotten/'";

type Placed = ListedInstance & { readonly ring: HashRing };

export function judgeInstances(facts: InstanceFacts): { findings: readonly Finding[]; owners: readonly string[] } {
  const { rings, members, pods, nowS, areMembersWrong, whyUnread } = facts;
  const owners = new Set<string>();
  const [foreign, dead, awaited, unclear]: [Placed[], Placed[], Placed[], Placed[]] = [[], [], [], []];
  for (const ring of rings) {
    const orphans = new Set(areMembersWrong ? [] : withoutMember(ring.instances, members, nowS));
    for (const instance of ring.instances) {
      const [owner, placed] = [facts.ownerOf(instance), { ...instance, ring }];
      if (owner !== undefined) {
        owners.add(owner);
        foreign.push(placed);
      } else if (orphans.has(instance)) {
        const prospect = prospectOf(instance, ring, pods);
        if (prospect === 'stays') (isStale(instance, nowS) ? dead : unclear).push(placed);
        else if (isStale(instance, nowS, RESTART_MAX_S)) (prospect === 'has_pod' ? awaited : dead).push(placed);
      }
    }
  }
  const findings = [
    foreign.length > 0 && foreignFinding(foreign, someOf([...owners].sort()), facts),
    dead.length > 0 && deadFinding(dead, facts),
    awaited.length > 0 &&
      findingOf(
        'instances_without_member',
        `Its hash rings wait for a pod that has not joined: ${listOf(awaited)}. The last heartbeat was more than ${RESTART_MAX_S / 60} minutes ago, so find out why that pod does not start.`,
      ),
    unclear.length > 0 &&
      findingOf(
        'instances_without_member',
        `Its hash rings have ${count(unclear.length, 'instance')} with neither a member nor a pod: ${listOf(unclear)}. The last heartbeat is recent, so check again in a minute.`,
      ),
    whyUnread !== undefined && findingOf('members_unknown', `Its hash rings could not all be read: ${whyUnread}.`),
  ];
  return { findings: findings.filter((one) => one !== false), owners: [...owners] };
}

function foreignFinding(foreign: readonly Placed[], owners: string, facts: InstanceFacts): Finding {
  const what = `Its hash rings have ${count(foreign.length, 'instance')} of ${owners}, so its data may go there: ${listOf(foreign)}.`;
  if (facts.areMembersWrong) return findingOf('foreign_instances', what);
  const cost = 'Data that went there stays there, and such instances come back while the rings can reach each other.';
  return withForgetting(findingOf('foreign_instances', `${what} ${cost}`), foreign, facts);
}

function deadFinding(dead: readonly Placed[], facts: InstanceFacts): Finding {
  const what = `Its hash rings have ${count(dead.length, 'dead instance')}, with neither a member nor a pod: ${listOf(dead)}.`;
  return withForgetting(findingOf('dead_instance', `${what} ${DEAD_INSTANCE_ADVICE}`), dead, facts);
}

/** Adds the app's own requests that forget the instances. */
function withForgetting(finding: Finding, instances: readonly Placed[], { kubectl }: InstanceFacts): Finding {
  const commands = instances.slice(0, COMMANDS_MAX).flatMap(({ id, ring: { page } }) => {
    if (page === undefined) return [];
    return `${kubectl} create --raw ${shellWord(`${page}?forget=${percentEncoded(id)}`)} -f /dev/null ${SAY_FORGOTTEN}`;
  });
  const lead = commands.length === instances.length ? 'To forget' : `To forget ${commands.length} of them`;
  const how = commands.length > 0 ? `${lead}, run:` : "The app's ring page has a button Forget for each instance.";
  return { ...finding, text: `${finding.text} ${how}`, ...(commands.length > 0 && { commands }) };
}

function listOf(instances: readonly Placed[]): string {
  return someOf(
    instances.map(({ id, ip, ring }) => `${escapeText(id)}${ip ? ` at ${ip}` : ''} in ${escapeText(ring.key)}`),
  );
}

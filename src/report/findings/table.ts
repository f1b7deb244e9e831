/**
 * Every finding, the worst first: a row's position is its rank. To add a finding, add its row here, report it where its facts are (of-fence.ts, of-ring.ts,
 * of-process.ts or leader/ring-findings.ts), and run `npm run docs`. Codes are part of the API.
 */
import { spanText } from '../../control/adoption/readiness/texts.ts';
import type { VetoedJoin } from '../../control/identity/late-joins.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { escapeText, shellWord } from '../../core/protocol/codec/text.ts';
import type { FindingAlert, FindingRow, Headline } from './row.ts';
import { asSentence, figure, healthyAt, nameList, sentences, shortName, some, withFullStop } from './words.ts';

type Names = readonly string[];

/** The facts of a finding about a ring as a whole, with the ring's name for use in sentences. */
type InRing<More = unknown> = Readonly<{ ring: string } & More>;
type Among<More = unknown> = InRing<{ who: Names; living: number } & More>;

function alert(name: string, severity: FindingAlert['severity'], lasts = '5m'): FindingAlert {
  return { name: `Ringfence${name}`, severity, for: lasts };
}

function noMergeSeen({ ring, living }: InRing<{ living: number }>, text: string): Headline {
  return { head: `No merge seen in ${ring}`, text, short: `No merge seen, ${some(living, 'member')}` };
}

function unproven({ who, living }: Among): string {
  return `Of its ${some(living, 'member')}, ${nameList(who)} showed neither the label nor a fence.`;
}

/** What a dead instance does, and what it costs to forget it. */
export const DEAD_INSTANCE_ADVICE =
  'A dead instance keeps its tokens, so writes and queries can fail, and new ingesters may not become ready. If its pod can come back with its disk, bring it back. Otherwise forget it, which gives up the data that only it had not flushed.';

/** What helps a partition without a live owner. control/ring/partitions.ts says what was seen to work. */
export const UNOWNED_PARTITION_ADVICE =
  'Start its owner again, for example by scaling the StatefulSet back up. Making the partition inactive stops writes to it, but queries can keep failing until it is deleted, by default 13 hours later.';

const NAT_LIMIT =
  "If members advertise their node's address, all of its pods share that, so the allowlist cannot keep them out. The steps beyond accept cannot be confirmed as safe.";
const NAT_REMEDY = 'For full protection, let each member advertise the address under which it is listed.';

/** Partitions without a live owner. `pods` should own them, and `deadOwners` are still registered. */
export type UnownedFacts = Readonly<Record<'ids' | 'keys' | 'pods' | 'deadOwners', Names>>;

function unownedText({ ids, keys }: UnownedFacts): string {
  const isOne = new Set(ids).size === 1;
  return `${isOne ? 'Partition' : 'Partitions'} ${nameList(ids)} in ${nameList(keys)} ${isOne ? 'has' : 'have'} no live owner`;
}

const ROWS = {
  // Headlines.
  cut_off: {
    level: 'problem',
    verdict: 'cut_off',
    alert: alert('MemberCutOff', 'critical', '0m'),
    summary: 'A member is cut off: Ringfence keeps it from its own ring.',
    remedy: "The finding's sentence has the command or the setting that ends it.",
    say: ({ ring, who, why }: InRing<{ who: Names; why: string }>) => ({
      head: `${who.length === 1 ? 'A member' : some(who.length, 'member')} of ${ring} ${who.length === 1 ? 'is' : 'are'} cut off`,
      text: `Ringfence keeps ${nameList(who)} from the ring. ${why}`,
      short: `${some(who.length, 'member')} cut off`,
    }),
  },
  merged: {
    level: 'problem',
    verdict: 'merged',
    alert: alert('RingsMerged', 'critical', '1m'),
    summary: 'Members of another cluster are alive in the ring, so data may reach the wrong cluster.',
    remedy: 'Part the rings with admission rules and quarantine, in both of them.',
    say: ({ ring, others, foreign, living }: InRing<{ others: string; foreign: number; living: number }>) => ({
      head: `${ring} has merged with ${others}`,
      text: `${figure(foreign)} of its ${some(living, 'member')} ${foreign === 1 ? 'belongs' : 'belong'} to ${others}.`,
      short: `Merged: ${figure(foreign)} of ${figure(living)} ${foreign === 1 ? 'is' : 'are'} foreign`,
    }),
  },
  foreign_instances: {
    level: 'problem',
    verdict: 'merged',
    alert: alert('ForeignInstances', 'critical'),
    summary: "Instances of another cluster are in dskit's rings, so data may reach the wrong cluster.",
    remedy: "Turn quarantine on, or forget them on the app's ring page.",
    say: ({ ring, others, who, keys }: InRing<{ others: string; who: Names; keys: Names }>) => ({
      head: `${ring} has instances of ${others}`,
      text: `dskit lists ${nameList(who)} in ${nameList(keys)}, so writes may fail or go to the wrong cluster. To remove them, take this ring to accept or above with quarantine on, or forget them on the app's ring page.`,
      short: `Merged: ${some(who.length, 'foreign instance')}`,
    }),
  },
  wrong_address: {
    level: 'problem',
    verdict: 'split',
    alert: alert('WrongAddress', 'critical'),
    summary: 'A member advertises an address that is not its own, such as 127.0.0.1, so the others cannot reach it.',
    remedy:
      'Let the app advertise the address that it sends from, in Kubernetes that of its pod. Behind NAT, let the advertised address lead to it for TCP and UDP.',
    say: ({ ring, who }: InRing<{ who: Names }>, remedy: string) => ({
      head: `${who.length === 1 ? `A member of ${ring} advertises` : `Members of ${ring} each advertise`} a wrong address`,
      text: `The others cannot reach ${nameList(who)} at the advertised address. ${remedy}`,
      short: 'A wrong address',
    }),
  },
  split: {
    level: 'problem',
    verdict: 'split',
    alert: alert('RingSplit', 'critical', '2m'),
    summary: 'Listed members run, and do not gossip with the others.',
    remedy: 'Run `ringfence rejoin` to join the halves without a restart.',
    say: ({ ring, id, here, apart }: InRing<{ id: string; here: Names; apart: Names }>) => ({
      head: `${ring} is split`,
      text: `In one half: ${nameList(here)}. Running, but not in that half: ${nameList(apart)}. The command "ringfence rejoin --ring ${shellWord(id)}" joins them.`,
      short: `Split: ${figure(here.length)} + ${figure(apart.length)}`,
    }),
  },
  never_met: {
    level: 'problem',
    verdict: 'split',
    alert: alert('MembersNeverMet', 'critical'),
    summary: 'The apps run, and each is alone. Alertmanagers then send each notification several times.',
    remedy:
      'Give each app the others to join (--cluster.peer, join_members or retry_join), open the gossip port between them for TCP and UDP, and restart them one by one.',
    say: ({ ring, who }: InRing<{ who: Names }>, remedy: string) => ({
      head: `The members of ${ring} have not found each other`,
      text: `Apps run alone, and have heard no other member for more than a minute: among them ${nameList(who)}. ${remedy}`,
      short: 'Members have not met',
    }),
  },
  node_silent: {
    scope: 'leader',
    level: 'problem',
    verdict: 'unsure',
    alert: alert('NodeSilent', 'warning', '10m'),
    summary: 'The gateway of a node with members does not answer the elected gateway, so the ring does not advance.',
    remedy: "Look at that node and at its gateway's log. Let gateways reach each other's admin port.",
    object: { reason: 'Unsure', effect: 'unready' },
    hasOwnPlace: true,
    say: ({ ring, nodes, silence }: InRing<{ nodes: number; silence: string }>) => ({
      head: `A part of ${ring} cannot be seen`,
      text: `${silence}.`,
      short: `${some(nodes, 'node is', 'nodes are')} silent`,
    }),
  },
  gossip_past_fence: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('PortNotFenced', 'warning'),
    summary: 'The app advertises its own port, so its gossip goes past the fence.',
    remedy: "Let the app advertise the fence's port, or use a transparent fence.",
    hasOwnPlace: true,
    say: ({ ring, advertised, fence }: InRing<{ advertised: string; fence: string }>) => ({
      head: `Gossip of ${ring} goes past its fence`,
      text: `The app advertises ${advertised}. Let it advertise ${fence}, or use a transparent fence (docs/install/hosts.md).`,
      short: 'Gossip goes past the fence',
    }),
  },
  member_unreachable: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('MemberUnreachable', 'warning'),
    summary:
      'A member is running, but TCP connections to its gossip port fail. It misses updates, and may be declared dead.',
    remedy:
      'Check NetworkPolicies, security groups and firewalls: open the gossip port for TCP and UDP in both directions.',
    object: { reason: 'MemberUnreachable', effect: 'unready', hasEvent: true },
    say: ({ ring, who, from, since }: InRing<{ who: Names; from: Names; since: string }>, remedy: string) => ({
      head: `${who.length === 1 ? 'A member' : some(who.length, 'member')} of ${ring} cannot be reached`,
      text: `TCP connections from ${nameList(from)} to ${nameList(who)} have failed since ${since}, although ${who.length === 1 ? 'that member is' : 'those members are'} running. ${remedy}`,
      short: `${some(who.length, 'member')} unreachable`,
    }),
  },
  wrong_instance_address: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('WrongInstanceAddress', 'critical'),
    summary:
      'An instance has registered an address in a hash ring that does not lead to it, such as 127.0.0.1, so requests to it fail.',
    remedy: "Set the app's instance_addr to the address of its pod or host, or correct its instance_interface_names.",
    object: { reason: 'WrongInstanceAddress', effect: 'unready', hasEvent: true },
    say: ({ ring, who, keys }: InRing<{ who: Names; keys: Names }>, remedy: string) => ({
      head: `${new Set(who).size === 1 ? 'An instance' : 'Instances'} of ${ring} registered a wrong address`,
      text: `The other members cannot reach ${nameList(who)} at the address in the hash ring ${nameList(keys)}, so writes and queries can fail. ${remedy}`,
      short: 'A wrong instance address',
    }),
  },
  duplicate_instance_id: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('DuplicateInstanceId', 'critical'),
    summary:
      "Several running members use the same instance ID in a hash ring, and keep overwriting each other's entry.",
    remedy:
      'Check that they all belong to this cluster, and give each its own instance ID. The default is the host name.',
    object: { reason: 'DuplicateInstanceId', effect: 'unready', hasEvent: true },
    say: (facts: InRing<{ id: string; key: string; addresses: Names; otherIds: Names }>, remedy: string) => ({
      head: `Members of ${facts.ring} share an instance ID`,
      text: sentences(
        `${nameList(facts.addresses)} keep overwriting ${shortName(facts.id)} in the hash ring ${shortName(facts.key)}, so requests alternate between them.`,
        facts.otherIds.length > 0 && `Also affected: ${nameList(facts.otherIds)}.`,
        remedy,
      ),
      short: 'A duplicate instance ID',
    }),
  },
  partition_without_owner: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('PartitionWithoutOwner', 'critical'),
    summary: 'A partition in a partition ring has no live owner, so queries for recent data fail.',
    remedy: 'Start its owner again, for example by scaling the StatefulSet back up.',
    object: { reason: 'PartitionWithoutOwner', effect: 'unready', hasEvent: true },
    say: (facts: InRing<UnownedFacts>) => ({
      head: `${facts.ring} has ${facts.ids.length === 1 ? 'a partition' : 'partitions'} without an owner`,
      text: sentences(
        `${unownedText(facts)}, so queries for recent data fail.`,
        facts.pods.length > 0 ? `Find out why ${nameList(facts.pods)} has not joined.` : UNOWNED_PARTITION_ADVICE,
        facts.pods.length === 0 &&
          facts.deadOwners.length > 0 &&
          `The partition cannot be deleted while ${nameList(facts.deadOwners)} is still registered as an owner.`,
        'See docs/oncall/partition-rings.md.',
      ),
      short: `${some(facts.ids.length, 'partition')} without an owner`,
    }),
  },
  dead_instance: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('DeadInstance', 'warning'),
    summary: "An instance in dskit's hash rings has no member and no heartbeat, and can block writes and rollouts.",
    remedy: "Bring its pod back, or forget it by the app's own request, which `ringfence check` prints.",
    object: { reason: 'DeadInstance', effect: 'unready', hasEvent: true },
    say: ({
      ring,
      who,
      keys,
      request,
      otherPath,
      unknownKeys,
    }: InRing<
      Record<'who' | 'keys' | 'unknownKeys', Names> & Record<'request' | 'otherPath', string | undefined>
    >) => ({
      head: `${ring} has ${new Set(who).size === 1 ? 'a dead instance' : 'dead instances'}`,
      text: sentences(
        `dskit lists ${nameList(who)} in ${nameList(keys)}, without a member or a heartbeat.`,
        DEAD_INSTANCE_ADVICE,
        request === undefined
          ? "To forget it, use the Forget button on the app's ring page."
          : `For that, send "${request}" to a member that serves that page${otherPath ? `, which some apps call ${otherPath}` : ''}.`,
        request !== undefined &&
          unknownKeys.length > 0 &&
          `No page is known for ${nameList(unknownKeys)}: use the Forget button on the app's ring page.`,
      ),
      short: some(new Set(who).size, 'dead instance'),
    }),
  },
  udp_blocked: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('UdpBlocked', 'warning'),
    summary:
      'Datagrams between members do not arrive while connections do, so updates spread only with the next push/pull.',
    remedy: 'Open the gossip port for UDP in both directions, in firewalls, security groups and NetworkPolicies.',
    object: { reason: 'UdpBlocked', effect: 'unready', hasEvent: true },
    say: ({ ring, from, who, port }: InRing<{ from: Names; who: Names; port: number }>) => ({
      head: `UDP does not arrive in ${ring}`,
      text: `Pings from ${nameList(from)} to ${nameList(who)} are answered only over TCP. Updates then spread only with the next push/pull, and an app that waits for them, such as Alertmanager, acts twice. Open port ${port} for UDP in both directions, in firewalls, security groups and NetworkPolicies.`,
      short: 'UDP does not arrive',
    }),
  },
  member_flapping: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('MemberFlapping', 'warning'),
    summary: 'A member is suspected repeatedly, and refutes each suspicion. Pings or their answers are lost or late.',
    remedy:
      'Check for a firewall or NetworkPolicy that blocks one direction, for packet loss, CPU throttling and restarts, at the member and at its accusers.',
    object: { reason: 'MemberFlapping', effect: 'unready', hasEvent: true },
    say: (
      facts: InRing<{ who: Names; count: number; accusers: Names; since: string; port: number }>,
      remedy: string,
    ) => {
      const { ring, who, count, accusers, since, port } = facts;
      const by = accusers.length > 0 ? ` by ${nameList(accusers)}` : '';
      return {
        head: `${who.length === 1 ? `A member of ${ring} keeps` : `${who.length} members of ${ring} keep`} being suspected`,
        text: sentences(
          `${nameList(who.slice(0, 1))} was suspected ${figure(count)} times${by} since ${since}, and came back each time. A member is suspected when pings to port ${port} fail over TCP, and over UDP if the app uses it.`,
          who.length > 1 && `Also affected: ${nameList(who.slice(1))}.`,
          remedy,
        ),
        short: `${some(who.length, 'member')} flapping`,
      };
    },
  },
  merge_suspected: {
    level: 'warning',
    verdict: 'unsure',
    alert: alert('MergeSuspected', 'warning'),
    summary: 'The ring has members or instances that do not look like its own.',
    remedy: 'If they are yours, add them to `admit`; if not, part the rings.',
    say: ({
      ring,
      warned,
      guarded,
      disputed,
      others,
    }: InRing<Record<'warned' | 'guarded' | 'disputed' | 'others', Names>>) => ({
      head: `Foreign members may be in ${ring}`,
      text: sentences(
        warned.length > 0 && `${nameList(warned)} ${new Set(warned).size === 1 ? 'does' : 'do'} not look like yours.`,
        guarded.length > 0 && `Another cluster's fence answers where gossip has ${nameList(guarded)}.`,
        disputed.length > 0 &&
          `Gossip of ${nameList(others)} also lists ${nameList(disputed)}, and nothing proves which ring is right.`,
      ),
      short: 'Foreign members may be in it',
    }),
  },
  several_rings: {
    level: 'warning',
    verdict: 'unsure',
    alert: alert('SeveralRings', 'warning', '15m'),
    summary: 'The pods under this name may be several rings, which the fences do not keep apart.',
    remedy: 'Give the pods of each ring a name of their own with the annotation `ringfence.dev/cluster`.',
    say: ({ ring, why }: InRing<{ why: string }>) => ({
      head: `${ring} may be several rings`,
      text: asSentence(why),
      short: 'May be several rings',
    }),
  },
  app_key_wrong: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('KeysOpenNothing', 'warning'),
    summary: "A fence's keys decrypt the gossip of other members, but not that of its own app.",
    remedy: "Give the app the ring's current key.",
    hasOwnPlace: true,
    say: ({ ring, fences }: InRing<{ fences: Names }>) => ({
      head: `An app of ${ring} has the wrong gossip key`,
      text: `The keys of the fence ${nameList(fences)} decrypt the gossip of other members, but not that of its own app.`,
      short: 'An app has the wrong key',
    }),
  },
  member_key_differs: {
    level: 'problem',
    verdict: 'unsure',
    alert: alert('MemberKeyDiffers', 'warning'),
    summary: 'A member cannot join, because its gossip key differs.',
    remedy: "Give its app the ring's current key.",
    say: ({ ring, who, why }: InRing<{ who: Names; why: string }>) => ({
      head: `The gossip key of ${nameList(who)} does not fit ${ring}`,
      text: `Such a member cannot join: ${why}.`,
      short: `${some(who.length, 'member')} with another key`,
    }),
  },
  not_gossip: {
    level: 'warning',
    verdict: 'unsure',
    alert: alert('NotGossip', 'warning', '15m'),
    summary: "The app speaks another protocol on the fenced port, such as Alloy's gossip inside HTTP/2.",
    remedy:
      "Fence the app's memberlist port instead. If it has none, remove the fence, which rejects such traffic from accept on.",
    say: ({ ring, protocol }: InRing<{ protocol: string }>, remedy: string) => ({
      head: `The port of ${ring} carries no memberlist gossip`,
      text: `The app sends this to its peers: ${protocol}. ${remedy}`,
      short: 'Another protocol',
    }),
  },
  members_unknown: {
    level: 'warning',
    verdict: 'unsure',
    alert: alert('MembersUnknown', 'info', '1h'),
    summary: 'The fences cannot read who is in the ring, so they would miss a merge.',
    remedy:
      "Give the fences the ring's keys or certificates, and leave inspection on. A ring of one member needs nothing.",
    say: ({ ring, unreadable, inspects }: InRing<{ unreadable: string | undefined; inspects: boolean }>) => ({
      head: `The members of ${ring} are not known`,
      text: asSentence(
        unreadable ??
          (inspects
            ? 'No full member table was seen lately. It comes with the next push/pull between the app and another member'
            : 'Inspection is off (limits.inspectBytesPerSecond: 0)'),
      ),
      short: 'Members not known',
    }),
  },
  outside_rules: {
    level: 'warning',
    verdict: 'unsure',
    alert: alert('OutsideOfRules', 'warning', '15m'),
    summary: 'The ring has members or instances that its admission rules do not name.',
    remedy: 'If they are yours, add them to `admit`.',
    say: ({ ring, what, who }: InRing<{ what: 'members' | 'instances'; who: Names }>) => ({
      head: `${ring} has ${what} outside of its rules`,
      text: `The admission rules do not name ${nameList(who)}. For a new member of yours, this clears within admit.grace.`,
      short: `${figure(who.length)} outside of the rules`,
    }),
  },
  members_behind_nat: {
    level: 'warning',
    verdict: 'unsure',
    alert: alert('MembersBehindNat', 'info', '1h'),
    summary:
      "Members advertise another address than their own, such as their node's with a host port, and it is not on the allowlist.",
    remedy: `To reach accept, add the addresses that the members advertise and send from to admit.cidrs. ${NAT_LIMIT} ${NAT_REMEDY}`,
    say: ({ ring, who }: InRing<{ who: Names }>, remedy: string) => ({
      head: `Members of ${ring} gossip through a host port, NAT or a second interface`,
      text: `The advertised address of ${nameList(who)} is not on the allowlist. ${remedy}`,
      short: 'Behind a host port or NAT',
    }),
  },
  no_identity_rules: {
    level: 'warning',
    verdict: 'unsure',
    alert: alert('IsolationUnproven', 'info', '1h'),
    summary: 'No rule says who belongs to the ring, and some members show neither the label nor a fence.',
    remedy: 'Say who belongs: admit.dns, admit.pods, admit.cidrs or admit.names.',
    say: (facts: Among, remedy: string) => ({
      head: `Nobody can tell whether ${facts.ring} has foreign members`,
      text: `${unproven(facts)} ${remedy}`,
      short: 'Nobody can tell',
    }),
  },
  no_fence: {
    scope: 'leader',
    level: 'warning',
    verdict: 'unsure',
    alert: alert('RingWithoutFence', 'info', '1h'),
    summary: 'No pod of the ring has a fence.',
    remedy: 'The status of the gateway on the node of such a pod says why.',
    say: ({ ring }: InRing) => ({ head: `No pod of ${ring} has a fence`, text: '', short: 'No fence' }),
  },
  nothing_fenced: {
    scope: 'process',
    level: 'note',
    verdict: 'unsure',
    alert: alert('NothingFenced', 'info', '1h'),
    summary: 'The process has no fence, and knows of no ring on another node.',
    remedy: '`ringfence gateway --dry-run` lists the pods that gateways find.',
    say: (isGateway: boolean) => ({
      head: `No ${isGateway ? 'pod of this node' : 'member'} has a fence`,
      text: '',
      short: 'No fence',
    }),
  },
  still_looking: {
    level: 'note',
    verdict: 'no_merge_seen',
    alert: alert('IsolationUnproven', 'info', '1h'),
    summary: 'The fences have not learned the members yet.',
    remedy: 'If that lasts, check that the app has joined another member.',
    say: (facts: Among) => ({
      head: `Still looking at ${facts.ring}`,
      text:
        facts.who.length === 0
          ? "The fence has just started. It learns the members from the app's next push/pull, usually within a minute."
          : `${unproven(facts)} The fence has just started: look again in a minute.`,
      short: 'Still looking',
    }),
  },
  members_unproven: {
    level: 'note',
    verdict: 'no_merge_seen',
    alert: alert('IsolationUnproven', 'info', '1h'),
    summary: 'Some members show neither the label nor a fence.',
    remedy: 'Give every member a fence.',
    say: (facts: Among<{ areJoining: boolean }>) =>
      noMergeSeen(
        facts,
        sentences(
          unproven(facts),
          !facts.areJoining && 'A foreigner that matches the admission rules would look the same.',
        ),
      ),
  },
  members_missing: {
    level: 'note',
    verdict: 'no_merge_seen',
    alert: alert('IsolationUnproven', 'info', '1h'),
    summary: 'Listed members are not in the ring. That is usual during a rollout.',
    remedy: 'If that lasts, check that their apps run.',
    say: (facts: Among) => noMergeSeen(facts, `Listed, but not in the ring: ${nameList(facts.who)}.`),
  },
  instances_without_member: {
    level: 'note',
    verdict: 'no_merge_seen',
    alert: alert('IsolationUnproven', 'info', '1h'),
    summary: "Instances in dskit's rings have no living member. That is usual during a rollout.",
    remedy: "If they are gone for good, forget them on the app's ring page.",
    say: (facts: Among) => noMergeSeen(facts, `In dskit's rings without a living member: ${nameList(facts.who)}.`),
  },
  pods_unreported: {
    scope: 'leader',
    level: 'note',
    verdict: 'no_merge_seen',
    alert: alert('IsolationUnproven', 'info', '1h'),
    summary: 'Not every pod of the ring has a fence that has reported.',
    remedy: 'The status of the gateway on the node of such a pod says why.',
    say: ({ ring }: InRing) => ({
      head: `No merge seen in ${ring}`,
      text: 'Not every pod has a fence that has reported.',
      short: 'No merge seen',
    }),
  },
  opted_out: {
    scope: 'leader',
    level: 'note',
    verdict: 'no_merge_seen',
    summary: 'Every pod of the ring has opted out or has a sidecar, so the gateways leave the ring alone.',
    object: { reason: 'OptedOut', effect: 'unready' },
    say: ({ ring }: InRing) => ({
      head: `${ring} has opted out`,
      text: 'Its pods have ringfence.dev/fence: off or a sidecar, so the gateways neither guard nor watch it.',
      short: 'Opted out',
    }),
  },
  no_gossip: {
    scope: 'leader',
    level: 'note',
    verdict: 'no_merge_seen',
    summary: "No pod of the ring listens on its gossip port, as with Grafana's replicas by default.",
    object: { reason: 'NoGossip', effect: 'unready' },
    say: ({ ring }: InRing) => ({
      head: `${ring} runs without gossip`,
      text: 'None of its pods listens on the gossip port, so there is nothing to guard.',
      short: 'No gossip',
    }),
  },
  idle: {
    level: 'note',
    verdict: 'no_merge_seen',
    summary:
      "The apps behind this process's fences have never opened the gossip port, as with Tempo's query-frontend. Their fences follow the ring's stage.",
    say: ({ ring, port, othersGossip }: InRing<{ port: number; othersGossip: boolean }>) =>
      othersGossip
        ? {
            head: `The local pods of ${ring} are idle`,
            text: `Nothing listens on their gossip port ${port}. That is normal for some components, such as a query-frontend.`,
            short: 'Idle',
          }
        : {
            head: `No gossip seen in ${ring}`,
            text: `Nothing listens on port ${port} here, and no other fence reports gossip. If the app should gossip, check which port it binds.`,
            short: 'No gossip seen',
          },
  },
  isolated: {
    level: 'note',
    verdict: 'own',
    summary:
      'Every live member is known to belong, and every listed one is there. This covers gossip and hash rings, not the app itself.',
    say: ({ ring, living, stage }: InRing<{ living: number; stage: Stage }>) => ({
      head: `Gossip in ${ring} is ${healthyAt(stage)}`,
      text: '',
      short: `Healthy, ${some(living, 'member')}`,
    }),
  },

  // Problems of a ring behind gateways.
  spec_refused: {
    scope: 'leader',
    level: 'problem',
    alert: alert('RingStalled', 'warning', '15m'),
    summary: "The spec of the ring's GossipRing is refused.",
    remedy: 'Correct the spec.',
    object: { reason: 'InvalidSpec', effect: 'stalled' },
    hasOwnPlace: true,
    say: (why: string) => `The spec is refused, and the ring keeps its settings: ${why}.`,
  },
  kernel_unsupported: {
    scope: 'leader',
    level: 'problem',
    alert: alert('RingStalled', 'warning', '15m'),
    summary:
      "A node's kernel lacks a module that the nftables rules need. The ring's pods on that node have no fence, and the ring does not advance.",
    remedy: 'Load the module that the finding names, or move the pods to nodes with another image.',
    object: { reason: 'KernelUnsupported', effect: 'stalled' },
    say: ({ nodes, why }: { nodes: Names; why: string }) =>
      `Pods on ${nodes.length === 1 ? 'node' : 'nodes'} ${nameList(nodes)} have no fence, because ${why}.`,
  },
  held_down: {
    scope: 'leader',
    level: 'problem',
    alert: alert('RingStalled', 'warning', '15m'),
    summary: 'An operator took the ring below the stage that is written for it.',
    remedy: 'Advance it with `ringfence stage --fleet`, or write the lower stage.',
    object: { reason: 'Held', effect: 'stalled' },
    hasOwnPlace: true,
    say: ({ id, stage, next }: { id: string; stage: Stage; next: Stage }) =>
      `An operator took the ring down to ${stage}, which outranks the spec, the values and auto. To take that back, run ringfence stage ${next} --fleet --ring ${shellWord(id)} in a gateway's pod.`,
  },
  stages_apart: {
    scope: 'leader',
    level: 'problem',
    alert: alert('StagesApart', 'critical', '2m'),
    summary: 'Fences of the ring are more than one stage apart, and cut each other off.',
    remedy:
      'Remove the stage annotations of its pods, or open the ring with `ringfence stage observe --fleet --force`.',
    object: { reason: 'StagesApart', effect: 'unready' },
    say: (stages: readonly Stage[]) =>
      `There are fences at ${stages.join(' and ')}. Those that are more than one stage apart cut each other off.`,
  },
  protection_reduced: {
    scope: 'leader',
    level: 'problem',
    alert: alert('ProtectionReduced', 'warning'),
    summary: '`auto` took the ring back to accept, because a member without a fence was cut off.',
    remedy: 'Give every member a fence. The ring then advances again by itself.',
    object: { reason: 'ProtectionReduced', effect: 'unready', hasEvent: true },
    say: ({ members, areAllFenced }: { members: string; areAllFenced: boolean }, remedy: string) =>
      `Protection is reduced: auto took the ring back to accept, so that ${members} can take part without a fence. Until enforce, a foreigner without a label gets in at an admitted address. ${areAllFenced ? 'Every member has a fence again, and the ring advances by itself.' : remedy}`,
  },
  gateway_pending: {
    scope: 'leader',
    level: 'problem',
    alert: alert('GatewayPending', 'warning', '15m'),
    summary: "A node's gateway cannot be scheduled.",
    remedy: "Free room on that node, or lower the chart's `resources.requests`.",
    object: { reason: 'Gateways' },
    say: withFullStop,
  },
  values_refused: {
    scope: 'leader',
    level: 'problem',
    summary: "The gateways refuse the chart's values, and keep the former ones.",
    remedy: 'Correct the values before a gateway restarts.',
    object: { reason: 'Gateways' },
    hasOwnPlace: true,
    say: (why: string) => `The gateways keep their former values, because ${why}.`,
  },

  // Problems of a process.
  pods_not_listed: {
    scope: 'process',
    level: 'problem',
    alert: alert('PodsNotListed', 'warning'),
    summary: 'The API server has not listed the pods yet, so the gateway fences none.',
    remedy: "Check the gateway's rights, and its way to the API server.",
    say: () => 'The API server has not listed the pods yet.',
  },
  api_server_lost: {
    scope: 'process',
    level: 'problem',
    alert: alert('AdmissionStale', 'warning'),
    summary: 'The gateway cannot watch the API server, so it does not learn of new members.',
    remedy: "Check the gateway's rights, and its way to the API server.",
    isLoggedAtOnce: true,
    say: (why: string) => withFullStop(`The API server cannot be watched: ${why}`),
  },
  config_refused: {
    scope: 'process',
    level: 'problem',
    alert: alert('ReloadFailed', 'warning'),
    summary: 'The configuration file could not be reloaded, so the earlier settings stay in force.',
    remedy: 'Correct the file before the process restarts.',
    isLoggedAtOnce: true,
    say: withFullStop,
  },
  state_not_saved: {
    scope: 'process',
    level: 'problem',
    alert: alert('StateNotSaved', 'warning', '15m'),
    summary: 'The state file cannot be written, so a restart may come back at another stage.',
    remedy: 'Make the directory of `stateFile` writable.',
    isLoggedAtOnce: true,
    say: withFullStop,
  },
  webhook_certificate_expires: {
    scope: 'process',
    level: 'problem',
    alert: alert('WebhookCertificateExpires', 'warning', '15m'),
    summary:
      "The webhook's certificate expires within a week. After that, the API server cannot ask it about new pods.",
    remedy: 'Renew it. The replicas take the new files without a restart.',
    say: (end: string) => `The webhook's certificate expires at ${end}.`,
  },

  // Problems of a fence.
  not_ready: {
    level: 'problem',
    summary: 'A fence cannot carry gossip, or does not reach its app.',
    remedy: 'Check that the app runs, and that the kernel rules are installed.',
    isLoggedAtOnce: true,
    say: (why: string) => why,
  },
  port_not_fenced: {
    level: 'problem',
    alert: alert('PortNotFenced', 'warning'),
    summary: 'Gossip uses a port that the fence does not guard, so rings can merge through it.',
    remedy:
      'Gossip on the fenced port, or add the other one to `transparent.peerPorts`. If a mesh takes the port, exclude it from the mesh.',
    object: { reason: 'PortNotFenced' },
    title: 'PORT NOT FENCED',
    say: withFullStop,
  },
  certificate_problem: {
    level: 'problem',
    alert: alert('CertificateProblem', 'warning'),
    summary: "A fence's certificate is unusable or expires within a day. Without a valid one its member is cut off.",
    remedy: 'Renew the files.',
    object: { reason: 'Certificate' },
    title: 'TLS',
    isLoggedAtOnce: true,
    say: withFullStop,
  },
  keys_wrong: {
    level: 'problem',
    alert: alert('KeysOpenNothing', 'warning'),
    summary: "A fence's keys do not decrypt its app's gossip, so the shield, quarantine and merge alarms miss it.",
    remedy: "Give the app and `encryption.keyFiles` the ring's current key.",
    object: { reason: 'WrongKeys' },
    title: 'WRONG GOSSIP KEYS',
    isLoggedAtOnce: true,
    say: withFullStop,
  },
  keys_unreadable: {
    level: 'problem',
    alert: alert('KeysUnreadable', 'warning', '15m'),
    summary: 'A key file cannot be read, so the keys that were read before stay in use.',
    remedy: 'Correct the file before the process restarts.',
    isLoggedAtOnce: true,
    say: (why: string) => `The gossip keys that were read before stay in use: ${why}.`,
  },
  app_label_differs: {
    level: 'problem',
    alert: alert('AppLabelDiffers', 'warning'),
    summary: "An app's frames do not carry the label that the settings of its fence expect.",
    remedy: "Correct `app.sends`, or the app's label.",
    title: 'WRONG SETTINGS',
    say: withFullStop,
  },
  join_vetoed: {
    level: 'problem',
    alert: alert('JoinPending', 'warning'),
    summary: 'A join failed before both members had their fences, and making up for it might merge two rings.',
    remedy:
      "If this lasts, turn quarantine on, or forget a foreign instance on the app's ring page. If the entry is yours, correct the admission rules.",
    title: 'A JOIN WAITS',
    say({ address, veto }: VetoedJoin, remedy: string) {
      const what = `${veto.key === undefined ? 'member' : 'instance'} ${escapeText(veto.name)}`;
      const why = {
        foreign: 'belongs to another ring',
        misnamed: 'matches none of admit.names',
        not_admitted: 'is outside of the admission rules',
      }[veto.code];
      return `the fence does not make up for a failed join with ${address}, because one side lists the ${what}, which ${why}. ${remedy}`;
    },
  },
  join_needs_keys: {
    level: 'problem',
    alert: alert('JoinPending', 'warning'),
    summary: 'A join failed before both members had their fences, and cannot be made up for without the gossip keys.',
    remedy: 'Give the fence the keys (encryption.keyFiles), or have the app join again.',
    title: 'THE RING MAY BE SPLIT',
    say: (who: Names, remedy: string) =>
      `a join with ${nameList(who)} failed before both members had their fences. The fence cannot make up for it, because gossip is encrypted. ${remedy}`,
  },

  // Warnings.
  no_leader: {
    scope: 'process',
    level: 'warning',
    alert: alert('NoLeader', 'warning'),
    summary: 'No gateway leads, so each node judges alone and the GossipRing objects are not kept up to date.',
    remedy: 'Gateways need the CRD, their rights, the write token and the API server.',
    hasOwnPlace: true,
    say: (why: string) =>
      `No gateway leads, so each node judges alone and the GossipRing objects are not kept: ${why}.`,
  },
  shared_label: {
    scope: 'leader',
    level: 'warning',
    summary: "Another ring has the ring's label too, so the label does not keep them apart.",
    remedy: "Give each ring's apps a label of their own.",
    object: { reason: 'SharedLabel' },
    say: (what: string) => what,
  },
  met_other_ring: {
    level: 'warning',
    alert: alert('MetOtherRing', 'warning', '1m'),
    summary:
      "A member has met another ring. Unless fences guard that ring too, it may keep this ring's instances and send them its data.",
    remedy:
      "Run `ringfence check`, or open the ring page of the other app, and forget this ring's instances there. `webhook.awaitGateway` prevents the next time.",
    object: { reason: 'MetOtherRing' },
    say: (who: string) =>
      `This ring has met ${who} of another ring. The fences take that ring out of this one. Unless fences guard it too, it may keep this ring's members and instances, and send them its data. Run "ringfence check", or open /ring or /ingester/ring of that member, and forget this ring's instances there.`,
  },
  state_near_limit: {
    level: 'warning',
    alert: alert('StateNearLimit', 'warning', '15m'),
    summary:
      "The app's state, such as Alertmanager's silences, is above 75% of a limit. Above the limit, fences at accept or higher reject it, and new members cannot join.",
    remedy: 'Raise `limits.userStateBytes`, or the limit that the finding names, on every fence of the ring.',
    object: { reason: 'StateNearLimit' },
    say: ({ size, isOver, raise }: { size: string; isOver: boolean; raise: string }) =>
      `The app's state is ${size}, which is ${isOver ? 'above' : 'close to'} the limit. Fences at accept or higher reject a state above the limit, so new members cannot join. To allow it, ${raise}.`,
  },
  foreign_partition_owners: {
    level: 'warning',
    alert: alert('ForeignPartitionOwners', 'info', '15m'),
    summary: 'A partition ring has owners from another cluster. Queries can go to them while the rings are merged.',
    remedy: 'Separate the rings. The owners stay registered, so check that each partition also has an owner of yours.',
    object: { reason: 'ForeignPartitionOwners' },
    say: ({ who, keys }: Record<'who' | 'keys', Names>) =>
      `Another cluster's instances own partitions in ${nameList(keys)}: ${nameList(who)}. Queries can go to them while the rings are merged, and quarantine does not remove owners. Check that each partition also has an owner of yours. See docs/oncall/partition-rings.md.`,
  },
  partition_ring_unread: {
    level: 'warning',
    summary: 'A partition ring is malformed or too large. The fences forward it, but may miss its problems.',
    remedy: "Check the owners on the app's partition ring page.",
    say: ({ keys, reasons }: Record<'keys' | 'reasons', Names>, remedy: string) =>
      `The partition ring ${nameList(keys)} could not be read (${nameList(reasons)}), and was forwarded unchanged. ${remedy}`,
  },
  admits_by_label: {
    scope: 'leader',
    level: 'warning',
    summary: 'The ring has members that no rule names, so its label admits everybody who shows it.',
    remedy: "Name those members in `admit.cidrs` of the ring's spec.",
    object: { reason: 'OutsideMembers' },
    say: (who: readonly string[]) =>
      `The label admits everybody who shows it, because the ring has or had members at ${nameList(who)} that no rule names. A ring of the same name in another cluster could merge with this one. Add those addresses to spec.admit.cidrs. Once this warning has ended, remove those that are not yours any more.`,
  },
  nat_limits_protection: {
    level: 'warning',
    summary: 'Members gossip through a host port or NAT, so the ring can only be partly protected.',
    remedy: NAT_REMEDY,
    say: (who: Names, remedy: string) =>
      `Gossip reaches ${nameList(who)} through a host port, NAT or a second interface. ${NAT_LIMIT} ${remedy}`,
  },
  namesake_refused: {
    level: 'warning',
    summary: "A sender with the ring's label is refused, because it is not a pod of the ring and no rule names it.",
    remedy:
      "If it is your member, add its address to `admit.cidrs` of the ring's spec. Otherwise correct the addresses that it joins.",
    object: { reason: 'NamesakeRefused' },
    say: (who: readonly string[]) =>
      `Gossip with this ring's label was refused from ${nameList(who)}, where the ring has no pod. A ring of the same name may run in another cluster. If the sender is your member, add its address to spec.admit.cidrs.`,
  },
  second_port_unfenced: {
    level: 'warning',
    summary: 'Members also gossip on a second port that has no fence, so another cluster can join them there.',
    remedy:
      'Add the annotation `ringfence.dev/extra-ports` to their namespace or pod template. The port becomes a separate ring.',
    object: { reason: 'SecondPortUnfenced' },
    say: withFullStop,
  },
  suspicious_label: {
    level: 'warning',
    summary: "The ring's label looks like a mistake, such as a variable that was not replaced.",
    remedy: 'Correct `cluster`.',
    isLoggedAtOnce: true,
    say: (warning: string) => warning,
  },
  was_away: {
    level: 'warning',
    summary: 'Fences were down, frozen or short of CPU lately.',
    remedy: 'Look for restarts, and for limits on memory and CPU.',
    title: 'WAS AWAY',
    hasOwnPlace: true,
    isLoggedAtOnce: true,
    say: ({ agoMs, what }: { agoMs: number; what: string }) => `until ${spanText(agoMs)} ago, ${what}.`,
  },
  kept_out: {
    level: 'warning',
    summary: 'An admitted address sends without the label, and is rejected at enforce.',
    remedy: 'If it is yours, give it a fence at label or above.',
    title: 'KEPT OUT',
    say: ({ who, frames, spanMs, more }: { who: string; frames: number; spanMs: number; more: number }) =>
      sentences(
        `${who} is admitted and sent ${frames} frames without the label in the last ${spanText(spanMs)}: it has no fence, or one below label.`,
        more > 0 && `The same goes for ${some(more, 'more admitted address', 'more admitted addresses')}.`,
      ),
  },
  admission_stale: {
    level: 'warning',
    alert: alert('AdmissionStale', 'warning'),
    summary: 'DNS or the API server fails, or a name lists nobody, so new members may be rejected.',
    remedy: 'Correct the name, or mend the way to the server.',
    isLoggedAtOnce: true,
    say: withFullStop,
  },
  release_refused: {
    level: 'warning',
    summary: 'A release dials a ring in its own namespace, and is refused.',
    remedy: 'If both are meant to be one ring, give their pods one `ringfence.dev/cluster`. Otherwise do nothing.',
    say: ({ release, ring }: InRing<{ release: string }>) =>
      `${release} dialled ${ring} in the same namespace, and was refused. Only if both are meant to be one ring, as in a migration between charts, annotate the pods of ${release} with ringfence.dev/cluster=${shellWord(ring)} in their template.`,
  },
  not_admitted: {
    level: 'warning',
    summary: 'Peers are rejected only because neither DNS nor the pods list them.',
    remedy: 'If they are yours and that lasts, add them to `admit`.',
    isLoggedAtOnce: true,
    say: (who: string) => `Not admitted: ${who}.`,
  },
  not_protected: {
    level: 'warning',
    alert: alert('NotProtected', 'warning', '1h'),
    summary: 'Fences below enforce let unlabelled frames in, and at observe all frames.',
    remedy: 'Advance the ring to enforce.',
    title: 'NOT PROTECTED YET',
    isLoggedAtOnce: true,
    say: (stage: Stage) =>
      stage === 'observe'
        ? 'at observe every frame passes, those with a foreign label too.'
        : `at ${stage} unlabelled frames of admitted addresses pass, whoever sends them; enforce ends that.`,
  },
  half_labelled: {
    level: 'warning',
    summary: 'Only some members send the label.',
    remedy: 'Take every fence to label.',
    title: 'HALF-LABELLED RING',
    say: ({ labelled, living, windowMs }: Record<'labelled' | 'living' | 'windowMs', number>) =>
      `${labelled} of ${living} other members sent the label in the last ${spanText(windowMs)}.`,
  },
  stale_destination: {
    level: 'warning',
    summary: 'An app still sends to an address that is no longer listed, and may have a new owner.',
    remedy: 'If the member is gone for good, make the app forget it.',
    title: 'STALE DESTINATION',
    isLoggedAtOnce: true,
    say: ({ who, left, agoMs, more }: { who: string; left: string; agoMs: number; more: number }) =>
      sentences(
        `the app still sends to ${who}, which ${left} ${spanText(agoMs)} ago; the address may have a new owner by now.`,
        more > 0 && `The same goes for ${some(more, 'more address', 'more addresses')}.`,
      ),
  },
  marks_missing: {
    level: 'warning',
    summary: 'The DSCP marks of some members do not arrive, so the kernel protects less while a fence is away.',
    remedy:
      'The fence there may be missing, older, still at observe or set to send no marks, or the network may reset DSCP (docs/design/hold.md).',
    say: ({ who, losses }: { who: string; losses: Names }, remedy: string) =>
      `NO DSCP MARKS from ${who}: ${losses.join('; and ')}. ${remedy}`,
  },

  // What only `ringfence check` finds. It words its own evidence, also under the codes above.
  gateways_gone: {
    scope: 'check',
    level: 'problem',
    summary: "The ring's gateways are gone, and their rules are still in its pods.",
    remedy: 'Install the gateways again, or run the removal that `check` prints.',
    say: withFullStop,
  },
  labels_differ: {
    scope: 'check',
    level: 'problem',
    summary: "The ring's apps set different labels, and those that verify theirs reject the others.",
    remedy: 'Give all of them one label.',
    say: withFullStop,
  },
  no_label: {
    scope: 'check',
    level: 'warning',
    summary: 'Apps set no cluster label, and no fence enforces one.',
    remedy: 'Set a label, or take the ring to enforce.',
    say: withFullStop,
  },
  verification_off: {
    scope: 'check',
    level: 'warning',
    summary: 'Apps do not verify the label, and no fence enforces it.',
    remedy: 'Turn verification on, or take the ring to enforce.',
    say: withFullStop,
  },
  protection_unknown: {
    scope: 'check',
    level: 'warning',
    summary: 'It could not be read whether a label or fences protect the ring.',
    remedy: "The finding's sentence says what is missing.",
    say: withFullStop,
  },

  // Notes.
  label_replaced: {
    level: 'note',
    say: (label: string) =>
      `The app sets the label "${label}", which is not the ring's, so the fence replaces it in both directions. The app's gossip stops while the fence is away.`,
  },
  other_ports_open: {
    level: 'note',
    say: (ports: readonly number[]) =>
      `The app can still dial these peers on other ports than ${ports.join(', ')}: if they gossip on one, add it to transparent.peerPorts.`,
  },
  inactive_partition_without_owner: {
    level: 'note',
    say: (facts: UnownedFacts) =>
      `${unownedText(facts)}. That is normal for an inactive partition after a scale-down, but queries fail until it has been inactive for the app's lookback period.`,
  },
  hash_ring_unused: {
    level: 'note',
    say: (keys: Names) =>
      `No instance in the hash ring ${nameList(keys)} has a recent heartbeat. That is normal if its component was turned off or moved to another key.`,
  },
  codec_unread: {
    level: 'note',
    say: (keys: Names) =>
      `These keys are forwarded unread, because they hold neither a hash ring nor a partition ring: ${nameList(keys)}.`,
  },
  wan_port_unfenced: { level: 'note', say: withFullStop },
  admits_by_address: {
    level: 'note',
    say: () =>
      'Another ring may have the same label. So a peer must be admitted by its address, although it shows the label.',
  },
  no_admission_rules: {
    level: 'note',
    say: (stage: Stage) =>
      `No admission rules: ${stage === 'enforce' ? '' : 'every unlabelled peer counts as a member, and '}outbound frames go to anyone.`,
  },
  label_fixed: {
    level: 'note',
    say: (why: string) =>
      `This fence does not follow a change of its app's label, because ${why}. From accept on, an update that sets, changes or drops the label cuts the app off.`,
  },
  inbound_only: {
    level: 'note',
    say: () => 'A listen fence guards inbound gossip only: what the app itself dials does not pass it.',
  },
  replies_unlabelled: {
    level: 'note',
    say: () =>
      'Replies on TCP carry no label, and a foreigner that skips verification replies to anyone. So only the admission rules protect connections that the app opens.',
  },
  kernel_path_closed: { level: 'note', say: (why: string) => `The kernel path is closed, because ${why}.` },
  kernel_path_open: {
    level: 'note',
    say: (isUsed: boolean) =>
      isUsed
        ? 'The kernel path is open: most connections with members whose own path is open bypass the fence. The shield and the counts of passed frames see only a sample of them.'
        : "The kernel path is open, but no connection has taken it yet. If that lasts, the other members' paths are closed, or their DSCP marks do not arrive.",
  },
  ceiling_ahead: { level: 'note', say: (why: string) => why },
  ceiling_reached: { level: 'note', hasOwnPlace: true, say: (why: string) => why },
  inspection_off: {
    level: 'note',
    say: () => 'Inspection is off (limits.inspectBytesPerSecond: 0): members and merges are unknown.',
  },
  merge_alarm: { level: 'note', hasOwnPlace: true, say: withFullStop },
  merges_undetectable: {
    level: 'note',
    say: () =>
      'Merges cannot be detected here: gossip carries no cluster identity, there are no identity rules (admit.cidrs, admit.dns, admit.pods, admit.names) in force, and no frame with a foreign label was seen yet.',
  },
  warming_up: {
    level: 'note',
    say: () =>
      'Warming up: a foreigner that joined before this fence started raises an alarm only once it, or its fence, shows another label.',
  },
  peers_undecryptable: {
    level: 'note',
    say: ({ peers, why }: { peers: number; why: string }) =>
      `${some(peers, 'peer')} cannot exchange encrypted gossip with the app. ${peers === 1 ? 'The reason is that' : 'For each of them,'} ${why}.`,
  },
  peer_keys_unknown: {
    level: 'note',
    say: (peers: number) =>
      `Whether the app and ${peers} peers can decrypt each other's gossip is unknown: no answer has shown it yet.`,
  },
} satisfies Record<string, FindingRow>;

export type FindingCode = keyof typeof ROWS;
export type FactsOf<Code extends FindingCode> = Parameters<(typeof ROWS)[Code]['say']>[0];

export const FINDINGS: Readonly<Record<FindingCode, FindingRow>> = ROWS;
export const FINDING_CODES = Object.keys(ROWS) as readonly FindingCode[];
